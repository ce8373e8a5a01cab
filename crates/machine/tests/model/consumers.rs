//! The reference model's implementation of consumers.

use dwell_machine::{
    Attach, CloseReason, Delivery, Demand, Detach, Effect, Lease, Refusal, Reply, RevokeReason, SetCredit,
};

use crate::model::lifecycle::Return;
use crate::model::reference::{Consumer, Exposure, Place, Reference};

impl Reference {
    pub fn attach(&mut self, attach: &Attach) -> Result<Reply, Refusal> {
        let queue = self.find(&attach.queue)?;
        let is_it = |consumer: &Consumer| consumer.consumer_id == attach.consumer_id && consumer.queue == queue;
        let existing = self.consumers.iter().find(|(_, consumer)| is_it(consumer));
        let existing = existing.map(|(key, consumer)| (*key, consumer.clone()));
        let own_key = existing.as_ref().map(|(key, _)| *key);
        let changes_role =
            existing.as_ref().is_some_and(|(_, before)| before.exclusive_owner != attach.exclusive_owner);
        if changes_role
            || attach.exclusive_owner && self.exclusive_owner(queue).is_some_and(|(key, _)| Some(*key) != own_key)
        {
            return Err(Refusal::QueueHasExclusiveOwner { queue: attach.queue.clone() });
        }
        let is_company = |other: &Consumer| {
            other.queue == queue
                && !other.exclusive_owner
                && !attach.exclusive_owner
                && !other.cancelled
                && !attach.cancelled
        };
        let mut others = self.consumers.iter().filter(|(key, other)| is_company(other) && Some(**key) != own_key);
        if others.any(|(_, other)| attach.exclusive || other.exclusive) {
            return Err(Refusal::QueueInExclusiveUse { queue: attach.queue.clone() });
        }
        let attachment = attach.attachment;
        let resumed = existing.is_some();
        let consumer = match existing {
            Some((consumer, before)) => {
                if before.session_deadline_ms.is_none() {
                    let reason = CloseReason::Displaced;
                    self.effects.push(Effect::CloseConsumer { consumer, attachment: before.attachment, reason });
                }
                consumer
            }
            None => {
                self.last_consumer += 1;
                self.last_consumer
            }
        };
        let on_demand = attach.supports_demand && self.delivers_on_demand(queue);
        let session = Consumer {
            consumer_id: attach.consumer_id.clone(),
            queue,
            attachment,
            credit: attach.credit.into(),
            session_timeout_ms: attach.session_timeout_ms,
            session_deadline_ms: None,
            left_in_order: false,
            tried_through: None,
            tried_several: false,
            priority: attach.priority,
            exclusive: attach.exclusive,
            exclusive_owner: attach.exclusive_owner,
            cancelled: attach.cancelled,
            supports_demand: attach.supports_demand,
            demand: on_demand.then_some(0),
        };
        self.consumers.insert(consumer, session);
        self.queue_mut(queue).has_had_consumer |= !attach.exclusive_owner;
        self.renew_deadlines(consumer);
        self.elect(queue);
        let lost = self.resume_leases(consumer, attachment, &attach.holding);
        self.dispatch(queue);
        Ok(Reply::Attached { consumer, resumed, on_demand, lost })
    }

    /// Adds or removes the deadlines of a consumer's leases, depending on whether the queue has a work timeout.
    fn renew_deadlines(&mut self, consumer: u64) {
        let queue = self.consumers[&consumer].queue;
        let work_timeout_ms = self.queue(queue).settings.work_timeout_ms;
        let now_ms = self.now_ms;
        for sequence in self.held_by(consumer) {
            if let Place::Leased { deadline_ms, .. } = &mut self.message(sequence).place
                && (*deadline_ms == 0) != (work_timeout_ms == 0)
            {
                *deadline_ms = if work_timeout_ms == 0 { 0 } else { now_ms + work_timeout_ms };
            }
        }
    }

    /// Reconciles leases when a consumer reconnects, and returns the leases in `holding` that are no longer valid.
    ///
    /// `holding` lists the leases that the client claims to hold. Any other messages leased to the consumer are
    /// redelivered, or requeued in on-demand mode.
    fn resume_leases(&mut self, consumer: u64, attachment: u64, holding: &[Lease]) -> Vec<Lease> {
        let mut held = Vec::new();
        let mut deliveries: Vec<Delivery> = self.held_by(consumer).iter().map(|at| self.delivery(*at)).collect();
        deliveries.sort_by_key(|delivery| delivery.token);
        for delivery in deliveries {
            let lease = Lease { sequence: delivery.sequence, token: delivery.token };
            held.push(lease);
            if holding.contains(&lease) {
                continue;
            }
            if self.consumers[&consumer].demand.is_some() {
                self.turns_ended.insert(delivery.queue);
                self.message(lease.sequence).exposure = Exposure::MayBeRunning;
                self.requeue(lease.sequence, Return::InOrder, "");
            } else {
                self.effects.push(Effect::Deliver { consumer, attachment, delivery });
            }
        }
        holding.iter().filter(|lease| !held.contains(lease)).copied().collect()
    }

    pub fn detach(&mut self, detach: &Detach) -> Reply {
        let now_ms = self.now_ms;
        let held = self.held_by(detach.consumer);
        let mut tokens: Vec<u64> = held.iter().map(|sequence| self.delivery(*sequence).token).collect();
        tokens.sort_unstable();
        let next_after = |started: u64| tokens.iter().copied().find(|token| *token > started).unwrap_or(started);
        if let Some(consumer) = self.consumers.get_mut(&detach.consumer)
            && consumer.attachment == detach.attachment
            // Detaching the same stream again has no effect, even if the second command asks to close the session.
            && consumer.session_deadline_ms.is_none()
        {
            consumer.left_in_order = detach.in_order;
            consumer.tried_through = detach.started.map(next_after);
            consumer.tried_several = tokens.get(1).is_some_and(|second| consumer.has_tried(*second));
            if detach.close {
                self.close(detach.consumer, Return::Close);
            } else {
                consumer.session_deadline_ms = Some(now_ms + consumer.session_timeout_ms);
            }
        }
        Reply::Done
    }

    pub fn detach_all(&mut self) -> Reply {
        for consumer in self.consumers.values_mut().filter(|consumer| consumer.session_deadline_ms.is_none()) {
            consumer.session_deadline_ms = Some(self.now_ms + consumer.session_timeout_ms);
            consumer.left_in_order = true;
        }
        Reply::Done
    }

    pub fn set_credit(&mut self, set: &SetCredit) -> Reply {
        if let Some(consumer) = self
            .consumers
            .get_mut(&set.consumer)
            .filter(|at| at.attachment == set.attachment && at.session_deadline_ms.is_none())
        {
            consumer.credit = set.credit.into();
            consumer.cancelled |= set.cancel;
            let queue = consumer.queue;
            if set.cancel {
                self.elect(queue);
            }
            self.dispatch(queue);
        }
        Reply::Done
    }

    pub fn demand(&mut self, demand: &Demand) -> Reply {
        if let Some(consumer) = self.consumers.get_mut(&demand.consumer)
            && consumer.attachment == demand.attachment
            && consumer.session_deadline_ms.is_none()
            && let Some(count) = &mut consumer.demand
        {
            *count += demand.count;
            let queue = consumer.queue;
            self.dispatch(queue);
        }
        Reply::Done
    }

    fn delivers_on_demand(&self, queue: u64) -> bool {
        let settings = &self.queue(queue).settings;
        settings.work_timeout_ms > 0 || settings.concurrency_max > 0
    }

    /// Switches a queue's attached consumers to the delivery mode that its settings require.
    pub fn update_flow(&mut self, queue: u64) {
        let on_demand = self.delivers_on_demand(queue);
        let mut sessions: Vec<_> = self.consumers.iter_mut().filter(|(_, session)| session.queue == queue).collect();
        sessions.sort_by_key(|(_, session)| session.exclusive_owner);
        for (&consumer, session) in sessions {
            if session.supports_demand && session.session_deadline_ms.is_none() && session.demand.is_some() != on_demand
            {
                session.demand = on_demand.then_some(0);
                self.effects.push(Effect::FlowChanged { consumer, attachment: session.attachment, on_demand });
            }
        }
    }

    /// Reports the loss of a message's lease, if an attached consumer holds it.
    pub fn notify_revoked(&mut self, sequence: u64, reason: RevokeReason) {
        if let Place::Leased { token, consumer, .. } = self.messages[&sequence].place
            && let Some(&Consumer { attachment, session_deadline_ms: None, .. }) = self.consumers.get(&consumer)
        {
            self.effects.push(Effect::Revoked { consumer, attachment, lease: Lease { sequence, token }, reason });
        }
    }

    /// In a single-active-consumer queue, activates the oldest attached consumer if no consumer is active.
    fn elect(&mut self, queue: u64) {
        let attached = |consumer: &Consumer| {
            consumer.queue == queue
                && consumer.session_deadline_ms.is_none()
                && !consumer.exclusive_owner
                && !consumer.cancelled
        };
        let first = self.consumers.iter().find(|(_, consumer)| attached(consumer)).map(|(key, _)| *key);
        let has_none = self.consumers.get(&self.queue(queue).active_consumer).is_none_or(|active| active.cancelled);
        let queue = self.queue_mut(queue);
        if queue.settings.single_active_consumer && has_none {
            queue.active_consumer = first.unwrap_or(0);
        }
    }

    /// Removes a consumer and requeues its messages. A delivery does not count as an attempt if the consumer had not
    /// started processing it.
    pub fn close(&mut self, consumer: u64, how: Return) {
        let held = self.held_by(consumer);
        let tokens: Vec<u64> = held.iter().map(|sequence| self.delivery(*sequence).token).collect();
        let Some(gone) = self.consumers.remove(&consumer) else { return };
        let now_ms = self.now_ms;
        if self.consumer_count(gone.queue) == 0 {
            self.queue_mut(gone.queue).last_used_ms = now_ms;
        }
        if self.queue(gone.queue).active_consumer == consumer {
            self.queue_mut(gone.queue).active_consumer = 0;
            self.elect(gone.queue);
        }
        for (sequence, token) in held.iter().zip(tokens) {
            let has_tried = gone.has_tried(token);
            self.message(*sequence).is_shared = gone.tried_several;
            self.message(*sequence).exposure = Exposure::MayBeRunning;
            self.requeue(*sequence, if has_tried { how } else { Return::InOrder }, "");
        }
        if gone.exclusive_owner || self.queue(gone.queue).settings.auto_delete && self.consumer_count(gone.queue) == 0 {
            self.remove_queue(gone.queue);
            return;
        }
        if held.is_empty() {
            self.dispatch(gone.queue);
        } else {
            self.dispatch_returned(gone.queue);
        }
    }
}
