//! Field tables: ordered lists of names and typed values.
//!
//! A table is stored in its wire encoding. It is validated once on receipt and decoded on demand, because most tables
//! are only forwarded.

use std::fmt;

use bytes::{BufMut, Bytes, BytesMut};

use super::reader::{Malformed, Reader};

/// The maximum nesting depth of tables and arrays. The limit bounds the decoder's stack usage.
const DEPTH_MAX: usize = 32;

/// A validated field table in its wire encoding.
#[derive(Clone, Default, PartialEq, Eq)]
pub struct Table(Bytes);

/// A name-value pair in a field table.
#[derive(Debug, Clone)]
pub struct Entry {
    /// The field name, up to 255 bytes long.
    pub name: Bytes,
    /// The decoded field value.
    pub value: Value,
    raw: Bytes,
}

/// A value in an AMQP field table. Integers of all widths share one variant, because RabbitMQ ignores the width when
/// comparing integers.
#[derive(Debug, Clone, PartialEq)]
pub enum Value {
    /// A boolean (type tag `t`).
    Bool(bool),
    /// An integer (type tags `b`, `B`, `s`, `u`, `I`, `i`, `l` and `L`).
    Integer(i64),
    /// A floating-point number (type tags `f` and `d`).
    Float(f64),
    /// A decimal number (type tag `D`), represented by an unscaled value and the number of decimal places.
    Decimal(i32, u8),
    /// A long string, usually UTF-8 (type tag `S`).
    Text(Bytes),
    /// A byte array (type tag `x`).
    Bytes(Bytes),
    /// A timestamp in seconds since the Unix epoch (type tag `T`).
    Timestamp(u64),
    /// A nested table (type tag `F`).
    Table(Table),
    /// An array (type tag `A`).
    List(Vec<Value>),
    /// A void value (type tag `V`).
    Nothing,
}

impl Table {
    pub(super) fn read(reader: &mut Reader) -> Result<Table, Malformed> {
        Table::read_at(reader, 0)
    }

    /// Parses a table that has no length prefix, as in an AMQPLAIN response.
    pub fn parse(bytes: Bytes) -> Result<Table, Malformed> {
        let mut entries = Reader::new(bytes.clone());
        check_entries(&mut entries, 0)?;
        Ok(Table(bytes))
    }

    fn read_at(reader: &mut Reader, depth: usize) -> Result<Table, Malformed> {
        let bytes = reader.long_bytes()?;
        check_entries(&mut Reader::new(bytes.clone()), depth)?;
        Ok(Table(bytes))
    }

    /// Returns true if the table has no entries.
    pub fn is_empty(&self) -> bool {
        self.0.is_empty()
    }

    /// Returns the encoded size of the entries.
    pub fn bytes(&self) -> usize {
        self.0.len()
    }

    /// Iterates over the entries in wire order.
    pub fn entries(&self) -> impl Iterator<Item = Entry> + use<> {
        let mut reader = Reader::new(self.0.clone());
        // The table is already validated, so an error can only mean the end of the input.
        std::iter::from_fn(move || Entry::read(&mut reader, 0).ok())
    }

    /// Returns the value of the first entry with this name.
    pub fn get(&self, name: &str) -> Option<Value> {
        self.values(name).next()
    }

    /// Returns the values of all entries with this name. No other entry is decoded.
    pub fn values(&self, name: &str) -> impl Iterator<Item = Value> {
        let named = encoded_entries(&self.0).filter(move |entry| entry.name == name.as_bytes());
        named.filter_map(|entry| Value::read(&mut Reader::new(self.0.slice_ref(entry.value)), 0).ok())
    }

    /// Returns a copy that ends with the entries of `added`, and has no other entries with their names.
    pub fn merged_with(&self, added: &TableWriter) -> Table {
        let mut merged = Vec::with_capacity(self.0.len() + added.0.len());
        for entry in encoded_entries(&self.0) {
            if encoded_entries(&added.0).all(|new| new.name != entry.name) {
                merged.extend_from_slice(entry.raw);
            }
        }
        merged.extend_from_slice(&added.0);
        Table(merged.into())
    }

    pub(super) fn write(&self, into: &mut BytesMut) {
        put_long_bytes(into, &self.0);
    }
}

/// The wire encoding of an entry, and its parts.
struct EncodedEntry<'a> {
    raw: &'a [u8],
    name: &'a [u8],
    /// The value, with its type tag.
    value: &'a [u8],
}

/// Splits a valid table into its entries without decoding their values.
fn encoded_entries(mut rest: &[u8]) -> impl Iterator<Item = EncodedEntry<'_>> {
    std::iter::from_fn(move || {
        let (name_bytes, following) = rest.split_first()?;
        let (name, following) = following.split_at_checked((*name_bytes).into())?;
        let value = following.get(..value_bytes(following)?)?;
        let raw = rest.split_off(..1 + name.len() + value.len())?;
        Some(EncodedEntry { raw, name, value })
    })
}

/// Returns the size of the valid value at the start of `encoded`, including its type tag.
fn value_bytes(encoded: &[u8]) -> Option<usize> {
    let (tag, data) = encoded.split_first()?;
    let data_bytes = match tag {
        b'V' => 0,
        b't' | b'b' | b'B' => 1,
        b's' | b'u' => 2,
        b'I' | b'i' | b'f' => 4,
        b'D' => 5,
        b'l' | b'L' | b'd' | b'T' => 8,
        b'S' | b'x' | b'F' | b'A' => 4 + u32::from_be_bytes(*data.first_chunk()?) as usize,
        _ => return None,
    };
    Some(1 + data_bytes)
}

fn check_entries(entries: &mut Reader, depth: usize) -> Result<(), Malformed> {
    while !entries.is_empty() {
        Entry::read(entries, depth)?;
    }
    Ok(())
}

impl Entry {
    /// Returns the encoded size of the entry in bytes.
    pub fn bytes(&self) -> usize {
        self.raw.len()
    }

    /// Returns the value if it is an integer whose type fits in 32 signed bits.
    pub fn int32(&self) -> Option<i32> {
        let Value::Integer(number) = self.value else { return None };
        let tag = self.raw.get(1 + self.name.len())?;
        i32::try_from(number).ok().filter(|_| b"bBsuI".contains(tag))
    }

    fn read(reader: &mut Reader, depth: usize) -> Result<Entry, Malformed> {
        let before = reader.rest().clone();
        let name = reader.short_bytes()?;
        let value = Value::read(reader, depth)?;
        let raw = before.slice(..before.len() - reader.rest().len());
        Ok(Entry { name, value, raw })
    }
}

impl Value {
    fn read(reader: &mut Reader, depth: usize) -> Result<Value, Malformed> {
        if depth == DEPTH_MAX {
            return Err(Malformed("field tables and arrays are nested too deeply"));
        }
        Ok(match reader.octet()? {
            b't' => Value::Bool(reader.octet()? != 0),
            b'b' => Value::Integer(reader.octet()?.cast_signed().into()),
            b'B' => Value::Integer(reader.octet()?.into()),
            b's' => Value::Integer(reader.short()?.cast_signed().into()),
            b'u' => Value::Integer(reader.short()?.into()),
            b'I' => Value::Integer(reader.long()?.cast_signed().into()),
            b'i' => Value::Integer(reader.long()?.into()),
            b'l' | b'L' => Value::Integer(reader.long_long()?.cast_signed()),
            b'f' => Value::Float(f32::from_bits(reader.long()?).into()),
            b'd' => Value::Float(f64::from_bits(reader.long_long()?)),
            b'D' => {
                let places = reader.octet()?;
                Value::Decimal(reader.long()?.cast_signed(), places)
            }
            b'S' => Value::Text(reader.long_bytes()?),
            b'x' => Value::Bytes(reader.long_bytes()?),
            b'T' => Value::Timestamp(reader.long_long()?),
            b'F' => Value::Table(Table::read_at(reader, depth + 1)?),
            b'A' => {
                let mut items = Reader::new(reader.long_bytes()?);
                let mut list = Vec::new();
                while !items.is_empty() {
                    list.push(Value::read(&mut items, depth + 1)?);
                }
                Value::List(list)
            }
            b'V' => Value::Nothing,
            _ => return Err(Malformed("field table contains a value of unknown type")),
        })
    }

    /// Returns the value if it is a valid UTF-8 string.
    pub fn as_text(&self) -> Option<String> {
        let Value::Text(text) = self else { return None };
        Some(std::str::from_utf8(text).ok()?.to_owned())
    }

    fn write(&self, into: &mut BytesMut) {
        match self {
            Value::Bool(value) => into.put_slice(&[b't', (*value).into()]),
            Value::Integer(value) => put_tagged(into, b'l', &value.to_be_bytes()),
            Value::Float(value) => put_tagged(into, b'd', &value.to_be_bytes()),
            Value::Decimal(digits, places) => {
                into.put_slice(&[b'D', *places]);
                into.put_i32(*digits);
            }
            Value::Timestamp(seconds) => put_tagged(into, b'T', &seconds.to_be_bytes()),
            Value::Text(text) => put_sized(into, b'S', text),
            Value::Bytes(bytes) => put_sized(into, b'x', bytes),
            Value::Table(table) => put_sized(into, b'F', &table.0),
            Value::List(items) => {
                let mut list = BytesMut::new();
                items.iter().for_each(|item| item.write(&mut list));
                put_sized(into, b'A', &list);
            }
            Value::Nothing => into.put_u8(b'V'),
        }
    }

    /// Returns the name that RabbitMQ's error messages use for the value's type.
    pub fn type_name(&self) -> &'static str {
        match self {
            Value::Bool(_) => "bool",
            Value::Integer(_) => "signedint",
            Value::Float(_) => "double",
            Value::Decimal(..) => "decimal",
            Value::Text(_) => "longstr",
            Value::Bytes(_) => "binary",
            Value::Timestamp(_) => "timestamp",
            Value::Table(_) => "table",
            Value::List(_) => "array",
            Value::Nothing => "void",
        }
    }
}

impl fmt::Debug for Table {
    fn fmt(&self, formatter: &mut fmt::Formatter<'_>) -> fmt::Result {
        formatter.debug_map().entries(self.entries().map(|entry| (entry.name, entry.value))).finish()
    }
}

/// A builder for a field table.
#[derive(Debug, Default)]
pub struct TableWriter(BytesMut);

impl TableWriter {
    /// Returns true if no entry has been appended.
    pub fn is_empty(&self) -> bool {
        self.0.is_empty()
    }

    /// Appends an entry from another table, preserving its encoding.
    pub fn entry(&mut self, entry: &Entry) {
        self.0.put_slice(&entry.raw);
    }

    /// Appends a value of any type. Integers and floats are encoded with 64 bits (type tags `l` and `d`).
    pub fn value(&mut self, name: &str, value: &Value) {
        // Allocate once for the name, its length, the type tag and any number.
        self.0.reserve(name.len() + 2 + size_of::<u64>());
        put_short_bytes(&mut self.0, name.as_bytes());
        value.write(&mut self.0);
    }

    /// Appends a string.
    pub fn text(&mut self, name: &str, value: &str) {
        put_short_bytes(&mut self.0, name.as_bytes());
        put_sized(&mut self.0, b'S', value.as_bytes());
    }

    /// Appends a boolean.
    pub fn flag(&mut self, name: &str, value: bool) {
        self.value(name, &Value::Bool(value));
    }

    /// Appends a 64-bit integer.
    pub fn integer(&mut self, name: &str, value: i64) {
        self.value(name, &Value::Integer(value));
    }

    /// Appends a 32-bit integer.
    pub fn int32(&mut self, name: &str, value: i32) {
        put_short_bytes(&mut self.0, name.as_bytes());
        put_tagged(&mut self.0, b'I', &value.to_be_bytes());
    }

    /// Appends a nested table.
    pub fn table(&mut self, name: &str, table: TableWriter) {
        self.value(name, &Value::Table(table.finish()));
    }

    /// Appends an array of strings.
    pub fn texts<'a>(&mut self, name: &str, texts: impl IntoIterator<Item = &'a str>) {
        let texts = texts.into_iter().map(|text| Value::Text(Bytes::copy_from_slice(text.as_bytes())));
        self.value(name, &Value::List(texts.collect()));
    }

    /// Returns the finished table.
    pub fn finish(self) -> Table {
        Table(self.0.freeze())
    }
}

fn put_tagged(into: &mut BytesMut, tag: u8, bytes: &[u8]) {
    into.put_u8(tag);
    into.put_slice(bytes);
}

fn put_sized(into: &mut BytesMut, tag: u8, bytes: &[u8]) {
    into.put_u8(tag);
    put_long_bytes(into, bytes);
}

/// Writes a short string, truncating it to 255 bytes.
pub(super) fn put_short_bytes(into: &mut BytesMut, bytes: &[u8]) {
    let bytes = bytes.get(..u8::MAX.into()).unwrap_or(bytes);
    into.put_u8(bytes.len() as u8);
    into.put_slice(bytes);
}

pub(super) fn put_long_bytes(into: &mut BytesMut, bytes: &[u8]) {
    // The length always fits in a `u32`, because the gateway never holds a value as large as 4 GiB.
    into.put_u32(u32::try_from(bytes.len()).unwrap_or(u32::MAX));
    into.put_slice(bytes);
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn tables_round_trip_in_order() {
        let mut inner = TableWriter::default();
        inner.flag("yes", true);
        let mut writer = TableWriter::default();
        writer.text("b", "text");
        writer.integer("a", -7);
        writer.value("at", &Value::Timestamp(9));
        writer.value("none", &Value::Nothing);
        writer.table("inner", inner);
        writer.texts("keys", ["x", "y"]);
        let table = writer.finish();
        let names: Vec<Bytes> = table.entries().map(|entry| entry.name).collect();
        assert_eq!(names, ["b", "a", "at", "none", "inner", "keys"]);
        assert_eq!(table.get("a"), Some(Value::Integer(-7)));
        assert_eq!(table.get("keys"), Some(Value::List(vec![Value::Text("x".into()), Value::Text("y".into())])));
        let Some(Value::Table(inner)) = table.get("inner") else { panic!("{table:?}") };
        assert_eq!(inner.get("yes"), Some(Value::Bool(true)));

        let mut copied = TableWriter::default();
        table.entries().filter(|entry| entry.name != "a").for_each(|entry| copied.entry(&entry));
        let copied = copied.finish();
        assert_eq!((copied.get("a"), copied.get("at")), (None, Some(Value::Timestamp(9))));
    }

    #[test]
    fn lookups_and_merges_skip_values_of_every_type() {
        let mut types = 0;
        for tag in 0..=u8::MAX {
            // The length of a sized value is 2, and its content is also a valid table and a valid array.
            let data: &[u8] = if tag == b'A' { b"\0\0\0\x02VV\0\0" } else { b"\0\0\0\x02\0V\0\0" };
            let mut reader = Reader::new([&[tag][..], data].concat().into());
            let Ok(value) = Value::read(&mut reader, 0) else { continue };
            let data = &data[..data.len() - reader.rest().len()];
            let table = Table::parse([&b"\x01a"[..], &[tag], data, b"\x01bb\x01\x01bb\x02"].concat().into()).unwrap();
            assert_eq!(table.get("a"), Some(value.clone()));
            assert!(table.values("b").eq([1, 2].map(Value::Integer)));

            let mut added = TableWriter::default();
            added.integer("b", 3);
            assert!(table.merged_with(&added).entries().map(|entry| entry.value).eq([value, Value::Integer(3)]));
            types += 1;
        }
        assert_eq!(types, 18);
    }

    #[test]
    fn integers_of_all_widths_are_one_type() {
        let read = |bytes: &'static [u8]| Value::read(&mut Reader::new(Bytes::from_static(bytes)), 0).unwrap();
        let all: [&[u8]; 5] = [
            b"b\xff",
            b"s\xff\xff",
            b"I\xff\xff\xff\xff",
            b"l\xff\xff\xff\xff\xff\xff\xff\xff",
            b"L\xff\xff\xff\xff\xff\xff\xff\xff",
        ];
        assert!(all.into_iter().all(|bytes| read(bytes) == Value::Integer(-1)));
        assert_eq!((read(b"B\xff"), read(b"u\xff\xff")), (Value::Integer(255), Value::Integer(65535)));
    }

    #[test]
    fn deeply_nested_tables_are_rejected() {
        let nested = |depth: usize| {
            let wrap = |inner: TableWriter, _| {
                let mut outer = TableWriter::default();
                outer.table("t", inner);
                outer
            };
            (0..depth).fold(TableWriter::default(), wrap).finish().0
        };
        assert!(Table::parse(nested(DEPTH_MAX)).is_ok());
        assert!(Table::parse(nested(DEPTH_MAX + 1)).is_err());
    }
}
