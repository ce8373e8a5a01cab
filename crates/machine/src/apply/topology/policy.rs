//! Sets and deletes policies, and applies them to queues and exchanges.
//!
//! The effective settings are stored with each queue and exchange, so message handling never evaluates a pattern. After
//! a change, a stored cursor visits all of them in batches.

use std::ops::Bound;

use super::{effective_settings, queue_type};
use crate::apply::error::ApplyResult;
use crate::apply::message::{retention, throttle};
use crate::apply::step::Step;
use crate::command::{DeletePolicy, Policy, REPLY_QUEUE_PREFIX, SetDefaultQueueType};
use crate::effect::Effect;
use crate::limits::{COST_PER_COPY, POLICY_BATCH_COST_MAX};
use crate::record::QueueKind;
use crate::record::{AppliedPolicies, PolicyCursor};
use crate::reply::Reply;
use crate::store::Store;

/// The estimated work to match a name against one pattern, in cost units.
const COST_PER_PATTERN: usize = 5;

/// Creates or replaces a policy.
pub fn set(step: &mut Step<'_, impl Store>, policy: Policy) -> ApplyResult {
    if step.policies.set(step.store, policy)? {
        restart(step);
    }
    Ok(Reply::Done)
}

pub fn delete(step: &mut Step<'_, impl Store>, command: &DeletePolicy) -> ApplyResult {
    step.policies.delete(step.store, &command.policy, command.operator)?;
    restart(step);
    Ok(Reply::Done)
}

pub fn set_default_queue_type(step: &mut Step<'_, impl Store>, command: &SetDefaultQueueType) -> Reply {
    step.meta.set_default_queue_type(command.queue_type());
    Reply::Done
}

fn restart(step: &mut Step<'_, impl Store>) {
    step.meta.set_policy_cursor(Some(PolicyCursor::default()));
    resume(step);
}

/// Applies the latest policy change to the next batch of exchanges and queues, if any remain.
pub fn resume(step: &mut Step<'_, impl Store>) {
    let Some(mut cursor) = step.meta.row().policy_cursor.clone() else { return };
    let cost = COST_PER_COPY + COST_PER_PATTERN * step.policies.iter().len();
    for _ in 0..POLICY_BATCH_COST_MAX.div_ceil(cost) {
        if step.budget.is_exhausted() {
            break;
        }
        step.budget.charge_background(cost, 0, 0);
        let names = if cursor.exchanges_done { step.queues.names() } else { step.topology.names() };
        let next = names.range::<str, _>((Bound::Excluded(cursor.after.as_str()), Bound::Unbounded)).next();
        match next.map(|(name, id)| (name.clone(), *id)) {
            Some((name, id)) => {
                if cursor.exchanges_done {
                    apply_to_queue(step, id);
                } else {
                    apply_to_exchange(step, id);
                }
                cursor.after = name;
            }
            None if cursor.exchanges_done => {
                step.meta.set_policy_cursor(None);
                // Retained dead letters are retried only now, when all queues have their new dead-letter targets.
                retention::request_scan(step.meta);
                return;
            }
            None => cursor = PolicyCursor { exchanges_done: true, after: String::new() },
        }
    }
    step.meta.set_policy_cursor(Some(cursor));
}

/// Recomputes a queue's effective settings from its own settings and the current policies. A partition gets its share
/// of the length limits.
pub fn apply_to_queue(step: &mut Step<'_, impl Store>, id: u64) {
    let queue = &step.queues[id];
    // RabbitMQ has no such queues, so policies skip them.
    let has_policies = queue.kind() == QueueKind::Ordinary && !queue.name.starts_with(REPLY_QUEUE_PREFIX);
    let partition = step.meta.partition();
    if !has_policies && partition.is_none() {
        return;
    }

    let own = queue.own_settings();
    let kind = queue_type::of(queue);
    let regular = step.policies.for_queue(&queue.name, kind, false).filter(|_| has_policies);
    let operator = step.policies.for_queue(&queue.name, kind, true).filter(|_| has_policies);
    let mut settings = match regular.or(operator) {
        Some(_) => effective_settings::resolve(own, kind, &effective_settings::merge_policies(regular, operator)),
        None => own.clone(),
    };
    if let Some(partition) = partition {
        for limit in [&mut settings.messages_max, &mut settings.bytes_max, &mut settings.ready_bytes_max] {
            *limit = limit.div_ceil(partition.count.into());
        }
    }

    let applied = (regular.or(operator).is_some() || settings != *own).then(|| AppliedPolicies {
        policy: name_of(regular),
        operator_policy: name_of(operator),
        own_settings: own.clone(),
    });
    if applied.as_ref() == queue.policies() && settings == *queue.settings() {
        return;
    }
    let before = queue.settings().clone();
    let changes_idle_ttl = settings.idle_ttl_ms != before.idle_ttl_ms;
    step.queues.apply_policies(id, applied, settings);
    throttle::on_settings_changed(step, id, &before);
    if changes_idle_ttl {
        step.queues.modify(id).touch(step.store, step.timers, step.clock);
        step.emit(Effect::QueueChanged { queue: id });
    }
    // The queue may now exceed its length limit.
    step.scratch.unblocked.insert(id);
}

/// Selects an exchange's policy from the current policies.
pub fn apply_to_exchange(step: &mut Step<'_, impl Store>, id: u64) {
    let Some(exchange) = step.topology.exchange(id) else { return };
    let policy = step.policies.for_exchange(&exchange.record.declaration.exchange);
    let alternate = policy.and_then(|policy| policy.settings.alternate_exchange.clone()).unwrap_or_default();
    step.topology.apply_policy(step.store, id, name_of(policy), alternate);
}

fn name_of(policy: Option<&Policy>) -> String {
    policy.map(|policy| policy.name.clone()).unwrap_or_default()
}
