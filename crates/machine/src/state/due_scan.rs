//! Reads the scheduled messages of several queues and priorities in due order.

use std::collections::BTreeMap;

use super::queue::Queue;
use crate::command::Filter;
use crate::record::min_nonzero;
use crate::store::{Position, RowKey, StoreRead, StoreResult, Table, Value, key, malformed};

/// Reads up to `limit` scheduled messages within the filter's due times, and returns their tickets under [`key::due`].
///
/// `from` is such a key, or its successor, and its queue ID is ignored. Of two rows at the same position, that of the
/// earlier queue is returned.
pub fn scan_due<'a>(
    store: &impl StoreRead,
    queues: impl IntoIterator<Item = &'a Queue>,
    filter: &Filter,
    from: &[u8],
    limit: usize,
) -> StoreResult<Vec<(RowKey, Value)>> {
    let lanes: Vec<(&Queue, u8)> =
        queues.into_iter().flat_map(|queue| queue.due.priorities().map(move |priority| (queue, priority))).collect();
    let chunk = limit.div_ceil(lanes.len().max(1));
    let [first, until] = [filter.due_from_ms, min_nonzero(filter.due_before_ms, u64::MAX)]
        .map(|due_at_ms| Position { due_at_ms, sequence: 0 });
    let read = |fronts: &mut BTreeMap<_, _>, lane: usize, from: Position| -> StoreResult<()> {
        let (queue, priority) = lanes[lane];
        for ((row_key, value), number) in queue.due.scan(store, priority, from, until, chunk)?.into_iter().zip(1..) {
            let position = key::parse_position(&row_key).ok_or_else(|| malformed(Table::Due, &row_key))?;
            fronts.insert((position, lane), (value, number == chunk));
        }
        Ok(())
    };
    let mut fronts = BTreeMap::new();
    let mut rows = Vec::new();
    let mut last = None;
    for lane in 0..lanes.len() {
        read(&mut fronts, lane, first.max(parse_cursor(from).unwrap_or(Position::MIN)))?;
    }
    while rows.len() < limit
        && let Some(((position, lane), (value, ends_chunk))) = fronts.pop_first()
    {
        if last.replace(position) != Some(position) {
            rows.push((key::due(lanes[lane].0.id, position)[..].into(), value));
        }
        if ends_chunk && rows.len() < limit {
            read(&mut fronts, lane, position.successor())?;
        }
    }
    Ok(rows)
}

fn parse_cursor(from: &[u8]) -> Option<Position> {
    let (row_key, suffix) = from.split_first_chunk::<24>()?;
    key::parse_position(row_key).map(|position| if suffix.is_empty() { position } else { position.successor() })
}
