//! Decides which lookups to probe. A probe costs as much as the lookup itself, and is wasted if the rows are cached.

use std::sync::atomic::{AtomicUsize, Ordering};

/// The number of consecutive lookups that must hit the cache before only samples are probed.
const HITS_MIN: usize = 64;
/// The number of lookups per sample.
const SAMPLE_INTERVAL: usize = 32;

/// The recent cache hits of one kind of lookup.
#[derive(Default)]
pub(super) struct Sampler {
    /// The number of probes since the last one that missed.
    hits: AtomicUsize,
    lookups: AtomicUsize,
}

impl Sampler {
    /// Returns whether a recent lookup has missed the cache, or too few have been probed to tell.
    pub fn is_cold(&self) -> bool {
        self.hits.load(Ordering::Relaxed) < HITS_MIN
    }

    /// Returns whether to probe the next lookup.
    pub fn selects(&self) -> bool {
        self.is_cold() || self.lookups.fetch_add(1, Ordering::Relaxed).is_multiple_of(SAMPLE_INTERVAL)
    }

    /// Records the result of a lookup's first probe.
    pub fn record(&self, is_cached: bool) {
        if is_cached {
            self.hits.fetch_add(1, Ordering::Relaxed);
        } else {
            self.hits.store(0, Ordering::Relaxed);
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn cached_lookups_are_only_sampled_until_one_misses() {
        let sampler = Sampler::default();
        let selected = || (0..10 * SAMPLE_INTERVAL).filter(|_| sampler.selects()).count();
        assert_eq!(selected(), 10 * SAMPLE_INTERVAL);

        (0..HITS_MIN).for_each(|_| sampler.record(true));
        assert_eq!(selected(), 10);

        sampler.record(false);
        assert_eq!(selected(), 10 * SAMPLE_INTERVAL);
    }
}
