//! Witness files, which record the Raft log's ID and last acknowledged write batch outside the log directory.
//!
//! The [sync marker](super::sync_marker) detects a log that lost its last writes, but the marker is copied and restored
//! together with the log. The witness files detect that the whole log directory was replaced by an older copy or by
//! another node's log.
//!
//! Like the sync marker, the witness files are written after a batch is synced and before the batch is acknowledged.
//! They are not synced themselves, so the batch number is exact after a process crash and a lower bound after a power
//! failure.
//!
//! There are two witness files. If one is lost or is rolled back along with the log, the other still reveals that the
//! log is outdated.
//!
//! If the log is missing at startup, the node creates a new one. The original log may be put back later, and may hold
//! the only copy of some groups' entries. To allow for this, a separate file records the original log's ID and lists
//! the groups that have written to the new log. For all other groups, the original log is still up to date.

use std::collections::BTreeSet;
use std::fs::{self, File, OpenOptions};
use std::io;
use std::os::unix::fs::FileExt;
use std::path::{Path, PathBuf};

use bytes::{Buf, BufMut, Bytes, BytesMut};

use super::error::LogError;
use super::stamp::{STAMP_LENGTH, Stamp};
use crate::file::sealed::Seal;
use crate::file::{durable, read_optional};

const SEAL: Seal = Seal { magic: b"DWELLWIT" };

/// The contents of a witness file. The record fits in one sector, so a write cannot be torn.
#[derive(Clone, Copy)]
struct Record {
    /// The ID of the Raft log that most recently stored an entry or a vote.
    acknowledged: Stamp,
    /// The sequence number of the last write batch that contained a log entry or a vote.
    batch: u64,
    /// The ID of the most recently opened Raft log. It differs from `acknowledged` if a lost log was replaced and the
    /// new log has not been written to yet.
    opened: Stamp,
}

/// Information about the node's previous Raft log, which the current log replaced.
struct Replaced {
    stamp: Stamp,
    /// The sequence number of the last acknowledged write batch in the replaced log.
    batch: u64,
    /// The groups that have stored entries since the log was replaced.
    outdated_groups: BTreeSet<u64>,
}

/// A handle to the witness files, which record the Raft log's ID and last acknowledged write batch.
pub(super) struct Witness {
    files: Vec<File>,
    record: Record,
    replaced_path: PathBuf,
    replaced: Option<Replaced>,
}

impl Witness {
    /// Opens the witness files at `paths`, and checks that the Raft log belongs to this node and is up to date. `stamp`
    /// is the log's ID, and `batch` is the sequence number of its last write batch.
    ///
    /// A missing or unreadable witness file is recreated. A new, empty log is always accepted, because it holds no
    /// outdated data.
    pub fn open(paths: &[PathBuf; 2], stamp: Stamp, batch: u64) -> Result<Witness, LogError> {
        let [path, _] = paths;
        let failed = |error| LogError::open(path, error);
        let replaced_path = path.with_extension("replaced");
        let replaced = read(&replaced_path, Replaced::decode).map_err(failed)?;
        let record = read_record(paths, replaced.as_ref()).map_err(failed)?;
        let record = record.unwrap_or(Record { acknowledged: stamp, batch, opened: stamp });
        let acknowledged = match &replaced {
            _ if record.acknowledged == stamp => record.batch,
            Some(replaced) if replaced.stamp == stamp => replaced.batch,
            _ if record.opened == stamp || batch == 0 => 0,
            _ => return Err(LogError::Foreign),
        };
        if batch < acknowledged {
            return Err(LogError::Older { found: batch, acknowledged });
        }
        let record = Record { opened: stamp, ..record };
        let create = |path: &PathBuf| {
            path.parent().map_or(Ok(()), fs::create_dir_all)?;
            durable::replace_file(path, &record.encode())?;
            OpenOptions::new().write(true).open(path)
        };
        let files = paths.iter().map(create).collect::<io::Result<_>>().map_err(failed)?;
        Ok(Witness { files, record, replaced_path, replaced })
    }

    /// Returns the Raft groups whose acknowledged entries are missing from the current log. This happens if the log
    /// went missing, the groups wrote to a replacement log, and the original log was then restored. The caller must
    /// erase these groups before writing anything else.
    pub fn outdated_groups(&self) -> BTreeSet<u64> {
        let Record { acknowledged, opened, .. } = self.record;
        let returned = self.replaced.as_ref().filter(|replaced| replaced.stamp == opened && opened != acknowledged);
        returned.map(|replaced| replaced.outdated_groups.clone()).unwrap_or_default()
    }

    /// Records that a write batch containing a vote or log entries has been synced. `batch` is its sequence number, and
    /// `appended` lists the Raft groups that have entries in it.
    pub fn advance(&mut self, batch: u64, appended: impl IntoIterator<Item = u64>) -> io::Result<()> {
        let before = self.record;
        let is_first = before.acknowledged != before.opened;
        if is_first {
            let outdated_groups = BTreeSet::new();
            self.replaced = Some(Replaced { stamp: before.acknowledged, batch: before.batch, outdated_groups });
        }
        if let Some(replaced) = &mut self.replaced {
            let known = replaced.outdated_groups.len();
            replaced.outdated_groups.extend(appended);
            if is_first || replaced.outdated_groups.len() > known {
                durable::replace_file(&self.replaced_path, &replaced.encode())?;
            }
        }
        self.record = Record { acknowledged: before.opened, batch, ..before };
        let encoded = self.record.encode();
        self.files.iter().try_for_each(|file| {
            file.write_all_at(&encoded, 0)?;
            // Sync the witness file on the first write to a replacement log. Otherwise, the old log could be mistaken
            // for the current log after a power failure.
            if is_first { file.sync_data() } else { Ok(()) }
        })
    }
}

/// Returns whether this node has ever written to a Raft log, according to the witness files at `paths`.
pub fn has_witnessed_writes(paths: &[PathBuf; 2]) -> io::Result<bool> {
    Ok(read_record(paths, None)?.is_some_and(|record| record.batch > 0))
}

/// Reads both witness files and returns the newer record. If they have different log IDs, the first file takes
/// precedence unless it refers to the `replaced` log.
fn read_record([first, second]: &[PathBuf; 2], replaced: Option<&Replaced>) -> io::Result<Option<Record>> {
    let is_older = |first: Record, second: Record| match first.acknowledged == second.acknowledged {
        true => first.batch < second.batch,
        false => replaced.is_some_and(|replaced| replaced.stamp == first.acknowledged),
    };
    Ok(match (read(first, Record::decode)?, read(second, Record::decode)?) {
        (Some(first), Some(second)) if is_older(first, second) => Some(second),
        (first, second) => first.or(second),
    })
}

fn read<T>(path: &Path, decode: fn(&[u8]) -> Option<T>) -> io::Result<Option<T>> {
    Ok(read_optional(path)?.and_then(|sealed| decode(&SEAL.open(&sealed).ok()?)))
}

impl Record {
    fn encode(&self) -> Bytes {
        let mut body = BytesMut::with_capacity(2 * STAMP_LENGTH + 8);
        body.put_slice(&self.acknowledged);
        body.put_slice(&self.opened);
        body.put_u64(self.batch);
        SEAL.close(&body)
    }

    fn decode(body: &[u8]) -> Option<Record> {
        let (acknowledged, rest) = body.split_first_chunk()?;
        let (opened, mut rest) = rest.split_first_chunk()?;
        Some(Record { acknowledged: *acknowledged, opened: *opened, batch: rest.try_get_u64().ok()? })
    }
}

impl Replaced {
    fn encode(&self) -> Bytes {
        let mut body = BytesMut::from(&self.stamp[..]);
        body.put_u64(self.batch);
        self.outdated_groups.iter().for_each(|group| body.put_u64(*group));
        SEAL.close(&body)
    }

    fn decode(body: &[u8]) -> Option<Replaced> {
        let (stamp, mut rest) = body.split_first_chunk()?;
        let mut numbers = std::iter::from_fn(|| rest.try_get_u64().ok());
        Some(Replaced { stamp: *stamp, batch: numbers.next()?, outdated_groups: numbers.collect() })
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const ORIGINAL: Stamp = [1; STAMP_LENGTH];
    const OTHER: Stamp = [2; STAMP_LENGTH];

    fn paths(directory: &Path) -> [PathBuf; 2] {
        ["WITNESS", "votes/WITNESS"].map(|name| directory.join(name))
    }

    #[test]
    fn a_replaced_log_is_outdated_even_if_one_copy_is_restored_with_it() {
        for copy in 0..2 {
            let directory = tempfile::tempdir().unwrap();
            let paths = paths(directory.path());
            Witness::open(&paths, ORIGINAL, 7).unwrap();
            let older = fs::read(&paths[copy]).unwrap();
            Witness::open(&paths, OTHER, 0).unwrap().advance(1, [3]).unwrap();
            fs::write(&paths[copy], older).unwrap();
            assert_eq!(Witness::open(&paths, ORIGINAL, 7).unwrap().outdated_groups(), [3].into());
        }
    }

    #[test]
    fn an_older_log_is_refused_if_either_copy_is_missing_empty_or_older() {
        let faults: [fn(&Path, &[u8]) -> _; 3] =
            [|path, _| fs::remove_file(path), |path, _| fs::write(path, ""), |path, older| fs::write(path, older)];
        for (copy, fault) in (0..2).flat_map(|copy| faults.map(|fault| (copy, fault))) {
            let directory = tempfile::tempdir().unwrap();
            let paths = paths(directory.path());
            let mut witness = Witness::open(&paths, ORIGINAL, 6).unwrap();
            let older = fs::read(&paths[copy]).unwrap();
            witness.advance(7, [1]).unwrap();
            fault(&paths[copy], &older).unwrap();
            assert_eq!(Witness::open(&paths, ORIGINAL, 6).err(), Some(LogError::Older { found: 6, acknowledged: 7 }));
            assert!(Witness::open(&paths, ORIGINAL, 7).is_ok());
            assert_eq!(fs::read(&paths[0]).unwrap(), fs::read(&paths[1]).unwrap());
        }
    }

    #[test]
    fn an_older_or_foreign_log_is_refused() {
        let directory = tempfile::tempdir().unwrap();
        let open = |stamp, batch| Witness::open(&paths(directory.path()), stamp, batch);
        open(ORIGINAL, 0).unwrap().advance(7, [1, 2, 3]).unwrap();
        assert_eq!(open(ORIGINAL, 6).err(), Some(LogError::Older { found: 6, acknowledged: 7 }));
        assert_eq!(open(OTHER, 9).err(), Some(LogError::Foreign));
        assert!(open(ORIGINAL, 7).is_ok() && open(ORIGINAL, 8).is_ok());
    }

    #[test]
    fn the_original_log_may_return_for_the_groups_that_did_not_use_its_replacement() {
        let directory = tempfile::tempdir().unwrap();
        let open = |stamp, batch| Witness::open(&paths(directory.path()), stamp, batch);
        open(ORIGINAL, 0).unwrap().advance(7, [1, 2, 3]).unwrap();
        assert!(open(OTHER, 0).is_ok() && open(OTHER, 1).is_ok() && open(ORIGINAL, 7).is_ok());
        assert!(open(ORIGINAL, 7).unwrap().outdated_groups().is_empty());
        open(OTHER, 0).unwrap().advance(1, [1]).unwrap();
        open(OTHER, 1).unwrap().advance(2, [3]).unwrap();
        assert!(matches!(open(ORIGINAL, 6), Err(LogError::Older { .. })));
        for _ in 0..2 {
            assert_eq!(open(ORIGINAL, 7).unwrap().outdated_groups(), [1, 3].into());
        }
        open(ORIGINAL, 7).unwrap().advance(8, [1]).unwrap();
        assert!(open(ORIGINAL, 8).unwrap().outdated_groups().is_empty());
    }
}
