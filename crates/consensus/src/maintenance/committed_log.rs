//! Reads committed entries for the archive.

use std::io;

use bytes::Bytes;
use dwell_machine::{Batch, Stamp};
use openraft::EntryPayload;

use crate::group::Group;
use crate::peer::fetch_entries;
use crate::raft::codec::decode_entry;
use crate::raft::leader_history::LeaderHistory;
use crate::raft::log_hash::{self, HashedLogId};
use crate::runtime::blocking;
use crate::types::LogId;

/// The largest step back in time that is attributed to the clocks of two leaders, and not to a change of cluster time.
const SKEW_MS_MAX: u64 = 1000;
/// The amount of log that a comparison of histories reads at a time.
const COMPARE_BYTES_MAX: usize = 512 << 10;

/// Consecutive committed entries.
pub struct CommittedEntries {
    /// The encoded entries. There is at least one.
    pub entries: Vec<Bytes>,
    /// The ID of the last entry.
    pub last: LogId,
    /// The indexes and timestamps of the first and last entries that have one, and of all if cluster time was set.
    stamps: Vec<(u64, Stamp)>,
}

impl CommittedEntries {
    fn new(entries: Vec<Bytes>, last: LogId) -> io::Result<CommittedEntries> {
        let all = || entries.iter().filter_map(|entry| stamp_of(entry).transpose());
        // Decoding every entry would cost a good part of what applying it did.
        let stamps = match (all().next().transpose()?, all().next_back().transpose()?) {
            (Some(oldest), Some(newest)) if oldest.1.settings == newest.1.settings => vec![oldest, newest],
            _ => all().collect::<io::Result<Vec<_>>>()?,
        };
        Ok(CommittedEntries { entries, last, stamps })
    }

    /// Returns the [hash](log_hash) of the log at each entry. `before` is its hash before the first one.
    pub fn hashes(&self, before: u64) -> io::Result<Vec<u64>> {
        let mut hash = before;
        let mut hashes = Vec::with_capacity(self.entries.len());
        for entry in &self.entries {
            hash = log_hash::extend(hash, &decode_entry(entry.clone())?);
            hashes.push(hash);
        }
        Ok(hashes)
    }

    /// Returns the timestamp of the last entry that has one.
    pub fn time_ms(&self) -> Option<u64> {
        self.stamps.last().map(|(_, stamp)| stamp.at_ms)
    }

    /// Returns the index and timestamp of each entry with which time steps back. `before_ms` is the time before them.
    pub fn rewinds(&self, mut before_ms: u64) -> Vec<(u64, u64)> {
        let times = self.stamps.iter().map(|(index, stamp)| (*index, stamp.at_ms));
        times.filter(|&(_, at_ms)| std::mem::replace(&mut before_ms, at_ms) > at_ms + SKEW_MS_MAX).collect()
    }
}

/// Returns a cluster time, and an applied index that includes every write confirmed before that time. Returns `None`
/// unless a majority confirms that this replica is the leader.
pub async fn confirmed(group: &Group) -> Option<(u64, u64)> {
    let time_ms = group.clock.is_initialized().then(|| group.clock.now_ms())?;
    Some((time_ms, group.reads().confirmed_index().await.ok()?))
}

/// Reads about `bytes_max` of the entries after index `after`, up to the applied index `through`. A leader fetches those
/// that it lacks from other replicas. Returns `None` if the first entry is unavailable. Works on a stopped replica too.
pub async fn read(group: &Group, after: u64, through: u64, bytes_max: usize) -> io::Result<Option<CommittedEntries>> {
    if group.recovery().gate().is_recovering() {
        return Ok(None);
    }
    let mut entries = group.log().read_applied(after, through, bytes_max).await?;
    let leads = group.leadership.borrow().is_local;
    if entries.is_empty() && leads {
        entries = fetch_entries(group.raft(), group.network(), after, through, bytes_max).await;
    }
    let Some(last) = entries.last() else { return Ok(None) };
    let last = decode_entry(last.clone())?.log_id;
    if last.index != after + entries.len() as u64 {
        let count = entries.len();
        return Err(io::Error::other(format!("the {count} log entries after {after} end with entry {}", last.index)));
    }
    CommittedEntries::new(entries, last).map(Some)
}

fn stamp_of(entry: &Bytes) -> io::Result<Option<(u64, Stamp)>> {
    let entry = decode_entry(entry.clone())?;
    let EntryPayload::Normal(proposal) = &entry.payload else { return Ok(None) };
    let (stamp, _) = Batch::decode(proposal.batch().clone()).map_err(io::Error::other)?;
    Ok(Some((entry.log_id.index, stamp)))
}

/// Returns whether `other` is among the entries that this replica has applied, or `None` if it cannot tell: it has not
/// applied that index yet, or the entries after it are unavailable. Works on a stopped replica too.
///
/// This reads the log from `other` to the last applied entry. If `known`, an earlier entry of this replica's history,
/// is nearer, it reads from there instead.
pub async fn has_applied(group: &Group, other: HashedLogId, known: Option<HashedLogId>) -> io::Result<Option<bool>> {
    let record = blocking::in_place(|| group.reader.applied())?.unwrap_or_default();
    if LeaderHistory::decode(&record)?.is_compatible(other.log_id) == Some(false) {
        return Ok(Some(false));
    }
    let applied = HashedLogId::of_applied(&record)?;
    let Some(distance) = applied.log_id.index.checked_sub(other.log_id.index) else { return Ok(None) };
    if let Some(known) = known
        && other.log_id.index.checked_sub(known.log_id.index).is_some_and(|shorter| shorter < distance)
        && let Some(is_linked) = is_linked(group, known, other).await?
    {
        return Ok(Some(is_linked));
    }
    is_linked(group, other, applied).await
}

/// Returns whether this group's entries lead from `start` to `end`, or `None` if they are unavailable.
async fn is_linked(group: &Group, start: HashedLogId, end: HashedLogId) -> io::Result<Option<bool>> {
    let mut index = start.log_id.index;
    let mut hash = start.hash;
    while index < end.log_id.index {
        let Some(read) = read(group, index, end.log_id.index, COMPARE_BYTES_MAX).await? else { return Ok(None) };
        index = read.last.index;
        hash = read.hashes(hash)?.pop().unwrap_or(hash);
    }
    Ok(Some(hash == end.hash))
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::raft::codec::{encode_entry, log_id_of};
    use crate::types::{Entry, Proposal};

    fn entry(index: u64, at_ms: u64, settings: u64) -> Bytes {
        let batch = Batch::encode(Stamp { at_ms, settings: Some(settings) }, []);
        encode_entry(&Entry { log_id: log_id_of(1, 1, index), payload: EntryPayload::Normal(Proposal::new(batch)) })
    }

    #[test]
    fn steps_back_in_time_are_found_before_and_among_the_entries() {
        let entries = vec![entry(1, 5000, 0), entry(2, 90_000, 1), entry(3, 6000, 2), entry(4, 7000, 2)];
        let read = CommittedEntries::new(entries, log_id_of(1, 1, 4)).unwrap();
        assert_eq!(read.time_ms(), Some(7000));
        assert_eq!(read.rewinds(5001), [(3, 6000)]);
        assert_eq!(read.rewinds(9000), [(1, 5000), (3, 6000)]);
    }
}
