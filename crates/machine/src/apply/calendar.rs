//! Handlers that declare and delete calendars, and import their dates.

use std::cmp::Ordering;
use std::sync::Arc;

use super::error::{ApplyError, ApplyResult};
use super::message::gate;
use super::schedule;
use super::step::Step;
use crate::calendar::{Calendar, InvalidCalendar};
use crate::command::{DeclareCalendar, DeleteCalendar, ImportDates};
use crate::limits::DATE_ENTRIES_MAX;
use crate::record::CalendarRecord;
use crate::refusal::Refusal;
use crate::reply::{CalendarOutcome, Reply};
use crate::state::{ChangedCalendars, Resource};
use crate::store::{Store, StoreResult};

/// Creates a calendar, or compares the declaration with the calendar's latest one.
#[cold]
pub fn declare(step: &mut Step<'_, impl Store>, command: DeclareCalendar) -> ApplyResult {
    let DeclareCalendar { calendar: name, mut definition, version, owner } = command;
    definition.normalize();

    let before = step.calendars.by_name().get(&name).map(|stored| Arc::clone(&stored.record));
    if let Some(before) = &before {
        match (version.cmp(&before.version), before.declaration().first_difference(&definition)) {
            (Ordering::Greater, _) => {}
            (Ordering::Less, _) => {
                return Ok(Reply::CalendarDeclared(CalendarOutcome::Superseded { version: before.version }));
            }
            (Ordering::Equal, None) => return Ok(Reply::CalendarDeclared(CalendarOutcome::Unchanged)),
            (Ordering::Equal, Some(field)) => {
                return Err(Refusal::CalendarDiffers { calendar: name, field, version }.into());
            }
        }
    }

    let created_at_ms = before.as_ref().map_or(step.clock.now_ms(), |before| before.created_at_ms);
    let mut record = CalendarRecord { name, version, owner, created_at_ms, ..CalendarRecord::default() };
    record.define(definition, before.as_ref().and_then(|before| before.imported().cloned()));
    put(step, record)?;
    Ok(Reply::CalendarDeclared(if before.is_some() { CalendarOutcome::Updated } else { CalendarOutcome::Created }))
}

/// Replaces a calendar's imported dates. Repeating an import has no effect.
#[cold]
pub fn import(step: &mut Step<'_, impl Store>, command: ImportDates) -> ApplyResult {
    let ImportDates { calendar, imported } = command;
    let Some(stored) = step.calendars.by_name().get(&calendar) else {
        return Err(Refusal::CalendarNotFound { calendar }.into());
    };

    let mut record = CalendarRecord::clone(&stored.record);
    if record.imported() == Some(&imported) {
        return Ok(Reply::Done);
    }
    let version = record.imported().map_or(0, |current| current.version);
    if imported.version <= version {
        return Err(Refusal::ImportSuperseded { calendar, version }.into());
    }

    record.define(record.declaration().clone(), Some(imported));
    put(step, record)?;
    Ok(Reply::Done)
}

/// Checks and stores a new or changed calendar, and adjusts its queues and schedules.
fn put(step: &mut Step<'_, impl Store>, mut record: CalendarRecord) -> Result<(), ApplyError> {
    let name = record.name.clone();
    let existing = step.calendars.by_name().get(&name).cloned();
    let before = existing.as_ref().map(|stored| &*stored.record);

    let entries = record.definition.dates.len();
    if entries > DATE_ENTRIES_MAX && record.import.is_some() {
        return Err(Refusal::TooManyCalendarDates { calendar: name, entries }.into());
    }
    let compiled = Calendar::new(&record.definition, step.tzdb.database())
        .map_err(|InvalidCalendar { field, problem }| Refusal::BadCalendar { field, problem })?;
    if before.is_some_and(|before| before.definition.time_zone != record.definition.time_zone) {
        check_zone_change(step, &name)?;
    }
    check_quotas(step, before, &record)?;

    let is_changed = before.is_some_and(|before| before.definition != record.definition);
    record.updated_at_ms = step.clock.now_ms();
    step.calendars.put(step.store, step.quotas, record, compiled);
    if let Some(existing) = existing.filter(|_| is_changed) {
        on_changed(step, &ChangedCalendars::from([(name, existing.compiled)]))?;
    }
    Ok(())
}

/// Checks that no schedule depends on a calendar's time zone. See [`crate::check_calendar_zone`].
fn check_zone_change(step: &Step<'_, impl Store>, calendar: &str) -> Result<(), Refusal> {
    check_whole(step, "changing a calendar's time zone")?;
    let users = step.schedules.with_calendar(calendar);
    let schedules = users.filter(|schedule| schedule.row().definition.moves_occurrences()).count();
    if schedules > 0 {
        return Err(Refusal::CalendarZoneInUse { calendar: calendar.to_owned(), schedules });
    }
    Ok(())
}

/// Refuses a change that a schedule could forbid, in a partition. It cannot see the schedules of the others.
fn check_whole(step: &Step<'_, impl Store>, change: &'static str) -> Result<(), Refusal> {
    step.meta.partition().map_or(Ok(()), |_| Err(Refusal::CalendarPartitioned { change }))
}

/// Checks that the owner has room for a calendar that replaces `before`.
fn check_quotas(
    step: &mut Step<'_, impl Store>,
    before: Option<&CalendarRecord>,
    after: &CalendarRecord,
) -> Result<(), Refusal> {
    let account = step.quotas.account(&after.owner);
    if before.is_none() {
        step.quotas.check(&account, Resource::Calendars, 1)?;
    }

    let own = before.filter(|before| before.owner == after.owner);
    let bytes_before = own.map_or(0, CalendarRecord::memory_bytes);
    step.quotas.check_growth(&account, Resource::DefinitionBytes, bytes_before, after.memory_bytes())
}

/// Deletes a calendar that no queue or schedule names.
#[cold]
pub fn delete(step: &mut Step<'_, impl Store>, command: DeleteCalendar) -> ApplyResult {
    let DeleteCalendar { calendar } = command;
    step.calendars.resolve(&calendar)?;
    check_whole(step, "deleting a calendar")?;

    // The refusal has no names, because the user may not be allowed to see them.
    let queues = step.queues.with_calendar(&calendar).count();
    let schedules = step.schedules.with_calendar(&calendar).count();
    if queues + schedules > 0 {
        return Err(Refusal::CalendarInUse { calendar, queues, schedules }.into());
    }

    step.calendars.remove(step.store, step.quotas, &calendar);
    Ok(Reply::Done)
}

/// Adjusts queues and schedules after a declaration or a time zone database update has changed the meaning of
/// calendars. The step already has the new calendars and the new database. Published messages keep their due times.
pub fn on_changed(step: &mut Step<'_, impl Store>, changed: &ChangedCalendars) -> StoreResult<()> {
    let queue_ids: Vec<u64> =
        changed.keys().flat_map(|name| step.queues.with_calendar(name)).map(|queue| queue.id).collect();
    for queue_id in queue_ids {
        gate::update(step, queue_id);
    }

    schedule::on_calendars_changed(step, changed);
    Ok(())
}
