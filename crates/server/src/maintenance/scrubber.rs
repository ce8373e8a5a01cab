//! The scrubber verifies checksums to find latent corruption in this node's replicas. It runs periodically and on
//! request. A single rate limit applies to the disk reads of all scrubs.

use std::sync::Arc;
use std::time::Duration;

use dwell_consensus::group::Group;
use dwell_consensus::maintenance::scrub::{ReplicaScrub, ScrubError, ScrubProgress};
use dwell_consensus::runtime::blocking;
use dwell_metrics::RegistryExt as _;
use dwell_storage::corruption::CorruptPart;
use prometheus::{IntCounter, IntCounterVec, Registry};
use tokio::sync::{Mutex, watch};
use tokio::time::{Instant, sleep, sleep_until, timeout};

/// The delay between startup and the first checksum scrub. The delay is short so that even a node that restarts
/// frequently gets scrubbed.
const FIRST_PASS_DELAY: Duration = Duration::from_secs(60);
/// The minimum number of bytes charged to the rate limiter for each read, so that small reads are also throttled.
const STEP_BYTES_MIN: u64 = 16 << 10;
/// The maximum time to wait for the client to receive a scrub result. The node delivers the result first, because
/// handling any corruption that the scrub found may terminate the process.
const DELIVERY_TIMEOUT: Duration = Duration::from_secs(1);

/// The result of verifying one replica's checksums. Each variant except `Clean` holds a description of the problem.
#[derive(Debug, Clone)]
pub enum Outcome {
    /// All checksums match.
    Clean,
    /// Corrupt log entries were replaced by a snapshot.
    Repaired(String),
    /// The replica is corrupt and must be rebuilt.
    Corrupt(String),
    /// The scrub could not be completed.
    Failed(String),
}

impl Outcome {
    const LABELS: [&str; 4] = ["clean", "repaired", "corrupt", "failed"];

    fn label(&self) -> &'static str {
        match self {
            Outcome::Clean => "clean",
            Outcome::Repaired(_) => "repaired",
            Outcome::Corrupt(_) => "corrupt",
            Outcome::Failed(_) => "failed",
        }
    }
}

/// The status of a scrub (checksum verification) of one replica.
#[derive(Debug, Clone, Default)]
pub struct ScrubStatus {
    /// The progress so far.
    pub progress: ScrubProgress,
    /// The outcome, or `None` while the scrub is running.
    pub outcome: Option<Outcome>,
}

/// A handle to the scrubber, which verifies the checksums of a node's replicas in the background. Cheap to clone.
#[derive(Clone)]
pub struct Scrubber {
    limit: Arc<RateLimit>,
    bytes: IntCounter,
    outcomes: IntCounterVec,
}

impl Scrubber {
    /// Creates a scrubber that limits its total read rate to `bytes_per_second`. Fails if its metrics are already
    /// registered.
    pub fn new(bytes_per_second: u64, registry: &Registry) -> Result<Scrubber, prometheus::Error> {
        let bytes = registry.counter("dwell_scrub_bytes_total", "Bytes verified by the scrubber.")?;
        let help = "Replica scrubs, by outcome: `clean`, `repaired`, `corrupt` or `failed` (could not be completed).";
        let outcomes = registry.counter_by("dwell_scrubs_total", help, "outcome", &Outcome::LABELS)?;
        Ok(Scrubber { limit: Arc::new(RateLimit::new(bytes_per_second)), bytes, outcomes })
    }

    /// Scrubs the groups one at a time, and repeats this every `interval`. Returns immediately if `interval` is zero.
    pub async fn run_periodically(self, interval: Duration, groups: impl Fn() -> Vec<Group>) {
        if interval.is_zero() {
            return;
        }
        sleep(interval.min(FIRST_PASS_DELAY)).await;
        loop {
            let started = Instant::now();
            // Keep only the IDs, because holding a `Group` handle would delay the removal of its replica.
            let ids: Vec<_> = groups().iter().map(|group| group.group_id).collect();
            for id in ids {
                let scrub = groups().iter().find(|group| group.group_id == id).map(|group| self.start(group));
                if let Some(mut status) = scrub {
                    // An error means that the replica was removed.
                    let _ = status.wait_for(|status| status.outcome.is_some()).await;
                }
            }
            sleep_until(started + interval).await;
        }
    }

    /// Starts verifying a replica's checksums, and returns a receiver for the progress. Dropping the receiver cancels
    /// the scrub. If the replica stops, the channel closes without a result.
    pub fn start(&self, group: &Group) -> watch::Receiver<ScrubStatus> {
        let (status, receiver) = watch::channel(ScrubStatus::default());
        group.spawn(self.clone().run(group.clone(), status));
        receiver
    }

    async fn run(self, group: Group, status: watch::Sender<ScrubStatus>) {
        let group_id = group.group_id;
        let (outcome, corruption) = match self.scrub(group.clone(), &status).await {
            Ok(outcome) => (outcome, None),
            Err(ScrubError::Stopped) => return,
            Err(ScrubError::Corrupt(corruption)) => (Outcome::Corrupt(corruption.to_string()), Some(corruption)),
            Err(error) => (Outcome::Failed(error.to_string()), None),
        };
        if let Outcome::Repaired(reason) | Outcome::Corrupt(reason) | Outcome::Failed(reason) = &outcome {
            tracing::error!(group_id, outcome = outcome.label(), reason, "scrub failed or detected corruption");
        }
        self.outcomes.with_label_values(&[outcome.label()]).inc();
        status.send_modify(|status| status.outcome = Some(outcome));
        // A corrupt replica can be rebuilt only from a peer. If there is no peer, the replica keeps serving, so that
        // its intact messages can still be consumed.
        let has_peers = group.status().members.iter().any(|(node_id, _, votes)| *votes && *node_id != group.node_id);
        if let Some(corruption) = corruption.filter(|_| has_peers) {
            let _ = timeout(DELIVERY_TIMEOUT, status.closed()).await;
            blocking::in_place(|| corruption.report());
        }
    }

    async fn scrub(&self, group: Group, status: &watch::Sender<ScrubStatus>) -> Result<Outcome, ScrubError> {
        let mut scrub = ReplicaScrub::start(group).await?;
        let mut outcome = Outcome::Clean;
        while !scrub.is_finished() {
            if status.is_closed() {
                return Err(ScrubError::Stopped);
            }
            match self.limit.run(scrub.step()).await {
                Ok(bytes) => self.bytes.inc_by(bytes),
                Err(ScrubError::Corrupt(found)) if found.part == CorruptPart::Log && scrub.repair_log().await? => {
                    outcome = Outcome::Repaired(found.to_string());
                }
                Err(error) => return Err(error),
            }
            status.send_modify(|status| status.progress = scrub.progress());
        }
        Ok(outcome)
    }
}

/// A rate limiter for the scrubber's reads. Reads run one at a time in FIFO order. Each read is followed by a pause
/// proportional to the number of bytes read.
struct RateLimit {
    bytes_per_second: u64,
    next_step: Mutex<Instant>,
}

impl RateLimit {
    fn new(bytes_per_second: u64) -> RateLimit {
        RateLimit { bytes_per_second: bytes_per_second.max(1), next_step: Mutex::new(Instant::now()) }
    }

    async fn run(&self, step: impl Future<Output = Result<u64, ScrubError>>) -> Result<u64, ScrubError> {
        let mut next_step = self.next_step.lock().await;
        sleep_until(*next_step).await;
        let started = Instant::now();
        let bytes = step.await?;
        *next_step = started + Duration::from_secs_f64(bytes.max(STEP_BYTES_MIN) as f64 / self.bytes_per_second as f64);
        Ok(bytes)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[tokio::test(start_paused = true)]
    async fn concurrent_scrubs_share_the_rate_limit_and_idle_time_earns_no_burst() {
        let limit = RateLimit::new(1 << 20);
        sleep(Duration::from_secs(100)).await;
        let started = Instant::now();
        futures::future::join_all((0..5).map(|_| limit.run(async { Ok(2 << 20) }))).await;
        assert_eq!(started.elapsed().as_secs(), 8);
    }
}
