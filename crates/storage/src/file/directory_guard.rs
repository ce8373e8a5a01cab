//! A guard that removes a directory once it is no longer in use.

use std::path::{Path, PathBuf};
use std::sync::atomic::{AtomicBool, Ordering};

/// A guard that removes a directory on drop. Removal can be disabled.
pub(crate) struct DirectoryGuard {
    pub path: PathBuf,
    kept: AtomicBool,
}

impl DirectoryGuard {
    /// Creates a guard that removes the directory on drop.
    pub fn temporary(path: PathBuf) -> Self {
        Self { path, kept: AtomicBool::new(false) }
    }

    /// Creates a guard that leaves the directory in place on drop.
    pub fn kept(path: &Path) -> Self {
        Self { path: path.to_owned(), kept: AtomicBool::new(true) }
    }

    pub fn set_kept(&self, kept: bool) {
        self.kept.store(kept, Ordering::Relaxed);
    }
}

impl Drop for DirectoryGuard {
    fn drop(&mut self) {
        if !*self.kept.get_mut()
            && let Err(error) = super::durable::remove_directory(&self.path)
        {
            // A warning is enough, because the directory is removed at the next startup.
            tracing::warn!(directory = %self.path.display(), %error, "failed to remove an unused directory");
        }
    }
}
