//! A cache of the number of messages that are due in each recently updated time bucket.
//!
//! When delays vary widely, each new message updates a different bucket. Reading the bucket's count from disk would
//! take longer than storing the message. The cache affects only performance, never the stored data.

/// The initial number of slots, allocated on the first write.
const SLOTS_MIN: usize = 64;

/// The maximum number of cache slots. A full cache uses 1.25 MiB and covers about 36 hours of due times for one queue.
const SLOTS_MAX: usize = 1 << 15;

/// A time bucket, identified by queue ID, level and bucket number.
pub(crate) type Bucket = (u64, u8, u64);

/// A cache of message counts per time bucket. It is direct-mapped, so lookups take constant time regardless of the due
/// times that clients choose.
#[derive(Debug, Default)]
pub(crate) struct CountCache {
    slots: Vec<Option<(Bucket, u64)>>,
}

impl CountCache {
    /// Returns a bucket's latest count, if it is cached.
    pub fn get(&self, bucket: Bucket) -> Option<u64> {
        let (cached, count) = self.slots[self.slot_index(bucket)?]?;
        (cached == bucket).then_some(count)
    }

    /// Caches a bucket's count. This may evict other entries.
    pub fn set(&mut self, bucket: Bucket, count: u64) {
        let is_free = |slot: usize| self.slots[slot].is_none_or(|(cached, _)| cached == bucket);
        if self.slots.len() < SLOTS_MAX && !self.slot_index(bucket).is_some_and(is_free) {
            self.slots = vec![None; SLOTS_MIN.max(2 * self.slots.len())];
        }
        if let Some(slot) = self.slot_index(bucket) {
            self.slots[slot] = Some((bucket, count));
        }
    }

    /// Returns a bucket's slot index, or `None` if no slots are allocated. Consecutive buckets map to consecutive
    /// slots. To reduce collisions, the starting slots for different queues and levels are spread far apart.
    fn slot_index(&self, (queue_id, level, number): Bucket) -> Option<usize> {
        let first = (queue_id << 2 | u64::from(level)).wrapping_mul(0x9e37);
        (first.wrapping_add(number) as usize).checked_rem(self.slots.len())
    }
}

#[cfg(test)]
mod tests {
    use std::collections::BTreeMap;

    use proptest::prelude::*;

    use super::*;

    proptest! {
        #[test]
        fn the_cache_never_returns_a_stale_count(
            buckets in prop::collection::vec((0_u64..3, 0_u8..3, (0_u64..4, 0_u64..4)), 1..200),
        ) {
            let (mut known, mut model) = (CountCache::default(), BTreeMap::new());
            for (count, (queue_id, level, (far, near))) in (0..).zip(buckets) {
                let bucket = (queue_id, level, far * SLOTS_MAX as u64 + near);
                prop_assert!(known.get(bucket).is_none_or(|count| Some(&count) == model.get(&bucket)));
                known.set(bucket, count);
                model.insert(bucket, count);
                prop_assert_eq!(known.get(bucket), Some(count));
                prop_assert!(known.slots.len() <= SLOTS_MAX);
            }
        }
    }

    #[test]
    fn the_cache_grows_to_hold_a_day_of_counts() {
        let (mut known, day) = (CountCache::default(), || (0..21_600).map(|number| (1, 0, 440_000_000 + number)));
        day().chain(day()).chain(day()).for_each(|bucket| known.set(bucket, 1));
        assert!(day().all(|bucket| known.get(bucket).is_some()));
    }
}
