//! The throughput and latency workloads (groups `a` and `b`). They publish, consume and acknowledge messages, either as
//! fast as possible or at a fixed rate.

use std::path::Path;

use dwell_load::{Consume, Produce, Until};

use super::contestant::Contestant;
use super::defaults::{BODIES, BODY, CONSUMERS, CREDIT, WINDOW, WINDOWS, consume, load};
use super::measure::{latency, measure};
use super::units::bytes;
use crate::results::Outcome;

/// A workload that publishes and consumes concurrently.
#[derive(Debug, Clone, PartialEq)]
pub struct Throughput {
    /// The number of producers and the maximum number of unconfirmed messages per producer.
    pub window: (u32, usize),
    /// The size of each message body.
    pub body_bytes: usize,
    /// The number of queues that the messages are spread across.
    pub queues: u32,
    /// How long to publish for, in seconds.
    pub seconds: f64,
    /// The publish rate in messages per second, or `None` for maximum throughput.
    pub rate: Option<f64>,
}

impl Throughput {
    /// Returns the throughput workloads. If `full` is set, includes every combination of parameters. Otherwise, starts
    /// from the defaults and varies one parameter at a time.
    pub fn matrix(seconds: f64, full: bool) -> Vec<Throughput> {
        let usual = Throughput { window: WINDOW, body_bytes: BODY, queues: 1, seconds, rate: None };
        let mut all = Vec::new();
        for queues in [1, 10, 1000] {
            for body_bytes in BODIES {
                for window in WINDOWS {
                    let workload = Throughput { window, body_bytes, queues, ..usual.clone() };
                    let differences = [queues != usual.queues, body_bytes != usual.body_bytes, window != usual.window];
                    if full || differences.into_iter().filter(|differs| *differs).count() <= 1 {
                        all.push(workload);
                    }
                }
            }
        }
        all
    }

    /// Returns the latency workload, which publishes at a fixed rate.
    pub fn at_rate(rate: f64, seconds: f64) -> Throughput {
        Throughput { window: WINDOW, body_bytes: BODY, queues: 1, seconds, rate: Some(rate) }
    }

    /// Returns the name that identifies this workload in the results.
    pub fn name(&self) -> String {
        let (producers, in_flight) = self.window;
        let queues = if self.queues == 1 { "1 queue".to_owned() } else { format!("{} queues", self.queues) };
        let load = format!("{}, {producers}x{in_flight}, {queues}", bytes(self.body_bytes));
        match self.rate {
            None => format!("a: {load}"),
            Some(rate) => format!("b: {rate}/s, {load}"),
        }
    }

    /// Runs the workload on a new cluster.
    pub async fn measure(&self, contestant: &Contestant, directory: &Path) -> anyhow::Result<Outcome> {
        let cluster = contestant.start(directory).await?;
        let (producers, in_flight) = self.window;
        let consumers = CONSUMERS.max(self.queues);
        let until = Until::Seconds(self.seconds);
        let produce = Produce { producers, in_flight, body_bytes: self.body_bytes, until, rate: self.rate, due: None };
        // Divide a fixed total credit (prefetch count) among the consumers, but give each consumer at least 10.
        let credit = (CREDIT * CONSUMERS / consumers).clamp(10, CREDIT);
        let consume = Consume { consumers, credit, ..consume() };
        let measured = measure(&cluster, &load(&cluster, self.queues, produce, Some(consume))).await?;
        let report = &measured.report;
        let mut outcome = Outcome::default();
        outcome.set("messages_per_second", report.receive_rate);
        latency(&mut outcome, "confirm", report.confirm_latency);
        latency(&mut outcome, "end_to_end", report.end_to_end_latency);
        measured.costs(&mut outcome, report.received, self.body_bytes);
        measured.memory(&mut outcome);
        outcome.set("publishes_failed", report.failed as f64);
        outcome.set("received_again", report.duplicates as f64);
        cluster.stop().await?;
        Ok(outcome)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_matrix_varies_one_parameter_at_a_time_unless_full() {
        assert_eq!(Throughput::matrix(1.0, true).len(), 27);
        let names: Vec<String> = Throughput::matrix(1.0, false).iter().map(Throughput::name).collect();
        assert_eq!(names.len(), 7);
        assert!(names.contains(&"a: 1 KiB, 4x256, 1 queue".to_owned()), "{names:?}");
        assert!(names.contains(&"a: 1 KiB, 4x256, 1000 queues".to_owned()));
    }
}
