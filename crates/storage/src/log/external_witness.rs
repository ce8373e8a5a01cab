//! A file outside the data volume that reveals a rollback of the entire data directory, which also rolls back the
//! [witness files](super::witness) inside it.
//!
//! # Correctness
//!
//! The file names a log and a batch that the log has synced. A log's batch numbers never decrease, so the same log with
//! a lower number has lost synced writes. Nothing else is evidence: a file that is missing, unreadable, outdated or
//! about another log, as after a restore, never stops a node. Neither does a failure to write it.
//!
//! The file is not synced, so it is exact after a process crash and a lower bound after a power failure.

use std::fs::{self, File, OpenOptions};
use std::io;
use std::os::unix::fs::{FileExt, OpenOptionsExt};
use std::path::{Path, PathBuf};

use bytes::Bytes;

use super::error::LogError;
use super::stamp::Stamp;
use crate::file::sealed::Seal;

const SEAL: Seal = Seal { magic: b"DWELLEXT" };

/// A handle to the file that records the log's last acknowledged batch outside the data volume.
pub(super) struct ExternalWitness {
    path: PathBuf,
    stamp: Stamp,
    /// Opened by the first write, so that a start without the data volume leaves the record alone.
    file: Option<File>,
    has_warned: bool,
}

impl ExternalWitness {
    /// Checks that the log with the ID `stamp`, which ends with `batch`, has not been rolled back.
    pub fn open(path: &Path, stamp: Stamp, batch: u64) -> Result<ExternalWitness, LogError> {
        match read(path, &stamp) {
            Some(acknowledged) if batch < acknowledged => {
                Err(LogError::RolledBack { found: batch, acknowledged, witness: path.to_owned() })
            }
            _ => Ok(ExternalWitness { path: path.to_owned(), stamp, file: None, has_warned: false }),
        }
    }

    /// Records that `batch` has been synced.
    pub fn advance(&mut self, batch: u64) {
        if let Err(error) = self.write(batch)
            && !std::mem::replace(&mut self.has_warned, true)
        {
            let file = self.path.display();
            tracing::warn!(%error, %file, "failed to write the witness; a rollback of `data_dir` may go unnoticed");
        }
    }

    fn write(&mut self, batch: u64) -> io::Result<()> {
        let record = SEAL.close(&[&self.stamp[..], &batch.to_be_bytes()[..]].concat());
        if let Some(file) = &self.file {
            return file.write_all_at(&record, 0);
        }
        // The log ID is secret. Truncating first would lose the previous record in a crash.
        let file = OpenOptions::new().write(true).create(true).truncate(false).mode(0o600).open(&self.path)?;
        file.set_len(record.len() as u64)?;
        self.file.insert(file).write_all_at(&record, 0)
    }
}

fn read(path: &Path, stamp: &Stamp) -> Option<u64> {
    let body = SEAL.open(&Bytes::from(fs::read(path).ok()?)).ok()?;
    Some(u64::from_be_bytes(body.strip_prefix(stamp)?.try_into().ok()?))
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::log::stamp::STAMP_LENGTH;

    #[test]
    fn only_an_older_copy_of_the_same_log_is_refused() {
        let directory = tempfile::tempdir().unwrap();
        let path = directory.path().join("volume/witness");
        let open = |log, batch| ExternalWitness::open(&path, [log; STAMP_LENGTH], batch);
        // Neither an unwritable file nor an invalid one is an error.
        open(1, 0).unwrap().advance(1);
        fs::create_dir(directory.path().join("volume")).unwrap();
        fs::write(&path, [0; 100]).unwrap();
        let mut witness = open(1, 1).unwrap();
        witness.advance(6);
        witness.advance(7);
        assert!(open(1, 7).is_ok() && open(1, 8).is_ok() && open(2, 0).is_ok());
        assert!(matches!(open(1, 6), Err(LogError::RolledBack { found: 6, acknowledged: 7, .. })));
    }
}
