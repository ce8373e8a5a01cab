//! The relay's producers, and how far they have come.

use dwell_partitions::pinned_producer_id;

use crate::error::Error;

/// The columns of the journal that [`Cursors::decode`] reads.
pub(crate) const CURSOR_COLUMNS: &str = "producer_id, next_sequence, partition_sequences";

/// A producer and the sequence number at which its next batch starts.
#[derive(Debug, Clone, PartialEq)]
pub(crate) struct Cursor {
    pub producer_id: String,
    pub next_sequence: u64,
}

impl Cursor {
    pub fn decode(row: &tokio_postgres::Row) -> Result<Cursor, Error> {
        let next_sequence = row.try_get::<_, i64>("next_sequence")?.cast_unsigned();
        Ok(Cursor { producer_id: row.try_get("producer_id")?, next_sequence })
    }
}

/// One cursor for each partition, or only one in an ordinary namespace.
#[derive(Debug, Clone, Default, PartialEq)]
pub(crate) struct Cursors(pub Vec<Cursor>);

impl Cursors {
    /// Decodes the journal. One that has not been used yet gets a producer for each of `partitions`. Any other keeps
    /// its producers, which a different namespace does not know.
    pub fn decode(journal: &tokio_postgres::Row, partitions: usize) -> Result<Cursors, Error> {
        let whole = Cursor::decode(journal)?;
        let sequences = match journal.try_get::<_, Option<Vec<i64>>>("partition_sequences")? {
            Some(sequences) => sequences,
            None if whole.next_sequence == 1 && partitions > 0 => vec![1; partitions],
            None => return Ok(Cursors(vec![whole])),
        };

        let cursor = |(partition, sequence): (usize, i64)| Cursor {
            producer_id: pinned_producer_id(&whole.producer_id, partition),
            next_sequence: sequence.cast_unsigned(),
        };
        Ok(Cursors(sequences.into_iter().enumerate().map(cursor).collect()))
    }

    /// Returns the value of the journal's column `next_sequence`.
    pub fn next_sequence(&self) -> u64 {
        1 + self.0.iter().map(|cursor| cursor.next_sequence.saturating_sub(1)).sum::<u64>()
    }

    /// Returns the value of the journal's column `partition_sequences`.
    pub fn partition_sequences(&self) -> Option<Vec<i64>> {
        (self.0.len() > 1).then(|| self.0.iter().map(|cursor| cursor.next_sequence.cast_signed()).collect())
    }
}
