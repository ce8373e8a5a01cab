//! TLS over TCP. Certificates are loaded from PEM files and can be reloaded at runtime.

mod accept;
mod client_auth;
mod files;
mod trust;

use std::fmt::{self, Debug};
use std::io::{self, ErrorKind};
use std::net::SocketAddr;
use std::sync::Arc;

use futures::future::BoxFuture;
use tokio::net::TcpListener;
use tokio::sync::watch;
use tokio_rustls::TlsConnector;
use tokio_rustls::rustls::crypto::{CryptoProvider, ring};
use tokio_rustls::rustls::pki_types::ServerName;

use accept::Acceptor;
pub use accept::HandshakeFailures;
pub use client_auth::ClientAuth;
use files::Material;
pub use files::{TlsError, TlsFiles};

use crate::{Connection, ConnectionLimiter, Incoming, KnownHosts, Transport, tcp};

/// Returns the cryptography for all of Dwell's TLS connections. It has no post-quantum key exchange.
#[expect(deprecated, reason = "the alternative, aws-lc, takes minutes to compile, and `ring` is needed anyway")]
pub fn crypto_provider() -> CryptoProvider {
    ring::default_provider()
}

/// A transport for HTTP/2 over TLS 1.2 or 1.3. Clones are cheap and share the loaded certificates.
#[derive(Clone)]
pub struct Tls {
    files: Arc<TlsFiles>,
    client_auth: Arc<ClientAuth>,
    /// The name to verify server certificates against, instead of the dialed host.
    server_name: Option<String>,
    reloads_on_connect: bool,
    acceptor: Acceptor,
}

impl Tls {
    /// Loads the certificates and key from `files`.
    ///
    /// # Errors
    ///
    /// Returns a [`TlsError`] that names the unreadable or invalid file.
    pub fn open(files: TlsFiles) -> Result<Tls, TlsError> {
        Tls::open_with(files, ClientAuth::default())
    }

    /// Loads the certificates and key from `files`, and verifies client certificates according to `client_auth`.
    ///
    /// # Errors
    ///
    /// Returns a [`TlsError`] that names the unreadable or invalid file.
    pub fn open_with(files: TlsFiles, client_auth: ClientAuth) -> Result<Tls, TlsError> {
        let material = files.build(&client_auth, files.read(&client_auth)?)?;
        let acceptor = Acceptor {
            current: Arc::new(watch::Sender::new(Arc::new(material))),
            handshake_failures: None,
            log_throttle: Arc::default(),
            known_hosts: None,
            node_hosts: None,
            limiter: ConnectionLimiter::default(),
            is_http1: false,
        };
        Ok(Tls {
            files: Arc::new(files),
            client_auth: Arc::new(client_auth),
            server_name: None,
            reloads_on_connect: false,
            acceptor,
        })
    }

    /// Verifies server certificates against `name` instead of the dialed host. Use this when connecting indirectly, for
    /// example through a tunnel.
    pub fn with_server_name(self, name: impl Into<String>) -> Tls {
        Tls { server_name: Some(name.into()), ..self }
    }

    /// Calls [`Tls::reload`] before each outgoing connection, so that a long-running client uses a renewed certificate.
    pub fn reload_on_connect(self) -> Tls {
        Tls { reloads_on_connect: true, ..self }
    }

    /// Sets a callback to run for each incoming connection whose handshake fails.
    pub fn on_handshake_failure(self, callback: HandshakeFailures) -> Tls {
        Tls { acceptor: Acceptor { handshake_failures: Some(callback), ..self.acceptor }, ..self }
    }

    /// Trusts only certificates issued for one of `known_hosts`.
    ///
    /// Other hosts can connect for 10 seconds at a time, so that a removed node can learn of its removal. The server
    /// must therefore check [`crate::Remote::is_unknown_peer`] for every call.
    pub fn with_known_hosts(self, known_hosts: KnownHosts) -> Tls {
        Tls { acceptor: Acceptor { known_hosts: Some(known_hosts), ..self.acceptor }, ..self }
    }

    /// Recognizes a client as a node if its certificate is from [`ClientAuth::node_authority`] and is issued for one of
    /// `node_hosts`.
    pub fn with_node_hosts(self, node_hosts: KnownHosts) -> Tls {
        Tls { acceptor: Acceptor { node_hosts: Some(node_hosts), ..self.acceptor }, ..self }
    }

    /// Accepts HTTP/1.1 clients instead of HTTP/2 clients.
    pub fn with_http1(mut self) -> Tls {
        self.acceptor.is_http1 = true;
        self
    }

    /// Limits incoming connections with `limiter`.
    pub fn with_limiter(self, limiter: ConnectionLimiter) -> Tls {
        Tls { acceptor: Acceptor { limiter, ..self.acceptor }, ..self }
    }

    /// Reloads the TLS files and returns true if they have changed.
    ///
    /// New connections use the reloaded files. An existing connection is closed only if the CA that signed the peer's
    /// certificate is no longer trusted.
    ///
    /// # Errors
    ///
    /// Fails if a file is unreadable or invalid. The previous configuration then stays in use.
    pub fn reload(&self) -> Result<bool, TlsError> {
        let contents = self.files.read(&self.client_auth)?;
        if contents == self.acceptor.current.borrow().contents {
            return Ok(false);
        }
        let material = self.files.build(&self.client_auth, contents)?;
        self.acceptor.current.send_replace(Arc::new(material));
        Ok(true)
    }

    /// Returns the local certificate's expiry time in seconds since the Unix epoch, or `None` if there is no
    /// certificate.
    pub fn expires_at_unix(&self) -> Option<i64> {
        self.current().expires_at_unix
    }

    fn current(&self) -> Arc<Material> {
        self.acceptor.current.borrow().clone()
    }
}

impl Debug for Tls {
    fn fmt(&self, formatter: &mut fmt::Formatter<'_>) -> fmt::Result {
        formatter.debug_struct("Tls").field("files", &self.files).field("server_name", &self.server_name).finish()
    }
}

impl Transport for Tls {
    fn connect(&self, authority: String) -> BoxFuture<'static, io::Result<Connection>> {
        if self.reloads_on_connect
            && let Err(error) = self.reload()
        {
            tracing::debug!(%error, "failed to reload the certificates; continuing to use the old ones");
        }
        let connector = TlsConnector::from(self.current().client.clone());
        let name = self.server_name.clone().unwrap_or_else(|| host_of(&authority).to_owned());
        Box::pin(async move {
            let name = ServerName::try_from(name).map_err(|error| {
                io::Error::new(ErrorKind::InvalidInput, format!("invalid host name in {authority}: {error}"))
            })?;
            let stream = tcp::connect(&authority).await?;
            connector.connect(name, stream).await.map(Connection::new).map_err(explain_handshake_error)
        })
    }

    fn listen(&self, address: SocketAddr) -> BoxFuture<'static, io::Result<Incoming>> {
        let acceptor = self.acceptor.clone();
        Box::pin(async move { Ok(accept::incoming(TcpListener::bind(address).await?, acceptor)) })
    }

    fn is_secure(&self) -> bool {
        true
    }
}

/// Returns the host part of `host:port`, without the brackets around an IPv6 address.
pub fn host_of(authority: &str) -> &str {
    let host = authority.rsplit_once(':').map_or(authority, |(host, _)| host);
    host.strip_prefix('[').and_then(|host| host.strip_suffix(']')).unwrap_or(host)
}

/// The error for a TLS client that connects to a plaintext port.
#[derive(Debug, thiserror::Error)]
#[error("the server does not speak TLS at this port: connect to it without TLS, or configure its certificate")]
struct PlaintextServer;

/// Returns `true` if a handshake failed because the server does not use TLS or has an untrusted certificate. Does not
/// examine the sources of `error`.
pub fn is_tls_mismatch(error: &(dyn std::error::Error + 'static)) -> bool {
    use tokio_rustls::rustls::Error;
    error.is::<PlaintextServer>() || matches!(error.downcast_ref(), Some(Error::InvalidCertificate(_)))
}

/// Makes a handshake error easier to understand. An EOF is reported as a connection reset, and a non-TLS reply is
/// reported as [`PlaintextServer`].
fn explain_handshake_error(error: io::Error) -> io::Error {
    use tokio_rustls::rustls::Error;
    if error.kind() == ErrorKind::UnexpectedEof {
        return io::Error::new(ErrorKind::ConnectionReset, error);
    }
    match error.get_ref().and_then(|inner| inner.downcast_ref::<Error>()) {
        Some(Error::InvalidMessage(_)) => io::Error::new(ErrorKind::InvalidData, PlaintextServer),
        _ => error,
    }
}

#[cfg(test)]
mod tests;
