//! Fuzzes snapshot manifests. A manifest that passes validation must not refer to files outside the snapshot directory.

use dwell_storage::snapshot::{SnapshotFile, read_hostile_manifest};
use dwell_test_support::decoding::{Bound, decode_within};
use prost::Message as _;

use crate::target::Target;

/// The protobuf tag that precedes each file in a manifest.
const FILE: u8 = 2 << 3 | 2;

pub fn target() -> Target {
    let file = |name: &str| {
        let file = SnapshotFile { name: name.to_owned(), length: 300, crc32: 0xfeed };
        [&[FILE], &file.encode_length_delimited_to_vec()[..]].concat()
    };
    let files = ["CURRENT", "MANIFEST-000005", "000012.sst", "OPTIONS-000007"].map(file).concat();
    Target { samples: vec![files.into(), file("../x").into()], protobuf_offset: Some(0), read }
}

fn read(input: &[u8]) {
    // The memory limit allows for the file list and the set of file names. It is doubled because the check builds a
    // second copy of both for comparison.
    let bound = Bound::elements(4 * size_of::<SnapshotFile>());
    decode_within(input.len(), bound, || read_hostile_manifest(input)).unwrap();
}
