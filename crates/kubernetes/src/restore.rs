//! Restores an archive or a backup on the pods that bootstrap a new cluster.
//!
//! # Correctness
//!
//! A pod builds its whole data directory, including its node ID, under a temporary name and then renames it. After a
//! crash, the pod is therefore either empty or fully restored. The new cluster ID is derived from the restored log
//! positions. Each pod reports it to the others, and no node starts until all bootstrap pods report the same one.

use std::fs::{self, File};
use std::io::{self, ErrorKind};
use std::path::{Path, PathBuf};
use std::time::Duration;

use anyhow::Context as _;
use dwell_backup::{Key, Location, Plan, Repository, RestoreProgress, Target};
use dwell_server::Config;
use dwell_server::offline::restore::restore;
use dwell_storage::data_directory::enrolment::Enrolment;

/// The interval at which a restore logs its progress.
const PROGRESS_INTERVAL: Duration = Duration::from_secs(10);
/// The file in the data directory that contains the cluster ID that the restore produced.
const RESTORED: &str = "RESTORED";

/// The data from which to bootstrap a new cluster.
pub struct RestoreSource {
    /// The repository.
    pub location: Location,
    /// The file with the repository's key, if it is encrypted.
    pub key_file: Option<PathBuf>,
    /// The backup or moment to restore.
    pub target: Target,
    /// The namespaces to leave out.
    pub omit: Vec<String>,
}

impl RestoreSource {
    /// Opens the repository and finds the target in it.
    pub(crate) async fn plan(&self) -> Result<Plan, dwell_backup::Error> {
        let key = self.key_file.as_deref().map(Key::read).transpose()?;
        let repository = Repository::open(&self.location, key.as_ref()).await?;
        repository.plan(&self.target).await
    }
}

/// A request to restore this pod's data directory.
pub struct Restore {
    /// The data to restore.
    pub source: RestoreSource,
    /// The configuration of this pod as a bootstrap node. Its data directory must not be a mount point.
    pub config: Config,
}

impl Restore {
    /// Restores the data, and persists `enrolment` with it.
    pub(crate) async fn run(&self, enrolment: Enrolment) -> anyhow::Result<()> {
        let context = || format!("cannot restore {} to {}", self.source.location, self.config.data_dir.display());
        let staging = stage(&self.config.data_dir).with_context(context)?;
        let plan = self.source.plan().await.with_context(context)?;
        let config = Config { data_dir: staging.clone(), ..self.config.clone() };
        let progress = RestoreProgress::new(PROGRESS_INTERVAL, |line| tracing::info!("restoring {line}"));
        let restored = restore(&plan, &self.source.omit, &config, &progress).await.with_context(context)?;
        if !restored.omitted.is_empty() {
            let namespaces = restored.omitted.join(", ");
            tracing::warn!(namespaces, "namespaces of the original cluster were not restored");
        }
        enrolment.write(&staging).with_context(context)?;
        commit(&staging, &self.config.data_dir, restored.cluster_id.0).with_context(context)?;
        tracing::info!(
            recovery_point_ms = restored.recovery_point_ms,
            users = restored.users.join(", "),
            "restored the data; review its users; nothing is delivered until you run `dwell cluster resume`"
        );
        Ok(())
    }
}

/// Returns the cluster ID of a data directory that was restored, and `None` for any other.
pub(crate) fn restored_cluster_id(data_directory: &Path) -> anyhow::Result<Option<u64>> {
    let path = data_directory.join(RESTORED);
    let context = || format!("cannot read {}", path.display());
    match fs::read_to_string(&path) {
        Err(error) if error.kind() == ErrorKind::NotFound => Ok(None),
        text => Ok(Some(text.with_context(context)?.parse::<u64>().with_context(context)?)),
    }
}

/// Creates an empty staging directory beside `directory`, in place of any from an interrupted restore.
fn stage(directory: &Path) -> io::Result<PathBuf> {
    let staging = directory.with_extension("restoring");
    if staging.try_exists()? {
        fs::remove_dir_all(&staging)?;
    }
    fs::create_dir_all(&staging)?;
    Ok(staging)
}

/// Marks `staging` as restored, and durably renames it. Fails if `directory` already has contents.
fn commit(staging: &Path, directory: &Path, cluster_id: u64) -> io::Result<()> {
    fs::write(staging.join(RESTORED), cluster_id.to_string())?;
    File::open(staging.join(RESTORED))?.sync_all()?;
    File::open(staging)?.sync_all()?;
    fs::rename(staging, directory)?;
    File::open(directory.join(".."))?.sync_all()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_restore_is_all_or_nothing_and_never_replaces_data() {
        let volume = tempfile::tempdir().unwrap();
        let data = volume.path().join("data");
        fs::write(stage(&data).unwrap().join("half"), "").unwrap();
        assert!(!data.exists());
        assert_eq!(restored_cluster_id(&data).unwrap(), None);
        let restore = |cluster_id| commit(&stage(&data).unwrap(), &data, cluster_id);
        restore(7).unwrap();
        assert!(!data.join("half").exists());
        assert!(restore(8).is_err());
        assert_eq!(restored_cluster_id(&data).unwrap(), Some(7));
    }
}
