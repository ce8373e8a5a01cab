//! The AMQP 0-9-1 door: programs that were written for RabbitMQ use Dwell by changing an address.
//!
//! The door is a client of the API, and may stand anywhere: in a node, whose services it reaches without a socket, or by itself as a
//! gateway. What the client does (it follows the leader, publishes once, keeps leases when a stream breaks) is why a connection goes on
//! when the leader dies.
//!
//! From the socket inwards: [`codec`] knows bytes, [`connection`] what is said in which order, without a network; [`session`] has the
//! [`socket`]; [`channel`] does what is asked; [`arguments`], [`headers`], [`publishing`] and [`delivering`] translate. [`definitions`] reads what RabbitMQ
//! exports.

mod account;
mod arguments;
mod blocked;
mod channel;
pub mod codec;
mod confirms;
pub mod connection;
mod consumers;
pub mod definitions;
mod delay_ladder;
mod delayed_retry;
mod delivering;
mod equivalence;
mod exclusive;
mod failure;
mod grace;
mod headers;
mod identity;
mod metrics;
mod outbox;
mod publishing;
mod session;
mod socket;
mod transfer;
mod unsettled;
mod vhost;

use std::sync::Arc;

use dwell_flow::DeliveryMemory;
use dwell_transport::Incoming;
use futures::StreamExt as _;
use futures::future::BoxFuture;
use prometheus::Registry;
use tokio::task::JoinSet;
use tokio_util::sync::CancellationToken;

pub use self::account::Way;
pub use self::failure::{Code, Failure};
pub use self::identity::{Identity, NoIdentity};
pub use self::publishing::imported_message;
pub use self::vhost::namespace_of;

use self::account::Accounts;
use self::metrics::Metrics;
use self::session::Shared;
use self::vhost::Seats;

/// Where the cluster is, and how it is reached.
pub struct Cluster {
    /// Of its nodes, or some of them: host:port.
    pub addresses: Vec<String>,
    /// The client's options, but for the login.
    pub way: Way,
}

/// How a door treats its clients.
#[derive(Debug, Clone)]
pub struct DoorOptions {
    /// Larger bodies are refused, as the cluster would.
    pub body_bytes_max: usize,
    /// What they are told that it is.
    pub identity: Identity,
    /// Who has shown a certificate may log in by it. Only where the [`Way`] has the cluster believe that.
    pub takes_certificates: bool,
    /// The memory for messages on their way to clients.
    pub memory: DeliveryMemory,
}

/// Lets clients of AMQP in.
pub struct Door {
    options: DoorOptions,
    metrics: Metrics,
    stopping: CancellationToken,
}

impl Door {
    /// A door until `stopping` is cancelled. Errors: its metrics are registered already.
    pub fn new(
        options: DoorOptions,
        registry: &Registry,
        stopping: CancellationToken,
    ) -> Result<Door, prometheus::Error> {
        Ok(Door { options, metrics: Metrics::register(registry)?, stopping })
    }

    /// Serves those who come in. When it is stopping, until all have left.
    pub fn serve(self, incoming: Incoming, cluster: Cluster) -> BoxFuture<'static, ()> {
        let Door { options, metrics, stopping } = self;
        let shared = Shared {
            accounts: Accounts::new(cluster.addresses, cluster.way),
            seats: Seats::default(),
            server_properties: options.identity.server_properties(),
            body_bytes_max: options.body_bytes_max as u64,
            takes_certificates: options.takes_certificates,
            memory: options.memory,
            metrics,
            stopping,
        };
        // Boxed, so that it is compiled here, and not with all who await it.
        Box::pin(serve_all(incoming, Arc::new(shared)))
    }
}

async fn serve_all(mut incoming: Incoming, shared: Arc<Shared>) {
    let mut sessions = JoinSet::new();
    loop {
        tokio::select! {
            Some(connection) = incoming.next() => {
                if let Ok(connection) = connection {
                    sessions.spawn(session::serve(connection, shared.clone()));
                }
            }
            Some(_) = sessions.join_next() => {}
            () = shared.stopping.cancelled() => break,
        }
    }
    // Whoever comes now is refused at once, and goes to another node.
    drop(incoming);
    while sessions.join_next().await.is_some() {}
}
