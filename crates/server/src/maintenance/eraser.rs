//! The eraser removes deleted data from this node's files, periodically and on request.
//!
//! A request is stored in the system group, so a node that was down or cut off fulfills it when it returns.

mod pass;

use std::sync::Arc;
use std::time::{Duration, SystemTime, UNIX_EPOCH};

use dwell_consensus::group::Consistency;
use dwell_consensus::runtime::blocking;
use dwell_machine::Machine;
use dwell_metrics::RegistryExt as _;
use dwell_proto::v1;
use dwell_storage::data_directory::{DataDirectory, ErasureRecord};
use dwell_storage::state::StateResources;
use dwell_transport::logging::WARNING_DELAY;
use parking_lot::Mutex;
use prometheus::Registry;
use tokio::time::{Instant, sleep};

pub use self::pass::NodeFiles;
use self::pass::Pass;

/// The interval between checks for a new request.
const POLL_INTERVAL: Duration = Duration::from_millis(500);
/// The bounds of the delay before an incomplete pass is continued. The delay doubles each time.
const RETRY_MIN: Duration = Duration::from_secs(2);
const RETRY_MAX: Duration = Duration::from_secs(600);

/// A handle to the eraser. Cheap to clone.
#[derive(Clone)]
pub struct Eraser {
    /// The time within which deleted data must be gone.
    interval: Duration,
    databases: StateResources,
    state: Arc<Mutex<State>>,
}

struct State {
    status: v1::GetErasureStatusResponse,
    /// The number of installed snapshots that the latest attempt has covered.
    snapshots_installed: u64,
    /// The age that the last complete pass had at `measured_at`. A running node does not depend on its wall clock.
    age: Duration,
    measured_at: Instant,
}

impl State {
    fn age(&self) -> Duration {
        self.age + self.measured_at.elapsed()
    }
}

impl Eraser {
    /// Creates an eraser that removes data within `interval` of its deletion. Fails if its metrics are already
    /// registered.
    pub fn new(
        interval: Duration,
        databases: &StateResources,
        registry: &Registry,
    ) -> Result<Eraser, prometheus::Error> {
        let state = State {
            status: Default::default(),
            snapshots_installed: 0,
            age: Duration::ZERO,
            measured_at: Instant::now(),
        };
        let state = Arc::new(Mutex::new(state));
        let measured = state.clone();
        let help = "Time since the start of the last complete erasure. Data that was deleted earlier is in none of \
                    this node's files.";
        registry.gauge_fn("dwell_erasure_age_seconds", help, move || measured.lock().age().as_secs_f64())?;
        let help = "The time within which deleted data must be erased, from `erasure_interval_ms`.";
        registry.constant("dwell_erasure_interval_seconds", help, interval.as_secs())?;
        Ok(Eraser { interval, databases: databases.clone(), state })
    }

    /// Returns the outcome of the latest attempt.
    pub fn status(&self) -> v1::GetErasureStatusResponse {
        let state = self.state.lock();
        let mut status = state.status.clone();
        if self.databases.snapshots_installed() > state.snapshots_installed {
            status.problems.push("a replica has since received a snapshot, which may hold deleted data".to_owned());
        }
        status
    }

    /// Erases until the system group stops.
    pub async fn run(self, files: NodeFiles) {
        blocking::in_place(|| self.load(&files.directory));
        let mut incomplete = None::<Pass>;
        let mut retry_at = Instant::now();
        let mut retry_delay = RETRY_MIN;
        let mut period = staggered_period(self.interval, rand::random());
        while let Ok(request_id) =
            files.cluster_view.system().read(Consistency::Stale, Machine::erasure_request_id).await
        {
            let (is_due, attempted_id) = {
                let state = self.state.lock();
                let is_due = match &incomplete {
                    Some(pass) => pass.started.elapsed() >= self.interval / 2,
                    None => state.age() >= period,
                };
                (is_due, state.status.attempted_request_id)
            };
            if request_id > attempted_id || is_due {
                period = staggered_period(self.interval, rand::random());
                let record = ErasureRecord { request_id: request_id.max(attempted_id), started_at_ms: wall_clock_ms() };
                let patience = archive_patience(self.interval, self.state.lock().age(), request_id > attempted_id);
                incomplete = Some(Pass::new(record, patience));
                retry_at = Instant::now();
                retry_delay = RETRY_MIN;
            }
            if let Some(mut pass) = incomplete.take_if(|_| Instant::now() >= retry_at)
                && !self.attempt(&mut pass, &files).await
            {
                incomplete = Some(pass);
                retry_at = Instant::now() + retry_delay;
                retry_delay = (retry_delay * 2).min(self.interval / 16).clamp(RETRY_MIN, RETRY_MAX);
            }
            sleep(POLL_INTERVAL).await;
        }
    }

    /// Continues a pass, and returns whether it is complete.
    async fn attempt(&self, pass: &mut Pass, files: &NodeFiles) -> bool {
        let problems = pass.attempt(files).await;
        match problems.first() {
            // An election or a restart can interrupt a pass.
            Some(first) if pass.started.elapsed() < WARNING_DELAY => {
                tracing::info!(problems = problems.len(), %first, "erasure is incomplete; retrying");
            }
            Some(first) => tracing::warn!(problems = problems.len(), %first, "erasure is incomplete; retrying"),
            None => tracing::info!(elapsed_s = pass.started.elapsed().as_secs(), "erased deleted data"),
        }
        let is_complete = problems.is_empty();
        let mut state = self.state.lock();
        if is_complete {
            state.age = Duration::ZERO;
            state.measured_at = pass.started;
        }
        state.status.attempted_request_id = pass.record.request_id;
        state.status.problems = problems;
        state.snapshots_installed = pass.snapshots_installed;
        is_complete
    }

    fn load(&self, directory: &DataDirectory) {
        let now_ms = wall_clock_ms();
        let new = ErasureRecord { request_id: 0, started_at_ms: now_ms };
        let loaded = directory.last_erasure().and_then(|record| match record {
            Some(record) => Ok(record),
            None => directory.write_last_erasure(new).map(|()| new),
        });
        let record = loaded.unwrap_or_else(|error| {
            tracing::warn!(%error, "the time of the last erasure is unknown; erasing now");
            ErasureRecord::default()
        });
        let mut state = self.state.lock();
        state.status.attempted_request_id = record.request_id;
        // If the clock was set back, the age is unknown, so a pass is due.
        state.age = now_ms.checked_sub(record.started_at_ms).map_or(self.interval / 2, Duration::from_millis);
    }
}

/// Returns the time from the start of one pass to the start of the next, given a `random` number from 0 to 1.
///
/// Data can be deleted just after a pass starts, so the next one must have half of the interval left to finish. It
/// starts somewhat earlier, so that nodes that were created or asked to erase together do not all compact at once.
fn staggered_period(interval: Duration, random: f64) -> Duration {
    interval / 2 - (interval / 8).mul_f64(random)
}

/// Returns how long a new pass may wait for the archive, given the `age` of the last complete one.
fn archive_patience(interval: Duration, age: Duration, is_requested: bool) -> Duration {
    if is_requested { Duration::ZERO } else { (interval * 3 / 4).saturating_sub(age) }
}

fn wall_clock_ms() -> u64 {
    SystemTime::now().duration_since(UNIX_EPOCH).unwrap_or_default().as_millis() as u64
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn staggered_passes_have_at_least_half_of_the_interval_to_finish() {
        let periods = [0.0, 0.5, 1.0].map(|random| staggered_period(Duration::from_secs(80), random).as_secs());
        assert_eq!(periods, [40, 35, 30]);
    }

    #[test]
    fn only_a_periodic_pass_with_time_to_spare_waits_for_the_archive() {
        let patience = |age, is_requested| {
            archive_patience(Duration::from_secs(100), Duration::from_secs(age), is_requested).as_secs()
        };
        assert_eq!([patience(50, false), patience(80, false), patience(50, true)], [25, 0, 0]);
    }
}
