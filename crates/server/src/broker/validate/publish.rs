//! Validation of publish and transaction requests.

use dwell_machine as machine;
use dwell_machine::limits::{
    ADDITIONAL_KEYS_MAX, HORIZON_MS, POSITION_BYTES_MAX, PROPERTIES_BYTES_MAX, PUBLISH_MESSAGES_MAX, SETTLE_LEASES_MAX,
    TRANSACT_ACKS_MAX,
};
use dwell_proto::v1;
use dwell_proto::v1::timing::Visible;

use super::calendar_timing::calendar_timing;
use super::{
    Checked, Limits, count, header_types, headers, invalid, name, optional_time, priority, size_at_most, text, time,
    within,
};
use super::{conflict, delay_headers, settle, under};
use crate::admission::units::format_duration;

/// Validates a publish request and converts it to a command.
pub fn publish(request: v1::PublishRequest, limits: &Limits, now_ms: u64) -> Checked<machine::Publish> {
    count("messages", request.messages.len(), 1, PUBLISH_MESSAGES_MAX)?;
    let producer = producer(request.producer)?;
    Ok(machine::Publish { messages: messages(request.messages, limits, now_ms)?, producer })
}

/// Validates a transaction and converts it to a command.
pub fn transact(request: v1::TransactRequest, limits: &Limits, now_ms: u64) -> Checked<machine::Transact> {
    let has_position = request.producer.as_ref().is_some_and(|it| !it.position.is_empty());
    if request.acks.is_empty() && request.messages.is_empty() && !has_position {
        return invalid("acks", "and `messages` must not both be empty");
    }
    count("acks", request.acks.len(), 0, TRANSACT_ACKS_MAX)?;
    count("messages", request.messages.len(), 0, PUBLISH_MESSAGES_MAX)?;
    let leases: usize = request.acks.iter().map(|ack| ack.leases.len()).sum();
    if leases > SETTLE_LEASES_MAX {
        return invalid("acks", format!("must have at most {SETTLE_LEASES_MAX} leases (got {leases})"));
    }
    let producer = producer(request.producer)?;
    let acks = request.acks.into_iter().enumerate();
    let acks = acks.map(|(position, ack)| under(format!("acks[{position}]"), settle::ack(ack.queue, ack.leases)));
    Ok(machine::Transact {
        acks: acks.collect::<Checked<_>>()?,
        publish: machine::Publish { messages: messages(request.messages, limits, now_ms)?, producer },
    })
}

/// Validates the producer ID and sequence number of an idempotent request.
pub fn producer(producer: Option<v1::ProducerSequence>) -> Checked<Option<machine::ProducerSequence>> {
    let Some(producer) = producer else { return Ok(None) };
    name("producer.producer_id", &producer.producer_id)?;
    if producer.sequence == 0 {
        return invalid("producer.sequence", "must be at least 1");
    }
    let v1::ProducerSequence { producer_id, sequence, close_on_error, position, previous_position } = producer;
    size_at_most("producer.position", position.len(), POSITION_BYTES_MAX)?;
    size_at_most("producer.previous_position", previous_position.len(), POSITION_BYTES_MAX)?;
    if position.is_empty() && !previous_position.is_empty() {
        return invalid("producer.previous_position", "requires `position`");
    }
    Ok(Some(machine::ProducerSequence {
        producer_id,
        sequence,
        close_on_error,
        position,
        previous_position,
        ..Default::default()
    }))
}

fn messages(messages: Vec<v1::PublishMessage>, limits: &Limits, now_ms: u64) -> Checked<Vec<machine::PublishMessage>> {
    let checked = messages.into_iter().enumerate().map(|(position, message)| {
        // `format_args!` avoids allocating the field path for valid messages.
        publish_message(message, limits, now_ms)
            .or_else(|error| under(format_args!("messages[{position}]"), Err(error)))
    });
    checked.collect()
}

/// Validates one message to be published.
pub(super) fn publish_message(
    message: v1::PublishMessage,
    limits: &Limits,
    now_ms: u64,
) -> Checked<machine::PublishMessage> {
    if !message.exchange.is_empty() {
        name("exchange", &message.exchange)?;
    }
    // An independent message may carry keys that cannot name a queue. They still apply if it is dead-lettered.
    let names_queues =
        message.exchange.is_empty() && (!message.independent || message.additional_routing_keys.is_empty());
    key("routing_key", names_queues, &message.routing_key)?;
    let routing_override = routing_override(names_queues, message.additional_routing_keys, message.queue)?;
    text("dedupe_id", &message.dedupe_id)?;
    if message.unique && message.dedupe_id.is_empty() {
        return invalid("unique", "requires a `dedupe_id` to identify duplicates");
    }
    text("group", &message.group)?;
    let timing = message.timing.unwrap_or_default();
    let mut delay_ms = 0;
    let mut due_at_ms = 0;
    match timing.visible {
        Some(Visible::DelayMs(delay)) => delay_ms = within("timing.delay_ms", delay, 0, HORIZON_MS)?,
        Some(Visible::DueAtMs(at)) => due_at_ms = time("timing.due_at_ms", at, now_ms)?,
        None => {}
    }
    let ttl_ms = timing.ttl_ms.map_or(Ok(0), |ttl| within("timing.ttl_ms", ttl, 1, HORIZON_MS))?;
    let expires_at_ms = optional_time("timing.expires_at_ms", timing.expires_at_ms, now_ms)?;
    let mut application = message.message.unwrap_or_default();
    delay_headers::check(&mut application, timing.visible, now_ms)?;
    if timing.was_held {
        machine::release_push_headers(&mut application.headers, &machine::holding_queue(&message.exchange));
    }
    let priority = priority("message.priority", application.priority)?;
    let mut checked = machine::PublishMessage {
        routing_key: message.routing_key,
        content: content(application, limits)?,
        priority,
        delay_ms,
        due_at_ms,
        ttl_ms,
        expires_at_ms,
        exchange: message.exchange,
        mandatory: message.mandatory,
        dedupe_id: message.dedupe_id,
        unique: message.unique,
        independent: message.independent,
        group: message.group,
        routing_override,
        from_x_delay: timing.from_x_delay,
        zero_ttl: timing.zero_ttl,
        ttl_from_ms: optional_time("timing.ttl_from_ms", timing.ttl_from_ms, now_ms)?,
        was_held: timing.was_held,
        was_received: timing.was_received,
        // An explicit delay of 0 overrides the queue's default delay.
        immediate: timing.visible == Some(Visible::DelayMs(0)),
        on_conflict: None,
        recall_pattern: None,
        user: String::new(),
        calendar: None,
    };
    if let Some(given) = message.calendar {
        if checked.from_x_delay {
            return invalid("calendar", "cannot be combined with `x-delay`, which depends on the route; use `delay`");
        }
        checked.calendar = Some(Box::new(under("calendar", calendar_timing(*given))?));
    }
    if let Some(given) = message.on_conflict {
        checked.on_conflict = Some(conflict::on_conflict(given, &checked)?);
    }
    Ok(checked)
}

/// Checks that a message does not expire before the due time that it requests. Without such a time, a deadline that has
/// passed in transit is not the publisher's mistake, and the message simply expires.
#[inline]
pub fn expiry(message: &machine::PublishMessage, now_ms: u64) -> Checked<()> {
    let (field, due_ms) = match (message.due_at_ms, message.delay_ms) {
        _ if message.expires_at_ms == 0 => return Ok(()),
        (0, delay_ms) if delay_ms == 0 || message.from_x_delay => return Ok(()),
        (0, delay_ms) => ("timing.delay_ms", now_ms + delay_ms),
        (at_ms, _) => ("timing.due_at_ms", at_ms),
    };
    let got = match due_ms.checked_sub(message.expires_at_ms) {
        None => return Ok(()),
        Some(0) => "the same time".to_owned(),
        Some(early_ms) => format!("{} earlier", format_duration(early_ms)),
    };
    let remedy = "set a later expiry, or a TTL, which starts at the due time";
    invalid("timing.expires_at_ms", format!("must be after the due time that `{field}` sets (got {got}); {remedy}"))
}

/// Validates a routing key. If `names_queues` is set, the key must be a valid queue name.
fn key(field: &str, names_queues: bool, key: &str) -> Checked<()> {
    if names_queues { name(field, key) } else { text(field, key) }
}

fn routing_override(
    names_queues: bool,
    additional_keys: Vec<String>,
    queue: String,
) -> Checked<Option<Box<machine::RoutingOverride>>> {
    if additional_keys.is_empty() && queue.is_empty() {
        return Ok(None);
    }
    count("additional_routing_keys", additional_keys.len(), 0, ADDITIONAL_KEYS_MAX)?;
    for (position, additional) in additional_keys.iter().enumerate() {
        key(&format!("additional_routing_keys[{position}]"), names_queues, additional)?;
    }
    if !queue.is_empty() {
        name("queue", &queue)?;
    }
    Ok(Some(Box::new(machine::RoutingOverride { additional_keys, queue })))
}

fn content(message: v1::Message, limits: &Limits) -> Checked<machine::Content> {
    size_at_most("message.body", message.body.len(), limits.body_bytes_max)?;
    text("message.content_type", &message.content_type)?;
    text("message.correlation_id", &message.correlation_id)?;
    text("message.reply_to", &message.reply_to)?;
    text("message.message_id", &message.message_id)?;
    headers("message.headers", &message.headers)?;
    header_types("message.header_types", &message.header_types, &message.headers)?;
    size_at_most("message.properties", message.properties.len(), PROPERTIES_BYTES_MAX)?;
    Ok(machine::Content {
        body: message.body,
        headers: message.headers,
        content_type: message.content_type,
        correlation_id: message.correlation_id,
        reply_to: message.reply_to,
        message_id: message.message_id,
        properties: message.properties.into(),
        header_types: message.header_types,
    })
}

#[cfg(test)]
mod tests {
    use super::*;

    const NOW_MS: u64 = 1_800_000_000_000;
    const LIMITS: Limits = Limits { body_bytes_max: 8 };

    fn one(message: v1::PublishMessage) -> Result<machine::PublishMessage, String> {
        let request = v1::PublishRequest { messages: vec![message], ..Default::default() };
        let mut command = publish(request, &LIMITS, NOW_MS).map_err(|error| error.to_string())?;
        Ok(command.messages.remove(0))
    }

    fn to_queue() -> v1::PublishMessage {
        v1::PublishMessage { routing_key: "q".into(), ..Default::default() }
    }

    fn timed(visible: Visible) -> v1::PublishMessage {
        let timing = v1::Timing { visible: Some(visible), ..Default::default() };
        v1::PublishMessage { timing: Some(timing), ..to_queue() }
    }

    #[test]
    fn an_error_names_the_message_the_field_and_the_limit() {
        assert_eq!(
            one(timed(Visible::DelayMs(-1))).unwrap_err(),
            "`messages[0].timing.delay_ms` must be between 0 and 10 years (got -1 ms)"
        );
        let message = v1::Message { body: vec![0; 9].into(), ..Default::default() };
        let large = v1::PublishMessage { message: Some(message), ..to_queue() };
        assert_eq!(one(large).unwrap_err(), "`messages[0].message.body` must be at most 8 bytes (got 9 bytes)");
    }

    #[test]
    fn timestamps_must_be_within_ten_years_of_now() {
        assert!(one(timed(Visible::DueAtMs((NOW_MS - 1) as i64))).is_ok());
        assert!(one(timed(Visible::DueAtMs(1_800_000_000))).is_err());
        assert!(one(timed(Visible::DueAtMs((NOW_MS + HORIZON_MS + 1) as i64))).is_err());
        assert!(one(timed(Visible::DueAtMs(i64::MAX))).is_err());
    }

    #[test]
    fn a_message_must_expire_after_its_due_time() {
        let check = |message, expires_at_ms| {
            expiry(&machine::PublishMessage { expires_at_ms, ..one(message).unwrap() }, NOW_MS)
        };
        for visible in [Visible::DelayMs(1000), Visible::DueAtMs(NOW_MS as i64 + 1000)] {
            let are_valid = [0, NOW_MS, NOW_MS + 1000, NOW_MS + 1001].map(|at_ms| check(timed(visible), at_ms).is_ok());
            assert_eq!(are_valid, [true, false, false, true]);
        }
        assert_eq!(check(to_queue(), NOW_MS - 1), Ok(()));
    }

    #[test]
    fn an_explicit_zero_delay_overrides_the_queue_default() {
        assert!(one(timed(Visible::DelayMs(0))).unwrap().immediate);
        assert!(!one(timed(Visible::DelayMs(1))).unwrap().immediate);
        assert!(!one(to_queue()).unwrap().immediate);
    }

    #[test]
    fn only_the_default_exchange_requires_a_queue_name_as_routing_key() {
        let with = |exchange: &str, routing_key: &str| {
            let exchange = exchange.to_owned();
            let routing_key = routing_key.to_owned();
            one(v1::PublishMessage { exchange, routing_key, ..Default::default() }).map(|message| message.routing_key)
        };
        assert_eq!(with("", "").unwrap_err(), "`messages[0].routing_key` must not be empty");
        assert_eq!(with("", "a\nb").unwrap_err(), "`messages[0].routing_key` must not contain control characters");
        assert_eq!(with("logs", ""), Ok(String::new()));
        assert_eq!(with("logs", "a\nb"), Ok("a\nb".to_owned()));
        let long = "k".repeat(256);
        assert_eq!(
            with("logs", &long).unwrap_err(),
            "`messages[0].routing_key` must be at most 255 bytes (got 256 bytes)"
        );
        assert_eq!(with(&long, "k").unwrap_err(), "`messages[0].exchange` must be at most 255 bytes (got 256 bytes)");
    }

    #[test]
    fn additional_routing_keys_are_validated() {
        let with = |exchange: &str, additional: &[&str], queue: &str| {
            let additional_routing_keys = additional.iter().map(|key| (*key).to_owned()).collect();
            let exchange = exchange.to_owned();
            let queue = queue.to_owned();
            one(v1::PublishMessage { exchange, additional_routing_keys, queue, ..to_queue() })
                .map(|message| message.routing_override)
        };
        assert_eq!(with("", &[], ""), Ok(None));
        assert_eq!(with("logs", &["", "a"], "").unwrap().unwrap().additional_keys, ["", "a"]);
        let problem = with("", &["a", ""], "").unwrap_err();
        assert_eq!(problem, "`messages[0].additional_routing_keys[1]` must not be empty");
        let problem = with("logs", &["a"; 65], "").unwrap_err();
        assert_eq!(problem, "`messages[0].additional_routing_keys` must have at most 64 entries (got 65)");
        assert_eq!(with("logs", &["a"], "q").unwrap().unwrap().queue, "q");
    }

    #[test]
    fn a_calendar_needs_a_name_and_excludes_delays_that_could_end_while_it_is_closed() {
        let office = || v1::CalendarTiming { name: "office".into(), working_days: 1, ..Default::default() };
        let with = |calendar, message| one(v1::PublishMessage { calendar: Some(Box::new(calendar)), ..message });
        assert_eq!(with(office(), to_queue()).unwrap().calendar.unwrap().working_days, 1);

        let x_delay = Some(v1::Timing { from_x_delay: true, ..Default::default() });
        let debounced = v1::PublishMessage {
            message: Some(v1::Message { message_id: "m".into(), ..Default::default() }),
            on_conflict: Some(v1::OnConflict { action: v1::ConflictAction::Replace.into(), max_wait_ms: 1000 }),
            ..to_queue()
        };
        for (calendar, message, field) in [
            (v1::CalendarTiming::default(), to_queue(), "calendar.name"),
            (v1::CalendarTiming { working_time_ms: 1, ..office() }, to_queue(), "calendar.working_days"),
            (office(), v1::PublishMessage { timing: x_delay, ..to_queue() }, "calendar"),
            (office(), debounced, "on_conflict.max_wait_ms"),
        ] {
            let problem = with(calendar, message).unwrap_err();
            assert!(problem.starts_with(&format!("`messages[0].{field}`")), "{problem}");
        }
    }

    #[test]
    fn a_unique_message_requires_a_dedupe_id() {
        let message = v1::PublishMessage { unique: true, ..to_queue() };
        let problem = one(message.clone()).unwrap_err();
        assert_eq!(problem, "`messages[0].unique` requires a `dedupe_id` to identify duplicates");
        let named = one(v1::PublishMessage { dedupe_id: "a".into(), ..message }).unwrap();
        assert!(named.unique);
    }

    #[test]
    fn a_dedupe_id_and_a_group_have_at_most_255_bytes() {
        let long = "x".repeat(256);
        let message = v1::PublishMessage { dedupe_id: long.clone(), ..to_queue() };
        assert_eq!(one(message).unwrap_err(), "`messages[0].dedupe_id` must be at most 255 bytes (got 256 bytes)");
        let message = v1::PublishMessage { group: long, ..to_queue() };
        assert_eq!(one(message).unwrap_err(), "`messages[0].group` must be at most 255 bytes (got 256 bytes)");
    }

    fn transact_leases(leases: &[usize]) -> Result<usize, String> {
        let acks = leases.iter().map(|count| {
            let leases = vec![v1::Lease::default(); *count];
            v1::QueueLeases { queue: "q".into(), leases }
        });
        let request = v1::TransactRequest { acks: acks.collect(), ..Default::default() };
        let command = transact(request, &LIMITS, NOW_MS).map_err(|error| error.to_string())?;
        Ok(command.acks.iter().map(|ack| ack.leases.len()).sum())
    }

    #[test]
    fn an_empty_transaction_is_rejected() {
        assert_eq!(transact_leases(&[]).unwrap_err(), "`acks` and `messages` must not both be empty");
        assert_eq!(transact_leases(&[1, 2]), Ok(3));
        let request = v1::TransactRequest { messages: vec![to_queue()], ..Default::default() };
        assert_eq!(transact(request, &LIMITS, NOW_MS).unwrap().publish.messages.len(), 1);
    }

    #[test]
    fn a_transaction_has_100_queues_and_10000_leases_at_most() {
        assert_eq!(transact_leases(&[1, 0]).unwrap_err(), "`acks[1].leases` must have 1 to 10000 entries (got 0)");
        assert_eq!(transact_leases(&[1; 101]).unwrap_err(), "`acks` must have at most 100 entries (got 101)");
        assert_eq!(transact_leases(&[5000, 5000]), Ok(10_000));
        assert_eq!(transact_leases(&[5000, 5001]).unwrap_err(), "`acks` must have at most 10000 leases (got 10001)");
    }
}
