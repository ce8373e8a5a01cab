//! Converts between the archive's and the Raft log's names for an entry.

use dwell_backup::Position;
use dwell_consensus::raft::codec::log_id_of;
use dwell_consensus::raft::log_hash::HashedLogId;

pub fn from_log(HashedLogId { log_id, hash }: HashedLogId) -> Position {
    Position { term: log_id.leader_id.term, node_id: log_id.leader_id.node_id, index: log_id.index, hash }
}

pub fn to_log(Position { term, node_id, index, hash }: Position) -> HashedLogId {
    HashedLogId { log_id: log_id_of(term, node_id, index), hash }
}
