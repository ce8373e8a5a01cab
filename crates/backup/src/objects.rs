//! Reads, writes and lists a repository's objects.

use std::fmt;
use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};
use std::time::SystemTime;

use bytes::Bytes;
use futures::future::BoxFuture;
use futures::stream::{self, BoxStream};
use futures::{StreamExt as _, TryStreamExt as _};
use object_store::path::Path;
use object_store::{ObjectStore, ObjectStoreExt as _, PutMode, PutPayload};
use prost::Message;
use tokio::task::spawn_blocking;

use crate::envelope::{Envelope, STORED_BYTES_MAX};
use crate::error::{Error, Result};
use crate::hedge::{hedged, patience};
use crate::location::Location;

/// The number of objects that one operation downloads ahead of its reader.
const DOWNLOADS_MAX: usize = 8;

/// An amount of traffic to and from the store, after compression.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
pub struct Transferred {
    /// The size of the objects that were written.
    pub sent_bytes: u64,
    /// The size of the objects that were read.
    pub received_bytes: u64,
}

/// An object in a listing.
#[derive(Debug, Clone)]
pub(crate) struct Listed {
    pub name: String,
    pub size_bytes: u64,
    /// The time of the last write, according to the store's clock.
    pub written: SystemTime,
}

impl Listed {
    pub fn file_name(&self) -> &str {
        self.name.rsplit('/').next().unwrap_or_default()
    }
}

/// A connection to a store, which seals everything that it writes and checks everything that it reads.
#[derive(Clone)]
pub(crate) struct Objects {
    pub location: Arc<Location>,
    pub envelope: Arc<Envelope>,
    pub progress: Arc<dyn Fn(Transferred) + Send + Sync>,
    store: Arc<dyn ObjectStore>,
    sent_bytes: Arc<AtomicU64>,
    received_bytes: Arc<AtomicU64>,
}

impl fmt::Debug for Objects {
    // The store is omitted because it holds credentials.
    fn fmt(&self, formatter: &mut fmt::Formatter<'_>) -> fmt::Result {
        fmt::Display::fmt(&self.location, formatter)
    }
}

impl Objects {
    pub fn new(location: &Location, store: Arc<dyn ObjectStore>) -> Objects {
        Objects {
            location: Arc::new(location.clone()),
            envelope: Arc::default(),
            progress: Arc::new(drop),
            store,
            sent_bytes: Arc::default(),
            received_bytes: Arc::default(),
        }
    }

    pub fn transferred(&self) -> Transferred {
        Transferred {
            sent_bytes: self.sent_bytes.load(Ordering::Relaxed),
            received_bytes: self.received_bytes.load(Ordering::Relaxed),
        }
    }

    pub fn missing(&self, name: &str) -> Error {
        Error::Missing { object: self.location.url(name) }
    }

    pub fn corrupt(&self, name: &str, reason: impl ToString) -> Error {
        Error::Corrupt { object: self.location.url(name), reason: reason.to_string() }
    }

    pub fn diverged(&self, name: &str) -> Error {
        Error::Diverged { object: self.location.url(name) }
    }

    fn failed(&self, name: &str, error: object_store::Error) -> Error {
        match error {
            object_store::Error::NotFound { .. } => self.missing(name),
            error => self.location.failed(name, &error),
        }
    }

    /// Makes a request that is safe to repeat, and whose body has `sent_bytes`.
    fn request<'a, F>(&self, sent_bytes: u64, request: impl Fn() -> F + Send + Sync + 'a) -> BoxFuture<'a, F::Output>
    where
        F: Future<Output: Send> + Send + 'a,
    {
        match self.location.directory() {
            // A file operation cannot be cancelled, so each repeat would block another thread.
            Some(_) => Box::pin(request()),
            None => Box::pin(hedged(patience(sent_bytes), request)),
        }
    }

    pub async fn get(&self, name: &str) -> Result<Bytes> {
        let path = Path::from(name);
        let response = self.request(0, || self.store.get(&path)).await.map_err(|error| self.failed(name, error))?;
        let received_bytes = response.meta.size;
        if received_bytes > STORED_BYTES_MAX as u64 {
            return Err(self.corrupt(name, "it is too large"));
        }
        let stored = response.bytes().await.map_err(|error| self.failed(name, error))?;
        self.received_bytes.fetch_add(received_bytes, Ordering::Relaxed);
        (self.progress)(Transferred { sent_bytes: 0, received_bytes });
        let envelope = self.envelope.clone();
        let url = self.location.url(name);
        let name = name.to_owned();
        spawn_blocking(move || envelope.open(&name, &url, stored.into())).await?
    }

    pub async fn read<T: Message + Default>(&self, name: &str) -> Result<T> {
        T::decode(self.get(name).await?).map_err(|error| self.corrupt(name, error))
    }

    /// Returns when an object was written, according to the store's clock, or `None` if it does not exist.
    pub async fn written(&self, name: &str) -> Result<Option<SystemTime>> {
        let path = Path::from(name);
        let head = self.request(0, || self.store.head(&path)).await.map_err(|error| self.failed(name, error));
        Ok(optional(head)?.map(|head| head.last_modified.into()))
    }

    /// Writes an object, replacing any that has the same name.
    pub async fn put(&self, name: &str, contents: Bytes) -> Result<()> {
        self.write(name, contents, PutMode::Overwrite).await.map(drop)
    }

    /// Writes a record unless the name is taken, and returns the record that is stored.
    ///
    /// The result does not say who wrote the record, because a retried request can conflict with its own first attempt.
    pub async fn create<T: Message + Default>(&self, name: &str, record: T) -> Result<T> {
        if self.write(name, record.encode_to_vec().into(), PutMode::Create).await? {
            return Ok(record);
        }
        drop(record);
        self.read(name).await
    }

    /// Fails if the store ignores the condition of a create-only write. `name` must already hold `record`.
    pub async fn check_create_only(&self, name: &str, record: impl Message) -> Result<()> {
        if self.write(name, record.encode_to_vec().into(), PutMode::Create).await? {
            let reason = "the store ignores `If-None-Match`, which an archive requires; use another store".to_owned();
            return Err(Error::Store { object: self.location.url(name), reason });
        }
        Ok(())
    }

    async fn write(&self, name: &str, contents: Bytes, mode: PutMode) -> Result<bool> {
        let envelope = self.envelope.clone();
        let url = self.location.url(name);
        let owned_name = name.to_owned();
        let stored = spawn_blocking(move || envelope.seal(&owned_name, &url, &contents)).await??;
        let sent_bytes = stored.len() as u64;
        let path = Path::from(name);
        let payload = PutPayload::from(stored);
        match self.request(sent_bytes, || self.store.put_opts(&path, payload.clone(), mode.clone().into())).await {
            Ok(_) => {
                self.sent_bytes.fetch_add(sent_bytes, Ordering::Relaxed);
                (self.progress)(Transferred { sent_bytes, received_bytes: 0 });
                Ok(true)
            }
            Err(object_store::Error::AlreadyExists { .. }) if mode == PutMode::Create => Ok(false),
            Err(error) => Err(self.location.failed(name, &error)),
        }
    }

    /// Deletes objects in any order, ignoring those that do not exist.
    pub async fn delete(&self, names: Vec<String>) -> Result<()> {
        let mut results = self.store.delete_stream(stream::iter(names).map(|name| Ok(Path::from(name))).boxed());
        while let Some(result) = results.next().await {
            optional(result.map_err(|error| self.failed("", error)))?;
        }
        Ok(())
    }

    /// Lists a folder recursively, sorted by name, because not every store sorts.
    pub async fn list(&self, folder: &str) -> Result<Vec<Listed>> {
        self.list_after(folder, None).await
    }

    /// Lists the objects whose names sort after `start`. Stores agree on that only in a folder without subfolders.
    pub async fn list_after(&self, folder: &str, start: Option<String>) -> Result<Vec<Listed>> {
        let prefix = Path::from(folder);
        let start = start.map(Path::from);
        let list = || match &start {
            Some(start) => self.store.list_with_offset(Some(&prefix), start),
            None => self.store.list(Some(&prefix)),
        };
        // Only the first page is requested repeatedly, because a long listing takes its time.
        let (first, rest) = self.request(0, || list().fuse().into_future()).await;
        let listing = stream::iter(first).chain(rest).map_ok(|object| Listed {
            name: object.location.into(),
            size_bytes: object.size,
            written: object.last_modified.into(),
        });
        let mut listed: Vec<_> = listing.try_collect().await.map_err(|error| self.location.failed(folder, &error))?;
        // Other tools leave folder markers and hidden files.
        listed.retain(|object| object.name != folder && !object.file_name().starts_with('.'));
        listed.sort_unstable_by(|a, b| a.name.cmp(&b.name));
        Ok(listed)
    }

    /// Returns whether a folder has no objects, without listing all of them.
    pub async fn is_empty(&self, folder: &str) -> Result<bool> {
        let first = self.store.list(Some(&folder.into())).try_next().await;
        Ok(first.map_err(|error| self.location.failed(folder, &error))?.is_none())
    }

    /// Returns the subfolders whose names are numbers, in order. Some stores include empty folders.
    pub async fn numbered_folders(&self, folder: &str) -> Result<Vec<u64>> {
        let listing = self.store.list_with_delimiter(Some(&folder.into())).await;
        let folders = listing.map_err(|error| self.location.failed(folder, &error))?.common_prefixes;
        let mut numbers: Vec<u64> = folders.iter().filter_map(|path| path.filename()?.parse().ok()).collect();
        numbers.sort_unstable();
        Ok(numbers)
    }

    /// Yields the result of `fetch` for each item, in order. The next few run as tasks, so that they make progress and
    /// do not time out while the reader is busy.
    pub fn prefetch<I, T, F>(
        &self,
        items: Vec<I>,
        fetch: impl Fn(Objects, I) -> F + Send + 'static,
    ) -> BoxStream<'static, Result<T>>
    where
        I: Send + 'static,
        T: Send + 'static,
        F: Future<Output = Result<T>> + Send + 'static,
    {
        let objects = self.clone();
        let tasks = stream::iter(items).map(move |item| tokio::spawn(fetch(objects.clone(), item)));
        tasks.buffered(DOWNLOADS_MAX).map(|joined| joined?).boxed()
    }
}

/// Turns a missing object into `None`.
pub(crate) fn optional<T>(result: Result<T>) -> Result<Option<T>> {
    match result {
        Err(Error::Missing { .. }) => Ok(None),
        result => result.map(Some),
    }
}

/// Turns a missing or corrupt object into `None`.
pub(crate) fn intact<T>(result: Result<T>) -> Result<Option<T>> {
    match result {
        Err(Error::Corrupt { .. }) => Ok(None),
        result => optional(result),
    }
}
