//! Exchanges that delay routing until a message is due, as RabbitMQ's delayed message plugin does.
//!
//! In the meantime, the message waits in the exchange's *holding queue*, where it can be listed, recalled and
//! rescheduled as usual. It is never delivered from the holding queue. Instead, it is routed using the bindings that
//! exist at its due time. If they lead to no queue, it is retained until they do.

use super::enqueue::Draft;
use super::fan_out::Progress;
use super::targets::Targets;
use super::{fan_out, removal};
use crate::apply::overlap::HeldRun;
use crate::apply::step::{Departure, Step};
use crate::command::{Due, release_push_headers};
use crate::effect::Effect;
use crate::limits::{CASCADE_COPIES_MAX, ROUTING_COST_MAX};
use crate::record::{Disposition, MessageRecord};
use crate::state::{held, message_records};
use crate::store::{Position, Store, StoreRead, StoreResult};

/// Routes a delayed message that has become due, copying it to the next batch of target queues.
pub fn send(
    step: &mut Step<'_, impl Store>,
    departure: &Departure,
    mut message: MessageRecord,
) -> StoreResult<Progress> {
    let Departure { queue_id, row, .. } = departure;
    held::mark_delay_applied(&mut message.content);
    release_push_headers(&mut message.content.headers, &step.queues[*queue_id].name);
    let found = find_targets(step, *queue_id, &message);
    let Some(mut targets) = found.filter(|targets| !targets.queues.is_empty() || row.reached > 0) else {
        if row.retained_at_ms == 0 {
            step.queues.modify(*queue_id).totals.unroutable += 1;
            let exchange = exchange_name(step, *queue_id);
            step.emit(Effect::Unroutable { exchange, routing_key: message.routing_key.clone() });
        }
        return Ok(fan_out::blocked(step, &message));
    };
    let is_awaited = !targets.queues.is_empty();
    let MessageRecord { at_least_once, cascade_copies, .. } = message;
    let runs = HeldRun::find(step, *queue_id, departure.sequence, &row.ticket, &message);
    let place = place_in_group(step.store, departure, &message)?;
    let mut draft = Draft::moved(message, &row.ticket, Due::After(0));
    draft.row.is_tracked = !draft.row.deaths.is_empty();
    draft.row.preserve_version(departure.sequence);
    draft.row.cascade_copies = cascade_copies.saturating_mul(targets.queues.len() as u32).min(CASCADE_COPIES_MAX);
    let forwarding_target = fan_out::forwarding_target(step, &targets, &draft).filter(|_| row.reached == 0);
    if !at_least_once && forwarding_target.is_none() {
        fan_out::skip_full(step, &mut targets, &draft)?;
    }
    if row.reached == 0 {
        step.queues.modify(*queue_id).totals.routed += 1;
        let disposition = if is_awaited && targets.queues.is_empty() { Disposition::Lost } else { Disposition::None };
        removal::record_departure(step, departure, disposition);
    }
    let progress = match forwarding_target {
        Some(target) => fan_out::forward(step, draft, target)?,
        None => fan_out::store_batch(step, draft, &targets, row.reached, place)?,
    };
    for run in runs {
        let last = if let Progress::Reached(last) = progress { last } else { u64::MAX };
        run.track_routed(step, targets.queues.range(row.reached + 1..=last).copied())?;
    }
    Ok(progress)
}

/// Routes a message whose delay has been applied. See [`fan_out::targets`] for the result.
fn find_targets(step: &mut Step<'_, impl Store>, holding: u64, message: &MessageRecord) -> Option<Targets> {
    debug_assert_eq!(held::pending_delay_ms(&message.content), None, "no other exchange may delay the message");
    if message.additional_keys.is_empty() {
        let mut budget = ROUTING_COST_MAX;
        let queues = step.scratch.routes.find(step.topology, &step.queues[holding], &message.routing_key, &mut budget);
        step.budget.charge_background(ROUTING_COST_MAX - budget, 0, 0);
        if let Some(queues) = queues {
            return Some(queues.into());
        }
    }

    let exchange = exchange_name(step, holding);
    fan_out::targets(step, &exchange, &message.routing_key, message)
}

/// Returns the exchange at which routing resumes. It is not always the one that the message was published to.
fn exchange_name(step: &Step<'_, impl Store>, holding: u64) -> String {
    held::exchange_of(&step.queues[holding]).unwrap_or_default().to_owned()
}

/// Returns the due time and rank of a member of a group. It keeps them, so that it is not overtaken by the members that
/// were published straight to its destination. A message that was unroutable has lost its place.
fn place_in_group(
    store: &impl StoreRead,
    departure: &Departure,
    message: &MessageRecord,
) -> StoreResult<Option<Position>> {
    let Departure { queue_id, sequence, row } = departure;
    if row.ticket.group == 0 || row.retained_at_ms != 0 {
        return Ok(None);
    }
    let (due_at_ms, _) = message.current_times(message_records::place(store, *queue_id, *sequence)?);
    Ok(Some(Position { due_at_ms, sequence: *sequence }.ranked(row.ticket.rank_offset)))
}
