//! Encodes the values of the type system.

use bytes::{BufMut as _, BytesMut};

/// Appends values to a buffer, and counts them for the list or map that contains them.
///
/// Sizes must be below 4 GiB, which the limit on the size of a message ensures.
#[derive(Debug)]
pub struct Encoder<'a> {
    into: &'a mut BytesMut,
    count: u32,
}

#[allow(missing_docs, reason = "each method appends a value of the AMQP type that it is named for")]
impl<'a> Encoder<'a> {
    pub fn new(into: &'a mut BytesMut) -> Encoder<'a> {
        Encoder { into, count: 0 }
    }

    pub fn null(&mut self) -> &mut Self {
        self.put(0x40, &[])
    }

    pub fn boolean(&mut self, value: bool) -> &mut Self {
        self.put(if value { 0x41 } else { 0x42 }, &[])
    }

    pub fn ubyte(&mut self, value: u8) -> &mut Self {
        self.put(0x50, &[value])
    }

    pub fn ushort(&mut self, value: u16) -> &mut Self {
        self.put(0x60, &value.to_be_bytes())
    }

    pub fn uint(&mut self, value: u32) -> &mut Self {
        match u8::try_from(value) {
            Ok(small) => self.put(0x52, &[small]),
            Err(_) => self.put(0x70, &value.to_be_bytes()),
        }
    }

    pub fn ulong(&mut self, value: u64) -> &mut Self {
        self.put(0x80, &value.to_be_bytes())
    }

    pub fn int(&mut self, value: i32) -> &mut Self {
        self.put(0x71, &value.to_be_bytes())
    }

    pub fn long(&mut self, value: i64) -> &mut Self {
        self.put(0x81, &value.to_be_bytes())
    }

    pub fn double(&mut self, value: f64) -> &mut Self {
        self.put(0x82, &value.to_be_bytes())
    }

    pub fn timestamp(&mut self, at_ms: i64) -> &mut Self {
        self.put(0x83, &at_ms.to_be_bytes())
    }

    pub fn binary(&mut self, value: &[u8]) -> &mut Self {
        self.put_sized(0xa0, value)
    }

    pub fn string(&mut self, value: &str) -> &mut Self {
        self.put_sized(0xa1, value.as_bytes())
    }

    pub fn symbol(&mut self, value: &str) -> &mut Self {
        self.put_sized(0xa3, value.as_bytes())
    }

    /// Appends a value with `write`, or a null.
    pub fn optional<T>(&mut self, value: Option<T>, write: impl FnOnce(&mut Self, T) -> &mut Self) -> &mut Self {
        match value {
            Some(value) => write(self, value),
            None => self.null(),
        }
    }

    /// Appends `count` values that are already encoded.
    pub fn encoded(&mut self, count: u32, encoded: &[u8]) -> &mut Self {
        self.count += count;
        self.into.put_slice(encoded);
        self
    }

    /// Appends the descriptor of the next value. `code` must be one of AMQP's own.
    pub fn descriptor(&mut self, code: u64) -> &mut Self {
        debug_assert!(code <= 0xff);
        self.into.put_slice(&[0x00, 0x53, code as u8]);
        self
    }

    pub fn list(&mut self, items: impl FnOnce(&mut Encoder<'_>)) -> &mut Self {
        self.into.put_u8(0xd0);
        self.put_counted(items)
    }

    /// Appends a map, whose keys and values `entries` appends in turn.
    pub fn map(&mut self, entries: impl FnOnce(&mut Encoder<'_>)) -> &mut Self {
        self.into.put_u8(0xd1);
        self.put_counted(entries)
    }

    /// Appends an array of symbols.
    pub fn symbols(&mut self, symbols: &[&str]) -> &mut Self {
        self.put_texts(0xb3, symbols)
    }

    /// Appends an array of strings.
    pub fn strings(&mut self, strings: &[&str]) -> &mut Self {
        self.put_texts(0xb1, strings)
    }

    /// Appends an array with a map for each of `items`.
    pub fn maps<T>(&mut self, items: &[T], entries: impl Fn(&mut Encoder<'_>, &T)) -> &mut Self {
        self.into.put_u8(0xf0);
        self.put_counted(|array| {
            array.into.put_u8(0xd1);
            for item in items {
                array.put_counted(|map| entries(map, item));
            }
        })
    }

    fn put(&mut self, constructor: u8, data: &[u8]) -> &mut Self {
        self.into.put_u8(constructor);
        self.encoded(1, data)
    }

    /// Appends a value of variable width. `constructor` is that of its short form.
    fn put_sized(&mut self, constructor: u8, data: &[u8]) -> &mut Self {
        match u8::try_from(data.len()) {
            Ok(size) => self.into.put_slice(&[constructor, size]),
            Err(_) => {
                self.into.put_u8(constructor | 0x10);
                self.into.put_u32(data.len() as u32);
            }
        }
        self.encoded(1, data)
    }

    fn put_texts(&mut self, constructor: u8, texts: &[&str]) -> &mut Self {
        self.into.put_u8(0xf0);
        self.put_counted(|array| {
            array.into.put_u8(constructor);
            for text in texts {
                array.into.put_u32(text.len() as u32);
                array.encoded(1, text.as_bytes());
            }
        })
    }

    /// Appends the size and the count of `items`, and then the items.
    fn put_counted(&mut self, items: impl FnOnce(&mut Encoder<'_>)) -> &mut Self {
        let start = self.into.len();
        self.into.put_u64(0);
        let mut inner = Encoder::new(self.into);
        items(&mut inner);

        let count = inner.count;
        let size = (self.into.len() - start - 4) as u32;
        self.into[start..start + 4].copy_from_slice(&size.to_be_bytes());
        self.into[start + 4..start + 8].copy_from_slice(&count.to_be_bytes());
        self.count += 1;
        self
    }
}
