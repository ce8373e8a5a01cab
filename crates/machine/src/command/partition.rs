//! The identity of a partition, and the commands that only partitions receive.

/// The character between a namespace's name and the index in the name of a partition. Users cannot choose such names.
pub const PARTITION_SEPARATOR: char = '#';

/// One of the Raft groups that make up a partitioned namespace.
#[derive(Clone, Copy, PartialEq, Eq, prost::Message)]
pub struct Partition {
    /// The partition's position, from 0. The sequence numbers of its messages equal this modulo `count`.
    #[prost(uint32, tag = "1")]
    pub index: u32,
    /// The number of partitions in the namespace, which never changes.
    #[prost(uint32, tag = "2")]
    pub count: u32,
}

/// A command that leases ready messages to a [pulled](super::Attach::is_pulled) consumer at once. It leaves no credit.
#[derive(Clone, PartialEq, prost::Message)]
pub struct Take {
    /// The consumer's internal ID, from the reply to `Attach`.
    #[prost(uint64, tag = "1")]
    pub consumer: u64,
    /// The ID of the requesting stream, which must still be the consumer's current stream.
    #[prost(uint64, tag = "2")]
    pub attachment: u64,
    /// The maximum number of messages.
    #[prost(uint32, tag = "3")]
    pub count: u32,
    /// Whether the client holds nothing in any partition, so that it can take a message that needs isolation.
    #[prost(bool, tag = "4")]
    pub is_idle: bool,
}

/// A command that tells a partition which topology changes all partitions have applied.
#[derive(Clone, Copy, PartialEq, prost::Message)]
pub struct ConfirmTopologyChanges {
    /// The number of the last such change.
    #[prost(uint64, tag = "1")]
    pub through: u64,
}

/// Returns the name of the namespace that a partition belongs to. Any other name is returned as it is.
pub fn namespace_of(name: &str) -> &str {
    name.split_once(PARTITION_SEPARATOR).map_or(name, |(namespace, _)| namespace)
}
