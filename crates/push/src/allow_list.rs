//! The destinations that an administrator allows.

use std::net::{IpAddr, Ipv4Addr, Ipv6Addr};

use ipnet::{IpNet, Ipv4Net, Ipv6Net};
use url::Host;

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

#[derive(Debug)]
enum Rule {
    Public,
    Network(IpNet),
    Name(String),
    /// The end of a host name, starting with a dot.
    Suffix(String),
}

impl Rule {
    fn parse(entry: &str) -> Option<Rule> {
        if entry == "public" {
            return Some(Rule::Public);
        }
        if let Ok(address) = entry.parse::<IpAddr>() {
            return Some(Rule::Network(address.to_canonical().into()));
        }
        if let Ok(network) = entry.parse() {
            return Some(Rule::Network(network));
        }
        let domain = entry.strip_prefix("*.");
        let Ok(Host::Domain(name)) = Host::parse(domain.unwrap_or(entry).trim_end_matches('.')) else { return None };
        let is_valid = name.bytes().all(|byte| byte.is_ascii_alphanumeric() || b"-_.".contains(&byte));
        is_valid.then(|| if domain.is_some() { Rule::Suffix(format!(".{name}")) } else { Rule::Name(name) })
    }

    fn covers_name(&self, host: &str) -> bool {
        let host = host.trim_end_matches('.');
        match self {
            Rule::Public | Rule::Network(_) => true,
            Rule::Name(name) => host == name,
            Rule::Suffix(suffix) => host.ends_with(suffix.as_str()),
        }
    }
}

/// A list of allowed destinations. An empty list allows nothing.
#[derive(Debug)]
pub struct AllowList(Vec<Rule>);

impl AllowList {
    pub fn parse(entries: &[String]) -> Result<AllowList, Error> {
        let rules = entries.iter().map(|entry| Rule::parse(entry).ok_or_else(|| Error::InvalidRule(entry.clone())));
        rules.collect::<Result<_, _>>().map(AllowList)
    }

    /// Returns `true` if `host` may be reached at `address`.
    pub fn allows(&self, host: &str, address: IpAddr) -> bool {
        let address = address.to_canonical();
        self.0.iter().any(|rule| match rule {
            Rule::Network(network) => network.contains(&address),
            // The owner of a name can point it at any address, so a name never opens the internal network.
            _ => rule.covers_name(host) && is_public(address),
        })
    }

    /// Returns `false` if `host` is refused whatever it resolves to.
    pub fn could_allow(&self, host: &str) -> bool {
        match host.parse() {
            Ok(address) => self.allows(host, address),
            Err(_) => self.0.iter().any(|rule| rule.covers_name(host)),
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn allows(entry: &str, host: &str, address: &str) -> bool {
        AllowList::parse(&[entry.to_owned()]).unwrap().allows(host, address.parse().unwrap())
    }

    #[test]
    fn only_a_range_allows_an_internal_address() {
        let internal = "0.0.0.0 127.0.0.1 10.1.2.3 169.254.1.1 100.64.0.1 255.255.255.255 :: ::1 fd00::1 fe80::1 \
                        ::ffff:10.1.2.3 64:ff9b::10.1.2.3 2002:a01:203::";
        for address in internal.split(' ') {
            for entry in ["public", "api.example", "*.example"] {
                assert!(!allows(entry, "api.example", address), "{entry} {address}");
            }
            assert!(allows(address, "api.example", address), "{address}");
        }
        assert!(allows("10.0.0.0/8", "api.example", "::ffff:10.1.2.3"));
        assert!(!allows("::/0", "api.example", "::ffff:10.1.2.3"));
        assert!(allows("public", "api.example", "2600::1"));
    }

    #[test]
    fn names_match_whole_labels() {
        assert!(allows("API.example", "api.example.", "1.2.3.4"));
        assert!(allows("*.shop.example", "a.b.shop.example", "1.2.3.4"));
        assert!(!allows("shop.example", "a.shop.example", "1.2.3.4"));
        assert!(!allows("*.shop.example", "workshop.example", "1.2.3.4"));
    }

    #[test]
    fn malformed_entries_are_refused() {
        for entry in ["", "*", "a.*.example", "10.0.0.0/33", "10.1", "https://a.example", "a.example:443", "a,b"] {
            assert!(Rule::parse(entry).is_none(), "{entry}");
        }
    }
}
