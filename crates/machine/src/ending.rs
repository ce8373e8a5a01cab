//! How messages ended: what a queue remembers of those that are gone, so that who asks too late, or twice, is told.
//!
//! The last endings of a queue stand in rows of [`ENDINGS_PER_ROW`]. The row that fills is in memory while it does, and is
//! written once for an entry; the oldest row goes when a new one is begun.

use crate::key;
use crate::limits::{ENDINGS_KEPT_MIN, ENDINGS_PER_ROW, REVISE_HANDLES_MAX};
use crate::machine::Step;
use crate::record::{self, DeathReason, EndingKind, EndingRecord, EndingsRecord, Ticket};
use crate::reply::RevisionOutcome;
use crate::store::{Store, StoreError, StoreRead, Table};

/// Full rows that are kept besides the one that fills.
const FULL_ROWS: u64 = ENDINGS_KEPT_MIN / ENDINGS_PER_ROW;

/// Why a message's life ends.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum Ending {
    Acknowledged,
    Recalled,
    /// It makes room, and is nobody's dead letter.
    PushedOut,
    /// It becomes a dead letter, if its queue has a use for those.
    Died(DeathReason),
    /// It goes on in another queue.
    Redriven,
    /// It is due, and goes on to the queues that its exchange finds.
    PassedOn,
}

impl Ending {
    /// What the queue remembers of it, if anything.
    fn kind(self) -> Option<EndingKind> {
        match self {
            Ending::Acknowledged => Some(EndingKind::Acknowledged),
            Ending::Recalled => Some(EndingKind::Recalled),
            Ending::Died(DeathReason::Expired) => Some(EndingKind::Expired),
            Ending::PushedOut | Ending::Died(_) => Some(EndingKind::Discarded),
            // It is in another queue, which is what *gone* says.
            Ending::Redriven | Ending::PassedOn => None,
        }
    }
}

/// A queue's last endings.
#[derive(Debug)]
pub(crate) struct Endings {
    /// How many were noted, the forgotten ones included.
    noted: u64,
    /// Those of the row that fills. `None`: not read yet since the machine was opened, or the row is not begun.
    filling: Option<Vec<EndingRecord>>,
    /// The row that fills is to be written.
    is_changed: bool,
}

impl Endings {
    pub fn restore(noted: u64) -> Endings {
        Endings { noted, filling: None, is_changed: false }
    }

    pub fn noted(&self) -> u64 {
        self.noted
    }

    /// Numbers of the rows that there are, the one that fills included.
    fn rows(&self) -> std::ops::Range<u64> {
        let newest = self.noted.saturating_sub(1) / ENDINGS_PER_ROW;
        newest.saturating_sub(FULL_ROWS)..self.noted.div_ceil(ENDINGS_PER_ROW)
    }

    /// Adds one. Full rows are written, and those that are too many deleted; the one that fills is the caller's to write.
    fn note(&mut self, store: &mut impl Store, queue_id: u64, ending: EndingRecord) -> Result<(), StoreError> {
        let (row, place) = (self.noted / ENDINGS_PER_ROW, self.noted % ENDINGS_PER_ROW);
        let mut filling = match self.filling.take() {
            Some(filling) => filling,
            None if place == 0 => Vec::new(),
            None => read_row(store, queue_id, row)?,
        };
        if place == 0
            && let Some(oldest) = row.checked_sub(FULL_ROWS + 1)
        {
            store.delete(Table::Endings, &key::message(queue_id, oldest));
        }
        filling.push(ending);
        self.noted += 1;
        self.is_changed = place + 1 < ENDINGS_PER_ROW;
        if self.is_changed {
            self.filling = Some(filling);
        } else {
            write_row(store, queue_id, row, &filling);
        }
        Ok(())
    }

    /// Writes the row that fills, if more have come.
    pub fn write(&mut self, store: &mut impl Store, queue_id: u64) {
        if std::mem::take(&mut self.is_changed)
            && let Some(filling) = &self.filling
        {
            write_row(store, queue_id, self.noted / ENDINGS_PER_ROW, filling);
        }
    }

    /// Deletes all rows.
    pub fn delete(&self, store: &mut impl Store, queue_id: u64) {
        for row in self.rows() {
            store.delete(Table::Endings, &key::message(queue_id, row));
        }
    }

    /// All that are remembered, the oldest first.
    fn read(&self, store: &impl StoreRead, queue_id: u64) -> Result<Vec<EndingRecord>, StoreError> {
        let mut endings = Vec::new();
        for row in self.rows() {
            match &self.filling {
                Some(filling) if row == self.noted / ENDINGS_PER_ROW => endings.extend_from_slice(filling),
                _ => endings.append(&mut read_row(store, queue_id, row)?),
            }
        }
        Ok(endings)
    }
}

fn read_row(store: &impl StoreRead, queue_id: u64, row: u64) -> Result<Vec<EndingRecord>, StoreError> {
    match store.get(Table::Endings, &key::message(queue_id, row))? {
        Some(value) => Ok(record::decode::<EndingsRecord>(Table::Endings, value)?.endings),
        None => Ok(Vec::new()),
    }
}

fn write_row(store: &mut impl Store, queue_id: u64, row: u64, endings: &[EndingRecord]) {
    store.put(Table::Endings, &key::message(queue_id, row), EndingsRecord { endings: endings.to_vec() });
}

impl<S: Store> Step<'_, S> {
    /// Remembers how a message ended, once all members do.
    pub fn note_ending(
        &mut self,
        queue_id: u64,
        sequence: u64,
        ticket: &Ticket,
        ending: Ending,
    ) -> Result<(), StoreError> {
        if !self.machine.remembers_outcomes() {
            return Ok(());
        }
        let Some(kind) = ending.kind() else { return Ok(()) };
        let ending = EndingRecord { sequence, kind: kind.into(), message_id: ticket.message_id };
        let Some(queue) = self.machine.changing(queue_id) else { return Ok(()) };
        let begins_row = queue.endings.noted.is_multiple_of(ENDINGS_PER_ROW);
        queue.endings.note(self.store, queue_id, ending)?;
        if let Some((of, read)) = &mut self.endings_read
            && *of == queue_id
        {
            read.push(ending);
            if begins_row {
                // The oldest ones may have gone.
                self.endings_read = None;
            }
        }
        Ok(())
    }

    /// What became of a message that the queue does not hold.
    pub fn how_it_ended(&mut self, queue_id: u64, sequence: u64) -> Result<RevisionOutcome, StoreError> {
        let endings = self.endings_of(queue_id)?;
        let ending = endings.iter().rev().find(|ending| ending.sequence == sequence);
        Ok(ending.map_or(RevisionOutcome::Gone, |ending| outcome_of(*ending)))
    }

    /// What became of the messages with this hash of an id that the queue does not hold, with sequences above `after`:
    /// in the order of their sequences.
    pub fn how_those_ended(
        &mut self,
        queue_id: u64,
        message_id: u64,
        after: u64,
    ) -> Result<Vec<(u64, RevisionOutcome)>, StoreError> {
        let named = |ending: &&EndingRecord| ending.message_id == message_id && ending.sequence > after;
        let endings = self.endings_of(queue_id)?;
        let mut ended: Vec<_> =
            endings.iter().filter(named).map(|ending| (ending.sequence, outcome_of(*ending))).collect();
        ended.sort_unstable();
        ended.truncate(REVISE_HANDLES_MAX);
        Ok(ended)
    }

    /// Read once, however many messages an entry asks for; and again when a row was begun since.
    fn endings_of(&mut self, queue_id: u64) -> Result<&[EndingRecord], StoreError> {
        if self.endings_read.as_ref().is_none_or(|(of, _)| *of != queue_id) {
            let endings = match self.machine.queues.get(&queue_id) {
                Some(queue) => queue.endings.read(self.store, queue_id)?,
                None => Vec::new(),
            };
            self.endings_read = Some((queue_id, endings));
        }
        Ok(self.endings_read.as_ref().map_or(&[], |(_, endings)| endings))
    }
}

fn outcome_of(ending: EndingRecord) -> RevisionOutcome {
    match ending.kind() {
        EndingKind::Acknowledged => RevisionOutcome::Acknowledged,
        EndingKind::Recalled => RevisionOutcome::Recalled,
        EndingKind::Expired => RevisionOutcome::Expired,
        EndingKind::Discarded => RevisionOutcome::Discarded,
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::store::MemoryStore;

    fn ending(sequence: u64) -> EndingRecord {
        EndingRecord { sequence, kind: EndingKind::Recalled.into(), message_id: sequence % 7 }
    }

    #[test]
    fn the_last_endings_are_remembered_in_a_bounded_number_of_rows_also_through_restarts() {
        let mut store = MemoryStore::default();
        let mut endings = Endings::restore(0);
        for sequence in 1..=5000 {
            endings.note(&mut store, 1, ending(sequence)).unwrap();
            if sequence % 33 == 0 {
                endings.write(&mut store, 1);
                endings = Endings::restore(endings.noted());
            }
            let read = endings.read(&store, 1).unwrap();
            let kept = sequence.min(ENDINGS_KEPT_MIN);
            assert!((kept..=kept + ENDINGS_PER_ROW).contains(&(read.len() as u64)), "{} of {sequence}", read.len());
            assert_eq!(read.last(), Some(&ending(sequence)));
            assert!(read.is_sorted_by_key(|ending| ending.sequence));
            assert!(store.rows().count() as u64 <= FULL_ROWS + 1);
        }
        endings.delete(&mut store, 1);
        assert_eq!(store, MemoryStore::default());
    }
}
