//! Handles the [`crate::Release`] command, also called a tick. Each tick performs a limited amount of time-driven work,
//! such as firing timers and expiring leases.

use super::admin::cluster_time;
use super::consume::{lease_expiry, session};
use super::error::ApplyResult;
use super::message::{delay, dispatch, drain, failed, follow_up, gate, retention, throttle, ttl_expiry};
use super::schedule::firing;
use super::step::Step;
use super::storage_limits;
use super::topology::{cleanup, delete_queue, policy};
use crate::limits::RELEASE_STEP_MAX;
use crate::record::{DedupeKind, ForgetRecord, QueueKind, Ticket};
use crate::reply::Reply;
use crate::state::{DedupeIndex, State, TimerRow};
use crate::store::{Position, Store, StoreResult, Table, Timer, TimerKind, decode, key, malformed};

/// The cost of deleting one cached reply for an idempotent producer, in bytes. It is charged to the work budget.
const OUTCOME_BYTES: usize = 256;
/// The cost of deleting the rows of one garbage entry.
const COST_PER_SWEPT: usize = 20;
/// The lateness of its sweep timer from which a holding queue has a backlog. Its due messages stay scheduled until they
/// are routed, so they delay every later timer.
const ROUTING_BACKLOG_MS: u64 = 100;

/// Fires due timers, expires messages and runs cleanup until the log entry's work budget is used up. Use
/// [`next_due_ms`] to find out whether work remains. `requested_limit` is [`crate::Release::limit`].
pub fn run(step: &mut Step<'_, impl Store>, requested_limit: usize) -> ApplyResult {
    dispatch::catch_up(step)?;
    policy::resume(step);
    let mut limit = RELEASE_STEP_MAX;
    limit -= cluster_time::resume(step)?;
    if requested_limit > 0 {
        limit = limit.min(requested_limit);
    }
    if step.meta.is_paused() {
        run_paused(step, limit)?;
        return Ok(Reply::Done);
    }
    limit -= fire_timers(step, limit)?;
    limit -= lease_expiry::run(step, limit)?;
    limit -= session::expire(step, limit)?;
    // Finish routing dead letters and due messages first. Otherwise, the cleanup of deleted queues could remove those
    // messages before they are routed.
    follow_up::run(step)?;
    follow_up::retry_retained(step)?;
    cleanup::run(step, limit)?;
    Ok(Reply::Done)
}

/// Does the work that a pause must not delay: returns the messages whose leases the restore invalidated, so that they
/// can be recalled, ends the sessions that would lock out new consumers, and deletes the rows of removed messages.
#[cold]
fn run_paused(step: &mut Step<'_, impl Store>, mut limit: usize) -> StoreResult<()> {
    if step.queues.any_deferred() {
        finish_routing(step, limit)?;
    }
    limit -= lease_expiry::run(step, limit)?;
    limit -= session::expire(step, limit)?;
    follow_up::run(step)?;
    for queue_id in step.queues.awaiting_sweep() {
        if limit == 0 {
            break;
        }
        let garbage = &mut step.queues.modify(queue_id).garbage;
        limit = limit.saturating_sub(garbage.sweep(step.store, step.meta, step.timers, step.clock, false)?);
    }
    cleanup::run(step, limit)
}

/// Examines up to `limit` timers of a paused namespace, and fires only those of deferred routing. Until then, their
/// messages are in no queue and cannot be recalled.
fn finish_routing(step: &mut Step<'_, impl Store>, limit: usize) -> StoreResult<()> {
    let Some(pause) = &step.meta.row().pause else { return Ok(()) };
    let rows = step.timers.elapsed_from(step.store, step.clock, &pause.routing_from, limit)?;
    for row in rows {
        let Some(pause) = step.meta.pause_mut().filter(|_| !step.budget.ends_tick()) else { break };
        pause.routing_from = key::successor(&row.timer.key());
        if row.timer.kind == TimerKind::Death {
            step.store.delete(row.table, &row.timer.key());
            fire(step, row)?;
        }
    }
    Ok(())
}

/// Returns the earliest cluster time at which a timer, expiration or cleanup may be due, or `None` if no work is
/// pending.
pub fn next_due_ms(state: &State) -> Option<u64> {
    let State { clock, timers, due, queues, leases, consumers, .. } = state;
    if cluster_time::is_in_progress(clock, timers) {
        return Some(0);
    }
    let backlog = (queues.next_cleanup().is_some() || !queues.behind().is_empty()).then_some(clock.now_ms());
    let policies = state.meta.row().policy_cursor.is_some().then_some(clock.now_ms());
    let lease = leases.next_expiry().map(|(deadline_ms, ..)| clock.to_cluster_time(deadline_ms));
    let session = consumers.next_expiry().map(|consumer| clock.to_cluster_time(consumer.row.session_deadline_ms));
    if state.meta.is_paused() {
        let sweep = (state.meta.row().garbage > 0).then_some(clock.now_ms());
        let routing = queues.any_deferred().then_some(clock.now_ms().saturating_add(1));
        return [backlog, policies, lease, session, sweep, routing].into_iter().flatten().min();
    }
    let retained = retention::next_due_ms(&state.meta, clock);
    [retained, backlog, policies, lease, session, timers.next_due_ms(clock), due.next_due_ms()]
        .into_iter()
        .flatten()
        .min()
}

/// Fires up to `limit` timers and releases in the order of their deadlines, and returns their number.
fn fire_timers(step: &mut Step<'_, impl Store>, limit: usize) -> StoreResult<usize> {
    let mut fired = 0;
    let may_be_due = step.timers.may_be_due(step.clock);
    for row in step.timers.due(step.store, step.clock, limit)? {
        fired += release_before(step, Some(row.in_cluster_time(step.clock)), limit - fired)?;
        if fired == limit || step.budget.ends_tick() {
            break;
        }
        fired += 1;
        if !step.timers.pop(step.store, row.table, row.timer)? {
            continue;
        }
        // A timer that measures a duration must not fire early when cluster time is set forward. Instead of firing such
        // a timer, move it to the table of elapsed-time timers.
        let may_be_early = row.table == Table::Timers && row.timer.at_ms > step.clock.elapsed_ms();
        if may_be_early && cluster_time::claim_window(step.store, step.queues, step.schedules, row.timer) {
            step.timers.put_window(step.store, row.timer, row.value);
        } else {
            fire(step, row)?;
        }
    }
    fired += release_before(step, None, limit - fired)?;
    if may_be_due {
        step.timers.refresh(step.store)?;
    }
    Ok(fired)
}

/// Releases up to `limit` messages from the due index that are due and precede `next_timer`. Returns their number.
/// Releases that write no rows and forwarded messages have their own limit, and are not counted.
fn release_before(step: &mut Step<'_, impl Store>, next_timer: Option<Timer>, limit: usize) -> StoreResult<usize> {
    let now = Timer::release(u64::MAX, Position { due_at_ms: step.clock.now_ms(), sequence: u64::MAX });
    let until = next_timer.map_or(now, |next| next.min(now));
    let mut released = 0;
    while released < limit
        && !step.budget.ends_tick()
        && let Some((timer, ticket)) = &step.due.next_release(step.store, step.queues, until)?
    {
        if step.queues.live(timer.queue).is_none_or(|queue| storage_limits::blocks_release(step.meta, queue)) {
            step.due.cancel_releases(timer.queue);
        } else if ticket.routes_due {
            released += usize::from(!route_held(step, *timer, ticket)?);
        } else if delay::release(step, *timer, ticket)? {
            step.budget.released_in_place += 1;
        } else {
            released += 1;
        }
    }
    Ok(released)
}

/// Releases and routes a held message. Returns whether that was cheap enough to be counted as releases in place.
fn route_held(step: &mut Step<'_, impl Store>, timer: Timer, ticket: &Ticket) -> StoreResult<bool> {
    let is_modified = step.queues[timer.queue].is_modified();
    let forwarded_before = step.budget.forwarded;
    let cost_before = step.budget.background;

    delay::release(step, timer, ticket)?;
    // Route the message immediately. If routing were deferred because the work budget ran out, messages with later due
    // times could overtake this message.
    follow_up::run(step)?;

    // Only the records that are stored in due order are read ahead, and a unique ID takes further lookups.
    let is_read_ahead = ticket.key_due_ms != 0 && !ticket.moved && ticket.dedupe() != DedupeKind::Unique;
    let is_cheap = is_modified && is_read_ahead && step.budget.forwarded > forwarded_before;
    if is_cheap {
        step.budget.count_as_released_in_place(step.budget.background - cost_before);
    }
    Ok(is_cheap)
}

fn fire(step: &mut Step<'_, impl Store>, TimerRow { timer, table, value }: TimerRow) -> StoreResult<()> {
    match timer.kind {
        TimerKind::Release => return Err(malformed(table, &timer.key())),
        TimerKind::Expire => ttl_expiry::on_timer(step, timer, decode(table, value)?)?,
        TimerKind::Dedupe => {
            let index = step.queues.try_modify(timer.queue).map(|queue| &mut queue.dedupe);
            DedupeIndex::expire(index, step.store, timer, &decode::<ForgetRecord>(table, value)?.name)?;
        }
        TimerKind::Producer => {
            let ForgetRecord { name } = decode(table, value)?;
            let deleted =
                step.producers.expire(step.store, step.meta, step.timers, step.clock, &name, timer.sequence)?;
            step.budget.charge_background(0, 0, deleted * OUTCOME_BYTES);
        }
        TimerKind::Schedule => firing::on_timer(step, timer.queue, timer.at_ms)?,
        TimerKind::IdleQueue => delete_queue::on_idle_timer(step, timer.queue)?,
        TimerKind::Throttle => throttle::on_queue_timer(step, timer.queue),
        TimerKind::Gate => gate::on_timer(step, timer.queue),
        TimerKind::Group => throttle::on_group_timer(step, timer)?,
        TimerKind::Failed => failed::trim(step, timer.queue)?,
        TimerKind::Drain => drain::on_timer(step, timer.queue)?,
        TimerKind::History => {
            if let Some(queue) = step.queues.try_modify(timer.queue) {
                let deleted = queue.history.trim(step.store, step.timers, step.clock, queue.history_settings())?;
                step.budget.charge_background(0, deleted, 0);
            }
        }
        TimerKind::Sweep => {
            if let Some(queue) = step.queues.try_modify(timer.queue) {
                let is_late = step.clock.elapsed_ms().saturating_sub(timer.at_ms) >= ROUTING_BACKLOG_MS;
                let has_backlog = queue.ready.has_released() || queue.kind() == QueueKind::Holding && is_late;
                let deleted = queue.garbage.sweep(step.store, step.meta, step.timers, step.clock, has_backlog)?;
                step.budget.charge_background(deleted * COST_PER_SWEPT, 0, 0);
            }
        }
        TimerKind::Death => follow_up::on_timer(step, timer, decode(table, value)?)?,
    }
    Ok(())
}
