//! Conversion between field table values and Dwell's typed headers.
//!
//! If a RabbitMQ headers exchange treats two values as equal, they convert to the same Dwell header. The conversion
//! therefore ignores integer and float widths, and treats byte arrays as strings.

use std::collections::BTreeMap;

use base64::Engine as _;
use base64::prelude::BASE64_STANDARD;
use bytes::Bytes;
use dwell_client::HeaderType;
use siphasher::sip128::SipHasher13;

use crate::codec::Value;
use crate::error::Failure;

/// The maximum size, as JSON, of an array or table that is copied to a Dwell header. A copy stores the data twice.
const COMPOUND_BYTES_MAX: usize = 1024;
/// The maximum size of any other value that is copied. Spring and MassTransit republish a failed message with two
/// headers that can be large, the exception's message and its stack trace. Both must fit beside the other headers.
const SCALAR_BYTES_MAX: usize = 24 * 1024;
/// The dead-letter reasons that RabbitMQ names differently, as (Dwell, RabbitMQ) pairs.
const REASONS: [(&str, &str); 2] = [("exhausted", "delivery_limit"), ("overflow", "maxlen")];

/// Converts a value to a header type and value. A large value is replaced by its digest. Messages, bindings and filters
/// must all use this conversion, so that equal values match regardless of their size. Digests are stored, so they must
/// not change between Dwell versions.
pub fn to_header(value: &Value) -> (HeaderType, String) {
    let (kind, text) = typed_text(value);
    let bytes_max = match kind {
        HeaderType::List | HeaderType::Table => COMPOUND_BYTES_MAX,
        _ => SCALAR_BYTES_MAX,
    };
    if text.len() <= bytes_max {
        return (kind, text);
    }
    let digest = SipHasher13::new_with_keys(kind as u64, 0).hash(text.as_bytes());
    (HeaderType::Text, format!("digest:{:032x}", digest.as_u128()))
}

/// Converts a value of any size to a header type and value.
pub fn typed_text(value: &Value) -> (HeaderType, String) {
    match value {
        Value::Bool(value) => (HeaderType::Boolean, value.to_string()),
        Value::Integer(value) => (HeaderType::Integer, value.to_string()),
        Value::Float(value) => (HeaderType::Float, value.to_string()),
        Value::Decimal(digits, places) => {
            (HeaderType::Decimal, (f64::from(*digits) / 10_f64.powi((*places).into())).to_string())
        }
        Value::Timestamp(seconds) => (HeaderType::Timestamp, seconds.to_string()),
        Value::Text(bytes) | Value::Bytes(bytes) => match std::str::from_utf8(bytes) {
            Ok(text) => (HeaderType::Text, text.to_owned()),
            Err(_) => (HeaderType::Bytes, BASE64_STANDARD.encode(bytes)),
        },
        Value::List(_) => (HeaderType::List, json(value).to_string()),
        Value::Table(_) => (HeaderType::Table, json(value).to_string()),
        Value::Nothing => (HeaderType::Void, String::new()),
    }
}

fn json(value: &Value) -> serde_json::Value {
    match value {
        Value::Bool(value) => (*value).into(),
        Value::Integer(value) => (*value).into(),
        Value::Float(value) => (*value).into(),
        Value::List(items) => items.iter().map(json).collect(),
        Value::Table(table) => {
            let named =
                table.entries().map(|entry| (String::from_utf8_lossy(&entry.name).into_owned(), json(&entry.value)));
            named.collect::<BTreeMap<_, _>>().into_iter().collect()
        }
        Value::Nothing => serde_json::Value::Null,
        other => typed_text(other).1.into(),
    }
}

/// Converts a Dwell header to an AMQP field value. Decimals, arrays and tables are returned as strings. If `text`
/// cannot be parsed as `kind`, it is also returned as a string.
pub fn to_field_value(kind: HeaderType, text: &str) -> Value {
    let typed = match kind {
        HeaderType::Integer => text.parse().ok().map(Value::Integer),
        HeaderType::Float => text.parse().ok().map(Value::Float),
        HeaderType::Boolean => text.parse().ok().map(Value::Bool),
        HeaderType::Timestamp => text.parse().ok().map(Value::Timestamp),
        HeaderType::Bytes => BASE64_STANDARD.decode(text).ok().map(|bytes| Value::Bytes(bytes.into())),
        HeaderType::Void => Some(Value::Nothing),
        HeaderType::Unspecified | HeaderType::Text | HeaderType::Decimal | HeaderType::List | HeaderType::Table => None,
    };
    typed.unwrap_or_else(|| Value::Text(Bytes::copy_from_slice(text.as_bytes())))
}

/// Returns RabbitMQ's name for a dead-letter reason.
pub fn rabbitmq_reason(value: &str) -> &str {
    REASONS.into_iter().find(|(ours, _)| *ours == value).map_or(value, |(_, theirs)| theirs)
}

/// Converts a RabbitMQ dead-letter reason to its Dwell equivalent. Header bindings need this conversion, because
/// messages are stored with Dwell's reason names.
pub fn stored_reason(value: &str) -> &str {
    REASONS.into_iter().find(|(_, theirs)| *theirs == value).map_or(value, |(ours, _)| ours)
}

/// Returns the error for an invalid header of a published message.
pub fn invalid_header(name: &str, problem: &str) -> Failure {
    Failure::precondition(format!("invalid header '{name}': {problem}"))
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::codec::TableWriter;

    #[test]
    fn scalar_values_round_trip() {
        let values = [
            Value::Bool(true),
            Value::Integer(-5),
            Value::Float(1.5),
            Value::Timestamp(7),
            Value::Text("tea".into()),
            Value::Bytes(Bytes::from_static(&[0xff, 0])),
            Value::Nothing,
        ];
        for value in values {
            let (kind, text) = to_header(&value);
            assert_eq!(to_field_value(kind, &text), value);
        }
        assert_eq!(to_field_value(HeaderType::Integer, "five"), Value::Text("five".into()));
    }

    #[test]
    fn header_equality_depends_on_the_type() {
        assert_eq!(to_header(&Value::Bytes("5".into())), to_header(&Value::Text("5".into())));
        assert_ne!(to_header(&Value::Integer(5)), to_header(&Value::Text("5".into())));
        assert_ne!(to_header(&Value::Integer(5)), to_header(&Value::Float(5.0)));
    }

    #[test]
    fn lists_and_tables_are_json() {
        let mut table = TableWriter::default();
        table.texts("b", ["x"]);
        table.integer("a", 1);
        let list = Value::List(vec![Value::Table(table.finish()), Value::Nothing]);
        assert_eq!(to_header(&list), (HeaderType::List, r#"[{"a":1,"b":["x"]},null]"#.to_owned()));
    }
}
