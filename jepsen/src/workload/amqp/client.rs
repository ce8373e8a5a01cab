//! The AMQP client interface, with implementations for real and simulated networks.

use std::fmt::Debug;
use std::io;

use bytes::Bytes;
use dwell_checker::history::amqp::Verdict;
use futures::future::BoxFuture;

/// Requested heartbeat interval, in seconds. Heartbeats let a gateway detect an unreachable client.
pub const HEARTBEAT_S: u16 = 2;
/// Maximum number of unacknowledged deliveries per consumer.
pub const PREFETCH: u16 = 8;

/// The AMQP gateways of a cluster.
pub trait Gateways: Debug + Send + Sync {
    /// Opens a connection with one channel. `choice` is an arbitrary number that selects the gateway.
    fn open(&self, choice: usize, purpose: Purpose) -> BoxFuture<'_, io::Result<Box<dyn Channel>>>;
}

/// The role of a channel.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Purpose {
    /// The channel is used for publishing in confirm mode.
    Confirms,
    /// The channel publishes in transactions.
    Transactions,
    /// The channel consumes from the given queue.
    Consuming(&'static str),
}

/// An AMQP channel with a dedicated connection. Dropping the channel closes the connection. The channel is unusable
/// after an error or a cancelled call.
pub trait Channel: Send {
    /// Sends all messages, then waits for their confirms if the channel is in confirm mode.
    fn publish(&mut self, envelopes: Vec<Envelope>) -> BoxFuture<'_, io::Result<()>>;

    /// Commits the transaction if `commit` is true, and rolls it back otherwise.
    fn end_transaction(&mut self, commit: bool) -> BoxFuture<'_, io::Result<()>>;

    /// Waits for a delivery.
    fn receive(&mut self) -> BoxFuture<'_, io::Result<Arrival>>;

    /// Acknowledges, requeues or rejects one delivery.
    fn settle(&mut self, tag: u64, verdict: Verdict) -> BoxFuture<'_, io::Result<()>>;
}

/// A message to be published.
#[derive(Debug, Clone)]
pub struct Envelope {
    /// The exchange name, or an empty string for the default exchange.
    pub exchange: &'static str,
    /// The routing key.
    pub routing_key: &'static str,
    /// The AMQP message properties.
    pub properties: lapin::BasicProperties,
    /// The message body.
    pub body: Bytes,
}

/// An AMQP delivery.
#[derive(Debug, Clone)]
pub struct Arrival {
    /// The delivery tag, used to settle the delivery.
    pub tag: u64,
    /// Whether the message may have been delivered before.
    pub redelivered: bool,
    /// The message body.
    pub body: Bytes,
}
