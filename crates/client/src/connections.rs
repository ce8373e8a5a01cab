//! Connections to the nodes: one for each address, opened on first use, shared by all calls and streams.

use std::collections::HashMap;
use std::net::IpAddr;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, AtomicU64, Ordering};
use std::time::Duration;

use dwell_transport::{FRAME_BYTES_MAX, Transport};
use parking_lot::Mutex;
use tonic::service::interceptor::InterceptedService;
use tonic::transport::Endpoint;

use crate::error::{Error, innermost};
use crate::line::{Line, LocalServices};
use crate::login::Authorization;
use crate::options::ClientOptions;
use crate::scope::{Envelope, Scope};

/// Largest request or response. The server's limit on a request is 32 MiB unless configured otherwise.
pub(crate) const MESSAGE_BYTES_MAX: usize = 128 * 1024 * 1024;
/// How much of one stream may be under way before its reader has taken it: enough to fill a fast network.
const STREAM_WINDOW_BYTES: u32 = 4 * 1024 * 1024;
/// The same for all streams of one connection.
const CONNECTION_WINDOW_BYTES: u32 = 16 * 1024 * 1024;
/// A node that hangs, or a cut network, breaks no connection: pings find it.
const PING_INTERVAL: Duration = Duration::from_millis(300);

/// What calls go through: each says whose it is, and for which namespace.
pub(crate) type Channel = InterceptedService<Line, Envelope>;

/// An open connection to one node.
#[derive(Debug, Clone)]
pub(crate) struct Connection {
    pub(crate) address: String,
    pub(crate) channel: Channel,
    /// Tells it from earlier and later connections to the same address.
    id: u64,
    /// It is known whom it leads to.
    is_known: Arc<AtomicBool>,
}

impl Connection {
    /// Not only to the same address.
    pub(crate) fn is_same(&self, other: &Connection) -> bool {
        self.id == other.id
    }

    /// Whether somebody has looked that it leads to the right cluster.
    pub(crate) fn is_known(&self) -> bool {
        self.is_known.load(Ordering::Relaxed)
    }

    /// It does.
    pub(crate) fn set_known(&self) {
        self.is_known.store(true, Ordering::Relaxed);
    }
}

/// The open connections of a client.
#[derive(Debug)]
pub(crate) struct Connections {
    transport: Arc<dyn Transport>,
    local_services: Option<LocalServices>,
    connect_timeout: Duration,
    /// A node that answers no ping for this long is given up: 700 ms by default. A busy machine may well need some hundred. The others
    /// find that their leader is silent, and have another one, in about the same time.
    ping_timeout: Duration,
    envelope: Envelope,
    /// What it sends is for nobody else, and the transport does not hide it.
    is_secret: bool,
    open: Mutex<HashMap<String, Connection>>,
    next_id: AtomicU64,
}

impl Connections {
    pub(crate) fn new(options: &ClientOptions) -> Result<Connections, Error> {
        let authorization = Authorization::new(options.login.as_ref())?;
        let envelope = Envelope { authorization, scope: Scope::new(&options.namespace) };
        let is_secret = options.login.is_some() && !options.transport.is_secure() && !options.login_without_tls;
        let (transport, connect_timeout) = (options.transport.clone(), options.connect_timeout);
        let (open, next_id) = (Mutex::default(), AtomicU64::new(1));
        let ping_timeout = options.silence_max() / 2 - PING_INTERVAL;
        let local_services = options.local_services.clone();
        Ok(Connections { transport, local_services, connect_timeout, ping_timeout, envelope, is_secret, open, next_id })
    }

    /// None yet, made in the same way, for another namespace.
    pub(crate) fn within(&self, scope: Scope) -> Connections {
        Connections {
            transport: self.transport.clone(),
            local_services: self.local_services.clone(),
            envelope: Envelope { authorization: self.envelope.authorization.clone(), scope },
            open: Mutex::default(),
            next_id: AtomicU64::new(1),
            ..*self
        }
    }

    /// How to reach `address`. Errors: [`Error::Address`]; [`Error::Tls`] if a login would be sent there for everybody to read.
    pub(crate) fn endpoint(&self, address: &str) -> Result<Endpoint, Error> {
        let endpoint = endpoint(address, self.connect_timeout)?.keep_alive_timeout(self.ping_timeout);
        if self.is_secret && !is_loopback(&endpoint) {
            return Err(Error::Tls(format!(
                "the login would be sent to {address} in plain text, for everybody on the way to read: use TLS, or insist \
                 (`ClientOptions::login_without_tls`, `--login-without-tls`)"
            )));
        }
        Ok(endpoint)
    }

    /// The connection to `address`, made if there is none. After an error nothing was sent.
    pub(crate) async fn get(&self, address: &str) -> Result<Connection, String> {
        if let Some(connection) = self.open.lock().get(address) {
            return Ok(connection.clone());
        }
        let channel = InterceptedService::new(self.line(address).await?, self.envelope.clone());
        let (id, is_known) = (self.next_id.fetch_add(1, Ordering::Relaxed), Arc::default());
        let connection = Connection { address: address.to_owned(), channel, id, is_known };
        self.open.lock().insert(address.to_owned(), connection.clone());
        Ok(connection)
    }

    async fn line(&self, address: &str) -> Result<Line, String> {
        if let Some(services) = &self.local_services {
            return Ok(Line::Local(services.clone()));
        }
        let endpoint = self.endpoint(address).map_err(|error| error.to_string())?;
        let channel = tokio::time::timeout(self.connect_timeout, dwell_transport::connect(&endpoint, &self.transport))
            .await
            .map_err(|_| format!("{address}: no connection within {:?}", self.connect_timeout))?;
        channel.map(Line::Remote).map_err(|error| format!("{address}: {}", innermost(&error)))
    }

    /// The connection is of no use any more; a later one to the same address is kept.
    pub(crate) fn forget(&self, connection: &Connection) {
        let mut open = self.open.lock();
        if open.get(&connection.address).is_some_and(|current| current.id == connection.id) {
            open.remove(&connection.address);
        }
    }
}

/// How to reach `address`, which is `host:port`, with or without `http://` or `https://` before it. Whether it is by TLS
/// the transport says.
fn endpoint(address: &str, connect_timeout: Duration) -> Result<Endpoint, Error> {
    let refuse = |reason: String| Error::Address { address: address.to_owned(), reason };
    let authority = ["http://", "https://"].iter().find_map(|scheme| address.strip_prefix(scheme)).unwrap_or(address);
    let endpoint = Endpoint::from_shared(format!("http://{authority}")).map_err(|error| refuse(innermost(&error)))?;
    if endpoint.uri().port().is_none() {
        return Err(refuse("the port is missing".into()));
    }
    Ok(endpoint
        .connect_timeout(connect_timeout)
        .initial_stream_window_size(STREAM_WINDOW_BYTES)
        .initial_connection_window_size(CONNECTION_WINDOW_BYTES)
        .max_frame_size(FRAME_BYTES_MAX)
        // A program that gives up on calls, by a timeout for instance, shall not lose its connection for that: what still
        // comes for them is counted for ever, and by default 1024 of it end the connection.
        .http2_max_local_error_reset_streams(None)
        .http2_keep_alive_interval(PING_INTERVAL)
        .keep_alive_while_idle(true))
}

/// Whether what is sent there does not leave this machine.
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
    fn a_login_is_not_sent_in_plain_text_to_another_machine_unless_somebody_insists() {
        let is_refused = |options: &ClientOptions, address| {
            matches!(Connections::new(options).unwrap().endpoint(address), Err(Error::Tls(_)))
        };
        let options = ClientOptions::default().login("ada", "her password");
        assert!(is_refused(&options, "dwell.example:7600") && is_refused(&options, "10.0.0.1:7600"));
        assert!(!is_refused(&options.clone().login_without_tls(), "dwell.example:7600"));
        assert!(!is_refused(&options, "127.0.0.1:7600") && !is_refused(&options, "http://[::1]:7600"));
        assert!(!is_refused(&ClientOptions::default(), "dwell.example:7600"));
    }
}
