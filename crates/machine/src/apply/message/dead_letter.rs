//! Sends a message to its queue's dead-letter target and records the reason in the message.

use std::collections::BTreeMap;

use super::enqueue::Draft;
use super::fan_out::Progress;
use super::targets::Targets;
use super::{fan_out, removal};
use crate::apply::step::{Departure, Step};
use crate::command::{DeadLetter, Due, release_push_headers};
use crate::limits::{CASCADE_COPIES_MAX, DEATHS_MAX};
use crate::record::{Death, DeathReason, Disposition, MessageRecord};
use crate::store::{Store, StoreResult};

/// Copies a dead-lettered message to the next batch of target queues.
pub fn send(
    step: &mut Step<'_, impl Store>,
    departure: &Departure,
    mut message: MessageRecord,
) -> StoreResult<Progress> {
    let Departure { queue_id, row, .. } = departure;
    let queue = &step.queues[*queue_id];
    let Some(DeadLetter { exchange, routing_key: fixed_key }) = queue.settings().dead_letter.clone() else {
        // The target was removed while the dead letter was deferred or retained.
        return Ok(if row.reached == 0 { Progress::Blocked } else { Progress::Done });
    };
    // A change of the strategy must not drop a dead letter that is already retained.
    let retains = queue.settings().retains_dead_letters() || row.retained_at_ms != 0;
    let is_amqp = queue.settings().amqp.is_some();
    // Such a queue dead-letters a message on arrival, which may be before its due time.
    let is_early = queue.settings().dead_letters_rejected()
        && row.reason() == DeathReason::Overflow
        && message.due_at_ms > step.clock.now_ms();
    let due = if is_early { Due::At(message.due_at_ms) } else { Due::Unset };
    let has_waited = row.reason() == DeathReason::Expired
        && queue.awaits_expiry(&row.ticket)
        && !message.is_dead_letter_in(&queue.name);
    let had_additional_keys = message.content.is_amqp() && !message.additional_keys.is_empty();
    let passed_on = row.passes_on();
    let death =
        Death { had_additional_keys, passed_on, ..row.history_entry(&queue.name, &message, step.clock.now_ms()) };
    let key = fixed_key.clone().unwrap_or_else(|| death.routing_key.clone());
    if has_waited && queue.delays_for_target(&row.ticket) {
        release_push_headers(&mut message.content.headers, &queue.name);
    } else {
        queue.confine_push_headers(&mut message.content);
    }
    record_death(&mut message, death, is_amqp);
    if fixed_key.is_some() {
        message.additional_keys.clear();
    }

    let Some(mut targets) = fan_out::targets(step, &exchange, &key, &message) else {
        return Ok(fan_out::blocked(step, &message));
    };
    targets.queues.retain(|target| !is_cycle(&step.queues[*target].name, &message.deaths, is_amqp));
    let is_denied = exchange.is_empty() && !declarer_may_write(step, *queue_id, &targets);
    let is_cascade = !row.reason().is_verdict();
    let cascade_copies = if is_cascade { message.cascade_copies.max(1) * targets.queues.len() as u32 } else { 0 };
    if is_denied || cascade_copies > CASCADE_COPIES_MAX || retains && targets.queues.is_empty() && row.reached == 0 {
        return Ok(fan_out::blocked(step, &message));
    }

    // Only AMQP clients need delay queues. Any other queue may just lack its workers, unless it feeds a work queue.
    // Even then, an absolute expiry time is the job's deadline, and not a delay.
    let feeds_workers = || targets.queues.iter().any(|id| step.queues[*id].has_had_workers());
    let was_only_delayed = has_waited && (is_amqp || message.published_expiry_ms == 0 && feeds_workers());
    let routing_key = if exchange.is_empty() && message.additional_keys.is_empty() { String::new() } else { key };
    message.leave(*queue_id, departure.sequence, &row.ticket, was_only_delayed);
    let published_at_ms = step.clock.now_ms();
    let letter = MessageRecord {
        exchange,
        routing_key,
        published_at_ms,
        ttl_ms: 0,
        published_ttl_ms: 0,
        published_expiry_ms: 0,
        ..message
    };
    let mut draft = Draft::moved(letter, &row.ticket, due);
    draft.row.preserve_version(departure.sequence);
    draft.row.confine_action(*queue_id);
    draft.row.cascade_copies = cascade_copies;
    draft.row.at_least_once = retains && !targets.holding.is_empty();
    if !retains {
        fan_out::skip_full(step, &mut targets, &draft)?;
    }
    if row.reached == 0 {
        let totals = &mut step.queues.modify(*queue_id).totals;
        *if targets.queues.is_empty() { &mut totals.dead_letters_lost } else { &mut totals.dead_lettered } += 1;
        if targets.queues.is_empty() {
            step.queues.modify(*queue_id).record_abandonment(step.clock);
        }
        let disposition = if targets.queues.is_empty() { Disposition::Lost } else { Disposition::DeadLettered };
        removal::record_departure(step, departure, disposition);
    }
    fan_out::store_batch(step, draft, &targets, row.reached, None)
}

/// Returns whether a queue may send a dead letter to `targets` through the default exchange.
///
/// The server has already authorized a target that one declaration or one policy names in full. If the key comes from
/// the message, or a policy adds it to a declared exchange, the queue's declarer needs write permission on the targets.
fn declarer_may_write(step: &Step<'_, impl Store>, queue_id: u64, targets: &Targets) -> bool {
    let queue = &step.queues[queue_id];
    let configured = queue.own_settings().dead_letter.as_ref().or(queue.settings().dead_letter.as_ref());
    let declarer = queue.owner.name();
    configured.is_some_and(|target| target.routing_key.is_some())
        || targets.queues.iter().all(|&id| id == queue_id || step.write_grants.allows(declarer, &step.queues[id].name))
}

/// Returns whether dead-lettering a message to `queue` would form a cycle, because the message was already
/// dead-lettered from that queue. A rejection or a move in between makes it a retry instead. So does exceeding a
/// delivery limit, except under RabbitMQ's rules.
fn is_cycle(queue: &str, deaths: &[Death], is_amqp: bool) -> bool {
    let Some(last) = deaths.iter().position(|death| death.queue == queue) else {
        // A ring of full or zero-TTL queues that is longer than the history would pass messages around forever.
        let is_instant =
            |death: &Death| death.reason() == DeathReason::Expired && death.last_at_ms == deaths[0].last_at_ms;
        let is_passed_on =
            |death: &Death| (death.reason() == DeathReason::Overflow || is_instant(death)) && !death.moved;
        return is_amqp && deaths.len() == DEATHS_MAX && deaths.iter().all(is_passed_on);
    };
    let is_retry = |reason: DeathReason| if is_amqp { reason == DeathReason::Rejected } else { reason.is_verdict() };
    !deaths[..=last].iter().any(|death| death.moved || is_retry(death.reason()))
}

/// Adds an entry to the front of a message's dead-letter history, and updates the `x-death` headers.
fn record_death(message: &mut MessageRecord, mut death: Death, is_amqp: bool) {
    let headers = &mut message.content.headers;
    match message.deaths.first() {
        None => set_death_headers(headers, "first", &death),
        Some(before) if !before.error.is_empty() => drop(headers.remove("x-last-death-error")),
        Some(_) => {}
    }
    set_death_headers(headers, "last", &death);
    let is_same = |known: &Death| known.queue == death.queue && known.reason == death.reason;
    if let Some(known) = message.deaths.iter().position(is_same) {
        let before = message.deaths.remove(known);
        death.count += before.count;
        death.first_at_ms = before.first_at_ms;
        if is_amqp {
            // RabbitMQ keeps the route of the first occurrence.
            death.exchange = before.exchange;
            death.routing_key = before.routing_key;
            death.had_additional_keys = before.had_additional_keys;
        }
        // The removed history entry may have marked the point at which the message was moved. If so, preserve that
        // marker by moving it to the next older entry.
        if before.moved
            && let Some(older) = message.deaths.get_mut(known)
        {
            older.moved = true;
        }
    }
    message.push_death(death);
    message.deaths.truncate(DEATHS_MAX);
    let count: u64 = message.deaths.iter().map(|death| death.count).sum();
    message.content.headers.insert("x-death-count".to_owned(), count.to_string());
}

fn set_death_headers(headers: &mut BTreeMap<String, String>, which: &str, death: &Death) {
    headers.insert(format!("x-{which}-death-queue"), death.queue.clone());
    headers.insert(format!("x-{which}-death-reason"), death.reason().name().to_owned());
    headers.insert(format!("x-{which}-death-exchange"), death.exchange.clone());
    if !death.error.is_empty() {
        headers.insert(format!("x-{which}-death-error"), death.error.clone());
    }
}
