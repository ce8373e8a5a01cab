//! The records that a repository stores. All times are cluster times, in milliseconds since the Unix epoch.

use bytes::Bytes;

/// The Raft group of the namespace `default`, which has the catalog of the other namespaces.
pub(crate) const DEFAULT_GROUP: u64 = 1;

/// A log entry, identified together with its history.
#[derive(Clone, Copy, PartialEq, Eq, prost::Message)]
pub struct Position {
    /// The term in which the entry was proposed.
    #[prost(uint64, tag = "1")]
    pub term: u64,
    /// The leader that proposed the entry.
    #[prost(uint64, tag = "2")]
    pub node_id: u64,
    /// The entry's index in the log.
    #[prost(uint64, tag = "3")]
    pub index: u64,
    /// The hash of the log up to and including the entry. Two copies of a cluster agree on the other fields even after
    /// their histories have forked. It is 0 in a backup, which no log continues.
    #[prost(fixed64, tag = "4")]
    pub hash: u64,
}

/// A reference to one part of a base.
#[derive(Clone, PartialEq, Eq, prost::Message)]
pub struct Chunk {
    /// The hash of the contents, which is keyed if the repository is encrypted.
    #[prost(bytes = "bytes", tag = "1")]
    pub hash: Bytes,
    /// The uncompressed size.
    #[prost(uint64, tag = "2")]
    pub size_bytes: u64,
}

/// A copy of one namespace at one log position.
#[derive(Clone, PartialEq, Eq, prost::Message)]
pub struct Base {
    /// The ID of the namespace's Raft group.
    #[prost(uint64, tag = "1")]
    pub group_id: u64,
    /// The name of the namespace.
    #[prost(string, tag = "2")]
    pub namespace: String,
    /// The last log entry that the copy includes.
    #[prost(message, required, tag = "3")]
    pub position: Position,
    /// The state machine's time at `position`.
    #[prost(uint64, tag = "4")]
    pub time_ms: u64,
    /// The data, in order.
    #[prost(message, repeated, tag = "6")]
    pub chunks: Vec<Chunk>,
}

impl Base {
    /// Returns the uncompressed size of the data.
    pub fn size_bytes(&self) -> u64 {
        self.chunks.iter().map(|chunk| chunk.size_bytes).fold(0, u64::saturating_add)
    }
}

/// The manifest of a complete backup.
#[derive(Clone, PartialEq, Eq, prost::Message)]
pub struct Backup {
    /// The backup's ID. IDs sort by the time of completion.
    #[prost(string, tag = "1")]
    pub id: String,
    /// The ID of the cluster that was backed up.
    #[prost(uint64, tag = "2")]
    pub cluster_id: u64,
    /// The backup includes everything that was confirmed before this time.
    #[prost(uint64, tag = "3")]
    pub recovery_point_ms: u64,
    /// One base per namespace.
    #[prost(message, repeated, tag = "4")]
    pub bases: Vec<Base>,
    /// Whether this is a backup of one chosen namespace rather than of the whole cluster.
    #[prost(bool, tag = "5")]
    pub is_partial: bool,
    /// The earliest recovery point of the namespaces that were still paused, if there were any.
    #[prost(uint64, optional, tag = "6")]
    pub paused_as_of_ms: Option<u64>,
}

impl Backup {
    /// Returns the recovery point that a restore results in. A paused namespace keeps its earlier one.
    pub fn restored_point_ms(&self) -> u64 {
        self.paused_as_of_ms.unwrap_or(u64::MAX).min(self.recovery_point_ms)
    }

    /// Returns the uncompressed size of the data.
    pub fn size_bytes(&self) -> u64 {
        self.bases.iter().map(Base::size_bytes).fold(0, u64::saturating_add)
    }

    /// Returns the base of `default`, or else that of the only namespace.
    pub(crate) fn root(&self) -> Option<&Base> {
        self.bases.iter().min_by_key(|base| base.group_id)
    }
}

impl Base {
    /// Returns the name of the namespace. That of a partition's base is followed by `#` and the index.
    pub fn whole_namespace(&self) -> &str {
        self.namespace.split_once('#').map_or(&self.namespace, |(name, _)| name)
    }

    /// Returns whether this is the base of the group `name`, or of the first partition of the namespace `name`.
    pub(crate) fn is_first_of(&self, name: &str) -> bool {
        matches!(self.namespace.strip_prefix(name), Some("" | "#0"))
    }
}

/// Consecutive committed log entries.
#[derive(Clone, PartialEq, Eq, prost::Message)]
pub struct Segment {
    /// The entry before the first one.
    #[prost(message, required, tag = "1")]
    pub previous: Position,
    /// The last entry.
    #[prost(message, required, tag = "2")]
    pub last: Position,
    /// The time of the last entry that has one, or 0.
    #[prost(uint64, tag = "3")]
    pub time_ms: u64,
    /// The encoded entries. There is at least one, except in the stored reference to a detached segment.
    #[prost(bytes = "bytes", repeated, tag = "4")]
    pub entries: Vec<Bytes>,
    /// The [hash](Position::hash) at each entry. A base can lie at any of them.
    #[prost(fixed64, repeated, tag = "5")]
    pub hashes: Vec<u64>,
}

impl Segment {
    /// Returns whether the segment has one entry for each index that it spans.
    pub(crate) fn is_complete(&self) -> bool {
        !self.entries.is_empty() && self.last.index.checked_sub(self.previous.index) == Some(self.entries.len() as u64)
    }

    /// Returns whether the segment spans the index of `position`, but has another history there.
    pub(crate) fn contradicts(&self, position: Position) -> bool {
        if let Some(end) = [self.previous, self.last].into_iter().find(|end| end.index == position.index) {
            return end != position;
        }
        let offset = position.index.checked_sub(self.previous.index + 1);
        offset.and_then(|offset| self.hashes.get(offset as usize)).is_some_and(|hash| *hash != position.hash)
    }
}

/// The identity of the cluster that writes an archive.
#[derive(Clone, Copy, PartialEq, Eq, prost::Message)]
pub struct Claim {
    /// The cluster's ID.
    #[prost(uint64, tag = "1")]
    pub cluster_id: u64,
    /// Distinguishes clusters that share an ID, such as two restores of one backup.
    #[prost(uint64, tag = "2")]
    pub token: u64,
}

/// A [`Claim`] as it is stored. It also decodes as a `Claim`.
#[derive(Clone, Copy, PartialEq, Eq, prost::Message)]
pub(crate) struct StoredClaim {
    #[prost(uint64, tag = "1")]
    pub cluster_id: u64,
    #[prost(uint64, tag = "2")]
    pub token: u64,
    /// A random number, which distinguishes the archives that one cluster has started at a location.
    #[prost(uint64, tag = "3")]
    pub archive_id: u64,
}

/// How far a group is archived.
#[derive(Clone, Copy, PartialEq, Eq, prost::Message)]
pub struct GroupStatus {
    /// The ID of the namespace's Raft group.
    #[prost(uint64, tag = "1")]
    pub group_id: u64,
    /// The index of the last archived entry.
    #[prost(uint64, tag = "2")]
    pub index: u64,
    /// Everything that was confirmed before this time is at or before `index`.
    #[prost(uint64, tag = "3")]
    pub recovery_point_ms: u64,
}

/// The groups that one node has archived.
#[derive(Clone, PartialEq, Eq, prost::Message)]
pub(crate) struct NodeStatus {
    #[prost(message, repeated, tag = "1")]
    pub groups: Vec<GroupStatus>,
}

/// A base in the archive.
#[derive(Clone, PartialEq, Eq, prost::Message)]
pub(crate) struct ArchivedBase {
    #[prost(message, required, tag = "1")]
    pub base: Base,
    /// Whether the archived log restarts at this base.
    #[prost(bool, tag = "2")]
    pub after_gap: bool,
    /// The last status before the gap. It vouches for any idle time after the last archived entry.
    #[prost(message, optional, tag = "3")]
    pub before_gap: Option<GroupStatus>,
}

/// A repository's identity, which is never encrypted.
#[derive(Clone, PartialEq, Eq, prost::Message)]
pub(crate) struct Descriptor {
    #[prost(bytes = "bytes", tag = "1")]
    pub id: Bytes,
    /// Distinguishes a wrong key from corruption. Empty if the repository is not encrypted.
    #[prost(bytes = "bytes", tag = "2")]
    pub key_check: Bytes,
}
