//! Background connection attempts to the addresses that nodes advertise.
//!
//! An advertised address may not resolve or may drop packets, for example behind a forwarded port. Because nodes
//! forward calls, a call can use another node until the connection is established.

use std::collections::HashMap;
use std::sync::Arc;
use std::time::Duration;

use futures::FutureExt as _;
use futures::future::{BoxFuture, Either, select};
use parking_lot::Mutex;
use tokio::sync::watch;
use tokio::time::{Instant, timeout_at};

use crate::connection::attempt_error::AttemptError;
use crate::connection::directory::Directory;
use crate::connection::pool::{Connection, Connections};

/// The ratio of the connect timeout to the head start of a direct connection, which is 25 ms by default.
///
/// As in Happy Eyeballs (RFC 8305), the preferred route starts first. Otherwise, every new stream would be opened
/// twice: once through another node, and again on the leader a moment later.
const HEAD_START_DIVISOR: u32 = 20;
/// The time after a failed attempt during which an address gets no head start.
const FAILURE_MEMORY: Duration = Duration::from_secs(60);

/// A connection, or the reason that there is none. After an error, no request has been sent.
type Connected = Result<Connection, AttemptError>;

/// A connector that keeps unreachable advertised addresses from delaying calls.
#[derive(Debug, Clone)]
pub(crate) struct Dialer {
    directory: Arc<Directory>,
    connections: Arc<Connections>,
    head_start: Duration,
    /// The latest attempt for each address, unless it succeeded.
    dials: Arc<Mutex<HashMap<String, Dial>>>,
}

/// A connection attempt, shared by all calls to the address.
#[derive(Debug, Clone)]
struct Dial {
    started: Instant,
    head_start_until: Instant,
    result: watch::Receiver<Option<Connected>>,
}

impl Dial {
    fn is_running(&self) -> bool {
        self.result.has_changed().is_ok()
    }

    async fn finished(mut self) -> Connected {
        let result = self.result.wait_for(Option::is_some).await.ok().and_then(|result| Option::clone(&result));
        result.unwrap_or_else(|| Err("the connection attempt was cancelled".into()))
    }
}

impl Dialer {
    pub(crate) fn new(directory: Arc<Directory>, connections: Arc<Connections>, connect_timeout: Duration) -> Dialer {
        Dialer { directory, connections, head_start: connect_timeout / HEAD_START_DIVISOR, dials: Arc::default() }
    }

    /// Returns a connection for a call that any node accepts, preferably to the leader.
    pub(crate) async fn connect(&self) -> Connected {
        let address = self.directory.choose();
        let connection = self.direct_or(&address, || self.fallback().boxed()).await?;
        Ok(self.expecting_cluster(connection))
    }

    /// Returns a connection to a configured address or to a node that the client is already connected to.
    pub(crate) async fn fallback(&self) -> Connected {
        let address = self.directory.fallback(|address| self.connections.established(address).is_some());
        self.direct(&address).await.map(|connection| self.expecting_cluster(connection))
    }

    /// Returns a connection to `address` or the result of `detour`, whichever succeeds first. A configured address is
    /// always used directly.
    pub(crate) async fn direct_or<'a>(
        &self,
        address: &str,
        detour: impl FnOnce() -> BoxFuture<'a, Connected>,
    ) -> Connected {
        if self.directory.is_given(address) {
            return self.direct(address).await;
        }
        if let Some(connection) = self.connections.established(address) {
            return Ok(connection);
        }
        let dial = self.dial(address);
        if Instant::now() < dial.head_start_until
            && let Ok(Ok(connection)) = timeout_at(dial.head_start_until, dial.clone().finished()).await
        {
            return Ok(connection);
        }
        match select(dial.finished().boxed(), detour()).await {
            Either::Left((Ok(connection), _)) | Either::Right((Ok(connection), _)) => Ok(connection),
            Either::Left((Err(direct), detour)) => detour.await.map_err(|detour| direct.and(detour)),
            Either::Right((Err(detour), direct)) => direct.await.map_err(|direct| direct.and(detour)),
        }
    }

    /// Returns a connection to `address`, waiting up to the connect timeout.
    pub(crate) async fn wait_for(&self, address: &str) -> Connected {
        let connection = match self.connections.established(address) {
            Some(connection) => connection,
            None => self.dial(address).finished().await?,
        };
        Ok(self.expecting_cluster(connection))
    }

    /// Returns `true` if a recent attempt to connect to `address` failed or is still running.
    pub(crate) fn is_pending_or_failed(&self, address: &str) -> bool {
        !self.directory.is_given(address) && self.dials.lock().contains_key(address)
    }

    async fn direct(&self, address: &str) -> Connected {
        self.connections.get(address).await.inspect_err(|_| self.directory.unreachable(address))
    }

    fn expecting_cluster(&self, connection: Connection) -> Connection {
        let cluster = self.directory.cluster_at(&connection.address);
        connection.expecting(cluster)
    }

    /// Returns the running attempt to connect to `address`, starting one if needed.
    fn dial(&self, address: &str) -> Dial {
        let mut dials = self.dials.lock();
        dials.retain(|_, dial| dial.is_running() || dial.started.elapsed() < FAILURE_MEMORY);
        let started = Instant::now();
        let head_start_until = match dials.get(address) {
            Some(dial) if dial.is_running() => return dial.clone(),
            Some(_) => started,
            None => started + self.head_start,
        };
        let (sender, result) = watch::channel(None);
        let dial = Dial { started, head_start_until, result };
        dials.insert(address.to_owned(), dial.clone());
        let dialer = self.clone();
        let address = address.to_owned();
        tokio::spawn(async move {
            let connected = dialer.direct(&address).await;
            if connected.is_ok() {
                dialer.dials.lock().remove(&address);
            }
            sender.send_replace(Some(connected));
        });
        dial
    }
}
