//! The pointer file, which identifies the current database in a state directory.
//!
//! Installing a snapshot creates a new database with the next generation number, alongside the current database. The
//! pointer file is then replaced atomically, so a crash leaves either the complete old database or the complete new one
//! in use.

use std::path::{Path, PathBuf};

use super::error::StateError;
use crate::file::sealed::{Seal, SealError};
use crate::file::{IoResultExt, durable, file_names, read_optional};

const SEAL: Seal = Seal { magic: b"DWELLSTA" };
const FILE: &str = "CURRENT";
const GENERATION_PREFIX: &str = "db-";

/// Returns the path of the pointer file in a state directory.
pub(super) fn path(directory: &Path) -> PathBuf {
    directory.join(FILE)
}

/// Returns the directory of the database with the given generation number.
pub(super) fn database_path(directory: &Path, generation: u64) -> PathBuf {
    directory.join(format!("{GENERATION_PREFIX}{generation}"))
}

/// Returns the generation number of the current database, or `None` if there is no pointer file.
pub(super) fn read(directory: &Path) -> Result<Option<u64>, StateError> {
    let path = path(directory);
    let Some(sealed) = read_optional(&path).at(&path)? else { return Ok(None) };
    let body = SEAL.open(&sealed).map_err(|source| StateError::Pointer { path: path.clone(), source })?;
    match <[u8; 8]>::try_from(&body[..]) {
        Ok(generation) => Ok(Some(u64::from_be_bytes(generation))),
        Err(_) => Err(StateError::Pointer { path, source: SealError::TooShort { length: sealed.len() } }),
    }
}

/// Durably updates the pointer file to select the database with the given generation number.
pub(super) fn write(directory: &Path, generation: u64) -> Result<(), StateError> {
    let path = path(directory);
    Ok(durable::replace_file(&path, &SEAL.close(&generation.to_be_bytes())).at(&path)?)
}

/// Returns the generation numbers of all databases in `directory`.
pub(super) fn generations(directory: &Path) -> Result<Vec<u64>, StateError> {
    let names = file_names(directory).at(directory)?;
    Ok(names.iter().filter_map(|name| name.strip_prefix(GENERATION_PREFIX)?.parse().ok()).collect())
}

#[cfg(test)]
mod tests {
    use std::fs;

    use super::*;

    #[test]
    fn the_pointer_holds_the_last_generation() {
        let directory = tempfile::tempdir().unwrap();
        assert_eq!(read(directory.path()).unwrap(), None);
        for generation in [1, 2, u64::MAX] {
            write(directory.path(), generation).unwrap();
            assert_eq!(read(directory.path()).unwrap(), Some(generation));
        }
    }

    #[test]
    fn a_corrupt_pointer_is_refused() {
        let directory = tempfile::tempdir().unwrap();
        write(directory.path(), 7).unwrap();
        let path = path(directory.path());
        let mut bytes = fs::read(&path).unwrap();
        bytes[14] ^= 1;
        fs::write(&path, bytes).unwrap();
        assert!(matches!(read(directory.path()), Err(StateError::Pointer { source: SealError::Checksum { .. }, .. })));
    }

    #[test]
    fn generations_are_found_among_other_files() {
        let directory = tempfile::tempdir().unwrap();
        for name in ["db-3", "db-12", "db-x", "snapshots"] {
            fs::create_dir(directory.path().join(name)).unwrap();
        }
        let mut found = generations(directory.path()).unwrap();
        found.sort_unstable();
        assert_eq!(found, [3, 12]);
    }
}
