//! Pins the small files of a data directory. A recorded node does not cover them, because they exist only at times,
//! or because a node starts even if it cannot read them.
//!
//! The golden file has one file per line: its name, and its contents in hexadecimal.

use std::collections::BTreeSet;

use dwell_storage::corruption::CorruptPart;
use dwell_storage::data_directory::enrolment::{Enrolment, Phase};
use dwell_storage::data_directory::{DataDirectory, ErasureRecord, Generation};
use dwell_test_support::{golden, stores};

/// The previous release reads these files after a rollback, so the written bytes must not change either.
#[test]
fn the_metadata_files_match_the_recorded_file() {
    let root = tempfile::tempdir().unwrap();
    let directory = DataDirectory::new(root.path());
    let logouts = BTreeSet::from(["first", "second"].map(str::to_owned));
    let erasure = ErasureRecord { request_id: 5, started_at_ms: 1_800_000_000_000 };
    let enrolment = Enrolment { node_id: 3, is_bootstrap_node: true, phase: Phase::Started };
    directory.write_cluster_id(7).unwrap();
    directory.write_node_id(3).unwrap();
    directory.write_adopted_format(100).unwrap();
    directory.write_clock_checkpoint(b"checkpoint").unwrap();
    directory.write_pending_logouts(&logouts).unwrap();
    directory.write_last_erasure(erasure).unwrap();
    directory.log_signal().report(CorruptPart::Log, "a record");
    enrolment.write(root.path()).unwrap();
    Generation::open(root.path(), 9).unwrap().advance().unwrap();

    let written: String = stores::file_contents(root.path())
        .iter()
        .map(|(path, bytes)| format!("{} {}\n", path.strip_prefix(root.path()).unwrap().display(), golden::hex(bytes)))
        .collect();
    assert_eq!(written, golden::read_or_record("metadata.files", || written.clone()));

    assert_eq!((directory.cluster_id().unwrap(), directory.node_id().unwrap()), (Some(7), Some(3)));
    assert_eq!(directory.unsupported_format(99).unwrap().unwrap().found, 100);
    assert_eq!(directory.clock_checkpoint().unwrap(), "checkpoint");
    assert_eq!(directory.pending_logouts().unwrap(), logouts);
    assert_eq!(directory.last_erasure().unwrap(), Some(erasure));
    assert_eq!(directory.corruption().unwrap().unwrap().reason, "a record");
    assert_eq!(Enrolment::read(root.path()).unwrap(), Some(enrolment));
    let generation = Generation::open(root.path(), 10).unwrap();
    assert_eq!((generation.id(), generation.initial()), (9, 1));
}
