//! Remembers the matches of a search, to recognize them after they have moved.
//!
//! A message keeps its version when it moves, but the copies that dead-lettering or delayed routing makes share it.
//! They are told apart by the record that each one came from.

use std::collections::BTreeSet;

use crate::record::MessageRecord;
use crate::store::RecordKey;

/// The number of marks that are remembered, in about 6 MiB.
const MARKS_MAX: usize = 100_000;

/// A part of a version's copies that has been counted.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub(super) enum Mark {
    /// The only copy, from which all later ones descend.
    All,
    /// One stored copy.
    Stored { queue: u64, sequence: u64 },
    /// The copy that a held message will send to `queue`. Both have the same [`parent_of`].
    Routed { queue: u64, parent: u64 },
}

/// The relation of a moved message to the earlier matches.
pub(super) enum Verdict {
    Counted,
    Missed,
    Unknown,
}

/// The marks of a search's matches, by version.
#[derive(Debug, Default)]
pub(super) struct Counted {
    earlier: BTreeSet<(u64, Mark)>,
    /// The marks of this pass. None of its records can descend from them.
    current: BTreeSet<(u64, Mark)>,
    has_forgotten: bool,
}

impl Counted {
    pub fn insert(&mut self, version: u64, mark: Mark) {
        if self.earlier.len() + self.current.len() < MARKS_MAX {
            self.current.insert((version, mark));
        }
    }

    pub fn end_pass(&mut self) {
        self.has_forgotten |= self.earlier.len() + self.current.len() >= MARKS_MAX;
        self.earlier.append(&mut self.current);
    }

    /// Traces a record that is newer than `last_sequence`, the highest sequence number at the start of the search.
    pub fn trace(&mut self, at: RecordKey, record: &MessageRecord, last_sequence: u64) -> Verdict {
        let version = record.version;
        let parent = parent_of(record);
        let first_mark = self.earlier.range((version, Mark::All)..).next().filter(|it| it.0 == version).map(|it| it.1);
        if first_mark == Some(Mark::All) {
            return Verdict::Counted;
        }
        let source = record.moved_from.as_ref().map(|from| Mark::Stored { queue: from.queue, sequence: parent });
        if source.is_some_and(|mark| self.earlier.contains(&(version, mark)))
            || self.earlier.remove(&(version, Mark::Routed { queue: at.queue, parent }))
        {
            self.insert(version, Mark::Stored { queue: at.queue, sequence: at.sequence });
            return Verdict::Counted;
        }
        // After two moves, the record in between is gone, and may have come from any copy.
        let is_untraceable = first_mark.is_some() && parent > last_sequence;
        if is_untraceable || self.has_forgotten { Verdict::Unknown } else { Verdict::Missed }
    }
}

/// Returns the sequence number from which a message was last dead-lettered or moved, or 0 if there is none.
pub(super) fn parent_of(record: &MessageRecord) -> u64 {
    record.moved_from.as_ref().map_or(0, |from| from.sequence)
}
