//! Waits until servers have finished their deferred work, such as deletion and compaction.

use std::time::Duration;

use tokio::time::{Instant, sleep};

use crate::usage::Usage;

/// The mean CPU usage per server, in cores, below which a cluster is idle.
const IDLE_CORES_MAX: f64 = 0.08;
/// The number of consecutive idle seconds to wait for. It must exceed the pause before a server's deferred work.
const IDLE_SECONDS: u64 = 2;

/// Returns when the servers became idle, or `None` on timeout. `usages` reports the usage of each server so far.
pub async fn wait_until_idle(
    timeout_seconds: u64,
    usages: impl Fn() -> anyhow::Result<Vec<Usage>>,
) -> anyhow::Result<Option<Instant>> {
    let mut previous = mean_cpu_seconds(&usages()?);
    let mut idle_since = Instant::now();
    for _ in 0..timeout_seconds {
        sleep(Duration::from_secs(1)).await;
        let current = mean_cpu_seconds(&usages()?);
        if current - previous >= IDLE_CORES_MAX {
            idle_since = Instant::now();
        } else if idle_since.elapsed().as_secs() >= IDLE_SECONDS {
            return Ok(Some(idle_since));
        }
        previous = current;
    }
    Ok(None)
}

fn mean_cpu_seconds(usages: &[Usage]) -> f64 {
    usages.iter().map(|usage| usage.cpu_seconds).sum::<f64>() / usages.len() as f64
}
