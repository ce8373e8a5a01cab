//! The groups' votes, kept besides in the log: a node whose log is damaged must not vote twice in a term.
//!
//! Two files, written one after the other, each synced, before a vote goes into the log. So when somebody is answered
//! for a vote, both hold it, and one may be damaged.
//!
//! The first group has two files of its own, where every version looks for them. All others share two, with a table of
//! their votes: however many vote at once, that costs two syncs.

use std::collections::BTreeMap;
use std::fs::{self, File, OpenOptions};
use std::io;
use std::os::unix::fs::FileExt;
use std::path::{Path, PathBuf};

use bytes::{Buf, BufMut, Bytes, BytesMut};

use crate::durable;
use crate::sealed::Seal;

const SEAL: Seal = Seal { magic: b"DWELLVOT", version: 1 };
const TABLE_SEAL: Seal = Seal { magic: b"DWELLVTS", version: 1 };
const FIRST_GROUP: u64 = 1;
/// What the names of the first group's files begin with.
const FIRST: &str = "1";
/// What the names of the table's files begin with.
const TABLE: &str = "groups";
const COPIES: [&str; 2] = ["a", "b"];
/// Of a vote, as its owner encodes it.
const VOTE_LENGTH_MAX: usize = 200;
/// A table is filled up to a multiple of this, so that its files seldom change their length.
const TABLE_STEP_BYTES: usize = 4000;

/// The writer of the vote files.
pub(super) struct Votes {
    first_copies: Copies,
    first: Option<Vec<u8>>,
    table_copies: Copies,
    table: BTreeMap<u64, Vec<u8>>,
}

/// Two files with the same contents.
struct Copies {
    paths: [PathBuf; 2],
    /// With their length, once this process has written them.
    open: Option<(Vec<File>, usize)>,
    /// They lack a change.
    is_stale: bool,
}

impl Votes {
    /// Keeps the votes in `directory`.
    pub fn open(directory: &Path) -> io::Result<Votes> {
        fs::create_dir_all(directory)?;
        if let Some(parent) = directory.parent() {
            durable::sync_directory(parent)?;
        }
        // Where the copies differ, the first is the newer.
        let tables = read_copies(directory, TABLE, decode_table)?;
        let table = tables.first().cloned().unwrap_or_default();
        let mut votes = Votes {
            first_copies: Copies::new(directory, FIRST),
            first: None,
            table_copies: Copies::new(directory, TABLE),
            table: rows(&table).map(|(group, vote)| (group, vote.to_vec())).collect(),
        };
        // The table is written even if it is empty, so that its absence shows that it was lost.
        votes.table_copies.is_stale = tables.len() < COPIES.len();
        votes.write()?;
        Ok(votes)
    }

    /// Notes a group's vote, for [`Votes::write`].
    pub fn set(&mut self, group: u64, vote: &[u8]) -> io::Result<()> {
        if vote.len() > VOTE_LENGTH_MAX {
            let message =
                format!("the vote of group {group} has {} bytes, at most {VOTE_LENGTH_MAX} are kept", vote.len());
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

    /// Notes that a group's vote is to go, for [`Votes::write`].
    pub fn forget(&mut self, group: u64) {
        if group == FIRST_GROUP {
            self.first = None;
            self.first_copies.is_stale = true;
        } else if self.table.remove(&group).is_some() {
            self.table_copies.is_stale = true;
        }
    }

    /// True if something was noted that is not kept yet.
    pub fn is_stale(&self) -> bool {
        self.first_copies.is_stale || self.table_copies.is_stale
    }

    /// Keeps what was noted, durably. The older votes are there until this returns.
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
        // Written over only while the other is known to be whole.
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

/// The readable copies of a group's vote: none, one, or two, which differ if a crash came between their writes.
pub fn read_votes(directory: &Path, group: u64) -> io::Result<Vec<Bytes>> {
    if group == FIRST_GROUP {
        return read_copies(directory, FIRST, decode);
    }
    let tables = read_copies(directory, TABLE, decode_table)?;
    let votes = tables.iter().filter_map(|table| rows(table).find(|(found, _)| *found == group));
    Ok(votes.map(|(_, vote)| Bytes::copy_from_slice(vote)).collect())
}

/// Returns whether a copy of the table, which holds the votes of all groups but the first, is readable.
pub fn has_vote_table(directory: &Path) -> io::Result<bool> {
    Ok(!read_copies(directory, TABLE, decode_table)?.is_empty())
}

fn read_copies(directory: &Path, name: &str, decode: fn(&Bytes) -> Option<Bytes>) -> io::Result<Vec<Bytes>> {
    let mut copies = Vec::new();
    for copy in COPIES {
        let path = path(directory, name, copy);
        match fs::read(&path) {
            Ok(frame) => match decode(&Bytes::from(frame)) {
                Some(contents) => copies.push(contents),
                None => tracing::warn!(file = %path.display(), "a copy of the vote is damaged"),
            },
            Err(error) if error.kind() == io::ErrorKind::NotFound => {}
            Err(error) => return Err(error),
        }
    }
    Ok(copies)
}

fn path(directory: &Path, name: &str, copy: &str) -> PathBuf {
    // No extension: a file is replaced by way of one with the same name and another extension.
    directory.join(format!("{name}-{copy}"))
}

/// Always of the same length, so that a file that is written over keeps its length.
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

/// Rows of group, length and vote, and then zeros: there is no group 0.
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

/// The groups of a table, with their votes.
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
    use dwell_hostile_bytes::{Bound, cases, decode_within, tampered};
    use proptest::prelude::*;

    use super::*;

    fn keep(votes: &mut Votes, group: u64, vote: &[u8]) {
        votes.set(group, vote).unwrap();
        votes.write().unwrap();
    }

    #[test]
    fn a_vote_is_in_both_copies_and_one_may_be_lost() {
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

            let damaged = directory.join(file);
            let whole = fs::read(&damaged).unwrap();
            for position in (0..200).chain(whole.len() - 20..whole.len()) {
                let mut bytes = whole.clone();
                bytes[position] ^= 1;
                fs::write(&damaged, bytes).unwrap();
                assert_eq!(read_votes(&directory, group).unwrap(), [&b"third"[..]], "byte {position}");
            }
            fs::remove_file(&damaged).unwrap();
            assert_eq!(read_votes(&directory, group).unwrap(), [&b"third"[..]]);
            keep(&mut Votes::open(&directory).unwrap(), group, b"fourth");
            assert_eq!(read_votes(&directory, 2).unwrap(), [&b"other"[..], b"other"]);
            assert!(votes.set(group, &[0; 201]).is_err());
        }
    }

    #[test]
    fn a_thousand_groups_share_two_files_and_one_that_is_forgotten_leaves_the_others() {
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
        fn a_tampered_vote_is_none_or_fits_its_frame(
            body in tampered(Just(SEAL.open(&encode(b"a vote")).unwrap()), 1),
            sealed in any::<bool>(),
        ) {
            let frame = if sealed { SEAL.close(&body) } else { body };
            if let Some(vote) = decode_within(frame.len(), Bound::times(1), || decode(&frame))? {
                prop_assert!(vote.len() < frame.len());
            }
        }

        #[test]
        fn the_votes_of_any_table_fit_into_it(table in proptest::collection::vec(0..4_u8, 0..100)) {
            prop_assert!(rows(&table).map(|(_, vote)| 9 + vote.len()).sum::<usize>() <= table.len());
        }
    }
}
