//! The record of a node's last complete erasure.

use bytes::Buf as _;

use super::layout::DataDirectory;
use crate::file::sealed::Seal;
use crate::file::{FileError, IoResultExt, durable, read_optional};

const ERASURE: &str = "ERASURE";
const ERASURE_SEAL: Seal = Seal { magic: b"DWELLERA" };

/// A node's last complete erasure.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
pub struct ErasureRecord {
    /// The latest request that it fulfilled, or 0.
    pub request_id: u64,
    /// When it started by the node's wall clock, in milliseconds since the Unix epoch.
    pub started_at_ms: u64,
}

impl DataDirectory {
    /// Returns the last complete erasure, or `None` if none is recorded. A corrupt record counts as long past.
    pub fn last_erasure(&self) -> Result<Option<ErasureRecord>, FileError> {
        let path = self.root.join(ERASURE);
        Ok(read_optional(&path).at(&path)?.map(|sealed| match ERASURE_SEAL.open(&sealed) {
            Ok(mut body) if body.len() == 2 * size_of::<u64>() => {
                ErasureRecord { request_id: body.get_u64(), started_at_ms: body.get_u64() }
            }
            _ => ErasureRecord::default(),
        }))
    }

    /// Records a complete erasure durably.
    pub fn write_last_erasure(&self, record: ErasureRecord) -> Result<(), FileError> {
        let path = self.root.join(ERASURE);
        let body = [record.request_id, record.started_at_ms].map(u64::to_be_bytes).concat();
        durable::replace_file(&path, &ERASURE_SEAL.close(&body)).at(&path)
    }
}
