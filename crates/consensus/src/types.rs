//! The types that openraft is instantiated with.

use std::fmt;

use bytes::Bytes;
use dwell_machine::Reply;

/// Identifies a node for ever: never reused, not even after the node was removed.
pub type NodeId = u64;

/// Identifies a Raft group, one for each namespace.
pub type GroupId = u64;

/// The system group, of which all nodes are members: it keeps what belongs to the cluster, and the namespace `default`.
pub const DEFAULT_GROUP: GroupId = 1;

/// Where a member is reached; part of the replicated membership.
#[derive(Debug, Clone, PartialEq, Eq, Default)]
pub struct NodeAddress {
    /// host:port for the other nodes.
    pub peer: String,
    /// host:port for clients.
    pub client: String,
}

/// One log entry's payload: an encoded [`dwell_machine::Batch`]. Encoded once by the proposer, shared from
/// there on by log, replication and apply.
#[derive(Clone)]
pub struct Proposal {
    batch: Bytes,
    /// The CRC-32 of `batch`, computed by the proposer.
    crc32: u32,
    /// The encoded entry that `batch` is a part of, if it was read from one, with that entry's term, leader and index.
    entry: Option<(EntryId, Bytes)>,
}

/// A [`LogId`], which a type that it is defined by cannot name.
pub(crate) type EntryId = (u64, NodeId, u64);

impl Proposal {
    /// Of an encoded batch.
    pub fn new(batch: Bytes) -> Proposal {
        Proposal { crc32: crc32fast::hash(&batch), batch, entry: None }
    }

    /// The encoded batch.
    pub fn batch(&self) -> &Bytes {
        &self.batch
    }

    pub(crate) fn crc32(&self) -> u32 {
        self.crc32
    }

    /// Of a batch that is a part of this encoded entry.
    pub(crate) fn within(batch: Bytes, id: EntryId, entry: Bytes) -> Proposal {
        Proposal { entry: Some((id, entry)), ..Proposal::new(batch) }
    }

    /// The encoded entry with this id, if that is at hand.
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

/// The machine's answers to the commands of one proposal, in order, each with its [cost](dwell_machine::Applied::costs). Empty for
/// entries without commands.
pub type Replies = Vec<(Reply, usize)>;

openraft::declare_raft_types!(
    /// Dwell's instantiation of openraft.
    pub TypeConfig:
        D = Proposal,
        R = Replies,
        NodeId = NodeId,
        Node = NodeAddress,
);

/// A log entry.
pub type Entry = openraft::alias::EntryOf<TypeConfig>;
/// Position of an entry in the log, with the leader that proposed it.
pub type LogId = openraft::alias::LogIdOf<TypeConfig>;
/// A vote, granted or asked for.
pub type Vote = openraft::alias::VoteOf<TypeConfig>;
/// A membership with the log id it was proposed at.
pub type StoredMembership = openraft::alias::StoredMembershipOf<TypeConfig>;
/// What a snapshot covers.
pub type SnapshotMeta = openraft::alias::SnapshotMetaOf<TypeConfig>;
/// A running group.
pub type Raft = openraft::Raft<TypeConfig, crate::state_machine::StateMachine>;
