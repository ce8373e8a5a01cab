//! Creates a timestamped backup and deletes expired ones.
//!
//! A backup has a hidden name while it is being written or deleted, so every visible one is complete. Retention applies
//! only to the scheduled backups of the same cluster. Otherwise, a new and empty cluster would expire the
//! backups that are needed to recover its predecessor.

use std::fs::{self, File};
use std::io;
use std::path::{Path, PathBuf};
use std::time::SystemTime;

use anyhow::Context as _;
use dwell_admin::{Report, plural};
use dwell_client::Client;
use serde_json::json;

const INCOMPLETE_PREFIX: &str = ".dwell-incomplete-";
const LOCK: &str = ".dwell-lock";
/// The file that makes a backup subject to retention. It contains the backup's name, which exempts a renamed backup.
const MARKER: &str = "SCHEDULED";

/// Backs up the cluster, or only `namespace`, to a new subdirectory of `directory`. Then deletes all but the newest
/// `keep` backups.
pub async fn back_up(
    client: &Client,
    namespace: Option<&str>,
    directory: &Path,
    keep: u32,
    report: &dyn Report,
) -> anyhow::Result<()> {
    let context = || format!("cannot create a backup in {}", directory.display());
    let archive = Archive::open(directory).with_context(context)?;
    let name = humantime::format_rfc3339_millis(SystemTime::now()).to_string().replace(['-', ':'], "");
    let backup = dwell_admin::backup::create(client, namespace, &archive.incomplete(&name), None, report)
        .await
        .with_context(context)?;
    let cluster_id = &backup.description().cluster_id;
    archive.commit(&name, cluster_id).with_context(context)?;
    let deleted = archive.expire(&name, cluster_id, keep as usize);
    let deleted = deleted.with_context(|| format!("backup {name} was written, but old backups cannot be deleted"))?;
    let path = directory.join(name).display().to_string();
    let text = format!("wrote {path} and deleted {}", plural(deleted.len(), "old backup"));
    report.result(&text, json!({ "backup": path, "deleted": deleted }))
}

/// An exclusively locked directory of backups.
struct Archive {
    root: PathBuf,
    _lock: File,
}

impl Archive {
    /// Locks the directory and deletes incomplete backups, which could otherwise keep the volume full.
    fn open(root: &Path) -> anyhow::Result<Archive> {
        fs::create_dir_all(root)?;
        let lock = File::create(root.join(LOCK))?;
        lock.try_lock().context("cannot lock the directory; another backup may be running")?;
        let archive = Archive { root: root.to_owned(), _lock: lock };
        for name in archive.directories()?.iter().filter(|name| name.starts_with(INCOMPLETE_PREFIX)) {
            fs::remove_dir_all(root.join(name))?;
        }
        Ok(archive)
    }

    fn incomplete(&self, name: &str) -> PathBuf {
        self.root.join(format!("{INCOMPLETE_PREFIX}{name}"))
    }

    /// Durably gives a finished backup its final name.
    fn commit(&self, name: &str, cluster_id: &str) -> io::Result<()> {
        fs::write(self.incomplete(name).join(MARKER), marker(name, cluster_id))?;
        fs::rename(self.incomplete(name), self.root.join(name))?;
        File::open(&self.root)?.sync_all()
    }

    /// Deletes the oldest backups beyond `keep` and returns their names. Keeps `latest` even if the clock was set back.
    fn expire(&self, latest: &str, cluster_id: &str, keep: usize) -> io::Result<Vec<String>> {
        let is_own = |name: &str| {
            fs::read_to_string(self.root.join(name).join(MARKER)).is_ok_and(|text| text == marker(name, cluster_id))
        };
        let mut expired = self.directories()?;
        expired.retain(|name| name != latest && is_own(name));
        expired.truncate((expired.len() + 1).saturating_sub(keep));
        for name in &expired {
            fs::rename(self.root.join(name), self.incomplete(name))?;
            fs::remove_dir_all(self.incomplete(name))?;
        }
        Ok(expired)
    }

    /// Returns the sorted names of the subdirectories, excluding symbolic links.
    fn directories(&self) -> io::Result<Vec<String>> {
        let mut names: Vec<String> = Vec::new();
        for entry in fs::read_dir(&self.root)? {
            let entry = entry?;
            if entry.file_type()?.is_dir() {
                names.extend(entry.file_name().into_string().ok());
            }
        }
        names.sort();
        Ok(names)
    }
}

fn marker(name: &str, cluster_id: &str) -> String {
    format!("{name} of cluster {cluster_id}\n")
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn retention_deletes_only_old_scheduled_backups_of_the_same_cluster() {
        let root = tempfile::tempdir().unwrap();
        let archive = Archive::open(root.path()).unwrap();
        for (name, cluster_id) in [("1", "other"), ("2", "own"), ("3", "own"), ("4", "own"), ("5", "own")] {
            fs::create_dir(archive.incomplete(name)).unwrap();
            archive.commit(name, cluster_id).unwrap();
        }
        fs::create_dir(root.path().join("0-manual")).unwrap();
        fs::rename(root.path().join("2"), root.path().join("2-renamed")).unwrap();
        assert!(archive.expire("5", "own", 9).unwrap().is_empty());
        assert_eq!(archive.expire("5", "own", 2).unwrap(), ["3"]);
        assert_eq!(archive.expire("4", "own", 1).unwrap(), ["5"], "the clock was set back");
        assert_eq!(archive.directories().unwrap(), ["0-manual", "1", "2-renamed", "4"]);
    }

    #[test]
    fn an_incomplete_backup_is_deleted_unless_it_is_in_progress() {
        let root = tempfile::tempdir().unwrap();
        fs::create_dir(root.path().join(format!("{INCOMPLETE_PREFIX}1"))).unwrap();
        let archive = Archive::open(root.path()).unwrap();
        assert!(archive.directories().unwrap().is_empty());
        fs::create_dir(archive.incomplete("2")).unwrap();
        assert!(Archive::open(root.path()).is_err());
        assert!(archive.incomplete("2").exists());
    }
}
