//! What the workload needs of a client of AMQP. On real sockets that is a library, in the simulation one that needs no thread.

use std::fmt::Debug;
use std::io;

use bytes::Bytes;
use futures::future::BoxFuture;

use crate::history::amqp::Verdict;

/// Asked for, in seconds: by them a door notices that its client is cut off.
pub const HEARTBEAT_S: u16 = 2;
/// Deliveries that a consumer holds at most.
pub const PREFETCH: u16 = 8;

/// The AMQP doors of a cluster.
pub trait Doors: Debug + Send + Sync {
    /// Opens a connection with one channel. `choice` is any number, and picks the door.
    fn open(&self, choice: usize, purpose: Purpose) -> BoxFuture<'_, io::Result<Box<dyn Channel>>>;
}

/// What a channel is for.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Purpose {
    /// Publishing with confirms.
    Confirms,
    /// Publishing in transactions.
    Transactions,
    /// Consuming this queue.
    Consuming(&'static str),
}

/// A channel, and its connection, which ends when this is dropped. After an error, or a call that was given up, it is of no more use.
pub trait Channel: Send {
    /// Sends all, and then waits until each is confirmed, if that is its purpose.
    fn publish(&mut self, envelopes: Vec<Envelope>) -> BoxFuture<'_, io::Result<()>>;

    /// Commits, or else rolls back.
    fn end_transaction(&mut self, commit: bool) -> BoxFuture<'_, io::Result<()>>;

    /// Waits for a delivery.
    fn receive(&mut self) -> BoxFuture<'_, io::Result<Arrival>>;

    /// Sends the verdict on one.
    fn settle(&mut self, tag: u64, verdict: Verdict) -> BoxFuture<'_, io::Result<()>>;
}

/// A message to be published.
#[derive(Debug, Clone)]
pub struct Envelope {
    /// Empty: the default one.
    pub exchange: &'static str,
    /// Its routing key.
    pub routing_key: &'static str,
    /// Its properties.
    pub properties: lapin::BasicProperties,
    /// Its body.
    pub body: Bytes,
}

/// A delivery.
#[derive(Debug, Clone)]
pub struct Arrival {
    /// To settle it with.
    pub tag: u64,
    /// Somebody may have had it before.
    pub redelivered: bool,
    /// Its body.
    pub body: Bytes,
}
