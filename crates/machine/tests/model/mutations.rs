//! The reference model's rules for changing one message, and its requests by handle and by ID.

use std::collections::{BTreeMap, BTreeSet};

use dwell_machine::{
    HeldMessages, HistoryEvent, HistoryEventKind, Mutate, MutateById, Mutation, MutationOutcome, Refusal, Reply,
    Reschedule, RevokeReason,
    limits::{ENDINGS_KEPT_MIN, ENDINGS_PER_ROW, MUTATE_HANDLES_MAX},
};

use crate::model::moves::Reserved;
use crate::model::publish::expiry;
use crate::model::reference::{Exposure, Message, Place, Reference};

/// The change that a request asks for.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Operation {
    Recall,
    Reschedule(Reschedule),
    Expire,
    Retry,
    Move(u64),
}

/// A request to change the messages that a queue shows.
#[derive(Debug, Clone, Copy)]
pub struct Request {
    pub queue: u64,
    pub operation: Operation,
    pub revoke: bool,
    /// Whether the caller may recall in holding queues.
    pub may_recall_held: bool,
}

/// The reason that a request leaves a message as it is. Queues are given by name.
#[derive(Debug, Clone)]
pub enum Skip {
    Leased,
    Held(String),
    Failed,
    NotFailed,
    Expired,
    Superseded,
    QueueMissing(String),
    QueueFull(String),
}

/// The outcomes of a request by handle or by ID, and its held messages.
type Results = (Vec<(u64, MutationOutcome)>, Vec<HeldMessages>);

impl Reference {
    pub fn mutate(&mut self, mutate: &Mutate) -> Result<Reply, Refusal> {
        self.numbered(mutate.producer.as_ref(), true, |this| this.mutate_handles(mutate))
    }

    pub fn mutate_by_id(&mut self, mutate: &MutateById) -> Result<Reply, Refusal> {
        self.numbered(mutate.producer.as_ref(), true, |this| this.mutate_found(mutate))
    }

    /// Resolves a command. The recall patterns of workloads cover no holding queue.
    pub fn request(
        &self,
        queue: &str,
        mutation: Option<Mutation>,
        revoke: bool,
        recall_pattern: &Option<String>,
    ) -> Result<Request, Refusal> {
        let queue = self.find(queue)?;
        let operation = match mutation.ok_or(Refusal::NothingToDo)? {
            Mutation::Recall(_) => Operation::Recall,
            Mutation::Reschedule(new) => Operation::Reschedule(new),
            Mutation::ExpireNow(_) => Operation::Expire,
            Mutation::Retry(_) => Operation::Retry,
        };
        Ok(Request { queue, operation, revoke, may_recall_held: recall_pattern.is_none() })
    }

    /// Returns the recorded outcomes (acknowledged, expired and so on) of a queue's recently removed messages. The
    /// oldest outcomes are evicted in chunks of `ENDINGS_PER_ROW`.
    pub fn remembered(&self, queue: u64) -> &[(u64, String, MutationOutcome)] {
        let endings = self.endings.get(&queue).map_or(&[][..], Vec::as_slice);
        let newest_row = endings.len().saturating_sub(1) as u64 / ENDINGS_PER_ROW;
        let oldest_row = newest_row.saturating_sub(ENDINGS_KEPT_MIN / ENDINGS_PER_ROW);
        &endings[(oldest_row * ENDINGS_PER_ROW) as usize..]
    }

    /// Returns the last remembered outcome of a message in a queue.
    fn ending(&self, queue: u64, sequence: u64) -> Option<MutationOutcome> {
        self.remembered(queue).iter().rfind(|(ended, ..)| *ended == sequence).map(|(.., end)| *end)
    }

    fn mutate_handles(&mut self, mutate: &Mutate) -> Result<Reply, Refusal> {
        let request = self.request(&mutate.queue, mutate.mutation, mutate.revoke, &mutate.recall_pattern)?;
        let (mut outcomes, held) = self.change_each(request, &mutate.sequences)?;
        let holding_queues = self.holding_queues_before(request.queue);
        for (sequence, outcome) in outcomes.iter_mut().filter(|it| it.1 == MutationOutcome::Gone) {
            if holding_queues.iter().any(|holding| self.ending(*holding, *sequence) == Some(MutationOutcome::Routed)) {
                *outcome = MutationOutcome::Routed;
            }
        }
        Ok(Reply::Mutated { outcomes, held, due_at_ms: 0, has_more: false, duplicate: false })
    }

    fn mutate_found(&mut self, mutate: &MutateById) -> Result<Reply, Refusal> {
        let request = self.request(&mutate.queue, mutate.mutation, mutate.revoke, &mutate.recall_pattern)?;
        let queue = request.queue;
        let is_retry = request.operation == Operation::Retry;
        let mut sequences = self.answering_for(request, &mutate.message_id);
        sequences.retain(|sequence| *sequence > mutate.after);
        let has_more = sequences.len() > MUTATE_HANDLES_MAX;
        sequences.truncate(MUTATE_HANDLES_MAX);
        if request.operation == Operation::Recall && self.has_lost_ending(queue, &mutate.message_id) {
            for &sequence in &sequences {
                if self.check(request, sequence, &mut Reserved::default()).is_ok() {
                    self.message(sequence).inherit(Exposure::MayBeRunning);
                }
            }
        }
        let is_represented = |sequence: &u64| {
            let replacements = self.replacements(queue, *sequence).filter(|_| self.messages[sequence].queue != queue);
            replacements.is_some_and(|it| !it.has_received_one && !it.stored.is_empty())
        };
        let represented: Vec<u64> = sequences.iter().copied().filter(is_represented).collect();
        let (mut outcomes, held) = self.change_each(request, &sequences)?;
        outcomes.retain(|it| it.1 != MutationOutcome::Replaced || !represented.contains(&it.0));
        if request.operation == Operation::Recall && outcomes.iter().all(|it| it.1 == MutationOutcome::Replaced) {
            outcomes.retain(|_| has_more);
        }
        if outcomes.is_empty() && !is_retry {
            let remembered = self.remembered(queue).iter();
            let named = remembered.filter(|(ended, id, _)| *ended > mutate.after && *id == mutate.message_id);
            outcomes = named.rev().map(|(ended, _, end)| (*ended, *end)).collect();
            outcomes.sort_by_key(|(ended, _)| *ended);
            outcomes.dedup_by_key(|(ended, _)| *ended);
            let newest = outcomes.pop();
            outcomes.retain(|(_, end)| *end != MutationOutcome::Replaced);
            outcomes.extend(newest);
        }
        if outcomes.is_empty() {
            let has_forgotten = self.endings.get(&queue).is_some_and(|all| all.len() > self.remembered(queue).len());
            outcomes
                .push((0, if has_forgotten && !is_retry { MutationOutcome::Gone } else { MutationOutcome::Unknown }));
        }
        Ok(Reply::Mutated { outcomes, held, due_at_ms: 0, has_more, duplicate: false })
    }

    /// Returns the messages that a request by ID selects. Only a retry selects a failed message whose ID has been used
    /// again by a message that has not failed.
    fn answering_for(&self, request: Request, message_id: &str) -> Vec<u64> {
        let named = self.messages.iter().filter(|(_, it)| it.record.content.message_id == message_id);
        if request.operation == Operation::Retry {
            return named.filter(|(_, it)| it.queue == request.queue && it.is_failed_job()).map(|it| *it.0).collect();
        }
        let shown = named.filter(|(_, message)| self.shows(request.queue, message));
        let stored = shown.clone().filter(|(_, message)| !message.has_ended()).map(|it| *it.0);
        let endings = self.remembered(request.queue).iter();
        let ended = endings.filter(|(_, id, end)| id == message_id && *end != MutationOutcome::Discarded);
        let ended = ended.filter(|(sequence, ..)| !self.messages.get(sequence).is_some_and(Message::has_ended));
        let newest = stored.chain(ended.map(|it| it.0)).max().unwrap_or(0);
        shown.filter(|(sequence, message)| !message.has_ended() || **sequence > newest).map(|it| *it.0).collect()
    }

    /// Returns whether a queue remembers a message with this ID that ended while a handler may have been running it.
    fn has_lost_ending(&self, queue: u64, message_id: &str) -> bool {
        let endings = self.endings.get(&queue).map_or(&[][..], Vec::as_slice);
        let mut remembered = endings.iter().enumerate().rev().take(self.remembered(queue).len());
        remembered.any(|(index, (_, id, _))| id == message_id && self.lost_endings.contains(&(queue, index)))
    }

    fn is_shown(&self, queue: u64, sequence: u64) -> bool {
        self.messages.get(&sequence).is_some_and(|message| self.shows(queue, message))
    }

    /// Applies a request to each of the given messages. Refuses a retry for whose jobs there is no place.
    fn change_each(&mut self, request: Request, sequences: &[u64]) -> Result<Results, Refusal> {
        let mut reserved = Reserved::default();
        let mut seen = BTreeSet::new();
        for &sequence in sequences.iter().filter(|it| seen.insert(**it) && self.is_shown(request.queue, **it)) {
            match self.check(request, sequence, &mut reserved) {
                Err(Skip::QueueMissing(queue)) => return Err(Refusal::QueueNotFound { queue }),
                Err(Skip::QueueFull(queue)) => return Err(Refusal::NoRoomToRetry { queue }),
                _ => {}
            }
        }
        let mut outcomes = Vec::new();
        let mut held = BTreeMap::<String, Vec<u64>>::new();
        for &sequence in sequences {
            let outcome = if sequence == 0 || sequence > self.last_sequence {
                MutationOutcome::Unknown
            } else if !self.is_shown(request.queue, sequence) {
                self.ending(request.queue, sequence).unwrap_or(MutationOutcome::Gone)
            } else {
                match self.check(request, sequence, &mut Reserved::default()) {
                    Ok(()) => self.change(request, sequence),
                    Err(Skip::Held(holding_queue)) => {
                        held.entry(holding_queue).or_default().push(sequence);
                        MutationOutcome::Held
                    }
                    Err(Skip::Leased) => MutationOutcome::Leased,
                    Err(Skip::NotFailed) => MutationOutcome::Unknown,
                    Err(Skip::Expired) => MutationOutcome::Expired,
                    Err(Skip::Superseded) => MutationOutcome::Replaced,
                    Err(Skip::Failed | Skip::QueueMissing(_) | Skip::QueueFull(_)) => MutationOutcome::Failed,
                }
            };
            outcomes.push((sequence, outcome));
        }
        self.allow_wake(request.queue);
        let held = held.into_iter().map(|(holding_queue, sequences)| HeldMessages { holding_queue, sequences });
        Ok((outcomes, held.collect()))
    }

    /// Checks that a request may change a message.
    pub fn check(&self, request: Request, sequence: u64, reserved: &mut Reserved) -> Result<(), Skip> {
        let message = &self.messages[&sequence];
        let reaches_held = matches!(request.operation, Operation::Recall | Operation::Reschedule(_))
            && request.may_recall_held
            && self.destinations(message).len() == 1;
        match request.operation {
            _ if message.queue != request.queue && !reaches_held => {
                Err(Skip::Held(self.queue(message.queue).name.clone()))
            }
            Operation::Retry if !message.is_failed_job() => Err(Skip::NotFailed),
            Operation::Retry | Operation::Move(_) if message.is_leased() => Err(Skip::Leased),
            Operation::Retry => self.check_arrival(sequence, self.origin(sequence)?, reserved),
            Operation::Move(target) => self.check_arrival(sequence, target, reserved),
            _ if message.is_leased() && !request.revoke => Err(Skip::Leased),
            Operation::Reschedule(_) | Operation::Expire if message.has_ended() => Err(Skip::Failed),
            Operation::Reschedule(_) if message.queue != request.queue && self.is_held_in_vain(sequence) => {
                Err(Skip::Superseded)
            }
            Operation::Recall | Operation::Reschedule(_) | Operation::Expire => Ok(()),
        }
    }

    /// Changes a message that has passed [`Self::check`].
    pub fn change(&mut self, request: Request, sequence: u64) -> MutationOutcome {
        let is_leased = self.messages[&sequence].is_leased();
        if is_leased {
            self.revoke(sequence, request.operation);
        }
        match request.operation {
            Operation::Recall => return self.recall(request.queue, sequence),
            Operation::Expire => self.expire(sequence),
            Operation::Reschedule(new) if !is_leased && !self.revive(sequence, new) => {
                return MutationOutcome::Replaced;
            }
            Operation::Reschedule(new) => self.reschedule(sequence, new),
            Operation::Retry => self.retry(sequence, self.origin(sequence).expect("the origin was checked")),
            Operation::Move(target) => self.move_to(sequence, target),
        }
        if is_leased { MutationOutcome::Revoked } else { MutationOutcome::Done }
    }

    fn revoke(&mut self, sequence: u64, operation: Operation) {
        self.totals(self.messages[&sequence].queue).revoked += 1;
        self.message(sequence).exposure = Exposure::MayBeRunning;
        let reason = match operation {
            Operation::Recall => return self.notify_revoked(sequence, RevokeReason::Recalled),
            Operation::Expire => RevokeReason::Expired,
            _ => RevokeReason::Rescheduled,
        };
        self.record_event(sequence, self.attempt_event(sequence, HistoryEventKind::Revoked, ""));
        self.notify_revoked(sequence, reason);
    }

    /// Removes a message. If it was held, `queue` remembers that too.
    fn recall(&mut self, queue: u64, sequence: u64) -> MutationOutcome {
        let (outcome, ending) = match self.is_held_in_vain(sequence) {
            true => (MutationOutcome::Replaced, MutationOutcome::Replaced),
            false => self.messages[&sequence].recall_outcomes(),
        };
        let event =
            if outcome == MutationOutcome::Revoked { HistoryEventKind::Revoked } else { HistoryEventKind::Recalled };
        let message = self.remove_message(sequence, event.into());
        self.totals(message.queue).recalled += 1;
        self.endings.entry(message.queue).or_default().last_mut().expect("the removal was recorded").2 = ending;
        if message.queue != queue {
            let message_id = message.record.content.message_id;
            self.record_in(queue, sequence, &message_id, event.into());
            self.endings.entry(queue).or_default().push((sequence, message_id, ending));
        }
        outcome
    }

    pub fn reschedule(&mut self, sequence: u64, new: Reschedule) {
        if let Some(successor) = self.release_successor(sequence) {
            return self.yield_to(sequence, successor);
        }
        let message @ Message { queue, record, .. } = &self.messages[&sequence];
        if message.is_parked() && self.unique.contains(&sequence) && self.known(*queue, &record.dedupe_id).is_none() {
            self.dedupe.insert((*queue, record.dedupe_id.clone()), (sequence, None));
        }
        let now_ms = self.now_ms;
        let due_ms = new.due_ms(now_ms).max(now_ms);
        if self.messages[&sequence].place != Place::Scheduled || due_ms > self.messages[&sequence].due_at_ms {
            self.release_group(sequence);
        }
        let message = self.message(sequence);
        if message.is_parked() {
            message.delivery_count = 0;
            message.requeued = 0;
            message.alone = false;
            message.debounced_since_ms = 0;
        }
        message.due_at_ms = due_ms;
        message.expires_at_ms = expiry(message.due_at_ms, message.record.ttl_ms, message.record.published_expiry_ms);
        message.place = Place::Scheduled;
        let event = HistoryEvent { due_at_ms: message.due_at_ms, ..HistoryEventKind::Rescheduled.into() };
        self.record_event(sequence, event);
        if self.is_expired(sequence) {
            self.expire_on_arrival(sequence);
        } else if self.messages[&sequence].due_at_ms <= now_ms {
            match self.messages[&sequence].routes_due {
                true => self.leave_holding_queue(sequence),
                false if self.follows_release(sequence) => {}
                false => self.become_ready(sequence),
            }
        }
    }
}

impl Message {
    /// Returns the outcome of a recall of this message, and that of the recalls that follow it.
    pub fn recall_outcomes(&self) -> (MutationOutcome, MutationOutcome) {
        match self.exposure {
            Exposure::MayBeRunning => (MutationOutcome::Revoked, MutationOutcome::Revoked),
            Exposure::Never => (MutationOutcome::Done, MutationOutcome::Recalled),
            Exposure::Received if self.is_failed_job() => (MutationOutcome::Failed, MutationOutcome::Discarded),
            Exposure::Received => (MutationOutcome::RetryCancelled, MutationOutcome::RetryCancelled),
        }
    }
}
