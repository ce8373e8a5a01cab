//! Values in the state store. A value holds either encoded bytes or a record that is encoded on demand.

use std::any::Any;
use std::fmt::Debug;
use std::sync::Arc;

use bytes::{Buf as _, Bytes};
use prost::Message;

use super::error::{StoreResult, corrupt};
use super::table::Table;
use crate::record::{
    CountPageRecord, EndingsRecord, GroupRecord, LeaseRecord, LeaseRun, MemberRecord, MessageRecord, PlaceRecord,
    QueueRecord, RECORD_VERSION, Ticket, TurnRecord, encode,
};

/// A value in the state store.
///
/// A record is encoded only when it is written to disk. Most messages are deleted before the store flushes them, so
/// they are never encoded or decoded.
#[derive(Debug, Clone)]
pub struct Value(Form);

#[derive(Debug, Clone)]
enum Form {
    Encoded(Bytes),
    Record(Arc<dyn Record>),
}

/// A type-erased record that is encoded on demand.
trait Record: Any + Debug + Send + Sync {
    fn encode(&self) -> Bytes;
    fn size(&self) -> usize;
}

/// A type of record that is updated frequently, and is therefore not encoded until it is written to disk.
pub(crate) trait LazilyEncoded: Message + Debug + 'static {
    /// Returns the approximate size of the record's heap allocations.
    fn heap_bytes(&self) -> usize {
        0
    }
}

impl<R: LazilyEncoded> Record for R {
    fn encode(&self) -> Bytes {
        encode(self)
    }

    fn size(&self) -> usize {
        size_of::<R>() + self.heap_bytes()
    }
}

impl Record for LeaseRun {
    fn encode(&self) -> Bytes {
        encode(&self.record())
    }

    fn size(&self) -> usize {
        size_of::<LeaseRun>() + self.capacity() * size_of::<LeaseRecord>()
    }
}

impl LazilyEncoded for Ticket {}

impl LazilyEncoded for PlaceRecord {}

impl LazilyEncoded for MemberRecord {}

impl LazilyEncoded for TurnRecord {}

impl LazilyEncoded for GroupRecord {
    fn heap_bytes(&self) -> usize {
        size_of_val(&self.lanes[..])
    }
}

impl LazilyEncoded for CountPageRecord {
    fn heap_bytes(&self) -> usize {
        self.allocated_bytes()
    }
}

impl LazilyEncoded for EndingsRecord {
    fn heap_bytes(&self) -> usize {
        size_of_val(&self.endings[..])
    }
}

impl LazilyEncoded for QueueRecord {
    fn heap_bytes(&self) -> usize {
        self.name.len()
    }
}

impl LazilyEncoded for MessageRecord {
    fn heap_bytes(&self) -> usize {
        MessageRecord::size(self) + self.publisher.len() + self.recall_pattern.as_ref().map_or(0, String::len)
    }
}

impl Value {
    /// Returns the on-disk encoding of the value.
    pub fn encode(&self) -> Bytes {
        match &self.0 {
            Form::Encoded(bytes) => bytes.clone(),
            Form::Record(record) => record.encode(),
        }
    }

    /// Returns the approximate memory usage in bytes.
    pub fn size(&self) -> usize {
        match &self.0 {
            Form::Encoded(bytes) => bytes.len(),
            Form::Record(record) => record.size(),
        }
    }

    /// Returns the record if the value holds an unencoded `R`.
    pub(crate) fn record<R: 'static>(&self) -> Option<&R> {
        match &self.0 {
            Form::Encoded(_) => None,
            Form::Record(record) => (&**record as &dyn Any).downcast_ref(),
        }
    }

    /// Returns a shared pointer to the record if the value holds an unencoded `R`.
    pub(crate) fn shared_record<R: Send + Sync + 'static>(&self) -> Option<Arc<R>> {
        match &self.0 {
            Form::Encoded(_) => None,
            Form::Record(record) => (Arc::clone(record) as Arc<dyn Any + Send + Sync>).downcast().ok(),
        }
    }
}

impl PartialEq for Value {
    /// Compares values by their on-disk encoding.
    fn eq(&self, other: &Value) -> bool {
        self.encode() == other.encode()
    }
}

impl Eq for Value {}

impl From<Bytes> for Value {
    fn from(bytes: Bytes) -> Value {
        Value(Form::Encoded(bytes))
    }
}

impl From<LeaseRun> for Value {
    fn from(run: LeaseRun) -> Value {
        Value(Form::Record(Arc::new(run)))
    }
}

impl<R: LazilyEncoded> From<Arc<R>> for Value {
    fn from(record: Arc<R>) -> Value {
        Value(Form::Record(record))
    }
}

impl<R: LazilyEncoded> From<R> for Value {
    fn from(record: R) -> Value {
        Arc::new(record).into()
    }
}

/// A record type that can be read from a [`Value`].
pub(crate) trait Decodable: Message + Default + Clone + 'static {}
impl<R: Message + Default + Clone + 'static> Decodable for R {}

/// Decodes a value that was read from `table`. Byte fields reference the stored bytes instead of copying them.
pub(crate) fn decode<R: Decodable>(table: Table, value: Value) -> StoreResult<R> {
    if let Some(record) = value.record::<R>() {
        return Ok(record.clone());
    }
    // Cloning or splitting the bytes would allocate a reference count.
    let mut bytes = if let Form::Encoded(bytes) = value.0 { bytes } else { value.encode() };
    match bytes.try_get_u8().ok() {
        Some(RECORD_VERSION) => R::decode(bytes).map_err(|error| corrupt(table, error)),
        Some(other) => Err(corrupt(table, format!("unsupported format version {other} (expected {RECORD_VERSION})"))),
        None => Err(corrupt(table, "empty value")),
    }
}

#[cfg(test)]
mod tests {

    use super::*;
    use crate::record::LeaseRunRecord;

    #[test]
    fn encoded_and_unencoded_values_decode_to_the_same_record() {
        let ticket = Ticket { priority: 3, bytes: 1024, ..Ticket::default() };
        let put = Value::from(ticket);
        let on_disk = Value::from(put.encode());
        assert_eq!(put, on_disk);
        for value in [put, on_disk] {
            assert_eq!(decode::<Ticket>(Table::Ready, value).unwrap(), ticket);
        }
        let lease = LeaseRecord { ticket, token: 7, ..LeaseRecord::default() };
        let mut run = LeaseRun::default();
        let [ended, _] = [LeaseRecord::default(), lease].map(|it| run.push(it));
        run.end(ended);
        assert_eq!(decode::<LeaseRunRecord>(Table::Leases, run.into()).unwrap().leases, [lease]);
        let message = MessageRecord { routing_key: "key".into(), ..MessageRecord::default() };
        let value = Value::from(Arc::new(message.clone()));
        assert_eq!(decode::<MessageRecord>(Table::Messages, value.encode().into()).unwrap(), message);
        assert_eq!(decode::<MessageRecord>(Table::Messages, value).unwrap(), message);
    }
}
