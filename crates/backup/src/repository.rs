//! Opens a repository, and offers its operations.

use std::fmt::Display;
use std::sync::Arc;

use bytes::Bytes;

use crate::archive::Archive;
use crate::backups::{self, Retention};
use crate::chunks::{ChunkWriter, Pruned};
use crate::envelope::{Envelope, Key, random};
use crate::error::{Error, Result};
use crate::group_plan::GroupPlan;
use crate::history::{self, ArchivedNamespace};
use crate::location::Location;
use crate::names;
use crate::objects::{Objects, Transferred, optional};
use crate::plan::{self, Plan, Target};
use crate::records::{Backup, Claim, Descriptor};
use crate::verify::{self, ChunkOwner, Verified};

/// Any number of backups, and at most one cluster's archive. A failed request is retried for up to 15 seconds.
#[derive(Debug, Clone)]
pub struct Repository {
    objects: Objects,
}

impl Repository {
    /// Opens an existing repository, without writing to it.
    ///
    /// # Errors
    /// Fails if there is no repository, or if `key` differs from the one that it was created with.
    pub async fn open(location: &Location, key: Option<&Key>) -> Result<Repository> {
        let objects = Objects::new(location, location.connect(&[]).await?);
        let descriptor = read_descriptor(&objects).await?;
        Repository::unlock(objects, descriptor.ok_or(Error::NoRepository { location: location.to_string() })?, key)
    }

    /// Opens a repository, creating it if necessary. A new repository is encrypted if there is a `key`.
    pub async fn open_or_create(location: &Location, key: Option<&Key>) -> Result<Repository> {
        let store = location.connect(&[names::BACKUPS, names::ARCHIVE]).await?;
        Repository::initialize(Objects::new(location, store), key).await
    }

    pub(crate) async fn initialize(objects: Objects, key: Option<&Key>) -> Result<Repository> {
        let descriptor = match read_descriptor(&objects).await? {
            Some(descriptor) => descriptor,
            None => {
                let id = Bytes::copy_from_slice(&random::<16>()?);
                let key_check = key.map(|key| key.check(&id)).unwrap_or_default();
                objects.create(names::DESCRIPTOR, Descriptor { id, key_check }).await?
            }
        };
        Repository::unlock(objects, descriptor, key)
    }

    fn unlock(mut objects: Objects, descriptor: Descriptor, key: Option<&Key>) -> Result<Repository> {
        let Descriptor { id, key_check } = descriptor;
        let location = objects.location.to_string();
        match key {
            None if !key_check.is_empty() => Err(Error::KeyRequired { location }),
            Some(_) if key_check.is_empty() => Err(Error::NotEncrypted { location }),
            Some(key) if key.check(&id) != key_check => Err(Error::WrongKey { location }),
            _ => {
                objects.envelope = Arc::new(Envelope { repository_id: id, key: key.cloned() });
                Ok(Repository { objects })
            }
        }
    }

    /// Calls `progress` with the size of each object that is sent or received from now on.
    #[must_use]
    pub fn with_progress(mut self, progress: impl Fn(Transferred) + Send + Sync + 'static) -> Repository {
        self.objects.progress = Arc::new(progress);
        self
    }

    /// Returns the total traffic since the repository was opened.
    pub fn transferred(&self) -> Transferred {
        self.objects.transferred()
    }

    /// Returns the location that the repository was opened at.
    pub fn location(&self) -> &Location {
        &self.objects.location
    }

    /// Starts the upload of a backup. Waits while backups are being pruned.
    pub async fn begin_backup(&self) -> Result<ChunkWriter> {
        ChunkWriter::begin(&self.objects, names::BACKUPS.to_owned(), backups::used_chunks(&self.objects)).await
    }

    /// Completes the upload of a backup, which does not exist until then, and gives it an ID.
    pub async fn commit_backup(&self, writer: ChunkWriter, backup: Backup) -> Result<Backup> {
        backups::commit(&self.objects, writer, backup).await
    }

    /// Returns all backups, oldest first, with an error in the place of each unreadable one.
    pub async fn backups(&self) -> Result<Vec<Result<Backup>>> {
        backups::each(&self.objects).await
    }

    /// Returns one backup, or [`Error::NoBackup`].
    pub async fn backup(&self, id: &str) -> Result<Backup> {
        backups::read(&self.objects, id).await
    }

    /// Deletes expired backups and unused chunks. Deletes nothing if any manifest is unreadable.
    pub async fn prune_backups(&self, retention: Retention) -> Result<Pruned> {
        backups::prune(&self.objects, retention).await
    }

    /// Downloads and checks one backup, or else all backups and the archive. Chunks are opaque to this crate, so
    /// `check_chunk` decides whether each can be restored.
    ///
    /// # Errors
    /// Names the first object that is missing, corrupt, foreign or unusable. A gap that the cluster has recorded is not
    /// an error.
    pub async fn verify<E: Display>(
        &self,
        backup_id: Option<&str>,
        check_chunk: impl Fn(ChunkOwner, &Bytes) -> std::result::Result<(), E> + Sync,
    ) -> Result<Verified> {
        let check = |owner, chunk: &Bytes| check_chunk(owner, chunk).err().map(|error| error.to_string());
        verify::verify(&self.objects, backup_id, &check).await
    }

    /// Returns the times that each namespace was archived for, or why they cannot be read. Only
    /// [`verify`](Self::verify) finds all lost objects.
    pub async fn archived_namespaces(&self) -> Result<Vec<Result<ArchivedNamespace>>> {
        history::namespaces(&self.objects).await
    }

    /// Passes one chunk of the archive to `check_chunk`, which decides whether this version can restore it. One cluster
    /// writes the whole archive, so the answer holds for all of it. Succeeds if there is no archive.
    ///
    /// # Errors
    /// Returns [`Error::Unusable`] if the chunk is refused, or else why it cannot be read.
    pub async fn check_archive_format<E: Display>(
        &self,
        check_chunk: impl Fn(&Bytes) -> std::result::Result<(), E>,
    ) -> Result<()> {
        let Some(name) = history::sample_chunk(&self.objects).await? else { return Ok(()) };
        let chunk = self.objects.get(&name).await?;
        let object = self.objects.location.url(&name);
        check_chunk(&chunk).map_err(|error| Error::Unusable { object, reason: error.to_string() })
    }

    /// Returns the [archived namespaces](Self::archived_namespaces), and fails if any is unreadable.
    pub async fn archive_ranges(&self) -> Result<Vec<ArchivedNamespace>> {
        self.archived_namespaces().await?.into_iter().collect()
    }

    /// Plans the restore of a cluster.
    ///
    /// # Errors
    /// Fails if the repository does not reach `target`. It never substitutes an earlier moment.
    pub async fn plan(&self, target: &Target) -> Result<Plan> {
        plan::plan(&self.objects, target, None).await
    }

    /// Plans the restore of the namespace that had `name` at `target`, even if it has since been deleted. Returns one
    /// plan, or one for each partition.
    pub async fn plan_namespace(&self, target: &Target, name: &str) -> Result<Vec<GroupPlan>> {
        let plan = plan::plan(&self.objects, target, Some(name)).await?;
        if plan.root.base.namespace == name { Ok(vec![plan.root]) } else { plan.partitions().await }
    }

    /// Returns the cluster that has claimed the archive, if any, even if that archive has been deleted.
    pub async fn claimant(&self) -> Result<Option<Claim>> {
        match optional(self.objects.read::<Claim>(names::CLAIM).await)? {
            None => optional(self.objects.read(&names::owner(&self.objects.envelope.repository_id)).await),
            claim => Ok(claim),
        }
    }

    /// Opens the archive for writing. The first claim lasts until the whole repository is deleted.
    ///
    /// # Errors
    /// Returns [`Error::Claimed`] if the archive has a different claim.
    pub async fn claim(&self, claim: Claim) -> Result<Archive> {
        Archive::claim(&self.objects, claim).await
    }
}

/// Returns the repository's descriptor, or `None` if the location is unused.
async fn read_descriptor(objects: &Objects) -> Result<Option<Descriptor>> {
    if let Some(descriptor) = optional(objects.read(names::DESCRIPTOR).await)? {
        return Ok(Some(descriptor));
    }
    if objects.list(names::BACKUPS).await?.is_empty() && history::is_vacant(objects).await? {
        return Ok(None);
    }
    // The descriptor is either new or lost. A replacement would reuse chunks that it cannot read.
    objects.read(names::DESCRIPTOR).await.map(Some)
}
