//! Values as they are stored: protobuf with a version byte in front.

mod message;
mod namespace;
mod queue;
mod session;
mod time;
mod topology;
mod user;
mod zones;

use bytes::{BufMut, Bytes, BytesMut};
use prost::Message;

pub use message::*;
pub use namespace::*;
pub use queue::*;
pub(crate) use session::*;
pub(crate) use time::*;
pub use topology::*;
pub use user::*;
pub use zones::*;

use crate::store::{StoreError, Table};
use crate::value::Value;

/// Version of the value encodings; the first byte of every value.
const VERSION: u8 = 1;

/// The length of an encoded value.
pub(crate) fn encoded_len(record: &impl Message) -> usize {
    1 + record.encoded_len()
}

/// Encodes a value.
pub(crate) fn encode(record: &impl Message) -> Bytes {
    let mut buffer = BytesMut::with_capacity(encoded_len(record));
    buffer.put_u8(VERSION);
    record.encode_raw(&mut buffer);
    buffer.freeze()
}

/// Reads a value of `table`; byte fields are slices of what is on disk.
pub(crate) fn decode<R: Message + Default + Clone + 'static>(table: Table, value: Value) -> Result<R, StoreError> {
    if let Some(record) = value.record::<R>() {
        return Ok(record.clone());
    }
    let mut bytes = value.encode();
    match bytes.first() {
        Some(&VERSION) => {
            R::decode(bytes.split_off(1)).map_err(|error| StoreError::Corrupt { table, reason: error.to_string() })
        }
        Some(version) => Err(StoreError::Corrupt {
            table,
            reason: format!("format version {version}, this node reads up to {VERSION}"),
        }),
        None => Err(StoreError::Corrupt { table, reason: "empty value".into() }),
    }
}
