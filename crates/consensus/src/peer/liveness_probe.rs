//! Checks whether the server process at a given address has died.

use std::io::{self, ErrorKind};
use std::time::Duration;

use dwell_transport::{Connection, Transport};
use futures::StreamExt as _;
use futures::stream::FuturesUnordered;
use tokio::io::AsyncReadExt;
use tokio::time::{Instant, timeout, timeout_at};

/// The connection timeout for a probe. It can be short, because a peer on the same network accepts or refuses a
/// connection within a millisecond.
const CONNECT_TIMEOUT: Duration = Duration::from_millis(200);

/// How long a probe keeps its connection open. A successful connection does not prove that the peer is alive, because a
/// process can still accept connections while it exits. If the connection breaks within this time, the probe tries
/// again.
const WATCH: Duration = Duration::from_millis(500);

/// The number of consecutive connections that must close without data before the peer is considered dead. A process
/// that dies during the probe causes one such close. A proxy in front of a dead process closes every connection this
/// way.
const SILENT_ATTEMPTS_MAX: u32 = 5;

/// The maximum number of connection attempts per probe.
const ATTEMPTS_MAX: u32 = 20;

const PAUSE: Duration = Duration::from_millis(5);

/// The result of a liveness probe.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum Verdict {
    /// The host is reachable, but the process is gone.
    Dead,
    /// The process is alive, or its state cannot be determined.
    Inconclusive,
}

/// Checks whether the HTTP/2 server at `address` (`host:port`) is dead. Assumes that a running server sends data as
/// soon as it accepts a connection.
pub(super) async fn probe(transport: &dyn Transport, address: &str) -> Verdict {
    let mut silent = 0;
    for _ in 0..ATTEMPTS_MAX {
        match attempt(transport, address).await {
            Attempt::Refused => return Verdict::Dead,
            Attempt::Ended { has_sent: false } if silent + 1 == SILENT_ATTEMPTS_MAX => return Verdict::Dead,
            Attempt::Ended { has_sent: false } => silent += 1,
            Attempt::Ended { has_sent: true } => silent = 0,
            Attempt::Open => return Verdict::Inconclusive,
        }
        tokio::time::sleep(PAUSE).await;
    }
    Verdict::Inconclusive
}

/// Returns whether at least `needed` of `addresses` accept a connection. Does not wait for the others.
pub(super) async fn enough_accept(transport: &dyn Transport, addresses: Vec<String>, mut needed: usize) -> bool {
    let mut attempts = FuturesUnordered::new();
    for address in addresses {
        attempts.push(timeout(CONNECT_TIMEOUT, transport.connect(address)));
    }
    while needed > 0
        && let Some(attempt) = attempts.next().await
    {
        needed -= usize::from(matches!(attempt, Ok(Ok(_))));
    }
    needed == 0
}

enum Attempt {
    /// No process is listening.
    Refused,
    /// The peer accepted and then closed the connection. `has_sent` is true if the peer sent any data first.
    Ended { has_sent: bool },
    /// The connection stayed open, or failed in a way that reveals nothing about the process.
    Open,
}

async fn attempt(transport: &dyn Transport, address: &str) -> Attempt {
    let connection = match timeout(CONNECT_TIMEOUT, transport.connect(address.to_owned())).await {
        Ok(Ok(connection)) => connection,
        Ok(Err(error)) if error.kind() == ErrorKind::ConnectionRefused => return Attempt::Refused,
        Ok(Err(error)) if is_closed(&error) => return Attempt::Ended { has_sent: false },
        Ok(Err(_)) | Err(_) => return Attempt::Open,
    };
    let mut has_sent = false;
    match timeout_at(Instant::now() + WATCH, listen(connection, &mut has_sent)).await {
        Ok(Ok(())) => Attempt::Ended { has_sent },
        Ok(Err(error)) if is_closed(&error) => Attempt::Ended { has_sent },
        Ok(Err(_)) | Err(_) => Attempt::Open,
    }
}

async fn listen(mut connection: Connection, has_sent: &mut bool) -> io::Result<()> {
    let mut buffer = [0; 256];
    while connection.read(&mut buffer).await? > 0 {
        *has_sent = true;
    }
    Ok(())
}

fn is_closed(error: &io::Error) -> bool {
    matches!(error.kind(), ErrorKind::ConnectionReset | ErrorKind::ConnectionAborted | ErrorKind::BrokenPipe)
}

#[cfg(test)]
mod tests {
    use dwell_transport::Tcp;
    use tokio::io::AsyncWriteExt;
    use tokio::net::TcpListener;

    use super::*;

    async fn listener() -> (TcpListener, String) {
        let listener = TcpListener::bind("127.0.0.1:0").await.unwrap();
        let address = listener.local_addr().unwrap().to_string();
        (listener, address)
    }

    /// Asserts that a probe reports a dead process. Retries, because a probe can time out on a busy host.
    async fn assert_dead(address: &str) {
        let found = async { while probe(&Tcp::default(), address).await != Verdict::Dead {} };
        timeout(Duration::from_secs(30), found).await.expect("the probe should report a dead process");
    }

    #[tokio::test]
    async fn a_refused_connection_means_a_dead_process() {
        let (listener, address) = listener().await;
        drop(listener);
        assert_dead(&address).await;
    }

    #[tokio::test]
    async fn only_accepted_connections_count_toward_a_majority() {
        let (_listener, open) = listener().await;
        let transport = Tcp::default();
        let addresses = vec![open, "127.0.0.1:0".to_owned()];
        assert!(!enough_accept(&transport, addresses.clone(), 2).await);
        // A connection can time out on a busy host.
        let accepted = async { while !enough_accept(&transport, addresses.clone(), 1).await {} };
        timeout(Duration::from_secs(30), accepted).await.expect("the open address should count");
    }

    #[tokio::test]
    async fn a_process_that_sends_data_is_not_dead() {
        let (listener, address) = listener().await;
        let server = tokio::spawn(async move {
            let (mut connection, _) = listener.accept().await.unwrap();
            connection.write_all(b"settings").await.unwrap();
            connection.read_to_end(&mut Vec::new()).await
        });
        assert_eq!(probe(&Tcp::default(), &address).await, Verdict::Inconclusive);
        server.abort();
    }

    #[tokio::test]
    async fn a_process_that_sends_data_and_then_exits_is_dead() {
        let (listener, address) = listener().await;
        let server = tokio::spawn(async move {
            let (mut connection, _) = listener.accept().await.unwrap();
            connection.write_all(b"settings").await.unwrap();
        });
        assert_eq!(probe(&Tcp::default(), &address).await, Verdict::Dead);
        server.await.unwrap();
    }

    #[tokio::test]
    async fn a_process_that_always_sends_data_and_disconnects_is_not_dead() {
        let (listener, address) = listener().await;
        let server = tokio::spawn(async move {
            while let Ok((mut connection, _)) = listener.accept().await {
                connection.write_all(b"settings").await.unwrap();
            }
        });
        assert_eq!(probe(&Tcp::default(), &address).await, Verdict::Inconclusive);
        server.abort();
    }

    #[tokio::test]
    async fn a_process_that_is_stopped_is_not_dead() {
        // The kernel completes the handshake, although the process never calls `accept`.
        let (_listener, address) = listener().await;
        assert_eq!(probe(&Tcp::default(), &address).await, Verdict::Inconclusive);
    }

    #[tokio::test]
    async fn a_proxy_that_always_closes_means_a_dead_process() {
        let (listener, address) = listener().await;
        let server = tokio::spawn(async move {
            while let Ok((connection, _)) = listener.accept().await {
                drop(connection);
            }
        });
        assert_dead(&address).await;
        server.abort();
    }

    #[tokio::test]
    async fn an_unresolvable_address_is_inconclusive() {
        assert_eq!(probe(&Tcp::default(), "no-such-host.invalid:7601").await, Verdict::Inconclusive);
    }
}
