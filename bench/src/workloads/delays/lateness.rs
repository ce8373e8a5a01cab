//! Lateness: the time from a message's due time to its delivery.

use std::path::Path;
use std::time::Duration;

use dwell_load::{Due, Produce, PublishMode, Until};

use super::super::measure::{Measurement, latency, measure};
use super::burst;
use super::pending::{BODY_BYTES, Pending, produce};
use crate::assignment::Kind;
use crate::results::Outcome;
use crate::systems::Cluster;
use crate::workloads::contestant::Contestant;
use crate::workloads::defaults::{consume, load};
use crate::workloads::units::{bytes, short};

/// The lowest expected publish rate. It is used to schedule the first message for after publishing has finished. The
/// measurement fails if that message becomes due while publishing is still in progress.
const PUBLISHED_PER_SECOND_MIN: u64 = 20_000;
/// The margin between the last publish and the first due time.
const MARGIN_MS: u64 = 2000;

/// The pattern of publish times and due times.
#[derive(Debug, Clone, Copy, PartialEq)]
pub enum Timing {
    /// Messages are published in advance and become due at a constant rate.
    Rate {
        /// The number of messages due per second.
        per_second: u64,
        /// The period over which messages become due.
        seconds: f64,
    },
    /// Messages are published in advance and all become due within one second.
    Burst {
        /// The number of messages.
        messages: u64,
        /// The lowest expected publish rate, in messages per second. It determines the first due time.
        publish_rate: u64,
        /// Whether the messages become due in random order instead of publish order.
        shuffled: bool,
        /// How the messages are published. Only Dwell supports modes other than [`PublishMode::Plain`].
        mode: PublishMode,
    },
    /// Messages are published at a constant rate with random delays, so publishing and delivery overlap.
    Delays {
        /// The number of messages published per second.
        per_second: u64,
        /// How long to publish messages, in seconds.
        seconds: f64,
        /// The shortest delay.
        seconds_min: u64,
        /// The longest delay.
        seconds_max: u64,
        /// Whether to use the `x-delay` header; see [`crate::assignment::Assignment::by_header`]. If `true`, RabbitMQ
        /// is skipped, because the plugin for this header is not installed.
        by_header: bool,
    },
}

/// A workload that measures the time between a delayed message's due time and its delivery. It can run with a backlog
/// of pending messages.
#[derive(Debug, Clone, PartialEq)]
pub struct Lateness {
    /// The pattern of publish times and due times.
    pub timing: Timing,
    /// The backlog of pending messages in the same queue.
    pub pending: Pending,
}

impl Lateness {
    /// Returns the workload's name in the results.
    pub fn name(&self) -> String {
        let timing = match self.timing {
            Timing::Rate { per_second, .. } => format!("{} due/s", short(per_second)),
            Timing::Burst { messages, shuffled, mode, .. } => {
                let how = match mode {
                    PublishMode::Plain => "",
                    PublishMode::WithIds => ", with IDs",
                    PublishMode::DelayedExchange => ", delayed exchange",
                };
                format!("{} due in one second{}{how}", short(messages), if shuffled { ", shuffled" } else { "" })
            }
            Timing::Delays { per_second, seconds_min, seconds_max, by_header, .. } => {
                let how = if by_header { " by x-delay" } else { "" };
                let longest = if seconds_min == seconds_max { String::new() } else { format!("-{seconds_max}") };
                format!("{seconds_min}{longest} s delays{how} at {per_second}/s")
            }
        };
        let pending = if self.pending.messages == 0 { String::new() } else { format!(", {}", self.pending.name()) };
        format!("d: {timing}{pending}, {}", bytes(BODY_BYTES))
    }

    /// Returns whether the workload can run on the given system.
    pub fn supports(&self, kind: Kind) -> bool {
        match self.timing {
            Timing::Delays { by_header: true, .. } => kind == Kind::DwellAmqp,
            Timing::Delays { .. } => true,
            Timing::Burst { mode: PublishMode::Plain, .. } => matches!(kind, Kind::Dwell | Kind::Nats),
            _ => kind == Kind::Dwell,
        }
    }

    /// Runs the workload on a new cluster.
    pub async fn measure(&self, contestant: &Contestant, directory: &Path) -> anyhow::Result<Outcome> {
        let cluster = contestant.start(directory).await?;
        if self.pending.messages > 0 {
            self.pending.schedule(&cluster).await?;
        }
        let outcome = self.timing.measure(&cluster).await?;
        cluster.stop().await?;
        Ok(outcome)
    }
}

impl Timing {
    /// Measures lateness on a running cluster.
    pub(super) async fn measure(self, cluster: &Cluster) -> anyhow::Result<Outcome> {
        let mut due = load(cluster, 1, self.produce(), Some(consume()));
        due.by_header = matches!(self, Timing::Delays { by_header: true, .. });
        let (Timing::Burst { mode, .. }, Some(first_due_ms)) = (self, self.first_due_ms()) else {
            return self.outcome(&measure(cluster, &due).await?);
        };
        due.mode = mode;
        let (measured, mut outcome) = burst::measure(cluster, &due, Duration::from_millis(first_due_ms)).await?;
        outcome.metrics.extend(self.outcome(&measured)?.metrics);
        Ok(outcome)
    }

    fn outcome(self, measured: &Measurement) -> anyhow::Result<Outcome> {
        let report = &measured.report;
        anyhow::ensure!(report.foreign == 0, "{} pending messages were delivered hours early", report.foreign);
        let mut outcome = Outcome::default();
        if let Some(first_due_ms) = self.first_due_ms() {
            let due_seconds = first_due_ms as f64 / 1000.0;
            anyhow::ensure!(
                report.publish_seconds < due_seconds,
                "publishing must finish before the first message is due ({due_seconds:.0} s), but took {:.0} s",
                report.publish_seconds
            );
            // Record the time from the first message's due time until all messages were received.
            outcome.set("all_received_after_s", report.total_seconds - due_seconds);
        }
        outcome.set("schedule_messages_per_second", report.publish_rate);
        latency(&mut outcome, "schedule_confirm", report.confirm_latency);
        latency(&mut outcome, "lateness", report.release_lateness);
        measured.costs(&mut outcome, report.received, BODY_BYTES);
        measured.memory(&mut outcome);
        outcome.set("publishes_failed", report.failed as f64);
        outcome.set("received_again", report.duplicates as f64);
        Ok(outcome)
    }

    fn produce(self) -> Produce {
        match self {
            Timing::Rate { per_second, seconds } => {
                before_due((per_second as f64 * seconds).round() as u64, PUBLISHED_PER_SECOND_MIN, seconds, false)
            }
            Timing::Burst { messages, publish_rate, shuffled, .. } => before_due(messages, publish_rate, 1.0, shuffled),
            Timing::Delays { per_second, seconds, seconds_min, seconds_max, .. } => {
                let due = Due::After { ms_min: seconds_min * 1000, ms_max: seconds_max * 1000 };
                produce(Until::Seconds(seconds), Some(per_second as f64), due)
            }
        }
    }

    /// Returns the first due time relative to the start of the load test, or `None` if messages are not published in
    /// advance.
    fn first_due_ms(self) -> Option<u64> {
        match self.produce().due {
            Some(Due::Within { from_ms, .. }) => Some(from_ms),
            _ => None,
        }
    }
}

/// Returns the settings for a producer that finishes publishing before any message is due. The due times are spread
/// over the given number of seconds.
fn before_due(messages: u64, publish_rate: u64, seconds: f64, shuffled: bool) -> Produce {
    let from_ms = messages * 1000 / publish_rate + MARGIN_MS;
    let span_ms = (seconds * 1000.0).round() as u64;
    produce(Until::Messages(messages), None, Due::Within { from_ms, span_ms, shuffled })
}

#[cfg(test)]
mod tests {
    use super::super::Spread;
    use super::*;

    const DELAYS: Timing =
        Timing::Delays { per_second: 1000, seconds: 8.0, seconds_min: 5, seconds_max: 15, by_header: false };

    fn lateness(timing: Timing) -> Lateness {
        Lateness { timing, pending: Pending::NONE }
    }

    fn burst(mode: PublishMode) -> Lateness {
        lateness(Timing::Burst { messages: 1_000_000, publish_rate: 1, shuffled: false, mode })
    }

    #[test]
    fn names_describe_timing_and_backlog() {
        let pending = Pending { messages: 1_000_000, spread: Spread::Uniform };
        let beside = Lateness { timing: Timing::Rate { per_second: 10_000, seconds: 8.0 }, pending };
        assert_eq!(beside.name(), "d: 10k due/s, 1m pending, uniform, 100 B");
        assert_eq!(burst(PublishMode::Plain).name(), "d: 1m due in one second, 100 B");
        assert_eq!(lateness(DELAYS).name(), "d: 5-15 s delays at 1000/s, 100 B");
        let equal =
            Timing::Delays { per_second: 1000, seconds: 8.0, seconds_min: 10, seconds_max: 10, by_header: false };
        assert_eq!(lateness(equal).name(), "d: 10 s delays at 1000/s, 100 B");
    }

    #[test]
    fn unsupported_systems_are_skipped() {
        let kinds = [Kind::Dwell, Kind::RabbitMq, Kind::Nats];
        assert_eq!(kinds.map(|kind| lateness(DELAYS).supports(kind)), [true, true, true]);
        assert_eq!(kinds.map(|kind| burst(PublishMode::Plain).supports(kind)), [true, false, true]);
        assert_eq!(kinds.map(|kind| burst(PublishMode::WithIds).supports(kind)), [true, false, false]);
    }

    #[test]
    fn paced_messages_are_published_before_they_are_due() {
        let rate = Timing::Rate { per_second: 10_000, seconds: 8.0 };
        assert_eq!((rate.produce().messages(), rate.first_due_ms()), (Some(80_000), Some(6000)));
        assert_eq!(rate.produce().due, Some(Due::Within { from_ms: 6000, span_ms: 8000, shuffled: false }));
        assert_eq!(DELAYS.produce().due, Some(Due::After { ms_min: 5000, ms_max: 15_000 }));
        assert_eq!(DELAYS.first_due_ms(), None);
    }
}
