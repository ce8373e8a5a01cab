//! The destinations that an administrator allows.

use std::net::{IpAddr, Ipv4Addr, Ipv6Addr};

use dwell_machine::check_push_path;
use ipnet::{IpNet, Ipv4Net, Ipv6Net};
use url::Host;

use crate::destination::Destination;
use crate::error::Error;

/// IANA's special-purpose and multicast ranges, and the address of Azure's host agent.
const SPECIAL_V4: [Ipv4Net; 15] = [
    v4([0, 0, 0, 0], 8),
    v4([10, 0, 0, 0], 8),
    v4([100, 64, 0, 0], 10),
    v4([127, 0, 0, 0], 8),
    v4([168, 63, 129, 16], 32),
    v4([169, 254, 0, 0], 16),
    v4([172, 16, 0, 0], 12),
    v4([192, 0, 0, 0], 24),
    v4([192, 0, 2, 0], 24),
    v4([192, 88, 99, 0], 24),
    v4([192, 168, 0, 0], 16),
    v4([198, 18, 0, 0], 15),
    v4([198, 51, 100, 0], 24),
    v4([203, 0, 113, 0], 24),
    v4([224, 0, 0, 0], 3),
];
const GLOBAL_V6: Ipv6Net = v6(0x2000, 0, 3);
/// The special-purpose parts of [`GLOBAL_V6`]. They include Teredo and 6to4, which can embed a private IPv4 address.
const SPECIAL_V6: [Ipv6Net; 4] = [v6(0x2001, 0, 23), v6(0x2001, 0xdb8, 32), v6(0x2002, 0, 16), v6(0x3fff, 0, 20)];
const HOST_FORMS: &str = "the host must be `public`, an IP address, a host name, `*.DOMAIN` or `*`";

const fn v4([a, b, c, d]: [u8; 4], prefix: u8) -> Ipv4Net {
    Ipv4Net::new_assert(Ipv4Addr::new(a, b, c, d), prefix)
}

const fn v6(a: u16, b: u16, prefix: u8) -> Ipv6Net {
    Ipv6Net::new_assert(Ipv6Addr::new(a, b, 0, 0, 0, 0, 0, 0), prefix)
}

fn is_public(address: IpAddr) -> bool {
    match address {
        IpAddr::V4(address) => !SPECIAL_V4.iter().any(|range| range.contains(&address)),
        IpAddr::V6(address) => GLOBAL_V6.contains(&address) && !SPECIAL_V6.iter().any(|range| range.contains(&address)),
    }
}

/// The hosts that an entry covers.
#[derive(Debug, Clone, Default, PartialEq)]
enum Hosts {
    /// Every host, because the entry names only addresses.
    #[default]
    Any,
    /// One host, as a URL names it.
    Exact(String),
    /// The host names that end like this.
    Suffix(String),
}

/// One entry of the list. A part that is `None` or empty restricts nothing.
#[derive(Debug, Clone, Default)]
struct Rule {
    namespace: Option<String>,
    is_tls: Option<bool>,
    hosts: Hosts,
    port: Option<u16>,
    /// The path prefix, without a final slash.
    path: String,
    /// The addresses at which the hosts may be reached. If there are none, these are the public addresses, because the
    /// owner of a name can point it anywhere.
    networks: Vec<IpNet>,
    bypasses_proxy: bool,
}

impl Rule {
    /// Parses an entry, or returns what is wrong with it.
    fn parse(entry: &str) -> Result<Rule, &'static str> {
        let mut words = entry.split_whitespace();
        let destination = words.next().unwrap_or_default();
        let mut rule = match parse_network(destination) {
            Some(network) => Rule { networks: vec![network], ..Rule::default() },
            None => Rule::parse_destination(destination)?,
        };
        let is_name = rule.hosts != Hosts::Any && rule.networks.is_empty();
        for option in words {
            match option.split_once('=') {
                Some(("namespace", name)) if rule.namespace.is_none() && is_name_like(name) => {
                    rule.namespace = Some(name.to_owned());
                }
                Some(("namespace", _)) => return Err("`namespace=` takes one name; add an entry for each namespace"),
                Some(("network", network)) if is_name => {
                    rule.networks.push(parse_network(network).ok_or("`network=` takes an IP address or a CIDR range")?);
                }
                Some(("network", _)) => return Err("`network=` must follow a host name, `*.DOMAIN` or `*`"),
                Some(("proxy", "none")) => rule.bypasses_proxy = true,
                _ => return Err("the options are `namespace=NAME`, `network=RANGE` and `proxy=none`"),
            }
        }
        Ok(rule)
    }

    /// Parses `HOST[:PORT]` or `SCHEME://HOST[:PORT][/PATH]`.
    fn parse_destination(text: &str) -> Result<Rule, &'static str> {
        let (is_tls, port, rest) = match text.split_once("://") {
            Some(("https", rest)) => (Some(true), Some(443), rest),
            Some(("http", rest)) => (Some(false), Some(80), rest),
            Some(_) => return Err("the scheme must be `http` or `https`"),
            None if text.contains('/') => return Err("it must be a CIDR range, or have a scheme before its path"),
            None => (None, None, text),
        };
        if rest.replace(['[', ']'], "").parse::<IpNet>().is_ok() {
            return Err("a range cannot follow a scheme; write it as in `https://* network=10.0.0.0/8`");
        }
        let (authority, path) = rest.split_at(rest.find('/').unwrap_or(rest.len()));
        let (host, port) = match authority.rsplit_once(':').filter(|_| !authority.ends_with(']')) {
            Some((host, "*")) => (host, None),
            Some((host, port)) => (host, Some(port.parse().map_err(|_| "the port must be a number or `*`")?)),
            None => (authority, port),
        };
        let (hosts, networks) = parse_host(host).ok_or(HOST_FORMS)?;
        let path = parse_path(path).ok_or("the path must be a percent-encoded prefix, without `*`, `..` or a query")?;
        Ok(Rule { is_tls, hosts, port, path, networks, ..Rule::default() })
    }

    fn covers(&self, namespace: &str, to: &Destination) -> bool {
        let host = to.host.trim_end_matches('.');
        let covers_host = match &self.hosts {
            Hosts::Any => true,
            Hosts::Exact(name) => host == name,
            Hosts::Suffix(suffix) => host.ends_with(suffix.as_str()),
        };
        covers_host
            && self.namespace.as_ref().is_none_or(|name| name == namespace)
            && self.is_tls.is_none_or(|is_tls| is_tls == to.is_tls)
            && self.port.is_none_or(|port| port == to.port)
            && self.covers_path(to.path())
            && to.host.parse().ok().is_none_or(|address| self.covers_address(address))
    }

    fn covers_path(&self, path: &str) -> bool {
        self.path.is_empty() || path.strip_prefix(self.path.as_str()).is_some_and(stays_below)
    }

    fn covers_address(&self, address: IpAddr) -> bool {
        let address = address.to_canonical();
        if self.networks.is_empty() { is_public(address) } else { self.networks.iter().any(|it| it.contains(&address)) }
    }
}

fn parse_network(text: &str) -> Option<IpNet> {
    text.parse::<IpAddr>().map(|address| address.to_canonical().into()).ok().or_else(|| text.parse().ok())
}

/// Parses the host of an entry. An address is also its own network.
fn parse_host(text: &str) -> Option<(Hosts, Vec<IpNet>)> {
    let address = |address: IpAddr, host: String| Some((Hosts::Exact(host), vec![address.to_canonical().into()]));
    let domain = text.strip_prefix("*.");
    let hosts = match text {
        "public" => Hosts::Any,
        "*" => Hosts::Suffix(String::new()),
        _ => match Host::parse(domain.unwrap_or(text).trim_end_matches('.')).ok()? {
            Host::Domain(name) if !is_name_like(&name) => return None,
            Host::Domain(name) if domain.is_some() => Hosts::Suffix(format!(".{name}")),
            Host::Domain(name) => Hosts::Exact(name),
            // A URL may abbreviate an address, as in `10.1`, but here that is more likely a mistake.
            Host::Ipv4(_) => return address(text.parse().ok()?, text.to_owned()),
            Host::Ipv6(_) if domain.is_some() => return None,
            host @ Host::Ipv6(v6) => return address(v6.into(), host.to_string().replace(['[', ']'], "")),
        },
    };
    Some((hosts, Vec::new()))
}

/// Parses a path prefix, and drops its final slash.
fn parse_path(text: &str) -> Option<String> {
    (stays_below(text) && !text.contains('*')).then(|| text.trim_end_matches('/').to_owned())
}

fn is_name_like(text: &str) -> bool {
    !text.is_empty() && text.bytes().all(|byte| byte.is_ascii_alphanumeric() || b"-_.".contains(&byte))
}

/// Returns `true` if `path` is empty, or consists of segments that no server can take for a parent directory. This is the
/// rule for the paths of messages, so an allowed URL stays allowed with any path that a publish accepts.
fn stays_below(path: &str) -> bool {
    path.is_empty() || path.strip_prefix('/').is_some_and(|segments| check_push_path(segments).is_ok())
}

/// A list of allowed destinations. An empty list allows nothing.
#[derive(Debug)]
pub struct AllowList(Vec<Rule>);

impl AllowList {
    pub fn parse(entries: &[String]) -> Result<AllowList, Error> {
        let parse = |entry: &String| Rule::parse(entry).map_err(|problem| Error::InvalidRule(entry.clone(), problem));
        entries.iter().map(parse).collect::<Result<_, _>>().map(AllowList)
    }

    /// Returns the entries that cover a queue's URL. Fails if the URL is refused whatever its host resolves to.
    pub fn allowance(&self, namespace: &str, to: &Destination) -> Result<Allowance, Error> {
        let rules: Vec<Rule> = self.0.iter().filter(|rule| rule.covers(namespace, to)).cloned().collect();
        if rules.is_empty() {
            let scheme = if to.is_tls { "https" } else { "http" };
            let origin = format!("{scheme}://{}", to.authority.to_str().unwrap_or(&to.host));
            return Err(Error::NotAllowed { origin, namespace: namespace.to_owned() });
        }
        Ok(Allowance(rules))
    }
}

/// The entries that cover one queue's URL. They decide what the URL leaves open: its addresses, and longer paths.
#[derive(Debug)]
pub struct Allowance(Vec<Rule>);

impl Allowance {
    pub fn allows_address(&self, address: IpAddr) -> bool {
        self.0.iter().any(|rule| rule.covers_address(address))
    }

    /// Returns `true` if a request may have this path. Every entry must agree, because any may have allowed the address.
    pub fn allows_path(&self, path: &str) -> bool {
        self.0.iter().all(|rule| rule.covers_path(path))
    }

    pub fn bypasses_proxy(&self, address: IpAddr) -> bool {
        self.0.iter().any(|rule| rule.bypasses_proxy && rule.covers_address(address))
    }

    /// Returns `true` if an entry allows the host by name and gives no network, so that a proxy may resolve it.
    pub fn lets_proxy_resolve(&self) -> bool {
        self.0.iter().any(|rule| rule.hosts != Hosts::Any && rule.networks.is_empty() && !rule.bypasses_proxy)
    }

    /// Returns `true` if only address ranges cover the host, so that nothing but its address shows that it is meant.
    pub fn has_only_ranges(&self) -> bool {
        let covers_every_host = |rule: &Rule| rule.hosts == Hosts::Any || rule.hosts == Hosts::Suffix(String::new());
        self.0.iter().all(|rule| covers_every_host(rule) && !rule.networks.is_empty())
    }
}

#[cfg(test)]
mod tests;
