//! Chunks: the rows of a state store, in the form in which backups and the archive store them.
//!
//! A chunk is a sealed sequence of rows. Each row is a table tag, a key and a value, the last two preceded by their
//! lengths as varints.
//!
//! Chunks are stored by content, so unchanged rows must produce the same chunks again. Boundaries are therefore chosen
//! by a hash of the key, and inserting or deleting a row changes only the chunks near it.

use bytes::{Buf, Bytes};
use dwell_machine::{CONVERTIBLE_FORMAT, Store, StoreError, Table, UnsupportedFormat, table_for_conversion};
use prost::encoding::{decode_varint, encode_varint};
use twox_hash::XxHash3_64;

use crate::file::sealed::{Seal, SealError};

const SEAL: Seal = Seal { magic: b"DWELLROW" };

/// The maximum size of a chunk that has more than one row. A larger row gets a chunk of its own.
pub const CHUNK_BYTES_MAX: usize = 2 << 20;
/// The size below which boundaries are ignored.
const CHUNK_BYTES_MIN: usize = 256 << 10;
/// The mean distance between boundaries.
const BOUNDARY_SPACING_BYTES: u64 = 512 << 10;
/// An upper bound on the framing of one row plus the seal.
const FRAMING_BYTES_MAX: usize = 64;
/// The size up to which the end of a table goes into a chunk that all tables share. A small namespace thus takes one
/// chunk, and the counters that every log entry changes stay apart from the backlog.
const REMAINDER_BYTES_MAX: usize = 16 << 10;
const _: () = assert!(Table::ALL.len() * REMAINDER_BYTES_MAX + FRAMING_BYTES_MAX <= CHUNK_BYTES_MAX);

/// An error decoding a chunk.
#[derive(Debug, thiserror::Error)]
pub enum ChunkError {
    /// The chunk is corrupt or has an unsupported format.
    #[error("cannot read a chunk of rows: {0}")]
    Seal(#[from] SealError),
    /// A row belongs to a table that this build does not have.
    #[error("a chunk has a row of the unknown table {0}; use the version of Dwell that wrote it, or a later one")]
    UnknownTable(u8),
    /// A row extends past the end of the chunk.
    #[error("a chunk ends in the middle of a row")]
    Truncated,
    /// An immutable row was imported twice.
    #[error("a chunk repeats a row of the table {0:?}")]
    Repeated(Table),
    /// The store could not be read.
    #[error(transparent)]
    Store(#[from] StoreError),
}

/// An encoder that cuts rows into chunks and passes them to a callback.
pub(super) struct Chunker<F> {
    rows: Vec<u8>,
    remainders: Vec<u8>,
    emit: F,
}

impl<E, F: FnMut(Bytes) -> Result<(), E>> Chunker<F> {
    pub fn new(emit: F) -> Self {
        Chunker { rows: Vec::new(), remainders: Vec::new(), emit }
    }

    /// Adds the next row of the current table.
    pub fn add(&mut self, table: Table, key: &[u8], value: &[u8]) -> Result<(), E> {
        let row_bytes = key.len() + value.len();
        if self.rows.len() + row_bytes + FRAMING_BYTES_MAX > CHUNK_BYTES_MAX {
            self.cut()?;
        }
        self.rows.push(table as u8);
        for field in [key, value] {
            encode_varint(field.len() as u64, &mut self.rows);
            self.rows.extend_from_slice(field);
        }
        // A row is a boundary with a probability proportional to its size, so chunk sizes do not depend on row sizes.
        if self.rows.len() >= CHUNK_BYTES_MIN && XxHash3_64::oneshot(key) % BOUNDARY_SPACING_BYTES < row_bytes as u64 {
            self.cut()?;
        }
        Ok(())
    }

    pub fn end_table(&mut self) -> Result<(), E> {
        if self.rows.len() <= REMAINDER_BYTES_MAX {
            self.remainders.append(&mut self.rows);
        }
        self.cut()
    }

    /// Emits the shared chunk, after the last table has ended.
    pub fn finish(mut self) -> Result<(), E> {
        self.rows.append(&mut self.remainders);
        self.cut()
    }

    fn cut(&mut self) -> Result<(), E> {
        if self.rows.is_empty() {
            return Ok(());
        }
        let chunk = SEAL.close(&self.rows);
        self.rows.clear();
        self.rows.shrink_to(CHUNK_BYTES_MAX);
        (self.emit)(chunk)
    }
}

/// Checks a chunk's format and checksum.
pub fn verify_chunk(chunk: &Bytes) -> Result<(), ChunkError> {
    SEAL.open(chunk)?;
    Ok(())
}

/// Inserts the rows of a chunk into a store that does not have them yet. The chunks of an export can be imported in any
/// order. Commit after each one to bound memory use.
///
/// # Errors
/// Fails if the chunk cannot be decoded. The store may then have some of its rows, and must be discarded.
pub fn import_chunk(store: &mut impl Store, chunk: &Bytes) -> Result<(), ChunkError> {
    let table_of = |tag| Table::ALL.into_iter().find(|table| *table as u8 == tag);
    import_rows(store, SEAL.open(chunk)?, table_of)
}

/// Returns whether a chunk is intact and has the [format of 0.3.0](CONVERTIBLE_FORMAT).
pub fn is_convertible_chunk(chunk: &Bytes) -> bool {
    SEAL.open_any_format(chunk).is_ok_and(|(format, _)| format == CONVERTIBLE_FORMAT)
}

/// Like [`import_chunk`], for a [convertible](is_convertible_chunk) chunk. After the last one, the store must be
/// [converted](dwell_machine::convert).
pub fn import_convertible_chunk(store: &mut impl Store, chunk: &Bytes) -> Result<(), ChunkError> {
    let (format, rows) = SEAL.open_any_format(chunk)?;
    if format != CONVERTIBLE_FORMAT {
        return Err(SealError::from(UnsupportedFormat { found: format, supported: CONVERTIBLE_FORMAT }).into());
    }
    import_rows(store, rows, table_for_conversion)
}

fn import_rows(store: &mut impl Store, mut rows: Bytes, table_of: fn(u8) -> Option<Table>) -> Result<(), ChunkError> {
    while rows.has_remaining() {
        let tag = rows.get_u8();
        let table = table_of(tag).ok_or(ChunkError::UnknownTable(tag))?;
        let key = take_field(&mut rows)?;
        let value = take_field(&mut rows)?;
        if !table.is_written_once() {
            store.put(table, &key, value);
        } else if store.get(table, &key)?.is_none() {
            store.insert(table, &key, value);
        } else {
            return Err(ChunkError::Repeated(table));
        }
    }
    Ok(())
}

fn take_field(rows: &mut Bytes) -> Result<Bytes, ChunkError> {
    let length = decode_varint(rows).ok().and_then(|length| usize::try_from(length).ok());
    let length = length.filter(|length| *length <= rows.len()).ok_or(ChunkError::Truncated)?;
    Ok(rows.split_to(length))
}

#[cfg(test)]
mod tests {
    use dwell_machine::{MemoryStore, StoreRead};

    use super::*;

    const ROW: &[u8] = &[Table::Queues as u8, 1, b'k', 2, b'v', b'w'];

    #[test]
    fn a_row_is_a_tag_a_key_and_a_value() {
        let mut store = MemoryStore::default();
        import_chunk(&mut store, &SEAL.close(ROW)).unwrap();
        assert_eq!(&store.get(Table::Queues, b"k").unwrap().unwrap().encode()[..], b"vw");
    }

    #[test]
    fn a_malformed_chunk_is_refused() {
        let import = |chunk: Bytes| import_chunk(&mut MemoryStore::default(), &chunk);
        for length in 1..ROW.len() {
            assert!(matches!(import(SEAL.close(&ROW[..length])), Err(ChunkError::Truncated)), "{length} bytes");
        }
        assert!(matches!(import(SEAL.close(&[0, 0, 0])), Err(ChunkError::UnknownTable(0))));
        let repeated = [Table::Messages as u8, 0, 0].repeat(2);
        assert!(matches!(import(SEAL.close(&repeated)), Err(ChunkError::Repeated(Table::Messages))));
        for position in 0..SEAL.close(ROW).len() {
            let mut flipped = SEAL.close(ROW).to_vec();
            flipped[position] ^= 1;
            assert!(matches!(import(flipped.into()), Err(ChunkError::Seal(_))), "byte {position}");
        }
    }
}
