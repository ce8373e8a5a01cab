//! Handlers that declare, delete and control schedules.

pub(crate) mod firing;

use super::error::ApplyResult;
use super::publish::pushable;
use super::step::Step;
use crate::command::{ControlSchedule, DeclareSchedule, DeleteSchedule, Owner, ScheduleControl, Suspension};
use crate::effect::Effect;
use crate::record::FiringRecord;
use crate::recurrence::parse_timetable;
use crate::refusal::Refusal;
use crate::reply::Reply;
use crate::state::{Counter, Resource};
use crate::store::Store;

/// Creates or replaces a schedule. Succeeds if the schedule already exists with an equivalent definition.
pub fn declare(step: &mut Step<'_, impl Store>, command: DeclareSchedule) -> ApplyResult {
    let account = step.quotas.account(&command.owner);
    let existing = step.schedules.names().get(&command.schedule).copied();
    let mut bytes_before = 0;
    if let Some(id) = existing {
        let row = step.schedules[id].row();
        if row.definition.is_equivalent(&command.definition) {
            let owner = Owner { name: command.owner, id: command.owner_id };
            if row.owner() != owner {
                step.schedule_handler().set_owner(id, owner);
            }
            on_declared(step, id);
            if command.paused && command.replace {
                pause_or_resume(step, id, ScheduleControl::Pause);
            }
            return Ok(Reply::ScheduleDeclared { created: false });
        }
        if !command.replace {
            return Err(Refusal::ScheduleDiffers { schedule: command.schedule }.into());
        }
        if command.if_revision.is_some_and(|revision| revision != row.definition.revision()) {
            return Err(Refusal::ScheduleChanged { schedule: command.schedule }.into());
        }
        if row.owner == command.owner {
            bytes_before = row.definition.memory_bytes();
        }
    } else if command.if_revision.is_some() {
        return Err(Refusal::ScheduleNotFound { schedule: command.schedule }.into());
    } else {
        step.quotas.check(&account, Resource::Schedules, 1)?;
    }
    step.calendars.check_reference(&command.definition.calendar)?;
    parse_timetable(&command.definition, step.tzdb.database())?;
    pushable::check(step, std::slice::from_ref(&command.definition.message))?;
    step.quotas.check_growth(&account, Resource::DefinitionBytes, bytes_before, command.definition.memory_bytes())?;
    let id = existing.unwrap_or_else(|| step.meta.next(Counter::Schedule));
    let paused = command.paused;
    let skipped_ms = step.schedule_handler().put(id, command);
    if let Some(due_ms) = skipped_ms {
        let fired_ms = step.clock.now_ms();
        firing::report(step, id, FiringRecord { due_ms, fired_ms, skipped: true, ..FiringRecord::default() });
        step.schedules[id].write(step.store);
    }
    on_declared(step, id);
    if paused {
        pause_or_resume(step, id, ScheduleControl::Pause);
    }
    Ok(Reply::ScheduleDeclared { created: existing.is_none() })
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
        Some(_) if !row.paused && !schedule.is_finished() => {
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
