//! Declaring and deleting queues.

use crate::command::{DeclareQueue, DeleteQueue, QueueSettings, UpdateQueue};
use crate::key::{self, Timer, TimerKind};
use crate::machine::Step;
use crate::owner::Good;
use crate::reply::{CloseReason, Effect, Refusal, Reply};
use crate::routing::Destination;
use crate::state::Queue;
use crate::store::{Store, Table};

impl<S: Store> Step<'_, S> {
    pub fn declare_queue(&mut self, command: DeclareQueue) -> Reply {
        if let Some(id) = self.machine.queue_names.get(&command.queue).copied() {
            let queue = self.queue(id);
            if is_declared_otherwise(&queue.declared_with, &command.declared_with) {
                return Reply::Refused(Refusal::QueueDiffers { queue: command.queue, field: "declared_with" });
            }
            if queue.declared.as_ref() != Some(&command.settings)
                && let Some(field) = first_difference(&queue.settings, &command.settings)
            {
                return Reply::Refused(Refusal::QueueDiffers { queue: command.queue, field });
            }
            self.touch(id);
            return Reply::QueueDeclared { created: false };
        }
        let owner = self.machine.owners.find(&command.owner);
        if let Err(refusal) = self.machine.owners.check(&owner, Good::Queues, 1) {
            return Reply::Refused(refusal);
        }
        self.machine.owners.add(&owner, Good::Queues, 1);
        self.machine.meta.last_queue += 1;
        let id = self.machine.meta.last_queue;
        self.machine.letter_targets.add(&command.queue, &command.settings);
        self.machine.queue_names.insert(command.queue.clone(), id);
        let queue = Queue::new(id, command, owner, self.now_ms());
        self.machine.queues.insert(id, queue);
        self.touch(id);
        Reply::QueueDeclared { created: true }
    }

    pub fn update_queue(&mut self, command: &UpdateQueue) -> Reply {
        let Some(id) = self.machine.queue_names.get(&command.queue).copied() else {
            return Reply::Refused(Refusal::QueueNotFound { queue: command.queue.clone() });
        };
        let mut settings = self.queue(id).settings.clone();
        for field in &command.fields {
            if let Err(refusal) = copy_setting(&mut settings, &command.settings, field) {
                return Reply::Refused(refusal);
            }
        }
        self.machine.letter_targets.add(&command.queue, &settings);
        let remembers_declarations = self.machine.remembers_declarations();
        let queue = self.queue(id);
        let before = std::mem::replace(&mut queue.settings, settings);
        if queue.settings.ready_bytes_max == 0 {
            queue.ready_bytes = 0;
        }
        if remembers_declarations && queue.declared.is_none() {
            queue.declared = Some(before.clone());
        }
        if queue.settings.idle_ttl_ms != before.idle_ttl_ms {
            self.effect(Effect::QueueChanged { queue: id });
        }
        self.machine.letter_targets.remove(&command.queue, &before);
        self.touch(id);
        // It may have been paused.
        self.unsettled.insert(id);
        Reply::Done
    }

    /// Notes that somebody uses a queue, and sets the time at which it will have been idle for too long.
    pub fn touch(&mut self, queue_id: u64) {
        let elapsed_ms = self.elapsed_ms();
        let queue = self.queue(queue_id);
        let idle_at_ms = match queue.settings.idle_ttl_ms {
            0 => 0,
            idle_ttl_ms => elapsed_ms.saturating_add(idle_ttl_ms),
        };
        if idle_at_ms != queue.idle_timer_ms {
            self.set_idle_timer(queue_id, idle_at_ms);
        }
    }

    fn set_idle_timer(&mut self, queue_id: u64, at_ms: u64) {
        let in_windows = self.has_windows() && at_ms != 0;
        let queue = self.queue(queue_id);
        let before_ms = std::mem::replace(&mut queue.idle_timer_ms, at_ms);
        let was_in_windows = std::mem::replace(&mut queue.idle_in_windows, in_windows);
        self.cancel_window(idle_timer(queue_id, before_ms), was_in_windows);
        if at_ms != 0 {
            self.put_window(idle_timer(queue_id, at_ms), bytes::Bytes::new());
        }
    }

    /// Notes that a message came to a queue, or went. The timer stays where it is, so that this costs no row: it looks at the
    /// time when it fires.
    pub fn note_move(&mut self, queue_id: u64) {
        let has_timer = |queue: &Queue| queue.settings.idle_ttl_ms > 0;
        if self.machine.has_letter_rules() && self.machine.queues.get(&queue_id).is_some_and(has_timer) {
            self.queue(queue_id).last_moved_ms = self.elapsed_ms();
        }
    }

    /// Deletes a queue that nobody has used for as long as it may be idle: each use has put its timer off, but for messages
    /// that came and went. One that holds messages is in use, so that nothing goes with it; and so is one that a schedule, or another
    /// queue's dead letters, go to by its name: what comes later would be lost. But some are to go all the same.
    pub fn fire_idle(&mut self, queue_id: u64) {
        let Some(name) = self.machine.queue_name(queue_id) else { return };
        let is_target = self.machine.letter_targets.contains(name) || self.machine.schedule_targets.has_queue(name);
        let elapsed_ms = self.elapsed_ms();
        let has_letter_rules = self.machine.has_letter_rules();
        let queue = self.queue(queue_id);
        let spares_messages = has_letter_rules && !queue.settings.idle_discards;
        queue.idle_timer_ms = 0;
        queue.idle_in_windows = false;
        // When the last consumer goes, it gets a timer again; with its keeper it goes.
        if !queue.consumers.is_empty() || queue.keeper != 0 {
            return;
        }
        let moved_ms = if is_target || queue.has_messages() { elapsed_ms } else { queue.last_moved_ms };
        let idle_at_ms = moved_ms.saturating_add(queue.settings.idle_ttl_ms);
        if spares_messages && idle_at_ms > elapsed_ms {
            self.set_idle_timer(queue_id, idle_at_ms);
        } else {
            self.remove_queue(queue_id);
        }
    }

    pub fn delete_queue(&mut self, command: &DeleteQueue) -> Reply {
        let Some(id) = self.machine.queue_names.get(&command.queue).copied() else {
            return Reply::Refused(Refusal::QueueNotFound { queue: command.queue.clone() });
        };
        let queue = self.queue(id);
        let messages = queue.counts.scheduled + queue.counts.ready + queue.counts.leased;
        let consumers = queue.taker_count();
        if command.if_empty && messages > 0 {
            return Reply::Refused(Refusal::QueueNotEmpty { queue: command.queue.clone(), messages });
        }
        let waiting = queue.counts.scheduled + queue.counts.ready;
        if command.if_none_waits && waiting > 0 {
            return Reply::Refused(Refusal::MessagesWait { queue: command.queue.clone(), messages: waiting });
        }
        if command.if_unused && consumers > 0 {
            return Reply::Refused(Refusal::QueueInUse { queue: command.queue.clone(), consumers });
        }
        self.remove_queue(id);
        Reply::QueueDeleted { messages }
    }

    /// Takes a queue from sight; what is left of it is swept.
    pub fn remove_queue(&mut self, id: u64) {
        self.set_idle_timer(id, 0);
        let queue = self.queue(id);
        (queue.deleted, queue.is_behind) = (true, false);
        let (name, settings) = (queue.name.clone(), queue.settings.clone());
        self.machine.queue_names.remove(&name);
        self.machine.letter_targets.remove(&name, &settings);
        self.machine.behind.remove(&id);
        self.note_sweep(id);
        self.unbind_all(Destination::Queue(id));
        self.close_consumers_of(id);
        self.effect(Effect::QueueChanged { queue: id });
    }

    /// Notes whether a queue is to be swept by now.
    pub fn note_sweep(&mut self, id: u64) {
        if self.queue(id).is_to_be_swept() {
            self.machine.sweeps.insert(id);
        } else {
            self.machine.sweeps.remove(&id);
        }
    }

    fn close_consumers_of(&mut self, queue_id: u64) {
        let queue = self.queue(queue_id);
        queue.cancelled.clear();
        let (consumers, keeper) = (std::mem::take(&mut queue.consumers), std::mem::take(&mut queue.keeper));
        for consumer_key in consumers.into_iter().chain([keeper]) {
            if let Some(consumer) = self.forget_consumer(consumer_key) {
                self.queue(queue_id).pass_over(consumer_key, consumer.priority);
                // Its leases are no consumer's until they are swept.
                self.machine.recount_received(queue_id, 0, consumer.held.len());
                if consumer.is_attached() {
                    self.effect(Effect::CloseConsumer {
                        consumer: consumer_key,
                        attachment: consumer.attachment,
                        reason: CloseReason::QueueDeleted,
                    });
                }
            }
        }
    }

    /// Removes a consumer from the namespace's tables; its queue and leases are the caller's affair.
    pub fn forget_consumer(&mut self, consumer_key: u64) -> Option<crate::state::Consumer> {
        let consumer = self.machine.consumers.remove(&consumer_key)?;
        self.machine.consumer_ids.remove(&(consumer.consumer_id.clone(), consumer.queue));
        self.machine.session_deadlines.remove(&(consumer.session_deadline_ms, consumer_key));
        self.machine.owners.remove_consumer(&consumer);
        self.store.delete(Table::Consumers, &key::id(consumer_key));
        Some(consumer)
    }
}

/// See [`DeclareQueue::declared_with`].
pub(crate) fn is_declared_otherwise(there: &str, asked: &str) -> bool {
    !there.is_empty() && !asked.is_empty() && there != asked
}

fn idle_timer(queue: u64, at_ms: u64) -> Timer {
    Timer { at_ms, kind: TimerKind::IdleQueue, queue, sequence: 0 }
}

/// Goes through all settings by name.
macro_rules! settings {
    ($visit:ident) => {
        $visit!(
            lease_timeout_ms,
            delivery_limit,
            default_delay_ms,
            message_ttl_ms,
            idle_ttl_ms,
            messages_max,
            bytes_max,
            overflow,
            dead_letter,
            priority_max,
            dedupe_window_ms,
            single_active_consumer,
            paused,
            backoff,
            aging_ms,
            work_timeout_ms,
            auto_delete,
            idle_discards,
            limits_ready,
            ready_bytes_max
        )
    };
}

/// The first setting, in their order, that two queues do not have in common.
fn first_difference(one: &QueueSettings, other: &QueueSettings) -> Option<&'static str> {
    macro_rules! compare {
        ($($field:ident),*) => {
            $(if one.$field != other.$field {
                return Some(stringify!($field));
            })*
        };
    }
    settings!(compare);
    None
}

fn copy_setting(to: &mut QueueSettings, from: &QueueSettings, name: &str) -> Result<(), Refusal> {
    macro_rules! copy {
        ($($field:ident),*) => {
            match name {
                // Messages stand in the order of their priorities, and consumers hold what they hold.
                "priority_max" | "single_active_consumer" => {
                    return Err(Refusal::SettingFixed { field: name.to_owned() });
                }
                $(stringify!($field) => to.$field.clone_from(&from.$field),)*
                _ => return Err(Refusal::SettingUnknown { field: name.to_owned() }),
            }
        };
    }
    settings!(copy);
    Ok(())
}
