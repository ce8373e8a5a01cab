//! The connection pool. Each address has one connection, opened on first use and shared by all calls and streams.

use std::collections::HashMap;
use std::net::IpAddr;
use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};
use std::time::Duration;

use dwell_proto::api::Broker;
use dwell_transport::{FRAME_BYTES_MAX, LIBRARY_PING_TIMEOUT, Link, Transport, watched};
use futures::TryFutureExt as _;
use parking_lot::Mutex;
use tonic::metadata::AsciiMetadataValue;
use tonic::transport::Endpoint;
use tower::ServiceExt as _;

use crate::config::login::Authorization;
use crate::config::options::ClientOptions;
use crate::connection::attempt_error::AttemptError;
use crate::connection::channel::Channel;
use crate::connection::liveness::TrackedTransport;
use crate::connection::scope::{CallMetadata, Scope};
use crate::types::error::{Error, root_cause};

/// The HTTP/2 flow control window per stream, large enough to saturate a fast network.
const STREAM_WINDOW_BYTES: u32 = 4 * 1024 * 1024;
/// The HTTP/2 flow control window per connection. The stream windows bound the unread data.
///
/// h2 closes the connection if it holds more than one small frame per 512 bytes of this window. The value leaves room
/// for a stream window full of the smallest responses.
const CONNECTION_WINDOW_BYTES: u32 = 128 * STREAM_WINDOW_BYTES;
/// The interval between keepalive pings. Pings are needed because a hung node or a network partition does not close the
/// connection.
const PING_INTERVAL: Duration = Duration::from_millis(300);
/// The longest silence that the client learns to tolerate during transfers on a slow link.
const TRANSFER_SILENCE_MAX: Duration = Duration::from_secs(16);

/// An open connection to one node.
#[derive(Debug, Clone)]
pub(crate) struct Connection {
    pub(crate) address: String,
    pub(crate) channel: Channel,
    /// An ID that distinguishes successive connections to the same address.
    id: u64,
    transport: Arc<TrackedTransport>,
}

impl Connection {
    /// Returns `true` if `self` and `other` are the same connection, not just two connections to the same address.
    pub(crate) fn is_same(&self, other: &Connection) -> bool {
        self.id == other.id
    }

    /// Makes the node reject calls unless it belongs to `cluster`.
    pub(crate) fn expecting(self, cluster: Option<AsciiMetadataValue>) -> Connection {
        Connection { channel: self.channel.expecting(cluster), ..self }
    }
}

/// The open connections of a client.
#[derive(Debug)]
pub(crate) struct Connections {
    transport: Arc<dyn Transport>,
    /// If set, all calls go to this broker and no network connections are opened.
    broker: Option<Arc<dyn Broker>>,
    connect_timeout: Duration,
    pub(crate) link: Link,
    metadata: CallMetadata,
    /// Whether credentials would be sent unencrypted even though the user has not explicitly allowed it.
    exposes_credentials: bool,
    open: Mutex<HashMap<String, Connection>>,
    next_id: AtomicU64,
}

impl Connections {
    pub(crate) fn new(options: &ClientOptions, broker: Option<Arc<dyn Broker>>) -> Result<Connections, Error> {
        let authorization = Authorization::new(options.login.as_ref())?;
        let metadata = CallMetadata { authorization, scope: Scope::new(&options.namespace) };
        let exposes_credentials =
            options.login.is_some() && !options.transport.is_secure() && !options.login_without_tls;
        // The default is one second. A busy host can take several hundred milliseconds to respond, and the cluster
        // needs about as long to replace a failed leader.
        let link = Link::new(options.silence_max() / 2, TRANSFER_SILENCE_MAX);
        let transport = watched(options.transport.clone(), link.clone());
        let connect_timeout = options.connect_timeout;
        let open = Mutex::default();
        let next_id = AtomicU64::new(1);
        Ok(Connections { transport, broker, connect_timeout, link, metadata, exposes_credentials, open, next_id })
    }

    /// Creates an empty pool for another namespace, with the same configuration as this pool.
    pub(crate) fn within(&self, scope: Scope) -> Connections {
        Connections {
            transport: self.transport.clone(),
            broker: self.broker.clone(),
            link: self.link.clone(),
            metadata: CallMetadata { authorization: self.metadata.authorization.clone(), scope },
            open: Mutex::default(),
            next_id: AtomicU64::new(1),
            ..*self
        }
    }

    /// Returns the endpoint for `address`.
    ///
    /// # Errors
    ///
    /// - [`Error::Address`] if the address is invalid.
    /// - [`Error::Tls`] if credentials would be sent to a remote host in plain text.
    pub(crate) fn endpoint(&self, address: &str) -> Result<Endpoint, Error> {
        let endpoint = endpoint(address, self.connect_timeout)?;
        if self.exposes_credentials && !is_loopback(&endpoint) {
            return Err(Error::Tls(format!(
                "refusing to send credentials to {address} in plain text; use TLS, or allow this with \
                 `--login-without-tls` or `ClientOptions::login_without_tls`"
            )));
        }
        Ok(endpoint)
    }

    /// Returns the connection to `address`, opening one if needed. If this fails, no request has been sent.
    pub(crate) async fn get(&self, address: &str) -> Result<Connection, AttemptError> {
        if let Some(connection) = self.open.lock().get(address) {
            return Ok(connection.clone());
        }
        let transport = TrackedTransport::new(self.transport.clone());
        let broker = self.connect(address, transport.clone()).await?;
        let channel = Channel { broker, metadata: self.metadata.clone(), cluster: None, relay_to: None };
        let id = self.next_id.fetch_add(1, Ordering::Relaxed);
        let connection = Connection { address: address.to_owned(), channel, id, transport };
        self.open.lock().insert(address.to_owned(), connection.clone());
        Ok(connection)
    }

    /// Returns the connection to `address` if its socket is open. Removes a closed connection from the pool.
    pub(crate) fn established(&self, address: &str) -> Option<Connection> {
        let mut open = self.open.lock();
        let connection = open.get(address)?;
        if self.broker.is_some() || connection.transport.is_connected() {
            return Some(connection.clone());
        }
        open.remove(address);
        None
    }

    async fn connect(&self, address: &str, transport: Arc<dyn Transport>) -> Result<Arc<dyn Broker>, AttemptError> {
        if let Some(broker) = &self.broker {
            return Ok(broker.clone());
        }
        let endpoint = self.endpoint(address).map_err(|error| error.to_string())?;
        let channel = tokio::time::timeout(self.connect_timeout, dwell_transport::connect(&endpoint, &transport))
            .await
            .map_err(|_| format!("{address}: no connection within {:?}", self.connect_timeout))?;
        let channel = channel.map_err(|error| AttemptError::of_connection(address, &error))?;
        Ok(dwell_proto::api::over_grpc(Arc::new(move |request| Box::pin(channel.clone().oneshot(request).err_into()))))
    }

    /// Removes a broken connection from the pool, unless a newer one has already replaced it.
    pub(crate) fn forget(&self, connection: &Connection) {
        let mut open = self.open.lock();
        if open.get(&connection.address).is_some_and(|current| current.id == connection.id) {
            open.remove(&connection.address);
        }
    }
}

/// Builds the endpoint for a `host:port` address. An `http://` or `https://` prefix is ignored, because the transport
/// determines whether TLS is used.
fn endpoint(address: &str, connect_timeout: Duration) -> Result<Endpoint, Error> {
    let refuse = |reason: String| Error::Address { address: address.to_owned(), reason };
    let authority = ["http://", "https://"].iter().find_map(|scheme| address.strip_prefix(scheme)).unwrap_or(address);
    let endpoint = Endpoint::from_shared(format!("http://{authority}")).map_err(|error| refuse(root_cause(&error)))?;
    if endpoint.uri().port().is_none() {
        return Err(refuse("the port is missing".into()));
    }
    Ok(endpoint
        .connect_timeout(connect_timeout)
        .initial_stream_window_size(STREAM_WINDOW_BYTES)
        .initial_connection_window_size(CONNECTION_WINDOW_BYTES)
        .max_frame_size(FRAME_BYTES_MAX)
        // Disable the limit on HTTP/2 stream resets, which defaults to 1024 per connection. Frames that arrive for a
        // cancelled call count toward the limit, so repeated timeouts would eventually close the connection.
        .http2_max_local_error_reset_streams(None)
        .http2_keep_alive_interval(PING_INTERVAL)
        .keep_alive_timeout(LIBRARY_PING_TIMEOUT)
        .keep_alive_while_idle(true))
}

/// Returns `true` if the endpoint is `localhost` or a loopback address.
fn is_loopback(endpoint: &Endpoint) -> bool {
    let host = endpoint.uri().host().unwrap_or_default().trim_matches(['[', ']']);
    host == "localhost" || host.parse().is_ok_and(|address: IpAddr| address.is_loopback())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn an_address_without_a_port_is_refused() {
        let refused = |address: &str| endpoint(address, Duration::from_secs(1)).is_err();
        assert!(refused("localhost"));
        assert!(refused("not an address"));
        assert!(!refused("localhost:7600"));
        assert!(!refused("http://[::1]:7600"));
        assert!(!refused("https://dwell.example:7600"));
    }

    #[test]
    fn remote_plaintext_login_requires_opt_in() {
        let is_refused = |options: &ClientOptions, address| {
            matches!(Connections::new(options, None).unwrap().endpoint(address), Err(Error::Tls(_)))
        };
        let options = ClientOptions::default().login("ada", "her password");
        assert!(is_refused(&options, "dwell.example:7600") && is_refused(&options, "10.0.0.1:7600"));
        assert!(!is_refused(&options.clone().login_without_tls(), "dwell.example:7600"));
        assert!(!is_refused(&options, "127.0.0.1:7600") && !is_refused(&options, "http://[::1]:7600"));
        assert!(!is_refused(&ClientOptions::default(), "dwell.example:7600"));
    }
}
