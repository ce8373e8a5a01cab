//! Declaring queues and updating their settings.

use super::{policy, queue_type};
use crate::apply::error::ApplyResult;
use crate::apply::message::{failed, throttle};
use crate::apply::step::Step;
use crate::command::{DeclareQueue, UpdateQueue};
use crate::record::{HistoryRecord, QueueRecord};
use crate::reply::{Effect, Refusal, Reply};
use crate::state::{Counter, Resource};
use crate::store::Store;

/// Creates a queue. If the queue already exists, checks that its settings match.
pub fn declare(step: &mut Step<'_, impl Store>, mut command: DeclareQueue) -> ApplyResult {
    queue_type::apply_default(step, &mut command);
    let DeclareQueue { queue: name, settings, owner, declared_with } = command;
    let (id, created) = if let Some(queue) = step.queues.find(&name) {
        let conflict = declarations_conflict(&queue.declared_with, &declared_with).then_some("declared_with");
        if let Some(field) = conflict.or_else(|| queue.conflicting_setting(&settings)) {
            return Err(Refusal::QueueDiffers { queue: name, field }.into());
        }
        (queue.id, false)
    } else {
        let account = step.quotas.account(&owner);
        step.quotas.check(&account, Resource::Queues, 1)?;
        let (id, created_at_ms) = (step.meta.next(Counter::Queue), step.clock.now_ms());
        let history = HistoryRecord { since_ms: created_at_ms, is_complete: true, ..HistoryRecord::default() };
        let row =
            QueueRecord { name, settings, owner, declared_with, created_at_ms, history, ..QueueRecord::default() };
        step.queues.insert(step.quotas, id, row);
        (id, true)
    };
    policy::apply_to_queue(step, id);
    step.queues.modify(id).touch(step.store, step.timers, step.clock);
    Ok(Reply::QueueDeclared { created })
}

/// Changes the queue settings that are listed in `command.fields`.
pub fn update(step: &mut Step<'_, impl Store>, command: &UpdateQueue) -> ApplyResult {
    let id = step.queues.resolve(&command.queue)?;
    let mut settings = step.queues[id].own_settings().clone();
    for field in &command.fields {
        // These settings are immutable, because changing them would invalidate existing leases or the order of stored
        // messages.
        if matches!(field.as_str(), "priority_max" | "single_active_consumer") {
            return Err(Refusal::SettingFixed { field: field.clone() }.into());
        }
        if !settings.copy_field(&command.settings, field) {
            return Err(Refusal::SettingUnknown { field: field.clone() }.into());
        }
    }
    if settings.idle_ttl_ms != step.queues[id].own_settings().idle_ttl_ms {
        step.emit(Effect::QueueChanged { queue: id });
    }
    let before = step.queues[id].settings().clone();
    step.queues.update_settings(id, settings);
    policy::apply_to_queue(step, id);
    throttle::on_settings_changed(step, id, &before);
    throttle::rescan_groups(step, id)?;
    let queue = step.queues.modify(id);
    queue.touch(step.store, step.timers, step.clock);
    let (old, new) = (before.history.unwrap_or_default(), queue.history_settings());
    if old.disabled != new.disabled || new.all_messages && !old.all_messages {
        queue.history.mark_incomplete(step.clock.now_ms());
    }
    if old != new {
        queue.history.trim(step.store, step.timers, step.clock, new)?;
    }
    failed::trim(step, id)?;
    // The update may have resumed a paused queue.
    step.unblocked.insert(id);
    Ok(Reply::Done)
}

/// Returns whether two values of [`DeclareQueue::declared_with`] conflict.
pub(crate) fn declarations_conflict(existing: &str, requested: &str) -> bool {
    !existing.is_empty() && !requested.is_empty() && existing != requested
}
