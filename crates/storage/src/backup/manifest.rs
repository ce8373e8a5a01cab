//! The manifest of a backup.

use bytes::Bytes;
use prost::Message as _;

use super::error::BackupError;
use crate::file::sealed::Seal;
use crate::snapshot::SnapshotFile;

const SEAL: Seal = Seal { magic: b"DWELLBAK" };

/// A member of the cluster that was backed up.
#[derive(Clone, PartialEq, Eq, prost::Message)]
pub struct BackupMember {
    /// The node ID.
    #[prost(uint64, tag = "1")]
    pub node_id: u64,
    /// The node's address for peer connections, as `host:port`.
    #[prost(string, tag = "2")]
    pub peer_address: String,
    /// The node's address for client connections, as `host:port`.
    #[prost(string, tag = "3")]
    pub client_address: String,
    /// Whether the node was a voter.
    #[prost(bool, tag = "4")]
    pub voter: bool,
}

/// The metadata of a backup, such as its source cluster and log position.
#[derive(Clone, PartialEq, Eq, prost::Message)]
pub struct BackupDescription {
    /// A unique ID, chosen at random by the node that created the backup.
    #[prost(fixed64, tag = "7")]
    pub backup_id: u64,
    /// The ID of the source cluster, as shown by `dwell cluster status`. Empty if the cluster had no ID yet.
    #[prost(string, tag = "8")]
    pub cluster_id: String,
    /// The ID of the node that created the backup.
    #[prost(uint64, tag = "1")]
    pub node_id: u64,
    /// The Dwell version of the node that created the backup.
    #[prost(string, tag = "2")]
    pub node_version: String,
    /// The index of the last log entry included in the backup.
    #[prost(uint64, tag = "3")]
    pub index: u64,
    /// The term of the last log entry included in the backup.
    #[prost(uint64, tag = "4")]
    pub term: u64,
    /// The start time of the backup according to the node's clock, in milliseconds since the Unix epoch. The backup
    /// includes every write confirmed before this time.
    #[prost(uint64, tag = "5")]
    pub started_at_ms: u64,
    /// The members of the cluster at the time of the backup.
    #[prost(message, repeated, tag = "6")]
    pub members: Vec<BackupMember>,
    /// The namespace that was backed up, or an empty string for `default`. A backup of `default` also contains the
    /// users and the namespace catalog.
    #[prost(string, tag = "9")]
    pub namespace: String,
}

/// A namespace stored in a subdirectory of a cluster backup.
#[derive(Clone, PartialEq, Eq, prost::Message)]
pub struct BackupNamespace {
    /// The namespace's name, which is also used as the name of its subdirectory.
    #[prost(string, tag = "1")]
    pub name: String,
    /// The namespace's Raft group ID, as recorded in the catalog.
    #[prost(uint64, tag = "2")]
    pub group_id: u64,
    /// The ID of the nested backup. It is used to verify that the subdirectory was not copied from a different backup.
    #[prost(fixed64, tag = "3")]
    pub backup_id: u64,
}

/// The contents of the `BACKUP` file.
#[derive(Clone, PartialEq, Eq, prost::Message)]
pub(super) struct BackupManifest {
    #[prost(message, optional, tag = "1")]
    pub description: Option<BackupDescription>,
    /// The length and checksum of the snapshot manifest, which in turn records the length and checksum of every other
    /// file.
    #[prost(message, optional, tag = "2")]
    pub files: Option<SnapshotFile>,
    #[prost(message, repeated, tag = "3")]
    pub namespaces: Vec<BackupNamespace>,
}

impl BackupManifest {
    pub fn encode(&self) -> Bytes {
        SEAL.close(&self.encode_to_vec())
    }

    pub fn decode(encoded: &Bytes) -> Result<BackupManifest, BackupError> {
        Ok(<BackupManifest as prost::Message>::decode(SEAL.open(encoded)?)?)
    }
}

#[cfg(test)]
mod tests {
    use dwell_test_support::decoding::{Bound, cases, decode_within, must, tampered};
    use proptest::prelude::*;

    use super::*;

    fn manifest() -> BackupManifest {
        let member = |node_id: u64| BackupMember {
            node_id,
            peer_address: format!("10.0.0.{node_id}:7601"),
            client_address: format!("10.0.0.{node_id}:7600"),
            voter: node_id < 3,
        };
        BackupManifest {
            description: Some(BackupDescription {
                backup_id: 0x0123_4567_89ab_cdef,
                cluster_id: "00000000000000aa".into(),
                node_id: 2,
                node_version: "1.2.3".into(),
                index: 77,
                term: 3,
                started_at_ms: 1_800_000_000_000,
                members: (1..=3).map(member).collect(),
                namespace: String::new(),
            }),
            files: Some(SnapshotFile { name: "MANIFEST".into(), length: 300, crc32: 0xfeed }),
            namespaces: vec![BackupNamespace { name: "shop".into(), group_id: 2, backup_id: 7 }],
        }
    }

    #[test]
    fn encoding_round_trips() {
        assert_eq!(BackupManifest::decode(&manifest().encode()).unwrap(), manifest());
    }

    #[test]
    fn an_invalid_manifest_is_rejected() {
        assert!(matches!(BackupManifest::decode(&SEAL.close(b"\xff\xff\xff")), Err(BackupError::Decode(_))));
        assert!(matches!(BackupManifest::decode(&Bytes::from_static(b"junk")), Err(BackupError::Seal(_))));
    }

    proptest! {
        #![proptest_config(cases(3000))]

        #[test]
        fn a_tampered_manifest_is_refused_or_decodes_within_bounds(
            body in tampered(Just(Bytes::from(manifest().encode_to_vec())), 0),
        ) {
            let sealed = SEAL.close(&body);
            let bound = Bound::elements(2 * size_of::<BackupMember>());
            let Ok(decoded) = decode_within(sealed.len(), bound, || BackupManifest::decode(&sealed))? else {
                return Ok(());
            };
            prop_assert_eq!(must(BackupManifest::decode(&decoded.encode()))?, decoded);
        }
    }
}
