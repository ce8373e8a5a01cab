//! The results of a load test.

use std::sync::atomic::{AtomicU64, Ordering};
use std::time::Duration;

use serde::{Deserialize, Serialize};

use crate::measurements::{Latencies, Percentiles};
use crate::state::Run;

/// The results of a run. Rates are in messages per second.
#[derive(Debug, Clone, Serialize, Deserialize)]
pub struct LoadReport {
    /// The number of confirmed publishes.
    pub confirmed: u64,
    /// The number of publishes that were rejected or have an unknown outcome.
    pub failed: u64,
    /// The number of distinct messages received.
    pub received: u64,
    /// The number of messages that the broker confirmed but no consumer received. Always 0 if the run has no consumers.
    pub lost: u64,
    /// The number of messages received before their due time, according to the local clock.
    pub early: u64,
    /// The number of duplicate deliveries.
    pub duplicates: u64,
    /// The number of received messages that belong to another run.
    pub foreign: u64,
    /// The number of acknowledgements that were rejected or arrived too late.
    pub acknowledgements_failed: u64,
    /// The number of acknowledgements whose outcome is unknown because the response was lost.
    pub acknowledgements_in_doubt: u64,
    /// The time from the start of the load test until the last publish was confirmed.
    pub publish_seconds: f64,
    /// `confirmed` divided by `publish_seconds`.
    pub publish_rate: f64,
    /// The time from the start of the run to the last delivery.
    pub total_seconds: f64,
    /// `received` divided by `total_seconds`.
    pub receive_rate: f64,
    /// The longest interval between two consecutive publish confirmations.
    pub confirm_gap_ms_max: f64,
    /// The time between sending a message and receiving the broker's confirmation. If backpressure delayed the publish,
    /// the latency is measured from the planned send time.
    pub confirm_latency: Option<Percentiles>,
    /// The time from publish to delivery, for messages without a delay. If backpressure delayed a publish, this is
    /// measured from the planned send time.
    pub end_to_end_latency: Option<Percentiles>,
    /// For delayed messages, the time from the due time to delivery, including network latency.
    pub release_lateness: Option<Percentiles>,
}

impl LoadReport {
    pub(crate) fn new(
        run: &Run,
        publishing: Duration,
        total: Duration,
        confirms: &Latencies,
        receipts: &Latencies,
    ) -> LoadReport {
        let ledger = &run.ledger;
        let count = |counter: &AtomicU64| counter.load(Ordering::Relaxed);
        let publish_seconds = publishing.as_secs_f64();
        let total_seconds = total.as_secs_f64();
        let delayed = run.spec.produce.as_ref().is_some_and(|produce| produce.due.is_some());
        LoadReport {
            confirmed: ledger.confirmed(),
            failed: ledger.failed(),
            received: ledger.received(),
            lost: if run.spec.consume.is_some() { ledger.lost() } else { 0 },
            early: count(&run.early),
            duplicates: ledger.duplicates(),
            foreign: count(&run.foreign),
            acknowledgements_failed: count(&run.acks_failed),
            acknowledgements_in_doubt: count(&run.acks_in_doubt),
            publish_seconds,
            publish_rate: rate(ledger.confirmed(), publish_seconds),
            total_seconds,
            receive_rate: rate(ledger.received(), total_seconds),
            confirm_gap_ms_max: run.confirm_gaps.longest().as_secs_f64() * 1000.0,
            confirm_latency: confirms.percentiles(),
            end_to_end_latency: receipts.percentiles().filter(|_| !delayed),
            release_lateness: receipts.percentiles().filter(|_| delayed),
        }
    }

    /// Checks that the results are valid.
    ///
    /// # Errors
    ///
    /// Fails if any message was lost or delivered early.
    pub fn check(&self) -> anyhow::Result<()> {
        anyhow::ensure!(
            self.lost == 0 && self.early == 0,
            "{} confirmed messages were lost and {} arrived early (totals: {} confirmed, {} received, {} failed)",
            self.lost,
            self.early,
            self.confirmed,
            self.received,
            self.failed
        );
        Ok(())
    }
}

fn rate(count: u64, seconds: f64) -> f64 {
    if seconds > 0.0 { count as f64 / seconds } else { 0.0 }
}
