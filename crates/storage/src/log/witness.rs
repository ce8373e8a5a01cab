//! A record of the log's identity and progress, stored outside the log directory.
//!
//! The [mark](super::mark) detects a log that lost its tail, but it is copied and restored together with the log. The
//! witness detects a log directory that was replaced as a whole, by an older copy or by the log of another node.
//!
//! Like the mark, the witness is written after a batch is synced and before it is acknowledged, without a sync of its
//! own. It is exact after a process crash and a lower bound after a power failure.
//!
//! A log that was missing at one start may be put back later, and may hold the only copy of some groups' entries. A
//! second file therefore remembers the log that was replaced, and the groups that have written to its replacement. The
//! original is still complete for all other groups.

use std::collections::BTreeSet;
use std::fs::{self, File, OpenOptions};
use std::io;
use std::os::unix::fs::FileExt;
use std::path::{Path, PathBuf};

use bytes::{Buf, BufMut, Bytes, BytesMut};

use super::LogError;
use super::identity::{STAMP_LENGTH, Stamp};
use crate::durable;
use crate::sealed::Seal;

const SEAL: Seal = Seal { magic: b"DWELLWIT", version: 1 };

/// The contents of the file. It fits in one sector, so a write is not torn.
#[derive(Clone, Copy)]
struct Record {
    /// The log that last stored an entry or a vote.
    acknowledged: Stamp,
    /// The batch in which it did so.
    batch: u64,
    /// The log that was opened last. It differs from `acknowledged` while a replacement for a lost log is still
    /// unused.
    opened: Stamp,
}

/// The log that the current one has replaced.
struct Replaced {
    stamp: Stamp,
    /// The last batch that it acknowledged.
    batch: u64,
    /// The groups that have stored entries since.
    outdated_groups: BTreeSet<u64>,
}

/// The open witness file.
pub(super) struct Witness {
    file: File,
    record: Record,
    replaced_path: PathBuf,
    replaced: Option<Replaced>,
}

impl Witness {
    /// Checks the log with this `stamp`, which ends with `batch`, against the witness at `path`.
    ///
    /// A missing or unreadable witness is recreated. An empty log is always accepted: it claims nothing.
    pub fn open(path: &Path, stamp: Stamp, batch: u64) -> Result<Witness, LogError> {
        let failed = |error| LogError::open(path, error);
        let replaced_path = path.with_extension("replaced");
        let replaced = read(&replaced_path, Replaced::decode).map_err(failed)?;
        let record = read(path, Record::decode).map_err(failed)?;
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
        durable::replace_file(path, &record.encode()).map_err(failed)?;
        let file = OpenOptions::new().write(true).open(path).map_err(failed)?;
        Ok(Witness { file, record, replaced_path, replaced })
    }

    /// Returns the groups that have acknowledged entries which the opened log lacks, because it was put back after a
    /// replacement had been used. They must be erased from it before anything else is written.
    pub fn outdated_groups(&self) -> BTreeSet<u64> {
        let Record { acknowledged, opened, .. } = self.record;
        let returned = self.replaced.as_ref().filter(|replaced| replaced.stamp == opened && opened != acknowledged);
        returned.map(|replaced| replaced.outdated_groups.clone()).unwrap_or_default()
    }

    /// Records that `batch` was synced. It contains a vote, or entries of the groups in `appended`.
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
        self.file.write_all_at(&self.record.encode(), 0)?;
        // The replaced log must not pass for the current one, even after a power failure.
        if is_first { self.file.sync_data() } else { Ok(()) }
    }
}

/// Returns whether the witness at `path` shows that a log has been written to.
pub fn has_witnessed_writes(path: &Path) -> io::Result<bool> {
    Ok(read(path, Record::decode)?.is_some_and(|record| record.batch > 0))
}

fn read<T>(path: &Path, decode: fn(&[u8]) -> Option<T>) -> io::Result<Option<T>> {
    match fs::read(path) {
        Ok(sealed) => Ok(SEAL.open(&sealed.into()).ok().and_then(|body| decode(&body))),
        Err(error) if error.kind() == io::ErrorKind::NotFound => Ok(None),
        Err(error) => Err(error),
    }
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

    #[test]
    fn an_older_or_foreign_log_is_refused() {
        let directory = tempfile::tempdir().unwrap();
        let open = |stamp, batch| Witness::open(&directory.path().join("WITNESS"), stamp, batch);
        open(ORIGINAL, 0).unwrap().advance(7, [1, 2, 3]).unwrap();
        assert_eq!(open(ORIGINAL, 6).err(), Some(LogError::Older { found: 6, acknowledged: 7 }));
        assert_eq!(open(OTHER, 9).err(), Some(LogError::Foreign));
        assert!(open(ORIGINAL, 7).is_ok() && open(ORIGINAL, 8).is_ok());
    }

    #[test]
    fn the_original_log_may_return_for_the_groups_that_did_not_use_its_replacement() {
        let directory = tempfile::tempdir().unwrap();
        let open = |stamp, batch| Witness::open(&directory.path().join("WITNESS"), stamp, batch);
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
