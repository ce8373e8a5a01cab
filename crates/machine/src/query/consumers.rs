//! Lists the consumers of a queue.

use super::machine::Machine;
use crate::state::{Availability, Consumer, Queue};

/// A read-only view of a consumer.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct ConsumerView {
    /// The consumer's internal ID, which increases with each new session.
    pub key: u64,
    /// See [`crate::Attach::consumer_id`].
    pub consumer_id: String,
    /// See [`crate::Attach::worker`].
    pub worker: String,
    /// See [`crate::Attach::address`].
    pub address: String,
    /// See [`crate::Attach::user`].
    pub user: String,
    /// The state of the session.
    pub state: ConsumerState,
    /// The number of messages that the consumer holds.
    pub leases: u64,
    /// See [`crate::Attach::credit`].
    pub credit: u32,
}

/// The state of a consumer.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum ConsumerState {
    /// The consumer can take another message.
    Available,
    /// The consumer has no credit or demand left.
    Busy,
    /// Another consumer is the single active one.
    Standby,
    /// The consumer only settles the messages that it holds.
    Cancelled,
    /// The consumer's session has no stream.
    Disconnected,
}

impl Machine {
    /// Returns up to `limit` consumers of a queue whose keys are above `after`, or `None` if the queue does not exist.
    pub fn consumers(&self, queue: &str, after: u64, limit: usize) -> Option<Vec<ConsumerView>> {
        let queue = self.state.queues.find(queue)?;
        let consumers = queue.roster.members_after(after).filter_map(|key| self.state.consumers.get(key));
        Some(consumers.take(limit).map(|consumer| view(queue, consumer)).collect())
    }
}

fn view(queue: &Queue, consumer: &Consumer) -> ConsumerView {
    let Consumer { key, row, held, .. } = consumer;
    let state = match consumer.availability() {
        _ if !consumer.is_attached() => ConsumerState::Disconnected,
        _ if row.cancelled => ConsumerState::Cancelled,
        _ if queue.roster.is_standby(*key) => ConsumerState::Standby,
        Availability::Unavailable => ConsumerState::Busy,
        Availability::Available | Availability::Idle => ConsumerState::Available,
    };
    ConsumerView {
        key: *key,
        consumer_id: row.consumer_id.clone(),
        worker: row.worker.clone(),
        address: row.address.clone(),
        user: row.user.clone(),
        state,
        leases: held.len() as u64,
        credit: row.credit,
    }
}
