//! Detects outboxes whose relays have stopped reporting.
//!
//! Only the leader knows when a relay last reported, so reports that change nothing need no log entry. It replicates
//! just its verdict. An absence therefore survives a failover, whereas the other relays get the full time to find the new
//! leader.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;

use dwell_consensus::group::{Consistency, Group};
use dwell_consensus::raft::leadership::Tenure;
use dwell_machine::limits::{OUTBOX_SILENCE_MS_MAX, OUTBOXES_MAX};
use dwell_machine::{Command, Machine, OutboxId};
use parking_lot::Mutex;

use crate::broker::error::RequestError;

/// The interval between checks.
const INTERVAL_MS: u64 = 5000;
/// The number of consecutive checks that a relay may miss. Counting checks instead of time avoids a false alarm after
/// this process was paused, or had no quorum.
const MISSED_CHECKS_MAX: u64 = OUTBOX_SILENCE_MS_MAX / INTERVAL_MS;

/// The leader's record of its contact with each relay. Cheap to clone.
#[derive(Clone, Default)]
pub struct RelayMonitor(Arc<Mutex<BTreeMap<OutboxId, Contact>>>);

#[derive(Default)]
struct Contact {
    missed_checks: u64,
    lag_ms: Option<u64>,
}

impl RelayMonitor {
    /// Records that a relay has reported.
    pub fn record(&self, id: OutboxId, lag_ms: u64) {
        let mut contacts = self.0.lock();
        // Deleted outboxes stay until the next check.
        if contacts.len() < 2 * OUTBOXES_MAX || contacts.contains_key(&id) {
            contacts.insert(id, Contact { missed_checks: 0, lag_ms: Some(lag_ms) });
        }
    }

    /// Returns the lag that a relay last reported to this leader.
    pub fn lag_ms(&self, id: &OutboxId) -> Option<u64> {
        self.0.lock().get(id)?.lag_ms
    }

    /// Marks silent relays as absent while this node leads the namespace. Runs until the group stops.
    pub async fn run(self, group: Group) {
        let mut leadership = group.leadership.clone();
        while leadership.wait_for(|now| now.is_local).await.is_ok() {
            let mut tenure = Tenure::current(&leadership);
            if !tenure.leadership().is_local {
                continue;
            }
            tokio::select! {
                () = tenure.ended() => self.0.lock().clear(),
                () = self.lead(&group) => return,
            }
            if leadership.has_changed().is_err() {
                return;
            }
        }
    }

    /// Checks the relays periodically. Returns when the group stops.
    async fn lead(&self, group: &Group) {
        let mut applied = 0;
        loop {
            tokio::time::sleep(Duration::from_millis(INTERVAL_MS)).await;
            // Box this rarely used future, because a node can have a thousand of these tasks. The next check repeats
            // one that failed.
            if matches!(Box::pin(self.check(group)).await, Ok(0)) {
                // Only a log entry can add a relay.
                let Some(index) = group.progress().applied_beyond(applied).await else { return };
                applied = index;
            }
        }
    }

    /// Marks the relays that have been silent for too long, and returns the number of relays that it checked.
    async fn check(&self, group: &Group) -> Result<usize, RequestError> {
        let expected = group.read(Consistency::Stale, expected_relays).await?;
        let count = expected.len();
        if count > 0 {
            // A relay is not to blame while this node could not accept its reports.
            group.reads().await_current(Consistency::Linearizable).await?;
        }
        for id in self.count_check(expected) {
            group.proposer.propose(Command::MarkOutboxAbsent(id)).await?;
        }
        Ok(count)
    }

    /// Counts a check against the `expected` relays, forgets all others, and returns those that have missed too many.
    fn count_check(&self, expected: Vec<OutboxId>) -> Vec<OutboxId> {
        let mut contacts = self.0.lock();
        let mut previous = std::mem::take(&mut *contacts);
        let mut absent = Vec::new();
        for id in expected {
            let mut contact = previous.remove(&id).unwrap_or_default();
            contact.missed_checks += 1;
            if contact.missed_checks > MISSED_CHECKS_MAX {
                absent.push(id.clone());
            }
            contacts.insert(id, contact);
        }
        absent
    }
}

fn expected_relays(machine: &Machine) -> Vec<OutboxId> {
    machine.outboxes().filter(|outbox| !outbox.is_absent()).map(|outbox| outbox.report.id.clone()).collect()
}

#[cfg(test)]
mod tests {
    use super::*;

    fn id(name: impl ToString) -> OutboxId {
        OutboxId { user: String::new(), name: name.to_string() }
    }

    #[test]
    fn a_new_leader_gives_each_relay_the_full_time_to_report() {
        let monitor = RelayMonitor::default();
        let check = || monitor.count_check(vec![id("reporting"), id("silent")]);
        for _ in 0..MISSED_CHECKS_MAX {
            assert_eq!(check(), []);
        }
        monitor.record(id("reporting"), 7);
        assert_eq!(check(), [id("silent")]);
        assert_eq!(check(), [id("silent")], "a proposal that failed must be repeated");
        assert_eq!(monitor.lag_ms(&id("reporting")), Some(7));
    }

    #[test]
    fn deleted_outboxes_do_not_accumulate() {
        let monitor = RelayMonitor::default();
        (0..10 * OUTBOXES_MAX).for_each(|name| monitor.record(id(name), 0));
        assert_eq!(monitor.0.lock().len(), 2 * OUTBOXES_MAX);
        monitor.count_check(Vec::new());
        assert!(monitor.0.lock().is_empty());
    }
}
