//! Reads committed entries for the archive, including those that Raft has purged but that are still on disk.

use std::io;

use bytes::Bytes;
use dwell_machine::Batch;
use dwell_storage::log::LogEntry;
use openraft::EntryPayload;

use crate::group::Group;
use crate::raft::codec::{decode_entry, decode_log_id};
use crate::raft::handle::with_state;
use crate::types::LogId;

/// Consecutive committed entries.
pub struct CommittedEntries {
    /// The encoded entries. There is at least one.
    pub entries: Vec<Bytes>,
    /// The ID of the last entry.
    pub last: LogId,
    /// The timestamp of the last entry that has one, or 0.
    pub time_ms: u64,
}

/// Returns a cluster time, and an applied index that includes every write confirmed before that time. Returns `None`
/// unless a majority confirms that this replica is the leader.
pub async fn confirmed(group: &Group) -> Option<(u64, u64)> {
    let time_ms = group.clock.is_initialized().then(|| group.clock.now_ms())?;
    Some((time_ms, group.reads().confirmed_index().await.ok()?))
}

/// Reads about `bytes_max` of the entries after index `after`, up to the applied index `through`. Returns `None` if
/// this replica lacks the first of them. Works on a stopped replica too.
pub async fn read(group: &Group, after: u64, through: u64, bytes_max: usize) -> io::Result<Option<CommittedEntries>> {
    // A log that a snapshot is about to replace can hold entries that were never committed.
    if group.recovery().gate().is_recovering() || group.logs().extent(group.group_id)?.last < Some(through) {
        return Ok(None);
    }
    // Reporting corruption would discard the node's log. The scrubber repairs applied entries at a lower cost.
    let entries = group.logs().read_unreported(group.group_id, after + 1..through + 1, bytes_max).await?;
    let last = match (entries.first(), entries.last()) {
        (Some(first), Some(last)) if first.index() == after + 1 => decode_entry(last.payload().clone())?.log_id,
        _ => return Ok(None),
    };
    let entries: Vec<Bytes> = entries.into_iter().map(LogEntry::into_payload).collect();
    Ok(Some(CommittedEntries { time_ms: last_time_ms(&entries)?, entries, last }))
}

fn last_time_ms(entries: &[Bytes]) -> io::Result<u64> {
    for entry in entries.iter().rev() {
        if let EntryPayload::Normal(proposal) = decode_entry(entry.clone())?.payload {
            return Ok(Batch::decode(proposal.batch().clone()).map_err(io::Error::other)?.0.at_ms);
        }
    }
    Ok(0)
}

/// Returns whether the applied entries are known to belong to another history than the committed entry `entry`.
pub async fn contradicts(group: &Group, entry: LogId) -> io::Result<bool> {
    if let Ok(contradicts) = with_state(group.raft(), move |state| state.contradicts(entry)).await {
        return Ok(contradicts);
    }
    // The replica has stopped, so only its log is left.
    if group.progress().last_applied().is_none_or(|applied| applied.index < entry.index) {
        return Ok(false);
    }
    let mut stored = group.logs().read_unreported(group.group_id, entry.index..entry.index + 1, 1).await?;
    Ok(match (stored.pop(), group.logs().extent(group.group_id)?.purged) {
        (Some(stored), _) => decode_entry(stored.into_payload())?.log_id != entry,
        (None, Some((index, purged))) => index == entry.index && decode_log_id(purged)? != entry,
        (None, None) => false,
    })
}
