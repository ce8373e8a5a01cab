//! Backup copies of the Raft votes, stored separately from the log. They prevent a node with a corrupt log from voting
//! twice in a term.
//!
//! A vote is written and synced to two files, one after the other, before it is written to the log. Both files
//! therefore hold every acknowledged vote, and the node can tolerate corruption in either file.
//!
//! The system group (group 1) has its own pair of files, whose paths are the same in every Dwell version. The votes of
//! all other groups are stored in one shared pair of files, so any number of concurrent votes can be saved with only
//! two syncs.

use std::collections::BTreeMap;
use std::fs::{self, File, OpenOptions};
use std::io;
use std::os::unix::fs::FileExt;
use std::path::{Path, PathBuf};

use bytes::{Buf, BufMut, Bytes, BytesMut};

use crate::file::sealed::Seal;
use crate::file::{durable, read_optional};

const SEAL: Seal = Seal { magic: b"DWELLVOT" };
const TABLE_SEAL: Seal = Seal { magic: b"DWELLVTS" };
const FIRST_GROUP: u64 = 1;
/// The file name prefix for the system group's Raft vote.
const FIRST: &str = "1";
/// The file name prefix for the table that holds the Raft votes of all non-system groups.
const TABLE: &str = "groups";
const COPIES: [&str; 2] = ["a", "b"];
/// The maximum length of an encoded vote, in bytes.
const VOTE_LENGTH_MAX: usize = 200;
/// The size increment for the vote table. The table is padded to a multiple of this size, so that its files rarely need
/// to be resized.
const TABLE_STEP_BYTES: usize = 4000;

/// A writer for the files that hold backup copies of the Raft votes.
pub(super) struct Votes {
    first_copies: Copies,
    first: Option<Vec<u8>>,
    table_copies: Copies,
    table: BTreeMap<u64, Vec<u8>>,
}

/// Two files with the same contents.
struct Copies {
    paths: [PathBuf; 2],
    /// The open files and their common length, or `None` before the first write.
    open: Option<(Vec<File>, usize)>,
    /// Whether there are changes that have not been written to the files.
    is_stale: bool,
}

impl Votes {
    /// Opens the vote files in `directory`, creating the directory if needed.
    pub fn open(directory: &Path) -> io::Result<Votes> {
        fs::create_dir_all(directory)?;
        if let Some(parent) = directory.parent() {
            durable::sync_directory(parent)?;
        }
        // If the copies differ, the first is newer, because it is written first.
        let tables = read_copies(directory, TABLE, decode_table)?;
        let table = tables.first().cloned().unwrap_or_default();
        let mut votes = Votes {
            first_copies: Copies::new(directory, FIRST),
            first: None,
            table_copies: Copies::new(directory, TABLE),
            table: rows(&table).map(|(group, vote)| (group, vote.to_vec())).collect(),
        };
        // Write the table even if it is empty, so that a missing table always indicates data loss.
        votes.table_copies.is_stale = tables.len() < COPIES.len();
        votes.write()?;
        Ok(votes)
    }

    /// Stages a group's vote for the next [`Votes::write`].
    pub fn set(&mut self, group: u64, vote: &[u8]) -> io::Result<()> {
        if vote.len() > VOTE_LENGTH_MAX {
            let message =
                format!("the vote of group {group} is {} bytes long; the limit is {VOTE_LENGTH_MAX}", vote.len());
            return Err(io::Error::new(io::ErrorKind::InvalidInput, message));
        }
        if group == FIRST_GROUP {
            self.first = Some(vote.to_vec());
            self.first_copies.is_stale = true;
        } else {
            self.table.insert(group, vote.to_vec());
            self.table_copies.is_stale = true;
        }
        Ok(())
    }

    /// Marks a group's vote to be removed by the next call to [`Votes::write`].
    pub fn forget(&mut self, group: u64) {
        if group == FIRST_GROUP {
            self.first = None;
            self.first_copies.is_stale = true;
        } else if self.table.remove(&group).is_some() {
            self.table_copies.is_stale = true;
        }
    }

    /// Returns `true` if there are staged changes to write.
    pub fn is_stale(&self) -> bool {
        self.first_copies.is_stale || self.table_copies.is_stale
    }

    /// Writes the staged changes durably. A crash before this returns may leave the previous votes in place.
    pub fn write(&mut self) -> io::Result<()> {
        if std::mem::take(&mut self.first_copies.is_stale) {
            match &self.first {
                Some(vote) => self.first_copies.write(&encode(vote))?,
                None => self.first_copies.remove()?,
            }
        }
        if std::mem::take(&mut self.table_copies.is_stale) {
            self.table_copies.write(&encode_table(&self.table))?;
        }
        Ok(())
    }
}

impl Copies {
    fn new(directory: &Path, name: &str) -> Copies {
        Copies { paths: COPIES.map(|copy| path(directory, name, copy)), open: None, is_stale: false }
    }

    fn write(&mut self, frame: &[u8]) -> io::Result<()> {
        // Overwrite a file in place only while the other copy is known to be intact.
        if let Some((files, length)) = &self.open
            && *length == frame.len()
        {
            return files.iter().try_for_each(|file| {
                file.write_all_at(frame, 0)?;
                file.sync_data()
            });
        }
        let mut files = Vec::new();
        for path in &self.paths {
            durable::replace_file(path, frame)?;
            files.push(OpenOptions::new().write(true).open(path)?);
        }
        self.open = Some((files, frame.len()));
        Ok(())
    }

    fn remove(&mut self) -> io::Result<()> {
        self.open = None;
        self.paths.iter().try_for_each(|path| durable::remove_file(path))
    }
}

/// Returns the intact backup copies of a group's Raft vote (at most two). The copies can differ if the node crashed
/// after writing only the first.
pub fn read_votes(directory: &Path, group: u64) -> io::Result<Vec<Bytes>> {
    if group == FIRST_GROUP {
        return read_copies(directory, FIRST, decode);
    }
    let tables = read_copies(directory, TABLE, decode_table)?;
    let votes = tables.iter().filter_map(|table| rows(table).find(|(found, _)| *found == group));
    Ok(votes.map(|(_, vote)| Bytes::copy_from_slice(vote)).collect())
}

/// Returns whether at least one copy of the vote table is readable. The table holds the Raft votes of all groups except
/// the system group.
pub fn has_vote_table(directory: &Path) -> io::Result<bool> {
    Ok(!read_copies(directory, TABLE, decode_table)?.is_empty())
}

fn read_copies(directory: &Path, name: &str, decode: fn(&Bytes) -> Option<Bytes>) -> io::Result<Vec<Bytes>> {
    let mut copies = Vec::new();
    for copy in COPIES {
        let path = path(directory, name, copy);
        let Some(frame) = read_optional(&path)? else { continue };
        match decode(&frame) {
            Some(contents) => copies.push(contents),
            None => tracing::warn!(file = %path.display(), "a backup copy of the Raft vote is corrupt"),
        }
    }
    Ok(copies)
}

fn path(directory: &Path, name: &str, copy: &str) -> PathBuf {
    // The copies must differ in more than their file extension. `replace_file` names its temporary file by replacing
    // the extension, so the temporary files would otherwise collide.
    directory.join(format!("{name}-{copy}"))
}

/// Encodes a vote, padded to a fixed length so that overwriting a vote file never changes the file's size.
fn encode(vote: &[u8]) -> Bytes {
    let mut body = BytesMut::with_capacity(1 + VOTE_LENGTH_MAX);
    body.put_u8(vote.len() as u8);
    body.put_slice(vote);
    body.resize(1 + VOTE_LENGTH_MAX, 0);
    SEAL.close(&body)
}

fn decode(frame: &Bytes) -> Option<Bytes> {
    let body = SEAL.open(frame).ok()?;
    let length = usize::from(*body.first()?);
    (length < body.len()).then(|| body.slice(1..=length))
}

/// Encodes each vote as a group ID, a length and the vote's bytes. No group has ID 0, so a reader can treat zero
/// padding as the end of the table.
fn encode_table(table: &BTreeMap<u64, Vec<u8>>) -> Bytes {
    let mut body = BytesMut::with_capacity(TABLE_STEP_BYTES);
    for (group, vote) in table {
        body.put_u64(*group);
        body.put_u8(vote.len() as u8);
        body.put_slice(vote);
    }
    body.resize(body.len().next_multiple_of(TABLE_STEP_BYTES), 0);
    TABLE_SEAL.close(&body)
}

fn decode_table(frame: &Bytes) -> Option<Bytes> {
    TABLE_SEAL.open(frame).ok()
}

/// Iterates over the group IDs and votes in an encoded table.
fn rows(mut table: &[u8]) -> impl Iterator<Item = (u64, &[u8])> {
    std::iter::from_fn(move || {
        let group = table.try_get_u64().ok().filter(|group| *group != 0)?;
        let length = usize::from(table.try_get_u8().ok()?);
        let (vote, rest) = table.split_at_checked(length)?;
        table = rest;
        Some((group, vote))
    })
}

#[cfg(test)]
mod tests {
    use dwell_test_support::decoding::{Bound, cases, decode_within, tampered};
    use proptest::prelude::*;

    use super::*;

    fn keep(votes: &mut Votes, group: u64, vote: &[u8]) {
        votes.set(group, vote).unwrap();
        votes.write().unwrap();
    }

    #[test]
    fn a_vote_survives_the_loss_of_one_copy() {
        for (group, file) in [(1, "1-a"), (7, "groups-a")] {
            let root = tempfile::tempdir().unwrap();
            let directory = root.path().join("votes");
            let mut votes = Votes::open(&directory).unwrap();
            assert!(read_votes(&directory, group).unwrap().is_empty());
            for vote in [&b"first"[..], b"second", b""] {
                keep(&mut votes, group, vote);
                assert_eq!(read_votes(&directory, group).unwrap(), [vote, vote]);
            }
            keep(&mut votes, 2, b"other");
            keep(&mut Votes::open(&directory).unwrap(), group, b"third");
            assert_eq!(read_votes(&directory, group).unwrap(), [&b"third"[..], b"third"]);

            let corrupt = directory.join(file);
            let whole = fs::read(&corrupt).unwrap();
            for position in (0..200).chain(whole.len() - 20..whole.len()) {
                let mut bytes = whole.clone();
                bytes[position] ^= 1;
                fs::write(&corrupt, bytes).unwrap();
                assert_eq!(read_votes(&directory, group).unwrap(), [&b"third"[..]], "byte {position}");
            }
            fs::remove_file(&corrupt).unwrap();
            assert_eq!(read_votes(&directory, group).unwrap(), [&b"third"[..]]);
            keep(&mut Votes::open(&directory).unwrap(), group, b"fourth");
            assert_eq!(read_votes(&directory, 2).unwrap(), [&b"other"[..], b"other"]);
            assert!(votes.set(group, &[0; 201]).is_err());
        }
    }

    #[test]
    fn groups_share_two_vote_files_and_can_be_removed_individually() {
        let root = tempfile::tempdir().unwrap();
        let mut votes = Votes::open(root.path()).unwrap();
        keep(&mut votes, 2, b"alone");
        (1..=1000_u64).for_each(|group| votes.set(group, &group.to_be_bytes()).unwrap());
        votes.write().unwrap();
        [1, 500].into_iter().for_each(|group| votes.forget(group));
        votes.write().unwrap();
        assert_eq!(fs::read_dir(root.path()).unwrap().count(), 2);
        for (group, copies) in [(1, 0), (2, 2), (500, 0), (1000_u64, 2)] {
            assert_eq!(read_votes(root.path(), group).unwrap(), vec![group.to_be_bytes().to_vec(); copies]);
        }
    }

    #[test]
    fn the_table_exists_from_the_first_open_until_both_copies_are_lost() {
        let root = tempfile::tempdir().unwrap();
        assert!(!has_vote_table(root.path()).unwrap());
        Votes::open(root.path()).unwrap();
        for (copy, are_lost) in [("a", false), ("b", true)] {
            fs::write(path(root.path(), TABLE, copy), b"rot").unwrap();
            assert_eq!(has_vote_table(root.path()).unwrap(), !are_lost);
        }
    }

    proptest! {
        #![proptest_config(cases(2000))]

        #[test]
        fn a_tampered_vote_is_rejected_or_fits_its_frame(
            body in tampered(Just(SEAL.open(&encode(b"a vote")).unwrap()), 1),
            sealed in any::<bool>(),
        ) {
            let frame = if sealed { SEAL.close(&body) } else { body };
            if let Some(vote) = decode_within(frame.len(), Bound::times(1), || decode(&frame))? {
                prop_assert!(vote.len() < frame.len());
            }
        }

        #[test]
        fn decoded_votes_never_exceed_the_table_length(table in proptest::collection::vec(0..4_u8, 0..100)) {
            prop_assert!(rows(&table).map(|(_, vote)| 9 + vote.len()).sum::<usize>() <= table.len());
        }
    }
}
