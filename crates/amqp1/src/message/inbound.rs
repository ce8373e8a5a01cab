//! Converts published messages to Dwell messages, and to recalls and reschedules.

use std::time::Duration;

use bytes::Bytes;
use dwell_amqp::codec::{Properties, Table, Value as Field};
use dwell_amqp::common::{DURATION_MS_MAX, Delay, message_with_sections, now_ms};
use dwell_amqp::connection::Content;
use dwell_client::PublishMessage;
use dwell_proto::api::reserved_headers::{self, CALENDAR_TIMING};

use super::fields::{id, short};
use super::sections::{Body, Sections};
use super::{headers, stored};
use crate::address::Address;
use crate::codec::value::{Items, Value};
use crate::error::Error;

/// The maximum size of a message without its body. With the 0-9-1 properties, it is within the API's limit.
pub const METADATA_BYTES_MAX: usize = 112 * 1024;

/// The priority of a message that names none.
const PRIORITY_DEFAULT: u8 = 4;
/// The annotation that holds additional routing keys.
const X_CC: &str = "x-cc";
/// The annotation in which Qpid JMS gives the type of the destination, and its values for topics.
const JMS_DESTINATION: &str = "x-opt-jms-dest";
const JMS_TOPICS: [Value<'_>; 2] = [Value::Int(1), Value::Int(3)];

/// Converts the message `encoded`, whose sections are `sections`, as published by `user`.
pub fn publication(
    encoded: &Bytes,
    sections: &Sections<'_>,
    address: &Address,
    user: &str,
) -> Result<PublishMessage, Error> {
    check_metadata(encoded.len() - sections.body.parts().map(<[u8]>::len).sum::<usize>())?;
    let stored = stored::encode(sections)?;
    check_metadata(stored.len())?;

    let headers = headers::of_message(sections)?;
    let additional_keys = match headers.as_ref().and_then(|headers| headers.get(X_CC)) {
        Some(Field::List(keys)) => keys.iter().filter_map(Field::as_text).collect(),
        _ => Vec::new(),
    };

    let content = Content { properties: properties(sections, headers)?, body: body(encoded, &sections.body) };
    let Address { exchange, routing_key } = address;
    let message = message_with_sections(exchange, routing_key, additional_keys, content, &stored, user)?;
    Ok(message.priority(sections.priority.unwrap_or(PRIORITY_DEFAULT)))
}

/// Returns the headers of a recall or a reschedule.
pub fn mutation_headers(encoded: &[u8], sections: &Sections<'_>) -> Result<Table, Error> {
    check_metadata(encoded.len())?;
    headers::of_mutation(sections)
}

/// Returns the encoded ID that the reply to a request carries, after checking its size.
pub fn reply_id<'a>(sections: &Sections<'a>) -> Result<&'a [u8], Error> {
    id("message-id", sections.properties.message_id)?;
    id("correlation-id", sections.properties.correlation_id)?;
    Ok(sections.properties.reply_id)
}

/// The longest time that an outcome can make a message wait: ten years.
pub const RETRY_DELAY_MAX: Duration = Duration::from_millis(DURATION_MS_MAX.cast_unsigned());

/// Returns the delay that the annotations of the outcome `modified` ask for.
pub fn retry_delay(annotations: Items<'_>) -> Result<Option<Duration>, Error> {
    let headers = headers::of_outcome(annotations)?;
    if let Some(name) = CALENDAR_TIMING.into_iter().find(|name| headers.get(name).is_some()) {
        return Err(Error::invalid(format!("an outcome cannot have '{name}'; give the queue a calendar instead")));
    }
    let mut names = headers.entries().map(|entry| String::from_utf8_lossy(&entry.name).into_owned());
    if let Some(name) = names.find(|name| reserved_headers::is_unknown(name)) {
        return Err(Error::invalid(format!(
            "unknown annotation '{name}': {}",
            reserved_headers::unknown_remedy(&name)
        )));
    }

    let delay_ms = match Delay::requested_by(&headers)? {
        Some(Delay::After(delay_ms) | Delay::AtDelayedExchange(delay_ms)) => delay_ms,
        Some(Delay::Until(at_ms)) => at_ms - now_ms(),
        None => return Ok(None),
    };
    Ok(Some(Duration::from_millis(delay_ms.max(0).cast_unsigned()).min(RETRY_DELAY_MAX)))
}

/// Returns the destination of a message that was sent on a link without a target.
pub fn destination(sections: &Sections<'_>) -> Result<Address, Error> {
    if JMS_TOPICS.contains(&sections.message_annotations.get(JMS_DESTINATION)?) {
        return Err(topics_unsupported());
    }

    let missing = || Error::invalid("a message needs the property `to` if its link has no target address");
    Address::parse(sections.properties.to.ok_or_else(missing)?)
}

/// Returns the error for any use of a JMS topic.
pub fn topics_unsupported() -> Error {
    Error::unsupported("JMS topics", "send to the queue /exchanges/EXCHANGE/KEY, and bind a queue for each subscriber")
}

fn check_metadata(bytes: usize) -> Result<(), Error> {
    if bytes > METADATA_BYTES_MAX {
        return Err(Error::too_large(format!(
            "a message is limited to {METADATA_BYTES_MAX} bytes of properties and annotations (got {bytes}); move data \
             to the body"
        )));
    }
    Ok(())
}

/// Returns the body for other protocols. It keeps `encoded` alive, and with it the reservation of its memory.
fn body(encoded: &Bytes, body: &Body<'_>) -> Bytes {
    match body {
        Body::Data(parts) if parts.len() > 1 => dwell_pools::guarded(parts.concat().into(), encoded.clone()),
        body => body.parts().next().map_or_default(|part| encoded.slice_ref(part)),
    }
}

fn properties(sections: &Sections<'_>, headers: Option<Table>) -> Result<Properties, Error> {
    let given = &sections.properties;
    let text = |name, text: Option<&str>| text.map(|text| short(name, text.as_bytes())).transpose();
    let default_type = matches!(sections.body, Body::Text(_)).then_some("text/plain; charset=utf-8");
    // Other protocols reply through the default exchange.
    let reply_address = given.reply_to.and_then(|address| Address::parse(address).ok());

    Ok(Properties {
        content_type: text("content-type", given.content_type.or(default_type))?,
        content_encoding: text("content-encoding", given.content_encoding)?,
        headers,
        delivery_mode: Some(2),
        priority: sections.priority,
        correlation_id: id("correlation-id", given.correlation_id)?,
        reply_to: text("reply-to", reply_address.as_ref().and_then(Address::queue).or(given.reply_to))?,
        expiration: ttl_ms(sections)?.map(|ttl_ms| ttl_ms.to_string().into()),
        message_id: id("message-id", given.message_id)?,
        timestamp: given.creation_time_ms.and_then(|at_ms| u64::try_from(at_ms / 1000).ok()),
        // RabbitMQ marks such bodies in the same way.
        kind: matches!(sections.body, Body::Encoded(_)).then_some(Bytes::from_static(b"amqp-1.0")),
        user_id: given.user_id.filter(|user| !user.is_empty()).map(|user| short("user-id", user)).transpose()?,
        app_id: given.group_id.and_then(|group| short("group-id", group.as_bytes()).ok()),
        ..Properties::default()
    })
}

/// Returns the time to live. The absolute time is only a fallback, because it depends on the client's clock.
fn ttl_ms(sections: &Sections<'_>) -> Result<Option<i64>, Error> {
    // Spring reports a missing TTL as the highest value, and sends that back when it republishes a message.
    if let Some(ttl_ms) = sections.ttl_ms.filter(|ttl_ms| *ttl_ms != u32::MAX) {
        return Ok(Some(ttl_ms.into()));
    }
    let Some(at_ms) = sections.properties.absolute_expiry_time_ms.filter(|at_ms| *at_ms != 0) else { return Ok(None) };
    // A dead letter has lost its TTL, but the time is a part of its bare message.
    if sections.message_annotations.get("x-opt-deaths")? != Value::Null {
        return Ok(None);
    }

    match at_ms.saturating_sub(now_ms()) {
        ttl_ms @ 1.. => Ok(Some(ttl_ms)),
        _ => Err(Error::invalid(format!("`absolute-expiry-time` has passed (got {at_ms}); remove it, or set `ttl`"))),
    }
}
