//! Decodes the values of the type system.

use super::{decimal, descriptor};

/// The error for input that is not valid AMQP 1.0.
#[derive(Debug, Clone, Copy, PartialEq, Eq, thiserror::Error)]
#[error("{0}")]
pub struct Malformed(pub(crate) &'static str);

/// The result of decoding.
pub type Decoded<T> = Result<T, Malformed>;

/// The constructor that precedes a descriptor.
const DESCRIBED: u8 = 0x00;
const TRUNCATED: Malformed = Malformed("a value is longer than its frame or its container");
const WRONG_TYPE: Malformed = Malformed("a field has the wrong type");

/// A value that borrows from its encoding.
#[derive(Debug, Clone, Copy, Default, PartialEq)]
#[allow(missing_docs, reason = "documented in the AMQP specification")]
pub enum Value<'a> {
    #[default]
    Null,
    Bool(bool),
    /// An unsigned integer of any width.
    Unsigned(u64),
    /// A byte, a short or an int.
    Int(i32),
    Long(i64),
    /// A binary or decimal floating-point number.
    Float(f64),
    Char(char),
    /// Milliseconds since the Unix epoch.
    Timestamp(i64),
    Uuid([u8; 16]),
    Binary(&'a [u8]),
    String(&'a str),
    Symbol(&'a str),
    List(Items<'a>),
    /// Alternating keys and values.
    Map(Items<'a>),
    Array(Items<'a>),
    Described(Described<'a>),
}

/// A value with a descriptor. Only its extent has been checked.
#[derive(Debug, Clone, Copy, PartialEq)]
pub struct Described<'a> {
    /// The [code](descriptor) of the descriptor.
    pub descriptor: u64,
    /// The encoded value.
    pub encoded: &'a [u8],
}

/// The items of a list, map or array that have not been read yet.
#[derive(Debug, Clone, Copy, Default, PartialEq)]
pub struct Items<'a> {
    count: u32,
    encoded: &'a [u8],
    /// The constructor that the items of an array share.
    constructor: Option<u8>,
}

impl<'a> Value<'a> {
    /// Decodes the value at the start of `input`, and advances past it.
    ///
    /// # Errors
    ///
    /// Fails if the value is truncated, has an unknown type, or is text that is not UTF-8.
    pub fn read(input: &mut &'a [u8]) -> Decoded<Value<'a>> {
        let constructor = read_byte(input)?;
        if constructor != DESCRIBED {
            return read_primitive(constructor, input);
        }

        let descriptor = read_descriptor(input)?;
        let start = *input;
        read_data(skip_descriptors(input)?, input)?;
        Ok(Value::Described(Described { descriptor, encoded: &start[..start.len() - input.len()] }))
    }

    /// Returns the text of a string or a symbol.
    pub fn as_text(self) -> Option<&'a str> {
        match self {
            Value::String(text) | Value::Symbol(text) => Some(text),
            _ => None,
        }
    }

    /// Returns the entries of a map. A null has none.
    ///
    /// # Errors
    ///
    /// Fails for any other type.
    pub fn map(self) -> Decoded<Items<'a>> {
        match self {
            Value::Map(items) => Ok(items),
            Value::Null => Ok(Items::default()),
            _ => Err(WRONG_TYPE),
        }
    }

    /// Returns whether a field that holds one symbol or an array of them has `symbol`.
    pub fn has_symbol(self, symbol: &str) -> bool {
        match self {
            Value::Array(items) => items.values().any(|item| item.is_ok_and(|item| item.as_text() == Some(symbol))),
            value => value.as_text() == Some(symbol),
        }
    }
}

impl<'a> Described<'a> {
    /// Decodes the described value.
    ///
    /// # Errors
    ///
    /// Fails like [`Value::read`].
    pub fn value(self) -> Decoded<Value<'a>> {
        Value::read(&mut { self.encoded })
    }

    /// Returns the fields of a composite type.
    ///
    /// # Errors
    ///
    /// Fails if the value is not a list.
    pub fn fields(self) -> Decoded<Items<'a>> {
        match self.value()? {
            Value::List(items) => Ok(items),
            _ => Err(WRONG_TYPE),
        }
    }
}

/// Each method that reads a field fails if the field is malformed or has another type, and returns null, `None` or
/// `false` for a field that is omitted.
impl<'a> Items<'a> {
    /// Returns true if no item is left.
    pub fn is_empty(self) -> bool {
        self.count == 0
    }

    /// Reads a field of any type.
    pub fn field(&mut self) -> Decoded<Value<'a>> {
        if self.count == 0 {
            return Ok(Value::Null);
        }

        self.count -= 1;
        let value = match self.constructor {
            // Without this check, a few bytes could stand for billions of items.
            Some(0x40..=0x4f) => Err(Malformed("an array has items without data")),
            Some(constructor) => read_primitive(constructor, &mut self.encoded),
            None => Value::read(&mut self.encoded),
        };
        value.inspect_err(|_| self.count = 0)
    }

    /// Reads a field of a list or map, together with its encoding.
    pub fn encoded_field(&mut self) -> Decoded<(Value<'a>, &'a [u8])> {
        let start = self.encoded;
        let value = self.field()?;
        Ok((value, &start[..start.len() - self.encoded.len()]))
    }

    /// Skips fields.
    pub fn skip(&mut self, count: usize) -> Decoded<()> {
        (0..count).try_for_each(|_| self.field().map(drop))
    }

    /// Reads a boolean.
    pub fn flag(&mut self) -> Decoded<bool> {
        let flag = self.typed(|value| if let Value::Bool(flag) = value { Some(flag) } else { None })?;
        Ok(flag.unwrap_or(false))
    }

    /// Reads an unsigned integer that fits `T`.
    pub fn unsigned<T: TryFrom<u64>>(&mut self) -> Decoded<Option<T>> {
        self.typed(|value| if let Value::Unsigned(number) = value { T::try_from(number).ok() } else { None })
    }

    /// Reads a timestamp.
    pub fn timestamp(&mut self) -> Decoded<Option<i64>> {
        self.typed(|value| if let Value::Timestamp(at_ms) = value { Some(at_ms) } else { None })
    }

    /// Reads a binary.
    pub fn binary(&mut self) -> Decoded<Option<&'a [u8]>> {
        self.typed(|value| if let Value::Binary(bytes) = value { Some(bytes) } else { None })
    }

    /// Reads a string or a symbol.
    pub fn text(&mut self) -> Decoded<Option<&'a str>> {
        self.typed(Value::as_text)
    }

    /// Reads a value with a descriptor.
    pub fn described(&mut self) -> Decoded<Option<Described<'a>>> {
        self.typed(|value| if let Value::Described(described) = value { Some(described) } else { None })
    }

    /// Iterates over the items, up to the first error.
    pub fn values(mut self) -> impl Iterator<Item = Decoded<Value<'a>>> {
        std::iter::from_fn(move || (!self.is_empty()).then(|| self.field()))
    }

    /// Iterates over the keys and values of a map, up to the first error.
    pub fn entries(mut self) -> impl Iterator<Item = Decoded<(Value<'a>, Value<'a>)>> {
        std::iter::from_fn(move || (!self.is_empty()).then(|| Ok((self.field()?, self.field()?))))
    }

    /// Returns the value of a map's first entry with a string or symbol as its key.
    pub fn get(self, name: &str) -> Decoded<Value<'a>> {
        for entry in self.entries() {
            let (key, value) = entry?;
            if key.as_text() == Some(name) {
                return Ok(value);
            }
        }
        Ok(Value::Null)
    }

    fn typed<T>(&mut self, convert: impl FnOnce(Value<'a>) -> Option<T>) -> Decoded<Option<T>> {
        match self.field()? {
            Value::Null => Ok(None),
            value => convert(value).map(Some).ok_or(WRONG_TYPE),
        }
    }
}

fn read_bytes<'a>(input: &mut &'a [u8], length: usize) -> Decoded<&'a [u8]> {
    input.split_off(..length).ok_or(TRUNCATED)
}

fn read_byte(input: &mut &[u8]) -> Decoded<u8> {
    input.split_off_first().copied().ok_or(TRUNCATED)
}

fn unsigned(bytes: &[u8]) -> u64 {
    bytes.iter().fold(0, |number, byte| number << 8 | u64::from(*byte))
}

fn signed(bytes: &[u8]) -> i64 {
    let unused_bits = 64 - 8 * bytes.len();
    (unsigned(bytes) << unused_bits).cast_signed() >> unused_bits
}

/// Returns the width of the size and the count of a value that has them.
fn size_width(constructor: u8) -> usize {
    if constructor & 0x10 == 0 { 1 } else { 4 }
}

/// Reads the bytes that belong to a constructor, whose high nibble gives their width.
fn read_data<'a>(constructor: u8, input: &mut &'a [u8]) -> Decoded<&'a [u8]> {
    let length = match constructor >> 4 {
        0x4 => 0,
        fixed @ 0x5..=0x9 => 1 << (fixed - 5),
        0xa..=0xf => unsigned(read_bytes(input, size_width(constructor))?) as usize,
        _ => return Err(Malformed("a value has an unknown type")),
    };
    read_bytes(input, length)
}

fn read_descriptor(input: &mut &[u8]) -> Decoded<u64> {
    let constructor = read_byte(input)?;
    let data = read_data(constructor, input)?;
    Ok(match constructor {
        0x44 | 0x53 | 0x80 => unsigned(data),
        0xa3 | 0xb3 => descriptor::of_symbol(text(data)?),
        _ => descriptor::UNKNOWN,
    })
}

/// Skips any descriptors, and returns the constructor after them.
fn skip_descriptors(input: &mut &[u8]) -> Decoded<u8> {
    loop {
        match read_byte(input)? {
            DESCRIBED => read_descriptor(input)?,
            constructor => return Ok(constructor),
        };
    }
}

fn text(data: &[u8]) -> Decoded<&str> {
    std::str::from_utf8(data).map_err(|_| Malformed("a string is not UTF-8"))
}

fn read_primitive<'a>(constructor: u8, input: &mut &'a [u8]) -> Decoded<Value<'a>> {
    let data = read_data(constructor, input)?;
    Ok(match constructor {
        0x40 => Value::Null,
        0x41 => Value::Bool(true),
        0x42 | 0x56 => Value::Bool(unsigned(data) != 0),
        0x43 | 0x44 | 0x50 | 0x52 | 0x53 | 0x60 | 0x70 | 0x80 => Value::Unsigned(unsigned(data)),
        0x51 | 0x54 | 0x61 | 0x71 => Value::Int(signed(data) as i32),
        0x55 | 0x81 => Value::Long(signed(data)),
        0x72 => Value::Float(f32::from_bits(unsigned(data) as u32).into()),
        0x82 => Value::Float(f64::from_bits(unsigned(data))),
        0x74 | 0x84 | 0x94 => Value::Float(decimal::to_float(data)),
        0x73 => Value::Char(char::from_u32(unsigned(data) as u32).unwrap_or(char::REPLACEMENT_CHARACTER)),
        0x83 => Value::Timestamp(signed(data)),
        0x98 => Value::Uuid(data.try_into().map_err(|_| TRUNCATED)?),
        0xa0 | 0xb0 => Value::Binary(data),
        0xa1 | 0xb1 => Value::String(text(data)?),
        0xa3 | 0xb3 => Value::Symbol(text(data)?),
        0x45 => Value::List(Items::default()),
        0xc0 | 0xd0 => Value::List(items(constructor, data)?),
        0xc1 | 0xd1 => Value::Map(map(constructor, data)?),
        0xe0 | 0xf0 => Value::Array(array(constructor, data)?),
        _ => return Err(Malformed("a value has an unknown type")),
    })
}

fn items(constructor: u8, mut data: &[u8]) -> Decoded<Items<'_>> {
    let count = unsigned(read_bytes(&mut data, size_width(constructor))?) as u32;
    Ok(Items { count, encoded: data, constructor: None })
}

fn map(constructor: u8, data: &[u8]) -> Decoded<Items<'_>> {
    let items = items(constructor, data)?;
    if items.count % 2 == 1 { Err(Malformed("a map has a key without a value")) } else { Ok(items) }
}

fn array(constructor: u8, data: &[u8]) -> Decoded<Items<'_>> {
    let mut items = items(constructor, data)?;
    if !items.is_empty() {
        items.constructor = Some(skip_descriptors(&mut items.encoded)?);
    }
    Ok(items)
}
