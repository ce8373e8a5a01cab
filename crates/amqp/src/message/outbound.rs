//! Conversion of Dwell deliveries to AMQP content.

use bytes::Bytes;
use dwell_client::{Death, Delivery, HeaderType, Message};

use super::deaths;
use super::delay::{DELAYS, X_DELAY, relative_ms, x_delay_ms};
use crate::codec::{Delivered, Properties, Table, TableWriter};
use crate::headers::to_field_value;

/// Returns the `basic.deliver` or `basic.get-ok` fields for `delivery`, using `tag` as the delivery tag.
pub fn delivered(delivery: &Delivery, tag: u64) -> Delivered {
    Delivered {
        tag,
        redelivered: delivery.attempt > 1 || delivery.requeued_count > 0,
        exchange: delivery.exchange.clone(),
        routing_key: delivery.routing_key.clone(),
    }
}

/// Returns the properties to send with a delivery: the published properties, plus headers that describe the message's
/// history. `delivery_count` is the value of `x-delivery-count`, if the header is to be set.
pub fn properties(delivery: &Delivery, delivery_count: Option<u32>) -> Properties {
    let history =
        History { deaths: &delivery.deaths, delivery_count, delayed_ms: delivery.due_at_ms - delivery.published_at_ms };
    properties_with(&delivery.message, history)
}

/// Returns the AMQP properties of `message`, with added headers that describe `history`.
pub fn properties_with(message: &Message, history: History<'_>) -> Properties {
    with_history(published_properties(message), message, history)
}

/// Information about a message's earlier deliveries, its delay and any dead-lettering. Consumers receive it as message
/// headers.
pub struct History<'a> {
    /// The dead-letter history, newest first.
    pub deaths: &'a [Death],
    /// The value of the `x-delivery-count` header, if any.
    pub delivery_count: Option<u32>,
    /// The time between publishing the message and its becoming ready.
    pub delayed_ms: i64,
}

/// Returns the original AMQP properties if the message was published over AMQP. Otherwise, builds the properties from
/// the message's native fields.
fn published_properties(message: &Message) -> Properties {
    match Properties::read_stored(message.properties.clone()) {
        Ok((properties, sections)) if sections.is_empty() => return properties,
        Ok((properties, _)) => {
            let mut exact = TableWriter::default();
            properties.headers.iter().flat_map(Table::entries).for_each(|entry| exact.entry(&entry));
            let headers = native_headers(message).map(|headers| headers.merged_with(&exact));
            return Properties { headers, ..properties };
        }
        Err(_) => {}
    }
    let text = |text: &str| (!text.is_empty()).then(|| Bytes::copy_from_slice(text.as_bytes()));
    Properties {
        content_type: text(&message.content_type),
        headers: native_headers(message),
        delivery_mode: Some(2),
        priority: u8::try_from(message.priority).ok(),
        correlation_id: text(&message.correlation_id),
        reply_to: text(&message.reply_to),
        message_id: text(&message.message_id),
        ..Properties::default()
    }
}

fn native_headers(message: &Message) -> Option<Table> {
    let mut table = TableWriter::default();
    for (name, text) in &message.headers {
        let kind = message.header_types.get(name).and_then(|kind| HeaderType::try_from(*kind).ok());
        table.value(name, &to_field_value(kind.unwrap_or_default(), text));
    }
    (!table.is_empty()).then(|| table.finish())
}

fn with_history(properties: Properties, message: &Message, history: History<'_>) -> Properties {
    if properties.headers.is_none() && history.deaths.is_empty() && history.delivery_count.is_none() {
        return properties;
    }
    let no_headers = Table::default();
    let headers = properties.headers.as_ref().unwrap_or(&no_headers);
    let mut added = TableWriter::default();
    // An elapsed delay is negated, so that a consumer can republish the headers without delaying the message again.
    // The stored copy of `x-delay` shows whether it has elapsed, unless the message waited in its own queue.
    let has_elapsed = |delay_ms: &i64| {
        message.headers.get(X_DELAY).is_some_and(|stored| stored.starts_with('-'))
            || history.delayed_ms >= *delay_ms && history.delivery_count.is_none_or(|count| count == 0)
    };
    if let Some(delay_ms) = x_delay_ms(headers).filter(has_elapsed) {
        added.integer(X_DELAY, -delay_ms);
    }
    for name in DELAYS {
        for delay_ms in headers.values(name).filter_map(|value| relative_ms(name, &value).ok().flatten()) {
            added.integer(name, -delay_ms);
        }
    }
    if let Some(count) = history.delivery_count {
        added.integer("x-delivery-count", count.into());
    }
    if !history.deaths.is_empty() {
        deaths::write(&mut added, history.deaths, message, &properties);
    }
    if added.is_empty() {
        return properties;
    }
    let headers = Some(headers.merged_with(&added));
    let expiration = properties.expiration.filter(|_| history.deaths.is_empty());
    Properties { headers, expiration, ..properties }
}

#[cfg(test)]
mod tests {
    use bytes::BytesMut;
    use dwell_client::DeathReason;

    use super::*;
    use crate::codec::Value;
    use crate::message::inbound::CC;

    const UNTOUCHED: History<'static> = History { deaths: &[], delivery_count: None, delayed_ms: 0 };

    fn carried(properties: &Properties) -> Message {
        let mut bytes = BytesMut::new();
        properties.write(&mut bytes);
        Message { properties: bytes.freeze(), ..Message::default() }
    }

    fn with_headers(write: impl FnOnce(&mut TableWriter)) -> Properties {
        let mut table = TableWriter::default();
        write(&mut table);
        Properties { headers: Some(table.finish()), expiration: Some("700".into()), ..Properties::default() }
    }

    #[test]
    fn published_properties_are_preserved() {
        let sent = with_headers(|table| table.integer("a", 1));
        let message = carried(&sent);
        assert_eq!(with_history(published_properties(&message), &message, UNTOUCHED), sent);
    }

    #[test]
    fn untyped_api_headers_become_strings() {
        let headers = [("kind".to_owned(), "order".to_owned())].into();
        let message = Message { headers, message_id: "m".into(), priority: 7, ..Message::default() };
        let properties = published_properties(&message);
        assert_eq!((properties.message_id.as_deref(), properties.priority), (Some(&b"m"[..]), Some(7)));
        assert_eq!(properties.headers.unwrap().get("kind"), Some(Value::Text("order".into())));
        assert_eq!(published_properties(&Message::default()).headers, None);
    }

    #[test]
    fn dead_letters_carry_rabbitmq_death_headers() {
        let death = Death {
            queue: "parked".into(),
            reason: DeathReason::Expired.into(),
            routing_key: "parked".into(),
            count: 2,
            had_additional_keys: true,
            first_at_ms: 5_900,
            ..Death::default()
        };
        let mut message = carried(&with_headers(|table| {
            table.text("x-death", "forged");
            table.text("kept", "yes");
            table.texts(CC, ["copies"]);
        }));
        message.headers.insert("x-first-death-queue".into(), "parked".into());
        message.headers.insert("x-first-death-reason".into(), "expired".into());
        message.headers.insert("x-last-death-reason".into(), "overflow".into());
        let history = History { deaths: &[death], ..UNTOUCHED };
        let properties = with_history(published_properties(&message), &message, history);
        let headers = properties.headers.unwrap();
        assert_eq!(properties.expiration, None);
        assert_eq!(headers.get("kept"), Some(Value::Text("yes".into())));
        assert_eq!(headers.get("x-first-death-queue"), Some(Value::Text("parked".into())));
        assert_eq!(headers.get("x-last-death-reason"), Some(Value::Text("maxlen".into())));
        let Some(Value::List(deaths)) = headers.get("x-death") else { panic!("{headers:?}") };
        let [Value::Table(death)] = &deaths[..] else { panic!("{deaths:?}") };
        assert_eq!(death.get("original-expiration"), Some(Value::Text("700".into())));
        let keys = ["parked", "copies"].map(|key| Value::Text(key.into()));
        assert_eq!(death.get("routing-keys"), Some(Value::List(keys.into())));
        assert_eq!((death.get("count"), death.get("time")), (Some(Value::Integer(2)), Some(Value::Timestamp(5))));
    }

    #[test]
    fn a_delay_is_negated_so_that_republishing_does_not_repeat_it() {
        for name in DELAYS {
            let message = carried(&with_headers(|table| table.text(name, "499.5")));
            assert_eq!(properties_with(&message, UNTOUCHED).headers.unwrap().get(name), Some(Value::Integer(-500)));
        }
    }

    #[test]
    fn x_delay_is_negated_once_it_has_elapsed() {
        for (stored, delayed_ms, expected) in [("500", 0, 500), ("-500", 0, -500), ("500", 500, -500)] {
            let mut message = carried(&with_headers(|table| table.integer(X_DELAY, 500)));
            message.headers.insert(X_DELAY.into(), stored.into());
            let properties = properties_with(&message, History { delayed_ms, ..UNTOUCHED });
            assert_eq!(properties.headers.unwrap().get(X_DELAY), Some(Value::Integer(expected)));
        }
    }
}
