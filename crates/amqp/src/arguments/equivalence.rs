//! RabbitMQ's "inequivalent arg" errors for conflicting redeclarations. Clients depend on the exact error text.
//!
//! The cluster compares each declaration with the existing queue or exchange. AMQP flags that have no equivalent in
//! Dwell are stored as a *signature*, a string of `NAME=VALUE` pairs. The signature format must not change between
//! Dwell versions. Queues and exchanges that were imported or created through the gRPC API have no signature, so only
//! their settings are compared.

use dwell_client::{
    DeclaredQueueSettings, Exchange, ExchangeKind, ExclusiveOwner, Overflow, Queue, QueueSettings, QueueType,
};

use super::exchange::ExchangeFlags;
use super::extensions;
use super::queue::{DEAD_LETTER_STRATEGIES, OVERFLOWS, QueueFlags};
use super::reader::text_argument;
use crate::codec::Table;
use crate::error::{Code, Failure, locked};

const EXCLUSIVE: &str = "exclusive";
/// The argument that selects which requeued messages are delayed. See `arguments::delayed_retry`.
pub const RETRY_TYPE: &str = "x-delayed-retry-type";

/// The name of a flag or argument, and its value if it is set.
type Term = (&'static str, Option<String>);

/// Encodes the AMQP-only options of a queue as `NAME=VALUE` pairs, which are used to detect conflicting redeclarations.
pub fn queue_signature(flags: QueueFlags, arguments: &Table) -> String {
    // RabbitMQ ignores `durable` on exclusive queues, which never survive a restart.
    let durable = flags.durable && !flags.exclusive;
    let exclusive = flags.exclusive;
    let retry = text_argument(arguments, RETRY_TYPE).map(|kind| format!(" {RETRY_TYPE}={kind}"));
    format!("{EXCLUSIVE}={exclusive} durable={durable}{}", retry.unwrap_or_default())
}

/// Encodes the type and flags of an exchange as `NAME=VALUE` pairs, which are used to detect conflicting
/// redeclarations.
pub fn exchange_signature(kind: &str, flags: ExchangeFlags) -> String {
    let ExchangeFlags { durable, auto_delete, internal } = flags;
    format!("type={kind} durable={durable} auto_delete={auto_delete} internal={internal}")
}

/// Looks up `name` in a string of `NAME=VALUE` pairs.
pub fn signature_value<'a>(signature: &'a str, name: &str) -> Option<&'a str> {
    signature.split(' ').filter_map(|word| word.split_once('=')).find_map(|(of, value)| (of == name).then_some(value))
}

/// Returns whether a queue has an exclusive owner or was declared as exclusive.
pub fn is_exclusive(queue: &Queue) -> bool {
    queue.exclusive_owner() != ExclusiveOwner::Unspecified
        || signature_value(&queue.declared_with, EXCLUSIVE) == Some("true")
}

/// Returns the `x-queue-type` of a queue.
pub fn type_name(settings: &DeclaredQueueSettings) -> &'static str {
    if settings.amqp.is_some_and(|amqp| amqp.queue_type() == QueueType::Quorum) { "quorum" } else { "classic" }
}

/// Compares a queue declaration with the existing queue. Returns an error if any AMQP flag or argument differs, and
/// `None` otherwise.
pub fn queue_mismatch(existing: &Queue, signature: &str, requested: &QueueSettings) -> Option<Failure> {
    if is_exclusive(existing) != (signature_value(signature, EXCLUSIVE) == Some("true")) {
        return Some(locked(&existing.name));
    }
    let names = ["durable", RETRY_TYPE];
    let declared = existing.own_settings.as_ref().or(existing.settings.as_ref())?;
    let received = queue_terms(requested.values());
    let current = queue_terms(declared);
    let terms = signature_terms(&names, signature, &existing.declared_with).chain(received.into_iter().zip(current));
    let terms = terms.chain(extensions::terms(requested.values()).into_iter().zip(extensions::terms(declared)));
    // The type is compared last, because the cluster may have replaced it with the namespace's default queue type.
    let type_term = |settings| ("x-queue-type", Some(type_name(settings).to_owned()));
    let terms = terms.chain(declared.amqp.map(|_| (type_term(requested.values()), type_term(declared))));
    first_difference(&format!("queue '{}'", existing.name), terms)
}

/// Compares a declaration with the existing exchange. Returns the error to report if an AMQP flag or argument differs,
/// or `None` otherwise.
pub fn exchange_mismatch(existing: &Exchange, signature: &str, kind: ExchangeKind, alternate: &str) -> Option<Failure> {
    let names = ["type", "durable", "auto_delete", "internal"];
    let terms = |kind: ExchangeKind, alternate: &str| {
        let kind = kind.as_str_name().trim_start_matches("EXCHANGE_KIND_").to_lowercase();
        [("type", Some(kind)), ("alternate-exchange", (!alternate.is_empty()).then(|| alternate.to_owned()))]
    };
    let settings = terms(kind, alternate).into_iter().zip(terms(existing.kind(), &existing.alternate));
    first_difference(
        &format!("exchange '{}'", existing.name),
        signature_terms(&names, signature, &existing.declared_with).chain(settings),
    )
}

/// Yields the requested and existing values of each option in `names`. Yields nothing if `current` is empty, which
/// means that the queue or exchange was not declared over AMQP.
fn signature_terms<'a>(
    names: &'a [&'static str],
    received: &'a str,
    current: &'a str,
) -> impl Iterator<Item = (Term, Term)> + 'a {
    let term = |signature, name: &'static str| (name, signature_value(signature, name).map(str::to_owned));
    names.iter().filter(|_| !current.is_empty()).map(move |name| (term(received, name), term(current, name)))
}

fn first_difference(of: &str, mut terms: impl Iterator<Item = (Term, Term)>) -> Option<Failure> {
    let ((name, received), (_, current)) = terms.find(|(received, current)| received != current)?;
    let [received, current] =
        [received, current].map(|value| value.map_or("none".to_owned(), |value| format!("'{value}'")));
    let rest = format!(": received {received} but current is {current}");
    Some(Failure::about(Code::PreconditionFailed, &format!("inequivalent arg '{name}' for {of}"), &rest))
}

fn name_of<T: PartialEq>(choices: &[(&str, T)], value: &T) -> Option<String> {
    choices.iter().find(|(_, choice)| choice == value).map(|(name, _)| (*name).to_owned())
}

/// Converts queue settings back to the equivalent AMQP arguments.
pub fn queue_terms(settings: &DeclaredQueueSettings) -> [Term; 15] {
    let time = |time_ms: i64| (time_ms > 0).then(|| time_ms.to_string());
    let count = |count: u64| (count > 0).then(|| count.to_string());
    let letter = settings.dead_letter.as_ref();
    let backoff = settings.backoff;
    let amqp = settings.amqp.unwrap_or_default();
    let length = |limit: u64| if limit == 1 && amqp.zero_length { Some(0.to_string()) } else { count(limit) };
    let is_limited = settings.messages_max > 0 || settings.ready_bytes_max > 0;
    let rejects = is_limited && !matches!(settings.overflow(), Overflow::DropHead | Overflow::DeadLetterHead);
    let overflow = name_of(&OVERFLOWS, &amqp.overflow()).or_else(|| rejects.then(|| "reject-publish".to_owned()));
    [
        ("auto_delete", Some(settings.auto_delete.to_string())),
        ("x-expires", time(settings.idle_ttl_ms)),
        ("x-message-ttl", if amqp.zero_ttl { Some(0.to_string()) } else { time(settings.message_ttl_ms) }),
        ("x-dead-letter-exchange", letter.map(|letter| letter.exchange.clone())),
        ("x-dead-letter-routing-key", letter.and_then(|letter| letter.routing_key.clone())),
        ("x-max-length", length(settings.messages_max)),
        ("x-max-length-bytes", length(settings.ready_bytes_max.max(settings.bytes_max))),
        ("x-overflow", overflow),
        ("x-dead-letter-strategy", name_of(&DEAD_LETTER_STRATEGIES, &settings.dead_letter_strategy())),
        ("x-max-priority", settings.priority_max.filter(|max| *max < u8::MAX.into()).map(|max| max.to_string())),
        ("x-delivery-limit", settings.attempts_max.checked_sub(1).map(|limit| limit.to_string())),
        ("x-single-active-consumer", settings.single_active_consumer.then(|| true.to_string())),
        ("x-consumer-timeout", time(settings.work_timeout_ms)),
        ("x-delayed-retry-min", backoff.and_then(|backoff| time(backoff.base_ms))),
        ("x-delayed-retry-max", backoff.and_then(|backoff| time(backoff.cap_ms))),
    ]
}

#[cfg(test)]
mod tests {
    use std::time::Duration;

    use super::*;

    const DURABLE: QueueFlags = QueueFlags { durable: true, exclusive: false, auto_delete: false };

    fn reported(
        existing: (Option<QueueFlags>, &QueueSettings),
        requested: (QueueFlags, &QueueSettings),
    ) -> Option<String> {
        let signature = |flags| queue_signature(flags, &Table::default());
        let declared_with = existing.0.map(signature).unwrap_or_default();
        let settings = Some(existing.1.values().clone());
        let queue = Queue { name: "q".into(), declared_with, settings, ..Queue::default() };
        queue_mismatch(&queue, &signature(requested.0), requested.1).map(|failure| failure.in_vhost("/").closed().text)
    }

    #[test]
    fn signatures_are_stable() {
        assert_eq!(queue_signature(DURABLE, &Table::default()), "exclusive=false durable=true");
        let flags = ExchangeFlags { internal: true, ..ExchangeFlags::default() };
        assert_eq!(exchange_signature("topic", flags), "type=topic durable=false auto_delete=false internal=true");
    }

    #[test]
    fn mismatch_reports_both_values() {
        let plain = QueueSettings::default();
        let short = QueueSettings::default().message_ttl(Duration::from_secs(1));
        assert_eq!(
            reported((Some(DURABLE), &short), (DURABLE, &plain)).unwrap(),
            "PRECONDITION_FAILED - inequivalent arg 'x-message-ttl' for queue 'q' in vhost '/': received none but current is '1000'"
        );
        let transient = reported((Some(DURABLE), &plain), (QueueFlags::default(), &plain)).unwrap();
        assert!(transient.ends_with("'durable' for queue 'q' in vhost '/': received 'false' but current is 'true'"));
        assert_eq!(reported((None, &plain), (QueueFlags::default(), &plain)), None, "API queues accept any flags");
        let exclusive = QueueFlags { exclusive: true, ..DURABLE };
        assert!(reported((None, &plain), (exclusive, &plain)).unwrap().starts_with("RESOURCE_LOCKED"));
    }
}
