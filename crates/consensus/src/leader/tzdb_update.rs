//! Updates a Raft group's time zone database to the version bundled in the leader's binary.

use std::sync::Arc;
use std::time::Duration;

use dwell_machine::{Command, MovedSchedule, Reply, build_tzdb_version, bundled_tzdb_update};
use tokio::sync::watch;
use tokio::time::Instant;

use crate::proposer::{Batching, Proposer};
use crate::raft::leadership::{Leadership, Tenure};
use crate::raft::reads::{Consistency, Reads};
use crate::replica::recovery::Recovery;

/// The maximum number of affected schedules to list in the log message.
const NAMED_MAX: usize = 10;

/// The delay before retrying a rejected update. It is long because each attempt writes a large log entry.
const RETRY_INTERVAL: Duration = Duration::from_secs(600);

/// An updater that replaces a Raft group's time zone database if this binary includes a newer version.
#[derive(Clone)]
pub struct TzdbUpdater {
    leadership: watch::Receiver<Leadership>,
    reads: Reads,
    proposer: Proposer,
    /// The error and time of the last rejected update. Used to log each error only once and to delay the next attempt.
    refused: Arc<tokio::sync::Mutex<Option<(String, Instant)>>>,
}

impl TzdbUpdater {
    pub(crate) fn new(leadership: watch::Receiver<Leadership>, reads: Reads, proposer: Proposer) -> Self {
        Self { refused: Arc::default(), leadership, reads, proposer }
    }

    /// Proposes the bundled time zone database if this node is the leader and the group's database is older.
    ///
    /// The system group calls this method periodically. A namespace does not call it until it needs time zones, because
    /// the update adds a 220 KB entry to the log.
    pub async fn update(&self) {
        if !self.leadership.borrow().is_local {
            return;
        }
        let mut refused = self.refused.lock().await;
        if refused.as_ref().is_some_and(|(_, at)| at.elapsed() < RETRY_INTERVAL) {
            return;
        }
        let wanted =
            self.reads.read(Consistency::Stale, |machine| machine.needs_bundled_tzdb(build_tzdb_version())).await;
        if !wanted.unwrap_or(false) {
            return;
        }
        let command = Command::RenewTimeZones(bundled_tzdb_update());
        match self.proposer.submit(command, Batching::Linger).await.wait().await {
            Ok(Reply::TimeZonesRenewed { previous_tzdb_version, moved_count, moved }) => {
                tracing::info!(
                    tzdb_version = build_tzdb_version(),
                    previous_tzdb_version,
                    moved_count,
                    moved = %named(&moved),
                    "updated the time zone database to the bundled version"
                );
            }
            Ok(Reply::Refused(refusal)) => {
                let refusal = refusal.to_string();
                if refused.as_ref().is_none_or(|(before, _)| *before != refusal) {
                    tracing::warn!(
                        tzdb_version = build_tzdb_version(),
                        refusal,
                        "failed to install the bundled time zone database"
                    );
                }
                *refused = Some((refusal, Instant::now()));
            }
            Ok(reply) => tracing::debug!(?reply, "unexpected reply to the time zone database update"),
            Err(error) => tracing::debug!(%error, "failed to propose the time zone database update"),
        }
    }

    /// Updates a namespace's time zone database whenever this node becomes the namespace's leader. Does nothing if the
    /// namespace does not use time zones.
    pub(crate) async fn run(self, recovery: Recovery) {
        let mut leadership = self.leadership.clone();
        while leadership.wait_for(|now| now.is_local).await.is_ok() {
            let mut tenure = Tenure::current(&leadership);
            recovery.catch_up().await;
            let are_used =
                self.reads.read(Consistency::Stale, |machine| machine.time_zones_view().source.is_some()).await;
            if are_used.unwrap_or(false) {
                self.update().await;
            }
            tenure.ended().await;
            if leadership.has_changed().is_err() {
                return;
            }
        }
    }
}

fn named(moved: &[MovedSchedule]) -> String {
    let names: Vec<&str> = moved.iter().take(NAMED_MAX).map(|moved| moved.schedule.as_str()).collect();
    names.join(", ")
}
