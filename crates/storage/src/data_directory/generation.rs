//! The `GENERATION` file, a durable counter that tells a data directory from its older copies.

use std::fs::{File, OpenOptions};
use std::io::{self, Read as _};
use std::os::unix::fs::FileExt as _;
use std::path::Path;

use bytes::{Buf as _, Bytes};
use parking_lot::Mutex;

use crate::file::durable;
use crate::file::sealed::Seal;

const FILE: &str = "GENERATION";
const SEAL: Seal = Seal { magic: b"DWELLGEN" };

/// An exclusive handle to the counter. For one ID, no crash makes it fall below a value that it has returned.
pub struct Generation {
    file: File,
    id: u64,
    initial: u64,
    current: Mutex<u64>,
}

impl Generation {
    /// Opens and locks the counter. If the file is missing or invalid, counts from zero under `new_id`, which must be
    /// unique.
    ///
    /// # Errors
    /// Fails with [`io::ErrorKind::WouldBlock`] if the counter is in use, or with another I/O error.
    pub fn open(directory: &Path, new_id: u64) -> io::Result<Generation> {
        let mut file =
            OpenOptions::new().read(true).write(true).create(true).truncate(false).open(directory.join(FILE))?;
        file.try_lock()?;
        let mut contents = Vec::new();
        file.read_to_end(&mut contents)?;
        let (id, initial) = decode(&contents.into()).unwrap_or((new_id, 0));
        let generation = Generation { file, id, initial, current: Mutex::new(initial) };
        generation.write(initial)?;
        durable::sync_directory(directory)?;
        Ok(generation)
    }

    /// Returns the ID that the directory shares with its copies.
    pub fn id(&self) -> u64 {
        self.id
    }

    /// Returns the value that the counter had when it was opened.
    pub fn initial(&self) -> u64 {
        self.initial
    }

    /// Increments the counter durably, and returns the new value.
    pub fn advance(&self) -> io::Result<u64> {
        let mut current = self.current.lock();
        *current += 1;
        self.write(*current)?;
        Ok(*current)
    }

    /// Writes in place, which keeps the lock and needs no free space. The record fits in one sector.
    fn write(&self, value: u64) -> io::Result<()> {
        let record = SEAL.close(&[self.id.to_be_bytes(), value.to_be_bytes()].concat());
        self.file.write_all_at(&record, 0)?;
        self.file.set_len(record.len() as u64)?;
        self.file.sync_data()
    }
}

fn decode(sealed: &Bytes) -> Option<(u64, u64)> {
    let mut body = SEAL.open(sealed).ok()?;
    Some((body.try_get_u64().ok()?, body.try_get_u64().ok()?))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_generation_never_decreases_under_the_same_id() {
        let directory = tempfile::tempdir().unwrap();
        let read = |new_id| Generation::open(directory.path(), new_id).map(|it| (it.id(), it.initial()));
        let first = Generation::open(directory.path(), 7).unwrap();
        assert_eq!(first.advance().unwrap(), 1);
        assert_eq!(read(8).unwrap_err().kind(), io::ErrorKind::WouldBlock);
        drop(first);
        assert_eq!(read(8).unwrap(), (7, 1));
        std::fs::write(directory.path().join(FILE), [0; 100]).unwrap();
        assert_eq!([read(8).unwrap(), read(9).unwrap()], [(8, 0); 2]);
    }
}
