//! Conversion between field table values and Dwell's typed headers.
//!
//! If a RabbitMQ headers exchange treats two values as equal, they convert to the same Dwell header. The conversion
//! therefore ignores integer and float widths, and treats byte arrays as strings.

use std::collections::BTreeMap;

use base64::Engine as _;
use base64::prelude::BASE64_STANDARD;
use bytes::Bytes;
use dwell_client::HeaderType;

use crate::codec::{Entry, Value};
use crate::error::Failure;

/// The maximum size, including the name, of an array-valued or table-valued AMQP header that is copied to a Dwell
/// header. Larger values are not useful for routing, and copying them would store the data twice.
pub const COMPOUND_BYTES_MAX: usize = 1024;
/// The dead-letter reasons that RabbitMQ names differently, as (Dwell, RabbitMQ) pairs.
const REASONS: [(&str, &str); 2] = [("exhausted", "delivery_limit"), ("overflow", "maxlen")];

/// Converts a table entry to a header type and value. Returns `None` for an oversized array or table.
pub fn entry_to_header(entry: &Entry) -> Option<(HeaderType, String)> {
    let is_compound = matches!(entry.value, Value::List(_) | Value::Table(_));
    (!is_compound || entry.bytes() <= COMPOUND_BYTES_MAX).then(|| typed_text(&entry.value))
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

    fn of(value: &Value) -> Option<(HeaderType, String)> {
        let mut table = TableWriter::default();
        table.value("h", value);
        entry_to_header(&table.finish().entries().next().unwrap())
    }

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
            let (kind, text) = of(&value).unwrap();
            assert_eq!(to_field_value(kind, &text), value);
        }
        assert_eq!(to_field_value(HeaderType::Integer, "five"), Value::Text("five".into()));
    }

    #[test]
    fn header_equality_depends_on_the_type() {
        assert_eq!(of(&Value::Bytes("5".into())), of(&Value::Text("5".into())));
        assert_ne!(of(&Value::Integer(5)), of(&Value::Text("5".into())));
        assert_ne!(of(&Value::Integer(5)), of(&Value::Float(5.0)));
    }

    #[test]
    fn lists_and_tables_are_json_unless_they_are_large() {
        let mut table = TableWriter::default();
        table.texts("b", ["x"]);
        table.integer("a", 1);
        let list = Value::List(vec![Value::Table(table.finish()), Value::Nothing]);
        assert_eq!(of(&list), Some((HeaderType::List, r#"[{"a":1,"b":["x"]},null]"#.to_owned())));
        assert_eq!(of(&Value::List(vec![Value::Nothing; COMPOUND_BYTES_MAX])), None);
    }
}
