//! A record of the log's identity and progress, stored outside the log directory.
//!
//! The [mark](super::mark) detects a log that lost its tail, but it is copied and restored together with the log. The
//! witness detects a log directory that was replaced as a whole, by an older copy or by the log of another node.
//!
//! Like the mark, the witness is written after a batch is synced and before it is acknowledged, without a sync of its
//! own. It is exact after a process crash and a lower bound after a power failure.

use std::fs::{self, File, OpenOptions};
use std::io;
use std::os::unix::fs::FileExt;
use std::path::Path;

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
    /// unused; until then the original may be put back.
    opened: Stamp,
}

/// The open witness file.
pub(super) struct Witness {
    file: File,
    record: Record,
}

impl Witness {
    /// Checks the log with this `stamp`, which ends with `batch`, against the witness at `path`.
    ///
    /// A missing or unreadable witness is recreated. An empty log is always accepted: it claims nothing.
    pub fn open(path: &Path, stamp: Stamp, batch: u64) -> Result<Witness, LogError> {
        let failed = |error| LogError::open(path, error);
        let record = match read(path).map_err(failed)? {
            None => Record { acknowledged: stamp, batch, opened: stamp },
            Some(record) if record.acknowledged == stamp && batch < record.batch => {
                return Err(LogError::Older { found: batch, acknowledged: record.batch });
            }
            Some(record) if record.acknowledged == stamp || record.opened == stamp || batch == 0 => {
                Record { opened: stamp, ..record }
            }
            Some(_) => return Err(LogError::Foreign),
        };
        durable::replace_file(path, &record.encode()).map_err(failed)?;
        Ok(Witness { file: OpenOptions::new().write(true).open(path).map_err(failed)?, record })
    }

    /// Records that `batch`, which contains an entry or a vote, was synced.
    pub fn advance(&mut self, batch: u64) -> io::Result<()> {
        let Record { acknowledged, opened, .. } = self.record;
        self.record = Record { acknowledged: opened, batch, opened };
        self.file.write_all_at(&self.record.encode(), 0)?;
        // The log that was replaced must be refused from now on, even after a power failure.
        if acknowledged == opened { Ok(()) } else { self.file.sync_data() }
    }
}

/// Returns whether the witness at `path` shows that a log has been written to.
pub fn has_witnessed_writes(path: &Path) -> io::Result<bool> {
    Ok(read(path)?.is_some_and(|record| record.batch > 0))
}

fn read(path: &Path) -> io::Result<Option<Record>> {
    match fs::read(path) {
        Ok(sealed) => Ok(Record::decode(&sealed.into())),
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

    fn decode(sealed: &Bytes) -> Option<Record> {
        let body = SEAL.open(sealed).ok()?;
        let (acknowledged, rest) = body.split_first_chunk()?;
        let (opened, mut rest) = rest.split_first_chunk()?;
        Some(Record { acknowledged: *acknowledged, opened: *opened, batch: rest.try_get_u64().ok()? })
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
        open(ORIGINAL, 0).unwrap().advance(7).unwrap();
        assert_eq!(open(ORIGINAL, 6).err(), Some(LogError::Older { found: 6, acknowledged: 7 }));
        assert_eq!(open(OTHER, 9).err(), Some(LogError::Foreign));
        assert!(open(ORIGINAL, 7).is_ok() && open(ORIGINAL, 8).is_ok());
    }

    #[test]
    fn the_original_log_may_return_until_its_replacement_acknowledges_a_write() {
        let directory = tempfile::tempdir().unwrap();
        let open = |stamp, batch| Witness::open(&directory.path().join("WITNESS"), stamp, batch);
        open(ORIGINAL, 0).unwrap().advance(7).unwrap();
        assert!(open(OTHER, 0).is_ok() && open(OTHER, 1).is_ok() && open(ORIGINAL, 7).is_ok());
        open(OTHER, 0).unwrap().advance(1).unwrap();
        assert_eq!(open(ORIGINAL, 7).err(), Some(LogError::Foreign));
    }
}
