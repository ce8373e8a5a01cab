//! Conversion of published AMQP content to Dwell messages, including `CC` and `BCC`.

use std::collections::BTreeMap;
use std::time::Duration;

use bytes::{Bytes, BytesMut};
use dwell_client::{HeaderType, Message, PublishMessage};
use dwell_proto::api::reserved_headers;

use super::calendar_headers;
use super::delay::{DELAYS, Delay, X_DELAY, relative_ms, x_delay_ms};
use super::job_headers::JobHeaders;
use crate::arguments::reader::{DURATION_MS_MAX, ZERO_TTL};
use crate::codec::{Properties, Table, TableWriter, Value};
use crate::connection::Content;
use crate::error::{Code, Failure};
use crate::headers::{invalid_header, to_field_value, to_header};

/// The Dwell API's limits on the number and total size of headers.
const HEADERS_MAX: usize = 256;
const HEADERS_BYTES_MAX: usize = 64 * 1024;
/// The size up to which headers are stored beside the sections of AMQP 1.0, including those. With the other properties,
/// it is within the API's limit.
const STORED_HEADERS_BYTES_MAX: usize = 116 * 1024;
/// The maximum length of a queue, exchange or header name.
const NAME_BYTES_MAX: usize = 255;

/// The values of a message's Dwell headers, and the types of those that are not text.
type NativeHeaders = (BTreeMap<String, String>, BTreeMap<String, i32>);

/// Converts AMQP content published by `user` to a Dwell message.
///
/// The AMQP properties are stored verbatim, except for the headers that [`JobHeaders::take`] and
/// [`calendar_headers::take`] remove. Properties that have a Dwell equivalent are also copied to the message's native
/// fields, so that they can be used to route, find and recall the message.
///
/// # Errors
///
/// Returns `PRECONDITION_FAILED` with the name of the invalid property.
pub fn message(
    exchange: &str,
    routing_key: &str,
    additional_keys: Vec<String>,
    content: Content,
    user: &str,
) -> Result<PublishMessage, Failure> {
    message_with_sections(exchange, routing_key, additional_keys, content, &[], user)
}

/// Converts content like a 0-9-1 publish, and stores the AMQP 1.0 `sections` that it came from after its properties.
/// They contain the headers, so the properties keep only those that the native headers do not reproduce.
///
/// # Errors
///
/// Returns `PRECONDITION_FAILED` with the name of the invalid property.
pub fn message_with_sections(
    exchange: &str,
    routing_key: &str,
    additional_keys: Vec<String>,
    mut content: Content,
    sections: &[u8],
    user: &str,
) -> Result<PublishMessage, Failure> {
    let properties = &content.properties;
    if properties.user_id.as_ref().is_some_and(|claimed| claimed != user) {
        let claimed = String::from_utf8_lossy(properties.user_id.as_deref().unwrap_or_default()).into_owned();
        let reason = format!("user_id property set to '{claimed}' but authenticated user was '{user}'");
        return Err(Failure::precondition(reason));
    }
    let delay = match &properties.headers {
        Some(headers) => Delay::requested_by(headers)?,
        None => None,
    };
    let calendar = calendar_headers::take(&mut content.properties)?;
    let job_headers = JobHeaders::take(&mut content.properties, delay)?;
    let publication =
        job_headers.apply_to(publication(routing_key, content, sections, delay)?).exchange(exchange).independent();
    let publication = match calendar {
        Some(calendar) => publication.calendar(calendar),
        None => publication,
    };
    Ok(publication.additional_routing_keys(additional_keys))
}

/// Extracts the additional routing keys from the `CC` and `BCC` headers. Also returns the content without its `BCC`
/// header.
pub fn additional_keys(mut content: Content) -> Result<(Vec<String>, Content), Failure> {
    let Some(headers) = &content.properties.headers else { return Ok((Vec::new(), content)) };
    let named = [CC, BCC].map(|name| (name, headers.get(name)));
    let mut keys = Vec::new();
    for (name, value) in &named {
        match value {
            None => {}
            Some(Value::List(items)) => keys.extend(texts(items)),
            Some(other) => {
                let reason =
                    format!("invalid message: {{unacceptable_type_in_header,\"{name}\",{}}}", other.type_name());
                return Err(Failure::precondition(reason));
            }
        }
    }
    if let [_, (_, Some(_))] = named {
        let mut shown = TableWriter::default();
        headers.entries().filter(|entry| entry.name != BCC).for_each(|entry| shown.entry(&entry));
        content.properties.headers = Some(shown.finish());
    }
    Ok((keys, content))
}

/// Iterates over the strings in an array. Other items are silently skipped, as in RabbitMQ.
pub fn texts(items: &[Value]) -> impl Iterator<Item = String> {
    items.iter().filter_map(Value::as_text)
}

/// The header that holds additional routing keys. Unlike `BCC`, it is visible to consumers.
pub const CC: &str = "CC";
const BCC: &str = "BCC";

/// Converts a message imported from another broker. The original exchange and routing key are preserved, but the
/// message is published directly to `queue`, because it has already been routed. Its delays are not applied again, but
/// a due time still holds.
///
/// # Errors
///
/// Fails if the encoded `properties` or the due time are invalid, or if the headers exceed their limits.
pub fn imported_message(
    queue: &str,
    (exchange, routing_key): (&str, &str),
    properties: Bytes,
    body: Bytes,
) -> Result<PublishMessage, Failure> {
    let malformed = |_| Failure::new(Code::SyntaxError, "the message's properties are malformed");
    let content = Content { properties: Properties::read(properties).map_err(malformed)?, body };
    let due_time = content.properties.headers.as_ref().map(Delay::due_time_in).transpose()?.flatten();
    if exchange.is_empty() {
        return publication(queue, content, &[], due_time);
    }
    Ok(publication(routing_key, content, &[], due_time)?.exchange(exchange).target_queue(queue))
}

fn publication(
    routing_key: &str,
    content: Content,
    sections: &[u8],
    delay: Option<Delay>,
) -> Result<PublishMessage, Failure> {
    let Content { mut properties, body } = content;
    let (headers, header_types) =
        properties.headers.as_ref().map(|headers| native_headers(headers, delay)).transpose()?.unwrap_or_default();
    let ttl = properties.expiration.as_deref().map(expiration).transpose()?;
    let mut written = BytesMut::new();
    if !sections.is_empty() {
        let room = STORED_HEADERS_BYTES_MAX.saturating_sub(sections.len());
        properties.headers = properties.headers.and_then(|table| changed_by_conversion(&table, room));
    }
    properties.write(&mut written);
    written.extend_from_slice(sections);
    let message = Message {
        body,
        headers,
        header_types,
        content_type: text(&properties.content_type),
        correlation_id: text(&properties.correlation_id),
        reply_to: text(&properties.reply_to),
        message_id: text(&properties.message_id),
        priority: properties.priority.unwrap_or_default().into(),
        properties: written.freeze(),
    };
    let publication = PublishMessage::from_proto(message, routing_key);
    let publication = match delay {
        Some(delay) => delay.apply_to(publication),
        None => publication,
    };
    Ok(match ttl {
        Some(Duration::ZERO) => publication.zero_ttl(ZERO_TTL),
        Some(ttl) => publication.ttl(ttl),
        None => publication,
    })
}

/// Returns the entries that would come back from a native header with another type, or as a digest, up to `room` bytes.
fn changed_by_conversion(headers: &Table, mut room: usize) -> Option<Table> {
    let mut changed = TableWriter::default();
    for entry in headers.entries() {
        let (kind, text) = to_header(&entry.value);
        let is_changed = entry.int32().is_some() || to_field_value(kind, &text) != entry.value;
        if is_changed && entry.bytes() <= room {
            room -= entry.bytes();
            changed.entry(&entry);
        }
    }
    (!changed.is_empty()).then(|| changed.finish())
}

/// Converts a property to a string. Returns an empty string if the property is missing or is not valid UTF-8.
fn text(bytes: &Option<Bytes>) -> String {
    bytes.as_deref().and_then(|bytes| std::str::from_utf8(bytes).ok()).unwrap_or_default().to_owned()
}

/// Converts AMQP headers to Dwell headers. If a name occurs more than once, the first value is used.
///
/// Fails if they do not all fit, because a binding or a recall may depend on any of them.
fn native_headers(headers: &Table, delay: Option<Delay>) -> Result<NativeHeaders, Failure> {
    let (mut texts, mut types) = NativeHeaders::default();
    // Delayed exchanges read this header. It is negated if the message gets this delay regardless of its route, which
    // prevents a second delay.
    if let Some(delay_ms) = x_delay_ms(headers) {
        let is_pending = delay != Some(Delay::After(delay_ms));
        let text = if is_pending { delay_ms } else { -delay_ms }.to_string();
        texts.insert(X_DELAY.to_owned(), text);
        if !matches!(headers.get(X_DELAY), Some(Value::Text(_))) {
            types.insert(X_DELAY.to_owned(), HeaderType::Integer.into());
        }
    }
    for (index, entry) in headers.entries().enumerate() {
        if index == HEADERS_MAX {
            return Err(Failure::precondition(format!(
                "a message is limited to {HEADERS_MAX} headers (got {}); move data to the body",
                headers.entries().count()
            )));
        }
        let name = String::from_utf8_lossy(&entry.name).into_owned();
        // No binding or filter can refer to a name of an invalid length.
        if !(1..=NAME_BYTES_MAX).contains(&name.len()) || texts.contains_key(&name) {
            continue;
        }
        // The server would refuse it too, but together with the messages of other channels.
        if reserved_headers::is_unknown(&name) {
            return Err(invalid_header(&name, &format!("unknown; {}", reserved_headers::unknown_remedy(&name))));
        }
        // The delay is part of the due time by now, so clients of other protocols also receive it negated.
        let applied_ms = DELAYS.contains(&name.as_str()).then(|| relative_ms(&name, &entry.value).ok()?).flatten();
        let (kind, text) = to_header(&applied_ms.map_or(entry.value, |delay_ms| Value::Integer(-delay_ms)));
        if kind != HeaderType::Text {
            types.insert(name.clone(), kind.into());
        }
        texts.insert(name, text);
    }
    let bytes: usize = texts.iter().map(|(name, text)| name.len() + text.len()).sum();
    if bytes > HEADERS_BYTES_MAX {
        return Err(Failure::precondition(format!(
            "a message is limited to {HEADERS_BYTES_MAX} bytes of headers (got {bytes}); move data to the body"
        )));
    }
    Ok((texts, types))
}

/// Parses the `expiration` property, a decimal number of milliseconds.
fn expiration(text: &[u8]) -> Result<Duration, Failure> {
    let text = String::from_utf8_lossy(text);
    let digits = text.strip_prefix('+').unwrap_or(&text);
    let is_number = !digits.is_empty() && digits.bytes().all(|byte| byte.is_ascii_digit());
    match digits.parse::<u64>() {
        Ok(ms) if is_number && ms <= DURATION_MS_MAX.cast_unsigned() => Ok(Duration::from_millis(ms)),
        _ => {
            let reason = format!(
                "invalid expiration '{text}': must be a whole number of milliseconds between 0 and \
                 {DURATION_MS_MAX} (10 years)"
            );
            Err(Failure::precondition(reason))
        }
    }
}

/// Returns true if `name` is a valid queue or exchange name.
pub fn is_valid_name(name: &str) -> bool {
    !name.is_empty() && name.len() <= NAME_BYTES_MAX && !name.chars().any(char::is_control)
}

/// Returns `content` with its `reply_to` property replaced.
pub fn with_reply_to(content: Content, reply_to: String) -> Content {
    let properties = Properties { reply_to: Some(reply_to.into()), ..content.properties };
    Content { properties, ..content }
}

#[cfg(test)]
mod tests {
    use dwell_client::Binding;

    use super::*;
    use crate::arguments::binding::binding_with_arguments;
    use crate::codec::TableWriter;

    fn of(properties: Properties) -> Result<PublishMessage, String> {
        let content = Content { properties, body: "body".into() };
        message("x", "k", Vec::new(), content, "ada").map_err(|failure| failure.reason)
    }

    fn headers(write: impl FnOnce(&mut TableWriter)) -> Properties {
        let mut table = TableWriter::default();
        write(&mut table);
        Properties { headers: Some(table.finish()), ..Properties::default() }
    }

    #[test]
    fn properties_map_to_native_fields() {
        let properties = Properties {
            message_id: Some("m".into()),
            priority: Some(3),
            ..headers(|table| {
                table.text("kind", "order");
                table.integer("size", 5);
                table.texts("list", ["a"]);
            })
        };
        let mut written = BytesMut::new();
        properties.write(&mut written);
        let message = of(properties).unwrap();
        let carried = message.message();
        assert_eq!((&*carried.message_id, carried.priority), ("m", 3));
        assert_eq!(
            carried.headers,
            [("kind", "order"), ("list", r#"["a"]"#), ("size", "5")]
                .map(|(name, value)| (name.into(), value.into()))
                .into()
        );
        let types = [("list", HeaderType::List), ("size", HeaderType::Integer)];
        assert_eq!(carried.header_types, types.map(|(name, kind)| (name.into(), kind.into())).into());
        assert_eq!(carried.properties, written.freeze());
    }

    #[test]
    fn headers_that_do_not_fit_fail_the_publish() {
        let stored = |count: usize, bytes: usize| {
            let value = "x".repeat(bytes - 3);
            let properties = headers(|table| (0..count).for_each(|n| table.text(&format!("{n:03}"), &value)));
            of(properties).ok().map(|message| message.message().headers.len())
        };
        assert_eq!([stored(256, 256), stored(257, 3), stored(256, 257)], [Some(256), None, None]);
    }

    #[test]
    fn a_failed_message_can_be_republished_with_an_exception_of_any_size() {
        for kib in 1..=55 {
            let exception = "x".repeat(kib * 1024);
            let properties = headers(|table| {
                table.text("x-exception-message", &exception);
                table.text("x-exception-stacktrace", &exception);
                table.text("baggage", &"x".repeat(8192));
            });
            assert_eq!(of(properties).err(), None, "{kib} KiB");
        }
    }

    #[test]
    fn a_large_header_matches_only_a_binding_with_the_same_value() {
        let list = |number| Value::List(vec![Value::Integer(number); 1000]);
        let trace = |line: &str| Value::Text(line.repeat(110_000).into());
        let all = [list(1), list(2), trace("a"), trace("b")].map(|value| headers(|table| table.value("h", &value)));
        for published in &all {
            let message = of(published.clone()).unwrap();
            for bound in &all {
                let arguments = bound.headers.as_ref().unwrap();
                let binding = binding_with_arguments(Binding::to_queue("x", "q"), String::new(), arguments).unwrap();
                assert_eq!(message.message().headers["h"] == binding.headers["h"], published == bound);
            }
        }
    }

    #[test]
    fn an_imported_message_keeps_its_due_time_and_is_not_delayed_again() {
        let at_ms = (std::time::UNIX_EPOCH.elapsed().unwrap().as_millis() + 1000) as i64;
        let mut properties = BytesMut::new();
        headers(|table| {
            table.integer("x-opt-delivery-time", at_ms);
            table.integer("x-opt-delivery-delay", 3_600_000);
        })
        .write(&mut properties);
        let imported = imported_message("q", ("x", "k"), properties.freeze(), Bytes::new()).unwrap();
        assert_eq!(imported.clone().due_at_ms(at_ms), imported);
        assert_eq!(imported.message().headers["x-opt-delivery-delay"], "-3600000");
    }

    #[test]
    fn expiration_must_be_a_decimal_integer() {
        let ms = |text: &str| expiration(text.as_bytes()).ok().map(|ttl| ttl.as_millis());
        assert_eq!(["0", "1", "+5", "007", "315360000000"].map(ms), [0, 1, 5, 7, 315_360_000_000].map(Some));
        assert!(
            ["", "abc", "-1", "3000.5", " 5", "5 ", "1e3", "315360000001"].into_iter().all(|text| ms(text).is_none())
        );
    }

    #[test]
    fn cc_and_bcc_are_string_lists_and_bcc_is_removed() {
        let of = |properties| additional_keys(Content { properties, body: Bytes::new() });
        let (keys, content) = of(headers(|table| {
            table.texts("CC", ["a", "b"]);
            table.texts("BCC", ["c"]);
            table.text("kind", "order");
        }))
        .unwrap();
        let names: Vec<Bytes> = content.properties.headers.unwrap().entries().map(|entry| entry.name).collect();
        assert_eq!((keys, names), (["a", "b", "c"].map(str::to_owned).into(), vec![Bytes::from("CC"), "kind".into()]));
        assert_eq!(of(headers(|table| table.texts("cc", ["a"]))).unwrap().0, Vec::<String>::new());
        let refused = of(headers(|table| table.text("CC", "a"))).unwrap_err();
        assert_eq!(refused.reason, "invalid message: {unacceptable_type_in_header,\"CC\",longstr}");
    }

    #[test]
    fn user_id_must_match_the_login() {
        let by = |user: &'static str| of(Properties { user_id: Some(user.into()), ..Properties::default() });
        assert!(by("ada").is_ok() && by("bob").unwrap_err().contains("'bob'") && by("").is_err());
    }
}
