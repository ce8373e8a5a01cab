//! Records which leader wrote each range of the applied log.
//!
//! Like Kafka's leader epoch cache, this history survives log compaction. It is included in every snapshot, so a
//! follower can check that an incoming snapshot contains the follower's committed entries.

use bytes::Bytes;

use super::codec::{CodecError, decode_applied, decode_leader_history, encode_leader_history};
use crate::types::LogId;

/// The maximum number of terms in the leader history. Each term takes about 10 bytes when encoded. A replica that
/// has missed more terms than this needs an operator.
pub(crate) const TERMS_MAX: usize = 1024;

/// The log IDs of applied entries, run-length encoded.
#[derive(Debug, Default)]
pub(crate) struct LeaderHistory {
    /// The ID of the first known log entry written by each leader, oldest first.
    first_entries: Vec<LogId>,
    last: Option<LogId>,
    /// The encoded form of `first_entries`. It is cached because it is written with every commit to the state store.
    encoded: Vec<u8>,
}

impl LeaderHistory {
    /// Decodes the leader history from the metadata of a state store or snapshot. If the metadata contains no history,
    /// a new history starts at the last applied entry.
    pub(crate) fn decode(applied: &Bytes) -> Result<LeaderHistory, CodecError> {
        if applied.is_empty() {
            return Ok(LeaderHistory::default());
        }
        let first_entries = decode_leader_history(applied.clone())?;
        let mut history = LeaderHistory { encoded: encode_leader_history(&first_entries), first_entries, last: None };
        if let Some(last) = decode_applied(applied.clone())?.last_log_id {
            history.record(last);
        }
        Ok(history)
    }

    /// Returns a copy of `applied` with the encoded leader history appended.
    pub(crate) fn append_to(&self, applied: &[u8]) -> Bytes {
        [applied, &self.encoded].concat().into()
    }

    /// Updates the history after a log entry has been applied.
    pub(crate) fn record(&mut self, log_id: LogId) {
        self.last = Some(log_id);
        if self.first_entries.last().is_none_or(|first| first.leader_id != log_id.leader_id) {
            self.first_entries.push(log_id);
            self.first_entries.drain(..self.first_entries.len().saturating_sub(TERMS_MAX));
            self.encoded = encode_leader_history(&self.first_entries);
        }
    }

    /// Returns whether the terms that could confirm or contradict `entry` have been dropped.
    pub(crate) fn has_forgotten(&self, entry: LogId) -> bool {
        self.first_entries.len() >= TERMS_MAX && self.is_compatible(entry).is_none()
    }

    /// Returns whether the log ID `entry` is consistent with this history, or `None` if the history does not go back
    /// far enough to decide.
    pub(crate) fn is_compatible(&self, entry: LogId) -> Option<bool> {
        let last = self.last?;
        if entry.index > last.index {
            return Some(entry > last);
        }
        match self.first_entries.iter().rfind(|first| first.index <= entry.index) {
            Some(first) => Some(first.leader_id == entry.leader_id),
            // The entry precedes the recorded history. Leader IDs never decrease within a log, so there is a conflict
            // if the entry's leader is newer than the first recorded leader.
            None => (entry > *self.first_entries.first()?).then_some(false),
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::raft::codec::{encode_applied, log_id_of};
    use crate::types::StoredMembership;

    fn applied(last: LogId) -> Bytes {
        encode_applied(Some(&last), &StoredMembership::default())
    }

    #[test]
    fn a_stored_history_recognizes_entries_of_another_log() {
        let mut history = LeaderHistory::decode(&applied(log_id_of(2, 1, 10))).unwrap();
        (11..=30).for_each(|index| history.record(log_id_of(if index < 20 { 2 } else { 4 }, 1, index)));
        let history = LeaderHistory::decode(&history.append_to(&applied(log_id_of(4, 1, 30)))).unwrap();
        let check = |(term, index)| history.is_compatible(log_id_of(term, 1, index));
        assert_eq!([(2, 10), (2, 19), (4, 20), (4, 31), (5, 31)].map(check), [Some(true); 5]);
        assert_eq!([(2, 20), (3, 19), (5, 30), (2, 31), (3, 9)].map(check), [Some(false); 5]);
        assert_eq!([(1, 9), (2, 9)].map(check), [None; 2]);
        assert!(!history.has_forgotten(log_id_of(1, 1, 9)), "a history that began late has dropped nothing");
    }

    #[test]
    fn the_oldest_terms_are_dropped() {
        let mut history = LeaderHistory::default();
        (0..=TERMS_MAX as u64).for_each(|term| history.record(log_id_of(term, 1, term)));
        assert_eq!([0, 1].map(|term| history.is_compatible(log_id_of(term, 1, term))), [None, Some(true)]);
        assert_eq!([0, 1].map(|term| history.has_forgotten(log_id_of(term, 1, term))), [true, false]);
    }
}
