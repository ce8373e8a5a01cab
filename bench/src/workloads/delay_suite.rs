//! The list of delayed-message workloads.

use dwell_load::PublishMode;

use super::Workload;
use super::delays::{Lateness, Operations, Pending, Scheduling, Spread, Timing};

/// The number of messages that become due per second. The [`Operations`] workload measures lateness at a tenth of this
/// rate.
const DUE_PER_SECOND: u64 = 10_000;

/// The publish rate of the workloads with short delays.
const DELAYED_PER_SECOND: u64 = 1000;

/// The delay ranges, in seconds. In RabbitMQ, delays rely on message expiry, which happens only at the head of a queue.
/// RabbitMQ therefore delivers on time only if all delays are equal.
const DELAYS_SECONDS: [(u64, u64); 2] = [(5, 15), (10, 10)];

/// Returns all delayed-message workloads. `pending` lists the backlog sizes, `burst` is the number of messages due
/// within one second, `publish_rate` is the lowest rate at which those are expected to be published, and `seconds` is
/// the duration of the fixed-rate workloads.
pub fn workloads(pending: &[u64], burst: u64, publish_rate: u64, seconds: f64) -> Vec<Workload> {
    let delays = |(seconds_min, seconds_max), by_header| {
        // Extend the run by the longest delay, so that publishing and delivery overlap for the requested duration.
        let seconds = seconds + seconds_max as f64;
        Timing::Delays { per_second: DELAYED_PER_SECOND, seconds, seconds_min, seconds_max, by_header }
    };
    let mut timings: Vec<Timing> = DELAYS_SECONDS.map(|bounds| delays(bounds, false)).into();
    timings.push(delays(DELAYS_SECONDS[0], true));
    let burst = |shuffled, mode| Timing::Burst { messages: burst, publish_rate, shuffled, mode };
    timings.push(burst(false, PublishMode::Plain));
    timings
        .extend([PublishMode::Plain, PublishMode::WithIds, PublishMode::DelayedExchange].map(|mode| burst(true, mode)));
    let alone = timings.into_iter().map(|timing| Lateness { timing, pending: Pending::NONE });
    let mut workloads: Vec<Workload> = alone.map(Workload::Lateness).collect();
    for messages in pending {
        let pending = |spread| Pending { messages: *messages, spread };
        let timing = Timing::Rate { per_second: DUE_PER_SECOND, seconds };
        workloads.push(Workload::Lateness(Lateness { timing, pending: pending(Spread::Uniform) }));
        workloads.push(Workload::Scheduling(Scheduling { pending: pending(Spread::Uniform) }));
        for spread in [Spread::Uniform, Spread::Bunched] {
            workloads.push(Workload::Operations(Operations { pending: pending(spread) }));
        }
    }
    workloads
}

/// Returns the delayed-message workloads of `dwell-bench quick`. `pending` is the number of scheduled messages in the
/// backlog.
pub fn quick(pending: u64, seconds: f64) -> [Workload; 2] {
    let pending = Pending { messages: pending, spread: Spread::Uniform };
    let timing = Timing::Rate { per_second: DUE_PER_SECOND, seconds };
    [Workload::Operations(Operations { pending }), Workload::Lateness(Lateness { timing, pending })]
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn workload_names_are_unique() {
        let names: std::collections::BTreeSet<String> =
            workloads(&[1_000_000, 10_000_000], 1_000_000, 30_000, 8.0).iter().map(Workload::name).collect();
        assert_eq!(names.len(), 7 + 2 * 4, "{names:?}");
    }
}
