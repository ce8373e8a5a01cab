//! What takes the disk, and what is done while little of it is free.

use std::path::{Path, PathBuf};
use std::time::Duration;

use dwell_consensus::blocking;
use dwell_consensus::group::Group;
use dwell_consensus::reclaim::reclaim;
use dwell_storage::recovery::{DataDirectory, Space};
use tokio::time::Instant;

use super::{Meter, Watermarks};

/// How often it is looked what takes the disk.
const LOOK_INTERVAL: Duration = Duration::from_secs(5);
/// The files are added up no more than one part in so many of the time: a thousand groups have ten thousand.
const COUNTING_SHARE: u32 = 1000;
const COUNTING_INTERVAL_MAX: Duration = Duration::from_secs(30);
/// How long nothing is given back after it was.
const RECLAIM_INTERVAL: Duration = Duration::from_secs(5);

/// The disk where the data is.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Default)]
pub struct DiskSpace {
    /// Bytes that are free for this process.
    pub free_bytes: u64,
    /// What the node's data takes.
    pub taken: Space,
}

impl Watermarks {
    /// What takes the disk: as of half a minute ago at most.
    pub fn disk(&self) -> DiskSpace {
        *self.inner.disk.lock()
    }

    /// Looks again and again what takes the disk, and gives back what nobody needs any more while it runs short.
    pub async fn keep_room(self, meter: Meter, data_directory: PathBuf, groups: impl Fn() -> Vec<Group>) {
        tokio::join!(self.look_at_disk(&meter, &data_directory), self.reclaim(&meter, groups));
    }

    async fn look_at_disk(&self, meter: &Meter, data_directory: &Path) {
        let (mut taken, mut count_at) = (Space::default(), Instant::now());
        loop {
            let (directory, began) = (DataDirectory::new(data_directory), Instant::now());
            if began >= count_at
                && let Ok(counted) = blocking::apart(move || directory.space()).await
            {
                self.inner.metrics.set_taken(&counted);
                (taken, count_at) = (counted, began + (began.elapsed() * COUNTING_SHARE).min(COUNTING_INTERVAL_MAX));
            }
            let free_bytes = meter.read().await.disk_free_bytes.unwrap_or(0);
            *self.inner.disk.lock() = DiskSpace { free_bytes, taken };
            tokio::time::sleep(LOOK_INTERVAL).await;
        }
    }

    async fn reclaim(&self, meter: &Meter, groups: impl Fn() -> Vec<Group>) {
        loop {
            let free = meter.read().await.disk_free_bytes;
            if free.is_some_and(|free| is_short(free, self.inner.limits.disk_free_bytes))
                && let Err(error) = reclaim(&groups()).await
            {
                tracing::warn!(%error, "the disk runs short, and not all was given back that could be");
            }
            tokio::time::sleep(RECLAIM_INTERVAL).await;
        }
    }
}

/// Before publishes are refused, and until they are taken again by some margin.
fn is_short(free: u64, limit: u64) -> bool {
    free < limit + limit / 4
}
