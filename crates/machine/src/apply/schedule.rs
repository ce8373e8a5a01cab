//! Handlers that declare, delete and control schedules.

pub(crate) mod firing;

use std::cmp::Ordering;

use super::error::{ApplyError, ApplyResult};
use super::publish::pushable;
use super::step::Step;
use crate::command::{ControlSchedule, DeclareSchedule, DeleteSchedule, Owner, ScheduleControl, Suspension};
use crate::effect::Effect;
use crate::limits::CALENDAR_SCHEDULES_MAX;
use crate::record::FiringRecord;
use crate::recurrence::{ScheduleCalendar, check_calendar_zone, has_skippable_occurrence, next_due, parse_timetable};
use crate::refusal::Refusal;
use crate::reply::Reply;
use crate::state::{ChangedCalendars, Counter, Resource};
use crate::store::Store;

/// Creates a schedule, edits it, or compares the declaration with the schedule's latest one.
pub fn declare(step: &mut Step<'_, impl Store>, command: DeclareSchedule) -> ApplyResult {
    let Some(id) = step.schedules.names().get(&command.schedule).copied() else { return create(step, command) };
    let row = step.schedules[id].row();
    let version = row.version;
    let is_equivalent = row.definition.is_equivalent(&command.definition);
    if !is_equivalent && command.if_revision.is_some_and(|revision| revision != row.definition.revision()) {
        return Err(Refusal::ScheduleChanged { schedule: command.schedule }.into());
    }

    match command.version.cmp(&version) {
        Ordering::Greater => {
            let raised = command.version;
            update(step, id, command, is_equivalent)?;
            step.schedules.modify(id).set_declaration(step.store, raised, None);
            Ok(Reply::ScheduleUpdated)
        }
        _ if command.if_revision.is_some() => {
            let declared = row.declared_digest.unwrap_or_else(|| row.definition.declaration_digest());
            update(step, id, command, is_equivalent)?;
            step.schedules.modify(id).set_declaration(step.store, version, Some(declared));
            Ok(Reply::ScheduleUpdated)
        }
        Ordering::Less => Ok(Reply::ScheduleSuperseded { version }),
        Ordering::Equal if is_equivalent => {
            take_over(step, id, command);
            Ok(Reply::ScheduleDeclared { created: false })
        }
        // The user was not authorized for the edited message, and so does not become the owner.
        Ordering::Equal if row.declared_digest == Some(command.definition.declaration_digest()) => {
            Ok(Reply::ScheduleEditKept)
        }
        Ordering::Equal => Err(Refusal::ScheduleDiffers { schedule: command.schedule, version }.into()),
    }
}

fn create(step: &mut Step<'_, impl Store>, command: DeclareSchedule) -> ApplyResult {
    if command.if_revision.is_some() {
        return Err(Refusal::ScheduleNotFound { schedule: command.schedule }.into());
    }

    let account = step.quotas.account(&command.owner);
    step.quotas.check(&account, Resource::Schedules, 1)?;
    check_definition(step, &command, 0)?;

    let id = step.meta.next(Counter::Schedule);
    let paused = command.paused;
    put(step, id, command);
    if paused {
        pause_or_resume(step, id, ScheduleControl::Pause);
    }
    Ok(Reply::ScheduleDeclared { created: true })
}

fn update(
    step: &mut Step<'_, impl Store>,
    id: u64,
    command: DeclareSchedule,
    is_equivalent: bool,
) -> Result<(), ApplyError> {
    let paused = command.paused;
    if is_equivalent {
        take_over(step, id, command);
    } else {
        let row = step.schedules[id].row();
        let bytes_before = if row.owner == command.owner { row.definition.memory_bytes() } else { 0 };
        check_definition(step, &command, bytes_before)?;
        put(step, id, command);
    }

    if paused {
        pause_or_resume(step, id, ScheduleControl::Pause);
    }
    Ok(())
}

/// Checks that a definition can fire, and that its owner has room for it in place of `bytes_before`.
fn check_definition(
    step: &mut Step<'_, impl Store>,
    command: &DeclareSchedule,
    bytes_before: usize,
) -> Result<(), ApplyError> {
    let definition = &command.definition;
    let existing = step.schedules.names().get(&command.schedule).map(|id| step.schedules[*id].row());
    if existing.is_none_or(|row| row.definition.calendar != definition.calendar) {
        let owners = step.schedules.with_calendar(&definition.calendar).map(|schedule| schedule.row().owner.as_str());
        step.calendars.check_new_user(
            &definition.calendar,
            "schedules",
            CALENDAR_SCHEDULES_MAX,
            owners,
            &command.owner,
        )?;
    }

    let calendar = step.calendars.find(&definition.calendar).cloned().map(ScheduleCalendar::from);
    let timetable = parse_timetable(definition, step.tzdb.database(), calendar)?;
    if let Some(stored) = step.calendars.by_name().get(&definition.calendar) {
        check_calendar_zone(definition, &stored.record.definition.time_zone)?;
    }

    let now_ms = step.clock.now_ms();
    if has_skippable_occurrence(definition, &timetable, now_ms) && next_due(definition, &timetable, now_ms).is_none() {
        return Err(Refusal::ScheduleNeverOpen { calendar: definition.calendar.clone() }.into());
    }

    pushable::check(step, std::slice::from_ref(&definition.message))?;
    let account = step.quotas.account(&command.owner);
    step.quotas.check_growth(&account, Resource::DefinitionBytes, bytes_before, definition.memory_bytes())?;
    Ok(())
}

fn put(step: &mut Step<'_, impl Store>, id: u64, command: DeclareSchedule) {
    if let Some(due_ms) = step.schedule_handler().put(id, command) {
        report_skipped(step, id, due_ms);
    }
    on_declared(step, id);
}

/// Makes the user who has declared an equivalent definition the owner.
fn take_over(step: &mut Step<'_, impl Store>, id: u64, command: DeclareSchedule) {
    let owner = Owner { name: command.owner, id: command.owner_id };
    if step.schedules[id].row().owner() != owner {
        step.schedule_handler().set_owner(id, owner);
    }
    on_declared(step, id);
}

/// Recomputes the next due times of the schedules whose calendars have changed.
pub fn on_calendars_changed(step: &mut Step<'_, impl Store>, changed: &ChangedCalendars) {
    let schedules = changed.keys().flat_map(|name| step.schedules.with_calendar(name));
    let ids: Vec<u64> = schedules.map(|schedule| schedule.id).collect();
    for id in ids {
        if let Some(due_ms) = step.schedule_handler().switch_calendar(id) {
            report_skipped(step, id, due_ms);
        }
    }
}

fn report_skipped(step: &mut Step<'_, impl Store>, id: u64, due_ms: u64) {
    let fired_ms = step.clock.now_ms();
    firing::report(step, id, FiringRecord { due_ms, fired_ms, skipped: true, ..FiringRecord::default() });
    step.schedules[id].write(step.store);
}

/// Lifts any suspension, because the declaring user was authorized and is now the owner.
fn on_declared(step: &mut Step<'_, impl Store>, id: u64) {
    let row = step.schedules[id].row();
    if row.suspension.is_some() || row.forbidden {
        set_suspension(step, id, None);
    }
    if !step.schedules[id].row().owner.is_empty() {
        step.emit(Effect::WorkDeclared);
    }
}

/// Suspends a schedule, or lifts its suspension. A schedule that a user has paused stays paused.
pub fn set_suspension(step: &mut Step<'_, impl Store>, id: u64, suspension: Option<Suspension>) {
    step.schedules.set_suspension(id, suspension);
    let schedule = &step.schedules[id];
    let row = schedule.row();
    match suspension {
        // A finished schedule misses no firing, so it needs no alert, and is still removed in time.
        Some(_) if !row.paused && (!schedule.is_finished() || schedule.is_dormant(step.clock.now_ms())) => {
            step.schedules.set_forbidden(id, true);
            set_paused(step, id, true);
        }
        None if row.forbidden => pause_or_resume(step, id, ScheduleControl::Resume),
        _ => schedule.write(step.store),
    }
}

/// Deletes a schedule.
pub fn delete(step: &mut Step<'_, impl Store>, command: &DeleteSchedule) -> ApplyResult {
    let id = step.schedules.resolve(&command.schedule)?;
    step.schedule_handler().remove(id);
    Ok(Reply::Done)
}

/// Pauses, resumes or triggers a schedule.
pub fn control(step: &mut Step<'_, impl Store>, command: &ControlSchedule) -> ApplyResult {
    let id = step.schedules.resolve(&command.schedule)?;
    let row = step.schedules[id].row();
    if let Some(suspension) = Suspension::from_stored(row.suspension)
        && command.control() != ScheduleControl::Pause
    {
        let schedule = row.name.clone();
        let owner = row.owner.clone();
        return Err(Refusal::ScheduleSuspended { schedule, owner, suspension }.into());
    }
    match command.control() {
        ScheduleControl::Trigger => {
            let firing = firing::fire(step, id, 0)?;
            step.schedules[id].write(step.store);
            return Ok(Reply::Triggered { firing });
        }
        ScheduleControl::Resume if !step.schedules[id].row().paused => {}
        control => pause_or_resume(step, id, control),
    }
    Ok(Reply::Done)
}

fn pause_or_resume(step: &mut Step<'_, impl Store>, id: u64, control: ScheduleControl) {
    step.schedules.set_forbidden(id, false);
    set_paused(step, id, control == ScheduleControl::Pause);
}

fn set_paused(step: &mut Step<'_, impl Store>, id: u64, paused: bool) {
    let now_ms = step.clock.now_ms();
    step.schedules.modify(id).set_paused(paused);
    step.schedule_handler().plan(id, now_ms);
}
