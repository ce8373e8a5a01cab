//! Uploads, downloads and deletes the chunks of bases.

use std::collections::{HashMap, HashSet};
use std::time::SystemTime;

use bytes::Bytes;
use futures::stream::BoxStream;
use tokio::task::{JoinSet, spawn_blocking};

use crate::error::Result;
use crate::lock::Lock;
use crate::objects::{Listed, Objects, intact};
use crate::records::{Base, Chunk};
use crate::{names, staging};

/// The number of chunks that one writer uploads at a time.
const UPLOADS_MAX: usize = 4;
/// The number of chunks that are deleted between two checks of the lock.
const DELETION_BATCH: usize = 100;

/// The names of the chunks in use, each with the time at which the last base that uses it was written.
pub(crate) type Uses = HashMap<String, SystemTime>;

/// An upload of the chunks of a backup or of an archived base. Dropping it abandons the upload.
#[derive(Debug)]
pub struct ChunkWriter {
    objects: Objects,
    scope: String,
    lock: Lock,
    /// The names of the chunks that are known to be intact in the store.
    stored: HashSet<String>,
    /// The names of the other chunks in the store, which are read before they are reused.
    unchecked: HashSet<String>,
    uploads: JoinSet<Result<String>>,
}

impl ChunkWriter {
    pub(crate) async fn begin(
        objects: &Objects,
        scope: String,
        uses: impl Future<Output = Result<Uses>>,
    ) -> Result<ChunkWriter> {
        let lock = Lock::for_writing(objects, &scope).await?;
        // An object store guards its data and charges for downloads, so a chunk is trusted unless it was overwritten
        // since its last use. A file can decay without a trace.
        let uses = match objects.location.directory() {
            Some(_) => Uses::new(),
            None => intact(uses.await)?.unwrap_or_default(),
        };
        let mut stored = HashSet::new();
        let mut unchecked = HashSet::new();
        for chunk in objects.list(&names::chunks(&scope)).await? {
            if uses.get(&chunk.name).is_some_and(|used| chunk.written < *used) {
                stored.insert(chunk.name);
            } else {
                unchecked.insert(chunk.name);
            }
        }
        Ok(ChunkWriter { objects: objects.clone(), scope, lock, stored, unchecked, uploads: JoinSet::new() })
    }

    /// Starts to upload a chunk of at most 256 MiB, unless it is stored intact. Waits while four uploads are running.
    ///
    /// # Errors
    /// Fails if an earlier upload has failed.
    pub async fn add(&mut self, contents: Bytes) -> Result<Chunk> {
        self.lock.check()?;
        let envelope = self.objects.envelope.clone();
        let hashed = contents.clone();
        let hash = spawn_blocking(move || envelope.hash(&hashed)).await?;
        let name = names::chunk(&self.scope, &hash);
        let size_bytes = contents.len() as u64;
        if !self.stored.contains(&name) {
            self.drain_to(UPLOADS_MAX - 1).await?;
            let objects = self.objects.clone();
            let exists = self.unchecked.remove(&name);
            self.uploads.spawn(async move {
                if !exists || intact(objects.get(&name).await)?.is_none_or(|stored| stored != contents) {
                    objects.put(&name, contents).await?;
                }
                Ok(name)
            });
        }
        Ok(Chunk { hash, size_bytes })
    }

    /// Abandons the upload. Unlike dropping it, this lets pruning continue even if the process exits next.
    pub async fn abandon(self) {
        drop(self.uploads);
        self.lock.release().await;
    }

    async fn drain_to(&mut self, running: usize) -> Result<()> {
        while self.uploads.len() > running
            && let Some(uploaded) = self.uploads.join_next().await
        {
            self.stored.insert(uploaded??);
        }
        Ok(())
    }

    /// Waits until every chunk of `bases` is stored. The caller holds the lock until it has written the bases.
    pub(crate) async fn finish(mut self, scope: &str, bases: &[Base]) -> Result<Lock> {
        self.drain_to(0).await?;
        if let Some(name) = bases.iter().flat_map(|base| used_by(scope, base)).find(|it| !self.stored.contains(it)) {
            return Err(self.objects.missing(&name));
        }
        self.lock.check()?;
        Ok(self.lock)
    }
}

/// Returns the names of a base's chunks, in order.
pub(crate) fn used_by(scope: &str, base: &Base) -> Vec<String> {
    base.chunks.iter().map(|chunk| names::chunk(scope, &chunk.hash)).collect()
}

pub(crate) fn download(objects: &Objects, names: Vec<String>) -> BoxStream<'static, Result<Bytes>> {
    objects.prefetch(names, |objects, name| async move { objects.get(&name).await })
}

/// The backups and objects that pruning deleted.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct Pruned {
    /// The IDs of the deleted backups, oldest first.
    pub backups: Vec<String>,
    /// The number of deleted objects.
    pub objects: u64,
    /// The stored size of the deleted objects.
    pub bytes: u64,
    /// Whether unused chunks were kept because an upload is running, or was interrupted in the last five minutes.
    pub deferred: bool,
}

impl Pruned {
    pub(crate) async fn delete(&mut self, objects: &Objects, listed: &[Listed]) -> Result<()> {
        objects.delete(listed.iter().map(|object| object.name.clone()).collect()).await?;
        self.objects += listed.len() as u64;
        self.bytes += listed.iter().map(|object| object.size_bytes).sum::<u64>();
        Ok(())
    }

    /// Deletes the chunks in `scope` whose names `used` does not return, and the remains of interrupted writes.
    pub(crate) async fn sweep<F>(&mut self, objects: &Objects, scope: &str, used: impl Fn() -> F) -> Result<()>
    where
        F: Future<Output = Result<Uses>>,
    {
        staging::discard(&objects.location, scope, staging::ABANDONED_AFTER).await?;
        let mut unused = objects.list(&names::chunks(scope)).await?;
        let names = used().await?;
        unused.retain(|chunk| !names.contains_key(&chunk.name));
        if unused.is_empty() {
            return Ok(());
        }
        let Some(lock) = Lock::for_pruning(objects, scope).await? else {
            self.deferred = true;
            return Ok(());
        };
        let result = async {
            // A writer may have finished before the lock was taken.
            let names = used().await?;
            unused.retain(|chunk| !names.contains_key(&chunk.name));
            for batch in unused.chunks(DELETION_BATCH) {
                lock.check()?;
                self.delete(objects, batch).await?;
            }
            Ok(())
        }
        .await;
        lock.release().await;
        result
    }
}
