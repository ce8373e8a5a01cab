//! Golden-file tests for the records of files.

use dwell_machine::*;

use crate::formats::scenario::{START_MS, check_log};

#[test]
fn file_records_match_the_recorded_files() {
    let declare = |file: &str, delete_if_empty| {
        let command =
            DeclareFile { file: file.into(), version: 2, digest: "d".into(), owner: "ci".into(), delete_if_empty };
        Command::DeclareFile(Box::new(command))
    };
    let record = |object: &str, remove| {
        let command = RecordFileObject { file: "shop".into(), version: 2, object: object.into(), remove };
        Command::RecordFileObject(Box::new(command))
    };
    let log = vec![
        (START_MS, vec![declare("shop", false), declare("empty", false), record("kept", false), record("gone", false)]),
        (START_MS + 1000, vec![record("gone", true), declare("shop", true), declare("empty", true)]),
    ];
    check_log("files", log);
}
