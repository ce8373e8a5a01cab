//! Accepts TLS connections, running handshakes concurrently.

use std::io;
use std::net::{IpAddr, SocketAddr};
use std::sync::Arc;
use std::time::Duration;

use dwell_pools::Shares;
use futures::StreamExt;
use tokio::io::{AsyncReadExt, AsyncWriteExt};
use tokio::net::{TcpListener, TcpStream};
use tokio::sync::watch;
use tokio_rustls::TlsAcceptor;
use tokio_rustls::rustls::pki_types::CertificateDer;

use super::client_auth::Issuers;
use super::files::{Material, common_name, expiry, has_alternative_names};
use super::trust::{until_not_member, until_untrusted};
use crate::connection::PREFACE_BYTES;
use crate::node_certificate::{KnownHosts, NodeCertificate, PeerCertificate};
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
/// The response to a plaintext HTTP/1.1 request.
const USE_HTTPS: &[u8] = b"HTTP/1.1 400 Bad Request\r\nconnection: close\r\n\r\nThis port requires TLS; use https://\n";

/// A callback that is invoked when the TLS handshake fails on an incoming connection.
pub type HandshakeFailures = Arc<dyn Fn() + Send + Sync>;

/// The certificates and settings used to accept incoming TLS connections.
#[derive(Clone)]
pub(super) struct Acceptor {
    pub current: Arc<watch::Sender<Arc<Material>>>,
    pub handshake_failures: Option<HandshakeFailures>,
    pub log_throttle: Arc<LogThrottle>,
    pub known_hosts: Option<KnownHosts>,
    pub node_hosts: Option<KnownHosts>,
    pub limiter: ConnectionLimiter,
    pub is_http1: bool,
}

impl Acceptor {
    /// Returns the certificate to match against the known hosts, if the listener has any. Fails if it names no host.
    fn peer_certificate(&self, leaf: Option<&CertificateDer<'static>>) -> io::Result<Option<PeerCertificate>> {
        let Some(hosts) = self.known_hosts.clone() else { return Ok(None) };
        match leaf {
            Some(leaf) if has_alternative_names(leaf) => {
                Ok(Some(PeerCertificate { certificate: Arc::new(leaf.clone()), hosts }))
            }
            _ => Err(io::Error::new(io::ErrorKind::PermissionDenied, "the peer's certificate names no host")),
        }
    }

    /// Counts and logs a handshake that did not authenticate the peer.
    fn report_failure(&self, peer: SocketAddr, problem: &str) {
        if let Some(callback) = &self.handshake_failures {
            callback();
        }
        if let Some(times) = self.log_throttle.should_log() {
            tracing::info!(%peer, problem, times, "TLS handshake failed (logged at most once per minute)");
        }
    }

    /// Returns the identities that a client certificate proves. Fails if the listener must not accept the certificate.
    fn identify(&self, leaf: &CertificateDer<'static>, issuers: Issuers, is_required: bool) -> io::Result<Remote> {
        let node_certificate = self.node_hosts.clone().filter(|_| issuers.nodes).and_then(|hosts| {
            Some(NodeCertificate { certificate: Arc::new(leaf.clone()), hosts, until: expiry(leaf)? })
        });
        let is_node = node_certificate.as_ref().is_some_and(NodeCertificate::matches_known_host);
        // Any other certificate from the nodes' CA is equivalent to no certificate.
        if issuers.clients || is_node || (issuers.nodes && !is_required) {
            let certificate = common_name(leaf).filter(|_| issuers.clients);
            return Ok(Remote { certificate, node_certificate, ..Remote::default() });
        }
        Err(io::Error::new(io::ErrorKind::PermissionDenied, "the certificate is not valid for a client or a node"))
    }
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
        Ok(Ok(connection)) => {
            if connection.remote().is_unknown_peer() {
                tls.report_failure(peer, "the peer's certificate does not match any known host");
            }
            return Some(connection.with_slot(slot).require_preface());
        }
        Ok(Err(error)) => error.to_string(),
        Err(_) => format!("the TLS handshake timed out after {HANDSHAKE_TIMEOUT:?}"),
    };
    tls.report_failure(peer, &problem);
    None
}

async fn negotiate(mut stream: TcpStream, tls: &Acceptor) -> io::Result<Connection> {
    let mut first = [0];
    if stream.peek(&mut first).await? == 1 && first[0] != HANDSHAKE {
        refuse_plain(&mut stream, tls.is_http1).await?;
        return Err(io::Error::new(io::ErrorKind::InvalidData, "the client does not speak TLS"));
    }
    // Subscribe first, so that a certificate reload during the handshake is not missed.
    let current = tls.current.subscribe();
    let material = current.borrow().clone();
    let Some(mut server) = material.server.clone() else {
        return Err(io::Error::new(io::ErrorKind::Unsupported, "no server certificate is configured"));
    };
    if tls.is_http1 {
        Arc::make_mut(&mut server).alpn_protocols = vec![b"http/1.1".to_vec()];
    }
    let address = stream.peer_addr().ok();
    let stream = TlsAcceptor::from(server).accept(stream).await?;
    let chain = stream.get_ref().1.peer_certificates().unwrap_or_default();
    let chain: Vec<_> = chain.iter().map(|certificate| certificate.clone().into_owned()).collect();
    let peer_certificate = tls.peer_certificate(chain.first())?;
    let connection = Connection::new(stream);
    let Some(leaf) = chain.first() else { return Ok(connection.with(Remote { address, ..Remote::default() })) };
    let issuers = material.verifiers.issuers(&chain);
    let remote = Remote { address, peer_certificate, ..tls.identify(leaf, issuers, material.verifiers.is_required)? };
    let not_member = until_not_member(&remote);
    Ok(connection.with(remote).until(async move {
        tokio::select! {
            () = until_untrusted(chain, issuers, current) => {}
            () = not_member => {}
        }
    }))
}

/// Rejects a plaintext connection with an HTTP error, so that the client can report the reason.
async fn refuse_plain(stream: &mut TcpStream, is_http1: bool) -> io::Result<()> {
    if is_http1 {
        stream.write_all(USE_HTTPS).await?;
    } else {
        stream.write_all(&EMPTY_SETTINGS).await?;
        // Wait briefly for the client's first RPC. Without a pending RPC, the client would report a closed connection
        // instead of the actual error.
        let _ = tokio::time::timeout(REFUSAL_TIMEOUT, read_until_first_call(stream)).await;
        stream.write_all(&INADEQUATE_SECURITY).await?;
    }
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
