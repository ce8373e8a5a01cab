//! What can be asked of the machine, in the form in which it travels through the Raft log.
//!
//! The types are protobuf messages, because the log of an older node must be readable by a newer one: fields
//! are only ever added, tags never reused. One log entry is one [`Batch`], preceded by a format version.

mod cluster;
mod compact;
mod consumer;
mod digest;
mod exchange;
mod format;
mod message;
mod namespace;
mod owner;
mod queue;
mod revision;
mod schedule;
mod time;
mod user;
mod zones;

use bytes::Bytes;
use prost::Message as _;

pub use cluster::*;
use compact::Compact;
pub use compact::SHARED_TEXT_BYTES_MAX;
pub use consumer::*;
pub use exchange::*;
pub use format::*;
pub use message::*;
pub use namespace::*;
pub use queue::*;
pub use revision::*;
pub use schedule::*;
pub use time::*;
pub use user::*;
pub use zones::*;

/// Version of the batch encoding; the first byte of every log entry's payload.
const BATCH_VERSION: u8 = 1;

/// Commands decided together, with the cluster's time at that moment.
#[derive(Clone, PartialEq, prost::Message)]
pub struct Batch {
    /// Milliseconds since the Unix epoch. The machine's time is the largest of these since it was last set.
    #[prost(uint64, tag = "1")]
    pub at_ms: u64,
    /// In the order in which they are applied.
    #[prost(message, repeated, tag = "2")]
    pub commands: Vec<Envelope>,
    /// How often machine time had been set, as far as the leader had applied the log. Absent: from before it could be.
    #[prost(uint64, optional, tag = "3")]
    pub settings: Option<u64>,
}

/// The time that an entry carries.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct Stamp {
    /// Milliseconds since the Unix epoch.
    pub at_ms: u64,
    /// How often machine time had been set before `at_ms` was read. If it was set once more meanwhile, `at_ms` says nothing:
    /// a leader that has not applied that yet would undo it. If it was set less often here, it is set to `at_ms`: so the groups of
    /// namespaces follow the first one. `None`: it counts in any case.
    pub settings: Option<u64>,
}

impl From<u64> for Stamp {
    /// A time that counts in any case.
    fn from(at_ms: u64) -> Stamp {
        Stamp { at_ms, settings: None }
    }
}

/// A log entry's payload could not be read: it is from a newer version, or damaged.
#[derive(Debug, thiserror::Error)]
#[allow(missing_docs, reason = "the messages say it")]
pub enum BatchError {
    #[error("log entry payload is empty")]
    Empty,
    #[error("log entry payload has format version {0}, this node reads up to {BATCH_VERSION}")]
    Version(u8),
    #[error("log entry payload does not decode: {0}")]
    Decode(#[from] prost::DecodeError),
    #[error("command {0} of the batch is of a kind that this node does not know")]
    UnknownCommand(usize),
    #[error("commands of format {0} are in use from here on, and this node understands those up to {COMMAND_FORMAT}")]
    Format(u32),
}

impl Batch {
    /// Encodes commands as one log entry's payload, for nodes of all versions.
    pub fn encode(stamp: impl Into<Stamp>, commands: impl IntoIterator<Item = Command>) -> Bytes {
        let envelope = |command| Envelope { command: Some(command), compact: None };
        Batch::encode_envelopes(stamp.into(), commands.into_iter().map(envelope).collect())
    }

    /// The same in fewer bytes, for nodes that understand [`FORMAT_OF_RUNS`].
    pub fn encode_compact(stamp: impl Into<Stamp>, commands: impl IntoIterator<Item = Command>) -> Bytes {
        Batch::encode_envelopes(stamp.into(), commands.into_iter().map(Command::compact).collect())
    }

    fn encode_envelopes(stamp: Stamp, commands: Vec<Envelope>) -> Bytes {
        let batch = Batch { at_ms: stamp.at_ms, settings: stamp.settings, commands };
        let mut buffer = Vec::with_capacity(1 + batch.encoded_len());
        buffer.push(BATCH_VERSION);
        batch.encode_raw(&mut buffer);
        buffer.into()
    }

    /// Decodes one log entry's payload. Bodies are slices of `payload`, not copies.
    pub fn decode(mut payload: Bytes) -> Result<(Stamp, Vec<Command>), BatchError> {
        let version = *payload.first().ok_or(BatchError::Empty)?;
        if version != BATCH_VERSION {
            return Err(BatchError::Version(version));
        }
        let batch = <Batch as prost::Message>::decode(payload.split_off(1))?;
        let commands = batch
            .commands
            .into_iter()
            .enumerate()
            .map(|(position, envelope)| match envelope.into_command() {
                None => Err(BatchError::UnknownCommand(position)),
                // What follows would mean something else to the others.
                Some(Command::Identify(Identify { format, .. })) if format > COMMAND_FORMAT => {
                    Err(BatchError::Format(format))
                }
                Some(command) => Ok(command),
            })
            .collect::<Result<_, _>>()?;
        Ok((Stamp { at_ms: batch.at_ms, settings: batch.settings }, commands))
    }
}

/// One command; the enum cannot be repeated in protobuf by itself.
#[derive(Clone, PartialEq, prost::Message)]
pub struct Envelope {
    /// Absent if it is of a kind that only a newer node knows.
    #[prost(
        oneof = "Command",
        tags = "1, 2, 3, 4, 5, 6, 7, 8, 9, 10, 11, 12, 13, 14, 15, 16, 17, 18, 19, 20, 21, 22, 23, 24, 25, 26, 27, 28, 29, 40, 41, 42, 43, 44, 45, 46, 47"
    )]
    pub command: Option<Command>,
    /// The same, written in another way.
    #[prost(oneof = "Compact", tags = "50, 51, 52")]
    compact: Option<Compact>,
}

impl Envelope {
    fn into_command(self) -> Option<Command> {
        self.command.or_else(|| self.compact?.command())
    }
}

/// One thing that is asked of the machine.
#[derive(Clone, PartialEq, prost::Oneof)]
#[allow(missing_docs, reason = "documented at the structs")]
pub enum Command {
    #[prost(message, tag = "1")]
    DeclareQueue(DeclareQueue),
    #[prost(message, tag = "2")]
    DeleteQueue(DeleteQueue),
    #[prost(message, tag = "3")]
    Publish(Publish),
    #[prost(message, tag = "4")]
    Attach(Attach),
    #[prost(message, tag = "5")]
    Detach(Detach),
    #[prost(message, tag = "6")]
    SetCredit(SetCredit),
    #[prost(message, tag = "7")]
    Receive(Receive),
    #[prost(message, tag = "8")]
    Ack(Ack),
    #[prost(message, tag = "9")]
    Nack(Nack),
    #[prost(message, tag = "10")]
    Extend(Extend),
    #[prost(message, tag = "11")]
    Release(Release),
    #[prost(message, tag = "12")]
    DetachAll(DetachAll),
    #[prost(message, tag = "13")]
    UpdateQueue(UpdateQueue),
    #[prost(message, tag = "14")]
    DeclareExchange(DeclareExchange),
    #[prost(message, tag = "15")]
    DeleteExchange(DeleteExchange),
    #[prost(message, tag = "16")]
    Bind(Binding),
    #[prost(message, tag = "17")]
    Unbind(Unbind),
    #[prost(message, tag = "18")]
    Revise(Revise),
    #[prost(message, tag = "19")]
    ReviseById(ReviseById),
    #[prost(message, tag = "20")]
    ReviseMatching(ReviseMatching),
    #[prost(message, tag = "21")]
    Transact(Transact),
    #[prost(message, boxed, tag = "22")]
    DeclareSchedule(Box<DeclareSchedule>),
    #[prost(message, tag = "23")]
    DeleteSchedule(DeleteSchedule),
    #[prost(message, tag = "24")]
    ControlSchedule(ControlSchedule),
    #[prost(message, tag = "25")]
    Identify(Identify),
    #[prost(message, tag = "26")]
    PutUser(PutUser),
    #[prost(message, tag = "27")]
    RemoveUser(RemoveUser),
    #[prost(message, tag = "28")]
    SetMachineTime(SetMachineTime),
    #[prost(message, tag = "29")]
    RenewZones(RenewZones),
    #[prost(message, tag = "40")]
    RedriveMatching(RedriveMatching),
    #[prost(message, tag = "41")]
    FireSchedules(FireSchedules),
    #[prost(message, tag = "42")]
    CreateNamespace(CreateNamespace),
    #[prost(message, tag = "43")]
    UpdateNamespace(UpdateNamespace),
    #[prost(message, tag = "44")]
    DeleteNamespace(DeleteNamespace),
    #[prost(message, tag = "45")]
    PlaceNamespace(PlaceNamespace),
    #[prost(message, tag = "46")]
    SettleNamespace(SettleNamespace),
    #[prost(message, tag = "47")]
    DrainNode(DrainNode),
}
