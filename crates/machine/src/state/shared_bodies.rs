//! Reference-counted message bodies. When a message is routed to several queues, its body is stored only once. A body
//! ID of 0 means that the body is not shared.

use bytes::Bytes;

use super::meta::Meta;
use crate::record::{BodyRecord, CountRecord};
use crate::store::{ReadExt, Store, StoreRead, StoreResult, Table, WriteExt, corrupt, key};

/// Stores a message body with an initial reference count, and returns the body's ID. The next message sequence number
/// is used as the ID.
pub fn insert(store: &mut impl Store, meta: &Meta, body: Bytes, references: usize) -> u64 {
    let id = meta.next_sequence();
    store.put_record(Table::Bodies, &key::id(id), &BodyRecord { body });
    write_count(store, id, references as u64);
    id
}

/// Increases the reference count of a shared message body.
pub fn retain(store: &mut impl Store, id: u64, references: usize) -> StoreResult<()> {
    if id != 0 && references > 0 {
        write_count(store, id, read_count(store, id)? + references as u64);
    }
    Ok(())
}

/// Decrements the reference count of a shared message body, and deletes the body when the count reaches 0.
pub fn release(store: &mut impl Store, id: u64) -> StoreResult<()> {
    if id == 0 {
        return Ok(());
    }
    match read_count(store, id)? {
        0 | 1 => {
            store.delete(Table::BodyShares, &key::id(id));
            store.delete(Table::Bodies, &key::id(id));
        }
        count => write_count(store, id, count - 1),
    }
    Ok(())
}

fn read_count(store: &impl StoreRead, id: u64) -> StoreResult<u64> {
    let row: Option<CountRecord> = store.get_record(Table::BodyShares, &key::id(id))?;
    Ok(row.ok_or_else(|| corrupt(Table::BodyShares, format!("shared body {id} has no reference count")))?.count)
}

fn write_count(store: &mut impl Store, id: u64, count: u64) {
    store.put_record(Table::BodyShares, &key::id(id), &CountRecord { count });
}
