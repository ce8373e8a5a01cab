//! The JSON form of a message. Its fields are named as in the HTTP API.

use std::collections::BTreeMap;
use std::io::{self, Write};

use base64::Engine as _;
use base64::prelude::BASE64_STANDARD;
use bytes::Bytes;
use dwell_proto::enums::ApiEnum;
use dwell_proto::v1;
use dwell_proto::v1::timing::Visible;
use serde::{Deserialize, Deserializer, Serialize};
use serde_json::value::RawValue;

/// The reason that a line is not a message.
#[derive(Debug, thiserror::Error)]
#[error("{0}")]
pub struct LineError(pub(crate) String);

#[derive(Serialize, Deserialize)]
#[serde(rename_all = "lowercase")]
enum Encoding {
    Text,
    Base64,
}

/// Defines a struct whose fields can be missing or `null`, and are written only if they are set.
macro_rules! optional_fields {
    (struct $name:ident { $($(#[$option:meta])* $field:ident: $kind:ty,)* }) => {
        #[derive(Serialize, Deserialize)]
        #[serde(deny_unknown_fields)]
        struct $name {
            $(#[serde(default, skip_serializing_if = "Option::is_none")] $(#[$option])* $field: Option<$kind>,)*
        }
    };
}

optional_fields! {
    struct Line {
        id: String,
        due_at: String,
        delay: String,
        body: String,
        encoding: Encoding,
        #[serde(deserialize_with = "raw_json")]
        json: Box<RawValue>,
        content_type: String,
        headers: BTreeMap<String, String>,
        header_types: BTreeMap<String, String>,
        properties: String,
        correlation_id: String,
        reply_to: String,
        priority: u32,
        group: String,
        ttl: String,
        ttl_from: String,
        zero_ttl: bool,
        expires_at: String,
        was_received: bool,
        dedupe_id: String,
        unique: bool,
        on_conflict: String,
        exchange: String,
        routing_key: String,
        additional_routing_keys: Vec<String>,
    }
}

/// Reads a body, for which `null` is a value like any other.
fn raw_json<'de, D: Deserializer<'de>>(json: D) -> Result<Option<Box<RawValue>>, D::Error> {
    Box::<RawValue>::deserialize(json).map(Some)
}

/// Parses a line without surrounding whitespace. The server checks the limits of the values.
pub fn parse(text: &[u8]) -> Result<v1::PublishMessage, LineError> {
    // Serde would also accept an array of the fields.
    if !text.starts_with(b"{") {
        return Err(LineError("expected a JSON object".to_owned()));
    }
    let line: Line = serde_json::from_slice(text).map_err(|error| {
        // The parser sees one line at a time, so its line number would mislead.
        LineError(error.to_string().replace(" at line 1 column ", " at column "))
    })?;
    let timing = timing(&line)?;
    let (body, default_type) = match (line.json, line.body, line.encoding) {
        (None, body, Some(Encoding::Base64)) => (decode("body", body)?, ""),
        (None, body, _) => (Bytes::from(body.unwrap_or_default()), ""),
        (Some(json), None, None) => (Bytes::from(json.get().to_owned()), "application/json"),
        _ => return Err(LineError("`json` cannot be combined with `body` or `encoding`".to_owned())),
    };
    let mut header_types = BTreeMap::new();
    for (header, name) in line.header_types.unwrap_or_default() {
        header_types.insert(header, i32::from(choice::<v1::HeaderType>("header_types", &name)?));
    }
    let action = line.on_conflict.map(|name| choice::<v1::ConflictAction>("on_conflict", &name)).transpose()?;
    Ok(v1::PublishMessage {
        message: Some(v1::Message {
            body,
            headers: line.headers.unwrap_or_default(),
            header_types,
            content_type: line.content_type.unwrap_or_else(|| default_type.to_owned()),
            correlation_id: line.correlation_id.unwrap_or_default(),
            reply_to: line.reply_to.unwrap_or_default(),
            message_id: line.id.unwrap_or_default(),
            priority: line.priority.unwrap_or_default(),
            properties: decode("properties", line.properties)?,
        }),
        timing: Some(timing),
        exchange: line.exchange.unwrap_or_default(),
        routing_key: line.routing_key.unwrap_or_default(),
        additional_routing_keys: line.additional_routing_keys.unwrap_or_default(),
        group: line.group.unwrap_or_default(),
        dedupe_id: line.dedupe_id.unwrap_or_default(),
        unique: line.unique.unwrap_or_default(),
        on_conflict: action.map(|action| v1::OnConflict { action: action.into(), max_wait_ms: 0 }),
        ..Default::default()
    })
}

fn timing(line: &Line) -> Result<v1::Timing, LineError> {
    let visible = match (&line.delay, &line.due_at) {
        (None, None) => None,
        (Some(delay), None) => Some(Visible::DelayMs(duration_ms("delay", delay)?)),
        (None, Some(at)) => Some(Visible::DueAtMs(time_ms("due_at", at)?)),
        (Some(_), Some(_)) => return Err(LineError("set either `delay` or `due_at`, not both".to_owned())),
    };
    Ok(v1::Timing {
        visible,
        ttl_ms: line.ttl.as_deref().map(|ttl| duration_ms("ttl", ttl)).transpose()?,
        ttl_from_ms: line.ttl_from.as_deref().map(|at| time_ms("ttl_from", at)).transpose()?,
        zero_ttl: line.zero_ttl.unwrap_or_default(),
        expires_at_ms: line.expires_at.as_deref().map(|at| time_ms("expires_at", at)).transpose()?,
        was_received: line.was_received.unwrap_or_default(),
        ..Default::default()
    })
}

/// Parses a time, rounding up so that no message is due early.
fn time_ms(field: &str, text: &str) -> Result<i64, LineError> {
    let expected = "must be an RFC 3339 time with an offset, such as 2030-01-31T09:00:00Z";
    let time: jiff::Timestamp = text.parse().map_err(|_| invalid(field, expected, text))?;
    Ok(time.as_millisecond() + i64::from(time.subsec_nanosecond() % 1_000_000 > 0))
}

fn duration_ms(field: &str, text: &str) -> Result<i64, LineError> {
    let duration = dwell_proto::duration::parse(text).map_err(|error| invalid(field, error, text))?;
    Ok(i64::try_from(duration.as_nanos().div_ceil(1_000_000)).unwrap_or(i64::MAX))
}

fn choice<E: ApiEnum>(field: &str, name: &str) -> Result<E, LineError> {
    E::from_public_name(name).ok_or_else(|| invalid(field, format!("must be one of {}", E::public_names()), name))
}

fn decode(field: &str, text: Option<String>) -> Result<Bytes, LineError> {
    let Some(text) = text else { return Ok(Bytes::new()) };
    BASE64_STANDARD
        .decode(text)
        .map(Bytes::from)
        .map_err(|error| LineError(format!("`{field}` must be Base64: {error}")))
}

fn invalid(field: &str, problem: impl std::fmt::Display, got: &str) -> LineError {
    LineError(format!("`{field}` {problem} (got `{got:.64}`)"))
}

/// Writes a message as one line, with the given due time.
pub fn write(output: &mut impl Write, publish: v1::PublishMessage, due_at_ms: i64) -> io::Result<()> {
    let message = publish.message.unwrap_or_default();
    let timing = publish.timing.unwrap_or_default();
    let (body, encoding) = match String::from_utf8(message.body.into()) {
        Ok(text) => (text, None),
        Err(binary) => (BASE64_STANDARD.encode(binary.as_bytes()), Some(Encoding::Base64)),
    };
    let header_types = message.header_types.into_iter();
    let header_types = header_types.filter_map(|(header, kind)| Some((header, name_of::<v1::HeaderType>(kind)?)));
    let exchange = present(publish.exchange);
    let line = Line {
        id: present(message.message_id),
        due_at: Some(format_time(due_at_ms)),
        delay: None,
        body: Some(body),
        encoding,
        json: None,
        content_type: present(message.content_type),
        headers: present(message.headers),
        header_types: present(header_types.collect()),
        properties: present(BASE64_STANDARD.encode(message.properties)),
        correlation_id: present(message.correlation_id),
        reply_to: present(message.reply_to),
        priority: present(message.priority),
        group: present(publish.group),
        ttl: timing.ttl_ms.map(|ttl_ms| format!("{ttl_ms}ms")),
        ttl_from: timing.ttl_from_ms.map(format_time),
        zero_ttl: present(timing.zero_ttl),
        expires_at: timing.expires_at_ms.map(format_time),
        was_received: present(timing.was_received),
        dedupe_id: present(publish.dedupe_id),
        unique: present(publish.unique),
        on_conflict: publish.on_conflict.and_then(|rule| name_of::<v1::ConflictAction>(rule.action)),
        // Without an exchange, the keys are only the names of queues.
        routing_key: present(publish.routing_key).filter(|_| exchange.is_some()),
        additional_routing_keys: present(publish.additional_routing_keys).filter(|_| exchange.is_some()),
        exchange,
    };
    serde_json::to_writer(&mut *output, &line)?;
    output.write_all(b"\n")
}

fn present<T: Default + PartialEq>(value: T) -> Option<T> {
    (value != T::default()).then_some(value)
}

fn name_of<E: ApiEnum>(number: i32) -> Option<String> {
    E::try_from(number).ok()?.public_name().map(str::to_owned)
}

fn format_time(at_ms: i64) -> String {
    format!("{:.3}", jiff::Timestamp::from_millisecond(at_ms).unwrap_or(jiff::Timestamp::MAX))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_json_body_is_stored_as_written() {
        let message = parse(br#"{"json": {"n": 1.10}, "id": null}"#).unwrap().message.unwrap();
        assert_eq!(message.body, r#"{"n": 1.10}"#);
        assert_eq!(message.content_type, "application/json");
        assert_eq!(parse(br#"{"json":null}"#).unwrap().message.unwrap().body, "null");
    }

    /// Exported files outlive the release that wrote them, so this line must not change.
    #[test]
    fn an_exported_line_keeps_its_format() {
        let line = concat!(
            r#"{"id":"a","due_at":"2027-01-15T08:00:00.000Z","body":"/w==","encoding":"base64","#,
            r#""content_type":"image/png","headers":{"n":"1"},"header_types":{"n":"integer"},"properties":"AQI=","#,
            r#""correlation_id":"c","reply_to":"r","priority":2,"group":"g","ttl":"1500ms","zero_ttl":true,"#,
            r#""expires_at":"2027-01-16T08:00:00.000Z","dedupe_id":"d","unique":true,"on_conflict":"replace_body","#,
            r#""exchange":"e","routing_key":"k","additional_routing_keys":["l"]}"#,
        );
        let mut written = Vec::new();
        write(&mut written, parse(line.as_bytes()).unwrap(), 1_800_000_000_000).unwrap();
        assert_eq!(String::from_utf8(written).unwrap(), format!("{line}\n"));
    }

    #[test]
    fn a_line_says_that_a_handler_received_the_job() {
        let line = r#"{"due_at":"2027-01-15T08:00:00.000Z","body":"a","was_received":true}"#;
        let publish = parse(line.as_bytes()).unwrap();
        assert!(publish.timing.as_ref().unwrap().was_received);
        let mut written = Vec::new();
        write(&mut written, publish, 1_800_000_000_000).unwrap();
        assert_eq!(String::from_utf8(written).unwrap(), format!("{line}\n"));
    }

    #[test]
    fn an_ambiguous_line_is_rejected_with_its_cause() {
        for (text, cause) in [
            ("[]", "JSON object"),
            (r#"{"body":"cut"#, "at column 12"),
            (r#"{"due":"2030-01-31T09:00:00Z"}"#, "unknown field `due`"),
            (r#"{"due_at":"2030-01-31T09:00:00"}"#, "with an offset"),
            (r#"{"due_at":"2030-01-31T09:00:00Z","delay":"1s"}"#, "not both"),
            (r#"{"body":"a","json":1}"#, "cannot be combined"),
            (r#"{"body":"?","encoding":"base64"}"#, "Base64"),
        ] {
            let error = parse(text.as_bytes()).unwrap_err().to_string();
            assert!(error.contains(cause), "{text}: {error}");
        }
    }
}
