//! The hot code paths whose instruction counts are measured.

use clap::ValueEnum;
use serde::{Deserialize, Serialize};

use crate::{broker, entries, jobs, machine};

/// The number of rounds in each of the two runs of a hot path. Subtracting one run's instruction count from the other's
/// cancels out fixed costs such as startup and shutdown.
pub const ROUNDS: [u64; 2] = [1, 3];

pub const ROUNDS_MAX: u64 = ROUNDS[1];

/// A code path that runs for every message, or for every delayed message.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize, ValueEnum)]
#[serde(rename_all = "kebab-case")]
pub enum HotPath {
    /// Store published messages in the state machine.
    Publish,
    /// Remove acknowledged messages from the state machine and lease the next messages to the consumer.
    DeliverAndAck,
    /// Store delayed messages in the state machine and release them when they are due.
    DelayAndRelease,
    /// Encode a log entry that contains messages.
    EncodeEntry,
    /// Decode a log entry that contains messages.
    DecodeEntry,
    /// Publish, consume and acknowledge messages end to end, with a client and a server.
    PublishAndConsume,
    /// Store delayed messages without IDs. This is the reference for the replace paths.
    PublishDelayed,
    /// Replace the same 64 delayed messages repeatedly.
    ReplaceHot,
    /// Publish delayed messages with the replace action and new IDs.
    ReplaceNew,
    /// Replace delayed messages that are scattered over a backlog of 32,768.
    ReplaceBacklog,
    /// Store, deliver and acknowledge messages with IDs in the state machine, with history disabled.
    HistoryOff,
    /// Store, deliver and acknowledge messages with IDs in the state machine, with a history at its size limit.
    HistoryOn,
}

impl HotPath {
    /// Returns the name that identifies this hot path on the command line and in files.
    pub fn name(self) -> String {
        self.to_possible_value().map(|value| value.get_name().to_owned()).unwrap_or_default()
    }

    /// Returns the number of messages per round. Code runs about 50 times slower under callgrind, so the number is only
    /// as large as needed for repeatable results.
    pub fn messages_per_round(self) -> u64 {
        match self {
            HotPath::PublishAndConsume => 4096,
            _ => 64 * machine::BATCH,
        }
    }

    /// Runs this hot path for the given number of rounds.
    pub fn run(self, rounds: u64) -> anyhow::Result<()> {
        let messages = rounds * self.messages_per_round();
        let prepared = ROUNDS_MAX * self.messages_per_round();
        match self {
            HotPath::Publish => machine::publish(prepared, messages),
            HotPath::DeliverAndAck => machine::deliver_and_ack(prepared, messages),
            HotPath::DelayAndRelease => machine::delay_and_release(prepared, messages),
            HotPath::EncodeEntry => entries::encode(prepared, messages),
            HotPath::DecodeEntry => entries::decode(prepared, messages),
            HotPath::PublishAndConsume => broker::publish_and_consume(messages),
            HotPath::PublishDelayed => jobs::publish_delayed(prepared, messages),
            HotPath::ReplaceHot => jobs::replace(prepared, messages, machine::BATCH),
            HotPath::ReplaceNew => jobs::replace(prepared, messages, 0),
            HotPath::ReplaceBacklog => jobs::replace(prepared, messages, 512 * machine::BATCH),
            HotPath::HistoryOff => jobs::history(prepared, messages, false),
            HotPath::HistoryOn => jobs::history(prepared, messages, true),
        }
    }
}
