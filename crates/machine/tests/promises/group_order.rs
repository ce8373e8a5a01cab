//! Within a priority, a group keeps its order: by due time, and then by arrival. A new body and a retry keep their
//! place, and the members that one bulk operation reschedules keep their order. A routed message counts from its arrival
//! in the exchange, which a trace does not always show, so it is compared with others only by its due time.

use std::collections::{BTreeMap, BTreeSet};

use dwell_machine::{Command, ConflictAction, HistoryEvent, HistoryEventKind, MessageState, MutateMatching, Mutation};

use super::eligibility::Eligibility;
use super::trace::{Checked, Message, Trace, ensure};

const REPLACING: [ConflictAction; 2] = [ConflictAction::Replace, ConflictAction::ReplaceBody];

pub fn check(trace: &Trace) -> Checked {
    let mut eligibility = Eligibility::default();
    let mut arrivals = BTreeMap::new();
    // The messages that have started in an ordered group, and that nobody has rescheduled since.
    let mut unfinished = BTreeSet::new();
    // A group no longer has to wait for these messages, so they may take any place among those with their due time.
    let mut rescheduled_retries = BTreeSet::new();
    // The messages that have their rank from a delayed exchange, or from a bulk reschedule of another priority.
    let mut unranked = BTreeSet::new();
    let is_replaced = |event: &HistoryEvent| event.kind() == HistoryEventKind::Replaced;
    for (before, step) in trace.transitions() {
        eligibility.observe_endings(before, step);
        for new in step.queued().filter(|it| before.find(it.sequence).is_none_or(|old| old.place != it.place)) {
            // The place is that of the newest message that could still run or had itself replaced others, if there is one.
            let replaced = before.queued().filter(|it| it.shares_id(new) && it.is_waiting() && !step.has_job(it.job));
            let old = replaced.max_by_key(|it| {
                let has_replaced = trace.jobs[it.job].action.is_some_and(|action| REPLACING.contains(&action));
                has_replaced || !it.is_expired(it.due_ms.max(step.now_ms))
            });
            let old = old.filter(|it| {
                it.shares_group(new)
                    && it.due_ms == new.due_ms
                    && trace.events_at(it.sequence, step.now_ms).any(is_replaced)
            });
            arrivals.insert(new.sequence, old.map_or((new.sequence, 0, 0), |old| arrivals[&old.sequence]));
            let crosses_priorities = |old: &Message| old.priority != new.priority && arrivals[&old.sequence].1 != 0;
            let is_unranked = |old: &Message| unranked.contains(&old.sequence) || crosses_priorities(old);
            if old.map_or(trace.jobs[new.job].via_exchange, is_unranked) {
                unranked.insert(new.sequence);
            }
            if old.is_some_and(|old| unfinished.contains(&old.sequence)) {
                unfinished.insert(new.sequence);
            }
            if old.is_some_and(|old| rescheduled_retries.contains(&old.sequence)) {
                rescheduled_retries.insert(new.sequence);
            }
        }
        if let Command::MutateMatching(MutateMatching { mutation: Some(Mutation::Reschedule(_)), .. }) = step.command {
            let is_moved = |old: &&Message| step.find(old.sequence).is_some_and(|new| new.due_ms != old.due_ms);
            let mut moved: Vec<_> = before.queued().filter(is_moved).collect();
            moved.sort_by_key(|it| (it.due_ms, arrivals[&it.sequence]));
            for (index, it) in moved.into_iter().enumerate() {
                if eligibility.retries.contains(&it.sequence) {
                    rescheduled_retries.insert(it.sequence);
                } else {
                    arrivals.insert(it.sequence, (before.last_sequence, step.index, index));
                }
            }
        }
        let is_ordered = step.view.settings.group_concurrency_max <= 1;
        unfinished.retain(|sequence| {
            let Some(new) = step.find(*sequence).filter(|it| is_ordered && !it.state.is_parked()) else { return false };
            before.find(*sequence).is_none_or(|old| {
                step.mutation_of(old).is_none() && (old.state == MessageState::Leased || old.due_ms == new.due_ms)
            })
        });
        let place = |it: &Message| (it.due_ms, arrivals[&it.sequence]);
        for start in &step.starts {
            for other in
                step.queued().filter(|it| it.shares_group(start) && it.is_waiting() && !it.is_expired(step.now_ms))
            {
                ensure!(step, !unfinished.contains(&other.sequence), "{start:?} overtook the retry {other:?}");
                // A successor waits for the lease of its ID. A lease can also end later in the same step.
                let was_blocked =
                    before.leased().chain(step.leased()).any(|it| it.shares_id(other) || it.job == other.job);
                let came_later = other.sequence > start.sequence.max(before.last_sequence);
                let is_exempt = was_blocked
                    || came_later
                    || rescheduled_retries.contains(&other.sequence) && other.due_ms == start.due_ms
                    || (unranked.contains(&start.sequence) || unranked.contains(&other.sequence))
                        && other.due_ms == start.due_ms
                    || other.priority != start.priority
                    || eligibility.retries.contains(&start.sequence);
                ensure!(step, is_exempt || place(start) < place(other), "{start:?} overtook {other:?}");
            }
            unfinished.extend(is_ordered.then_some(start.sequence));
        }
        eligibility.observe_starts(step);
    }
    Ok(())
}
