//! The samples of one queue.

use std::collections::VecDeque;

use dwell_machine::Vitals;
use dwell_proto::v1;

/// The time for which samples are kept.
pub const RETENTION_MS: u64 = 3_600_000;
/// The period over which failed attempts are counted.
pub const FAILURE_WINDOW_MS: u64 = 300_000;
/// The age up to which a queue's first sample is compared with the empty queue at its creation.
const NEW_QUEUE_MS: u64 = 60_000;
/// The shortest interval over which a rate is averaged.
const RATE_INTERVAL_MS_MIN: u64 = 1000;

/// The state of a queue at one cluster time.
#[derive(Debug, Clone, Copy)]
pub struct Sample {
    at_ms: u64,
    values: Values,
}

/// The sampled values, none of which changes while a queue is idle.
#[derive(Debug, Clone, Copy, Default, PartialEq)]
struct Values {
    scheduled: u64,
    ready: u64,
    leased: u64,
    waiting_since_ms: Option<u64>,
    published: u64,
    delivered: u64,
    acknowledged: u64,
    failed: u64,
}

impl Sample {
    pub fn new(Vitals { counts, totals, waiting_since_ms, .. }: &Vitals, at_ms: u64) -> Sample {
        let values = Values {
            scheduled: counts.scheduled,
            ready: counts.ready,
            leased: counts.leased,
            waiting_since_ms: *waiting_since_ms,
            published: totals.published,
            delivered: totals.delivered,
            acknowledged: totals.acknowledged,
            failed: totals.returned.saturating_sub(totals.requeued) + totals.rejected,
        };
        Sample { at_ms, values }
    }

    fn rates_since(&self, earlier: &Sample) -> v1::QueueRates {
        let seconds = self.at_ms.saturating_sub(earlier.at_ms).max(RATE_INTERVAL_MS_MIN) as f64 / 1000.0;
        let rate = |of: fn(&Values) -> u64| of(&self.values).saturating_sub(of(&earlier.values)) as f64 / seconds;
        v1::QueueRates {
            published: rate(|it| it.published),
            delivered: rate(|it| it.delivered),
            acknowledged: rate(|it| it.acknowledged),
            failed: rate(|it| it.failed),
        }
    }

    fn to_api(self, previous: Option<&Sample>) -> v1::QueueSample {
        let Values { scheduled, ready, leased, waiting_since_ms, .. } = self.values;
        let lateness_ms = waiting_since_ms.map_or(0, |since_ms| self.at_ms.saturating_sub(since_ms)).cast_signed();
        let rates = previous.map(|previous| self.rates_since(previous));
        v1::QueueSample { at_ms: self.at_ms.cast_signed(), scheduled, ready, leased, lateness_ms, rates }
    }
}

/// The recent activity of a queue.
#[derive(Debug, Clone, Copy, Default)]
pub struct Activity {
    /// The rates over the last one to two sampling intervals, or `None` if there is no sample.
    pub rates: Option<v1::QueueRates>,
    /// The number of attempts that ended within about [`FAILURE_WINDOW_MS`].
    pub attempts: u64,
    /// The number of those attempts that failed.
    pub failures: u64,
}

/// The samples of one queue, oldest first.
///
/// Time is divided into slots. A series keeps the first sample of each slot and the newest sample. Of a run of equal
/// samples, it keeps only the two ends. Counters are cumulative, so dropping a sample loses no events.
#[derive(Debug, Clone, Default)]
pub struct Series {
    samples: VecDeque<Sample>,
    /// The sample that was taken before the newest one. It keeps current rates independent of the slot width.
    previous: Option<Sample>,
}

impl Series {
    /// Starts the series of a queue that has not been sampled.
    pub fn new(vitals: &Vitals, now_ms: u64) -> Series {
        let is_new = now_ms.saturating_sub(vitals.created_at_ms) < NEW_QUEUE_MS;
        let creation = is_new.then(|| Sample { at_ms: vitals.created_at_ms.min(now_ms), values: Values::default() });
        Series { samples: creation.into_iter().collect(), previous: None }
    }

    /// Adds the newest sample.
    pub fn push(&mut self, sample: Sample, slot_ms: u64) {
        // Cluster time can be set back.
        self.samples.truncate(self.samples.partition_point(|it| it.at_ms <= sample.at_ms));
        self.previous = self.samples.back().copied();
        let mut newest = self.samples.iter().rev();
        if let (Some(last), Some(before)) = (newest.next(), newest.next())
            && (last.at_ms / slot_ms == before.at_ms / slot_ms || [before.values, last.values] == [sample.values; 2])
        {
            self.samples.pop_back();
        }
        self.samples.push_back(sample);
        self.drop_before(sample.at_ms.saturating_sub(RETENTION_MS));
    }

    /// Records that the queue has not changed since the newest sample.
    pub fn repeat(&mut self, at_ms: u64, slot_ms: u64) {
        if let Some(&last) = self.samples.back() {
            self.push(Sample { at_ms, ..last }, slot_ms);
        }
    }

    /// Drops samples after the slots have been widened.
    pub fn thin(&mut self, slot_ms: u64) {
        let newest = self.samples.pop_back();
        let mut slot = None;
        self.samples.retain(|it| slot.replace(it.at_ms / slot_ms) != Some(it.at_ms / slot_ms));
        self.samples.extend(newest);
        self.samples.shrink_to_fit();
    }

    /// Returns the number of samples beyond the two that an idle queue needs.
    pub fn extra_samples(&self) -> usize {
        self.samples.len().saturating_sub(2)
    }

    /// Returns the activity that has led to the `current` state.
    pub fn activity(&self, current: &Sample) -> Activity {
        let from_ms = current.at_ms.saturating_sub(FAILURE_WINDOW_MS);
        let first = self.samples.partition_point(|it| it.at_ms <= from_ms).saturating_sub(1);
        let then = self.samples.get(first).unwrap_or(current).values;
        let now = current.values;
        let failures = now.failed.saturating_sub(then.failed);
        Activity {
            rates: self.previous.as_ref().or(self.samples.back()).map(|earlier| current.rates_since(earlier)),
            attempts: failures + now.acknowledged.saturating_sub(then.acknowledged),
            failures,
        }
    }

    /// Returns the samples in their API form, followed by `current`.
    pub fn ending_with(mut self, current: Sample, slot_ms: u64) -> Vec<v1::QueueSample> {
        // A very short last interval would distort its rates.
        let is_close = |last: &Sample| current.at_ms.saturating_sub(last.at_ms) < RATE_INTERVAL_MS_MIN;
        if self.samples.len() > 1 && self.samples.back().is_some_and(is_close) {
            self.samples.pop_back();
        }
        self.push(current, slot_ms);
        let mut previous = None;
        self.samples.iter().map(|sample| sample.to_api(previous.replace(sample))).collect()
    }

    fn drop_before(&mut self, from_ms: u64) {
        while let Some(&oldest) = self.samples.front().filter(|it| it.at_ms < from_ms) {
            self.samples.pop_front();
            if self.samples.front().is_some_and(|next| next.values == oldest.values && next.at_ms > from_ms) {
                self.samples.push_front(Sample { at_ms: from_ms, ..oldest });
            }
        }
        self.samples.shrink_to(2 * self.samples.len().max(2));
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const SLOT_MS: u64 = 15_000;
    const END_MS: u64 = 2 * RETENTION_MS;

    /// Returns two hours of samples, and the last one.
    fn sampled(values_at: impl Fn(u64) -> Values) -> (Series, Sample) {
        let mut series = Series::default();
        let sample = |at_ms| Sample { at_ms, values: values_at(at_ms) };
        (0..=END_MS).step_by(5000).for_each(|at_ms| series.push(sample(at_ms), SLOT_MS));
        (series, sample(END_MS))
    }

    #[test]
    fn an_idle_backlog_needs_two_samples_and_grows_later() {
        let (series, last) = sampled(|_| Values { ready: 1, waiting_since_ms: Some(0), ..Values::default() });
        assert_eq!(series.extra_samples(), 0);
        let lateness: Vec<_> = series.ending_with(last, SLOT_MS).iter().map(|it| it.lateness_ms as u64).collect();
        assert_eq!(lateness, [RETENTION_MS, END_MS]);
    }

    #[test]
    fn thinning_keeps_the_rates() {
        let (mut series, last) = sampled(|at_ms| Values { published: at_ms / 100, ..Values::default() });
        assert_eq!(series.samples.len(), 241);
        series.thin(4 * SLOT_MS);
        assert_eq!((series.samples.len(), series.activity(&last).rates.unwrap().published), (61, 10.0));
        assert!(series.ending_with(last, 4 * SLOT_MS)[1..].iter().all(|it| it.rates.unwrap().published == 10.0));
    }

    #[test]
    fn only_recent_failures_count() {
        for (ago_ms, failures) in [(FAILURE_WINDOW_MS - SLOT_MS, 1), (FAILURE_WINDOW_MS + 2 * SLOT_MS, 0)] {
            let (series, last) =
                sampled(|at_ms| Values { failed: (at_ms > END_MS - ago_ms).into(), ..Values::default() });
            assert_eq!(series.activity(&last).failures, failures);
        }
    }

    #[test]
    fn samples_stay_ordered_when_the_clock_is_set_back() {
        let (series, last) = sampled(|at_ms| Values { published: at_ms, ..Values::default() });
        let samples = series.ending_with(Sample { at_ms: END_MS - 600_001, ..last }, SLOT_MS);
        assert!(samples.is_sorted_by_key(|it| it.at_ms));
    }
}
