//! The AMQP 0-9-1 gateway, which lets RabbitMQ applications use Dwell by changing only the broker address.
//!
//! The gateway either runs inside a node or connects to the cluster over gRPC (see [`Backend`]). It uses `dwell-client`
//! to resend publishes and reattach consumers, so AMQP connections survive a leader change.
//!
//! The modules, lowest layer first:
//!
//! - [`codec`]: frames, methods and field tables.
//! - `error`, `metrics`: reply codes and Prometheus metrics.
//! - `auth`: logins and virtual hosts.
//! - [`connection`]: the protocol state machine, without I/O.
//! - `headers`, `arguments`, `message`: conversion of header values, `x-` arguments and message content.
//! - `mutation`: recall and reschedule requests.
//! - `topology`: declaring and finding queues, exchanges and bindings.
//! - `delivery`: leased messages, their credit and their settlement.
//! - `body_pool`: the memory for published messages.
//! - `io`: the socket and outgoing buffers.
//! - `channel`: one task per channel, which executes methods against the broker.
//! - `shared`, `login`: the state of the gateway, and the user of a connection.
//! - `session`: one task per connection.
//! - `greeting`: the choice between AMQP 0-9-1 and 1.0.
//! - `listener`: the default listening sockets.
//! - [`common`]: what the AMQP 1.0 gateway shares with this one.

pub mod codec;
mod error;
mod metrics;
mod auth;
pub mod connection;
mod headers;
mod arguments;
mod message;
mod mutation;
mod topology;
mod delivery;
mod body_pool;
mod io;
mod channel;
mod shared;
mod login;
mod session;
mod greeting;
mod listener;
pub mod common;

use std::sync::Arc;

use dwell_pools::DeliveryMemory;
use dwell_transport::{Incoming, LogThrottle};
use futures::StreamExt as _;
use futures::future::BoxFuture;
use prometheus::Registry;
use tokio::sync::watch;
use tokio::task::JoinSet;
use tokio_util::sync::CancellationToken;

pub use self::arguments::binding::binding_with_arguments;
pub use self::arguments::declaration::QueueDeclaration;
pub use self::arguments::equivalence::{RETRY_TYPE, queue_signature};
pub use self::arguments::exchange::{ExchangeFlags, exchange_settings, predeclared};
pub use self::arguments::queue::{QueueFlags, queue_settings};
pub use self::auth::account::Backend;
pub use self::auth::vhost::{namespace_of, vhost_of};
pub use self::connection::server_properties::{Identity, ParseIdentityError};
pub use self::error::{Code, Failure};
pub use self::greeting::ServeAmqp1;
pub use self::listener::{DEFAULT_PORT, listen_on_loopback};
pub use self::message::inbound::imported_message;

use self::auth::account::Accounts;
use self::auth::vhost::VhostConnections;
use self::body_pool::BodyPool;
use self::channel::transaction::TransactionMemory;
use self::delivery::consumer_budget::ConsumerBudget;
use self::login::Peer;
use self::metrics::Metrics;
use self::shared::Shared;

/// The default memory limit for tracking unacknowledged deliveries.
const UNACKED_BYTES_DEFAULT: usize = 512 << 20;

/// Memory limits for published messages, shared by all connections. Both limits default to 256 MiB.
#[derive(Debug, Clone, Copy)]
pub struct PublishLimits {
    /// The memory limit for the bodies of unconfirmed messages. Publishers block when the limit is reached.
    pub body_bytes: usize,
    /// The memory limit for uncommitted transactions. If a publish would exceed the limit, the channel is closed.
    pub transaction_bytes: usize,
}

impl Default for PublishLimits {
    fn default() -> PublishLimits {
        PublishLimits { body_bytes: 256 << 20, transaction_bytes: 256 << 20 }
    }
}

/// The configuration of an AMQP gateway.
#[derive(Debug, Clone)]
pub struct GatewayOptions {
    /// The maximum size of a message body. It should match the cluster's limit.
    pub body_bytes_max: usize,
    /// The product name and version reported to clients.
    pub identity: Identity,
    /// Whether clients may authenticate with a TLS certificate. Requires [`Backend::Node`].
    pub accepts_certificates: bool,
    /// The memory pool for outgoing deliveries.
    pub memory: DeliveryMemory,
    /// The server for AMQP 1.0 clients. If `None`, they are refused.
    pub serve_amqp1: Option<ServeAmqp1>,
}

/// A server that accepts AMQP connections and translates AMQP methods into broker requests.
pub struct Gateway {
    options: GatewayOptions,
    limits: PublishLimits,
    unacked_bytes_max: usize,
    metrics: Metrics,
    stopping: CancellationToken,
    is_removed: watch::Receiver<bool>,
}

impl Gateway {
    /// Creates a gateway that runs until `stopping` is cancelled.
    ///
    /// # Errors
    ///
    /// Fails if the gateway's metrics are already registered in `registry`.
    pub fn new(
        options: GatewayOptions,
        registry: &Registry,
        stopping: CancellationToken,
    ) -> Result<Gateway, prometheus::Error> {
        let limits = PublishLimits::default();
        let metrics = Metrics::register(registry)?;
        let (_, is_removed) = watch::channel(false);
        Ok(Gateway { options, limits, unacked_bytes_max: UNACKED_BYTES_DEFAULT, metrics, stopping, is_removed })
    }

    /// Sets the memory limits for published messages.
    pub fn with_publish_limits(self, limits: PublishLimits) -> Gateway {
        Gateway { limits, ..self }
    }

    /// Sets the memory limit for tracking unacknowledged deliveries, which defaults to 512 MiB. Deliveries pause when
    /// the limit is reached.
    pub fn with_unacked_bytes_max(self, unacked_bytes_max: usize) -> Gateway {
        Gateway { unacked_bytes_max, ..self }
    }

    /// Makes the gateway close its connections and refuse new ones while its node is removed from the cluster.
    pub fn with_removal(self, is_removed: watch::Receiver<bool>) -> Gateway {
        Gateway { is_removed, ..self }
    }

    /// Serves incoming connections until shutdown begins, then waits for the open connections to close.
    pub fn serve(self, incoming: Incoming, backend: Backend) -> BoxFuture<'static, ()> {
        let Gateway { options, limits, unacked_bytes_max, metrics, stopping, is_removed } = self;
        let shared = Shared {
            accounts: Accounts::new(backend),
            vhost_connections: VhostConnections::default(),
            server_properties: options.identity.server_properties(),
            body_bytes_max: options.body_bytes_max as u64,
            accepts_certificates: options.accepts_certificates,
            memory: options.memory,
            bodies: BodyPool::new(limits.body_bytes),
            consumer_budget: ConsumerBudget::new(unacked_bytes_max),
            transaction_memory: TransactionMemory::new(limits.transaction_bytes),
            version_warnings: LogThrottle::default(),
            metrics,
            is_removed,
        };
        // Box the future so that it is compiled once here instead of in every crate that awaits it.
        Box::pin(serve_all(incoming, Arc::new(shared), options.serve_amqp1, stopping))
    }
}

async fn serve_all(
    mut incoming: Incoming,
    shared: Arc<Shared>,
    serve_amqp1: Option<ServeAmqp1>,
    stopping: CancellationToken,
) {
    let mut sessions = JoinSet::new();
    let mut is_removed = shared.is_removed.clone();
    let mut closing = stopping.child_token();
    loop {
        if *is_removed.borrow_and_update() {
            closing.cancel();
        }
        tokio::select! {
            Some(connection) = incoming.next() => {
                if let Ok(connection) = connection {
                    // The node may have been added again, or a lagging peer may have reported its removal in error.
                    if closing.is_cancelled() && !*is_removed.borrow() {
                        closing = stopping.child_token();
                    }
                    let peer = Peer::new(connection.remote(), shared.clone(), closing.clone());
                    sessions.spawn(greeting::serve(connection, peer, serve_amqp1));
                }
            }
            Some(_) = sessions.join_next() => {}
            Ok(()) = is_removed.changed() => {}
            () = stopping.cancelled() => break,
        }
    }
    // Close the listener so that new clients fail fast and try another node.
    drop(incoming);
    while sessions.join_next().await.is_some() {}
}
