//! Encodes log entries, votes and membership configurations for storage and for transmission between nodes.
//!
//! Each record is a format byte followed by a protobuf message, so a node cannot replicate a log of another format.
//! Decoding an entry does not copy its proposal, which remains a slice of the input.

use std::collections::{BTreeMap, BTreeSet};

use bytes::{BufMut, Bytes, BytesMut};
use dwell_machine::{COMMAND_FORMAT, UnsupportedFormat};
use openraft::EntryPayload;

use crate::types::{Entry, EntryId, GroupId, LogId, NodeAddress, Proposal, SnapshotMeta, StoredMembership, Vote};

const VERSION: u8 = COMMAND_FORMAT as u8;

/// The highest valid term or log index. No cluster reaches it in normal operation. The limit prevents an overflow when
/// openraft increments a value received from a peer.
pub const COUNT_MAX: u64 = u64::MAX >> 1;

/// An error decoding a record from disk or from a peer.
#[derive(Debug, thiserror::Error)]
pub enum CodecError {
    /// The record is empty.
    #[error("record is empty")]
    Empty,
    /// The record was written by an incompatible version of Dwell.
    #[error(transparent)]
    Unsupported(UnsupportedFormat),
    /// The record is not a valid protobuf message of the expected type.
    #[error("cannot decode record: {0}")]
    Decode(#[from] prost::DecodeError),
    /// A required field is missing.
    #[error("record is missing the field `{0}`")]
    Missing(&'static str),
    /// A term or log index is out of range.
    #[error("record field `{field}` must be at most {COUNT_MAX} (got {value})")]
    Count {
        /// The field name: `term` or `index`.
        field: &'static str,
        /// The out-of-range value.
        value: u64,
    },
    /// A log entry does not match the checksum that was computed when it was proposed.
    #[error("log entry {index} is corrupt: expected checksum {expected:08x}, got {actual:08x}")]
    Checksum {
        /// The entry's index, which may itself be corrupt.
        index: u64,
        /// The checksum computed from the entry's contents.
        actual: u32,
        /// The checksum stored in the entry.
        expected: u32,
    },
    /// The membership in the record is inconsistent.
    #[error("record contains an invalid membership configuration: {0}")]
    Membership(String),
}

impl From<CodecError> for std::io::Error {
    fn from(error: CodecError) -> Self {
        std::io::Error::new(std::io::ErrorKind::InvalidData, error)
    }
}

#[derive(Clone, PartialEq, prost::Message)]
struct LogIdRecord {
    #[prost(uint64, tag = "1")]
    term: u64,
    #[prost(uint64, tag = "2")]
    node_id: u64,
    #[prost(uint64, tag = "3")]
    index: u64,
}

#[derive(Clone, PartialEq, prost::Message)]
struct VoteRecord {
    #[prost(uint64, tag = "1")]
    term: u64,
    #[prost(uint64, tag = "2")]
    node_id: u64,
    #[prost(bool, tag = "3")]
    committed: bool,
}

#[derive(Clone, PartialEq, prost::Message)]
struct EntryRecord {
    #[prost(message, optional, tag = "1")]
    log_id: Option<LogIdRecord>,
    #[prost(oneof = "PayloadRecord", tags = "2, 3, 4")]
    payload: Option<PayloadRecord>,
    /// The result of [`entry_checksum`].
    #[prost(fixed32, required, tag = "5")]
    checksum: u32,
}

#[derive(Clone, PartialEq, prost::Oneof)]
enum PayloadRecord {
    #[prost(bool, tag = "2")]
    Blank(bool),
    #[prost(bytes = "bytes", tag = "3")]
    Proposal(Bytes),
    #[prost(message, tag = "4")]
    Membership(MembershipRecord),
}

#[derive(Clone, PartialEq, prost::Message)]
struct MembershipRecord {
    #[prost(message, repeated, tag = "1")]
    configs: Vec<VoterSet>,
    #[prost(message, repeated, tag = "2")]
    nodes: Vec<NodeRecord>,
}

#[derive(Clone, PartialEq, prost::Message)]
struct VoterSet {
    #[prost(uint64, repeated, tag = "1")]
    voters: Vec<u64>,
}

#[derive(Clone, PartialEq, prost::Message)]
struct NodeRecord {
    #[prost(uint64, tag = "1")]
    node_id: u64,
    #[prost(string, tag = "2")]
    peer: String,
    #[prost(string, tag = "3")]
    client: String,
}

/// The last applied log ID and the group's membership. This record is saved in the state store, and also serves as
/// snapshot metadata.
#[derive(Clone, PartialEq, prost::Message)]
struct AppliedRecord {
    #[prost(message, optional, tag = "1")]
    last_log_id: Option<LogIdRecord>,
    #[prost(message, optional, tag = "2")]
    membership_log_id: Option<LogIdRecord>,
    #[prost(message, optional, tag = "3")]
    membership: Option<MembershipRecord>,
}

/// The cluster and Raft group that a state store or snapshot belongs to.
///
/// The owner is encoded in the same record as the last applied log ID, so it is written atomically with the data and
/// appears in every snapshot manifest.
#[derive(Clone, Copy, PartialEq, Eq, prost::Message)]
pub struct Owner {
    /// The cluster ID, or `None` if it is not known yet.
    #[prost(fixed64, optional, tag = "14")]
    pub cluster_id: Option<u64>,
    /// The Raft group.
    #[prost(uint64, tag = "15")]
    pub group_id: GroupId,
}

/// Encodes a log entry. If the entry holds a proposal and came from [`decode_entry`], its original bytes are reused
/// without copying.
pub fn encode_entry(entry: &Entry) -> Bytes {
    let payload = match &entry.payload {
        EntryPayload::Blank => PayloadRecord::Blank(true),
        EntryPayload::Normal(proposal) => match proposal.entry(id_of(&entry.log_id)) {
            Some(encoded) => return encoded.clone(),
            None => PayloadRecord::Proposal(proposal.batch().clone()),
        },
        EntryPayload::Membership(membership) => PayloadRecord::Membership(membership_record(membership)),
    };
    let checksum = entry_checksum(entry);
    versioned(&EntryRecord { log_id: Some(log_id_record(&entry.log_id)), payload: Some(payload), checksum })
}

/// Decodes a log entry and verifies its checksum.
pub fn decode_entry(bytes: Bytes) -> Result<Entry, CodecError> {
    let record: EntryRecord = unversioned(bytes.clone())?;
    let log_id = log_id(&record.log_id.ok_or(CodecError::Missing("log_id"))?)?;
    let payload = match record.payload.ok_or(CodecError::Missing("payload"))? {
        PayloadRecord::Blank(_) => EntryPayload::Blank,
        PayloadRecord::Proposal(batch) => EntryPayload::Normal(Proposal::within(batch, id_of(&log_id), bytes)),
        PayloadRecord::Membership(record) => EntryPayload::Membership(membership(record)?),
    };
    let entry = Entry { log_id, payload };
    let actual = entry_checksum(&entry);
    let expected = record.checksum;
    if actual == expected { Ok(entry) } else { Err(CodecError::Checksum { index: log_id.index, actual, expected }) }
}

/// Encodes an entry, and returns both the entry and the encoded bytes. The returned entry points into those bytes, so
/// the local log and all replication streams share one buffer. Newly encoded bytes are verified against the proposer's
/// checksum.
pub(crate) fn share_encoding(entry: Entry) -> Result<(Entry, Bytes), CodecError> {
    let encoded = encode_entry(&entry);
    match &entry.payload {
        EntryPayload::Normal(proposal) if proposal.entry(id_of(&entry.log_id)).is_some() => Ok((entry, encoded)),
        _ => Ok((decode_entry(encoded.clone())?, encoded)),
    }
}

/// Returns the CRC-32 of an entry's payload, kind and log ID. The payload is not hashed again, because the proposer has
/// already computed its checksum.
pub(super) fn entry_checksum(entry: &Entry) -> u32 {
    let (kind, payload) = match &entry.payload {
        EntryPayload::Blank => (0, 0),
        EntryPayload::Normal(proposal) => (1, proposal.crc32()),
        EntryPayload::Membership(membership) => (2, crc32fast::hash(&versioned(&membership_record(membership)))),
    };
    let (term, node_id, index) = id_of(&entry.log_id);
    let mut hasher = crc32fast::Hasher::new_with_initial(payload);
    hasher.update([kind, term, node_id, index].map(u64::to_be_bytes).as_flattened());
    hasher.finalize()
}

fn id_of(log_id: &LogId) -> EntryId {
    (log_id.leader_id.term, log_id.leader_id.node_id, log_id.index)
}

/// Encodes a vote.
pub fn encode_vote(vote: &Vote) -> Bytes {
    versioned(&VoteRecord { term: vote.leader_id.term, node_id: vote.leader_id.node_id, committed: vote.committed })
}

/// Decodes a vote.
pub fn decode_vote(bytes: Bytes) -> Result<Vote, CodecError> {
    let record: VoteRecord = unversioned(bytes)?;
    Ok(vote(checked_count("term", record.term)?, record.node_id, record.committed))
}

/// Encodes a log ID.
pub fn encode_log_id(log_id: &LogId) -> Bytes {
    versioned(&log_id_record(log_id))
}

/// Decodes a log ID.
pub fn decode_log_id(bytes: Bytes) -> Result<LogId, CodecError> {
    log_id(&unversioned(bytes)?)
}

/// Encodes the last applied log ID and the membership, for storage in the state store or a snapshot.
pub fn encode_applied(last_log_id: Option<&LogId>, membership: &StoredMembership) -> Bytes {
    versioned(&AppliedRecord {
        last_log_id: last_log_id.map(log_id_record),
        membership_log_id: membership.log_id().as_ref().map(log_id_record),
        membership: Some(membership_record(membership.membership())),
    })
}

/// A record of which leader wrote each range of the log. It is appended to an encoded [`AppliedRecord`], and the two
/// decode as one message because protobuf merges concatenated messages.
#[derive(Clone, PartialEq, prost::Message)]
struct LeaderHistoryRecord {
    #[prost(message, repeated, tag = "10")]
    first_entries: Vec<LogIdRecord>,
}

/// Encodes the leader history, which lists the ID of each leader's first log entry. The result can be appended to the
/// output of [`encode_applied`].
pub(crate) fn encode_leader_history(first_entries: &[LogId]) -> Vec<u8> {
    prost::Message::encode_to_vec(&LeaderHistoryRecord {
        first_entries: first_entries.iter().map(log_id_record).collect(),
    })
}

/// Decodes the leader history, which is stored after the bytes written by [`encode_applied`]. The history lists the ID
/// of each leader's first log entry. Returns an empty list if the record has no history.
pub(crate) fn decode_leader_history(applied: Bytes) -> Result<Vec<LogId>, CodecError> {
    unversioned::<LeaderHistoryRecord>(applied)?.first_entries.iter().map(log_id).collect()
}

/// The [hash](super::log_hash) of the applied log. It is appended to an encoded [`AppliedRecord`] too.
#[derive(Clone, PartialEq, prost::Message)]
struct LogHashRecord {
    #[prost(fixed64, tag = "11")]
    hash: u64,
}

/// Appends the hash of the applied log to a record produced by [`encode_applied`].
pub(crate) fn with_log_hash(applied: &[u8], hash: u64) -> Bytes {
    [applied, &prost::Message::encode_to_vec(&LogHashRecord { hash })].concat().into()
}

/// Decodes the hash that [`with_log_hash`] added to a record. Returns 0 if the record was written during a restore or
/// salvage operation.
pub(crate) fn decode_log_hash(applied: Bytes) -> Result<u64, CodecError> {
    Ok(unversioned::<LogHashRecord>(applied)?.hash)
}

/// Decodes the last applied log ID and the membership from a record written by [`encode_applied`].
pub fn decode_applied(bytes: Bytes) -> Result<SnapshotMeta, CodecError> {
    let record: AppliedRecord = unversioned(bytes)?;
    let members = membership(record.membership.ok_or(CodecError::Missing("membership"))?)?;
    Ok(SnapshotMeta {
        last_log_id: record.last_log_id.as_ref().map(log_id).transpose()?,
        last_membership: StoredMembership::new(record.membership_log_id.as_ref().map(log_id).transpose()?, members),
    })
}

/// Appends the cluster ID and group ID from `owner` to a record produced by [`encode_applied`]. This works because
/// concatenated protobuf messages decode as a single message.
pub fn with_owner(applied: &[u8], owner: Owner) -> Bytes {
    [applied, &prost::Message::encode_to_vec(&owner)].concat().into()
}

/// Decodes the cluster and group IDs that [`with_owner`] added to a record. Returns `None` if the record was written
/// during a restore or salvage operation.
pub fn decode_owner(applied: Bytes) -> Result<Option<Owner>, CodecError> {
    Ok(Some(unversioned::<Owner>(applied)?).filter(|owner| owner.group_id != 0))
}

/// Builds a vote from its parts.
pub fn vote(term: u64, node_id: u64, committed: bool) -> Vote {
    Vote { leader_id: openraft::impls::leader_id_adv::LeaderId { term, node_id }, committed }
}

/// Builds a log ID from its parts.
pub fn log_id_of(term: u64, node_id: u64, index: u64) -> LogId {
    LogId { leader_id: openraft::impls::leader_id_adv::LeaderId { term, node_id }, index }
}

fn log_id_record(log_id: &LogId) -> LogIdRecord {
    LogIdRecord { term: log_id.leader_id.term, node_id: log_id.leader_id.node_id, index: log_id.index }
}

fn log_id(record: &LogIdRecord) -> Result<LogId, CodecError> {
    Ok(log_id_of(checked_count("term", record.term)?, record.node_id, checked_count("index", record.index)?))
}

/// Checks that a term or log index is in range.
fn checked_count(field: &'static str, value: u64) -> Result<u64, CodecError> {
    if value > COUNT_MAX { Err(CodecError::Count { field, value }) } else { Ok(value) }
}

fn membership_record(membership: &Membership) -> MembershipRecord {
    MembershipRecord {
        configs: membership
            .get_joint_config()
            .iter()
            .map(|voters| VoterSet { voters: voters.iter().copied().collect() })
            .collect(),
        nodes: membership
            .nodes()
            .map(|(node_id, address)| NodeRecord {
                node_id: *node_id,
                peer: address.peer.clone(),
                client: address.client.clone(),
            })
            .collect(),
    }
}

fn membership(record: MembershipRecord) -> Result<Membership, CodecError> {
    let configs = record.configs.into_iter().map(|set| set.voters.into_iter().collect::<BTreeSet<_>>()).collect();
    let nodes = record
        .nodes
        .into_iter()
        .map(|node| (node.node_id, NodeAddress { peer: node.peer, client: node.client }))
        .collect::<BTreeMap<_, _>>();
    // A node that has applied nothing has an empty membership, which `Membership::new` rejects.
    if nodes.is_empty() {
        return Ok(Membership::default());
    }
    Membership::new(configs, nodes).map_err(|error| CodecError::Membership(error.to_string()))
}

type Membership = openraft::Membership<u64, NodeAddress>;

fn versioned(record: &impl prost::Message) -> Bytes {
    let mut buffer = BytesMut::with_capacity(1 + record.encoded_len());
    buffer.put_u8(VERSION);
    // A BytesMut grows as needed, so there is always room.
    record.encode_raw(&mut buffer);
    buffer.freeze()
}

fn unversioned<R: prost::Message + Default>(mut bytes: Bytes) -> Result<R, CodecError> {
    match bytes.first() {
        None => Err(CodecError::Empty),
        Some(&VERSION) => Ok(R::decode(bytes.split_off(1))?),
        Some(&found) => {
            Err(CodecError::Unsupported(UnsupportedFormat { found: found.into(), supported: COMMAND_FORMAT }))
        }
    }
}

#[cfg(test)]
mod tests {
    use dwell_test_support::decoding::{Bound, cases, decode_within, must, tampered};
    use proptest::prelude::*;
    use proptest::sample::select;
    use proptest::test_runner::TestCaseError;

    use super::*;

    /// The length of the version prefix that precedes the protobuf message.
    const VERSION_BYTES: usize = 1;
    /// The allocation limit for decoding. It includes headroom for the B-trees that hold the decoded nodes and voters.
    const BOUND: Bound = Bound::elements(4 * size_of::<NodeRecord>());

    fn members() -> Membership {
        let address =
            |node: u64| NodeAddress { peer: format!("node-{node}:7601"), client: format!("node-{node}:7600") };
        let nodes: BTreeMap<u64, NodeAddress> = (1..=4).map(|node| (node, address(node))).collect();
        Membership::new(vec![BTreeSet::from([1, 2, 3]), BTreeSet::from([2, 3, 4])], nodes).unwrap()
    }

    fn entries() -> Vec<Bytes> {
        let payloads = [
            EntryPayload::Blank,
            EntryPayload::Normal(Proposal::new(Bytes::from_static(b"commands"))),
            EntryPayload::Membership(members()),
            EntryPayload::Membership(Membership::default()),
        ];
        let entry = |payload| encode_entry(&Entry { log_id: log_id_of(3, 1, COUNT_MAX), payload });
        payloads.map(entry).into()
    }

    fn applied() -> Vec<Bytes> {
        let stored = StoredMembership::new(Some(log_id_of(1, 2, 3)), members());
        vec![encode_applied(Some(&log_id_of(4, 5, 6)), &stored), encode_applied(None, &StoredMembership::default())]
    }

    fn small() -> Vec<Bytes> {
        vec![encode_vote(&vote(COUNT_MAX, 3, true)), encode_log_id(&log_id_of(3, 300, COUNT_MAX))]
    }

    #[test]
    fn a_record_of_an_older_format_is_refused() {
        let mut older = encode_vote(&vote(1, 3, true)).to_vec();
        older[0] = 1;
        assert!(matches!(decode_vote(older.into()), Err(CodecError::Unsupported(UnsupportedFormat { found: 1, .. }))));
    }

    /// Decodes `bytes` and, if that succeeds, checks that the value survives a round trip.
    fn check<T: std::fmt::Debug>(
        bytes: &Bytes,
        decode: impl Fn(Bytes) -> Result<T, CodecError>,
        encode: impl Fn(&T) -> Bytes,
    ) -> Result<Option<T>, TestCaseError> {
        let Ok(decoded) = decode_within(bytes.len(), BOUND, || decode(bytes.clone()))? else { return Ok(None) };
        let again = must(decode(encode(&decoded)))?;
        prop_assert_eq!(format!("{again:?}"), format!("{decoded:?}"));
        Ok(Some(decoded))
    }

    /// Re-encodes an entry from its fields. Reusing the entry's cached bytes would make the round-trip test pass
    /// trivially.
    fn encode_again(entry: &Entry) -> Bytes {
        let mut entry = entry.clone();
        if let EntryPayload::Normal(proposal) = &mut entry.payload {
            *proposal = Proposal::new(proposal.batch().clone());
        }
        encode_entry(&entry)
    }

    #[test]
    fn no_flipped_bit_changes_the_meaning_of_an_entry() {
        for encoded in entries() {
            let original = decode_entry(encoded.clone()).unwrap();
            for bit in 0..encoded.len() * 8 {
                let mut flipped = encoded.to_vec();
                flipped[bit / 8] ^= 1 << (bit % 8);
                assert!(decode_entry(flipped.into()).ok().is_none_or(|entry| entry == original), "bit {bit}");
            }
        }
    }

    #[test]
    fn an_out_of_range_term_or_index_is_rejected_by_name() {
        let beyond = COUNT_MAX + 1;
        let refused = [
            decode_vote(encode_vote(&vote(beyond, 1, true))).unwrap_err(),
            decode_log_id(encode_log_id(&log_id_of(1, 1, u64::MAX))).unwrap_err(),
            decode_entry(encode_entry(&Entry { log_id: log_id_of(1, 1, beyond), payload: EntryPayload::Blank }))
                .unwrap_err(),
            decode_applied(encode_applied(Some(&log_id_of(beyond, 1, 1)), &StoredMembership::default())).unwrap_err(),
        ];
        let fields = refused.map(|error| match error {
            CodecError::Count { field, .. } => field,
            other => panic!("{other}"),
        });
        assert_eq!(fields, ["term", "index", "index", "term"]);
    }

    proptest! {
        #![proptest_config(cases(3000))]

        #[test]
        fn a_tampered_entry_is_rejected_or_has_a_log_id_that_cannot_overflow(
            bytes in tampered(select(entries()), VERSION_BYTES),
        ) {
            if let Some(entry) = check(&bytes, decode_entry, encode_again)? {
                prop_assert!(entry.log_id.index < u64::MAX && entry.log_id.leader_id.term < u64::MAX);
            }
        }

        #[test]
        fn a_tampered_applied_record_is_rejected_or_round_trips(
            bytes in tampered(select(applied()), VERSION_BYTES),
        ) {
            check(&bytes, decode_applied, |meta| encode_applied(meta.last_log_id.as_ref(), &meta.last_membership))?;
        }

        #[test]
        fn a_tampered_vote_or_log_id_is_rejected_or_round_trips(
            bytes in tampered(select(small()), VERSION_BYTES),
        ) {
            check(&bytes, decode_vote, encode_vote)?;
            check(&bytes, decode_log_id, encode_log_id)?;
        }
    }
}
