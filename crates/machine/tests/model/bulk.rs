//! The reference model's implementation of bulk operations. Each runs in one batch, and examined messages are not
//! counted.

use std::cmp::Reverse;

use dwell_machine::{
    BulkCounts, Filter, MoveMatching, MutateMatching, MutationOutcome, Refusal, Reply, Reschedule, ScanStart,
};

use crate::model::conflicts::Replacements;
use crate::model::moves::Reserved;
use crate::model::mutations::{Operation, Request, Skip};
use crate::model::queues::lane_position;
use crate::model::reference::{Exposure, Message, Place, Reference};

impl Reference {
    pub fn mutate_matching(&mut self, mutate: &MutateMatching) -> Result<Reply, Refusal> {
        let request = self.request(&mutate.queue, mutate.mutation, mutate.revoke, &mutate.recall_pattern)?;
        Ok(self.change_matching(request, &mutate.filter))
    }

    pub fn move_matching(&mut self, command: &MoveMatching) -> Result<Reply, Refusal> {
        let queue = self.find(&command.queue)?;
        let target = self.find(&command.to)?;
        if target == queue {
            return Err(Refusal::NothingToDo);
        }
        let request = Request { queue, operation: Operation::Move(target), revoke: false, may_recall_held: false };
        Ok(self.change_matching(request, &command.filter))
    }

    fn change_matching(&mut self, request: Request, filter: &Filter) -> Reply {
        // A held message that had no route when it became due is in no index of its new destination.
        let may_miss = request.operation != Operation::Retry
            && (filter.scheduled || !names_a_state(filter))
            && self.held_for(request.queue).any(|(_, message)| message.is_retained());
        let rescan = may_miss.then_some(ScanStart { at_ms: self.now_ms, last_sequence: self.last_sequence });
        let mut counts = BulkCounts::default();
        let matching = self.matching(request, filter);
        for &sequence in &matching {
            // Reviving an earlier message may have replaced this one.
            if !self.messages.contains_key(&sequence) {
                continue;
            }
            if let Err(skip) = self.check(request, sequence, &mut Reserved::default()) {
                count_skip(&mut counts, skip);
                continue;
            }
            if let Operation::Reschedule(new) = request.operation {
                if self.is_already_due_then(sequence, new) {
                    counts.unchanged += 1;
                    continue;
                }
                self.rank_last(sequence);
            }
            if request.operation == Operation::Recall && self.is_held_in_vain(sequence) {
                let may_skip = !filter.sequences.is_empty() || self.messages[&sequence].queue != request.queue;
                self.recall_replaced(request, sequence, &matching, may_skip, &mut counts);
                continue;
            }
            count_outcome(&mut counts, self.change(request, sequence));
        }
        self.allow_wake(request.queue);
        Reply::MutatedMatching { counts: Box::new(counts), next: None, rescan }
    }

    /// Recalls a held message that has replacements, unless it may be skipped and one stays in each of its destinations.
    fn recall_replaced(
        &mut self,
        request: Request,
        sequence: u64,
        matching: &[u64],
        may_skip: bool,
        counts: &mut BulkCounts,
    ) {
        let stays = |it: &u64| !matching.contains(it) || self.messages[it].is_leased() && !request.revoke;
        let was_received = |it: &u64| self.messages[it].is_leased() || self.messages[it].exposure != Exposure::Never;
        let destinations = self.destinations(&self.messages[&sequence]);
        let all: Vec<_> = destinations.iter().map(|queue| self.replacements(*queue, sequence)).collect();
        if may_skip && all.iter().all(|it| it.as_ref().is_some_and(|it| it.stored.iter().any(stays))) {
            return count_skip(counts, Skip::Superseded);
        }
        let may_run =
            |it: &Replacements| it.has_received_one || it.stored.iter().any(|it| stays(it) || was_received(it));
        counts.retries_cancelled += u64::from(was_received(&sequence) || all.iter().flatten().any(may_run));
        counts.mutated += 1;
        self.change(request, sequence);
    }

    /// Returns the messages that a request selects, in processing order.
    fn matching(&self, request: Request, filter: &Filter) -> Vec<u64> {
        let covers_parked = names_a_state(filter) || matches!(request.operation, Operation::Recall | Operation::Retry);
        let mut sequences = self.listed(request.queue, filter);
        sequences.retain(|sequence| {
            let message = &self.messages[sequence];
            (covers_parked || !message.is_parked())
                && (request.operation != Operation::Retry || message.is_failed_job())
        });
        // When they are postponed, the ready messages that others may wait for must stay ahead of the scheduled ones.
        if matches!(request.operation, Operation::Reschedule(new) if new.due_ms(self.now_ms) > self.now_ms)
            && (filter.scheduled || !names_a_state(filter))
        {
            sequences.sort_by_key(|sequence| {
                let message = &self.messages[sequence];
                let takes_turns = !message.record.group.is_empty() || message.alone || self.is_successor(*sequence);
                !(message.place == Place::Ready && takes_turns)
            });
        }
        sequences
    }

    /// Returns the messages that a queue lists for `filter`, in browsing order.
    pub fn listed(&self, queue: u64, filter: &Filter) -> Vec<u64> {
        let priority_max = self.queue(queue).settings.priority_max.unwrap_or(255);
        let listed = self.messages.iter().filter(|(_, message)| {
            (message.queue == queue || message.place == Place::Scheduled && self.shows(queue, message))
                && matches(filter, message, message.record.priority.min(priority_max))
        });
        let mut sequences: Vec<u64> = listed.map(|(sequence, _)| *sequence).collect();
        sequences.sort_by_key(|sequence| self.walk_position(*sequence));
        sequences
    }

    /// Returns a message's sort key for browsing and bulk operations.
    pub fn walk_position(&self, sequence: u64) -> (u8, Reverse<u32>, u64, u64) {
        let message = &self.messages[&sequence];
        let (priority, due_at_ms, rank) = lane_position(message);
        match message.place {
            Place::Scheduled => (0, Reverse(0), due_at_ms, rank),
            Place::Ready => (1, priority, due_at_ms, rank),
            Place::Leased { .. } => (2, Reverse(0), 0, sequence),
            Place::Retained(_) => (3, Reverse(0), 0, sequence),
            Place::Failed { .. } => (4, Reverse(0), 0, sequence),
        }
    }

    /// Returns whether a bulk reschedule would leave the message unchanged.
    fn is_already_due_then(&self, sequence: u64, new: Reschedule) -> bool {
        let due_ms = new.due_ms(self.now_ms);
        let message = &self.messages[&sequence];
        match message.place {
            Place::Scheduled if !message.record.group.is_empty() && message.due_at_ms <= self.now_ms => {
                due_ms <= self.now_ms
            }
            Place::Scheduled => message.due_at_ms == due_ms,
            Place::Ready => due_ms <= self.now_ms,
            Place::Leased { .. } | Place::Retained(_) | Place::Failed { .. } => false,
        }
    }

    /// Places a member of a group behind all others with the same due time, unless the group already waits for it.
    fn rank_last(&mut self, sequence: u64) {
        let message = &self.messages[&sequence];
        let was_delivered = message.delivery_count + message.requeued > 0 || message.is_leased();
        let is_current = self.queue(message.queue).current.values().any(|it| *it == sequence);
        if !message.record.group.is_empty() && !was_delivered && !is_current {
            self.last_sequence += 1;
            self.message(sequence).rank = self.last_sequence;
        }
    }
}

fn count_outcome(counts: &mut BulkCounts, outcome: MutationOutcome) {
    match outcome {
        MutationOutcome::Replaced => return count_skip(counts, Skip::Superseded),
        MutationOutcome::Revoked => counts.revoked += 1,
        MutationOutcome::RetryCancelled => counts.retries_cancelled += 1,
        MutationOutcome::Failed => counts.failed_removed += 1,
        _ => {}
    }
    counts.mutated += 1;
}

fn count_skip(counts: &mut BulkCounts, skip: Skip) {
    let skipped = &mut counts.skipped;
    match skip {
        Skip::Leased => skipped.leased += 1,
        Skip::Held(holding_queue) => {
            skipped.held += 1;
            counts.holding_queues.insert(holding_queue);
        }
        Skip::Failed => skipped.failed += 1,
        Skip::NotFailed => unreachable!("a bulk retry selects only failed jobs"),
        Skip::Expired => skipped.expired += 1,
        Skip::Superseded => skipped.superseded += 1,
        Skip::QueueMissing(_) => skipped.queue_missing += 1,
        Skip::QueueFull(_) => skipped.queue_full += 1,
    }
}

fn names_a_state(filter: &Filter) -> bool {
    filter.scheduled || filter.ready || filter.leased || filter.retained || filter.failed
}

/// Returns whether `message` matches `filter` in a queue where it has the given priority.
fn matches(filter: &Filter, message: &Message, priority: u32) -> bool {
    let state = match message.place {
        Place::Scheduled => filter.scheduled,
        Place::Ready => filter.ready,
        Place::Leased { .. } => filter.leased,
        Place::Retained(_) => filter.retained,
        Place::Failed { .. } => filter.failed,
    };
    let headers = &message.record.content.headers;
    (state || !names_a_state(filter))
        && filter.headers.iter().all(|(name, value)| headers.get(name) == Some(value))
        && filter.absent_headers.iter().all(|name| !headers.contains_key(name))
        && (filter.due_from_ms == 0 || message.due_at_ms >= filter.due_from_ms)
        && (filter.due_before_ms == 0 || message.due_at_ms < filter.due_before_ms)
        && (filter.priority_min..=filter.priority_max.unwrap_or(255)).contains(&priority)
}
