//! Queue arguments, such as `x-message-ttl`, `x-max-length` and `x-dead-letter-exchange`.

use std::time::Duration;

use dwell_client::{AmqpOverflow, AmqpSettings, Backoff, DeadLetterStrategy, Overflow, QueueSettings, QueueType};

use super::extensions;
use super::reader::{Arguments, ZERO_TTL, text_argument};
use crate::codec::{Table, Value};
use crate::error::{Code, Failure};

/// The idle TTL of an exclusive queue. This ensures that the queue is deleted even if the gateway crashes between
/// declaring it and taking ownership of it.
pub const EXCLUSIVE_IDLE_TTL: Duration = Duration::from_secs(180);

/// The values of `x-overflow`.
pub const OVERFLOWS: [(&str, AmqpOverflow); 3] = [
    ("drop-head", AmqpOverflow::DropHead),
    ("reject-publish", AmqpOverflow::RejectPublish),
    ("reject-publish-dlx", AmqpOverflow::RejectPublishDlx),
];

/// The values of `x-dead-letter-strategy`.
pub const DEAD_LETTER_STRATEGIES: [(&str, DeadLetterStrategy); 2] =
    [("at-most-once", DeadLetterStrategy::AtMostOnce), ("at-least-once", DeadLetterStrategy::AtLeastOnce)];

/// The flags of `queue.declare`.
#[derive(Debug, Clone, Copy, Default)]
pub struct QueueFlags {
    /// Whether the queue must survive a restart. In Dwell, all queues are durable regardless of this flag.
    pub durable: bool,
    /// Whether only the declaring connection may use the queue.
    pub exclusive: bool,
    /// Whether the queue is deleted when its last consumer unsubscribes.
    pub auto_delete: bool,
}

/// Returns true if the arguments declare a quorum queue.
pub fn is_quorum(arguments: &Table) -> bool {
    text_argument(arguments, "x-queue-type").is_some_and(|kind| kind == "quorum")
}

/// Enforces RabbitMQ's restrictions on quorum queue declarations. Dwell does not need these restrictions, but an
/// application that is tested against Dwell should also run on RabbitMQ.
pub fn check_quorum(queue: &str, flags: QueueFlags, arguments: &Table) -> Result<(), Failure> {
    if !is_quorum(arguments) {
        return Ok(());
    }
    if queue.is_empty() {
        return Err(Failure::precondition("Cannot declare a server-named queue for type rabbit_quorum_queue"));
    }
    let properties =
        [("auto-delete", flags.auto_delete), ("exclusive-owner", flags.exclusive), ("non-durable", !flags.durable)];
    match properties.into_iter().find(|(_, has)| *has) {
        Some((property, _)) => Err(Failure::about(
            Code::PreconditionFailed,
            &format!("invalid property '{property}' for queue '{queue}'"),
            "",
        )),
        None => Ok(()),
    }
}

/// Rejects the argument of RabbitMQ's deduplication plugin, because ignoring it would silently deliver duplicates.
pub fn check_deduplication(queue: &str, arguments: &Table) -> Result<(), Failure> {
    const NAME: &str = "x-message-deduplication";
    let arguments = Arguments { subject: format!("queue '{queue}'"), table: arguments };
    let problem = "not supported; publish with a message_id and the header 'x-dwell-on-conflict: keep' instead";
    match arguments.table.get(NAME) {
        None | Some(Value::Bool(false)) => Ok(()),
        Some(_) => Err(arguments.invalid(NAME, problem)),
    }
}

/// Converts a queue declaration to queue settings.
///
/// # Errors
///
/// Returns `PRECONDITION_FAILED` if an argument is invalid. The error names the argument.
pub fn queue_settings(queue: &str, flags: QueueFlags, arguments: &Table) -> Result<QueueSettings, Failure> {
    let arguments = Arguments { subject: format!("queue '{queue}'"), table: arguments };
    let amqp = amqp_settings(flags, &arguments)?;
    let mut settings = QueueSettings::default().amqp(amqp);
    if flags.auto_delete {
        settings = settings.auto_delete(true);
    }
    let expires = arguments.time("x-expires", 1)?;
    let idle_ttl = match (expires, flags.exclusive) {
        (None, false) => None,
        (None, true) => Some(EXCLUSIVE_IDLE_TTL),
        (Some(expires), false) => Some(expires),
        (Some(expires), true) => Some(expires.min(EXCLUSIVE_IDLE_TTL)),
    };
    if let Some(idle_ttl) = idle_ttl {
        settings = settings.idle_ttl(idle_ttl).idle_discards(true);
    }
    if let Some(ttl) = arguments.time("x-message-ttl", 0)? {
        settings = settings.message_ttl(if ttl.is_zero() { ZERO_TTL } else { ttl });
    }
    let dead_letters = (arguments.text("x-dead-letter-exchange")?, arguments.text("x-dead-letter-routing-key")?);
    let has_dead_letters = dead_letters.0.is_some();
    settings = match dead_letters {
        (Some(exchange), Some(key)) => settings.dead_letter_exchange_with_key(exchange, key),
        (Some(exchange), None) => settings.dead_letter_exchange(exchange),
        (None, Some(_)) => {
            let reason = "invalid arg 'x-dead-letter-routing-key': requires 'x-dead-letter-exchange'";
            return Err(Failure::precondition(reason));
        }
        (None, None) => settings,
    };
    if let Some(strategy) = arguments.choice("x-dead-letter-strategy", &DEAD_LETTER_STRATEGIES)? {
        settings = settings.dead_letter_strategy(strategy);
    }
    let overflow = match amqp.overflow() {
        AmqpOverflow::RejectPublish | AmqpOverflow::RejectPublishDlx => Overflow::Reject,
        AmqpOverflow::Unspecified | AmqpOverflow::DropHead if has_dead_letters => Overflow::DeadLetterHead,
        AmqpOverflow::Unspecified | AmqpOverflow::DropHead => Overflow::DropHead,
    };
    settings = length_limits(settings, &arguments, overflow)?;
    if let Some(max) = arguments.integer("x-max-priority", 0, u8::MAX.into())? {
        settings = settings.priority_max(u8::try_from(max).unwrap_or(u8::MAX).into());
    }
    settings = match arguments.integer("x-delivery-limit", -1, i64::MAX)? {
        None | Some(-1) => settings,
        Some(returns) => settings.attempts_max(i32::try_from(returns).unwrap_or(i32::MAX).cast_unsigned() + 1),
    };
    if let Some(timeout) = arguments.time("x-consumer-timeout", 100)? {
        settings = settings.work_timeout(timeout);
    }
    if arguments.flag("x-single-active-consumer")? {
        settings = settings.single_active_consumer(true);
    }
    extensions::apply(delayed_retry(settings, &arguments)?, &arguments)
}

fn amqp_settings(flags: QueueFlags, arguments: &Arguments<'_>) -> Result<AmqpSettings, Failure> {
    let queue_type = match arguments.text("x-queue-type")?.as_deref() {
        // The namespace's default type applies only to a queue that could be a quorum queue.
        None | Some("" | "undefined") if flags.durable && !flags.exclusive => QueueType::Unspecified,
        None | Some("" | "undefined" | "classic") => QueueType::Classic,
        Some("quorum") => QueueType::Quorum,
        Some(other) => {
            return Err(Failure::precondition(format!(
                "unsupported queue type '{other}': Dwell supports classic and quorum queues, but not streams"
            )));
        }
    };
    let is_zero = |name| arguments.table.get(name) == Some(Value::Integer(0));
    Ok(AmqpSettings {
        queue_type: queue_type.into(),
        ignores_priority: arguments.table.get("x-max-priority").is_none(),
        zero_ttl: is_zero("x-message-ttl"),
        zero_length: is_zero("x-max-length") || is_zero("x-max-length-bytes"),
        unlimited_deliveries: arguments.table.get("x-delivery-limit") == Some(Value::Integer(-1)),
        overflow: arguments.choice("x-overflow", &OVERFLOWS)?.unwrap_or_default().into(),
    })
}

/// Sets the queue's backoff from the `x-delayed-retry-*` arguments. [`super::delayed_retry`] decides which requeued
/// messages are delayed.
fn delayed_retry(settings: QueueSettings, arguments: &Arguments<'_>) -> Result<QueueSettings, Failure> {
    let types = [("disabled", false), ("all", true), ("failed", true), ("returned", true)];
    let is_delayed = arguments.choice("x-delayed-retry-type", &types)?.unwrap_or(false);
    Ok(match arguments.time("x-delayed-retry-min", 1)? {
        Some(min) if is_delayed => {
            let cap = arguments.time("x-delayed-retry-max", 1)?.unwrap_or(min).max(min);
            settings.backoff(Backoff::linear(min).cap(cap))
        }
        None if is_delayed => {
            return Err(Failure::precondition("invalid arg 'x-delayed-retry-type': requires 'x-delayed-retry-min'"));
        }
        _ => settings,
    })
}

/// Applies the length limits and the overflow policy. A limit of 0 would mean unlimited, so it is stored as 1 together
/// with [`AmqpSettings::zero_length`].
fn length_limits(
    settings: QueueSettings,
    arguments: &Arguments<'_>,
    overflow: Overflow,
) -> Result<QueueSettings, Failure> {
    let count = |name| Ok::<_, Failure>(arguments.integer(name, 0, i64::MAX)?.map(i64::cast_unsigned));
    let messages = count("x-max-length")?;
    let bytes = count("x-max-length-bytes")?;
    let settings = match messages {
        Some(messages) => settings.messages_max(messages.max(1)).limits_ready(true),
        None => settings,
    };
    let settings = match bytes {
        Some(bytes) => settings.ready_bytes_max(bytes.max(1)),
        None => settings,
    };
    Ok(if messages.or(bytes).is_some() { settings.overflow(overflow) } else { settings })
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::codec::TableWriter;

    const PLAIN: QueueFlags = QueueFlags { durable: true, exclusive: false, auto_delete: false };

    fn plain() -> QueueSettings {
        QueueSettings::default().amqp(AmqpSettings { ignores_priority: true, ..AmqpSettings::default() })
    }

    #[test]
    fn a_transient_or_exclusive_queue_without_a_type_is_classic() {
        for flags in [QueueFlags { durable: false, ..PLAIN }, QueueFlags { exclusive: true, ..PLAIN }] {
            let settings = queue_settings("q", flags, &Table::default()).unwrap();
            assert_eq!(settings.values().amqp.unwrap().queue_type(), QueueType::Classic);
        }
    }

    fn of(write: impl FnOnce(&mut TableWriter)) -> Result<QueueSettings, String> {
        let mut table = TableWriter::default();
        write(&mut table);
        queue_settings("q", PLAIN, &table.finish()).map_err(|failure| failure.in_vhost("/").reason)
    }

    #[test]
    fn no_arguments_yield_default_settings() {
        assert_eq!(of(|_| {}), Ok(plain()));
        assert_eq!(of(|table| table.integer("x-nonsense", 1)), Ok(plain()));
    }

    #[test]
    fn retry_queue_arguments_are_converted() {
        let settings = of(|table| {
            table.integer("x-message-ttl", 5000);
            table.text("x-dead-letter-exchange", "");
            table.text("x-dead-letter-routing-key", "work");
            table.integer("x-max-length", 9);
        });
        let expected = plain()
            .message_ttl(Duration::from_secs(5))
            .dead_letter_exchange_with_key("", "work")
            .messages_max(9)
            .limits_ready(true)
            .overflow(Overflow::DeadLetterHead);
        assert_eq!(settings, Ok(expected));
    }

    #[test]
    fn a_delivery_limit_is_one_less_than_the_attempts() {
        let limit = |limit| of(|table| table.integer("x-delivery-limit", limit)).unwrap();
        assert_eq!(limit(-1).values().attempts_max, 0);
        assert_eq!(limit(0), plain().attempts_max(1));
        assert_eq!(limit(2), plain().attempts_max(3));
    }

    #[test]
    fn errors_name_the_argument() {
        let wrong = of(|table| table.text("x-message-ttl", "5000")).unwrap_err();
        assert_eq!(wrong, "invalid arg 'x-message-ttl' for queue 'q' in vhost '/': \"expected integer, got longstr\"");
        assert!(of(|table| table.integer("x-expires", 0)).unwrap_err().contains("must be between 1 and"));
        assert!(of(|table| table.text("x-queue-type", "stream")).is_err());
        assert!(of(|table| table.text("x-overflow", "burst")).is_err());
        assert!(of(|table| table.text("x-delayed-retry-type", "All")).is_err());
        assert!(of(|table| table.text("x-delayed-retry-type", "all")).unwrap_err().contains("x-delayed-retry-min"));
        assert!(of(|table| table.text("x-dead-letter-routing-key", "k")).is_err());
    }
}
