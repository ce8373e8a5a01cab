//! Commands waiting to be batched into a log entry, and estimates of their size.

use dwell_machine::limits::MUTATE_STEP_MAX;
use dwell_machine::{Ack, Command, Extend, Mutate, MutateById, PublishMessage, Receive, Reply, Transact};
use tokio::sync::oneshot;

use crate::peer::announcements::UnsupportedCommand;

/// The fixed overhead added to a batch's size for each message or lease. It limits a batch to a few thousand items, so
/// that applying the batch delays other commands by only about 10 ms.
pub(super) const ITEM_WEIGHT: usize = 512;

/// An error returned when a proposed command gets no reply.
#[derive(Debug, Clone, thiserror::Error)]
pub enum ProposeError {
    /// This node is not the leader. The command will never be applied.
    #[error("this node is not the leader")]
    NotLeader,
    /// Leadership was lost or storage failed while the command was in flight. The command may or may not be applied.
    #[error("request outcome unknown: {0}")]
    Unknown(String),
    /// The command was not proposed, because this node has not obtained cluster time since it started.
    #[error(
        "cluster time is unknown: this node has not found a majority of clocks that agree; start more nodes, \
         synchronize their clocks, or check this node's clock and restart it with `trust_clock_at_startup`"
    )]
    TimeUnknown,
    /// A member does not support the command and would halt when applying it. The command was not proposed.
    #[error(transparent)]
    UnsupportedCommand(#[from] UnsupportedCommand),
}

/// Whether a command may be delayed briefly so that it can share a log entry with other commands.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Batching {
    /// The command is added to the next log entry without delay.
    Immediate,
    /// The command may wait up to 2 ms to be batched with others in one log entry. It is still applied before commands
    /// that are submitted later.
    Linger,
}

/// The channel that delivers a command's reply to its caller.
pub(super) type ReplySender = oneshot::Sender<Result<Reply, ProposeError>>;

pub(super) struct Pending {
    pub command: Command,
    pub batching: Batching,
    /// The command's contribution to the batch size. See [`weight`].
    pub weight: usize,
    pub reply: ReplySender,
}

impl Pending {
    pub fn new(command: Command, batching: Batching, reply: ReplySender) -> Pending {
        Pending { weight: weight(&command), command, batching, reply }
    }

    /// Returns whether this command has a producer sequence number, and its caller has stopped waiting.
    ///
    /// Such a command is dropped, because the producer resends all its requests after a timeout. If the retries had to
    /// wait behind the original requests, they would time out too, and the backlog would keep growing.
    pub fn is_abandoned(&self) -> bool {
        let producer = match self.command.unpinned() {
            Command::Publish(publish) | Command::Transact(Transact { publish, .. }) => &publish.producer,
            Command::Mutate(Mutate { producer, .. }) | Command::MutateById(MutateById { producer, .. }) => producer,
            _ => return false,
        };
        producer.is_some() && self.reply.is_closed()
    }
}

/// Returns how much a command counts toward the batch size. This is the size of its message bodies and headers, plus a
/// fixed overhead per message or lease.
fn weight(command: &Command) -> usize {
    match command.unpinned() {
        Command::Publish(publish) => weight_of_messages(&publish.messages),
        Command::Transact(transact) => {
            let leases: usize = transact.acks.iter().map(|ack| ack.leases.len()).sum();
            leases * ITEM_WEIGHT + weight_of_messages(&transact.publish.messages)
        }
        Command::Ack(Ack { leases, .. }) | Command::Extend(Extend { leases, .. }) => leases.len() * ITEM_WEIGHT,
        // The failure is stored once for each lease.
        Command::Nack(nack) => nack.leases.len() * (ITEM_WEIGHT + nack.failure_bytes()),
        Command::Receive(Receive { messages_max, .. }) => *messages_max as usize * ITEM_WEIGHT,
        // Attaching a consumer may resend every message that is leased to it.
        Command::Attach(attach) => ITEM_WEIGHT + attach.holding.len().max(attach.credit as usize) * ITEM_WEIGHT / 16,
        Command::Bind(binding) => (1 + binding.headers.len()) * ITEM_WEIGHT,
        Command::Mutate(Mutate { sequences, .. }) => sequences.len() * ITEM_WEIGHT,
        // The number of matching messages is known only at apply time, so assume the maximum.
        Command::MutateMatching(_) | Command::MoveMatching(_) => MUTATE_STEP_MAX * ITEM_WEIGHT,
        Command::DeclareSchedule(declare) => weight_of_messages(std::slice::from_ref(&declare.definition.message)),
        Command::DeclareCalendar(declare) => ITEM_WEIGHT + declare.definition.memory_bytes(),
        Command::ImportDates(import) => ITEM_WEIGHT + import.imported.memory_bytes(),
        _ => ITEM_WEIGHT,
    }
}

fn weight_of_messages(messages: &[PublishMessage]) -> usize {
    messages.iter().map(|message| message.content.size() + ITEM_WEIGHT).sum()
}
