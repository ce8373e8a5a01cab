//! Accepts TLS connections, running handshakes concurrently.

use std::io;
use std::net::IpAddr;
use std::sync::Arc;
use std::time::Duration;

use dwell_pools::Shares;
use futures::StreamExt;
use tokio::io::{AsyncReadExt, AsyncWriteExt};
use tokio::net::{TcpListener, TcpStream};
use tokio::sync::watch;
use tokio_rustls::TlsAcceptor;

use super::files::{Material, common_name, matches_any_host};
use super::trust::until_untrusted;
use crate::connection::PREFACE_BYTES;
use crate::{Connection, ConnectionLimiter, ConnectionSlot, Incoming, LogThrottle, Remote, source_network, tcp};

/// The time allowed for a new connection to send its first byte.
const FIRST_BYTE_TIMEOUT: Duration = Duration::from_secs(3);
/// The time allowed for a TLS handshake.
const HANDSHAKE_TIMEOUT: Duration = Duration::from_secs(10);
/// The time allowed for a rejected client to read the error response.
const REFUSAL_TIMEOUT: Duration = Duration::from_secs(1);
/// The maximum number of concurrent TLS handshakes, each of which may use about 64 KiB. The limit is divided fairly
/// among source addresses. Once an address has used its share, new handshakes from that address must wait.
pub(super) const HANDSHAKES_MAX: usize = 256;
/// The first byte of a TLS handshake (RFC 8446, section 5.1). No HTTP request starts with it.
pub(super) const HANDSHAKE: u8 = 0x16;
/// An empty SETTINGS frame, which serves as the HTTP/2 server preface (RFC 9113, section 3.4).
const EMPTY_SETTINGS: [u8; 9] = [0, 0, 0, 4, 0, 0, 0, 0, 0];
/// A GOAWAY frame with the error code INADEQUATE_SECURITY and a last stream ID of 0.
const INADEQUATE_SECURITY: [u8; 17] = [0, 0, 8, 7, 0, 0, 0, 0, 0, 0, 0, 0, 0, 0, 0, 0, 0xc];
/// The size of an HTTP/2 frame header (RFC 9113, section 4.1), which starts with a 3-byte length and a 1-byte type.
const FRAME_HEADER_BYTES: usize = 9;
/// The type code of the HTTP/2 HEADERS frame, which starts a request.
const HEADERS: u8 = 1;

/// A callback that is invoked when the TLS handshake fails on an incoming connection.
pub type HandshakeFailures = Arc<dyn Fn() + Send + Sync>;

/// A callback that returns the allowed hosts. A client certificate must match one of them. If the list is empty, any
/// certificate from a trusted CA is accepted.
pub type KnownHosts = Arc<dyn Fn() -> Vec<String> + Send + Sync>;

/// The certificates and settings used to accept incoming TLS connections.
#[derive(Clone)]
pub(super) struct Acceptor {
    pub current: Arc<watch::Sender<Arc<Material>>>,
    pub handshake_failures: Option<HandshakeFailures>,
    pub log_throttle: Arc<LogThrottle>,
    pub known_hosts: Option<KnownHosts>,
    pub limiter: ConnectionLimiter,
}

/// Returns a stream of connections that have completed the TLS handshake.
pub(super) fn incoming(listener: TcpListener, tls: Acceptor) -> Incoming {
    let handshakes = Shares::new(HANDSHAKES_MAX);
    // The stream buffers below need no limit of their own, because the number of connections is already limited.
    tcp::accepted(listener, tls.limiter.clone())
        // Start a handshake only after its first byte arrives, so that idle connections use no handshake slots.
        .map(wait_for_first_byte)
        .buffer_unordered(usize::MAX)
        .filter_map(|speaking| async { speaking })
        .map(move |(stream, slot)| handshake(stream, slot, tls.clone(), handshakes.clone()))
        .buffer_unordered(usize::MAX)
        .filter_map(|negotiated| async { negotiated.map(Ok) })
        .boxed()
}

async fn wait_for_first_byte((stream, slot): (TcpStream, ConnectionSlot)) -> Option<(TcpStream, ConnectionSlot)> {
    match tokio::time::timeout(FIRST_BYTE_TIMEOUT, stream.peek(&mut [0])).await {
        Ok(Ok(1)) => Some((stream, slot)),
        _ => None,
    }
}

async fn handshake(
    stream: TcpStream,
    slot: ConnectionSlot,
    tls: Acceptor,
    handshakes: Shares<IpAddr>,
) -> Option<Connection> {
    let peer = stream.peer_addr().ok()?;
    let limited = async {
        let _share = handshakes.wait_for(source_network(peer.ip()), 1).await;
        // Box the handshake future, so that its memory is allocated only when the handshake starts.
        Box::pin(negotiate(stream, &tls)).await
    };
    let outcome = tokio::time::timeout(HANDSHAKE_TIMEOUT, limited).await;
    let problem = match outcome {
        Ok(Ok(connection)) => return Some(connection.with_slot(slot).require_preface()),
        Ok(Err(error)) => error.to_string(),
        Err(_) => format!("the TLS handshake timed out after {HANDSHAKE_TIMEOUT:?}"),
    };
    if let Some(callback) = &tls.handshake_failures {
        callback();
    }
    if let Some(times) = tls.log_throttle.should_log() {
        tracing::warn!(
            %peer,
            problem,
            times,
            "TLS handshake failed; connection rejected (logged at most once per minute)"
        );
    }
    None
}

async fn negotiate(mut stream: TcpStream, tls: &Acceptor) -> io::Result<Connection> {
    let mut first = [0];
    if stream.peek(&mut first).await? == 1 && first[0] != HANDSHAKE {
        refuse_plain(&mut stream).await?;
        return Err(io::Error::new(io::ErrorKind::InvalidData, "the client does not speak TLS"));
    }
    // Subscribe first, so that a certificate reload during the handshake is not missed.
    let current = tls.current.subscribe();
    let Some(server) = current.borrow().server.clone() else {
        return Err(io::Error::new(io::ErrorKind::Unsupported, "no server certificate is configured"));
    };
    let address = stream.peer_addr().ok();
    let stream = TlsAcceptor::from(server).accept(stream).await?;
    let chain = stream.get_ref().1.peer_certificates();
    let certificate = chain.and_then(|chain| chain.first());
    if let Some(known_hosts) = &tls.known_hosts
        && !matches_any_host(certificate, &known_hosts())
    {
        let problem = "the peer's certificate does not match any known host";
        return Err(io::Error::new(io::ErrorKind::PermissionDenied, problem));
    }
    let remote = Remote { address, certificate: certificate.and_then(|own| common_name(own)), ..Remote::default() };
    let chain: Option<Vec<_>> = chain.map(|chain| chain.iter().map(|one| one.clone().into_owned()).collect());
    let connection = Connection::new(stream).with(remote);
    Ok(match chain {
        Some(chain) => connection.until(until_untrusted(chain, current)),
        None => connection,
    })
}

/// Rejects a plaintext connection with an HTTP/2 error, so that any gRPC client can report the reason.
async fn refuse_plain(stream: &mut TcpStream) -> io::Result<()> {
    stream.write_all(&EMPTY_SETTINGS).await?;
    // Wait briefly for the client's first RPC. Without a pending RPC, the client would report a closed connection
    // instead of the actual error.
    let _ = tokio::time::timeout(REFUSAL_TIMEOUT, read_until_first_call(stream)).await;
    stream.write_all(&INADEQUATE_SECURITY).await?;
    stream.shutdown().await?;
    // Drain the input, because closing with unread data resets the connection and discards the response.
    let _ = tokio::time::timeout(REFUSAL_TIMEOUT, tokio::io::copy(stream, &mut tokio::io::sink())).await;
    Ok(())
}

/// Discards input up to the first HEADERS frame.
async fn read_until_first_call(stream: &mut TcpStream) -> io::Result<()> {
    let mut skipped = PREFACE_BYTES as u64;
    loop {
        tokio::io::copy(&mut (&mut *stream).take(skipped), &mut tokio::io::sink()).await?;
        let mut header = [0; FRAME_HEADER_BYTES];
        stream.read_exact(&mut header).await?;
        let [high, middle, low, kind, ..] = header;
        if kind == HEADERS {
            return Ok(());
        }
        skipped = u32::from_be_bytes([0, high, middle, low]).into();
    }
}
