//! Handlers that declare and delete calendars.

use std::cmp::Ordering;

use super::error::ApplyResult;
use super::message::gate;
use super::schedule;
use super::step::Step;
use crate::calendar::{Calendar, InvalidCalendar};
use crate::command::{DeclareCalendar, DeleteCalendar};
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

    let existing = step.calendars.by_name().get(&name).cloned();
    let before = existing.as_ref().map(|stored| &*stored.record);
    if let Some(before) = before {
        match (version.cmp(&before.version), before.definition.first_difference(&definition)) {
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

    let compiled = Calendar::new(&definition, step.tzdb.database())
        .map_err(|InvalidCalendar { field, problem }| Refusal::BadCalendar { field, problem })?;
    if before.is_some_and(|before| before.definition.time_zone != definition.time_zone) {
        check_zone_change(step, &name)?;
    }

    let updated_at_ms = step.clock.now_ms();
    let created_at_ms = before.map_or(updated_at_ms, |before| before.created_at_ms);
    let record = CalendarRecord { name: name.clone(), definition, version, owner, created_at_ms, updated_at_ms };
    check_quotas(step, before, &record)?;

    let is_changed = before.is_some_and(|before| before.definition != record.definition);
    step.calendars.put(step.store, step.quotas, record, compiled);
    let Some(existing) = existing else { return Ok(Reply::CalendarDeclared(CalendarOutcome::Created)) };

    if is_changed {
        on_changed(step, &ChangedCalendars::from([(name, existing.compiled)]))?;
    }
    Ok(Reply::CalendarDeclared(CalendarOutcome::Updated))
}

/// Checks that no schedule depends on a calendar's time zone. See [`crate::check_calendar_zone`].
fn check_zone_change(step: &Step<'_, impl Store>, calendar: &str) -> Result<(), Refusal> {
    let users = step.schedules.with_calendar(calendar);
    let schedules = users.filter(|schedule| schedule.row().definition.moves_occurrences()).count();
    if schedules > 0 {
        return Err(Refusal::CalendarZoneInUse { calendar: calendar.to_owned(), schedules });
    }
    Ok(())
}

/// Checks that the declaring user has room for a calendar that replaces `before`.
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
    let bytes_before = own.map_or(0, |before| before.definition.memory_bytes());
    step.quotas.check_growth(&account, Resource::DefinitionBytes, bytes_before, after.definition.memory_bytes())
}

/// Deletes a calendar that no queue or schedule names.
#[cold]
pub fn delete(step: &mut Step<'_, impl Store>, command: DeleteCalendar) -> ApplyResult {
    let DeleteCalendar { calendar } = command;
    step.calendars.resolve(&calendar)?;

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
