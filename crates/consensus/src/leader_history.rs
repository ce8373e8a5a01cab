//! The leader history: which leader wrote which range of the applied log.
//!
//! Like Kafka's leader epoch cache, it outlives log compaction. It is stored in the applied record and therefore in every
//! snapshot, so a follower can tell whether a snapshot includes the entries that it has committed.

use bytes::Bytes;

use crate::codec::{CodecError, decode_applied, decode_leader_history, encode_leader_history};
use crate::types::LogId;

/// The number of leader terms kept. Each adds about 10 bytes to the applied record.
const TERMS_MAX: usize = 256;

/// The log ids of applied entries, run-length encoded.
#[derive(Debug, Default)]
pub(crate) struct LeaderHistory {
    /// The first known entry of each leader, oldest first.
    first_entries: Vec<LogId>,
    last: Option<LogId>,
    /// `first_entries`, cached because every commit of the state stores it.
    encoded: Vec<u8>,
}

impl LeaderHistory {
    /// Reads the history from an applied record. If the record has none, the history starts at its last entry.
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

    /// Returns the applied record extended by this history.
    pub(crate) fn append_to(&self, applied: &[u8]) -> Bytes {
        [applied, &self.encoded].concat().into()
    }

    /// Records the next applied entry.
    pub(crate) fn record(&mut self, log_id: LogId) {
        self.last = Some(log_id);
        if self.first_entries.last().is_none_or(|first| first.leader_id != log_id.leader_id) {
            self.first_entries.push(log_id);
            self.first_entries.drain(..self.first_entries.len().saturating_sub(TERMS_MAX));
            self.encoded = encode_leader_history(&self.first_entries);
        }
    }

    /// Returns whether `entry` can be in the same log as this history, or `None` if it is too old to tell.
    pub(crate) fn is_compatible(&self, entry: LogId) -> Option<bool> {
        let last = self.last?;
        if entry.index > last.index {
            return Some(entry > last);
        }
        match self.first_entries.iter().rfind(|first| first.index <= entry.index) {
            Some(first) => Some(first.leader_id == entry.leader_id),
            // Leader ids never decrease along a log.
            None => (entry > *self.first_entries.first()?).then_some(false),
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::codec::{encode_applied, log_id_of};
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
    }

    #[test]
    fn the_oldest_terms_are_dropped() {
        let mut history = LeaderHistory::default();
        (0..=TERMS_MAX as u64).for_each(|term| history.record(log_id_of(term, 1, term)));
        assert_eq!([0, 1].map(|term| history.is_compatible(log_id_of(term, 1, term))), [None, Some(true)]);
    }
}
