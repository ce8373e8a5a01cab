//! Conversion between the values of AMQP 1.0 and those of a 0-9-1 field table.

use bytes::Bytes;
use dwell_amqp::codec::{Entry, Table, TableWriter, Value as Field};
use dwell_amqp::common::typed_text;

use crate::codec::encoder::Encoder;
use crate::codec::value::{Decoded, Items, Malformed, Value};
use crate::error::Error;

/// The maximum nesting depth of a converted value. It bounds the stack, and is within the depth that tables allow.
const DEPTH_MAX: usize = 16;
/// The maximum length of a name in a table.
pub const NAME_BYTES_MAX: usize = 255;

/// Converts a value. A timestamp is cut to seconds, and descriptors are dropped.
pub fn to_field(value: Value<'_>) -> Decoded<Field> {
    convert(value, 0)
}

/// Converts a map. Entries whose keys are not names are dropped.
pub fn to_table(map: Items<'_>) -> Decoded<Table> {
    convert_map(map, 0)
}

/// Formats a UUID in its usual, hyphenated form.
fn uuid_text(uuid: [u8; 16]) -> String {
    [&uuid[..4], &uuid[4..6], &uuid[6..8], &uuid[8..10], &uuid[10..]].map(hex::encode).join("-")
}

fn convert(value: Value<'_>, depth: usize) -> Decoded<Field> {
    if depth == DEPTH_MAX {
        return Err(Malformed("a value is nested more than 16 levels deep"));
    }

    Ok(match value {
        Value::Null => Field::Nothing,
        Value::Bool(flag) => Field::Bool(flag),
        Value::Unsigned(number) => {
            // A float would make neighboring numbers equal.
            i64::try_from(number).map_or_else(|_| Field::Text(number.to_string().into()), Field::Integer)
        }
        Value::Int(number) => Field::Integer(number.into()),
        Value::Long(number) => Field::Integer(number),
        Value::Float(number) => Field::Float(number),
        Value::Char(character) => Field::Text(character.to_string().into()),
        Value::Timestamp(at_ms) => Field::Timestamp(u64::try_from(at_ms / 1000).unwrap_or(0)),
        Value::Uuid(uuid) => Field::Text(uuid_text(uuid).into()),
        Value::Binary(bytes) => Field::Bytes(Bytes::copy_from_slice(bytes)),
        Value::String(text) | Value::Symbol(text) => Field::Text(Bytes::copy_from_slice(text.as_bytes())),
        Value::List(items) | Value::Array(items) => {
            Field::List(items.values().map(|item| convert(item?, depth + 1)).collect::<Decoded<_>>()?)
        }
        Value::Map(map) => Field::Table(convert_map(map, depth + 1)?),
        Value::Described(described) => convert(described.value()?, depth + 1)?,
    })
}

fn convert_map(map: Items<'_>, depth: usize) -> Decoded<Table> {
    let mut table = TableWriter::default();
    for entry in map.entries() {
        let (key, value) = entry?;
        if let Some(name) = key.as_text().filter(|name| name.len() <= NAME_BYTES_MAX) {
            table.value(name, &convert(value, depth)?);
        }
    }
    Ok(table.finish())
}

/// Appends the value of an entry. A narrow integer stays one, because Java does not convert a `Long` to an `Integer`.
pub fn write_entry(encoder: &mut Encoder<'_>, entry: &Entry) {
    match entry.int32() {
        Some(number) => _ = encoder.int(number),
        None => write_field(encoder, &entry.value),
    }
}

/// Appends a value of any type.
pub fn write_field(encoder: &mut Encoder<'_>, field: &Field) {
    match field {
        Field::Nothing => encoder.null(),
        Field::Bool(flag) => encoder.boolean(*flag),
        Field::Integer(number) => encoder.long(*number),
        Field::Float(number) => encoder.double(*number),
        Field::Decimal(..) => encoder.string(&typed_text(field).1),
        Field::Timestamp(seconds) => encoder.timestamp(i64::try_from(seconds.saturating_mul(1000)).unwrap_or(i64::MAX)),
        Field::Text(bytes) if let Ok(text) = std::str::from_utf8(bytes) => encoder.string(text),
        Field::Text(bytes) | Field::Bytes(bytes) => encoder.binary(bytes),
        Field::List(items) => encoder.list(|list| items.iter().for_each(|item| write_field(list, item))),
        Field::Table(table) => encoder.map(|map| {
            for entry in table.entries() {
                write_entry(map.string(&String::from_utf8_lossy(&entry.name)), &entry);
            }
        }),
    };
}

/// Appends an application property, which must have a simple type. A table or an array is written as JSON.
pub fn write_simple_entry(encoder: &mut Encoder<'_>, entry: &Entry) {
    match &entry.value {
        compound @ (Field::List(_) | Field::Table(_)) => _ = encoder.string(&typed_text(compound).1),
        _ => write_entry(encoder, entry),
    }
}

/// Converts an ID to the text by which the message can be recalled.
pub fn id(name: &str, id: Value<'_>) -> Result<Option<Bytes>, Error> {
    match id {
        Value::Null => return Ok(None),
        Value::String(text) | Value::Symbol(text) => short(name, text.as_bytes()),
        Value::Binary(bytes) if std::str::from_utf8(bytes).is_ok() => short(name, bytes),
        Value::Binary(bytes) => short(name, hex::encode(bytes).as_bytes()),
        Value::Unsigned(number) => Ok(number.to_string().into()),
        Value::Int(number) => Ok(number.to_string().into()),
        Value::Long(number) => Ok(number.to_string().into()),
        Value::Uuid(uuid) => Ok(uuid_text(uuid).into()),
        _ => Err(Error::invalid(format!("the property `{name}` must be a string, an integer, a UUID or a binary"))),
    }
    .map(Some)
}

/// Copies a property, unless it is too long for 0-9-1.
pub fn short(name: &str, bytes: &[u8]) -> Result<Bytes, Error> {
    if bytes.len() > NAME_BYTES_MAX {
        let reason = format!("the property `{name}` must be at most {NAME_BYTES_MAX} bytes (got {})", bytes.len());
        return Err(Error::invalid(reason));
    }
    Ok(Bytes::copy_from_slice(bytes))
}
