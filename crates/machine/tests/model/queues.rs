//! The reference model's implementation of queue settings and message dispatch.

use std::cmp::Reverse;
use std::collections::{BTreeMap, BTreeSet};

use dwell_machine::{
    CloseReason, DeclareQueue, DeleteQueue, Delivery, DestinationKind, Effect, HistoryEventKind, QueueKind,
    QueueSettings, Receive, Refusal, Reply, Totals, UpdateQueue,
};

use crate::model::reference::{Exposure, Message, Place, Queue, Reference};
use crate::model::retention::retains;

/// Returns each setting's name and value, in protobuf tag order.
fn listed(settings: &QueueSettings) -> [(&'static str, String); 23] {
    [
        ("lease_timeout_ms", settings.lease_timeout_ms.to_string()),
        ("attempts_max", settings.attempts_max.to_string()),
        ("default_delay_ms", settings.default_delay_ms.to_string()),
        ("message_ttl_ms", settings.message_ttl_ms.to_string()),
        ("idle_ttl_ms", settings.idle_ttl_ms.to_string()),
        ("messages_max", settings.messages_max.to_string()),
        ("bytes_max", settings.bytes_max.to_string()),
        ("overflow", settings.overflow.to_string()),
        ("dead_letter", format!("{:?}", settings.dead_letter)),
        ("priority_max", format!("{:?}", settings.priority_max)),
        ("dedupe_window_ms", settings.dedupe_window_ms.to_string()),
        ("single_active_consumer", settings.single_active_consumer.to_string()),
        ("paused", settings.paused.to_string()),
        ("backoff", format!("{:?}", settings.backoff)),
        ("aging_ms", settings.aging_ms.to_string()),
        ("work_timeout_ms", settings.work_timeout_ms.to_string()),
        ("auto_delete", settings.auto_delete.to_string()),
        ("idle_discards", settings.idle_discards.to_string()),
        ("limits_ready", settings.limits_ready.to_string()),
        ("ready_bytes_max", settings.ready_bytes_max.to_string()),
        ("concurrency_max", settings.concurrency_max.to_string()),
        ("failed", format!("{:?}", settings.failed)),
        ("paused_until_ms", settings.paused_until_ms.to_string()),
    ]
}

/// Returns the first setting that conflicts with a redeclaration. An unspecified strategy never conflicts.
fn conflict(there: &QueueSettings, asked: &QueueSettings) -> Option<&'static str> {
    if asked.dead_letter_strategy != 0 && retains(there) != retains(asked) {
        return Some("dead_letter_strategy");
    }
    listed(there).into_iter().zip(listed(asked)).find(|(there, asked)| there != asked).map(|(there, _)| there.0)
}

/// Returns `true` if two `declared_with` values conflict. An empty value never conflicts.
pub fn differ(there: &str, asked: &str) -> bool {
    ![asked, ""].contains(&there) && !asked.is_empty()
}

impl Reference {
    pub fn declare(&mut self, declare: &DeclareQueue) -> Result<Reply, Refusal> {
        if declare.queue.ends_with("@delayed") {
            return Err(Refusal::QueueNameReserved { queue: declare.queue.clone() });
        }
        let now_ms = self.now_ms;
        if let Some(queue) = self.queues.iter_mut().find(|queue| queue.name == declare.queue) {
            let differs = |field, [current, requested]: [String; 2]| {
                Err(Refusal::QueueDiffers { queue: declare.queue.clone(), field, current, requested, version: 0 })
            };
            if differ(&queue.declared_with, &declare.declared_with) {
                return differs(
                    "declared_with",
                    [&queue.declared_with, &declare.declared_with].map(|it| format!("{it:?}")),
                );
            }
            let declared = queue.declared.as_ref().unwrap_or(&queue.settings);
            let asked = &declare.settings;
            if let Some(field) = conflict(&queue.settings, asked).and(conflict(declared, asked)) {
                return if declared.priority_max != asked.priority_max {
                    Err(Refusal::SettingFixed { field: "priority_max".into() })
                } else if declared.single_active_consumer != asked.single_active_consumer {
                    Err(Refusal::SettingFixed { field: "single_active_consumer".into() })
                } else {
                    differs(field, [declared, asked].map(|it| it.text_of(field)))
                };
            }
            queue.last_used_ms = now_ms;
            return Ok(Reply::QueueDeclared { created: false });
        }
        self.create(declare, QueueKind::Ordinary);
        Ok(Reply::QueueDeclared { created: true })
    }

    pub fn create(&mut self, declare: &DeclareQueue, kind: QueueKind) {
        let now_ms = self.now_ms;
        self.last_queue += 1;
        self.queues.push(Queue {
            id: self.last_queue,
            name: declare.queue.clone(),
            kind,
            settings: declare.settings.clone(),
            declared: None,
            declared_with: declare.declared_with.clone(),
            owner: declare.owner.clone(),
            created_at_ms: now_ms,
            totals: Totals::default(),
            last_served: 0,
            has_had_consumer: false,
            awaits_opening: now_ms < declare.settings.paused_until_ms,
            last_used_ms: now_ms,
            last_moved_ms: now_ms,
            active_consumer: 0,
            current: Default::default(),
            history: BTreeMap::new(),
        });
    }

    pub fn update(&mut self, update: &UpdateQueue) -> Result<Reply, Refusal> {
        let id = self.find(&update.queue)?;
        let known = listed(&update.settings);
        for field in &update.fields {
            if field != "dead_letter_strategy" && !known.iter().any(|(name, _)| name == field) {
                return Err(Refusal::SettingUnknown { field: field.clone() });
            }
            if ["priority_max", "single_active_consumer"].contains(&field.as_str()) {
                return Err(Refusal::SettingFixed { field: field.clone() });
            }
        }
        let pauses = |field: &String| {
            field == "paused" && update.settings.paused
                || field == "paused_until_ms" && update.settings.paused_until_ms > 0
        };
        if self.is_holding(id) && update.fields.iter().any(pauses) {
            return Err(Refusal::HoldingQueuePaused { queue: update.queue.clone() });
        }
        let now_ms = self.now_ms;
        let new = update.settings.clone();
        let queue = self.queue_mut(id);
        queue.last_used_ms = now_ms;
        queue.declared.get_or_insert_with(|| queue.settings.clone());
        let settings = &mut queue.settings;
        for field in &update.fields {
            match field.as_str() {
                "lease_timeout_ms" => settings.lease_timeout_ms = new.lease_timeout_ms,
                "attempts_max" => settings.attempts_max = new.attempts_max,
                "default_delay_ms" => settings.default_delay_ms = new.default_delay_ms,
                "message_ttl_ms" => settings.message_ttl_ms = new.message_ttl_ms,
                "idle_ttl_ms" => settings.idle_ttl_ms = new.idle_ttl_ms,
                "messages_max" => settings.messages_max = new.messages_max,
                "bytes_max" => settings.bytes_max = new.bytes_max,
                "overflow" => settings.overflow = new.overflow,
                "dead_letter" => settings.dead_letter = new.dead_letter.clone(),
                "dedupe_window_ms" => settings.dedupe_window_ms = new.dedupe_window_ms,
                "dead_letter_strategy" => settings.dead_letter_strategy = new.dead_letter_strategy,
                "failed" => settings.failed = new.failed,
                "paused" => settings.paused = new.paused,
                "paused_until_ms" => settings.paused_until_ms = new.paused_until_ms,
                "backoff" => settings.backoff = new.backoff.clone(),
                "aging_ms" => settings.aging_ms = new.aging_ms,
                "work_timeout_ms" => settings.work_timeout_ms = new.work_timeout_ms,
                "auto_delete" => settings.auto_delete = new.auto_delete,
                "idle_discards" => settings.idle_discards = new.idle_discards,
                "limits_ready" => settings.limits_ready = new.limits_ready,
                "concurrency_max" => settings.concurrency_max = new.concurrency_max,
                field => panic!("unexpected setting {field} passed validation"),
            }
        }
        queue.awaits_opening = now_ms < queue.settings.paused_until_ms;
        self.update_flow(id);
        self.trim_failed(id, usize::MAX);
        self.dispatch_returned(id);
        Ok(Reply::Done)
    }

    pub fn delete(&mut self, delete: &DeleteQueue) -> Result<Reply, Refusal> {
        let id = self.find(&delete.queue)?;
        let messages = self.total(id);
        let consumers = self.active_consumer_count(id);
        if delete.if_empty && messages > 0 {
            return Err(Refusal::QueueNotEmpty { queue: delete.queue.clone(), messages });
        }
        let waiting = messages - self.leased_count(id);
        if delete.if_none_waits && waiting > 0 {
            return Err(Refusal::QueueHasBacklog { queue: delete.queue.clone(), messages: waiting });
        }
        if delete.if_unused && consumers > 0 {
            return Err(Refusal::QueueInUse { queue: delete.queue.clone(), consumers });
        }
        if let Some(holding_queue) = self.first_holder(id).filter(|_| delete.if_empty) {
            return Err(Refusal::QueueAwaitsHeld { queue: delete.queue.clone(), holding_queue, is_certain: true });
        }
        self.remove_queue(id);
        Ok(Reply::QueueDeleted { messages })
    }

    /// Removes a queue, along with its consumers, bindings, messages and other state.
    pub fn remove_queue(&mut self, id: u64) {
        let mut sessions: Vec<_> = self.consumers.iter().filter(|(_, session)| session.queue == id).collect();
        sessions.sort_by_key(|(_, session)| session.exclusive_owner);
        for (&consumer, session) in sessions {
            if session.session_deadline_ms.is_none() {
                let attachment = session.attachment;
                let reason = CloseReason::QueueDeleted;
                self.effects.push(Effect::CloseConsumer { consumer, attachment, reason });
            }
        }
        let name = self.queue(id).name.clone();
        self.unbind_where(|binding| {
            binding.destination_kind == DestinationKind::Queue as i32 && binding.destination == name
        });
        self.dedupe.retain(|(queue, _), _| *queue != id);
        self.endings.remove(&id);
        self.consumers.retain(|_, consumer| consumer.queue != id);
        self.has_letters_to_clean_up |= self.counts(id).retained > 0;
        self.messages.retain(|_, message| message.queue != id);
        self.queues.retain(|queue| queue.id != id);
    }

    /// Returns the time at which a queue's idle TTL expires, or `None` if the queue is not idle.
    pub fn idle_at_ms(&self, queue: &Queue) -> Option<u64> {
        let is_idle = queue.settings.idle_ttl_ms > 0
            && self.consumer_count(queue.id) == 0
            && self.exclusive_owner(queue.id).is_none();
        is_idle.then_some(queue.last_used_ms + queue.settings.idle_ttl_ms)
    }

    /// Records that a message entered or left a queue. This resets the queue's idle timeout.
    pub fn record_activity(&mut self, id: u64) {
        self.queue_mut(id).last_moved_ms = self.now_ms;
    }

    /// Deletes a queue whose idle timer has fired, or restarts the timer if the queue is still in use.
    pub fn release_idle(&mut self, id: u64) {
        let now_ms = self.now_ms;
        let is_needed = self.total(id) > 0 || self.is_target(id) || self.first_holder(id).is_some();
        let queue = self.queue_mut(id);
        let moved_ms = if is_needed { now_ms } else { queue.last_moved_ms };
        if !queue.settings.idle_discards && moved_ms + queue.settings.idle_ttl_ms > now_ms {
            queue.last_used_ms = moved_ms;
        } else {
            self.remove_queue(id);
        }
    }

    /// Returns whether the queue is named as the target of a schedule or as another queue's dead-letter target.
    fn is_target(&self, id: u64) -> bool {
        let name = &self.queue(id).name;
        let by_letter = self.queues.iter().filter(|queue| queue.id != id).any(|queue| {
            let letter = queue.settings.dead_letter.as_ref();
            letter.is_some_and(|letter| letter.exchange.is_empty() && letter.routing_key.as_ref() == Some(name))
        });
        let messages = self.schedules.values().map(|schedule| &schedule.definition.message);
        by_letter || messages.into_iter().any(|message| message.exchange.is_empty() && message.routing_key == *name)
    }

    pub fn receive(&mut self, receive: &Receive) -> Result<Reply, Refusal> {
        let queue = self.find(&receive.queue)?;
        if self.queue(queue).settings.single_active_consumer {
            return Err(Refusal::SingleActiveConsumer { queue: receive.queue.clone() });
        }
        self.queue_mut(queue).last_used_ms = self.now_ms;
        let mut deliveries = Vec::new();
        let mut bytes = 0;
        while deliveries.len() < receive.messages_max as usize && self.may_deliver(queue) {
            let Some(sequence) = self.first_unexpired(queue, deliveries.is_empty()) else { break };
            bytes += self.messages[&sequence].record.content.body.len() as u64;
            let is_alone = self.messages[&sequence].alone;
            if receive.bytes_max > 0 && bytes > receive.bytes_max && !deliveries.is_empty() {
                break;
            }
            deliveries.push(self.lease(sequence, 0, receive.lease_timeout_ms));
            if (1..bytes).contains(&receive.bytes_max) && !is_alone {
                break;
            }
            if is_alone {
                // A suspected poison message is never batched with other messages. Other receive requests may therefore
                // be woken to take the remaining messages.
                self.allow_wake(queue);
                break;
            }
        }
        for delivery in &deliveries {
            self.message(delivery.sequence).is_shared = deliveries.len() > 1;
        }
        Ok(Reply::Received { queue, deliveries })
    }

    fn is_paused(&self, queue: u64) -> bool {
        let queue = self.queue(queue);
        queue.settings.paused || queue.awaits_opening
    }

    /// Returns whether a queue is neither paused nor at its concurrency limit.
    pub fn may_deliver(&self, queue: u64) -> bool {
        let settings = &self.queue(queue).settings;
        !self.is_paused(queue)
            && (settings.concurrency_max == 0 || self.leased_count(queue) < settings.concurrency_max.into())
    }

    /// Returns the queue's ready messages that wait for neither their ordering group nor an older message's lease.
    pub fn eligible(&self, id: u64) -> BTreeSet<u64> {
        let current = &self.queue(id).current;
        let mut eligible = BTreeSet::new();
        let mut first_of_group = BTreeMap::new();
        let ready = self.messages.iter().filter(|(_, message)| message.queue == id && message.place == Place::Ready);
        let successors: BTreeSet<u64> = self.messages.values().filter_map(|message| message.successor).collect();
        for (&sequence, message) in ready.filter(|(sequence, _)| !successors.contains(sequence)) {
            let group = message.record.group.as_str();
            let position = (self.delivery_order(sequence), sequence);
            match current.get(group) {
                _ if group.is_empty() => drop(eligible.insert(sequence)),
                Some(current) => eligible.extend((*current == sequence).then_some(sequence)),
                None => {
                    let first = first_of_group.entry(group).or_insert(position);
                    *first = position.min(*first);
                }
            }
        }
        eligible.extend(first_of_group.into_values().map(|(_, sequence)| sequence));
        eligible
    }

    /// Returns the next ready message in delivery order. Only an idle consumer can take a suspect.
    fn first_ready(&self, queue: u64, is_idle: bool) -> Option<u64> {
        let eligible = self.eligible(queue).into_iter().filter(|it| is_idle || !self.messages[it].alone);
        eligible.min_by_key(|it| self.delivery_order(*it))
    }

    fn delivery_order(&self, sequence: u64) -> (Reverse<i64>, u64, u64) {
        let message = &self.messages[&sequence];
        let (Reverse(priority), due_at_ms, rank) = lane_position(message);
        let effective = match self.queue(message.queue).settings.aging_ms {
            0 => priority.into(),
            aging_ms => (u64::from(priority) * aging_ms + self.now_ms) as i64 - due_at_ms as i64,
        };
        (Reverse(effective), due_at_ms, rank)
    }

    /// Returns whether a new message has a group and follows a message that has yet to be released.
    pub fn follows_release(&self, sequence: u64) -> bool {
        let new = &self.messages[&sequence];
        !new.record.group.is_empty()
            && self
                .messages
                .iter()
                .any(|(at, it)| it.queue == new.queue && self.walk_position(*at) < self.walk_position(sequence))
    }

    /// Returns the next ready message that has not expired. Expired messages ahead of it are removed immediately,
    /// without waiting for their timers.
    fn first_unexpired(&mut self, queue: u64, is_idle: bool) -> Option<u64> {
        while let Some(sequence) = self.first_ready(queue, is_idle) {
            if !self.is_expired(sequence) {
                return Some(sequence);
            }
            let was_alone = self.messages[&sequence].alone;
            self.expire(sequence);
            if was_alone {
                self.allow_wake(queue);
            }
        }
        None
    }

    /// Leases a message to a consumer, or to a receive request if `consumer` is 0. A timeout of 0 selects the queue's
    /// default.
    fn lease(&mut self, sequence: u64, consumer: u64, timeout_ms: u64) -> Delivery {
        self.last_token += 1;
        let now_ms = self.now_ms;
        let token = self.last_token;
        let id = self.messages[&sequence].queue;
        let group = self.messages[&sequence].record.group.clone();
        let queue = self.queue_mut(id);
        queue.totals.delivered += 1;
        if !group.is_empty() {
            queue.current.insert(group, sequence);
        }
        let timeout_ms = if timeout_ms == 0 { self.lease_timeout_ms(id, consumer) } else { timeout_ms };
        let deadline_ms = if timeout_ms == 0 { 0 } else { now_ms + timeout_ms };
        self.message(sequence).place = Place::Leased { token, consumer, deadline_ms };
        self.message(sequence).inherit(Exposure::Received);
        self.record_event(sequence, self.attempt_event(sequence, HistoryEventKind::Delivered, ""));
        self.consumers.entry(consumer).and_modify(|session| session.demand = session.demand.map(|count| count - 1));
        self.delivery(sequence)
    }

    /// Returns the default lease duration, or 0 if the lease lasts as long as the consumer's session.
    pub fn lease_timeout_ms(&self, queue: u64, consumer: u64) -> u64 {
        let settings = &self.queue(queue).settings;
        if self.consumers.contains_key(&consumer) { settings.work_timeout_ms } else { settings.lease_timeout_ms }
    }

    /// Builds the delivery for a leased message.
    pub fn delivery(&self, sequence: u64) -> Delivery {
        let message = &self.messages[&sequence];
        let Place::Leased { token, deadline_ms, .. } = message.place else {
            panic!("message {sequence} is not leased: {message:?}");
        };
        Delivery {
            queue: message.queue,
            sequence,
            token,
            delivery_count: message.delivery_count,
            requeued: message.requeued,
            due_at_ms: message.due_at_ms,
            deadline_ms,
            bytes: 0,
            key_due_ms: 0,
            message: None,
        }
    }

    /// Delivers ready messages for as long as any consumer has credit. A consumer that holds a suspected poison message
    /// receives no other messages.
    pub fn dispatch(&mut self, queue: u64) {
        while !self.suspended.contains(&queue) && self.next_consumer(queue, false).is_some() {
            let Some(sequence) = self.first_unexpired(queue, self.next_consumer(queue, true).is_some()) else { break };
            let Some(consumer) = self.next_consumer(queue, self.messages[&sequence].alone) else { break };
            self.message(sequence).is_shared =
                self.consumers[&consumer].demand.is_none() && !self.held_by(consumer).is_empty();
            self.queue_mut(queue).last_served = consumer;
            let attachment = self.consumers[&consumer].attachment;
            let delivery = self.lease(sequence, consumer, 0);
            self.effects.push(Effect::Deliver { consumer, attachment, delivery });
        }
        let has_groups =
            self.messages.values().any(|it| it.queue == queue && (it.alone || !it.record.group.is_empty()));
        if self.queues.iter().any(|it| it.id == queue && (it.settings.concurrency_max > 0 || has_groups)) {
            self.allow_wake(queue);
        }
    }

    /// Returns the next consumer that has credit. Higher-priority consumers come first, and ties are broken
    /// round-robin. If `idle` is set, only consumers that hold no leases are considered.
    fn next_consumer(&self, id: u64, idle: bool) -> Option<u64> {
        let queue = self.queues.iter().find(|queue| queue.id == id && self.may_deliver(id))?;
        let takes = |key: u64| {
            let consumer = &self.consumers[&key];
            let held = self.held_by(key);
            consumer.queue == id
                && !consumer.exclusive_owner
                && !consumer.cancelled
                && consumer.demand != Some(0)
                && consumer.session_deadline_ms.is_none()
                && (held.len() as u64) < consumer.credit
                && (held.is_empty() || !idle && !self.messages[&held[0]].alone)
                && (!queue.settings.single_active_consumer || queue.active_consumer == key)
        };
        let takers = self.consumers.keys().copied().filter(|key| takes(*key));
        let priority = |key: u64| if queue.settings.single_active_consumer { 0 } else { self.consumers[&key].priority };
        takers.min_by_key(|key| (Reverse(priority(*key)), *key <= queue.last_served, *key))
    }

    /// Dispatches newly added or requeued messages, and allows the state machine under test to wake blocked receive
    /// requests.
    pub fn dispatch_returned(&mut self, queue: u64) {
        self.dispatch(queue);
        self.allow_wake(queue);
    }

    /// Dispatches a queue in which a message has become due, unless that message has expired.
    pub fn dispatch_arrival(&mut self, queue: u64, sequence: u64) {
        if self.messages.contains_key(&sequence) {
            self.dispatch(queue);
        }
        self.allow_wake(queue);
    }

    /// Allows the state machine under test to wake blocked receive requests if the queue has a deliverable message.
    pub fn allow_wake(&mut self, queue: u64) {
        if !self.is_paused(queue) && !self.eligible(queue).is_empty() {
            self.wakes_allowed.insert(queue);
        }
    }
}

/// Returns the key that sorts ready messages into delivery order. Priority aging is ignored.
pub fn lane_position(message: &Message) -> (Reverse<u32>, u64, u64) {
    (Reverse(message.record.priority), message.due_at_ms, message.rank)
}
