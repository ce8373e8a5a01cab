//! A command that waits to become part of a log entry.

use std::hash::{BuildHasher as _, BuildHasherDefault, DefaultHasher, Hash};

use dwell_machine::limits::{REVISE_HANDLES_MAX, REVISE_STEP_MAX};
use dwell_machine::{Ack, Command, Extend, Nack, PublishMessage, Receive, Reply, Revise};
use tokio::sync::oneshot;

use crate::announcements::NotUnderstood;

/// What a message or a lease weighs besides its body, so that a batch holds no more than some thousand: applying
/// them takes ten milliseconds or so, for which the commands of others wait.
pub(super) const ITEM_WEIGHT: usize = 512;

/// Why a command has no reply.
#[derive(Debug, Clone, thiserror::Error)]
pub enum ProposeError {
    /// This node is not the leader. The command was not applied, and will not be.
    #[error("this node is not the leader")]
    NotLeader,
    /// Leadership was lost, or storage failed, while the command was under way: it may be applied or not.
    #[error("the outcome is unknown: {0}")]
    Unknown(String),
    /// This node's machine was started anew, and it has not learned since what time it is. The command was not proposed.
    #[error(
        "this node does not know what time it is: it has not reached a majority of the cluster's nodes since its start"
    )]
    TimeUnknown,
    /// A member would stop at the command. It was not proposed.
    #[error(transparent)]
    NotUnderstood(#[from] NotUnderstood),
}

/// Whether a command may wait for others.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Hurry {
    /// It becomes part of the next log entry.
    Now,
    /// It may wait up to two milliseconds for another to share a log entry with, and is applied before those that are
    /// handed over later.
    None,
}

/// Who takes turns with others at the log. The default is the node itself.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub struct Party(u64);

impl Party {
    /// The same for all that have this name.
    pub fn named(name: impl Hash) -> Party {
        Party(BuildHasherDefault::<DefaultHasher>::new().hash_one(name))
    }
}

/// Where a command's reply goes.
pub(super) type ReplySender = oneshot::Sender<Result<Reply, ProposeError>>;

pub(super) struct Pending {
    pub command: Command,
    pub hurry: Hurry,
    /// See [`weight`].
    pub weight: usize,
    pub reply: ReplySender,
}

impl Pending {
    pub fn new(command: Command, hurry: Hurry, reply: ReplySender) -> Pending {
        Pending { weight: weight(&command), command, hurry, reply }
    }

    /// True for a numbered publish whose caller has gone. A producer that has lost its patience sends all its requests again: were they
    /// to wait behind the first ones, it would lose it again, and leave still more behind.
    pub fn is_abandoned(&self) -> bool {
        matches!(&self.command, Command::Publish(publish) if publish.producer.is_some()) && self.reply.is_closed()
    }
}

/// How much a command adds to a batch: its bodies and headers, and the work of its messages and leases.
fn weight(command: &Command) -> usize {
    match command {
        Command::Publish(publish) => weight_of_messages(&publish.messages),
        Command::Transact(transact) => {
            let leases: usize = transact.acks.iter().map(|ack| ack.leases.len()).sum();
            leases * ITEM_WEIGHT + weight_of_messages(&transact.publish.messages)
        }
        Command::Ack(Ack { leases, .. })
        | Command::Nack(Nack { leases, .. })
        | Command::Extend(Extend { leases, .. }) => leases.len() * ITEM_WEIGHT,
        Command::Receive(Receive { messages_max, .. }) => *messages_max as usize * ITEM_WEIGHT,
        // It may be told again of all that it holds.
        Command::Attach(attach) => ITEM_WEIGHT + attach.credit as usize * ITEM_WEIGHT / 16,
        Command::Bind(binding) => (1 + binding.headers.len()) * ITEM_WEIGHT,
        Command::Revise(Revise { sequences, .. }) => sequences.len() * ITEM_WEIGHT,
        // How many messages these find is known when they are applied: they count as if they found the most.
        Command::ReviseById(_) => REVISE_HANDLES_MAX * ITEM_WEIGHT,
        Command::ReviseMatching(_) | Command::RedriveMatching(_) => REVISE_STEP_MAX * ITEM_WEIGHT,
        Command::DeclareSchedule(declare) => weight_of_messages(std::slice::from_ref(&declare.definition.message)),
        _ => ITEM_WEIGHT,
    }
}

fn weight_of_messages(messages: &[PublishMessage]) -> usize {
    messages.iter().map(|message| message.content.size() + ITEM_WEIGHT).sum()
}
