//! Keeps pruning from deleting the chunks of a base that is still being written.
//!
//! Each side writes a lock object and then lists the others, so at least one of two rivals sees the other. A writer
//! waits for a pruner, and a pruner gives way to a writer. The lock of a crashed process expires by the store's clock.

use std::time::{Duration, SystemTime};

use bytes::Bytes;
use tokio::sync::watch;
use tokio::task::JoinHandle;
use tokio::time::{sleep, timeout};

use crate::envelope::random;
use crate::error::{Error, Result};
use crate::names;
use crate::objects::Objects;

/// The age at which others ignore a lock.
const EXPIRY: Duration = Duration::from_secs(300);
/// The age at which the holder stops relying on a lock. The margin to [`EXPIRY`] covers a request and its retries.
const VALIDITY: Duration = Duration::from_secs(180);
const RENEWAL_INTERVAL: Duration = Duration::from_secs(20);
const RETRY_INTERVAL: Duration = Duration::from_secs(1);
const WRITER: &str = "write-";
const PRUNER: &str = "prune-";

/// A lock on the chunks of one scope. If it is dropped, it is released in the background.
#[derive(Debug)]
pub(crate) struct Lock {
    objects: Objects,
    name: String,
    /// The start of the last successful write. Unlike a monotonic clock, this counts the time that a host is suspended.
    renewed: watch::Receiver<SystemTime>,
    task: JoinHandle<()>,
}

impl Lock {
    /// Locks `scope` for writing, and waits until nobody prunes it.
    pub async fn for_writing(objects: &Objects, scope: &str) -> Result<Lock> {
        let lock = Lock::announce(objects, scope, WRITER).await?;
        while lock.has_rival(scope, PRUNER).await? {
            sleep(RETRY_INTERVAL).await;
        }
        Ok(lock)
    }

    /// Locks `scope` for pruning, or returns `None` if somebody writes to it.
    pub async fn for_pruning(objects: &Objects, scope: &str) -> Result<Option<Lock>> {
        let lock = Lock::announce(objects, scope, PRUNER).await?;
        if lock.has_rival(scope, WRITER).await? {
            lock.release().await;
            return Ok(None);
        }
        Ok(Some(lock))
    }

    async fn announce(objects: &Objects, scope: &str, role: &str) -> Result<Lock> {
        let name = format!("{}/{role}{}", names::locks(scope), names::hex(&random::<16>()?));
        let (sender, renewed) = watch::channel(SystemTime::now());
        // The task starts first, so that it also cleans up after a write that fails or is cancelled.
        let task = tokio::spawn(hold(objects.clone(), name.clone(), sender));
        objects.put(&name, Bytes::new()).await?;
        Ok(Lock { objects: objects.clone(), name, renewed, task })
    }

    async fn has_rival(&self, scope: &str, role: &str) -> Result<bool> {
        let locks = self.objects.list(&names::locks(scope)).await?;
        let own = locks.iter().find(|lock| lock.name == self.name);
        let now = own.ok_or_else(|| self.objects.missing(&self.name))?.written;
        let (live, expired): (Vec<_>, Vec<_>) = locks.into_iter().partition(|lock| lock.written + EXPIRY > now);
        // A writer may lack the permission to delete, and expired locks do no harm.
        let _ = self.objects.delete(expired.into_iter().map(|lock| lock.name).collect()).await;
        Ok(live.iter().any(|lock| lock.file_name().starts_with(role)))
    }

    /// Fails unless the lock has been held without interruption, and will outlast another request.
    pub fn check(&self) -> Result<()> {
        if is_valid(*self.renewed.borrow()) {
            return Ok(());
        }
        Err(Error::LockExpired { object: self.objects.location.url(&self.name) })
    }

    /// Deletes the lock. If that fails, the lock expires.
    pub async fn release(self) {
        drop(self.renewed);
        let _ = self.task.await;
    }
}

fn is_valid(renewed: SystemTime) -> bool {
    renewed.elapsed().unwrap_or_default() < VALIDITY
}

/// Renews a lock until its holder drops it, and then deletes it.
async fn hold(objects: Objects, name: String, renewed: watch::Sender<SystemTime>) {
    while timeout(RENEWAL_INTERVAL, renewed.closed()).await.is_err() {
        renew(&objects, &name, &renewed).await;
    }
    let _ = objects.delete(vec![name]).await;
}

async fn renew(objects: &Objects, name: &str, renewed: &watch::Sender<SystemTime>) {
    let started = SystemTime::now();
    if objects.put(name, Bytes::new()).await.is_ok() && is_valid(*renewed.borrow()) {
        renewed.send_replace(started);
    }
}

#[cfg(test)]
mod tests {
    use std::sync::Arc;

    use object_store::memory::InMemory;

    use super::*;

    #[tokio::test]
    async fn a_lock_is_renewed_unless_it_has_lapsed() {
        let objects = Objects::new(&"s3://bucket".parse().unwrap(), Arc::new(InMemory::new()));
        for (age, is_held) in [(RENEWAL_INTERVAL, true), (VALIDITY, false)] {
            let before = SystemTime::now() - age;
            let (sender, renewed) = watch::channel(before);
            let lock = Lock { renewed, ..Lock::for_writing(&objects, "scope").await.unwrap() };
            renew(&objects, &lock.name, &sender).await;
            assert_eq!((*sender.borrow() > before, lock.check().is_ok()), (is_held, is_held));
        }
    }
}
