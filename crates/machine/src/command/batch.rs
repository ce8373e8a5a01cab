//! The payload of a log entry: a timestamp and a batch of commands.

use bytes::Bytes;
use prost::Message as _;

use super::compact::Envelope;
use super::kind::Command;

/// The version of the batch encoding, stored in the first byte of every log entry's payload.
const BATCH_VERSION: u8 = 1;

/// The commands in a log entry, and the cluster time at which they were proposed.
#[derive(Clone, PartialEq, prost::Message)]
pub struct Batch {
    /// The entry's timestamp, in milliseconds since the Unix epoch. Applying the entry advances cluster time to this
    /// value, unless cluster time is already later.
    #[prost(uint64, tag = "1")]
    pub at_ms: u64,
    /// The commands, in the order in which they are applied.
    #[prost(message, repeated, tag = "2")]
    pub commands: Vec<Envelope>,
    /// The number of manual changes to cluster time made before the leader timestamped this entry. See
    /// [`Stamp::settings`].
    #[prost(uint64, optional, tag = "3")]
    pub settings: Option<u64>,
}

/// The timestamp of a log entry.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct Stamp {
    /// The time, in milliseconds since the Unix epoch.
    pub at_ms: u64,
    /// The number of administrative changes to cluster time that preceded `at_ms`. If `None`, `at_ms` is always treated
    /// as current.
    ///
    /// The state machine compares this number with its own count. If this number is lower, `at_ms` is stale and is
    /// ignored. If it is higher, cluster time is set to `at_ms`. This is how time changes propagate from the system
    /// group to namespace groups.
    pub settings: Option<u64>,
}

impl From<u64> for Stamp {
    /// Creates a timestamp that is never treated as outdated, even if an administrator has since set cluster time.
    fn from(at_ms: u64) -> Stamp {
        Stamp { at_ms, settings: None }
    }
}

/// An error returned when a log entry's payload is corrupt or has an unsupported version.
#[derive(Debug, thiserror::Error)]
#[allow(missing_docs, reason = "the error messages document the variants")]
pub enum BatchError {
    #[error("log entry payload is empty")]
    Empty,
    #[error("log entry payload has format version {0}, but this node supports versions up to {BATCH_VERSION}")]
    Version(u8),
    #[error("failed to decode log entry payload: {0}")]
    Decode(#[from] prost::DecodeError),
    #[error("unsupported command type at index {0} in the batch")]
    UnknownCommand(usize),
}

impl Batch {
    /// Encodes commands as one log entry's payload.
    pub fn encode(stamp: impl Into<Stamp>, commands: impl IntoIterator<Item = Command>) -> Bytes {
        let stamp = stamp.into();
        let commands = commands.into_iter().map(Command::compact).collect();
        let batch = Batch { at_ms: stamp.at_ms, settings: stamp.settings, commands };
        let mut buffer = Vec::with_capacity(1 + batch.encoded_len());
        buffer.push(BATCH_VERSION);
        batch.encode_raw(&mut buffer);
        buffer.into()
    }

    /// Decodes one log entry's payload. Message bodies are slices of `payload`, not copies.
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
            .map(|(position, envelope)| envelope.into_command().ok_or(BatchError::UnknownCommand(position)))
            .collect::<Result<_, BatchError>>()?;
        Ok((Stamp { at_ms: batch.at_ms, settings: batch.settings }, commands))
    }
}
