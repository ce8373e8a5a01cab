//! Purges that wait until their entries have been archived.

use std::collections::VecDeque;
use std::time::Duration;

use tokio::time::Instant;

use crate::types::LogId;

/// The number of purges that are tracked separately. Further purges extend the last one.
const PURGES_MAX: usize = 64;

/// The purges that Raft has requested, but that have not been carried out. Each method that changes them returns the
/// last entry to delete now, if any.
#[derive(Debug, Default)]
pub(super) struct DeferredPurges {
    /// The first index to keep, or `None` if the log is not archived.
    kept_from: Option<u64>,
    waiting: VecDeque<(LogId, Instant)>,
}

impl DeferredPurges {
    /// Requests a purge up to and including `through`, in a log that ends at `last_index`.
    pub fn purge(&mut self, through: LogId, last_index: Option<u64>) -> Option<LogId> {
        // A purge beyond the end follows a received snapshot. It cannot wait, because a log has no holes.
        if Some(through.index) > last_index || self.kept_from.is_none_or(|first| through.index < first) {
            self.waiting.retain(|(waiting, _)| waiting.index > through.index);
            return Some(through);
        }
        self.waiting.truncate(PURGES_MAX - 1);
        self.waiting.push_back((through, Instant::now()));
        None
    }

    pub fn keep_from(&mut self, index: u64) -> Option<LogId> {
        self.kept_from = Some(index);
        self.take_while(|(through, _)| through.index < index)
    }

    pub fn take_older(&mut self, age: Duration) -> Option<LogId> {
        self.take_while(|(_, since)| since.elapsed() >= age)
    }

    pub fn is_empty(&self) -> bool {
        self.waiting.is_empty()
    }

    fn take_while(&mut self, is_due: impl FnMut(&(LogId, Instant)) -> bool) -> Option<LogId> {
        let count = self.waiting.partition_point(is_due);
        self.waiting.drain(..count).next_back().map(|(through, _)| through)
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::raft::codec::log_id_of;

    #[tokio::test(start_paused = true)]
    async fn a_purge_waits_until_it_is_archived_forced_or_overtaken_by_a_snapshot() {
        let (mut purges, id) = (DeferredPurges::default(), |index| log_id_of(1, 1, index));
        assert_eq!(purges.purge(id(5), Some(50)), Some(id(5)));
        assert_eq!(purges.keep_from(10), None);
        assert_eq!([9, 10, 20].map(|index| purges.purge(id(index), Some(50))), [Some(id(9)), None, None]);
        assert_eq!(purges.keep_from(20), Some(id(10)));

        tokio::time::advance(Duration::from_secs(1)).await;
        assert_eq!(purges.purge(id(50), Some(50)), None);
        assert_eq!(purges.take_older(Duration::from_secs(1)), Some(id(20)));

        assert_eq!(purges.purge(id(51), Some(50)), Some(id(51)));
        assert!(purges.is_empty());
    }
}
