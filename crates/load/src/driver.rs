//! The interface to the client library of the system under test.

use bytes::Bytes;

/// The number of connections shared by all consumers.
pub const CONSUMER_CONNECTIONS: u32 = 8;

/// A client of a system under test.
pub trait Driver: Send + Sync + 'static {
    /// The [`Producer`] implementation for the system under test.
    type Producer: Producer;
    /// The [`Consumer`] implementation for the system under test.
    type Consumer: Consumer;

    /// Declares durable queues. On a three-node cluster, each queue has three replicas.
    fn declare(&self, queues: &[String]) -> impl Future<Output = anyhow::Result<()>> + Send;

    /// Opens a producer on a dedicated connection.
    fn producer(&self) -> impl Future<Output = anyhow::Result<Self::Producer>> + Send;

    /// Opens a consumer that may hold up to `credit` unacknowledged messages. `number` is the consumer's index. All
    /// consumers share [`CONSUMER_CONNECTIONS`] connections.
    fn consumer(
        &self,
        queue: &str,
        number: u32,
        credit: u32,
    ) -> impl Future<Output = anyhow::Result<Self::Consumer>> + Send;
}

/// A publisher whose messages are sent and confirmed individually.
pub trait Producer: Send + 'static {
    /// A future that resolves once a majority of replicas has stored the message.
    type Confirm: Future<Output = anyhow::Result<()>> + Send + 'static;

    /// Submits a message and returns a future that resolves when the publish is confirmed. `due_ms` is the due time of
    /// a delayed message, in milliseconds since the Unix epoch.
    fn send(
        &mut self,
        queue: &str,
        body: Bytes,
        due_ms: Option<u64>,
    ) -> impl Future<Output = anyhow::Result<Self::Confirm>> + Send;

    /// Returns `true` if the error is temporary and later publishes may succeed. For example, a leader change causes
    /// temporary errors.
    fn is_transient(_error: &anyhow::Error) -> bool {
        true
    }
}

/// A consumer that acknowledges each message individually.
pub trait Consumer: Send + 'static {
    /// The [`Delivery`] implementation for the system under test.
    type Delivery: Delivery;

    /// Returns the next message, or `None` if the stream has ended. Cancel safe.
    fn next(&mut self) -> impl Future<Output = Option<anyhow::Result<Self::Delivery>>> + Send;

    /// Closes the consumer.
    fn close(self) -> impl Future<Output = anyhow::Result<()>> + Send;
}

/// A received message.
pub trait Delivery: Send + 'static {
    /// Returns the message body.
    fn body(&self) -> &[u8];

    /// Returns true if the broker marked the message as a redelivery.
    fn is_redelivered(&self) -> bool;

    /// Acknowledges the message. The Dwell driver waits until the acknowledgement is committed. The other drivers
    /// return as soon as it is sent, because their brokers do not respond to acknowledgements.
    fn ack(self) -> impl Future<Output = anyhow::Result<()>> + Send;

    /// Returns true if an acknowledgement that failed with this error may still have taken effect.
    fn is_in_doubt(_error: &anyhow::Error) -> bool {
        false
    }
}
