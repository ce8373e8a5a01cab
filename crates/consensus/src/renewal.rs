//! The leader puts the time zones that its build brings in force, once all members understand that, if they are newer than
//! those that are.

use std::time::Duration;

use dwell_machine::{Command, MovedSchedule, RenewZones, Reply, build_edition, renewal_by_build};
use tokio::time::Instant;

use crate::announcements::members;
use crate::group::{Consistency, Group};
use crate::leadership::Tenure;
use crate::proposer::Hurry;

/// Schedules that the log names as moved.
const NAMED_MAX: usize = 10;

/// After a refusal: when it is tried again. Each attempt is a large entry.
const RETRY_INTERVAL: Duration = Duration::from_secs(600);

/// Remembers what was refused, so that it is told once, and not proposed each second.
#[derive(Debug, Default)]
pub(crate) struct ZoneRenewal {
    refused: Option<(String, Instant)>,
}

impl Group {
    /// Proposes the zones of the build, if they are wanted and this node leads. The system group's leader does so again and again.
    /// They are 220 KB, so a namespace's does only when they are first needed.
    pub async fn renew_zones(&self) {
        if self.leadership.borrow().is_local {
            self.zone_renewal.lock().await.offer(self).await;
        }
    }

    /// Has each leader of a namespace renew the zones, once they have been needed.
    pub(crate) async fn keep_zones_new(self) {
        let mut leadership = self.leadership.clone();
        while leadership.wait_for(|now| now.is_local).await.is_ok() {
            let mut tenure = Tenure::current(&leadership);
            self.level().await;
            let are_used = self.read(Consistency::Stale, |machine| machine.zones_view().source.is_some()).await;
            if are_used.unwrap_or(false) {
                self.renew_zones().await;
            }
            tenure.ended().await;
            if leadership.has_changed().is_err() {
                return;
            }
        }
    }
}

impl ZoneRenewal {
    async fn offer(&mut self, group: &Group) {
        if self.refused.as_ref().is_some_and(|(_, at)| at.elapsed() < RETRY_INTERVAL) {
            return;
        }
        let wanted = group.read(Consistency::Stale, |machine| machine.wants_zones_of_build(build_edition())).await;
        if !wanted.unwrap_or(false) {
            return;
        }
        // Looked at first: the command is large.
        let alike = Command::RenewZones(RenewZones::default());
        if group.announcements.check(&alike, members(&group.raft).into_iter().map(|(node_id, _)| node_id)).is_err() {
            return;
        }
        let command = Command::RenewZones(renewal_by_build());
        match group.proposer.submit(command, Hurry::None).await.wait().await {
            Ok(Reply::ZonesRenewed { previous_edition, moved_count, moved }) => {
                tracing::info!(
                    edition = build_edition(),
                    previous_edition,
                    moved_count,
                    moved = %named(&moved),
                    "time zones renewed from the build"
                );
            }
            Ok(Reply::Refused(refusal)) => {
                let refusal = refusal.to_string();
                if self.refused.as_ref().is_none_or(|(before, _)| *before != refusal) {
                    tracing::warn!(edition = build_edition(), refusal, "the build's time zones are not taken");
                }
                self.refused = Some((refusal, Instant::now()));
            }
            Ok(reply) => tracing::debug!(?reply, "the build's time zones were answered in another way"),
            Err(error) => tracing::debug!(%error, "the build's time zones are not in force yet"),
        }
    }
}

fn named(moved: &[MovedSchedule]) -> String {
    let names: Vec<&str> = moved.iter().take(NAMED_MAX).map(|moved| moved.schedule.as_str()).collect();
    names.join(", ")
}
