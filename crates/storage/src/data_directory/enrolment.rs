//! The node ID and bootstrap role of a node that joins its cluster automatically.
//!
//! A node that loses its data also loses its vote, so it must not rejoin under its old ID. The ID is therefore stored
//! in the data directory rather than in the deployment's configuration.

use std::fs;
use std::path::{Path, PathBuf};

use dwell_machine::UnsupportedFormat;
use prost::Message;

use super::layout::DataDirectory;
use crate::file::sealed::{Seal, SealError};
use crate::file::{FileError, IoResultExt, durable, read_optional};

const SEAL: Seal = Seal { magic: b"DWELLENR" };
const FILE: &str = "ENROLMENT";

/// A node's progress in joining its cluster.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Phase {
    /// The node will help bootstrap a new cluster, but has not taken part in Raft yet.
    Bootstrap,
    /// The node has started running Raft, so it may already have voted or acknowledged log entries.
    Started,
}

/// The identity and role of a node in its cluster.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct Enrolment {
    /// The node ID, valid for as long as the node keeps its data.
    pub node_id: u64,
    /// Whether the node is one of the initial members, rather than one that joined later.
    pub is_bootstrap_node: bool,
    /// The node's progress in joining the cluster.
    pub phase: Phase,
}

/// An error reading or writing the `ENROLMENT` file.
#[derive(Debug, thiserror::Error)]
pub enum EnrolmentError {
    /// A file operation failed.
    #[error(transparent)]
    File(#[from] FileError),
    /// The file is intact, but another version of Dwell wrote it. Emptying the directory would remove a voter from a
    /// cluster that the node cannot join.
    #[error("cannot use {}, which was left untouched: {format}", path.display())]
    Unsupported {
        /// The path of the file.
        path: PathBuf,
        /// The formats of the file and of this node.
        format: UnsupportedFormat,
    },
    /// The file is corrupt.
    #[error(
        "cannot read {}: {source}. Restore this node's data if possible; otherwise, empty the data directory to rejoin \
         the cluster with a new node ID", path.display()
    )]
    Sealed {
        /// The path of the file.
        path: PathBuf,
        /// The underlying error.
        source: SealError,
    },
    /// The file has a valid checksum but invalid contents.
    #[error("{} does not contain a valid node ID", .0.display())]
    Contents(PathBuf),
    /// The data directory contains a Raft log, but no `ENROLMENT` file that identifies the node.
    #[error(
        "{} contains data but no {FILE} file: the directory was created with an explicit node ID; start this node with \
         `dwell server` instead", .0.display()
    )]
    Foreign(PathBuf),
}

#[derive(Clone, PartialEq, Message)]
struct Record {
    #[prost(uint64, tag = "1")]
    node_id: u64,
    #[prost(bool, tag = "2")]
    is_bootstrap_node: bool,
    #[prost(bool, tag = "3")]
    has_started: bool,
}

impl Enrolment {
    /// Reads the `ENROLMENT` file. Returns `None` for a new node, which has neither that file nor a log.
    pub fn read(data_directory: &Path) -> Result<Option<Enrolment>, EnrolmentError> {
        let path = data_directory.join(FILE);
        let Some(sealed) = read_optional(&path).at(&path)? else {
            let has_log = DataDirectory::new(data_directory).log().exists();
            return if has_log { Err(EnrolmentError::Foreign(data_directory.to_owned())) } else { Ok(None) };
        };
        let body = SEAL.open(&sealed).map_err(|source| match source {
            SealError::Unsupported(format) => EnrolmentError::Unsupported { path: path.clone(), format },
            source => EnrolmentError::Sealed { path: path.clone(), source },
        })?;
        let record = Record::decode(body).ok().filter(|record| record.node_id > 0);
        let record = record.ok_or(EnrolmentError::Contents(path))?;
        let phase = if record.has_started { Phase::Started } else { Phase::Bootstrap };
        Ok(Some(Enrolment { node_id: record.node_id, is_bootstrap_node: record.is_bootstrap_node, phase }))
    }

    /// Writes the `ENROLMENT` file durably, creating the data directory if needed.
    pub fn write(&self, data_directory: &Path) -> Result<(), EnrolmentError> {
        let Enrolment { node_id, is_bootstrap_node, phase } = *self;
        let record = Record { node_id, is_bootstrap_node, has_started: phase == Phase::Started };
        let path = data_directory.join(FILE);
        let written = fs::create_dir_all(data_directory)
            .and_then(|()| durable::replace_file(&path, &SEAL.close(&record.encode_to_vec())))
            .and_then(|()| data_directory.parent().map_or(Ok(()), durable::sync_directory));
        Ok(written.at(&path)?)
    }
}

#[cfg(test)]
mod tests {
    use dwell_test_support::stores::reseal_directory;

    use super::*;

    const BOOTSTRAP_NODE: Enrolment = Enrolment { node_id: 2, is_bootstrap_node: true, phase: Phase::Bootstrap };

    #[test]
    fn an_enrolment_round_trips() {
        let directory = tempfile::tempdir().unwrap();
        let data = directory.path().join("data");
        assert_eq!(Enrolment::read(&data).unwrap(), None);
        for enrolment in
            [BOOTSTRAP_NODE, Enrolment { phase: Phase::Started, is_bootstrap_node: false, ..BOOTSTRAP_NODE }]
        {
            enrolment.write(&data).unwrap();
            assert_eq!(Enrolment::read(&data).unwrap(), Some(enrolment));
        }
    }

    #[test]
    fn a_corrupt_enrolment_file_is_an_error() {
        let directory = tempfile::tempdir().unwrap();
        BOOTSTRAP_NODE.write(directory.path()).unwrap();
        let path = directory.path().join(FILE);
        let whole = fs::read(&path).unwrap();
        for bit in 0..whole.len() * 8 {
            let mut corrupt = whole.clone();
            corrupt[bit / 8] ^= 1 << (bit % 8);
            fs::write(&path, corrupt).unwrap();
            assert!(Enrolment::read(directory.path()).is_err(), "bit {bit}");
        }
    }

    #[test]
    fn an_older_enrolment_is_not_reported_as_corrupt() {
        let directory = tempfile::tempdir().unwrap();
        BOOTSTRAP_NODE.write(directory.path()).unwrap();
        reseal_directory(directory.path(), 1);
        let refusal = Enrolment::read(directory.path()).unwrap_err();
        assert!(matches!(refusal, EnrolmentError::Unsupported { format, .. } if format.found == 1), "{refusal}");
    }

    #[test]
    fn data_without_an_enrolment_is_not_treated_as_empty() {
        let directory = tempfile::tempdir().unwrap();
        fs::create_dir(directory.path().join("log")).unwrap();
        assert!(matches!(Enrolment::read(directory.path()), Err(EnrolmentError::Foreign(_))));
    }
}
