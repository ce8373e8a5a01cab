//! Estimates the remaining delay of a message in a wait queue, which dead-letters messages after a TTL.
//!
//! RabbitMQ does not report when a message entered its queue. But if the message was dead-lettered into the queue, its
//! newest `x-death` entry has that time.

use std::collections::BTreeMap;
use std::time::{Duration, SystemTime};

use dwell_client::DeclaredQueueSettings;
use lapin::BasicProperties;
use lapin::types::AMQPValue;

/// The effective settings of the queues in a namespace, by name.
pub type Queues = BTreeMap<String, DeclaredQueueSettings>;

/// Returns the time until a message would have left the wait queue `queue`, or `None` if that is unknown.
pub fn estimate(
    queues: &Queues,
    queue: &str,
    (exchange, routing_key): (&str, &str),
    properties: &BasicProperties,
    now: SystemTime,
) -> Option<Duration> {
    // Without a dead-letter target, an estimate that is too short would lose the message.
    let settings = queues.get(queue).filter(|settings| settings.dead_letter.is_some())?;
    let ttl = Duration::from_millis(settings.message_ttl_ms.unsigned_abs());
    let AMQPValue::FieldArray(deaths) = properties.headers().as_ref()?.inner().get("x-death")? else { return None };
    let AMQPValue::FieldTable(newest) = deaths.as_slice().first()? else { return None };
    // With a higher count, the time is that of the first death.
    let [Some(AMQPValue::LongLongInt(1)), Some(AMQPValue::Timestamp(seconds)), Some(AMQPValue::LongString(source))] =
        ["count", "time", "queue"].map(|field| newest.inner().get(field))
    else {
        return None;
    };
    // A different route or an expiration shows that an application has republished the message since.
    let route = queues.get(std::str::from_utf8(source.as_bytes()).ok()?)?.dead_letter.as_ref()?;
    let is_same_route = route.exchange == exchange && route.routing_key.as_deref().is_none_or(|key| key == routing_key);
    if !is_same_route || properties.expiration().is_some() {
        return None;
    }
    // The time is truncated to seconds, so it is rounded up to avoid an early delivery.
    let entered_at = SystemTime::UNIX_EPOCH.checked_add(Duration::from_secs(seconds.checked_add(1)?))?;
    ttl.checked_sub(now.duration_since(entered_at).ok()?).filter(|remaining| remaining.as_millis() > 0)
}

#[cfg(test)]
mod tests {
    use dwell_client::QueueSettings;
    use lapin::types::FieldTable;

    use super::*;

    #[test]
    fn only_a_first_death_that_led_to_the_queue_shortens_the_delay() {
        let work = QueueSettings::default().dead_letter_exchange("retry");
        let wait = QueueSettings::default().dead_letter_queue("work").message_ttl(Duration::from_secs(60));
        let queues = Queues::from([("work".into(), work.values().clone()), ("wait".into(), wait.values().clone())]);
        let remaining = |count: i64, exchange: &str, now: u64| {
            let mut death = FieldTable::default();
            let mut headers = FieldTable::default();
            death.insert("count".into(), AMQPValue::LongLongInt(count));
            death.insert("time".into(), AMQPValue::Timestamp(99));
            death.insert("queue".into(), AMQPValue::LongString("work".into()));
            headers.insert("x-death".into(), AMQPValue::FieldArray(vec![AMQPValue::FieldTable(death)].into()));
            let now = SystemTime::UNIX_EPOCH + Duration::from_secs(now);
            estimate(&queues, "wait", (exchange, "key"), &BasicProperties::default().with_headers(headers), now)
        };
        assert_eq!(remaining(1, "retry", 140), Some(Duration::from_secs(20)));
        assert_eq!([remaining(2, "retry", 140), remaining(1, "other", 140), remaining(1, "retry", 200)], [None; 3]);
    }
}
