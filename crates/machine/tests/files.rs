//! Tests the records of the files of `dwell apply`.

use dwell_machine::limits::{FILE_BYTES_MAX, FILES_MAX};
use dwell_machine::*;

const NOW_MS: u64 = 1_800_000_000_000;

fn declaration(file: &str, version: u32, digest: &str) -> DeclareFile {
    DeclareFile { file: file.into(), version, digest: digest.into(), ..DeclareFile::default() }
}

/// Applies a command after a restart, so that each test also covers the stored state.
fn run(store: &mut MemoryStore, command: Command) -> Reply {
    Machine::open(store).unwrap().apply(store, NOW_MS, vec![command]).unwrap().replies.remove(0)
}

fn declare(store: &mut MemoryStore, command: DeclareFile) -> Reply {
    run(store, Command::DeclareFile(Box::new(command)))
}

fn record(store: &mut MemoryStore, file: &str, version: u32, object: &str, remove: bool) -> Reply {
    let command = RecordFileObject { file: file.into(), version, object: object.into(), remove };
    run(store, Command::RecordFileObject(Box::new(command)))
}

#[test]
fn a_higher_version_keeps_the_objects_and_stops_every_other_run() {
    let store = &mut MemoryStore::default();
    let changed = |version| Reply::Refused(Refusal::FileChanged { file: "shop".into(), version });
    declare(store, declaration("shop", 1, "old"));
    assert_eq!(record(store, "shop", 1, "job", false), Reply::Done);

    assert_eq!(declare(store, declaration("shop", 2, "new")), Reply::Done);
    assert_eq!(declare(store, declaration("shop", 2, "new")), Reply::Done);
    assert_eq!(declare(store, declaration("shop", 2, "other")), changed(2));
    assert_eq!(declare(store, declaration("shop", 1, "old")), changed(1));
    assert_eq!(record(store, "shop", 1, "job", true), changed(1));
    assert_eq!(Machine::open(store).unwrap().file_objects("shop"), [b"job".to_vec()]);
}

#[test]
fn an_object_is_shared_while_another_file_has_it() {
    let store = &mut MemoryStore::default();
    for file in ["shop", "billing"] {
        declare(store, declaration(file, 1, ""));
        record(store, file, 1, "events", false);
    }
    assert!(Machine::open(store).unwrap().is_in_another_file("shop", b"events"));

    record(store, "billing", 1, "events", true);
    assert!(!Machine::open(store).unwrap().is_in_another_file("shop", b"events"));
}

#[test]
fn only_an_empty_record_is_deleted_which_frees_its_place() {
    let store = &mut MemoryStore::default();
    for number in 0..FILES_MAX {
        declare(store, declaration(&number.to_string(), 1, ""));
    }
    record(store, "0", 1, "job", false);
    let finish = || DeclareFile { delete_if_empty: true, ..declaration("0", 1, "") };

    declare(store, finish());
    let full = Reply::Refused(Refusal::TooManyFiles { limit: FILES_MAX });
    assert_eq!(declare(store, declaration("new", 1, "")), full);

    record(store, "0", 1, "job", true);
    declare(store, finish());
    assert_eq!(declare(store, declaration("new", 1, "")), Reply::Done);
}

#[test]
fn the_objects_of_a_file_are_limited() {
    let store = &mut MemoryStore::default();
    let [first, second] = ["a", "b"].map(|letter| letter.repeat(FILE_BYTES_MAX / 2));
    declare(store, declaration("shop", 1, ""));
    assert_eq!(record(store, "shop", 1, &first, false), Reply::Done);
    assert_eq!(record(store, "shop", 1, &first, false), Reply::Done);

    let full = Reply::Refused(Refusal::FileTooLarge { file: "shop".into(), limit: FILE_BYTES_MAX });
    assert_eq!(record(store, "shop", 1, &second, false), full);
}
