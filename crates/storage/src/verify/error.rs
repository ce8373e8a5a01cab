//! Error types for file verification.

use std::io;
use std::path::PathBuf;

use crate::corruption::is_file_corruption;

/// The error returned when a file fails verification.
#[derive(Debug, thiserror::Error)]
#[error("{}: {kind}", path.display())]
pub struct VerifyError {
    /// The path of the file.
    pub path: PathBuf,
    /// The reason that verification failed.
    pub kind: VerifyErrorKind,
}

/// The cause of a [`VerifyError`].
#[derive(Debug, thiserror::Error)]
pub enum VerifyErrorKind {
    /// The file is missing, truncated or unreadable.
    #[error(transparent)]
    Io(#[from] io::Error),
    /// A part of the file differs from what was written.
    #[error("corrupt {part} at byte {offset}")]
    Corrupt {
        /// The kind of block or record.
        part: &'static str,
        /// The byte offset of the block or record in the file.
        offset: u64,
    },
    /// The checksums match, but the file layout is not supported. This does not count as corruption, because every
    /// replica would have the same problem.
    #[error("unsupported table file format; use the Dwell version that wrote the file")]
    Unsupported,
}

impl VerifyError {
    /// Returns `true` if the file is corrupt, truncated or missing.
    pub fn is_corruption(&self) -> bool {
        match &self.kind {
            VerifyErrorKind::Io(error) => is_file_corruption(error),
            VerifyErrorKind::Corrupt { .. } => true,
            VerifyErrorKind::Unsupported => false,
        }
    }
}

/// Returns a [`VerifyErrorKind::Corrupt`] error if `is_intact` is `false`.
pub(super) fn ensure(is_intact: bool, part: &'static str, offset: u64) -> Result<(), VerifyErrorKind> {
    if is_intact { Ok(()) } else { Err(VerifyErrorKind::Corrupt { part, offset }) }
}
