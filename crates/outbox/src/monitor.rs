//! Keeps a relay's health up to date, and reports it to Dwell.

use std::convert::Infallible;
use std::time::{Duration, Instant};

use dwell_client::{Client, OutboxReport};
use tokio::time::{sleep, timeout};

use crate::backlog::Backlog;
use crate::frontier::Frontier;
use crate::health::describe;
use crate::metrics::Metrics;
use crate::session::Session;

/// The interval of observations.
const OBSERVE_INTERVAL: Duration = Duration::from_secs(1);
/// The interval of reports while the problem stays the same, and the time allowed for each.
const REPORT_INTERVAL: Duration = Duration::from_secs(5);

/// The tasks that run beside a relay, so that they continue while it is stuck.
pub(crate) struct Monitor<'a> {
    pub session: &'a Session,
    pub frontier: &'a Frontier,
    pub client: &'a Client,
    pub metrics: &'a Metrics,
}

impl Monitor<'_> {
    pub async fn run(&self) -> Infallible {
        tokio::select! {
            never = self.keep_observing() => never,
            never = self.keep_reporting() => never,
        }
    }

    /// Observes and reports once, for a relay that is about to exit.
    pub async fn conclude(&self) {
        self.observe().await;
        if let Some(report) = self.report() {
            self.send(report).await;
        }
    }

    async fn keep_observing(&self) -> Infallible {
        loop {
            self.observe().await;
            sleep(OBSERVE_INTERVAL).await;
        }
    }

    async fn observe(&self) {
        // The relay meets and logs the same errors, and an old observation is a problem by itself.
        let Ok(backlog) = Backlog::read(self.session, self.frontier).await else { return };
        self.metrics.lag_seconds.set(backlog.lag_seconds as i64);
        let mut health = self.metrics.health.lock();
        if let Some((id, error)) = backlog.refused.as_ref().filter(|_| backlog.refused != health.backlog.refused) {
            tracing::warn!(id, %error, "rows are waiting for a permission, a queue or an exchange");
        }
        health.backlog = backlog;
        health.observed_at = Some(Instant::now());
    }

    async fn keep_reporting(&self) -> Infallible {
        let mut reported = None;
        let mut reported_at = Instant::now();
        loop {
            sleep(OBSERVE_INTERVAL).await;
            let Some(report) = self.report() else {
                self.metrics.health.lock().report_error = None;
                continue;
            };
            if reported.as_ref() != Some(&report.problem) || reported_at.elapsed() >= REPORT_INTERVAL {
                reported = Some(report.problem.clone());
                reported_at = Instant::now();
                self.send(report).await;
            }
        }
    }

    fn report(&self) -> Option<OutboxReport> {
        self.metrics.health.lock().report(Instant::now())
    }

    async fn send(&self, report: OutboxReport) {
        let error = match timeout(REPORT_INTERVAL, self.client.report_outbox(report)).await {
            Ok(result) => result.err().map(|error| describe(&error)),
            Err(_) => Some(format!("it did not answer within {REPORT_INTERVAL:?}")),
        };
        let mut health = self.metrics.health.lock();
        if let Some(error) = error.as_ref().filter(|_| error != health.report_error) {
            tracing::warn!(%error, "cannot report to Dwell");
        }
        health.report_error = error;
    }
}
