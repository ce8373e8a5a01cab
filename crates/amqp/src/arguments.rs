//! What declarations say in their arguments, as settings of Dwell. Those that mean nothing here are taken and not looked at, as
//! RabbitMQ does with those that it does not know.

use std::time::Duration;

use dwell_client::{Backoff, Binding, ExchangeKind, ExchangeSettings, Overflow, QueueSettings};

use crate::codec::{Table, Value};
use crate::exclusive;
use crate::failure::{Code, Failure};
use crate::headers::{COMPOUND_BYTES_MAX, header_of, stored_reason};

/// The longest time, in milliseconds: ten years of 365 days.
pub const LONGEST_MS: i64 = 315_360_000_000;

/// How long a message lives whose time is 0, which is for whoever waits already: so long it may take to reach them.
pub const AT_ONCE: Duration = Duration::from_millis(100);

/// The type of exchanges that route a message when it is due.
pub const DELAYED_MESSAGE: &str = "x-delayed-message";

/// The settings of an exchange that every broker has. They are made here when somebody first names them.
pub fn predeclared(exchange: &str) -> Option<ExchangeSettings> {
    Some(match exchange {
        "amq.direct" => ExchangeSettings::direct(),
        "amq.fanout" => ExchangeSettings::fanout(),
        "amq.topic" => ExchangeSettings::topic(),
        "amq.headers" | "amq.match" => ExchangeSettings::headers(),
        "amq.rabbitmq.trace" => ExchangeSettings::topic().internal(true),
        _ => return None,
    })
}

/// What a queue is declared with, beside its arguments.
#[derive(Debug, Clone, Copy, Default)]
pub struct QueueFlags {
    /// It is to outlast a restart, which each queue does here.
    pub durable: bool,
    /// It is its connection's own.
    pub exclusive: bool,
    /// It goes with its last consumer.
    pub auto_delete: bool,
}

/// What an exchange is declared with, beside its type and its arguments.
#[derive(Debug, Clone, Copy, Default)]
pub struct ExchangeFlags {
    /// As of a queue.
    pub durable: bool,
    /// It goes with the last binding from it.
    pub auto_delete: bool,
    /// Nobody may publish to it.
    pub internal: bool,
}

/// A text among a declaration's arguments.
pub fn text_argument(arguments: &Table, name: &str) -> Option<String> {
    text_of(arguments.get(name))
}

/// True if it is declared as a quorum queue.
pub fn is_quorum(arguments: &Table) -> bool {
    text_argument(arguments, "x-queue-type").is_some_and(|kind| kind == "quorum")
}

/// What RabbitMQ does not let a quorum queue be. Here it could, but a program that is tried here is to run there, too.
pub fn check_quorum(queue: &str, flags: QueueFlags, arguments: &Table) -> Result<(), Failure> {
    if !is_quorum(arguments) {
        return Ok(());
    }
    if queue.is_empty() {
        return Err(refused("Cannot declare a server-named queue for type rabbit_quorum_queue"));
    }
    let properties =
        [("auto-delete", flags.auto_delete), ("exclusive-owner", flags.exclusive), ("non-durable", !flags.durable)];
    match properties.into_iter().find(|(_, has)| *has) {
        Some((property, _)) => Err(refused(format!("invalid property '{property}' for queue '{queue}' in vhost '/'"))),
        None => Ok(()),
    }
}

/// The settings of a queue. Errors: `PRECONDITION_FAILED` names the argument.
pub fn queue_settings(queue: &str, flags: QueueFlags, arguments: &Table) -> Result<QueueSettings, Failure> {
    let arguments = Arguments { of: format!("queue '{queue}' in vhost '/'"), table: arguments };
    if let Some(kind) = arguments.text("x-queue-type")?.filter(|kind| !matches!(&**kind, "" | "classic" | "quorum")) {
        return Err(refused(format!("unsupported queue type '{kind}'")));
    }
    let mut settings = QueueSettings::default();
    if flags.auto_delete {
        settings = settings.auto_delete(true);
    }
    let expires = arguments.time("x-expires", 1)?;
    let idle_ttl = match (expires, flags.exclusive) {
        (None, false) => None,
        (None, true) => Some(exclusive::IDLE_TTL),
        (Some(expires), false) => Some(expires),
        (Some(expires), true) => Some(expires.min(exclusive::IDLE_TTL)),
    };
    if let Some(idle_ttl) = idle_ttl {
        settings = settings.idle_ttl(idle_ttl).idle_discards(true);
    }
    if let Some(ttl) = arguments.time("x-message-ttl", 0)? {
        settings = settings.message_ttl(if ttl.is_zero() { AT_ONCE } else { ttl });
    }
    let letters = (arguments.text("x-dead-letter-exchange")?, arguments.text("x-dead-letter-routing-key")?);
    let has_letters = letters.0.is_some();
    settings = match letters {
        (Some(exchange), Some(key)) => settings.dead_letter_exchange_with_key(exchange, key),
        (Some(exchange), None) => settings.dead_letter_exchange(exchange),
        (None, Some(_)) => {
            let reason = "invalid arg 'x-dead-letter-routing-key': it needs an 'x-dead-letter-exchange'";
            return Err(refused(reason));
        }
        (None, None) => settings,
    };
    settings = full(settings, &arguments, has_letters)?;
    if let Some(max) = arguments.integer("x-max-priority", 0, u8::MAX.into())? {
        settings = settings.priority_max(u8::try_from(max).unwrap_or(u8::MAX));
    }
    settings = match arguments.integer("x-delivery-limit", -1, 1_000_000)? {
        None | Some(-1) => settings,
        Some(returns) => settings.attempts_max(u32::try_from(returns + 1).unwrap_or(u32::MAX)),
    };
    if let Some(timeout) = arguments.time("x-consumer-timeout", 100)? {
        settings = settings.work_timeout(timeout);
    }
    if arguments.flag("x-single-active-consumer")? {
        settings = settings.single_active_consumer(true);
    }
    delayed_retry(settings, &arguments)
}

/// How long a message waits that comes back. Which ones do is the affair of [`crate::delayed_retry`].
fn delayed_retry(settings: QueueSettings, arguments: &Arguments<'_>) -> Result<QueueSettings, Failure> {
    let is_delayed = match arguments.text("x-delayed-retry-type")?.as_deref() {
        None | Some("disabled") => false,
        Some("all" | "failed" | "returned") => true,
        Some(other) => {
            return Err(refused(format!("invalid arg 'x-delayed-retry-type' for {}: {other}", arguments.of)));
        }
    };
    Ok(match arguments.time("x-delayed-retry-min", 1)? {
        Some(min) if is_delayed => {
            let cap = arguments.time("x-delayed-retry-max", 1)?.unwrap_or(min).max(min);
            settings.backoff(Backoff::linear(min).cap(cap))
        }
        None if is_delayed => {
            return Err(refused("invalid arg 'x-delayed-retry-type': it needs an 'x-delayed-retry-min'"));
        }
        _ => settings,
    })
}

/// What gives way when the queue is full: the head, unless something else is said.
fn full(settings: QueueSettings, arguments: &Arguments<'_>, has_letters: bool) -> Result<QueueSettings, Failure> {
    let count = |name| Ok::<_, Failure>(arguments.integer(name, 0, i64::MAX)?.map(i64::cast_unsigned));
    let (messages, bytes) = (count("x-max-length")?, count("x-max-length-bytes")?);
    let overflow = match arguments.text("x-overflow")?.as_deref() {
        None | Some("drop-head") if has_letters => Overflow::DeadLetterHead,
        None | Some("drop-head") => Overflow::DropHead,
        Some("reject-publish" | "reject-publish-dlx") => Overflow::Reject,
        Some(other) => return Err(refused(format!("invalid arg 'x-overflow' for {}: {other}", arguments.of))),
    };
    let settings = match messages {
        // Dwell says so of a queue without a limit.
        Some(0) => {
            return Err(refused(format!("invalid arg 'x-max-length' for {}: 0 messages are none", arguments.of)));
        }
        Some(messages) => settings.messages_max(messages).limits_ready(true),
        None => settings,
    };
    let settings = match bytes {
        Some(bytes) => settings.ready_bytes_max(bytes.max(1)),
        None => settings,
    };
    Ok(if messages.or(bytes).is_some() { settings.overflow(overflow) } else { settings })
}

/// The settings of an exchange of this type. Errors: `PRECONDITION_FAILED`.
pub fn exchange_settings(
    exchange: &str,
    kind: &str,
    flags: ExchangeFlags,
    arguments: &Table,
) -> Result<ExchangeSettings, Failure> {
    let settings = ExchangeSettings::new(exchange_kind(kind, arguments)?).alternate(alternate_of(exchange, arguments)?);
    Ok(settings.auto_delete(flags.auto_delete).internal(flags.internal).routes_when_due(kind == DELAYED_MESSAGE))
}

/// How an exchange of this type routes.
pub fn exchange_kind(kind: &str, arguments: &Table) -> Result<ExchangeKind, Failure> {
    match kind {
        "direct" => Ok(ExchangeKind::Direct),
        "topic" => Ok(ExchangeKind::Topic),
        "fanout" => Ok(ExchangeKind::Fanout),
        "headers" => Ok(ExchangeKind::Headers),
        DELAYED_MESSAGE => match text_of(arguments.get("x-delayed-type")).as_deref() {
            Some(DELAYED_MESSAGE) | None => {
                Err(refused("invalid argument, 'x-delayed-type' must be an existing exchange type"))
            }
            Some(delayed) => exchange_kind(delayed, &Table::default()),
        },
        _ => Err(refused(format!("unknown exchange type '{kind}'"))),
    }
}

/// Where an exchange sends what it routes nowhere.
pub fn alternate_of(exchange: &str, arguments: &Table) -> Result<String, Failure> {
    let arguments = Arguments { of: format!("exchange '{exchange}' in vhost '/'"), table: arguments };
    Ok(arguments.text("alternate-exchange")?.unwrap_or_default())
}

/// The priority of a consumer among those of its queue; 0 unless it is said.
pub fn consumer_priority(arguments: &Table) -> Result<i32, Failure> {
    let arguments = Arguments { of: "the consumer".to_owned(), table: arguments };
    let priority = arguments.integer("x-priority", i32::MIN.into(), i32::MAX.into())?;
    Ok(priority.and_then(|priority| i32::try_from(priority).ok()).unwrap_or_default())
}

/// A binding with what its arguments ask of a message's headers.
pub fn with_arguments(binding: Binding, routing_key: String, arguments: &Table) -> Result<Binding, Failure> {
    let (match_any, with_x) = match text_of(arguments.get("x-match")).as_deref() {
        None | Some("all") => (false, false),
        Some("any") => (true, false),
        Some("all-with-x") => (false, true),
        Some("any-with-x") => (true, true),
        Some(other) => {
            let expected = "expected all, any, all-with-x, or any-with-x";
            return Err(refused(format!("Invalid x-match field value {other}; {expected}")));
        }
    };
    let mut binding = Binding { routing_key, match_any, ..binding };
    for entry in arguments.entries() {
        let name = String::from_utf8_lossy(&entry.name).into_owned();
        if name == "x-match" || name.starts_with("x-") && !with_x {
            continue;
        }
        let Some((kind, text)) = header_of(&entry) else {
            let reason =
                format!("a binding may ask for a list or a table of {COMPOUND_BYTES_MAX} bytes, and '{name}' has more");
            return Err(refused(reason));
        };
        let text = if name.ends_with("-death-reason") { stored_reason(&text) } else { &text };
        binding = binding.typed_header(name, kind, text);
    }
    Ok(binding)
}

struct Arguments<'a> {
    /// Whose they are, for refusals.
    of: String,
    table: &'a Table,
}

impl Arguments<'_> {
    fn text(&self, name: &str) -> Result<Option<String>, Failure> {
        match self.table.get(name) {
            None => Ok(None),
            value @ Some(Value::Text(_)) => Ok(text_of(value)),
            Some(other) => Err(self.refuse(name, "longstr", &other)),
        }
    }

    fn flag(&self, name: &str) -> Result<bool, Failure> {
        match self.table.get(name) {
            None => Ok(false),
            Some(Value::Bool(value)) => Ok(value),
            Some(other) => Err(self.refuse(name, "bool", &other)),
        }
    }

    fn integer(&self, name: &str, min: i64, max: i64) -> Result<Option<i64>, Failure> {
        match self.table.get(name) {
            None => Ok(None),
            Some(Value::Integer(value)) if (min..=max).contains(&value) => Ok(Some(value)),
            Some(Value::Integer(value)) => {
                let reason = format!("invalid arg '{name}' for {}: must be {min} to {max}, not {value}", self.of);
                Err(refused(reason))
            }
            Some(other) => Err(self.refuse(name, "integer", &other)),
        }
    }

    /// Milliseconds.
    fn time(&self, name: &str, min_ms: i64) -> Result<Option<Duration>, Failure> {
        let time_ms = self.integer(name, min_ms, LONGEST_MS)?;
        Ok(time_ms.map(|time_ms| Duration::from_millis(time_ms.cast_unsigned())))
    }

    fn refuse(&self, name: &str, expected: &str, got: &Value) -> Failure {
        refused(format!("invalid arg '{name}' for {}: \"expected {expected}, got {}\"", self.of, got.type_name()))
    }
}

fn text_of(value: Option<Value>) -> Option<String> {
    match value? {
        Value::Text(text) => Some(String::from_utf8_lossy(&text).into_owned()),
        _ => None,
    }
}

fn refused(reason: impl Into<String>) -> Failure {
    Failure::new(Code::PreconditionFailed, reason)
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::codec::TableWriter;

    const PLAIN: QueueFlags = QueueFlags { durable: true, exclusive: false, auto_delete: false };

    fn of(write: impl FnOnce(&mut TableWriter)) -> Result<QueueSettings, String> {
        let mut table = TableWriter::default();
        write(&mut table);
        queue_settings("q", PLAIN, &table.finish()).map_err(|failure| failure.reason)
    }

    #[test]
    fn a_queue_without_arguments_is_what_one_of_the_api_is() {
        assert_eq!(of(|_| {}), Ok(QueueSettings::default()));
        assert_eq!(of(|table| table.text("x-queue-type", "quorum")), Ok(QueueSettings::default()));
        assert_eq!(of(|table| table.integer("x-nonsense", 1)), Ok(QueueSettings::default()));
    }

    #[test]
    fn a_parking_queue_of_a_retry_ladder_is_understood() {
        let settings = of(|table| {
            table.integer("x-message-ttl", 5000);
            table.text("x-dead-letter-exchange", "");
            table.text("x-dead-letter-routing-key", "work");
            table.integer("x-max-length", 9);
        });
        let expected = QueueSettings::default()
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
        assert_eq!(limit(-1), QueueSettings::default());
        assert_eq!(limit(0), QueueSettings::default().attempts_max(1));
        assert_eq!(limit(2), QueueSettings::default().attempts_max(3));
    }

    #[test]
    fn what_an_argument_must_be_is_said_with_its_name() {
        let wrong = of(|table| table.text("x-message-ttl", "5000")).unwrap_err();
        assert_eq!(wrong, "invalid arg 'x-message-ttl' for queue 'q' in vhost '/': \"expected integer, got longstr\"");
        assert!(of(|table| table.integer("x-expires", 0)).unwrap_err().contains("must be 1 to"));
        assert!(of(|table| table.text("x-queue-type", "stream")).is_err());
        assert!(of(|table| table.text("x-overflow", "burst")).is_err());
        assert!(of(|table| table.text("x-delayed-retry-type", "All")).is_err());
        assert!(of(|table| table.text("x-delayed-retry-type", "all")).unwrap_err().contains("x-delayed-retry-min"));
        assert!(of(|table| table.text("x-dead-letter-routing-key", "k")).is_err());
    }

    #[test]
    fn an_exchange_that_delays_is_of_the_kind_that_it_names() {
        let delayed = |kind: &str| {
            let mut table = TableWriter::default();
            table.text("x-delayed-type", kind);
            exchange_kind("x-delayed-message", &table.finish()).ok()
        };
        assert_eq!(delayed("topic"), Some(ExchangeKind::Topic));
        assert_eq!([delayed("x-delayed-message"), delayed("nothing")], [None, None]);
        assert!(exchange_kind("x-delayed-message", &Table::default()).is_err());
    }

    #[test]
    fn a_binding_asks_for_headers_by_their_types_and_texts() {
        let mut table = TableWriter::default();
        table.text("x-match", "any");
        table.integer("size", 5);
        table.text("x-own", "not looked at");
        let plain = Binding::to_queue("x", "q");
        let expected = plain.clone().typed_header("size", dwell_client::HeaderType::Integer, "5").match_any();
        assert_eq!(with_arguments(plain, String::new(), &table.finish()), Ok(expected));
    }
}
