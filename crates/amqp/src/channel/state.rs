//! The state of a channel.

use std::collections::HashSet;
use std::net::SocketAddr;
use std::sync::Arc;
use std::sync::atomic::AtomicUsize;

use dwell_client::Client;
use dwell_pools::{DeliveryMemory, Flow};
use tokio_util::sync::CancellationToken;

use super::confirms::{Confirms, PendingPublishes};
use super::consumers::Consumers;
use super::final_rejects::FinalRejects;
use super::transaction::{Transaction, TransactionMemory};
use super::unsettled_count::UnsettledCount;
use crate::auth::account::Account;
use crate::codec::Reply;
use crate::connection::Negotiated;
use crate::delivery::consumer_budget::{ConsumerBudget, UnackedMemory};
use crate::delivery::credit_window::UNLIMITED;
use crate::delivery::settlements::Settlements;
use crate::delivery::unacked::{Unacked, UnackedDelivery};
use crate::error::Failure;
use crate::io::outbox::{Disconnected, Outbox};
use crate::metrics::Metrics;
use crate::topology::Topology;

/// The maximum number of commands or consumer events to handle before flushing the output.
pub(super) const BATCH_MAX: usize = 256;

/// The connection state that a channel uses.
#[derive(Debug, Clone)]
pub struct ChannelContext {
    /// The authenticated user's account.
    pub account: Arc<Account>,
    /// The client's address.
    pub address: Option<SocketAddr>,
    /// The negotiated limits and client capabilities.
    pub terms: Negotiated,
    /// The connection's view of the queues and exchanges.
    pub topology: Topology,
    /// The number of unsettled deliveries on the connection.
    pub unsettled: Arc<AtomicUsize>,
    /// The memory pool for outgoing deliveries.
    pub memory: DeliveryMemory,
    /// The memory pool for messages in uncommitted transactions.
    pub transaction_memory: TransactionMemory,
    /// The limits that all consumers share.
    pub consumer_budget: ConsumerBudget,
    /// The gateway's metrics.
    pub metrics: Metrics,
    /// The token that is cancelled when shutdown begins or the node is removed.
    pub stopping: CancellationToken,
}

impl ChannelContext {
    /// Returns the client for calls that the audit log attributes to this connection.
    pub(super) fn client(&self) -> Client {
        self.topology.client().clone()
    }

    /// Creates a handle for reserving delivery memory. Its reservations count toward this user's memory quota.
    pub(super) fn flow(&self) -> Flow {
        self.memory.flow((self.account.client.namespace(), &self.account.user))
    }
}

/// The state of an open AMQP channel.
#[derive(Debug)]
pub struct Channel {
    pub(super) context: ChannelContext,
    /// The client's address, formatted once for all of its publishes.
    pub(super) client_address: String,
    pub(super) outbox: Outbox,
    pub(super) flow: Flow,
    /// The delivery that a background task is currently sending to the client, if any.
    pub(super) sending: Option<Box<Sending>>,
    /// The name of the last queue declared on this channel. It is the default when an AMQP method specifies an empty
    /// queue name.
    pub(super) last_queue: String,
    /// The exchanges that were found to exist since the latest publish, or since the open transaction's first publish.
    pub(super) exchanges: HashSet<String>,
    pub(super) consumers: Consumers,
    pub(super) unacked: Unacked,
    pub(super) unsettled: UnsettledCount,
    pub(super) unacked_memory: UnackedMemory,
    /// The prefetch count for new consumers, or 0 for unlimited.
    pub(super) prefetch: u16,
    /// The prefetch limit shared by all consumers on the channel.
    pub(super) limit: u32,
    pub(super) publications: PendingPublishes,
    /// The total body size of all unconfirmed publishes.
    pub(super) unconfirmed_bytes: usize,
    pub(super) confirms: Option<Confirms>,
    pub(super) transaction: Option<Transaction>,
    /// The tag and queue name of the direct reply-to consumer.
    pub(super) replies: Option<(String, String)>,
    pub(super) settlements: Settlements,
    pub(super) final_rejects: FinalRejects,
    /// Whether the client has received `basic.get` deliveries, whose leases need periodic extension.
    pub(super) has_get_deliveries: bool,
}

/// A delivery that the client cannot acknowledge yet, because it is still being sent.
#[derive(Debug)]
pub(super) struct Sending {
    pub(super) held: UnackedDelivery,
    pub(super) no_ack: bool,
}

/// The reason for closing a channel.
pub(super) enum CloseReason {
    /// An error occurred, which the connection reports to the client.
    Failed(Failure),
    /// The client sent `channel.close`.
    ByClient,
    /// The connection was lost.
    Lost,
}

impl CloseReason {
    pub(super) fn ends_connection(&self) -> bool {
        match self {
            CloseReason::Failed(failure) => failure.code.closes_connection(),
            CloseReason::ByClient => false,
            CloseReason::Lost => true,
        }
    }
}

impl From<Disconnected> for CloseReason {
    fn from(_: Disconnected) -> CloseReason {
        CloseReason::Lost
    }
}

impl Channel {
    /// Creates a channel and writes `channel.open-ok` to its output buffer.
    pub fn new(context: ChannelContext, mut outbox: Outbox) -> Channel {
        outbox.write(&Reply::ChannelOpened);
        Channel {
            unconfirmed_bytes: 0,
            flow: context.flow(),
            unacked_memory: context
                .consumer_budget
                .unacked_memory(context.account.client.namespace(), &context.account.user),
            unsettled: UnsettledCount::new(context.unsettled.clone()),
            sending: None,
            client_address: context.address.map(|address| address.to_string()).unwrap_or_default(),
            context,
            outbox,
            last_queue: String::new(),
            exchanges: HashSet::new(),
            consumers: Consumers::default(),
            unacked: Unacked::default(),
            prefetch: 0,
            limit: UNLIMITED,
            publications: PendingPublishes::default(),
            confirms: None,
            transaction: None,
            replies: None,
            settlements: Settlements::default(),
            final_rejects: FinalRejects::default(),
            has_get_deliveries: false,
        }
    }
}
