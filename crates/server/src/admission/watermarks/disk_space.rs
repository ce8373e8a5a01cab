//! Measures disk usage, and reclaims space when the disk is nearly full.

use std::path::Path;
use std::time::Duration;

use dwell_consensus::group::Group;
use dwell_consensus::maintenance::reclaim::reclaim;
use dwell_consensus::runtime::blocking;
use dwell_storage::data_directory::{DataDirectory, Space};
use parking_lot::Mutex;
use tokio::time::Instant;

use super::metrics::WatermarkMetrics;
use crate::admission::resource_usage::ResourceMeter;

/// The interval between disk usage checks.
const CHECK_INTERVAL: Duration = Duration::from_secs(5);
/// The interval between scans of the data directory, as a multiple of the scan duration. Scans can be slow, because a
/// thousand Raft groups use ten thousand files.
const COUNTING_SHARE: u32 = 1000;
const COUNTING_INTERVAL_MAX: Duration = Duration::from_secs(30);
/// The pause between attempts to reclaim disk space.
const RECLAIM_INTERVAL: Duration = Duration::from_secs(5);

/// Space usage on the disk that holds the data directory.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Default)]
pub struct DiskSpace {
    /// The bytes available to this process.
    pub free_bytes: u64,
    /// The space used by the node's data.
    pub taken: Space,
}

/// Measures disk usage periodically and stores the result in `disk`. Never completes.
pub(super) async fn measure(
    meter: &ResourceMeter,
    data_directory: &Path,
    disk: &Mutex<DiskSpace>,
    metrics: &WatermarkMetrics,
) {
    let (mut taken, mut count_at) = (Space::default(), Instant::now());
    loop {
        let (directory, began) = (DataDirectory::new(data_directory), Instant::now());
        if began >= count_at
            && let Ok(counted) = blocking::offload(move || directory.space()).await
        {
            metrics.set_disk_usage(&counted);
            (taken, count_at) = (counted, began + (began.elapsed() * COUNTING_SHARE).min(COUNTING_INTERVAL_MAX));
        }
        let free_bytes = meter.read().await.disk_free_bytes.unwrap_or(0);
        *disk.lock() = DiskSpace { free_bytes, taken };
        tokio::time::sleep(CHECK_INTERVAL).await;
    }
}

/// Reclaims space whenever the free space is near `watermark_bytes`. Never completes.
pub(super) async fn reclaim_when_low(meter: &ResourceMeter, watermark_bytes: u64, groups: impl Fn() -> Vec<Group>) {
    loop {
        let free = meter.read().await.disk_free_bytes;
        if free.is_some_and(|free| is_low(free, watermark_bytes))
            && let Err(error) = reclaim(&groups()).await
        {
            tracing::warn!(%error, "low disk space: failed to reclaim unused space");
        }
        tokio::time::sleep(RECLAIM_INTERVAL).await;
    }
}

/// Returns whether free space is low enough to start reclaiming it. The threshold is 25% above `limit`, so cleanup
/// starts before publishes are rejected and continues after they are accepted again.
fn is_low(free: u64, limit: u64) -> bool {
    free < limit + limit / 4
}
