//! Name resolution that prefers addresses from service discovery to DNS, whose caches can be stale.
//!
//! Like the system resolver, the table of discovered addresses is shared by the whole process.

use std::collections::BTreeMap;
use std::io;
use std::net::{IpAddr, SocketAddr};
use std::time::Duration;

use parking_lot::RwLock;
use tokio::net::TcpStream;

/// The time after which DNS is also tried, in case service discovery is the stale source.
const DNS_FALLBACK_DELAY: Duration = Duration::from_millis(200);

static DISCOVERED: RwLock<BTreeMap<String, IpAddr>> = RwLock::new(BTreeMap::new());

/// Replaces the table that maps host names to discovered addresses. Established connections are not affected.
pub fn set_discovered_addresses(addresses: BTreeMap<String, IpAddr>) {
    *DISCOVERED.write() = addresses;
}

/// Returns the discovered address for `authority` (`host:port`), if there is one.
pub fn discovered_address(authority: &str) -> Option<SocketAddr> {
    let (host, port) = authority.rsplit_once(':')?;
    Some(SocketAddr::new(*DISCOVERED.read().get(host)?, port.parse().ok()?))
}

/// Resolves `authority` (`host:port`) and connects to it.
pub(crate) async fn connect(authority: &str) -> io::Result<TcpStream> {
    let through_dns = TcpStream::connect(authority);
    match discovered_address(authority) {
        Some(address) => with_fallback(TcpStream::connect(address), through_dns).await,
        None => through_dns.await,
    }
}

/// A refused connection is reported at once, because peers use it to detect that their leader has exited.
async fn with_fallback<T>(
    preferred: impl Future<Output = io::Result<T>>,
    fallback: impl Future<Output = io::Result<T>>,
) -> io::Result<T> {
    let fallback = async {
        tokio::time::sleep(DNS_FALLBACK_DELAY).await;
        fallback.await
    };
    tokio::select! {
        result = preferred => result,
        Ok(connection) = fallback => Ok(connection),
    }
}

#[cfg(test)]
mod tests {
    use std::future::{pending, ready};

    use super::*;

    #[tokio::test]
    async fn a_discovered_host_needs_no_dns_record() {
        let listener = tokio::net::TcpListener::bind("127.0.0.1:0").await.unwrap();
        let address = listener.local_addr().unwrap();
        set_discovered_addresses([("pod.invalid".to_owned(), address.ip())].into());
        let stream = connect(&format!("pod.invalid:{}", address.port())).await.unwrap();
        assert_eq!(stream.peer_addr().unwrap(), address);
    }

    #[tokio::test(start_paused = true)]
    async fn dns_is_used_only_if_the_discovered_address_is_silent() {
        assert_eq!(with_fallback(pending(), ready(Ok("dns"))).await.unwrap(), "dns");
        let refused = ready(Err(io::ErrorKind::ConnectionRefused.into()));
        assert!(with_fallback(refused, ready(Ok("dns"))).await.is_err());
    }
}
