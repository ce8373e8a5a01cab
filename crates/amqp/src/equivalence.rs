//! Whether something is declared again as it was, and if not, RabbitMQ's words for that: clients look for them.
//!
//! It is the cluster that compares. What no setting stands for it is told as words, `NAME=VALUE`, and keeps them. So these must be written
//! alike by all versions. What was made in another way, by the API or by an import, has none, and is compared by its settings alone.

use dwell_client::{DeclaredQueueSettings, Exchange, ExchangeKind, Keeper, Overflow, Queue, QueueSettings};

use crate::arguments::{ExchangeFlags, QueueFlags, is_quorum, text_argument};
use crate::codec::Table;
use crate::exclusive;
use crate::failure::{Code, Failure};

const EXCLUSIVE: &str = "exclusive";
/// See [`crate::delayed_retry`].
pub const RETRY_TYPE: &str = "x-delayed-retry-type";

/// The name of a flag or an argument, and its value, if it is there.
type Term = (&'static str, Option<String>);

/// What a queue is declared with.
pub fn queue_words(flags: QueueFlags, arguments: &Table) -> String {
    // RabbitMQ keeps no exclusive queue over a restart, whatever it is told.
    let (durable, exclusive) = (flags.durable && !flags.exclusive, flags.exclusive);
    let kind = if is_quorum(arguments) { "quorum" } else { "classic" };
    let retry = text_argument(arguments, RETRY_TYPE).map(|kind| format!(" {RETRY_TYPE}={kind}"));
    format!("{EXCLUSIVE}={exclusive} durable={durable} x-queue-type={kind}{}", retry.unwrap_or_default())
}

/// What an exchange of this type is declared with.
pub fn exchange_words(kind: &str, flags: ExchangeFlags) -> String {
    let ExchangeFlags { durable, auto_delete, internal } = flags;
    format!("type={kind} durable={durable} auto_delete={auto_delete} internal={internal}")
}

/// The value of one of such words.
pub fn word<'a>(words: &'a str, name: &str) -> Option<&'a str> {
    words.split(' ').filter_map(|word| word.split_once('=')).find_map(|(of, value)| (of == name).then_some(value))
}

/// Why the queue that is there is not declared so. None: it is by something that AMQP has no word for.
pub fn of_queue(there: &Queue, words: &str, asked: &QueueSettings) -> Option<Failure> {
    let is_exclusive = there.keeper() != Keeper::Unspecified || word(&there.declared_with, EXCLUSIVE) == Some("true");
    if is_exclusive != (word(words, EXCLUSIVE) == Some("true")) {
        return Some(exclusive::locked(&there.name));
    }
    let names = ["durable", "x-queue-type", RETRY_TYPE];
    let (received, current) = (queue_terms(asked.values()), queue_terms(there.settings.as_ref()?));
    let terms = word_terms(&names, words, &there.declared_with).chain(received.into_iter().zip(current));
    first_difference(&format!("queue '{}'", there.name), terms)
}

/// The same of an exchange.
pub fn of_exchange(there: &Exchange, words: &str, kind: ExchangeKind, alternate: &str) -> Option<Failure> {
    let names = ["type", "durable", "auto_delete", "internal"];
    let terms = |kind: ExchangeKind, alternate: &str| {
        let kind = kind.as_str_name().trim_start_matches("EXCHANGE_KIND_").to_lowercase();
        [("type", Some(kind)), ("alternate-exchange", (!alternate.is_empty()).then(|| alternate.to_owned()))]
    };
    let settings = terms(kind, alternate).into_iter().zip(terms(there.kind(), &there.alternate));
    first_difference(
        &format!("exchange '{}'", there.name),
        word_terms(&names, words, &there.declared_with).chain(settings),
    )
}

/// None where the one that is there has no words.
fn word_terms<'a>(
    names: &'a [&'static str],
    received: &'a str,
    current: &'a str,
) -> impl Iterator<Item = (Term, Term)> + 'a {
    let term = |words, name: &'static str| (name, word(words, name).map(str::to_owned));
    names.iter().filter(|_| !current.is_empty()).map(move |name| (term(received, name), term(current, name)))
}

fn first_difference(of: &str, mut terms: impl Iterator<Item = (Term, Term)>) -> Option<Failure> {
    let ((name, received), (_, current)) = terms.find(|(received, current)| received != current)?;
    let [received, current] =
        [received, current].map(|value| value.map_or("none".to_owned(), |value| format!("'{value}'")));
    let reason =
        format!("inequivalent arg '{name}' for {of} in vhost '/': received {received} but current is {current}");
    Some(Failure::new(Code::PreconditionFailed, reason))
}

/// The arguments that settings stand for.
fn queue_terms(settings: &DeclaredQueueSettings) -> [Term; 14] {
    let time = |time_ms: i64| (time_ms > 0).then(|| time_ms.to_string());
    let count = |count: u64| (count > 0).then(|| count.to_string());
    let (letter, backoff) = (settings.dead_letter.as_ref(), settings.backoff);
    let is_limited = settings.messages_max > 0 || settings.ready_bytes_max > 0;
    let overflow = if matches!(settings.overflow(), Overflow::DropHead | Overflow::DeadLetterHead) {
        "drop-head"
    } else {
        "reject-publish"
    };
    [
        ("auto_delete", Some(settings.auto_delete.to_string())),
        ("x-expires", time(settings.idle_ttl_ms)),
        ("x-message-ttl", time(settings.message_ttl_ms)),
        ("x-dead-letter-exchange", letter.map(|letter| letter.exchange.clone())),
        ("x-dead-letter-routing-key", letter.and_then(|letter| letter.routing_key.clone())),
        ("x-max-length", count(settings.messages_max)),
        ("x-max-length-bytes", count(settings.ready_bytes_max.max(settings.bytes_max))),
        ("x-overflow", is_limited.then(|| overflow.to_owned())),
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

    fn told(there: (Option<QueueFlags>, &QueueSettings), asked: (QueueFlags, &QueueSettings)) -> Option<String> {
        let words = |flags| queue_words(flags, &Table::default());
        let (declared_with, settings) = (there.0.map(words).unwrap_or_default(), Some(there.1.values().clone()));
        let queue = Queue { name: "q".into(), declared_with, settings, ..Queue::default() };
        of_queue(&queue, &words(asked.0), asked.1).map(|failure| failure.closed().text)
    }

    #[test]
    fn the_words_stay_as_clusters_have_them() {
        assert_eq!(queue_words(DURABLE, &Table::default()), "exclusive=false durable=true x-queue-type=classic");
        let flags = ExchangeFlags { internal: true, ..ExchangeFlags::default() };
        assert_eq!(exchange_words("topic", flags), "type=topic durable=false auto_delete=false internal=true");
    }

    #[test]
    fn the_first_difference_is_told_with_both_values() {
        let (plain, short) = (QueueSettings::default(), QueueSettings::default().message_ttl(Duration::from_secs(1)));
        assert_eq!(
            told((Some(DURABLE), &short), (DURABLE, &plain)).unwrap(),
            "PRECONDITION_FAILED - inequivalent arg 'x-message-ttl' for queue 'q' in vhost '/': received none but current is '1000'"
        );
        let transient = told((Some(DURABLE), &plain), (QueueFlags::default(), &plain)).unwrap();
        assert!(transient.ends_with("'durable' for queue 'q' in vhost '/': received 'false' but current is 'true'"));
        assert_eq!(told((None, &plain), (QueueFlags::default(), &plain)), None, "one of the API is neither");
        let exclusive = QueueFlags { exclusive: true, ..DURABLE };
        assert!(told((None, &plain), (exclusive, &plain)).unwrap().starts_with("RESOURCE_LOCKED"));
    }
}
