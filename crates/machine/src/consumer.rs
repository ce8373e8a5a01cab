//! Consumers: who may hold how much, and for how long after their stream broke.

use crate::command::{Attach, Detach, SetCredit};
use crate::key;
use crate::lifecycle::Return;
use crate::limits::CONSUMERS_ENDED_MAX;
use crate::machine::{Machine, Step};
use crate::owner::{Good, Owner};
use crate::record::{self, ConsumerRecord, LeaseRecord};
use crate::reply::{CloseReason, Effect, Refusal, Reply};
use crate::state::Consumer;
use crate::store::{Store, StoreError, Table};

impl Machine {
    /// The consumer id of a queue's [keeper](Attach::keeper), if there are both.
    pub fn keeper_of(&self, queue: &str) -> Option<&str> {
        let queue = self.queues.get(self.queue_names.get(queue)?)?;
        self.consumers.get(&queue.keeper).map(|keeper| &*keeper.consumer_id)
    }

    /// The consumer of a queue with this id. Until [`crate::FORMAT_OF_BUDGETS`] an id was one consumer's in the whole namespace, whatever
    /// its queue.
    fn find_consumer(&self, consumer_id: &str, queue_id: u64) -> Option<u64> {
        let (first, last) = if self.has_budgets() { (queue_id, queue_id) } else { (0, u64::MAX) };
        let mut found = self.consumer_ids.range((consumer_id.to_owned(), first)..=(consumer_id.to_owned(), last));
        found.next().map(|(_, consumer_key)| *consumer_key)
    }
}

impl<S: Store> Step<'_, S> {
    pub fn attach(&mut self, command: Attach) -> Result<Reply, StoreError> {
        let Some(queue_id) = self.machine.queue_names.get(&command.queue).copied() else {
            return Ok(Reply::Refused(Refusal::QueueNotFound { queue: command.queue }));
        };
        let existing = self.machine.find_consumer(&command.consumer_id, queue_id);
        let holder = self.machine.holder_of(queue_id, &command.user);
        if let Err(refusal) = self.check_attach(&command, &holder, queue_id, existing) {
            return Ok(Reply::Refused(refusal));
        }
        let has_died = existing.filter(|consumer_key| command.is_new_client && self.has_died_trying(*consumer_key));
        if let Some(consumer_key) = has_died {
            self.return_leases(consumer_key, usize::MAX, Return::FromTheDead)?;
        }
        let consumer_key = match existing {
            Some(consumer_key) => self.resume_consumer(consumer_key, &command),
            None => self.open_consumer(queue_id, holder, &command),
        };
        self.write_consumer(consumer_key);
        self.choose_active(queue_id);
        self.update_available(queue_id, consumer_key);
        self.renew_deadlines(queue_id, consumer_key);
        let lost = self.redeliver(queue_id, consumer_key, &command);
        self.dispatch(queue_id)?;
        if has_died.is_some() {
            self.wake(queue_id);
        }
        Ok(Reply::Attached { consumer: consumer_key, resumed: existing.is_some(), lost })
    }

    /// True if its stream broke, and its queue counts tries. Were it only sent again what it held, a message that kills a consumer which
    /// is restarted within its session timeout would do so for ever.
    fn has_died_trying(&self, consumer_key: u64) -> bool {
        let Some(consumer) = self.machine.consumers.get(&consumer_key) else { return false };
        let has_broken = consumer.keeps_leases() && !consumer.is_attached() && !consumer.left_in_order;
        let has_limit =
            self.machine.queues.get(&consumer.queue).is_some_and(|queue| queue.settings.returns_max().is_some());
        self.machine.has_retry_rules() && has_broken && has_limit
    }

    fn check_attach(
        &self,
        command: &Attach,
        holder: &Owner,
        queue_id: u64,
        existing: Option<u64>,
    ) -> Result<(), Refusal> {
        let consumer = existing.and_then(|consumer_key| self.machine.consumers.get(&consumer_key));
        if let Some(consumer) = consumer
            && consumer.queue != queue_id
        {
            let queue = self.machine.queue_name(consumer.queue).unwrap_or_default().to_owned();
            return Err(Refusal::ConsumerOfAnotherQueue { consumer_id: command.consumer_id.clone(), queue });
        }
        self.check_company(command, queue_id, existing)?;
        if consumer.is_none() {
            self.machine.owners.check(holder, Good::Consumers, 1)?;
        }
        self.check_credit(holder, consumer, command.credit)
    }

    /// An exclusive consumer has no other beside it, nor has a keeper; one whose stream broke counts until its session ends.
    fn check_company(&self, command: &Attach, queue_id: u64, existing: Option<u64>) -> Result<(), Refusal> {
        let Some(queue) = self.machine.queues.get(&queue_id) else { return Ok(()) };
        if command.keeper || existing == Some(queue.keeper) {
            // No consumer comes back as a keeper, nor the other way round.
            let is_free = command.keeper && existing.unwrap_or_default() == queue.keeper;
            return if is_free { Ok(()) } else { Err(Refusal::QueueIsKept { queue: command.queue.clone() }) };
        }
        let other = queue.takers().find(|key| Some(*key) != existing).filter(|_| !command.cancelled);
        let Some(other) = other.and_then(|key| self.machine.consumers.get(&key)) else { return Ok(()) };
        if command.exclusive || other.exclusive {
            return Err(Refusal::QueueInExclusiveUse { queue: command.queue.clone() });
        }
        Ok(())
    }

    /// Where one consumer gets everything, none goes before others.
    fn priority_of(&self, queue_id: u64, command: &Attach) -> i32 {
        let queue = self.machine.queues.get(&queue_id);
        if queue.is_some_and(|queue| queue.settings.single_active_consumer) { 0 } else { command.priority }
    }

    fn check_credit(&self, holder: &Owner, consumer: Option<&Consumer>, credit: u32) -> Result<(), Refusal> {
        let (held, before) = consumer.map_or((0, 0), |consumer| (consumer.held.len(), consumer.promised()));
        match held.max(credit as usize).saturating_sub(before) {
            // Who wants no more than before is refused nothing.
            0 => Ok(()),
            more => self.machine.owners.check(holder, Good::Leases, more),
        }
    }

    fn change_credit(&mut self, consumer_key: u64, credit: u32) {
        if let Some(consumer) = self.machine.consumers.get_mut(&consumer_key) {
            let before = consumer.promised();
            consumer.credit = credit;
            self.machine.owners.recount(&consumer.holder, Good::Leases, before, consumer.promised());
        }
    }

    fn set_cancelled(&mut self, consumer_key: u64, cancelled: bool) {
        let Machine { consumers, queues, .. } = &mut *self.machine;
        if let Some(consumer) = consumers.get_mut(&consumer_key)
            && let Some(queue) = queues.get_mut(&consumer.queue)
        {
            consumer.cancelled = cancelled;
            queue.add_consumer(consumer_key, consumer);
        }
    }

    fn open_consumer(&mut self, queue_id: u64, holder: Owner, command: &Attach) -> u64 {
        self.machine.meta.last_consumer += 1;
        let consumer_key = self.machine.meta.last_consumer;
        let record = ConsumerRecord {
            consumer_id: command.consumer_id.clone(),
            queue: queue_id,
            attachment: command.attachment,
            credit: command.credit,
            session_timeout_ms: command.session_timeout_ms,
            session_deadline_ms: 0,
            rules: command.rules,
            left_in_order: false,
            tried_through: None,
            user: command.user.clone(),
            priority: self.priority_of(queue_id, command),
            exclusive: command.exclusive,
            keeper: command.keeper,
            cancelled: command.cancelled,
        };
        let consumer = Consumer::restore(record, holder);
        self.machine.owners.add_consumer(&consumer);
        self.queue(queue_id).add_consumer(consumer_key, &consumer);
        self.machine.consumers.insert(consumer_key, consumer);
        self.machine.consumer_ids.insert((command.consumer_id.clone(), queue_id), consumer_key);
        consumer_key
    }

    fn resume_consumer(&mut self, consumer_key: u64, command: &Attach) -> u64 {
        let Some(consumer) = self.machine.consumers.get(&consumer_key) else { return consumer_key };
        let (queue_id, before) = (consumer.queue, consumer.priority);
        let priority = self.priority_of(queue_id, command);
        self.queue(queue_id).pass_over(consumer_key, before);
        let Some(consumer) = self.machine.consumers.get_mut(&consumer_key) else { return consumer_key };
        (consumer.priority, consumer.exclusive) = (priority, command.exclusive);
        let displaced = consumer.is_attached().then_some(consumer.attachment);
        self.machine.session_deadlines.remove(&(consumer.session_deadline_ms, consumer_key));
        consumer.session_deadline_ms = 0;
        consumer.attachment = command.attachment;
        consumer.session_timeout_ms = command.session_timeout_ms;
        consumer.rules = command.rules;
        consumer.left_in_order = false;
        consumer.tried_through = None;
        consumer.user.clone_from(&command.user);
        self.machine.find_holder(consumer_key);
        self.change_credit(consumer_key, command.credit);
        self.set_cancelled(consumer_key, command.cancelled);
        if let Some(attachment) = displaced {
            self.effect(Effect::CloseConsumer { consumer: consumer_key, attachment, reason: CloseReason::Displaced });
        }
        consumer_key
    }

    /// Lets the leases of a consumer that has come back end by the rules that it comes with.
    fn renew_deadlines(&mut self, queue_id: u64, consumer_key: u64) {
        let Some(consumer) = self.machine.consumers.get(&consumer_key).filter(|consumer| consumer.keeps_leases())
        else {
            return;
        };
        let deadline_ms = self.lease_deadline(self.lease_timeout_of(queue_id, consumer_key));
        for sequence in consumer.held.keys().copied().collect::<Vec<_>>() {
            let before_ms = self.queue(queue_id).leases.get(&sequence).map(|row| row.deadline_ms);
            // Whether it ends by time is what may have changed; when it does is not.
            if before_ms.is_some_and(|before_ms| (before_ms == 0) != (deadline_ms == 0)) {
                self.set_lease_deadline(queue_id, sequence, deadline_ms);
            }
        }
    }

    /// Delivers again what the consumer holds and does not say so, in the order of before; returns what it says and does not
    /// hold.
    fn redeliver(&mut self, queue_id: u64, consumer_key: u64, command: &Attach) -> Vec<crate::command::Lease> {
        let queue = self.queue(queue_id);
        let held = |lease: &crate::command::Lease| {
            queue
                .leases
                .get(&lease.sequence)
                .is_some_and(|row| row.consumer == consumer_key && row.token == lease.token)
        };
        let (kept, lost): (Vec<_>, Vec<_>) = command.holding.iter().copied().partition(held);
        let kept: std::collections::BTreeSet<u64> = kept.into_iter().map(|lease| lease.sequence).collect();
        let Some(consumer) = self.machine.consumers.get(&consumer_key) else { return lost };
        let Some(queue) = self.machine.queues.get(&queue_id) else { return lost };
        let again = consumer.held.keys().filter(|sequence| !kept.contains(sequence));
        let mut again: Vec<(u64, LeaseRecord)> =
            again.filter_map(|sequence| Some((*sequence, *queue.leases.get(sequence)?))).collect();
        again.sort_unstable_by_key(|(_, lease)| lease.token);
        for (sequence, lease) in again {
            let delivery = self.machine.delivery_of(queue_id, sequence, &lease);
            let attachment = command.attachment;
            self.effect(Effect::Deliver { consumer: consumer_key, attachment, delivery });
        }
        lost
    }

    pub fn detach(&mut self, command: &Detach) -> Result<Reply, StoreError> {
        let tried_through = self.tried_through(command);
        let consumer = self.machine.consumers.get_mut(&command.consumer);
        let current = consumer.filter(|consumer| consumer.is_attached() && consumer.attachment == command.attachment);
        let Some(consumer) = current else { return Ok(Reply::Done) };
        if consumer.keeps_leases() {
            consumer.left_in_order = command.in_order;
            consumer.tried_through = tried_through;
        }
        if command.close {
            self.end_session(command.consumer, usize::MAX, Return::AtOnce)?;
        } else {
            self.start_session_timeout(command.consumer);
        }
        Ok(Reply::Done)
    }

    /// Up to which token a consumer has tried what it leaves: what it said it had begun, and the next one, of which it may
    /// not have come to tell.
    fn tried_through(&self, command: &Detach) -> Option<u64> {
        let begun = command.begun?;
        let consumer = self.machine.consumers.get(&command.consumer)?;
        let queue = self.machine.queues.get(&consumer.queue)?;
        let tokens = consumer.held.keys().filter_map(|sequence| Some(queue.leases.get(sequence)?.token));
        Some(tokens.filter(|token| *token > begun).min().unwrap_or(begun))
    }

    pub fn detach_all(&mut self) -> Result<Reply, StoreError> {
        let attached = self.machine.consumers.iter_mut().filter(|(_, consumer)| consumer.is_attached());
        let detached = attached.map(|(key, consumer)| {
            consumer.left_in_order = consumer.keeps_leases();
            *key
        });
        for consumer_key in detached.collect::<Vec<_>>() {
            self.start_session_timeout(consumer_key);
        }
        Ok(Reply::Done)
    }

    fn start_session_timeout(&mut self, consumer_key: u64) {
        let elapsed_ms = self.elapsed_ms();
        if let Some(consumer) = self.machine.consumers.get_mut(&consumer_key) {
            // Zero would mean attached.
            consumer.session_deadline_ms = elapsed_ms.saturating_add(consumer.session_timeout_ms).max(1);
            self.machine.session_deadlines.insert((consumer.session_deadline_ms, consumer_key));
            let queue_id = consumer.queue;
            self.write_consumer(consumer_key);
            self.update_available(queue_id, consumer_key);
        }
    }

    /// Ends the sessions of a user who is no more, whatever their timeouts.
    pub fn end_sessions_of(&mut self, user: &str) {
        let own = self.machine.consumers.iter_mut().filter(|(_, consumer)| consumer.user == user);
        let ended: Vec<u64> = own
            .take(CONSUMERS_ENDED_MAX)
            .map(|(consumer_key, consumer)| {
                self.machine.session_deadlines.remove(&(consumer.session_deadline_ms, *consumer_key));
                consumer.session_timeout_ms = 0;
                *consumer_key
            })
            .collect();
        for consumer_key in ended {
            self.start_session_timeout(consumer_key);
        }
    }

    pub fn set_credit(&mut self, command: &SetCredit) -> Result<Reply, StoreError> {
        let Some(consumer) = self.machine.consumers.get(&command.consumer) else { return Ok(Reply::Done) };
        if !consumer.is_attached() || consumer.attachment != command.attachment {
            return Ok(Reply::Done);
        }
        let queue_id = consumer.queue;
        if let Err(refusal) = self.check_credit(&consumer.holder, Some(consumer), command.credit) {
            return Ok(Reply::Refused(refusal));
        }
        self.change_credit(command.consumer, command.credit);
        if command.cancel {
            self.set_cancelled(command.consumer, true);
            self.choose_active(queue_id);
        }
        self.write_consumer(command.consumer);
        self.update_available(queue_id, command.consumer);
        self.dispatch(queue_id)?;
        Ok(Reply::Done)
    }

    /// Returns up to `leases_max` leases of a consumer, and removes it when none is left. Says how many.
    pub fn end_session(&mut self, consumer_key: u64, leases_max: usize, way: Return) -> Result<usize, StoreError> {
        let Some(consumer) = self.machine.consumers.get_mut(&consumer_key) else { return Ok(0) };
        let (queue_id, held) = (consumer.queue, consumer.held.len());
        // From here on it takes nothing, whatever it has credit for.
        if consumer.is_attached() {
            self.start_session_timeout(consumer_key);
        }
        let returned = self.return_leases(consumer_key, leases_max, way)?;
        if returned == held {
            // Not in the turns any more, since it is not attached.
            self.forget_consumer(consumer_key);
            let queue = self.queue(queue_id);
            queue.consumers.remove(&consumer_key);
            queue.cancelled.remove(&consumer_key);
            if queue.keeper == consumer_key || queue.settings.auto_delete && queue.consumers.is_empty() {
                self.remove_queue(queue_id);
                return Ok(returned);
            }
            self.choose_active(queue_id);
            self.touch(queue_id);
        }
        self.dispatch(queue_id)?;
        if returned > 0 {
            self.wake(queue_id);
        }
        Ok(returned)
    }

    /// Up to `leases_max` of a consumer that is not attached. Says how many. Those that it has not tried return in order, whatever the
    /// way of the others.
    fn return_leases(&mut self, consumer_key: u64, leases_max: usize, way: Return) -> Result<usize, StoreError> {
        let Some(consumer) = self.machine.consumers.get(&consumer_key) else { return Ok(0) };
        let queue_id = consumer.queue;
        let returned: Vec<u64> = consumer.held.keys().copied().take(leases_max).collect();
        for sequence in &returned {
            if let Some(lease) = self.end_lease(queue_id, *sequence) {
                let has_tried = self.machine.consumers.get(&consumer_key).is_none_or(|by| by.has_tried(&lease));
                self.bring_back(queue_id, *sequence, lease, if has_tried { way } else { Return::InOrder })?;
            }
        }
        Ok(returned.len())
    }

    /// In a queue with a single active consumer: chooses one, if none is.
    fn choose_active(&mut self, queue_id: u64) {
        let Some(queue) = self.machine.queues.get(&queue_id) else { return };
        let has_one =
            queue.consumers.contains(&queue.active_consumer) && !queue.cancelled.contains(&queue.active_consumer);
        if !queue.settings.single_active_consumer || has_one {
            return;
        }
        let is_attached = |key: &u64| self.machine.consumers.get(key).is_some_and(Consumer::is_attached);
        let first = queue.takers().find(is_attached);
        self.queue(queue_id).active_consumer = first.unwrap_or(0);
    }

    fn write_consumer(&mut self, consumer_key: u64) {
        if let Some(consumer) = self.machine.consumers.get(&consumer_key) {
            self.store.put(Table::Consumers, &key::id(consumer_key), record::encode(&consumer.record()));
        }
    }
}
