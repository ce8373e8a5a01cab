//! The reference model's implementation of acks, nacks, requeues and timers.

use dwell_machine::{
    Ack, BackoffKind, DeathReason, Extend, HistoryEvent, HistoryEventKind, Lease, Nack, Refusal, Reply, RevokeReason,
    limits::{HORIZON_MS, PRODUCER_IDLE_MS, SCHEDULE_KEPT_MS},
};

use crate::model::publish::expiry;
use crate::model::reference::{Exposure, Place, Reference};

/// The reason that a lease ended without an acknowledgement.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Return {
    /// The consumer sent a nack. A `delay_ms` of 0 means that it specified no delay.
    Nack { delay_ms: u64, immediate: bool },
    /// The lease timed out.
    Timeout,
    /// The consumer closed its session.
    Close,
    /// The client requeued the message gracefully or never started processing it. This does not count as a delivery
    /// attempt.
    InOrder,
    /// The client requeued the message with a delay. This does not count as a delivery attempt.
    Uncounted { delay_ms: u64 },
    /// The consumer's session timed out.
    Death,
}

impl Return {
    fn event(self) -> HistoryEventKind {
        match self {
            Return::Nack { .. } => HistoryEventKind::Failed,
            Return::Timeout => HistoryEventKind::TimedOut,
            Return::Close | Return::Death => HistoryEventKind::ConsumerLost,
            Return::InOrder => HistoryEventKind::Returned,
            Return::Uncounted { .. } => HistoryEventKind::Snoozed,
        }
    }
}

/// A timer. Timers with the same due time are processed in the order in which the variants are declared.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub enum Timer {
    // `turn` is the queue, or 0 for any holding queue.
    Release { turn: u64, rank: u64, queue: u64, sequence: u64 },
    Expiry { queue: u64, sequence: u64 },
    Dedupe,
    Producer,
    Schedule { id: u64 },
    Idle { queue: u64 },
    Failed { queue: u64 },
    Opening { queue: u64 },
}

impl Reference {
    pub fn ack(&mut self, ack: &Ack) -> Result<Reply, Refusal> {
        let (queue, reply) = self.settle(&ack.queue, &ack.leases, |this, queue, sequence| {
            this.remove_message(sequence, HistoryEventKind::Acknowledged.into());
            this.totals(queue).acknowledged += 1;
        })?;
        // The acknowledgements may have unblocked other messages in the same ordering groups.
        self.dispatch_returned(queue);
        Ok(reply)
    }

    pub fn nack(&mut self, nack: &Nack) -> Result<Reply, Refusal> {
        let how = match nack.skip_attempt_count {
            true if nack.delay_ms > 0 => Return::Uncounted { delay_ms: nack.delay_ms },
            true => Return::InOrder,
            false => Return::Nack { delay_ms: nack.delay_ms, immediate: nack.immediate },
        };
        let (queue, reply) = self.settle(&nack.queue, &nack.leases, |this, queue, sequence| {
            this.message(sequence).alone &= nack.skip_attempt_count && nack.delay_ms == 0;
            this.message(sequence).is_shared = false;
            if nack.may_be_running {
                this.message(sequence).exposure = Exposure::MayBeRunning;
            }
            let deaths = this.deaths.len();
            if nack.reject {
                this.totals(queue).rejected += 1;
                this.record_event(sequence, this.attempt_event(sequence, HistoryEventKind::Failed, &nack.error));
                this.message(sequence).delivery_count += 1;
                this.die(sequence, DeathReason::Rejected);
            } else {
                this.requeue(sequence, how, &nack.error);
            }
            if let Some(dead) = this.deaths.get_mut(deaths).filter(|dead| dead.reason != Some(DeathReason::Expired)) {
                dead.error.clone_from(&nack.error);
            }
        })?;
        self.dispatch_returned(queue);
        Ok(reply)
    }

    pub fn extend(&mut self, extend: &Extend) -> Result<Reply, Refusal> {
        let settled = self.settle(&extend.queue, &extend.leases, |this, queue, sequence| {
            let Place::Leased { consumer, .. } = this.messages[&sequence].place else { return };
            let own_ms = this.lease_timeout_ms(queue, consumer);
            let timeout_ms = if extend.lease_timeout_ms == 0 { own_ms } else { extend.lease_timeout_ms };
            let now_ms = this.now_ms;
            if let Place::Leased { deadline_ms: deadline_ms @ 1.., .. } = &mut this.message(sequence).place {
                // The queue's work timeout may have been removed since the delivery.
                *deadline_ms = if timeout_ms == 0 { 0 } else { now_ms + timeout_ms };
            }
        });
        settled.map(|(_, reply)| reply)
    }

    /// Applies `change` to each valid lease in the request, and reports the invalid leases as lost.
    fn settle(
        &mut self,
        name: &str,
        leases: &[Lease],
        change: impl Fn(&mut Self, u64, u64),
    ) -> Result<(u64, Reply), Refusal> {
        let queue = self.find(name)?;
        let mut lost = Vec::new();
        for lease in leases {
            if self.is_held(queue, *lease) {
                change(self, queue, lease.sequence);
            } else {
                lost.push(*lease);
            }
        }
        Ok((queue, Reply::Settled { lost }))
    }

    pub fn is_held(&self, queue: u64, lease: Lease) -> bool {
        self.messages.get(&lease.sequence).is_some_and(|message| {
            message.queue == queue && matches!(message.place, Place::Leased { token, .. } if token == lease.token)
        })
    }

    /// Releases a message's lease without acknowledging the message.
    pub fn requeue(&mut self, sequence: u64, how: Return, reason: &str) {
        let now_ms = self.now_ms;
        let successor = self.release_successor(sequence);
        let event = self.attempt_event(sequence, how.event(), reason);
        let is_try = !matches!(how, Return::InOrder | Return::Uncounted { .. });
        let message = self.message(sequence);
        message.delivery_count += u32::from(is_try);
        message.requeued += u32::from(!is_try);
        let queue = message.queue;
        let delivery_count = message.delivery_count;
        self.totals(queue).returned += 1;
        self.totals(queue).snoozed += u64::from(matches!(how, Return::Uncounted { .. }));
        self.totals(queue).requeued += u64::from(!is_try);
        let attempts_max = self.queue(queue).settings.attempts_max;
        let mut is_exhausted = is_try && attempts_max > 0 && delivery_count >= attempts_max;
        let message = self.message(sequence);
        if how == Return::Timeout {
            message.exposure = Exposure::MayBeRunning;
        }
        message.debounced_since_ms = 0;
        if is_exhausted && message.is_shared && !message.alone {
            is_exhausted = false;
            message.alone = true;
            message.delivery_count = delivery_count - 1;
            message.requeued += 1;
        }
        let is_next_last = is_try && delivery_count + 1 == attempts_max;
        let affects_others = if how == Return::Close { delivery_count > 1 } else { message.is_shared };
        message.alone |= attempts_max > 0 && (how == Return::Death || is_next_last && affects_others);
        let delay_ms = match how {
            Return::Nack { delay_ms: delay_ms @ 1.., .. } | Return::Uncounted { delay_ms } => delay_ms,
            Return::Nack { immediate: true, .. } | Return::Close | Return::InOrder => 0,
            Return::Nack { .. } | Return::Timeout | Return::Death => self.backoff_ms(queue, delivery_count),
        };
        let message = self.message(sequence);
        if delay_ms > 0 {
            message.expires_at_ms =
                expiry(now_ms + delay_ms, message.record.ttl_ms, message.record.published_expiry_ms);
        }
        let is_delayed = delay_ms > 0 && !is_exhausted && successor.is_none() && !self.is_expired(sequence);
        self.record_event(
            sequence,
            HistoryEvent { due_at_ms: if is_delayed { now_ms + delay_ms } else { 0 }, ..event },
        );
        if is_exhausted {
            self.totals(queue).exhausted += 1;
            self.die(sequence, DeathReason::Exhausted);
        } else if let Some(successor) = successor {
            self.yield_to(sequence, successor);
        } else if is_delayed {
            let message = self.message(sequence);
            message.due_at_ms = now_ms + delay_ms;
            message.place = Place::Scheduled;
        } else {
            self.become_ready(sequence);
        }
    }

    /// Returns the retry backoff for a message with delivery count `count`.
    fn backoff_ms(&self, queue: u64, count: u32) -> u64 {
        let Some(backoff) = &self.queue(queue).settings.backoff else { return 0 };
        assert_eq!(backoff.jitter_percent, 0, "the model does not support jitter");
        let wait_ms = match backoff.kind() {
            BackoffKind::Fixed => backoff.base_ms,
            BackoffKind::Linear => backoff.base_ms.saturating_mul(count.into()),
            BackoffKind::Exponential => {
                let doubled = |wait_ms: u64, _| wait_ms.saturating_mul(2);
                (1..count).fold(backoff.base_ms, doubled)
            }
        };
        wait_ms.min(if backoff.cap_ms == 0 { HORIZON_MS } else { backoff.cap_ms })
    }

    /// Makes a message ready, or expires it if its expiry time has passed.
    pub fn become_ready(&mut self, sequence: u64) {
        if self.is_expired(sequence) {
            self.expire(sequence);
        } else {
            self.message(sequence).place = Place::Ready;
            self.fresh.insert(sequence);
        }
    }

    /// Processes all due timers. Unlike the real state machine, the model has no limit on timers per log entry, so
    /// tests must stay below the real limit.
    pub fn release(&mut self) -> Reply {
        let now_ms = self.now_ms;
        self.is_time_being_set = false;
        while let Some((at_ms, timer)) = self.timers().into_iter().filter(|due| due.0 <= now_ms).min() {
            match timer {
                Timer::Release { queue, sequence, .. } if self.messages[&sequence].expires_at_ms == at_ms => {
                    let is_held = self.messages[&sequence].routes_due;
                    self.expire(sequence);
                    self.allow_wake(queue);
                    if is_held {
                        self.process_deaths();
                    }
                }
                Timer::Release { sequence, .. } if self.messages[&sequence].routes_due => {
                    self.released_due_ms.push(self.messages[&sequence].due_at_ms);
                    self.leave_holding_queue(sequence);
                    self.process_deaths();
                }
                Timer::Release { queue, sequence, .. } => {
                    // Report the due time for the lateness metrics even if the message has already expired.
                    self.released_due_ms.push(self.messages[&sequence].due_at_ms);
                    self.become_ready(sequence);
                    self.dispatch_arrival(queue, sequence);
                }
                // Expiring a message does not trigger deliveries. If the expiry unblocks another message in the same
                // ordering group, that message is delivered later in priority order, when the next `Release` timer
                // fires or the command finishes.
                Timer::Expiry { queue, sequence } => {
                    self.expire(sequence);
                    self.allow_wake(queue);
                }
                Timer::Dedupe => self.dedupe.retain(|_, (_, until_ms)| *until_ms != Some(at_ms)),
                Timer::Producer => {
                    self.producers.retain(|_, it| it.is_durable || it.last_seen_ms + PRODUCER_IDLE_MS != at_ms);
                }
                Timer::Schedule { id } => self.release_schedule(id),
                Timer::Idle { queue } => self.release_idle(queue),
                Timer::Failed { queue } => self.trim_failed(queue, usize::MAX),
                Timer::Opening { queue } => {
                    self.queue_mut(queue).awaits_opening = false;
                    self.allow_wake(queue);
                }
            }
        }
        while let Some((_, queue, sequence)) = self.lease_deadlines().filter(|due| due.0 <= now_ms).min() {
            self.notify_revoked(sequence, RevokeReason::TimedOut);
            if let Place::Leased { consumer, token, .. } = self.messages[&sequence].place {
                let holder = self.consumers.get(&consumer);
                self.message(sequence).is_shared |= holder.is_some_and(|it| it.tried_several || !it.has_tried(token));
            }
            self.requeue(sequence, Return::Timeout, "");
            self.dispatch_returned(queue);
        }
        while let Some((_, consumer)) = self.session_deadlines().filter(|due| due.0 <= now_ms).min() {
            self.close(consumer, Return::Death);
        }
        self.process_deaths();
        self.retry_retained();
        self.has_letters_to_clean_up = false;
        Reply::Done
    }

    /// Returns the earliest timer, lease deadline or session deadline.
    pub fn next_due_ms(&self) -> Option<u64> {
        let timers = self.timers().into_iter().map(|due| due.0);
        let leases = self.lease_deadlines().map(|due| due.0);
        let sessions = self.session_deadlines().map(|due| due.0);
        timers.chain(leases).chain(sessions).chain(self.retry_due_ms()).min()
    }

    fn timers(&self) -> Vec<(u64, Timer)> {
        let mut timers = Vec::new();
        for (&sequence, message) in &self.messages {
            let queue = message.queue;
            let expires_at_ms = message.expires_at_ms;
            if message.place == Place::Scheduled {
                let turn = if message.routes_due { 0 } else { queue };
                timers.push((message.due_at_ms, Timer::Release { turn, queue, rank: message.rank, sequence }));
            }
            if matches!(message.place, Place::Scheduled | Place::Ready) && expires_at_ms != 0 {
                timers.push((expires_at_ms, Timer::Expiry { queue, sequence }));
            }
        }
        timers.extend(self.dedupe.values().filter_map(|(_, until_ms)| Some(((*until_ms)?, Timer::Dedupe))));
        for producer in self.producers.values().filter(|producer| !producer.is_durable) {
            timers.push((producer.last_seen_ms + PRODUCER_IDLE_MS, Timer::Producer));
        }
        for schedule in self.schedules.values().filter(|schedule| !schedule.paused && schedule.firings_left() > 0) {
            let kept_until_ms = schedule.finished_at_ms + SCHEDULE_KEPT_MS;
            let held_at_ms = schedule.held.iter().map(|(_, at_ms)| *at_ms);
            let at_ms = schedule.retry_at_ms.or(schedule.next_due_ms.into_iter().chain(held_at_ms).min());
            timers.push((at_ms.unwrap_or(kept_until_ms), Timer::Schedule { id: schedule.id }));
        }
        for queue in &self.queues {
            timers.extend(self.idle_at_ms(queue).map(|at_ms| (at_ms, Timer::Idle { queue: queue.id })));
            timers.extend(self.next_drop(queue.id).map(|(at_ms, _)| (at_ms, Timer::Failed { queue: queue.id })));
            if queue.awaits_opening && !queue.settings.paused {
                timers.push((queue.settings.paused_until_ms, Timer::Opening { queue: queue.id }));
            }
        }
        timers
    }

    fn lease_deadlines(&self) -> impl Iterator<Item = (u64, u64, u64)> {
        self.messages.iter().filter_map(|(&sequence, message)| match message.place {
            Place::Leased { deadline_ms: deadline_ms @ 1.., .. } => Some((deadline_ms, message.queue, sequence)),
            Place::Leased { .. } | Place::Scheduled | Place::Ready | Place::Retained(_) | Place::Failed { .. } => None,
        })
    }

    fn session_deadlines(&self) -> impl Iterator<Item = (u64, u64)> {
        self.consumers.iter().filter_map(|(&key, consumer)| Some((consumer.session_deadline_ms?, key)))
    }
}
