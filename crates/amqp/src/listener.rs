//! The default listener, which serves `localhost` over IPv4 and IPv6.

use std::io;
use std::net::{Ipv4Addr, Ipv6Addr, SocketAddr};

use dwell_transport::{Incoming, Transport};
use futures::StreamExt as _;

/// The standard AMQP port.
pub const DEFAULT_PORT: u16 = 5672;

/// Listens on `port` of the IPv4 loopback address, and of the IPv6 loopback address if the host has one. Returns the
/// incoming connections and the bound addresses.
///
/// # Errors
///
/// Fails if either address is in use. Listening on only the other one would split the clients of `localhost` between
/// two brokers.
pub async fn listen_on_loopback(transport: &dyn Transport, port: u16) -> io::Result<(Incoming, Vec<SocketAddr>)> {
    let ipv4 = SocketAddr::from((Ipv4Addr::LOCALHOST, port));
    let ipv6 = SocketAddr::from((Ipv6Addr::LOCALHOST, port));
    let first = transport.listen(ipv4).await?;
    match transport.listen(ipv6).await {
        Ok(second) => Ok((futures::stream::select(first, second).boxed(), vec![ipv4, ipv6])),
        Err(error) if error.kind() == io::ErrorKind::AddrInUse => Err(error),
        Err(error) => {
            tracing::debug!(%error, "the IPv6 loopback address is unavailable");
            Ok((first, vec![ipv4]))
        }
    }
}

#[cfg(test)]
mod tests {
    use std::net::TcpListener;

    use dwell_transport::Tcp;

    use super::*;

    #[tokio::test]
    async fn every_available_loopback_address_is_bound_unless_one_is_in_use() {
        let taken: Vec<_> = ["127.0.0.1:0", "[::1]:0"].into_iter().flat_map(TcpListener::bind).collect();
        for listener in &taken {
            let result = listen_on_loopback(&Tcp::default(), listener.local_addr().unwrap().port()).await;
            assert_eq!(result.err().map(|error| error.kind()), Some(io::ErrorKind::AddrInUse));
        }
        let (_incoming, addresses) = listen_on_loopback(&Tcp::default(), 0).await.unwrap();
        assert_eq!(addresses.len(), taken.len());
    }
}
