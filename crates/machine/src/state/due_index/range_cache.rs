//! A cache of the ranges of stored counts that timelines have read.
//!
//! An open console requests almost the same range every few seconds, and a large backlog has thousands of counts in it.
//! Reading them all from the store each time would block apply for over a millisecond per queue. The cache affects only
//! performance, never the stored data.

use std::collections::BTreeMap;
use std::ops::Range;

use crate::store::StoreResult;

/// The maximum number of cached ranges. A full cache uses 2 MiB.
const RANGES_MAX: usize = 32;
/// The number of buckets beyond which a range is replaced instead of extended. One timeline reads fewer.
const BUCKETS_MAX: u64 = 8192;

/// A queue ID and a level of counts.
pub(super) type Series = (u64, u8);

/// The counts of consecutive buckets, including the empty ones.
#[derive(Debug)]
struct CachedRange {
    first: u64,
    counts: Vec<u64>,
}

impl CachedRange {
    fn end(&self) -> u64 {
        self.first + self.counts.len() as u64
    }

    fn can_extend_to(&self, buckets: &Range<u64>) -> bool {
        (self.first..=self.end()).contains(&buckets.start) && buckets.end - self.first <= BUCKETS_MAX
    }

    fn get_mut(&mut self, number: u64) -> Option<&mut u64> {
        self.counts.get_mut(usize::try_from(number.checked_sub(self.first)?).ok()?)
    }
}

/// Holds at most one range per series. Its owner must report every change to a stored count.
#[derive(Debug, Default)]
pub(super) struct RangeCache(BTreeMap<Series, CachedRange>);

impl RangeCache {
    /// Returns the count of each bucket in `buckets`, which must not be reversed.
    ///
    /// `read` is called for the buckets that are not cached, and must report the number and count of each non-empty one.
    pub fn counts(
        &mut self,
        series: Series,
        buckets: Range<u64>,
        read: impl FnOnce(Range<u64>, &mut dyn FnMut(u64, u64)) -> StoreResult<()>,
    ) -> StoreResult<&[u64]> {
        let cached = self.0.remove(&series).filter(|range| range.can_extend_to(&buckets));
        let mut range = cached.unwrap_or(CachedRange { first: buckets.start, counts: Vec::new() });
        let [start, end] = [buckets.start, buckets.end].map(|number| (number - range.first) as usize);
        let missing = range.end()..buckets.end;
        if !missing.is_empty() {
            range.counts.reserve_exact(end - range.counts.len());
            range.counts.resize(end, 0);
            read(missing, &mut |number, count| range.get_mut(number).into_iter().for_each(|slot| *slot = count))?;
        }
        // A timeline of all queues visits them in a cycle, so evicting the least recently used range would never hit.
        if self.0.len() == RANGES_MAX {
            self.0.pop_last();
        }
        Ok(&self.0.entry(series).or_insert(range).counts[start..end])
    }

    /// Records the new count of a bucket.
    pub fn update(&mut self, series: Series, number: u64, count: u64) {
        if let Some(cached) = self.0.get_mut(&series).and_then(|range| range.get_mut(number)) {
            *cached = count;
        }
    }

    /// Drops the ranges of a deleted queue.
    pub fn forget(&mut self, queue_id: u64) {
        self.0.retain(|(cached_id, _), _| *cached_id != queue_id);
    }
}

#[cfg(test)]
mod tests {
    use proptest::prelude::*;

    use super::*;

    type Stored = BTreeMap<(Series, u64), u64>;

    /// Returns the counts of `buckets`, and the range that was read from `stored`.
    fn read(cache: &mut RangeCache, stored: &Stored, series: Series, buckets: Range<u64>) -> (Vec<u64>, Range<u64>) {
        let mut uncached = 0..0;
        let counts = cache.counts(series, buckets, |missing, visit| {
            let rows = stored.range((series, missing.start)..(series, missing.end));
            rows.for_each(|((_, number), count)| visit(*number, *count));
            uncached = missing;
            Ok(())
        });
        (counts.unwrap().to_vec(), uncached)
    }

    proptest! {
        #[test]
        fn the_cache_is_bounded_and_never_returns_a_stale_count(
            queues in prop::sample::select(vec![1_u64, 40]),
            scale in prop::sample::select(vec![1_u64, 400]),
            steps in prop::collection::vec((any::<u64>(), 0_u8..2, 0_u64..30, 0_u64..10, any::<bool>()), 1..150),
        ) {
            let (mut cache, mut stored) = (RangeCache::default(), Stored::new());
            for (queue, level, at, amount, is_write) in steps {
                let (series, number) = ((queue % queues, level), at * scale);
                if is_write {
                    stored.insert((series, number), amount);
                    cache.update(series, number, amount);
                } else {
                    let buckets = number..number + amount * scale;
                    let expected = buckets.clone().map(|it| stored.get(&(series, it)).copied().unwrap_or(0));
                    prop_assert!(expected.eq(read(&mut cache, &stored, series, buckets).0));
                }
                prop_assert!(cache.0.len() <= RANGES_MAX);
                prop_assert!(cache.0.values().all(|range| range.counts.capacity() as u64 <= BUCKETS_MAX));
            }
        }
    }

    #[test]
    fn a_range_that_moves_forward_reads_only_its_new_buckets() {
        let mut cache = RangeCache::default();
        for (buckets, uncached) in [(100..3600, 100..3600), (102..3602, 3600..3602), (102..900, 0..0)] {
            assert_eq!(read(&mut cache, &Stored::new(), (1, 0), buckets).1, uncached);
        }
    }
}
