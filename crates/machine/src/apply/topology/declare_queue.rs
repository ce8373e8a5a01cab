//! Declaring queues and updating their settings.

use std::cmp::Ordering;

use super::push::{self, Credentials};
use super::{policy, queue_type};
use crate::apply::error::ApplyResult;
use crate::apply::message::{failed, gate, throttle};
use crate::apply::step::Step;
use crate::command::{DeclareAction, DeclareQueue, HOLDING_QUEUE_SUFFIX, QueueSettings, UpdateQueue};
use crate::effect::Effect;
use crate::limits::CALENDAR_QUEUES_MAX;
use crate::record::{HistoryRecord, QueueKind, QueueRecord};
use crate::refusal::Refusal;
use crate::reply::{Reply, SettingDifference};
use crate::state::{Counter, Queue, Resource};
use crate::store::Store;

/// Creates a queue, or compares the declaration with the queue's latest one.
pub fn declare(step: &mut Step<'_, impl Store>, mut command: DeclareQueue) -> ApplyResult {
    if command.queue.ends_with(HOLDING_QUEUE_SUFFIX) {
        return Err(Refusal::QueueNameReserved { queue: command.queue }.into());
    }
    queue_type::apply_default(step, &mut command);
    let Some(queue) = step.queues.find(&command.queue) else { return create(step, command, QueueKind::Ordinary) };
    let credentials = Credentials::take(&mut command.settings);
    if declarations_conflict(&queue.declared_with, &command.declared_with) {
        return Err(other_kind(queue, &command.declared_with).into());
    }
    let id = queue.id;
    let version = queue.version();
    let order = match command.settings.amqp {
        None => command.version.cmp(&version),
        // AMQP has no versions, so a declaration that differs from a versioned queue comes from an older deployment.
        Some(_) if version > 0 && check_equivalent(queue, &command.settings).is_err() => Ordering::Less,
        Some(_) => Ordering::Equal,
    };
    let reply = match order {
        Ordering::Greater => return raise_version(step, id, command, credentials),
        Ordering::Less => {
            Reply::QueueSuperseded { version, ignored: compare(queue.declared_settings(), &command.settings) }
        }
        Ordering::Equal => {
            check_equivalent(queue, &command.settings)?;
            // A comparison lets the user test a guess, so it needs the permission to replace the value.
            if credentials.are_given() && command.forbidden().any(|action| action == DeclareAction::Push) {
                return Ok(Reply::DeclarationForbidden(DeclareAction::Push));
            }
            if let Some(&field) = credentials.conflicts_with(queue).first() {
                return Err(conflict(queue, field, "hidden".to_owned(), "another value".to_owned()).into());
            }
            Reply::QueueDeclared { created: false }
        }
    };
    refresh(step, id);
    Ok(reply)
}

/// Creates a queue whose name is unused.
pub(super) fn create(step: &mut Step<'_, impl Store>, mut command: DeclareQueue, kind: QueueKind) -> ApplyResult {
    let mut credentials = Credentials::take(&mut command.settings);
    if command.forbidden().any(|action| action == DeclareAction::Create) {
        return Ok(Reply::DeclarationForbidden(DeclareAction::Create));
    }
    credentials.complete(&command.settings, None)?;
    check_calendar(step, &command.settings.calendar, &command.owner)?;
    let DeclareQueue { queue: name, settings, owner, declared_with, version, .. } = command;
    let account = step.quotas.account(&owner);
    step.quotas.check(&account, Resource::Queues, 1)?;
    if settings.push.is_some() {
        step.quotas.check(&account, Resource::PushQueues, 1)?;
    }
    let id = step.meta.next(Counter::Queue);
    let created_at_ms = step.clock.now_ms();
    let history = HistoryRecord { since_ms: created_at_ms, is_complete: true, ..HistoryRecord::default() };
    let row = QueueRecord {
        name,
        settings,
        owner,
        declared_with,
        version,
        created_at_ms,
        history,
        kind: kind.into(),
        ..QueueRecord::default()
    };
    step.queues.insert(step.quotas, id, row);
    gate::update(step, id);
    push::update(step, id, None, credentials);
    refresh(step, id);
    Ok(Reply::QueueDeclared { created: true })
}

/// Checks that a calendar exists and has room for another queue of `owner`, unless the name is empty.
fn check_calendar(step: &Step<'_, impl Store>, calendar: &str, owner: &str) -> Result<(), Refusal> {
    let owners = step.queues.with_calendar(calendar).map(|queue| queue.owner.name());
    step.calendars.check_new_user(calendar, "queues", CALENDAR_QUEUES_MAX, owners, owner)
}

/// Applies the current policies to a queue, and restarts its idle timer.
fn refresh(step: &mut Step<'_, impl Store>, id: u64) {
    policy::apply_to_queue(step, id);
    step.queues.modify(id).touch(step.store, step.timers, step.clock);
}

/// Checks that `settings` match the queue's own settings or its latest declaration. A conflict refers to the
/// declaration, because that is what the caller has changed.
fn check_equivalent(queue: &Queue, settings: &QueueSettings) -> Result<(), Refusal> {
    let declared = queue.declared_settings();
    let Some(field) = queue.own_settings().conflict_with(settings).and(declared.conflict_with(settings)) else {
        return Ok(());
    };
    // A higher version would not help, so it must not be suggested. AMQP has one error for every difference.
    let immutable = declared.differences(settings).into_iter().find(|field| QueueSettings::IMMUTABLE.contains(field));
    if let Some(field) = immutable.filter(|_| settings.amqp.is_none()) {
        return Err(Refusal::SettingFixed { field: field.to_owned() });
    }
    Err(conflict(queue, field, declared.text_of(field), settings.text_of(field)))
}

/// Applies the settings that differ from the previous declaration, so that updates of other settings survive.
fn raise_version(
    step: &mut Step<'_, impl Store>,
    id: u64,
    command: DeclareQueue,
    mut credentials: Credentials,
) -> ApplyResult {
    let queue = &step.queues[id];
    let mut declared = queue.declared_settings().clone();
    let settings = with_explicit_failed(queue, command.settings.clone());
    let has_amqp_default = queue.version() == 0 && queue.own_settings().failed.is_none();
    let previous = if has_amqp_default { declared.clone() } else { with_explicit_failed(queue, declared.clone()) };
    let own = queue.own_settings();
    let mut changed = previous.differences(&settings);
    // `failed` and `dead_letter` are alternatives, so declaring one of them undoes an update of the other.
    if changed.contains(&"dead_letter") && settings.dead_letter.is_some() {
        changed.push("failed");
    } else if changed.contains(&"failed") && !changed.contains(&"dead_letter") && own.dead_letter.is_some() {
        match command.settings.failed {
            Some(_) => changed.push("dead_letter"),
            // A default does not override an update.
            None => changed.retain(|field| *field != "failed"),
        }
    }
    let diverts = changed.iter().any(|field| matches!(*field, "dead_letter" | "dead_letter_strategy"));
    // The user must not become the owner of a URL that somebody else's update has set.
    credentials.take_ownership = false;
    let is_needed = |action: &DeclareAction| match action {
        DeclareAction::Create => false,
        DeclareAction::Update => true,
        DeclareAction::Divert => diverts,
        DeclareAction::Push => changed.contains(&"push") || credentials.are_given(),
    };
    if let Some(action) = command.forbidden().find(is_needed) {
        return Ok(Reply::DeclarationForbidden(action));
    }
    // Copying keeps the options of a queue that was created over AMQP.
    for field in declared.differences(&command.settings) {
        declared.copy_field(&command.settings, field);
    }
    let mut merged = merge(own, &settings, changed)?;
    // A declaration that says nothing about secrets must not end a rotation that an update has started.
    if credentials.secret.is_none()
        && !previous.push.is_some_and(|push| push.keep_previous_secret)
        && let (Some(push), Some(current)) = (&mut merged.push, &own.push)
    {
        push.keep_previous_secret |= current.keep_previous_secret;
    }
    let replaced = credentials.conflicts_with(queue);
    replace_settings(step, id, merged, credentials)?;
    let kept = compare(step.queues[id].own_settings(), &settings);
    step.queues.modify(id).set_declaration(command.version, declared);
    Ok(Reply::QueueUpdated { kept, replaced })
}

/// Spells out that a versioned declaration keeps failed messages by default, because an AMQP queue would discard them.
fn with_explicit_failed(queue: &Queue, mut settings: QueueSettings) -> QueueSettings {
    if queue.own_settings().amqp.is_some() && settings.dead_letter.is_none() {
        settings.failed.get_or_insert_default();
    }
    settings
}

fn compare(current: &QueueSettings, requested: &QueueSettings) -> Vec<SettingDifference> {
    let describe =
        |field| SettingDifference { field, current: current.text_of(field), requested: requested.text_of(field) };
    current.differences(requested).into_iter().map(describe).collect()
}

/// Returns the refusal for a declaration whose `declared_with` does not fit the existing queue.
fn other_kind(queue: &Queue, declared_with: &str) -> Refusal {
    conflict(queue, "declared_with", format!("{:?}", queue.declared_with), format!("{declared_with:?}"))
}

fn conflict(queue: &Queue, field: &'static str, current: String, requested: String) -> Refusal {
    Refusal::QueueDiffers { queue: queue.name.clone(), field, current, requested, version: queue.version() }
}

/// Changes the queue settings that are listed in `command.fields`.
pub fn update(step: &mut Step<'_, impl Store>, command: &UpdateQueue) -> ApplyResult {
    let id = step.queues.resolve(&command.queue)?;
    let queue = &step.queues[id];
    let mut settings = merge(queue.own_settings(), &command.settings, command.fields.iter().map(String::as_str))?;
    if command.fields.iter().any(|field| field == "failed") {
        settings.normalize_failed();
    } else if queue.version() > 0 && queue.own_settings().dead_letter.is_some() {
        // Removing the target must not bring back the AMQP default, which discards failed messages.
        settings = with_explicit_failed(queue, settings);
    }
    let credentials = Credentials::take(&mut settings);
    let sets_push = command.fields.iter().any(|field| field == "push");
    replace_settings(step, id, settings, if sets_push { credentials } else { Credentials::default() })
}

/// Returns `current` with the listed settings taken from `new`.
fn merge<'a>(
    current: &QueueSettings,
    new: &QueueSettings,
    fields: impl IntoIterator<Item = &'a str>,
) -> Result<QueueSettings, Refusal> {
    let mut settings = current.clone();
    for field in fields {
        if QueueSettings::IMMUTABLE.contains(&field) {
            return Err(Refusal::SettingFixed { field: field.to_owned() });
        }
        if !settings.copy_field(new, field) {
            return Err(Refusal::SettingUnknown { field: field.to_owned() });
        }
    }
    Ok(settings)
}

/// Replaces a queue's own settings. Only the state machine can check them as a whole, because updates may race.
fn replace_settings(
    step: &mut Step<'_, impl Store>,
    id: u64,
    settings: QueueSettings,
    mut credentials: Credentials,
) -> ApplyResult {
    settings.check_combination().map_err(Refusal::InvalidCombination)?;
    credentials.complete(&settings, Some(&step.queues[id]))?;
    if settings.calendar != step.queues[id].own_settings().calendar {
        check_calendar(step, &settings.calendar, step.queues[id].owner.name())?;
    }
    let withholds = settings.paused || settings.paused_until_ms > 0 || !settings.calendar.is_empty();
    if withholds && step.queues[id].kind() == QueueKind::Holding {
        return Err(Refusal::HoldingQueuePaused { queue: step.queues[id].name.clone() }.into());
    }
    if settings.push.is_some() && step.queues[id].push_record().is_none() {
        step.quotas.check(&step.queues[id].owner, Resource::PushQueues, 1)?;
    }
    if settings.idle_ttl_ms != step.queues[id].own_settings().idle_ttl_ms {
        step.emit(Effect::QueueChanged { queue: id });
    }
    let before = step.queues[id].settings().clone();
    step.queues.update_settings(id, settings);
    push::update(step, id, before.push.as_deref(), credentials);
    policy::apply_to_queue(step, id);
    gate::update(step, id);
    throttle::on_settings_changed(step, id, &before);
    throttle::rescan_groups(step, id)?;
    let queue = step.queues.modify(id);
    queue.touch(step.store, step.timers, step.clock);
    if queue.settings().failed != before.failed {
        queue.failed.on_settings_changed(step.clock, before.failed);
    }
    let old = before.history.unwrap_or_default();
    let new = queue.history_settings();
    if old.disabled != new.disabled || new.all_messages && !old.all_messages {
        queue.history.mark_incomplete(step.clock.now_ms());
    }
    if old != new {
        queue.history.trim(step.store, step.timers, step.clock, new)?;
    }
    failed::trim(step, id)?;
    // The update may have resumed a paused queue.
    step.scratch.unblocked.insert(id);
    Ok(Reply::Done)
}

/// Returns whether two values of [`DeclareQueue::declared_with`] conflict.
pub(crate) fn declarations_conflict(existing: &str, requested: &str) -> bool {
    !existing.is_empty() && !requested.is_empty() && existing != requested
}
