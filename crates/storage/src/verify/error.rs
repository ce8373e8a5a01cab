//! Errors of file verification.

use std::io;
use std::path::PathBuf;

use crate::damage::is_file_damage;

/// A file that failed verification.
#[derive(Debug, thiserror::Error)]
#[error("{}: {kind}", path.display())]
pub struct VerifyError {
    /// The file.
    pub path: PathBuf,
    /// The cause.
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
        /// Its offset in the file.
        offset: u64,
    },
    /// The checksums match, but the layout is unknown. This is not corruption: it would affect every replica alike.
    #[error("unsupported table layout; use the Dwell version that wrote the file")]
    Unsupported,
}

impl VerifyError {
    /// Returns `true` if the file is corrupt, truncated or missing.
    pub fn is_corruption(&self) -> bool {
        match &self.kind {
            VerifyErrorKind::Io(error) => is_file_damage(error),
            VerifyErrorKind::Corrupt { .. } => true,
            VerifyErrorKind::Unsupported => false,
        }
    }
}

/// Fails with [`VerifyErrorKind::Corrupt`] unless `is_intact`.
pub(super) fn ensure(is_intact: bool, part: &'static str, offset: u64) -> Result<(), VerifyErrorKind> {
    if is_intact { Ok(()) } else { Err(VerifyErrorKind::Corrupt { part, offset }) }
}
