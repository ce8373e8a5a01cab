//! Messages on their way out: from deliveries of the API to contents of AMQP.

use bytes::Bytes;
use dwell_client::{Death, DeathReason, Delivery, HeaderType, Message};

use crate::codec::{Delivered, Properties, TableWriter, Value};
use crate::headers::{rabbitmqs_reason, value_of};
use crate::publishing::{CC, DELAY, delay_ms, texts};
/// What RabbitMQ says of the first and the last death of a message.
const DEATH_HEADERS: [&str; 6] = [
    "x-first-death-exchange",
    "x-first-death-queue",
    "x-first-death-reason",
    "x-last-death-exchange",
    "x-last-death-queue",
    "x-last-death-reason",
];

/// What a client is told of a delivery, under a number of its channel.
pub fn delivered(delivery: &Delivery, tag: u64) -> Delivered {
    Delivered {
        tag,
        redelivered: delivery.delivery_count > 0 || delivery.given_back_count > 0,
        exchange: delivery.exchange.clone(),
        routing_key: delivery.routing_key.clone(),
    }
}

/// The properties that a delivery is sent with: those that its message was published with, and what has happened to it.
pub fn properties(delivery: &Delivery) -> Properties {
    let history = History {
        deaths: &delivery.deaths,
        routing_key: &delivery.routing_key,
        came_back: delivery.delivery_count,
        was_delayed: delivery.ready_at_ms > delivery.published_at_ms,
    };
    properties_with(&delivery.message, history)
}

/// Returns the properties of a message with this history.
pub fn properties_with(message: &Message, history: History<'_>) -> Properties {
    with_history(published_properties(message), message, history)
}

/// The events in a message's life that its headers report.
pub struct History<'a> {
    /// The newest first.
    pub deaths: &'a [Death],
    /// The current routing key.
    pub routing_key: &'a str,
    /// The delivery count.
    pub came_back: u32,
    /// Whether it was published with a delay.
    pub was_delayed: bool,
}

/// As they came, if the message came by AMQP; made of what the API says, if not.
fn published_properties(message: &Message) -> Properties {
    if !message.properties.is_empty()
        && let Ok(properties) = Properties::read(message.properties.clone())
    {
        return properties;
    }
    let text = |text: &str| (!text.is_empty()).then(|| Bytes::copy_from_slice(text.as_bytes()));
    let headers = (!message.headers.is_empty()).then(|| {
        let mut table = TableWriter::default();
        for (name, text) in &message.headers {
            let kind = message.header_types.get(name).and_then(|kind| HeaderType::try_from(*kind).ok());
            table.value(name, &value_of(kind.unwrap_or_default(), text));
        }
        table.finish()
    });
    Properties {
        content_type: text(&message.content_type),
        headers,
        delivery_mode: Some(2),
        priority: u8::try_from(message.priority).ok(),
        correlation_id: text(&message.correlation_id),
        reply_to: text(&message.reply_to),
        message_id: text(&message.message_id),
        ..Properties::default()
    }
}

fn with_history(properties: Properties, message: &Message, history: History<'_>) -> Properties {
    let headers = properties.headers.clone().unwrap_or_default();
    let delay = history.was_delayed.then(|| delay_ms(&headers)).flatten();
    if history.deaths.is_empty() && history.came_back == 0 && delay.is_none() {
        return properties;
    }
    let mut table = TableWriter::default();
    // Whoever publishes a dead letter again with its headers is not to send copies to where it had been sent, too.
    let has_new_key = history.deaths.last().is_some_and(|first| first.routing_key != history.routing_key);
    let is_said_anew = |name: &[u8]| {
        name == b"x-delivery-count" && history.came_back > 0
            || name == DELAY.as_bytes() && delay.is_some()
            || name == CC.as_bytes() && has_new_key
            || !history.deaths.is_empty()
                && (name == b"x-death" || DEATH_HEADERS.iter().any(|header| header.as_bytes() == name))
    };
    headers.entries().filter(|entry| !is_said_anew(&entry.name)).for_each(|entry| table.entry(&entry));
    // So that whoever publishes it again with its headers does not delay it again.
    if let Some(delay_ms) = delay {
        table.integer(DELAY, -delay_ms);
    }
    if history.came_back > 0 {
        table.integer("x-delivery-count", history.came_back.into());
    }
    let mut expiration = properties.expiration.clone();
    if let [_, ..] = history.deaths {
        tell_deaths(&mut table, history.deaths, &properties);
        for header in DEATH_HEADERS {
            if let Some(value) = message.headers.get(header) {
                table.text(header, rabbitmqs_reason(value));
            }
        }
        expiration = None;
    }
    Properties { headers: Some(table.finish()), expiration, ..properties }
}

fn tell_deaths(table: &mut TableWriter, deaths: &[Death], properties: &Properties) {
    let expiration = properties.expiration.as_deref().and_then(|text| std::str::from_utf8(text).ok());
    let further = match properties.headers.as_ref().and_then(|headers| headers.get(CC)) {
        Some(Value::List(items)) => texts(&items).collect(),
        _ => Vec::new(),
    };
    let first_key = deaths.last().map_or("", |first| &first.routing_key);
    let tables = deaths.iter().enumerate().map(|(place, death)| {
        let mut told = TableWriter::default();
        // Its own time ended with its first life.
        if let Some(expiration) = expiration.filter(|_| place + 1 == deaths.len()) {
            told.text("original-expiration", expiration);
        }
        told.integer("count", i64::try_from(death.count).unwrap_or(i64::MAX));
        told.text("reason", reason(death));
        told.text("queue", &death.queue);
        told.value("time", &Value::Timestamp(u64::try_from(death.first_at_ms / 1000).unwrap_or_default()));
        told.text("exchange", &death.exchange);
        let further = further.iter().filter(|_| death.routing_key == first_key).map(String::as_str);
        told.texts("routing-keys", std::iter::once(&*death.routing_key).chain(further));
        told
    });
    table.tables("x-death", tables);
}

fn reason(death: &Death) -> &'static str {
    match death.reason() {
        DeathReason::Expired => "expired",
        DeathReason::Rejected => "rejected",
        DeathReason::DeliveryLimit => "delivery_limit",
        DeathReason::Overflow => "maxlen",
        DeathReason::Unspecified => "",
    }
}

#[cfg(test)]
mod tests {
    use bytes::BytesMut;

    use super::*;

    const UNTOUCHED: History<'static> = History { deaths: &[], routing_key: "k", came_back: 0, was_delayed: false };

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
    fn a_message_goes_out_with_the_properties_that_it_came_with() {
        let sent = with_headers(|table| table.integer("a", 1));
        let message = carried(&sent);
        assert_eq!(with_history(published_properties(&message), &message, UNTOUCHED), sent);
    }

    #[test]
    fn a_message_of_the_api_has_its_headers_as_texts() {
        let headers = [("kind".to_owned(), "order".to_owned())].into();
        let message = Message { headers, message_id: "m".into(), priority: 7, ..Message::default() };
        let properties = published_properties(&message);
        assert_eq!((properties.message_id.as_deref(), properties.priority), (Some(&b"m"[..]), Some(7)));
        assert_eq!(properties.headers.unwrap().get("kind"), Some(Value::Text("order".into())));
        assert_eq!(published_properties(&Message::default()).headers, None);
    }

    #[test]
    fn a_dead_letter_tells_of_its_deaths_in_rabbitmqs_words() {
        let death = Death {
            queue: "parked".into(),
            reason: DeathReason::Expired.into(),
            routing_key: "parked".into(),
            count: 2,
            first_at_ms: 5_900,
            ..Death::default()
        };
        let mut message = carried(&with_headers(|table| {
            table.text("x-death", "forged");
            table.text("kept", "yes");
            table.texts(CC, ["copies"]);
        }));
        message.headers.insert("x-first-death-queue".into(), "parked".into());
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
        // The next one to publish it does not send copies again.
        assert_eq!(headers.get(CC), None);
        let keys = ["parked", "copies"].map(|key| Value::Text(key.into()));
        assert_eq!(death.get("routing-keys"), Some(Value::List(keys.into())));
        assert_eq!((death.get("count"), death.get("time")), (Some(Value::Integer(2)), Some(Value::Timestamp(5))));
    }

    #[test]
    fn a_delay_that_is_over_is_told_with_the_other_sign() {
        let message = carried(&with_headers(|table| table.text(DELAY, "500")));
        let history = History { was_delayed: true, ..UNTOUCHED };
        let properties = with_history(published_properties(&message), &message, history);
        assert_eq!(properties.headers.unwrap().get(DELAY), Some(Value::Integer(-500)));
    }
}
