//! The list of a snapshot's files.

use std::collections::BTreeSet;

use bytes::Bytes;
use prost::Message as _;

use super::error::SnapshotError;
use crate::file::sealed::Seal;
use crate::verify::FileSummary;

const SEAL: Seal = Seal { magic: b"DWELLSNP" };

/// Name of the manifest in a snapshot's directory.
pub(crate) const MANIFEST: &str = "MANIFEST";

/// The maximum length of a file name on common file systems.
const NAME_BYTES_MAX: usize = 255;

/// A file in a snapshot.
#[derive(Clone, PartialEq, Eq, prost::Message)]
pub struct SnapshotFile {
    /// The file name within the snapshot directory.
    #[prost(string, tag = "1")]
    pub name: String,
    /// The length of the file, in bytes.
    #[prost(uint64, tag = "2")]
    pub length: u64,
    /// The CRC-32 of the file's contents.
    #[prost(fixed32, tag = "3")]
    pub crc32: u32,
}

impl SnapshotFile {
    /// Returns the name, length and checksum of a manifest file with the contents `encoded`.
    pub(crate) fn for_manifest(encoded: &[u8]) -> SnapshotFile {
        SnapshotFile { name: MANIFEST.to_owned(), length: encoded.len() as u64, crc32: crc32fast::hash(encoded) }
    }

    /// Checks that the length and checksum in `read` match this manifest entry.
    pub(crate) fn compare(&self, read: FileSummary) -> Result<(), SnapshotError> {
        if read.length != self.length {
            return Err(SnapshotError::Length { name: self.name.clone(), got: read.length, expected: self.length });
        }
        if read.crc32 != self.crc32 {
            return Err(SnapshotError::Checksum { name: self.name.clone(), got: read.crc32, expected: self.crc32 });
        }
        Ok(())
    }
}

/// The contents of a snapshot manifest.
#[derive(Clone, PartialEq, Eq, prost::Message)]
pub(crate) struct Manifest {
    /// The encoded position of the last applied log entry. Empty if no entry was applied.
    #[prost(bytes = "bytes", tag = "1")]
    pub applied: Bytes,
    #[prost(message, repeated, tag = "2")]
    pub files: Vec<SnapshotFile>,
}

impl Manifest {
    pub fn encode(&self) -> Bytes {
        SEAL.close(&self.encode_to_vec())
    }

    /// Decodes a manifest. Because the manifest may come from another node, this rejects file names that could point
    /// outside the snapshot directory.
    pub fn decode(encoded: &Bytes) -> Result<Manifest, SnapshotError> {
        let manifest = <Manifest as prost::Message>::decode(SEAL.open(encoded)?)?;
        let mut names = BTreeSet::new();
        for file in &manifest.files {
            if !is_file_name(&file.name) || !names.insert(&file.name) {
                return Err(SnapshotError::FileName { name: file.name.clone() });
            }
        }
        Ok(manifest)
    }

    /// Asserts that the manifest round-trips and that no file name refers to a path outside the snapshot directory.
    #[cfg(any(test, feature = "fuzz"))]
    #[allow(clippy::unwrap_used, reason = "tests and fuzzers detect failures as panics")]
    fn check(&self) {
        let directory = std::path::Path::new("/snapshots/receiving-1");
        for file in &self.files {
            let path = directory.join(&file.name);
            assert_eq!(path.parent(), Some(directory));
            assert_eq!(path.file_name(), Some(file.name.as_ref()));
            assert_eq!(path.components().count(), directory.components().count() + 1);
        }
        assert_eq!(&Manifest::decode(&self.encode()).unwrap(), self);
    }

    pub fn file(&self, name: &str) -> Option<&SnapshotFile> {
        self.files.iter().find(|file| file.name == name)
    }
}

/// Decodes an untrusted manifest body for fuzzing. Panics if an invalid manifest is accepted.
#[cfg(feature = "fuzz")]
pub fn read_hostile(body: &[u8]) {
    if let Ok(manifest) = Manifest::decode(&SEAL.close(body)) {
        manifest.check();
    }
}

/// Returns whether `name` is a safe name for a snapshot file. Only ASCII letters, digits, hyphens, dots and underscores
/// are allowed, which covers all names that RocksDB generates.
pub(crate) fn is_file_name(name: &str) -> bool {
    let is_plain = |byte: u8| byte.is_ascii_alphanumeric() || byte == b'-' || byte == b'.' || byte == b'_';
    !name.is_empty()
        && name.len() <= NAME_BYTES_MAX
        && !name.starts_with('.')
        && name != MANIFEST
        && name.bytes().all(is_plain)
}

#[cfg(test)]
mod tests {
    use std::path::Path;

    use dwell_test_support::decoding::{Bound, cases, catch_panic, decode_within, tampered};
    use proptest::prelude::*;
    use proptest::sample::select;

    use super::*;

    fn manifest(names: &[&str]) -> Manifest {
        let files =
            names.iter().map(|name| SnapshotFile { name: (*name).to_owned(), length: 3, crc32: 0xfeed }).collect();
        Manifest { applied: Bytes::from_static(b"applied"), files }
    }

    #[test]
    fn encoding_round_trips() {
        for names in [&[][..], &["CURRENT", "MANIFEST-000005", "000012.sst", "OPTIONS-000007"]] {
            let written = manifest(names);
            assert_eq!(Manifest::decode(&written.encode()).unwrap(), written);
        }
    }

    #[test]
    fn unsafe_file_names_are_rejected() {
        let long = "a".repeat(256);
        for name in ["", ".", "..", "../x", "/etc/passwd", "a/b", "a\\b", ".hidden", "MANIFEST", "a\0b", "ä", &long] {
            let decoded = Manifest::decode(&manifest(&["CURRENT", name]).encode());
            assert!(matches!(decoded, Err(SnapshotError::FileName { .. })), "{name:?}");
        }
    }

    #[test]
    fn a_duplicate_file_name_is_rejected() {
        let decoded = Manifest::decode(&manifest(&["CURRENT", "CURRENT"]).encode());
        assert!(matches!(decoded, Err(SnapshotError::FileName { .. })));
    }

    #[test]
    fn an_invalid_manifest_is_rejected() {
        let sealed = SEAL.close(b"\xff\xff\xff");
        assert!(matches!(Manifest::decode(&sealed), Err(SnapshotError::Decode(_))));
        assert!(matches!(Manifest::decode(&Bytes::from_static(b"junk")), Err(SnapshotError::Seal(_))));
    }

    fn bodies() -> Vec<Bytes> {
        let manifests = [&["CURRENT", "MANIFEST-000005", "000012.sst", "OPTIONS-000007"][..], &["../x"], &[]];
        manifests.into_iter().map(|names| manifest(names).encode_to_vec().into()).collect()
    }

    #[test]
    fn a_manifest_of_an_older_format_is_refused_but_not_as_corrupt() {
        let older = dwell_test_support::stores::resealed(&manifest(&["CURRENT"]).encode(), 1);
        let refused = Manifest::decode(&older.into()).unwrap_err();
        assert!(!refused.is_corruption() && refused.to_string().contains("the data has format 1,"), "{refused}");
    }

    proptest! {
        #![proptest_config(cases(3000))]

        #[test]
        fn a_tampered_manifest_cannot_point_outside_its_directory(body in tampered(select(bodies()), 0)) {
            let sealed = SEAL.close(&body);
            // The allocation limit is doubled because decoding also builds a set of the file names.
            let bound = Bound::elements(2 * size_of::<SnapshotFile>());
            let Ok(decoded) = decode_within(sealed.len(), bound, || Manifest::decode(&sealed))? else { return Ok(()) };
            catch_panic(|| decoded.check())?;
        }

        #[test]
        fn an_accepted_file_name_is_a_single_path_component(name in "([./\\\\a-z0-9_-]|\\PC|\0){0,8}") {
            if is_file_name(&name) {
                let normal = Path::new(&name).components().collect::<Vec<_>>();
                prop_assert!(matches!(normal[..], [std::path::Component::Normal(only)] if only == name.as_str()));
            }
        }
    }
}
