//! Implements the `SetClusterTime` command in the reference model.

use dwell_machine::{
    Refusal, Reply, SetClusterTime, TimeSet,
    limits::{SET_TIME_MS_MAX, SET_TIME_TOLERANCE_MS},
};

use crate::model::reference::{Place, Reference, Schedule};
use crate::model::schedules::next_after;

impl Reference {
    pub fn set_cluster_time(&mut self, set: &SetClusterTime) -> Result<Reply, Refusal> {
        let before_ms = self.now_ms;
        let after_ms = set.at_ms;
        if set.expected_epoch != self.time_changes {
            return Err(Refusal::TimeWasSet { settings: self.time_changes, expected: set.expected_epoch });
        }
        if before_ms.abs_diff(set.expected_now_ms) > SET_TIME_TOLERANCE_MS {
            let expected_ms = set.expected_now_ms;
            let tolerance_ms = SET_TIME_TOLERANCE_MS;
            return Err(Refusal::TimeMismatch { now_ms: before_ms, expected_ms, tolerance_ms });
        }
        if !(1..=SET_TIME_MS_MAX).contains(&after_ms) {
            return Err(Refusal::TimeOutOfRange { at_ms: after_ms, limit_ms: SET_TIME_MS_MAX });
        }
        if self.is_time_being_set {
            return Err(Refusal::TimeBeingSet);
        }
        // If cluster time is being set for the first time, or schedules must be recomputed, the change does not
        // complete until the next timer tick.
        self.is_time_being_set = self.time_changes == 0 || (after_ms < before_ms && !self.schedules.is_empty());
        self.time_changes += 1;
        self.now_ms = after_ms;
        let moved = |time_ms: u64| time_ms + after_ms - before_ms;
        self.retry_paused_until_ms = moved(self.retry_paused_until_ms.max(before_ms));
        let mut leases = 0;
        let mut sessions = 0;
        for message in self.messages.values_mut() {
            if let Place::Leased { deadline_ms, .. } = &mut message.place {
                *deadline_ms = if *deadline_ms == 0 { 0 } else { moved(*deadline_ms) };
                leases += 1;
            }
            if let Place::Failed { at_ms, .. } = &mut message.place {
                *at_ms = moved(*at_ms);
            }
        }
        for deadline_ms in self.consumers.values_mut().filter_map(|consumer| consumer.session_deadline_ms.as_mut()) {
            *deadline_ms = moved(*deadline_ms);
            sessions += 1;
        }
        self.dedupe.values_mut().for_each(|(_, until_ms)| *until_ms = until_ms.map(moved));
        self.producers.values_mut().for_each(|producer| producer.last_seen_ms = moved(producer.last_seen_ms));
        for queue in &mut self.queues {
            queue.last_used_ms = moved(queue.last_used_ms);
            queue.last_moved_ms = moved(queue.last_moved_ms);
            if after_ms < before_ms {
                queue.awaits_opening = after_ms < queue.settings.paused_until_ms;
            }
        }
        for schedule in self.schedules.values_mut() {
            schedule.finished_at_ms = moved(schedule.finished_at_ms);
            if after_ms < before_ms && !schedule.paused && schedule.firings_left() > 0 {
                schedule.next_due_ms = next_after_setting(schedule, before_ms, after_ms);
                schedule.retry_at_ms = None;
                schedule.held.iter_mut().for_each(|(due_ms, at_ms)| *at_ms = *due_ms);
            }
        }
        let dedupe_ids = self.dedupe.len() as u64;
        let schedules = self.schedules.len() as u64;
        let schedules = if after_ms < before_ms { schedules } else { 0 };
        Ok(Reply::ClusterTimeSet(TimeSet { before_ms, after_ms, leases, sessions, dedupe_ids, schedules }))
    }
}

/// Returns a schedule's next due time after the clock was set back. Skips any due time for which the schedule is known
/// to have fired already, including all those processed since the previous clock change.
fn next_after_setting(schedule: &Schedule, before_ms: u64, after_ms: u64) -> Option<u64> {
    let waits_for = |due_ms: u64| schedule.next_due_ms.is_some_and(|next_ms| next_ms <= due_ms);
    if waits_for(after_ms) {
        return schedule.next_due_ms;
    }
    let has_fired = |due_ms: u64| {
        let is_recent = due_ms >= before_ms - schedule.definition.misfire_after_ms;
        let is_remembered = schedule
            .history
            .iter()
            .any(|firing| firing.due_ms == due_ms && !firing.skipped && !schedule.retries(firing));
        is_recent || is_remembered || schedule.held.iter().any(|(held_ms, _)| *held_ms == due_ms)
    };
    let following = |due_ms: &u64| next_after(&schedule.definition, *due_ms);
    let mut due_times = std::iter::successors(next_after(&schedule.definition, after_ms), following);
    due_times.find(|due_ms| waits_for(*due_ms) || !has_fired(*due_ms))
}
