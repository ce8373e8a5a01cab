//! The sync marker: a file named `DURABLE` that stores the sequence number of the Raft log's last synced write batch.
//!
//! A crash can tear the last write, which is safe to discard because it was never acknowledged. However, a flipped bit
//! in the last synced batch, or a truncated or missing last file, looks exactly the same, and discarding it would lose
//! acknowledged writes.
//!
//! To distinguish these cases, every batch contains a sequence number. That number is written to this file after the
//! batch is synced and before the batch is acknowledged. A log that ends with a lower number has lost synced data.
//!
//! The file itself is not synced. It is exact after a process crash. After a power failure it may lag behind, which
//! only means that fewer batches are checked. It is never ahead of the log, because it is written after the sync.
//! Writes alternate between two slots, so a torn write leaves the previous value intact.

use std::fs::{self, File, OpenOptions};
use std::io;
use std::os::unix::fs::FileExt;
use std::path::Path;

use bytes::{BufMut, Bytes, BytesMut};

use super::error::LogError;
use super::stamp::{STAMP_LENGTH, Stamp};
use crate::file::durable;
use crate::file::sealed::Seal;

const FILE: &str = "DURABLE";
const SEAL: Seal = Seal { magic: b"DWELLDUR" };
const BODY_LENGTH: usize = STAMP_LENGTH + 8;
const FRAME_LENGTH: usize = 8 + 4 + BODY_LENGTH + 4;
const SLOTS: u64 = 2;
/// The distance between the two slots in the sync marker file, in bytes. This spacing puts each slot in a separate
/// page.
const SLOT_LENGTH: u64 = 4096;

/// A handle to the `DURABLE` file, which records the Raft log's last synced write batch.
pub(super) struct SyncMarker {
    file: File,
    stamp: Stamp,
    batch: u64,
}

impl SyncMarker {
    /// Opens the sync marker file in `directory`. `stamp` is the ID of the log that the file must belong to.
    pub fn open(directory: &Path, stamp: &Stamp) -> Result<SyncMarker, LogError> {
        let path = directory.join(FILE);
        let corrupt = |what: &str| LogError::Corrupt(format!("{} {what}", path.display()));
        let failed = |error: io::Error| LogError::open(directory, error);
        let bytes = match fs::read(&path) {
            Ok(bytes) => bytes,
            Err(error) if error.kind() != io::ErrorKind::NotFound => return Err(failed(error)),
            Err(_) => return Err(corrupt("is missing")),
        };
        let slots = (0..SLOTS).filter_map(|slot| {
            let from = (slot * SLOT_LENGTH) as usize;
            decode(bytes.get(from..from + FRAME_LENGTH)?, stamp)
        });
        let batch = slots.max().ok_or_else(|| corrupt("is unreadable"))?;
        let file = OpenOptions::new().write(true).open(&path).map_err(failed)?;
        Ok(SyncMarker { file, stamp: *stamp, batch })
    }

    /// Returns the sequence number of the last write batch known to be synced.
    pub fn batch(&self) -> u64 {
        self.batch
    }

    /// Records that `batch` has been synced.
    pub fn advance(&mut self, batch: u64) -> io::Result<()> {
        self.file.write_all_at(&encode(&self.stamp, batch), batch % SLOTS * SLOT_LENGTH)?;
        self.batch = batch;
        Ok(())
    }

    /// Raises the in-memory batch number to at least `batch`. This is needed because the log may contain newer batches
    /// than the marker file records.
    pub fn resume(&mut self, batch: u64) {
        self.batch = self.batch.max(batch);
    }
}

/// Durably creates the sync marker for an empty log.
pub(super) fn create(directory: &Path, stamp: &Stamp) -> io::Result<()> {
    let mut contents = vec![0; (SLOTS * SLOT_LENGTH) as usize];
    contents[..FRAME_LENGTH].copy_from_slice(&encode(stamp, 0));
    durable::replace_file(&directory.join(FILE), &contents)
}

fn encode(stamp: &Stamp, batch: u64) -> Bytes {
    let mut body = BytesMut::with_capacity(BODY_LENGTH);
    body.put_slice(stamp);
    body.put_u64(batch);
    SEAL.close(&body)
}

fn decode(frame: &[u8], stamp: &Stamp) -> Option<u64> {
    let body = SEAL.open(&Bytes::copy_from_slice(frame)).ok()?;
    let batch = body.strip_prefix(stamp)?;
    Some(u64::from_be_bytes(batch.try_into().ok()?))
}

#[cfg(test)]
mod tests {
    use dwell_test_support::decoding::{Bound, cases, decode_within, tampered};
    use proptest::prelude::*;

    use super::*;

    const STAMP: Stamp = [7; STAMP_LENGTH];

    fn open(directory: &Path) -> Result<SyncMarker, LogError> {
        SyncMarker::open(directory, &STAMP)
    }

    #[test]
    fn the_marker_holds_the_last_synced_batch() {
        let directory = tempfile::tempdir().unwrap();
        create(directory.path(), &STAMP).unwrap();
        for batch in 1..6 {
            open(directory.path()).unwrap().advance(batch).unwrap();
            assert_eq!(open(directory.path()).unwrap().batch(), batch);
        }
    }

    #[test]
    fn a_torn_write_preserves_the_previous_marker() {
        let directory = tempfile::tempdir().unwrap();
        create(directory.path(), &STAMP).unwrap();
        let mut marker = open(directory.path()).unwrap();
        (1..5).for_each(|batch| marker.advance(batch).unwrap());
        let path = directory.path().join(FILE);
        let mut bytes = fs::read(&path).unwrap();
        bytes[20] ^= 1;
        fs::write(&path, &bytes).unwrap();
        assert_eq!(open(directory.path()).unwrap().batch(), 3);
        bytes[SLOT_LENGTH as usize + 20] ^= 1;
        fs::write(&path, &bytes).unwrap();
        assert!(matches!(open(directory.path()), Err(LogError::Corrupt(_))));
    }

    #[test]
    fn a_missing_or_foreign_marker_is_rejected() {
        let directory = tempfile::tempdir().unwrap();
        assert!(matches!(open(directory.path()), Err(LogError::Corrupt(_))));
        create(directory.path(), &STAMP).unwrap();
        let other = SyncMarker::open(directory.path(), &[8; STAMP_LENGTH]);
        assert!(matches!(other, Err(LogError::Corrupt(_))));
    }

    proptest! {
        #![proptest_config(cases(2000))]

        #[test]
        fn a_tampered_marker_is_rejected_or_round_trips(
            body in tampered(Just(SEAL.open(&encode(&STAMP, 9)).unwrap()), STAMP_LENGTH),
            sealed in any::<bool>(),
        ) {
            let frame = if sealed { SEAL.close(&body) } else { body };
            if let Some(batch) = decode_within(frame.len(), Bound::times(1), || decode(&frame, &STAMP))? {
                prop_assert_eq!(encode(&STAMP, batch), frame);
            }
        }
    }
}
