//! The queues that a held message must not be routed to, because their copies were recalled, rescheduled or expired.

use super::meta::Meta;
use super::queues::Queues;
use crate::record::ExclusionsRecord;
use crate::store::{ReadExt, Store, StoreRead, StoreResult, Table, WriteExt, key};

/// Returns the IDs of the queues that are excluded from a message.
pub fn read(store: &impl StoreRead, meta: &Meta, holding: u64, sequence: u64) -> StoreResult<Vec<u64>> {
    if meta.row().exclusions == 0 {
        return Ok(Vec::new());
    }
    let row: Option<ExclusionsRecord> = store.get_record(Table::Exclusions, &key::message(holding, sequence))?;
    Ok(row.unwrap_or_default().queues)
}

/// Returns whether any message in a holding queue has exclusions.
pub fn any(store: &impl StoreRead, meta: &Meta, holding: u64) -> StoreResult<bool> {
    Ok(meta.row().exclusions > 0
        && !store.scan(Table::Exclusions, &key::id(holding), &key::id(holding + 1), 1)?.is_empty())
}

/// Excludes one or more queues from a message.
pub fn add(
    store: &mut impl Store,
    meta: &mut Meta,
    queues: &Queues,
    holding: u64,
    sequence: u64,
    excluded: impl IntoIterator<Item = u64>,
) -> StoreResult<()> {
    let mut row = ExclusionsRecord { queues: read(store, meta, holding, sequence)? };
    meta.adjust_exclusions(row.queues.is_empty().into());
    row.queues.retain(|id| queues.live(*id).is_some());
    row.queues.extend(excluded);
    store.put_record(Table::Exclusions, &key::message(holding, sequence), &row);
    Ok(())
}

/// Deletes a message's exclusions, if it has any.
pub fn erase(store: &mut impl Store, meta: &mut Meta, holding: u64, sequence: u64) -> StoreResult<()> {
    if meta.row().exclusions > 0 && store.delete_if_present(Table::Exclusions, &key::message(holding, sequence))? {
        meta.adjust_exclusions(-1);
    }
    Ok(())
}
