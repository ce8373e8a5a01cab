//! Combines a queue's own settings with its policies, following the precedence rules of RabbitMQ 3.13.

use crate::command::{
    AmqpOverflow, DeadLetter, DeadLetterStrategy, Overflow, Policy, PolicySettings, QueueSettings, QueueType,
};

/// The `message_ttl_ms` that represents a TTL of 0, because a stored 0 disables the TTL.
const ZERO_TTL_MS: u64 = 100;

/// Returns the settings of the regular policy, capped by those of the operator policy.
pub fn merge_policies(regular: Option<&Policy>, operator: Option<&Policy>) -> PolicySettings {
    let regular = regular.map(|policy| policy.settings.clone()).unwrap_or_default();
    let Some(Policy { settings: cap, .. }) = operator else { return regular };
    PolicySettings {
        message_ttl_ms: lower(regular.message_ttl_ms, cap.message_ttl_ms),
        idle_ttl_ms: lower(regular.idle_ttl_ms, cap.idle_ttl_ms),
        messages_max: lower(regular.messages_max, cap.messages_max),
        ready_bytes_max: lower(regular.ready_bytes_max, cap.ready_bytes_max),
        delivery_limit: lower(regular.delivery_limit, cap.delivery_limit),
        default_delivery_limit: regular.default_delivery_limit.or(cap.default_delivery_limit),
        overflow: if cap.overflow() == AmqpOverflow::Unspecified { regular.overflow } else { cap.overflow },
        ..regular
    }
}

/// Returns the settings that a queue has under a policy. `queue_type` is `None` unless it is an AMQP queue.
pub fn resolve(own: &QueueSettings, queue_type: Option<QueueType>, policy: &PolicySettings) -> QueueSettings {
    let ttl_ms = policy.message_ttl_ms.map(|ttl_ms| if ttl_ms == 0 { ZERO_TTL_MS } else { ttl_ms });
    let is_unlimited = own.amqp.is_some_and(|amqp| amqp.unlimited_deliveries);
    let default_limit =
        policy.default_delivery_limit.filter(|_| queue_type == Some(QueueType::Quorum) && !is_unlimited);
    let mut settings = QueueSettings {
        message_ttl_ms: lower_limit(own.message_ttl_ms, ttl_ms),
        idle_ttl_ms: match queue_type {
            Some(QueueType::Quorum) => policy.idle_ttl_ms.unwrap_or(own.idle_ttl_ms),
            _ => lower_limit(own.idle_ttl_ms, policy.idle_ttl_ms),
        },
        idle_discards: own.idle_discards || (queue_type.is_some() && policy.idle_ttl_ms.is_some()),
        messages_max: lower_limit(own.messages_max, policy.messages_max),
        limits_ready: own.limits_ready || (queue_type.is_some() && policy.messages_max.is_some()),
        ready_bytes_max: lower_limit(own.ready_bytes_max, policy.ready_bytes_max),
        work_timeout_ms: lower_limit(own.work_timeout_ms, policy.work_timeout_ms),
        attempts_max: lower(own.returns_max(), policy.delivery_limit)
            .or(default_limit)
            .map_or(0, |returns| returns.saturating_add(1)),
        dead_letter: dead_letter(own.dead_letter.as_ref(), policy),
        dead_letter_strategy: match own.dead_letter_strategy() {
            DeadLetterStrategy::Unspecified => policy.dead_letter_strategy,
            _ => own.dead_letter_strategy,
        },
        ..own.clone()
    };
    let overflow = overflow(own, queue_type, policy.overflow());
    if let Some(overflow) = overflow {
        settings.set_overflow(match overflow {
            AmqpOverflow::RejectPublish | AmqpOverflow::RejectPublishDlx => Overflow::Reject,
            _ if settings.dead_letter.is_some() => Overflow::DeadLetterHead,
            _ => Overflow::DropHead,
        });
    }
    if let Some(amqp) = &mut settings.amqp {
        amqp.zero_ttl |= policy.message_ttl_ms == Some(0);
        amqp.zero_length |= policy.messages_max == Some(0) || policy.ready_bytes_max == Some(0);
        amqp.overflow = overflow.map_or(amqp.overflow, i32::from);
    }
    settings
}

fn dead_letter(own: Option<&DeadLetter>, policy: &PolicySettings) -> Option<DeadLetter> {
    let exchange = own.map(|own| &own.exchange).or(policy.dead_letter_exchange.as_ref())?;
    let routing_key = own.and_then(|own| own.routing_key.as_ref()).or(policy.dead_letter_routing_key.as_ref());
    Some(DeadLetter { exchange: exchange.clone(), routing_key: routing_key.cloned() })
}

/// Returns the overflow behavior under a policy, or `None` if the queue's own `overflow` setting applies.
fn overflow(own: &QueueSettings, queue_type: Option<QueueType>, policy: AmqpOverflow) -> Option<AmqpOverflow> {
    let is_quorum = queue_type == Some(QueueType::Quorum);
    let argument = own.amqp.unwrap_or_default().overflow();
    // `Reject` is also the value of an unset `overflow`, so it is deliberate only if the queue has its own limit.
    let evicts = own.overflow() != Overflow::Reject;
    let rejects = own.has_limit() && !evicts;
    let has_own = argument != AmqpOverflow::Unspecified || rejects || (evicts && queue_type.is_none());
    let selected = if policy != AmqpOverflow::Unspecified && (is_quorum || !has_own) {
        policy
    } else if rejects || queue_type.is_none() {
        return None;
    } else if evicts && own.has_limit() {
        AmqpOverflow::DropHead
    } else {
        argument
    };
    Some(selected)
}

fn lower<T: Ord>(first: Option<T>, second: Option<T>) -> Option<T> {
    first.into_iter().chain(second).min()
}

/// Returns the lower of two limits. In `own` and in the result, 0 means unlimited, so a policy's 0 becomes 1.
fn lower_limit(own: u64, policy: Option<u64>) -> u64 {
    lower((own > 0).then_some(own), policy).map_or(0, |limit| limit.max(1))
}
