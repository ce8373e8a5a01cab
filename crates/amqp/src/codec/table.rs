//! Field tables: names and values of many types, in an order.
//!
//! A table stays as it came. It is looked through once, so that it can be trusted, and read when somebody asks: most are only
//! passed on.

use std::fmt;

use bytes::{BufMut, Bytes, BytesMut};

use super::{Malformed, Reader};

/// How deep tables and lists may stand in each other. Reading them takes as much of the stack.
const DEPTH_MAX: usize = 32;

/// Names and values, as they came.
#[derive(Clone, Default, PartialEq, Eq)]
pub struct Table(Bytes);

/// A name and a value of a table.
#[derive(Debug, Clone)]
pub struct Entry {
    /// At most 255 bytes.
    pub name: Bytes,
    /// Its value.
    pub value: Value,
    raw: Bytes,
}

/// A value. Integers of all widths are one type, as RabbitMQ compares them.
#[derive(Debug, Clone, PartialEq)]
pub enum Value {
    /// `t`.
    Bool(bool),
    /// `b`, `B`, `s`, `u`, `I`, `i`, `l` and `L`.
    Integer(i64),
    /// `f` and `d`.
    Float(f64),
    /// `D`: the digits without the point, and how many of them stand behind it.
    Decimal(i32, u8),
    /// `S`: most often UTF-8.
    Text(Bytes),
    /// `x`.
    Bytes(Bytes),
    /// `T`: seconds since the Unix epoch.
    Timestamp(u64),
    /// `F`.
    Table(Table),
    /// `A`.
    List(Vec<Value>),
    /// `V`.
    Nothing,
}

impl Table {
    pub(super) fn read(reader: &mut Reader) -> Result<Table, Malformed> {
        Table::read_at(reader, 0)
    }

    /// A table body without its length, as AMQPLAIN sends it.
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

    /// True if it has no entries.
    pub fn is_empty(&self) -> bool {
        self.0.is_empty()
    }

    /// In their order.
    pub fn entries(&self) -> impl Iterator<Item = Entry> + use<> {
        let mut reader = Reader::new(self.0.clone());
        // It was looked through when it came: nothing is malformed.
        std::iter::from_fn(move || Entry::read(&mut reader, 0).ok())
    }

    /// The first value of this name.
    pub fn get(&self, name: &str) -> Option<Value> {
        self.entries().find(|entry| entry.name == name).map(|entry| entry.value)
    }

    pub(super) fn write(&self, into: &mut BytesMut) {
        put_long_bytes(into, &self.0);
    }
}

fn check_entries(entries: &mut Reader, depth: usize) -> Result<(), Malformed> {
    while !entries.is_empty() {
        Entry::read(entries, depth)?;
    }
    Ok(())
}

impl Entry {
    /// What it takes in its table, in bytes.
    pub fn bytes(&self) -> usize {
        self.raw.len()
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
            return Err(Malformed("tables stand too deep in each other"));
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
            _ => return Err(Malformed("a table has a value of a type that there is not")),
        })
    }

    /// A text of UTF-8. None of anything else.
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

    /// Its type, by the name that RabbitMQ's messages give it.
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

/// Makes a table.
#[derive(Debug, Default)]
pub struct TableWriter(BytesMut);

impl TableWriter {
    /// An entry of another table, as it came.
    pub fn entry(&mut self, entry: &Entry) {
        self.0.put_slice(&entry.raw);
    }

    /// A value of any type. Integers have 64 bits, `l`, and so have floats, `d`.
    pub fn value(&mut self, name: &str, value: &Value) {
        put_short_bytes(&mut self.0, name.as_bytes());
        value.write(&mut self.0);
    }

    /// A text.
    pub fn text(&mut self, name: &str, value: &str) {
        put_short_bytes(&mut self.0, name.as_bytes());
        put_sized(&mut self.0, b'S', value.as_bytes());
    }

    /// A truth value.
    pub fn flag(&mut self, name: &str, value: bool) {
        self.value(name, &Value::Bool(value));
    }

    /// An integer.
    pub fn integer(&mut self, name: &str, value: i64) {
        self.value(name, &Value::Integer(value));
    }

    /// A table.
    pub fn table(&mut self, name: &str, table: TableWriter) {
        self.value(name, &Value::Table(table.finish()));
    }

    /// A list of tables.
    pub fn tables(&mut self, name: &str, tables: impl IntoIterator<Item = TableWriter>) {
        self.value(name, &Value::List(tables.into_iter().map(|table| Value::Table(table.finish())).collect()));
    }

    /// A list of texts.
    pub fn texts<'a>(&mut self, name: &str, texts: impl IntoIterator<Item = &'a str>) {
        let texts = texts.into_iter().map(|text| Value::Text(Bytes::copy_from_slice(text.as_bytes())));
        self.value(name, &Value::List(texts.collect()));
    }

    /// What was written.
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

/// What is longer than 255 bytes is cut.
pub(super) fn put_short_bytes(into: &mut BytesMut, bytes: &[u8]) {
    let bytes = bytes.get(..u8::MAX.into()).unwrap_or(bytes);
    into.put_u8(bytes.len() as u8);
    into.put_slice(bytes);
}

pub(super) fn put_long_bytes(into: &mut BytesMut, bytes: &[u8]) {
    // Nothing that long is ever held.
    into.put_u32(u32::try_from(bytes.len()).unwrap_or(u32::MAX));
    into.put_slice(bytes);
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn what_is_written_is_read_in_its_order() {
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
    fn tables_that_stand_too_deep_in_each_other_are_refused() {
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
