//! RocksDB block-based tables (SST files) of format version 6, with XXH3 checksums and partitioned indexes and filters.
//!
//! A table is a sequence of blocks followed by a footer. The footer locates the metaindex block, from which all other
//! blocks are reachable. Integers are little-endian.
//!
//! ```text
//! block   contents | u8 compression | u32 checksum
//! footer  u8 checksum type | u32 magic | u32 checksum | u32 salt | u32 metaindex size | 24 zeros
//!         | u32 version | u64 magic
//! ```

use bytes::Buf as _;
use prost::encoding::decode_varint;
use twox_hash::XxHash3_64;

use super::error::VerifyErrorKind::{self, Unsupported};
use super::error::ensure;
use super::input::Input;

const FOOTER_BYTES: u64 = 53;
const TRAILER_BYTES: u64 = 5;
const UNCOMPRESSED: u8 = 0;
const LZ4: u8 = 4;
/// The maximum block size. It prevents a malicious file from causing huge allocations. A legitimate block holds a few
/// KiB of data or a single key-value pair.
const BLOCK_BYTES_MAX: u64 = 128 << 20;
/// The mask that removes the flags from the high bits of a block's restart count.
const RESTART_COUNT_MASK: u32 = (1 << 28) - 1;

/// The byte range of a block, including its trailer.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
struct Handle {
    offset: u64,
    length: u64,
}

/// The blocks of a table that remain to be verified.
pub(super) struct Layout {
    /// A per-file value that is mixed into every block checksum, together with the block's offset.
    salt: u32,
    /// The remaining blocks, in descending order of offset.
    blocks: Vec<Handle>,
    /// The number of bytes in the file that do not belong to any known block.
    unassigned_bytes: u64,
}

/// The numbers of entries in a table.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
pub(crate) struct EntryCounts {
    /// All entries, including tombstones.
    pub entries: u64,
    pub tombstones: u64,
}

/// Reads a table's entry counts from its properties block.
pub(super) fn entry_counts(input: &Input) -> Result<EntryCounts, VerifyErrorKind> {
    let (layout, metaindex) = Layout::from_footer(input)?;
    let metaindex = layout.contents(input, metaindex)?;
    let blocks = entries(&metaindex, true).ok_or(Unsupported)?;
    let (_, handle) = blocks.into_iter().find(|(name, _)| *name == b"rocksdb.properties").ok_or(Unsupported)?;

    let properties = layout.contents(input, handle)?;
    let number = |name| number_property(&properties, name).ok_or(Unsupported);
    Ok(EntryCounts { entries: number("rocksdb.num.entries")?, tombstones: number("rocksdb.deleted.keys")? })
}

impl Layout {
    /// Returns a layout that has no blocks yet, and the position of the metaindex block.
    fn from_footer(input: &Input) -> Result<(Layout, Handle), VerifyErrorKind> {
        let footer_offset = input.remaining().saturating_sub(FOOTER_BYTES);
        let (salt, length) = verify_footer(&input.read_at(footer_offset, FOOTER_BYTES)?, footer_offset)?;
        let metaindex = Handle { offset: footer_offset.checked_sub(length).ok_or(Unsupported)?, length };
        Ok((Layout { salt, blocks: Vec::new(), unassigned_bytes: footer_offset }, metaindex))
    }

    /// Locates all blocks. Each index block is verified before it is parsed.
    pub fn read(input: &Input) -> Result<Layout, VerifyErrorKind> {
        let (mut layout, metaindex) = Layout::from_footer(input)?;
        layout.add(input, metaindex, 0)?;
        let contents = layout.contents(input, metaindex)?;
        for (name, handle) in entries(&contents, true).ok_or(Unsupported)? {
            let depth = match name {
                b"rocksdb.index" => 2,
                name if name.starts_with(b"partitionedfilter.") => 1,
                _ => 0,
            };
            layout.add(input, handle, depth)?;
        }
        if layout.unassigned_bytes > 0 {
            return Err(Unsupported);
        }
        layout.blocks.sort_unstable_by(|a, b| b.cmp(a));
        Ok(layout)
    }

    /// Verifies the next block, or the footer if no blocks remain.
    pub fn verify_next(&mut self, input: &mut Input) -> Result<(), VerifyErrorKind> {
        let offset = input.offset();
        match self.blocks.pop() {
            Some(block) if block.offset == offset => self.verify_block(input.read(block.length)?, offset).map(drop),
            Some(_) => Err(Unsupported),
            None => verify_footer(input.read(FOOTER_BYTES)?, offset).map(drop),
        }
    }

    /// Adds a block to the list of blocks to verify. For an index block, also adds the blocks that it references, up to
    /// `depth` levels deep.
    fn add(&mut self, input: &Input, block: Handle, depth: u8) -> Result<(), VerifyErrorKind> {
        if block.length > self.unassigned_bytes.min(BLOCK_BYTES_MAX) {
            return Err(Unsupported);
        }
        self.unassigned_bytes -= block.length;
        self.blocks.push(block);
        if depth > 0 {
            let contents = self.contents(input, block)?;
            for (_, child) in entries(&contents, false).ok_or(Unsupported)? {
                self.add(input, child, depth - 1)?;
            }
        }
        Ok(())
    }

    /// Reads, verifies and decompresses a block.
    fn contents(&self, input: &Input, handle: Handle) -> Result<Vec<u8>, VerifyErrorKind> {
        let block = input.read_at(handle.offset, handle.length)?;
        match self.verify_block(&block, handle.offset)? {
            [contents @ .., UNCOMPRESSED] => Ok(contents.to_vec()),
            [contents @ .., LZ4] => decompress(contents).ok_or(Unsupported),
            _ => Err(Unsupported),
        }
    }

    /// Verifies a block's checksum, and returns the block with the checksum removed.
    fn verify_block<'a>(&self, block: &'a [u8], offset: u64) -> Result<&'a [u8], VerifyErrorKind> {
        let (covered, expected) = block.split_last_chunk().ok_or(Unsupported)?;
        ensure(checksum(covered, self.salt, offset) == u32::from_le_bytes(*expected), "table block", offset)?;
        Ok(covered)
    }
}

/// Verifies the footer of an SST file. Returns the file's checksum salt and the length of its metaindex block.
fn verify_footer(footer: &[u8], offset: u64) -> Result<(u32, u64), VerifyErrorKind> {
    let mut fields = &footer[5..];
    let expected = fields.get_u32_le();
    let salt = fields.get_u32_le();
    let metaindex_size = fields.get_u32_le();
    let mut covered = footer.to_vec();
    covered[5..9].fill(0);
    ensure(checksum(&covered, salt, offset) == expected, "table footer", offset)?;
    Ok((salt, u64::from(metaindex_size) + TRAILER_BYTES))
}

/// Computes a block checksum in the same way as RocksDB, which processes the last byte separately from the rest.
fn checksum(bytes: &[u8], salt: u32, offset: u64) -> u32 {
    let Some((last, rest)) = bytes.split_last() else { return 0 };
    let hash = XxHash3_64::oneshot(rest) as u32 ^ u32::from(*last).wrapping_mul(0x6b90_83d9);
    hash.wrapping_add(salt ^ (offset as u32).wrapping_add((offset >> 32) as u32))
}

fn decompress(mut compressed: &[u8]) -> Option<Vec<u8>> {
    let length = varint(&mut compressed).filter(|length| *length <= BLOCK_BYTES_MAX)?;
    lz4_flex::block::decompress(compressed, length as usize).ok()
}

/// Parses an index block into keys and block positions. The block's restart interval must be 1, which means that no
/// entry is delta-encoded.
///
/// An entry is `shared key length (0) | key length | value length (metaindex only) | key | offset | size`. Every field
/// except the key is a varint. The block ends with the offset of each entry and the number of entries, all as `u32`
/// values.
fn entries(block: &[u8], has_value_lengths: bool) -> Option<Vec<(&[u8], Handle)>> {
    let mut rest = without_restarts(block)?;
    let mut entries = Vec::new();
    while !rest.is_empty() {
        varint(&mut rest).filter(|shared| *shared == 0)?;
        let key_bytes = usize::try_from(varint(&mut rest)?).ok()?;
        if has_value_lengths {
            varint(&mut rest)?;
        }
        let key = rest.split_off(..key_bytes)?;
        entries
            .push((key, Handle { offset: varint(&mut rest)?, length: varint(&mut rest)?.checked_add(TRAILER_BYTES)? }));
    }
    Some(entries)
}

/// Returns a property whose value is a varint. An entry of the block is `shared key length | length of the rest of the
/// key | value length | rest of the key | value`, where the shared part comes from the previous key.
fn number_property(block: &[u8], name: &str) -> Option<u64> {
    let mut rest = without_restarts(block)?;
    let mut key = Vec::new();
    loop {
        let mut length = || usize::try_from(varint(&mut rest)?).ok();
        let shared_bytes = length()?;
        let key_bytes = length()?;
        let value_bytes = length()?;

        key.truncate(shared_bytes);
        key.extend_from_slice(rest.split_off(..key_bytes)?);
        let mut value = rest.split_off(..value_bytes)?;
        if key == name.as_bytes() {
            return varint(&mut value);
        }
    }
}

/// Removes the offsets of the restart points, and their number, from the end of a block.
fn without_restarts(block: &[u8]) -> Option<&[u8]> {
    let (body, count) = block.split_last_chunk()?;
    let count = (u32::from_le_bytes(*count) & RESTART_COUNT_MASK) as usize;
    Some(&body[..body.len().checked_sub(4 * count)?])
}

fn varint(bytes: &mut &[u8]) -> Option<u64> {
    decode_varint(bytes).ok()
}
