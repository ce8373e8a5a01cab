//! The state that all connections of a gateway share.

use dwell_pools::DeliveryMemory;
use dwell_transport::LogThrottle;
use tokio::sync::watch;

use crate::auth::account::Accounts;
use crate::auth::vhost::VhostConnections;
use crate::body_pool::BodyPool;
use crate::channel::transaction::TransactionMemory;
use crate::codec::Table;
use crate::delivery::consumer_budget::ConsumerBudget;
use crate::error::{Code, Failure};
use crate::metrics::Metrics;

/// The state shared by all connections of a gateway.
pub struct Shared {
    /// The accounts of authenticated users.
    pub(crate) accounts: Accounts,
    /// The number of open connections per namespace.
    pub(crate) vhost_connections: VhostConnections,
    /// The server properties sent in `connection.start`.
    pub(crate) server_properties: Table,
    /// The maximum size of a message body.
    pub body_bytes_max: u64,
    /// Whether clients may authenticate with a TLS certificate.
    pub(crate) accepts_certificates: bool,
    /// The memory pool for outgoing deliveries.
    pub memory: DeliveryMemory,
    /// The memory pool for the bodies of published messages.
    pub bodies: BodyPool,
    /// The memory pool for messages in uncommitted transactions.
    pub(crate) transaction_memory: TransactionMemory,
    /// The limits that all consumers share.
    pub consumer_budget: ConsumerBudget,
    /// The throttle for warnings about AMQP 1.0 clients.
    pub(crate) version_warnings: LogThrottle,
    /// The gateway's metrics.
    pub metrics: Metrics,
    /// Whether the gateway's node has been removed from the cluster.
    pub(crate) is_removed: watch::Receiver<bool>,
}

impl Shared {
    /// Returns the reason that clients are given when the gateway stops.
    pub fn stop_reason(&self) -> Failure {
        let reason = if *self.is_removed.borrow() {
            "this node was removed from the cluster; connect to another node"
        } else {
            "broker forced connection closure with reason 'shutdown'"
        };
        Failure::new(Code::ConnectionForced, reason)
    }
}
