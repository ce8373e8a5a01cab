//! Encodes deliveries, and the gateway's own replies.

use bytes::{Bytes, BytesMut};
use dwell_amqp::codec::{Entry, Properties, Table};
use dwell_amqp::common::{History, death_reason, properties_with, rabbitmq_reason};
use dwell_amqp::connection::Content;
use dwell_client::{Death, Delivery, Message};

use super::fields::{write_entry, write_simple_entry};
use super::headers::{is_of_death, is_of_delivery};
use super::stored::Stored;
use crate::address;
use crate::codec::descriptor::{AMQP_VALUE, APPLICATION_PROPERTIES, DATA, HEADER, MESSAGE_ANNOTATIONS, PROPERTIES};
use crate::codec::encoder::Encoder;

/// The annotation in which RabbitMQ passes on the 0-9-1 property `type`.
const BASIC_TYPE: &str = "x-basic-type";

/// The information that a delivery adds to its message.
#[derive(Debug, Clone, Copy, Default)]
pub struct Envelope<'a> {
    pub exchange: &'a str,
    pub routing_key: &'a str,
    /// The dead-letter history, newest first.
    pub deaths: &'a [Death],
    pub progress: Progress,
}

/// The part of an [`Envelope`] that is not stored with the message.
#[derive(Debug, Clone, Copy, Default)]
pub struct Progress {
    failed_attempts: u32,
    is_redelivered: bool,
    /// The time between publishing the message and its becoming ready.
    delayed_ms: i64,
}

impl Envelope<'_> {
    pub fn of(delivery: &Delivery) -> Envelope<'_> {
        let progress = Progress {
            failed_attempts: delivery.attempt.saturating_sub(1),
            is_redelivered: delivery.attempt > 1 || delivery.requeued_count > 0,
            delayed_ms: delivery.due_at_ms - delivery.published_at_ms,
        };
        let Delivery { exchange, routing_key, deaths, .. } = delivery;
        Envelope { exchange, routing_key, deaths, progress }
    }
}

/// Appends the sections of a delivery.
pub fn write(into: &mut BytesMut, message: &Message, envelope: &Envelope<'_>) {
    if let Ok((properties, sections)) = Properties::read_stored(message.properties.clone())
        && let Some(stored) = Stored::decode(&sections, &message.body)
    {
        write_annotated(into, message, &properties, envelope, |annotations| {
            annotations.encoded(stored.annotation_items, stored.annotations);
        });
        return stored.write_immutable(into, &message.body);
    }

    let Progress { failed_attempts, delayed_ms, .. } = envelope.progress;
    // The delay of a retry must not count as the message's own.
    let delayed_ms = if failed_attempts == 0 { delayed_ms } else { 0 };
    let properties = properties_with(message, History { deaths: &[], delivery_count: None, delayed_ms });
    let headers = properties.headers.as_ref().map_or_default(distinct_headers);

    // RabbitMQ's clients look for these headers among the annotations, and Spring and JMS among the properties.
    write_annotated(into, message, &properties, envelope, |annotations| {
        for (name, entry) in headers.iter().filter(|(name, _)| name.starts_with("x-") && name.is_ascii()) {
            write_entry(annotations.symbol(name), entry);
        }
        if let Some(kind) = &properties.kind
            && headers.iter().all(|(name, _)| name != BASIC_TYPE)
        {
            annotations.symbol(BASIC_TYPE).string(&String::from_utf8_lossy(kind));
        }
    });
    let mut sections = Encoder::new(into);
    sections.descriptor(PROPERTIES).list(|fields| write_properties(fields, &properties));
    write_application_properties(&mut sections, &headers);
    sections.descriptor(DATA).binary(&message.body);
}

/// Encodes the reply to a recall or a reschedule. `id` is the encoded correlation ID, or empty.
pub fn mutation_reply(id: &[u8], reply: &Content) -> Bytes {
    let mut encoded = BytesMut::new();
    let mut sections = Encoder::new(&mut encoded);
    sections.descriptor(PROPERTIES).list(|fields| {
        write_reply_properties(fields, None, id);
        fields.symbol("text/plain");
    });
    write_application_properties(&mut sections, &reply.properties.headers.as_ref().map_or_default(distinct_headers));
    sections.descriptor(DATA).binary(&reply.body);
    encoded.freeze()
}

/// Encodes the reply to a management request. `id` is the encoded correlation ID, and `body` the encoded value.
pub fn management_reply(id: &[u8], status: u16, body: &[u8]) -> Bytes {
    let mut encoded = BytesMut::new();
    let mut sections = Encoder::new(&mut encoded);
    sections.descriptor(PROPERTIES).list(|fields| write_reply_properties(fields, Some(&status.to_string()), id));
    sections.descriptor(APPLICATION_PROPERTIES).map(|map| {
        map.string("http:response").string("1.1");
    });
    sections.descriptor(AMQP_VALUE).encoded(1, body);
    encoded.freeze()
}

/// Appends the properties up to `correlation-id`.
fn write_reply_properties(fields: &mut Encoder<'_>, subject: Option<&str>, id: &[u8]) {
    fields.null().null().null().optional(subject, Encoder::string).null();
    fields.optional((!id.is_empty()).then_some(id), |fields, id| fields.encoded(1, id));
}

/// Returns the first header of each name, except for those that the envelope supplies. A map must have distinct keys.
fn distinct_headers(headers: &Table) -> Vec<(String, Entry)> {
    let named = headers.entries().map(|entry| (String::from_utf8_lossy(&entry.name).into_owned(), entry));
    let mut headers: Vec<(String, Entry)> = named.filter(|(name, _)| !is_of_delivery(name)).collect();
    headers.sort_by(|(left, _), (right, _)| left.cmp(right));
    headers.dedup_by(|(left, _), (right, _)| left == right);
    headers
}

/// Appends the header and the message annotations, which start with those that `own` appends.
fn write_annotated(
    into: &mut BytesMut,
    message: &Message,
    properties: &Properties,
    envelope: &Envelope<'_>,
    own: impl FnOnce(&mut Encoder<'_>),
) {
    let published_ttl_ms =
        properties.expiration.as_deref().and_then(|text| std::str::from_utf8(text).ok()?.parse().ok());
    // A message loses its TTL when it is dead-lettered.
    let ttl_ms = published_ttl_ms.filter(|_| envelope.deaths.is_empty());

    let mut sections = Encoder::new(into);
    sections.descriptor(HEADER).list(|header| {
        header.boolean(true).optional(properties.priority, Encoder::ubyte).optional(ttl_ms, Encoder::uint);
        header.boolean(!envelope.progress.is_redelivered).uint(envelope.progress.failed_attempts);
    });
    sections.descriptor(MESSAGE_ANNOTATIONS).map(|annotations| {
        own(annotations);
        annotations.symbol("x-exchange").string(envelope.exchange);
        annotations.symbol("x-routing-key").string(envelope.routing_key);
        if envelope.progress.is_redelivered {
            annotations.symbol("x-delivery-count").long(envelope.progress.failed_attempts.into());
        }
        if !envelope.deaths.is_empty() {
            write_deaths(annotations, message, envelope.deaths, published_ttl_ms);
        }
    });
}

/// Appends the annotations with which RabbitMQ describes a dead letter.
fn write_deaths(annotations: &mut Encoder<'_>, message: &Message, deaths: &[Death], ttl_ms: Option<u32>) {
    for (name, value) in message.headers.iter().filter(|(name, _)| is_of_death(name) && name.is_ascii()) {
        annotations.symbol(name).string(if name.ends_with("-reason") { rabbitmq_reason(value) } else { value });
    }

    let first_death = deaths.iter().rev().min_by_key(|death| death.first_at_ms);
    annotations.symbol("x-opt-deaths").maps(deaths, |map, death| {
        map.symbol("queue").string(&death.queue);
        map.symbol("reason").symbol(death_reason(death));
        map.symbol("count").ulong(death.count);
        map.symbol("first-time").timestamp(death.first_at_ms);
        map.symbol("last-time").timestamp(death.last_at_ms);
        map.symbol("exchange").string(&death.exchange);
        map.symbol("routing-keys").strings(&[&death.routing_key]);
        if let Some(ttl_ms) = ttl_ms.filter(|_| first_death == Some(death)) {
            map.symbol("ttl").uint(ttl_ms);
        }
    });
}

fn write_properties(fields: &mut Encoder<'_>, properties: &Properties) {
    fn text(bytes: Option<&Bytes>) -> Option<&str> {
        std::str::from_utf8(bytes?).ok()
    }
    let symbol = |bytes| text(bytes).filter(|text| text.is_ascii());
    let reply_to = text(properties.reply_to.as_ref());
    let reply_to = reply_to.map(|name| if name.starts_with('/') { name.to_owned() } else { address::of_queue(name) });
    let created_at_ms = properties.timestamp.and_then(|seconds| i64::try_from(seconds.checked_mul(1000)?).ok());

    write_id(fields, properties.message_id.as_deref());
    fields.optional(properties.user_id.as_deref(), Encoder::binary);
    // to and subject
    fields.null().null();
    fields.optional(reply_to.as_deref(), Encoder::string);
    write_id(fields, properties.correlation_id.as_deref());
    fields.optional(symbol(properties.content_type.as_ref()), Encoder::symbol);
    fields.optional(symbol(properties.content_encoding.as_ref()), Encoder::symbol);
    // absolute-expiry-time
    fields.null();
    fields.optional(created_at_ms, Encoder::timestamp);
    // group-id, as in RabbitMQ
    fields.optional(text(properties.app_id.as_ref()), Encoder::string);
}

fn write_id(fields: &mut Encoder<'_>, id: Option<&[u8]>) {
    fields.optional(id, |fields, id| match std::str::from_utf8(id) {
        Ok(text) => fields.string(text),
        Err(_) => fields.binary(id),
    });
}

fn write_application_properties(sections: &mut Encoder<'_>, headers: &[(String, Entry)]) {
    if !headers.is_empty() {
        sections.descriptor(APPLICATION_PROPERTIES).map(|map| {
            headers.iter().for_each(|(name, entry)| write_simple_entry(map.string(name), entry));
        });
    }
}
