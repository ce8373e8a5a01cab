//! Messages on their way in: from contents of AMQP to messages of the API.

use std::collections::BTreeMap;
use std::time::Duration;

use bytes::{Bytes, BytesMut};
use dwell_client::{HeaderType, Message, PublishMessage};

use crate::arguments::{AT_ONCE, LONGEST_MS};
use crate::codec::{Properties, Table, TableWriter, Value};
use crate::connection::Content;
use crate::failure::{Code, Failure};
use crate::headers::header_of;

/// The most headers, and bytes of them, that a message of the API has. Those beyond stay in the properties alone.
const HEADERS_MAX: usize = 256;
const HEADERS_BYTES_MAX: usize = 64 * 1024;
/// Names have as many bytes.
const NAME_BYTES_MAX: usize = 255;

/// A message that goes to an exchange with its keys: the first one, and further ones. The properties are kept as they came; what the API has a word for is said there,
/// too, so that others can route by it, look for it, and recall it. `user`: who publishes.
///
/// Errors: `PRECONDITION_FAILED` names the property.
pub fn message(
    exchange: &str,
    routing_key: &str,
    further_keys: Vec<String>,
    content: Content,
    user: &str,
) -> Result<PublishMessage, Failure> {
    let properties = &content.properties;
    if properties.user_id.as_ref().is_some_and(|claimed| claimed != user) {
        let claimed = String::from_utf8_lossy(properties.user_id.as_deref().unwrap_or_default()).into_owned();
        let reason = format!("user_id property set to '{claimed}' but authenticated user was '{user}'");
        return Err(Failure::new(Code::PreconditionFailed, reason));
    }
    let delay_ms = properties.headers.as_ref().and_then(delay_ms);
    // With the default exchange they are names of queues. Those that can be none lead nowhere.
    let leads_somewhere = |key: &String| !exchange.is_empty() || is_name(key);
    let mut keys = std::iter::once(routing_key.to_owned()).chain(further_keys).filter(leads_somewhere);
    let publication = publication(&keys.next().unwrap_or_default(), content)?.exchange(exchange).independent();
    let publication = publication.further_routing_keys(keys);
    Ok(match delay_ms {
        Some(delay_ms) => publication.delay_ms(delay_ms),
        None => publication,
    })
}

/// The keys that a content names beside the one that it is published with, in its headers `CC` and `BCC`; the latter is for nobody to see,
/// and is taken out.
///
/// Errors: `PRECONDITION_FAILED` if one of them is no list.
pub fn further_keys(mut content: Content) -> Result<(Vec<String>, Content), Failure> {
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
                return Err(Failure::new(Code::PreconditionFailed, reason));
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

/// Of items of other types RabbitMQ says nothing, either.
pub fn texts(items: &[Value]) -> impl Iterator<Item = String> {
    items.iter().filter_map(Value::as_text)
}

/// Further keys that all may see.
pub const CC: &str = "CC";
const BCC: &str = "BCC";

/// A message that stood in a queue of another broker, as it travels in AMQP, with the exchange and the key that brought it there. It goes to
/// the queue of that name: what routed and delayed it has done so. Errors: the properties are none; or see [`message`].
pub fn imported_message(
    queue: &str,
    (exchange, routing_key): (&str, &str),
    properties: Bytes,
    body: Bytes,
) -> Result<PublishMessage, Failure> {
    let malformed = |_| Failure::new(Code::SyntaxError, "the message's properties are malformed");
    let content = Content { properties: Properties::read(properties).map_err(malformed)?, body };
    if exchange.is_empty() {
        return publication(queue, content);
    }
    Ok(publication(routing_key, content)?.exchange(exchange).only_to(queue))
}

fn publication(routing_key: &str, content: Content) -> Result<PublishMessage, Failure> {
    let Content { properties, body } = content;
    let (headers, header_types) = properties.headers.as_ref().map(shown_headers).unwrap_or_default();
    let ttl = properties.expiration.as_deref().map(expiration).transpose()?;
    let mut written = BytesMut::new();
    properties.write(&mut written);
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
    let publication = PublishMessage::of(message, routing_key);
    Ok(match ttl {
        Some(ttl) => publication.ttl(ttl),
        None => publication,
    })
}

/// Empty if it is none, or no UTF-8.
fn text(bytes: &Option<Bytes>) -> String {
    bytes.as_deref().and_then(|bytes| std::str::from_utf8(bytes).ok()).unwrap_or_default().to_owned()
}

/// Their texts, and the types of those that are none. Of two with one name the first one counts.
fn shown_headers(headers: &Table) -> (BTreeMap<String, String>, BTreeMap<String, i32>) {
    let (mut texts, mut types, mut bytes) = (BTreeMap::new(), BTreeMap::new(), 0);
    for entry in headers.entries().take(HEADERS_MAX) {
        let Some(name) = std::str::from_utf8(&entry.name).ok().filter(|name| !name.is_empty()) else { continue };
        let Some((kind, text)) = header_of(&entry) else { continue };
        if bytes + name.len() + text.len() > HEADERS_BYTES_MAX || texts.contains_key(name) {
            continue;
        }
        bytes += name.len() + text.len();
        texts.insert(name.to_owned(), text);
        if kind != HeaderType::Text {
            types.insert(name.to_owned(), kind.into());
        }
    }
    (texts, types)
}

/// Milliseconds, in digits.
fn expiration(text: &[u8]) -> Result<Duration, Failure> {
    let text = String::from_utf8_lossy(text);
    let digits = text.strip_prefix('+').unwrap_or(&text);
    let is_number = !digits.is_empty() && digits.bytes().all(|byte| byte.is_ascii_digit());
    match digits.parse::<u64>() {
        Ok(0) if is_number => Ok(AT_ONCE),
        Ok(ms) if is_number && ms <= LONGEST_MS.cast_unsigned() => Ok(Duration::from_millis(ms)),
        _ => {
            let reason = format!("invalid expiration '{text}': must be milliseconds in digits, 0 to {LONGEST_MS}");
            Err(Failure::new(Code::PreconditionFailed, reason))
        }
    }
}

/// For how long the message is to be held back: as the plugin for delayed messages reads it. None is not at all.
pub fn delay_ms(headers: &Table) -> Option<i64> {
    let delay_ms = match headers.get(DELAY)? {
        Value::Integer(delay_ms) => delay_ms,
        Value::Float(delay_ms) => delay_ms as i64,
        Value::Text(delay_ms) => std::str::from_utf8(&delay_ms).ok()?.parse().ok()?,
        _ => return None,
    };
    (1..=LONGEST_MS).contains(&delay_ms).then_some(delay_ms)
}

/// The header that says so.
pub const DELAY: &str = "x-delay";

/// True if a name can be that of a queue or an exchange: others lead nowhere.
pub fn is_name(name: &str) -> bool {
    !name.is_empty() && name.len() <= NAME_BYTES_MAX && !name.chars().any(char::is_control)
}

/// The same content, with another address for replies.
pub fn with_reply_to(content: Content, reply_to: String) -> Content {
    let properties = Properties { reply_to: Some(reply_to.into()), ..content.properties };
    Content { properties, ..content }
}

#[cfg(test)]
mod tests {
    use super::*;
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
    fn what_the_api_has_a_word_for_is_said_there_too() {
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
    fn an_expiration_is_a_number_in_digits() {
        let ms = |text: &str| expiration(text.as_bytes()).ok().map(|ttl| ttl.as_millis());
        assert_eq!(["0", "1", "+5", "007", "315360000000"].map(ms), [100, 1, 5, 7, 315_360_000_000].map(Some));
        assert!(
            ["", "abc", "-1", "3000.5", " 5", "5 ", "1e3", "315360000001"].into_iter().all(|text| ms(text).is_none())
        );
    }

    #[test]
    fn a_delay_is_a_number_of_any_type_above_0() {
        let of = |write: fn(&mut TableWriter)| delay_ms(&headers(write).headers.unwrap());
        assert_eq!(of(|table| table.integer(DELAY, 500)), Some(500));
        assert_eq!(of(|table| table.text(DELAY, "500")), Some(500));
        assert_eq!(of(|table| table.integer(DELAY, -500)), None);
        assert_eq!(of(|table| table.flag(DELAY, true)), None);
        assert_eq!(of(|_| {}), None);
    }

    #[test]
    fn further_keys_are_lists_of_texts_and_the_secret_ones_are_taken_out() {
        let of = |properties| further_keys(Content { properties, body: Bytes::new() });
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
    fn nobody_publishes_in_the_name_of_another() {
        let by = |user: &'static str| of(Properties { user_id: Some(user.into()), ..Properties::default() });
        assert!(by("ada").is_ok() && by("bob").unwrap_err().contains("'bob'") && by("").is_err());
    }
}
