//! Staging of state stores that are restored from a backup.
//!
//! The stores are built in the `restoring` subdirectory and moved into place when complete. A node must not start while
//! that subdirectory exists, because its stores may be missing and it would then start as a new node.

use std::fs;
use std::path::PathBuf;

use super::layout::{DataDirectory, GROUPS, LOCK};
use crate::file::{FileError, IoResultExt, durable, file_names};

const RESTORING: &str = "restoring";
/// The name of the `lost+found` directory, which exists even on a newly created file system.
const LOST_AND_FOUND: &str = "lost+found";

/// An error returned when a data directory cannot be prepared for a restore.
#[derive(Debug, thiserror::Error)]
pub enum StageError {
    /// The data directory is not empty. A backup can be restored only to a new node.
    #[error("the data directory {} is not empty (found `{found}`); restore into an empty one", directory.display())]
    NotEmpty {
        /// The data directory.
        directory: PathBuf,
        /// The name of the first unexpected entry.
        found: String,
    },
    /// A file operation failed.
    #[error(transparent)]
    Directory(#[from] FileError),
}

/// State stores that are being restored and are not in use yet. They are removed on drop, unless `take_over` has moved
/// them into place.
#[derive(Debug)]
pub struct StagedStores {
    directory: DataDirectory,
}

impl DataDirectory {
    /// Creates the staging directory for a restore. If the data directory exists, it must be empty except for files
    /// left by an earlier attempt, and pass [`DataDirectory::check_owner`].
    pub fn stage(&self) -> Result<StagedStores, StageError> {
        self.check_owner()?;
        let names = file_names(&self.root).at(&self.root)?;
        if let Some(found) = names.into_iter().find(|name| ![RESTORING, LOCK, LOST_AND_FOUND].contains(&name.as_str()))
        {
            return Err(StageError::NotEmpty { directory: self.root.clone(), found });
        }
        let staged = StagedStores { directory: self.clone() };
        let restoring = self.root.join(RESTORING);
        durable::remove_directory(&restoring).at(&restoring)?;
        let groups = staged.groups();
        fs::create_dir_all(&groups).at(&groups)?;
        durable::sync_directory(&self.root).at(&self.root)?;
        Ok(staged)
    }

    /// Returns `true` if a restore into this directory was started but has not finished.
    pub fn is_staged(&self) -> bool {
        self.root.join(RESTORING).exists()
    }
}

impl StagedStores {
    /// Returns the staging directory in which to create each group's state store.
    pub fn groups(&self) -> PathBuf {
        self.directory.root.join(RESTORING).join(GROUPS)
    }

    /// Durably moves the staged stores into place and records the cluster ID. The caller must flush and close the
    /// stores first.
    pub fn take_over(self, cluster_id: u64) -> Result<(), FileError> {
        let from = self.groups();
        let root = &self.directory.root;
        durable::sync_directory(&from).at(&from)?;
        fs::rename(&from, self.directory.groups()).at(&from)?;
        durable::sync_directory(root).at(root)?;
        self.directory.write_cluster_id(cluster_id)?;
        // Remove the staging directory last. While it exists, the node treats the restore as incomplete and refuses to
        // start.
        let restoring = root.join(RESTORING);
        durable::remove_directory(&restoring).at(&restoring)?;
        durable::sync_directory(root).at(root)
    }
}

impl Drop for StagedStores {
    fn drop(&mut self) {
        let restoring = self.directory.root.join(RESTORING);
        // If the stores have already been moved, the staging directory must stay to mark the restore as incomplete.
        if !self.directory.groups().exists()
            && let Err(error) = durable::remove_directory(&restoring)
        {
            tracing::warn!(directory = %restoring.display(), %error, "failed to clean up an incomplete restore");
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::data_directory::enrolment::Enrolment;

    #[test]
    fn take_over_installs_the_stores_and_the_cluster_id() {
        let root = tempfile::tempdir().unwrap();
        let directory = DataDirectory::new(&root.path().join("data"));
        let staged = directory.stage().unwrap();
        fs::write(staged.groups().join("file"), "rows").unwrap();
        assert!(directory.is_staged() && !directory.groups().exists());
        staged.take_over(7).unwrap();
        assert_eq!(fs::read(directory.groups().join("file")).unwrap(), b"rows");
        assert_eq!((directory.cluster_id().unwrap(), directory.is_staged()), (Some(7), false));
        let again = directory.stage().unwrap_err().to_string();
        assert!(again.contains("is not empty (found `"), "{again}");
    }

    #[test]
    fn a_restored_directory_counts_as_never_started() {
        let root = tempfile::tempdir().unwrap();
        DataDirectory::new(root.path()).stage().unwrap().take_over(7).unwrap();
        assert_eq!(
            Enrolment::read(root.path()).unwrap(),
            None,
            "a restored node must be able to bootstrap a new cluster"
        );
    }

    #[test]
    fn abandoned_staged_stores_are_removed() {
        let root = tempfile::tempdir().unwrap();
        fs::create_dir(root.path().join("lost+found")).unwrap();
        let directory = DataDirectory::new(root.path());
        drop(directory.stage().unwrap());
        assert!(!directory.is_staged());
        let killed = directory.stage().unwrap();
        fs::write(killed.groups().join("half"), "rows").unwrap();
        std::mem::forget(killed);
        assert!(directory.is_staged());
        let staged = directory.stage().unwrap();
        assert_eq!(fs::read_dir(staged.groups()).unwrap().count(), 0);
    }

    #[test]
    fn a_directory_that_a_node_has_used_is_refused() {
        for used in ["log", "votes", "CLUSTER", "ENROLMENT"] {
            let root = tempfile::tempdir().unwrap();
            fs::write(root.path().join(used), "").unwrap();
            let refused = DataDirectory::new(root.path()).stage().unwrap_err();
            assert!(matches!(&refused, StageError::NotEmpty { found, .. } if found == used), "{refused}");
        }
    }
}
