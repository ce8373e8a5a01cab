//! The servers that `host`, `hostaddr` and `port` list.

use std::fmt;
use std::net::IpAddr;
use std::path::Path;

use super::parameters::Parameters;
use crate::connect_error::ConnectError;

const DEFAULT_PORT: u16 = 5432;
/// The socket directory of the packages of Debian and Red Hat. Other builds of PostgreSQL use `/tmp`.
const PACKAGED_SOCKET_DIRECTORY: &str = "/var/run/postgresql";

/// One server to try.
pub(super) struct Server {
    /// A host name, an IP address, or the directory of a Unix socket.
    pub host: String,
    /// An address that replaces the lookup of `host`.
    pub address: Option<IpAddr>,
    pub port: u16,
}

impl Server {
    /// Returns the servers in the order in which to try them.
    pub fn list(parameters: &Parameters) -> Result<Vec<Server>, ConnectError> {
        let hosts: Vec<Option<String>> = parameters.list("host", "a list of hosts")?;
        let addresses: Vec<Option<IpAddr>> = parameters.list("hostaddr", "a list of IP addresses")?;
        let mut ports: Vec<Option<u16>> = parameters.list("port", "a list of numbers up to 65535")?;
        let count = if hosts.is_empty() { addresses.len().max(1) } else { hosts.len() };
        if !addresses.is_empty() && addresses.len() != count {
            return Err(parameters.invalid("hostaddr", "a list with one address for each host"));
        }
        if ports.len() <= 1 {
            ports = vec![ports.pop().flatten(); count];
        } else if ports.len() != count {
            return Err(parameters.invalid("port", "one port, or a list with one for each host"));
        }
        let server = |(index, port): (usize, Option<u16>)| {
            let address = addresses.get(index).copied().flatten();
            let host = hosts.get(index).cloned().flatten().or_else(|| Some(address?.to_string()));
            let host = host.unwrap_or_else(|| default_socket_directory().to_owned());
            Server { host, address, port: port.unwrap_or(DEFAULT_PORT) }
        };
        Ok(ports.into_iter().enumerate().map(server).collect())
    }

    pub fn is_socket(&self) -> bool {
        self.address.is_none() && self.host.starts_with('/')
    }

    /// Returns whether the server is on the loopback interface. A name that only resolves to it does not count.
    pub fn is_loopback(&self) -> bool {
        match self.address.or_else(|| self.host.parse().ok()) {
            Some(address) => address.is_loopback(),
            None => self.host == "localhost",
        }
    }

    /// Returns the name under which a password file lists the server.
    pub fn name_in_password_file(&self) -> &str {
        if self.host == default_socket_directory() { "localhost" } else { &self.host }
    }

    /// Returns the IP addresses to try, or one `None` for a Unix socket.
    pub async fn resolve(&self) -> std::io::Result<Vec<Option<IpAddr>>> {
        if self.is_socket() || self.address.is_some() {
            return Ok(vec![self.address]);
        }
        let found = tokio::net::lookup_host((self.host.as_str(), self.port)).await?;
        Ok(found.map(|address| Some(address.ip())).collect())
    }
}

impl fmt::Display for Server {
    fn fmt(&self, formatter: &mut fmt::Formatter<'_>) -> fmt::Result {
        let Server { host, port, .. } = self;
        if self.is_socket() {
            write!(formatter, "{host}/.s.PGSQL.{port}")
        } else if host.contains(':') {
            write!(formatter, "[{host}]:{port}")
        } else {
            write!(formatter, "{host}:{port}")
        }
    }
}

fn default_socket_directory() -> &'static str {
    if Path::new(PACKAGED_SOCKET_DIRECTORY).is_dir() { PACKAGED_SOCKET_DIRECTORY } else { "/tmp" }
}
