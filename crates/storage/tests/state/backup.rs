//! Tests writing and restoring backups, and detecting corruption in them.

use std::fs;
use std::path::{Path, PathBuf};

use bytes::Bytes;
use dwell_machine::{Store, StoreRead, Table};
use dwell_storage::backup::{Backup, BackupDescription, BackupError, BackupFolder, BackupWriter};
use dwell_storage::snapshot::Snapshot;
use dwell_storage::state::StateStore;
use dwell_test_support::stores::{file_contents, reseal_directory, rows};
use tempfile::TempDir;

use crate::support::{open, resources};

/// The number of evenly spaced bytes to corrupt in a large file, one at a time.
const SAMPLES: usize = 40;

/// Creates a state store with blobs and with data in several column families. Returns the store and its snapshot.
fn state_in(directory: &Path) -> (StateStore, Snapshot) {
    let mut store = open(directory);
    for number in 0..300_u64 {
        let key = number.to_be_bytes();
        store.put(Table::Queues, &key, Bytes::from_static(b"a queue"));
        store.put(Table::Messages, &key, Bytes::from(vec![number as u8; 100 + (number as usize % 7) * 3000]));
        store.put(Table::Ready, &key, Bytes::from_static(b"a ticket"));
    }
    store.commit(b"applied").unwrap();
    let snapshot = store.snapshot_builder().build().unwrap();
    (store, snapshot)
}

fn begin(snapshot: &Snapshot, to: &Path) -> Result<BackupWriter, BackupError> {
    let description = BackupDescription { index: 7, ..BackupDescription::default() };
    let mut writer = BackupFolder::create(to)?.begin(description, snapshot.manifest_bytes())?;
    for file in snapshot.files() {
        let data = snapshot.read(file, 0, usize::MAX)?;
        let half = data.len() / 2;
        writer.write(&file.name, 0, &data[..half])?;
        writer.write(&file.name, half as u64, &data[half..])?;
    }
    Ok(writer)
}

/// A backup in a temporary directory.
struct Written {
    snapshot: Snapshot,
    store: StateStore,
    /// The store's directory. This field is declared last so that the directory is removed after the store is closed.
    directory: TempDir,
}

impl Written {
    fn new() -> Written {
        let directory = tempfile::tempdir().unwrap();
        let (store, snapshot) = state_in(&directory.path().join("state"));
        let written = Written { snapshot, store, directory };
        begin(&written.snapshot, &written.path()).unwrap().finish().unwrap();
        written
    }

    fn path(&self) -> PathBuf {
        self.directory.path().join("backup")
    }

    /// Returns the paths of all files, relative to the backup directory.
    fn names(&self) -> Vec<String> {
        let files = self.snapshot.files().iter().map(|file| format!("snapshot/{}", file.name));
        files.chain(["BACKUP".to_owned(), "snapshot/MANIFEST".to_owned()]).collect()
    }

    fn verify(&self) -> Result<(), BackupError> {
        Backup::open(&self.path())?.verify()
    }

    /// Temporarily overwrites a backup file with `contents`, or removes the file if `contents` is `None`. Asserts that
    /// verification fails with an error that names the file.
    fn refuses(&self, name: &str, contents: Option<&[u8]>) {
        let path = self.path().join(name);
        let whole = fs::read(&path).unwrap();
        match contents {
            Some(contents) => fs::write(&path, contents).unwrap(),
            None => fs::remove_file(&path).unwrap(),
        }
        let refused = self.verify().unwrap_err().to_string();
        let file = name.rsplit('/').next().unwrap();
        assert!(refused.contains(file), "{name}: {refused}");
        fs::write(&path, whole).unwrap();
    }
}

#[test]
fn a_restored_state_has_all_rows_and_is_independent_of_the_backup() {
    let written = Written::new();
    let backup = Backup::open(&written.path()).unwrap();
    backup.verify().unwrap();
    assert_eq!((backup.description().index, &backup.snapshot().applied()[..]), (7, &b"applied"[..]));

    let restored = written.directory.path().join("restored");
    let mut store = StateStore::from_snapshot(&restored, backup.snapshot(), resources()).unwrap();
    store.put(Table::Meta, b"", Bytes::from_static(b"another cluster"));
    store.commit(b"again").unwrap();
    store.flush().unwrap();
    drop(store);
    fs::remove_dir_all(written.path()).unwrap();

    let store = open(&restored);
    assert_eq!(store.applied().unwrap().as_deref(), Some(&b"again"[..]));
    assert_eq!(store.get(Table::Meta, b"").unwrap().unwrap().encode(), "another cluster");
    let mut restored = rows(&store);
    restored.retain(|(table, ..)| *table != Table::Meta);
    assert_eq!(restored, rows(&written.store));
    assert!(store.current_snapshot().is_none(), "a snapshot of the old log must not be reused with the new log");
}

#[test]
fn a_flipped_byte_is_reported_with_the_file_name() {
    let written = Written::new();
    written.verify().unwrap();
    let mut flipped = 0;
    for name in written.names() {
        let whole = fs::read(written.path().join(&name)).unwrap();
        let step = (whole.len() / SAMPLES).max(1);
        let last = whole.len().checked_sub(1);
        for position in (0..whole.len()).step_by(step).chain(last) {
            let mut corrupt = whole.clone();
            corrupt[position] ^= 1 << (position % 8);
            written.refuses(&name, Some(&corrupt));
            flipped += 1;
        }
    }
    assert!(flipped > 200, "{flipped}");
    written.verify().unwrap();
}

#[test]
fn a_backup_of_an_older_format_is_refused_and_left_untouched() {
    let written = Written::new();
    reseal_directory(&written.path(), 1);
    let before = file_contents(&written.path());
    let refused = Backup::open(&written.path()).err().unwrap().to_string();
    assert!(refused.contains("the data has format 1,"), "{refused}");
    assert!(file_contents(&written.path()) == before);
}

#[test]
fn every_byte_of_the_metadata_files_is_verified() {
    let written = Written::new();
    for name in ["BACKUP", "snapshot/MANIFEST", "snapshot/CURRENT"] {
        let whole = fs::read(written.path().join(name)).unwrap();
        for position in 0..whole.len() {
            let mut corrupt = whole.clone();
            corrupt[position] ^= 0x40;
            written.refuses(name, Some(&corrupt));
        }
    }
}

#[test]
fn a_truncated_extended_or_missing_file_is_reported_by_name() {
    let written = Written::new();
    for name in written.names() {
        let whole = fs::read(written.path().join(&name)).unwrap();
        for length in [whole.len().checked_sub(1), whole.len().checked_div(2), Some(0)].into_iter().flatten() {
            if length < whole.len() {
                written.refuses(&name, Some(&whole[..length]));
            }
        }
        written.refuses(&name, Some(&[&whole[..], b"x"].concat()));
        written.refuses(&name, None);
    }
    written.verify().unwrap();
}

#[test]
fn stray_files_are_reported_only_inside_the_backup() {
    let written = Written::new();
    fs::write(written.path().join("NOTE"), "of Monday").unwrap();
    written.verify().unwrap();
    let stray = written.path().join("snapshot/000999.sst");
    fs::write(&stray, "of another backup").unwrap();
    let refused = written.verify().unwrap_err();
    assert!(matches!(&refused, BackupError::Stray { path } if *path == stray), "{refused}");
}

#[test]
fn unfinished_backups_and_used_directories_are_refused() {
    let written = Written::new();
    let to = written.directory.path().join("other");
    drop(begin(&written.snapshot, &to).unwrap());
    assert!(matches!(Backup::open(&to), Err(BackupError::Incomplete { .. })));
    assert_eq!(fs::read_dir(&to).unwrap().count(), 0, "an unfinished backup should leave no files");
    // Simulate a crash before the `BACKUP` file is written.
    begin(&written.snapshot, &to).unwrap().finish().unwrap();
    fs::remove_file(to.join("BACKUP")).unwrap();
    assert!(matches!(Backup::open(&to), Err(BackupError::Incomplete { .. })));
    assert!(matches!(begin(&written.snapshot, &to), Err(BackupError::NotEmpty { .. })));
}

#[test]
fn a_corrupt_or_missing_chunk_fails_the_backup() {
    let written = Written::new();
    let wrong = written.directory.path().join("wrong");
    let mut writer = begin(&written.snapshot, &wrong).unwrap();
    writer.write("CURRENT", 0, b"X").unwrap();
    let problem = writer.finish().unwrap_err().to_string();
    assert!(problem.contains("checksum mismatch in CURRENT"), "{problem}");
    let missing = written.directory.path().join("missing");
    let manifest = written.snapshot.manifest_bytes();
    let writer = BackupFolder::create(&missing).unwrap().begin(BackupDescription::default(), manifest).unwrap();
    assert!(matches!(writer.finish(), Err(BackupError::Snapshot(_))));
    for directory in [wrong, missing] {
        assert!(matches!(Backup::open(&directory), Err(BackupError::Incomplete { .. })));
    }
}

#[test]
fn restore_fails_if_the_backup_is_corrupted_after_opening() {
    let written = Written::new();
    let backup = Backup::open(&written.path()).unwrap();
    let table = backup.snapshot().files().iter().find(|file| file.name.ends_with(".sst")).unwrap();
    let path = written.path().join("snapshot").join(&table.name);
    let mut bytes = fs::read(&path).unwrap();
    bytes[10] ^= 1;
    fs::write(&path, bytes).unwrap();
    let restored = written.directory.path().join("restored");
    let refused = StateStore::from_snapshot(&restored, backup.snapshot(), resources()).map(drop).unwrap_err();
    assert!(refused.to_string().contains(&table.name), "{refused}");
}
