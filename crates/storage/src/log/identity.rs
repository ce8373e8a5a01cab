//! The `IDENTITY` file, which holds the format version and random ID of a Raft log.

use std::fs::{self, File};
use std::io::ErrorKind;
use std::os::unix::fs::MetadataExt as _;
use std::path::Path;

use bytes::Bytes;

use super::error::LogError;
use super::stamp::{Stamp, random_stamp};
use super::sync_marker;
use crate::file::sealed::{Seal, SealError};
use crate::file::{durable, file_names};

const FILE: &str = "IDENTITY";
const SEAL: Seal = Seal { magic: b"dwellLOG" };

/// Returns the ID of the Raft log in `directory`. Generates an ID if the log is new.
pub(super) fn open(directory: &Path) -> Result<Stamp, LogError> {
    match fs::read(directory.join(FILE)) {
        Ok(bytes) => decode(&bytes.into()),
        Err(error) if error.kind() == ErrorKind::NotFound => create(directory),
        Err(error) => Err(LogError::open(directory, error)),
    }
}

/// A detector for deletion of the log while it is in use. Writes to deleted files succeed, but the data is lost when
/// the process exits.
///
/// The check deliberately uses a file that is never written to. Calling `fstat` on an active log file would cause
/// recent Linux kernels to switch that file to fine-grained timestamps, so syncing the log would require extra metadata
/// writes.
pub(super) struct DeletionCheck(File);

impl DeletionCheck {
    pub fn open(directory: &Path) -> Result<DeletionCheck, LogError> {
        File::open(directory.join(FILE)).map(DeletionCheck).map_err(|error| LogError::open(directory, error))
    }

    /// Fails if the log was deleted.
    pub fn check(&self) -> Result<(), LogError> {
        match self.0.metadata().map_err(LogError::failed)?.nlink() {
            0 => Err(LogError::failed("the log directory was deleted while in use")),
            _ => Ok(()),
        }
    }
}

fn create(directory: &Path) -> Result<Stamp, LogError> {
    let names = file_names(directory).map_err(|error| LogError::open(directory, error))?;
    if names.iter().any(|name| name.ends_with(".raftlog")) {
        return Err(LogError::Corrupt(format!("{} has log files but no {FILE}", directory.display())));
    }
    let stamp = random_stamp();
    let write = || -> std::io::Result<()> {
        // Create the sync marker file before the `IDENTITY` file, so that an initialized log always has a sync marker.
        sync_marker::create(directory, &stamp)?;
        durable::replace_file(&directory.join(FILE), &SEAL.close(&stamp))
    };
    write().map_err(|error| LogError::open(directory, error))?;
    Ok(stamp)
}

fn decode(sealed: &Bytes) -> Result<Stamp, LogError> {
    let body = SEAL.open(sealed).map_err(|error| match error {
        SealError::Unsupported(error) => error.into(),
        error => LogError::Corrupt(format!("{FILE}: {error}")),
    })?;
    Stamp::try_from(&body[..]).map_err(|_| LogError::Corrupt(format!("{FILE} has an invalid log ID")))
}

#[cfg(test)]
mod tests {
    use dwell_test_support::decoding::{Bound, cases, decode_within, tampered};
    use proptest::prelude::*;

    use super::*;
    use crate::log::stamp::STAMP_LENGTH;

    #[test]
    fn an_identity_is_persistent_and_unique() {
        let one = tempfile::tempdir().unwrap();
        let other = tempfile::tempdir().unwrap();
        let identity = open(one.path()).unwrap();
        assert_eq!(open(one.path()).unwrap(), identity);
        assert_ne!(open(other.path()).unwrap(), identity);
    }

    #[test]
    fn a_corrupt_identity_is_refused() {
        let directory = tempfile::tempdir().unwrap();
        let bytes = SEAL.close(&open(directory.path()).unwrap());
        for position in 0..bytes.len() {
            let mut corrupt = bytes.to_vec();
            corrupt[position] ^= 1;
            assert!(matches!(decode(&corrupt.into()), Err(LogError::Corrupt(_))), "byte {position}");
            assert!(matches!(decode(&bytes.slice(..position)), Err(LogError::Corrupt(_))), "length {position}");
        }
    }

    #[test]
    fn log_files_without_an_identity_are_refused() {
        let directory = tempfile::tempdir().unwrap();
        fs::write(directory.path().join("0000000000000001.raftlog"), b"").unwrap();
        assert!(matches!(open(directory.path()), Err(LogError::Corrupt(_))));
    }

    proptest! {
        #![proptest_config(cases(2000))]

        #[test]
        fn a_tampered_identity_is_rejected_unless_its_checksum_matches(
            identity in tampered(Just(SEAL.close(&[7; STAMP_LENGTH])), SEAL.magic.len()),
        ) {
            if decode_within(identity.len(), Bound::times(1), || decode(&identity))?.is_ok() {
                let (body, checksum) = identity.split_at(identity.len() - 4);
                prop_assert_eq!(checksum, crc32fast::hash(body).to_be_bytes());
            }
        }
    }
}
