//! Golden files that record log entries, and the resulting contents of the state store.
//!
//! A scenario such as `routing` consists of two files in `tests/support/golden`. `NAME.entries` has one log entry
//! per line. `NAME.rows` has one state store record (table tag, key and value) per line. All bytes are in hexadecimal.

#![allow(clippy::unwrap_used, reason = "a malformed fixture fails the test")]

use std::fs;
use std::path::{Path, PathBuf};

use bytes::Bytes;
use dwell_machine::{MemoryStore, Store as _, Table};

/// Returns the path of a golden file.
pub fn path(file: &str) -> PathBuf {
    Path::new(env!("CARGO_MANIFEST_DIR")).join("golden").join(file)
}

/// Returns whether `WRITE_GOLDEN` is set and a golden file is missing. An existing file is never overwritten, because
/// it stands for data that a release has written.
pub fn should_record(file: &str) -> bool {
    std::env::var_os("WRITE_GOLDEN").is_some() && !path(file).exists()
}

/// Reads a golden file, after creating it from `current` if it [should be recorded](should_record).
pub fn read_or_record(file: &str, current: impl FnOnce() -> String) -> String {
    let path = path(file);
    if should_record(file) {
        // Other tests may be reading the file.
        let new = path.with_added_extension("new");
        fs::write(&new, current()).unwrap();
        fs::rename(new, &path).unwrap();
    }
    assert!(path.exists(), "the golden file {file} is missing; set WRITE_GOLDEN=1 to record it");
    fs::read_to_string(&path).unwrap()
}

/// Returns the names of all scenarios that have golden files, in sorted order.
pub fn scenarios() -> Vec<String> {
    let mut names = Vec::new();
    for file in fs::read_dir(path("")).unwrap() {
        let file = file.unwrap().file_name().into_string().unwrap();
        names.extend(file.strip_suffix(".entries").map(str::to_owned));
    }
    names.sort();
    names
}

/// Returns the log entries of a scenario.
pub fn entries(scenario: &str) -> Vec<Bytes> {
    fs::read_to_string(path(&format!("{scenario}.entries"))).unwrap().lines().map(unhex).collect()
}

/// Loads a scenario's recorded key-value data into an in-memory state store.
pub fn rows(scenario: &str) -> MemoryStore {
    let mut store = MemoryStore::default();
    for line in fs::read_to_string(path(&format!("{scenario}.rows"))).unwrap().lines() {
        let [tag, key, value] = line.splitn(3, ' ').collect::<Vec<_>>().try_into().unwrap();
        let table = Table::ALL.into_iter().find(|table| tag.parse() == Ok(*table as u8)).unwrap();
        store.put(table, &unhex(key), unhex(value));
    }
    store
}

/// Formats a state store as in a `.rows` file.
pub fn format_rows(store: &MemoryStore) -> String {
    store.rows().map(|(table, key, value)| format!("{} {} {}\n", table as u8, hex(key), hex(&value))).collect()
}

/// Returns the log entries of all scenarios.
pub fn all_entries() -> Vec<Bytes> {
    scenarios().iter().flat_map(|scenario| entries(scenario)).collect()
}

/// Returns the recorded state stores of all scenarios.
pub fn all_stores() -> Vec<MemoryStore> {
    scenarios().iter().map(|scenario| rows(scenario)).collect()
}

/// Encodes bytes as hexadecimal text.
pub fn hex(bytes: &[u8]) -> String {
    bytes.iter().map(|byte| format!("{byte:02x}")).collect()
}

/// Decodes hexadecimal text.
pub fn unhex(text: &str) -> Bytes {
    (0..text.len()).step_by(2).map(|at| u8::from_str_radix(&text[at..at + 2], 16).unwrap()).collect()
}
