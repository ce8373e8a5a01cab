//! A group's tail as one of a node's: counted in their budget, and cut by whoever needs the room.

use std::ops::Range;
use std::sync::{Arc, Weak};

use dwell_storage::log::{TailBudget, TailHolder};
use parking_lot::Mutex;

use super::tail::Tail;
use crate::types::Entry;

/// A tail that is asked to shrink gives up one of so many bytes.
const BYTES_PER_BYTE_GIVEN_UP: usize = 4;

/// A tail, and the budget in which it counts.
pub(super) struct SharedTail {
    tail: Mutex<Tail>,
    budget: Arc<TailBudget>,
}

/// Frees the recent entries that a group keeps in memory. It does not keep the log open.
#[derive(Clone)]
pub struct TailRelease {
    pub(super) tail: Weak<SharedTail>,
}

impl TailRelease {
    /// For a group that has gone idle. Who still wants the entries reads them from the log.
    pub fn release(&self) {
        if let Some(tail) = self.tail.upgrade() {
            tail.change(|tail| tail.shrink_to(0));
        }
    }
}

impl SharedTail {
    pub fn new(budget: Arc<TailBudget>) -> Arc<SharedTail> {
        let tail = Arc::new(SharedTail { tail: Mutex::new(Tail::new(budget.group_bytes_max())), budget });
        tail.budget.join(Arc::<SharedTail>::downgrade(&tail));
        tail
    }

    /// See [`Tail::append`].
    pub fn append(&self, entries: Vec<Entry>) {
        self.change(|tail| tail.append(entries));
        self.budget.enforce();
    }

    /// See [`Tail::truncate`].
    pub fn truncate(&self, index: u64) {
        self.change(|tail| tail.truncate(index));
    }

    /// See [`Tail::purge`].
    pub fn purge(&self, index: u64) {
        self.change(|tail| tail.purge(index));
    }

    /// See [`Tail::get`].
    pub fn get(&self, range: Range<u64>, bytes_max: usize) -> Option<Vec<Entry>> {
        self.tail.lock().get(range, bytes_max)
    }

    fn change(&self, change: impl FnOnce(&mut Tail)) {
        let mut tail = self.tail.lock();
        let before = tail.bytes();
        change(&mut tail);
        self.budget.note(before, tail.bytes());
    }
}

impl TailHolder for SharedTail {
    fn shrink(&self) {
        self.change(|tail| tail.shrink_to(tail.bytes() - tail.bytes().div_ceil(BYTES_PER_BYTE_GIVEN_UP)));
    }
}

impl Drop for SharedTail {
    fn drop(&mut self) {
        self.budget.note(self.tail.get_mut().bytes(), 0);
    }
}

#[cfg(test)]
mod tests {
    use bytes::Bytes;
    use openraft::EntryPayload;

    use super::*;
    use crate::codec::log_id_of;
    use crate::types::Proposal;

    const GROUP_BYTES_MAX: usize = 100_000;

    fn append(tail: &SharedTail, range: Range<u64>) {
        for index in range {
            let payload = EntryPayload::Normal(Proposal::new(Bytes::from(vec![0; 1000])));
            tail.append(vec![Entry { log_id: log_id_of(1, 1, index), payload }]);
            assert!(tail.budget.bytes() <= 3 * GROUP_BYTES_MAX);
        }
    }

    #[test]
    fn many_groups_keep_to_the_budget_and_a_busy_one_takes_the_room_of_the_quiet_ones() {
        let budget = Arc::new(TailBudget::new(GROUP_BYTES_MAX));
        let tails: Vec<_> = (0..50).map(|_| SharedTail::new(budget.clone())).collect();
        tails.iter().for_each(|tail| append(tail, 0..100));
        append(&tails[0], 100..400);
        assert!(tails[0].get(320..400, usize::MAX).is_some());
        drop(tails);
        assert_eq!(budget.bytes(), 0);
    }
}
