//! Validation of policies and the default queue type.

use dwell_machine as machine;
use dwell_machine::limits::{DELIVERY_LIMIT_MAX, HORIZON_MS, TIMEOUT_MS_MIN};
use dwell_proto::v1;

use super::enums::{known, specified_or};
use super::{Checked, invalid, name, optional_name, text, under, within};

/// Validates a policy and converts it to a command.
pub fn set_policy(request: v1::SetPolicyRequest) -> Checked<machine::Policy> {
    under("policy", policy(request.policy.unwrap_or_default()))
}

/// Validates a new default queue type and converts it to a command.
pub fn set_default_queue_type(request: &v1::SetDefaultQueueTypeRequest) -> Checked<machine::SetDefaultQueueType> {
    Ok(machine::SetDefaultQueueType { queue_type: known::<v1::QueueType>("queue_type", request.queue_type)?.into() })
}

fn policy(policy: v1::Policy) -> Checked<machine::Policy> {
    name("name", &policy.name)?;
    if let Err(error) = machine::NamePattern::anywhere(&policy.pattern) {
        return invalid("pattern", error.to_string());
    }
    let apply_to = specified_or("apply_to", policy.apply_to, machine::PolicyTarget::All)?;
    let given = policy.settings.unwrap_or_default();
    if policy.operator {
        under("settings", only_limits(&given))?;
    }
    Ok(machine::Policy {
        name: policy.name,
        pattern: policy.pattern,
        priority: policy.priority,
        apply_to: apply_to.into(),
        settings: under("settings", settings(given))?,
        operator: policy.operator,
    })
}

fn settings(given: v1::PolicySettings) -> Checked<machine::PolicySettings> {
    let duration = |field: &str, value: Option<i64>, min, max| value.map(|it| within(field, it, min, max)).transpose();
    optional_name("dead_letter_exchange", given.dead_letter_exchange())?;
    text("dead_letter_routing_key", given.dead_letter_routing_key())?;
    optional_name("alternate_exchange", given.alternate_exchange())?;
    within("delivery_limit", given.delivery_limit().into(), 0, DELIVERY_LIMIT_MAX.into())?;
    within("default_delivery_limit", given.default_delivery_limit().into(), 0, DELIVERY_LIMIT_MAX.into())?;
    Ok(machine::PolicySettings {
        message_ttl_ms: duration("message_ttl_ms", given.message_ttl_ms, 0, HORIZON_MS)?,
        idle_ttl_ms: duration("idle_ttl_ms", given.idle_ttl_ms, 1, HORIZON_MS)?,
        messages_max: given.messages_max,
        ready_bytes_max: given.ready_bytes_max,
        overflow: known::<v1::AmqpOverflow>("overflow", given.overflow)?.into(),
        dead_letter_exchange: given.dead_letter_exchange,
        dead_letter_routing_key: given.dead_letter_routing_key,
        dead_letter_strategy: known::<v1::DeadLetterStrategy>("dead_letter_strategy", given.dead_letter_strategy)?
            .into(),
        delivery_limit: given.delivery_limit,
        default_delivery_limit: given.default_delivery_limit,
        work_timeout_ms: duration("work_timeout_ms", given.work_timeout_ms, TIMEOUT_MS_MIN, HORIZON_MS)?,
        alternate_exchange: given.alternate_exchange,
    })
}

/// Rejects the settings that an operator policy cannot have.
fn only_limits(given: &v1::PolicySettings) -> Checked<()> {
    let others = [
        ("dead_letter_exchange", given.dead_letter_exchange.is_some()),
        ("dead_letter_routing_key", given.dead_letter_routing_key.is_some()),
        ("dead_letter_strategy", given.dead_letter_strategy != 0),
        ("work_timeout_ms", given.work_timeout_ms.is_some()),
        ("alternate_exchange", given.alternate_exchange.is_some()),
    ];
    match others.into_iter().find(|(_, is_set)| *is_set) {
        Some((field, _)) => invalid(field, "is not allowed in an operator policy; set it in a regular policy"),
        None => Ok(()),
    }
}
