//! Dwell's type configuration for openraft.

use std::fmt;
use std::hash::{BuildHasher as _, BuildHasherDefault, DefaultHasher, Hash};

use bytes::Bytes;
use dwell_machine::Reply;

/// The permanent ID of a node. It is never reused, even after the node is removed.
pub type NodeId = u64;

/// The ID of a Raft group. Each namespace has one group.
pub type GroupId = u64;

/// The system group, which includes every node. It stores cluster-wide state and the `default` namespace.
pub const DEFAULT_GROUP: GroupId = 1;

/// A key that identifies who submitted a command, used for fair queuing. The default key represents the node itself.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub struct FairnessKey(u64);

impl FairnessKey {
    /// Derives a key from `name`. Equal names give equal keys.
    pub fn named(name: impl Hash) -> FairnessKey {
        FairnessKey(BuildHasherDefault::<DefaultHasher>::new().hash_one(name))
    }
}

/// A member's network addresses, stored in the replicated membership.
#[derive(Debug, Clone, PartialEq, Eq, Default)]
pub struct NodeAddress {
    /// The `host:port` that other nodes connect to.
    pub peer: String,
    /// The `host:port` that clients connect to.
    pub client: String,
}

/// The payload of a log entry: an encoded [`dwell_machine::Batch`]. The proposer encodes it once, and the log,
/// replication and the state machine share those bytes.
#[derive(Clone)]
pub struct Proposal {
    batch: Bytes,
    /// The CRC-32 of `batch`, computed by the proposer.
    crc32: u32,
    /// The ID and encoded bytes of the log entry from which this proposal was decoded, if any. `batch` is a slice of
    /// those bytes.
    entry: Option<(EntryId, Bytes)>,
}

/// The term, leader and index of a [`LogId`]. `Proposal` cannot contain a `LogId` directly, because the type
/// definitions would be circular.
pub(crate) type EntryId = (u64, NodeId, u64);

impl Proposal {
    /// Creates a proposal from an encoded batch.
    pub fn new(batch: Bytes) -> Proposal {
        Proposal { crc32: crc32fast::hash(&batch), batch, entry: None }
    }

    /// Returns a placeholder for a proposal that has yet to be loaded from the log.
    pub(crate) fn deferred() -> Proposal {
        Proposal::new(Bytes::new())
    }

    /// Returns whether this is the placeholder. An encoded batch is never empty, because it starts with a version.
    pub(crate) fn is_deferred(&self) -> bool {
        self.batch.is_empty()
    }

    /// Returns the encoded batch.
    pub fn batch(&self) -> &Bytes {
        &self.batch
    }

    pub(crate) fn crc32(&self) -> u32 {
        self.crc32
    }

    /// Creates a proposal whose `batch` is a slice of the encoded `entry`.
    pub(crate) fn within(batch: Bytes, id: EntryId, entry: Bytes) -> Proposal {
        Proposal { entry: Some((id, entry)), ..Proposal::new(batch) }
    }

    /// Returns the raw log entry that this proposal was decoded from. Returns `None` if the proposal did not come from
    /// the entry identified by `id`.
    pub(crate) fn entry(&self, id: EntryId) -> Option<&Bytes> {
        self.entry.as_ref().filter(|(own, _)| *own == id).map(|(_, entry)| entry)
    }
}

impl PartialEq for Proposal {
    fn eq(&self, other: &Proposal) -> bool {
        self.batch == other.batch
    }
}

impl Eq for Proposal {}

impl fmt::Debug for Proposal {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "Proposal({} bytes)", self.batch.len())
    }
}

impl fmt::Display for Proposal {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        fmt::Debug::fmt(self, f)
    }
}

/// The state machine's replies to a proposal's commands, in order. Each reply is paired with the
/// [cost](dwell_machine::Applied::costs) of its command. Empty for log entries without commands.
pub type Replies = Vec<(Reply, usize)>;

openraft::declare_raft_types!(
    /// Dwell's type configuration for openraft.
    pub TypeConfig:
        D = Proposal,
        R = Replies,
        NodeId = NodeId,
        Node = NodeAddress,
);

/// A log entry.
pub type Entry = openraft::alias::EntryOf<TypeConfig>;
/// The ID of a log entry, which consists of the entry's index and the ID of the leader that proposed it.
pub type LogId = openraft::alias::LogIdOf<TypeConfig>;
/// A Raft vote, either granted or requested.
pub type Vote = openraft::alias::VoteOf<TypeConfig>;
/// A membership configuration, together with the ID of the log entry that contains it.
pub type StoredMembership = openraft::alias::StoredMembershipOf<TypeConfig>;
/// A snapshot's metadata: its last log ID and its membership.
pub type SnapshotMeta = openraft::alias::SnapshotMetaOf<TypeConfig>;
