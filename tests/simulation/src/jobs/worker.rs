//! A worker that acknowledges, fails, snoozes or overruns its jobs at random.

use std::time::Duration;

use dwell_client::{Client, ConsumeOptions, Delivery, HistoryEventKind as Kind};
use rand::RngExt as _;
use rand::rngs::StdRng;
use tokio::sync::watch;
use tokio::time::sleep;

use super::observations::Run;

/// The work timeout and lease timeout of the queues.
pub const WORK_TIMEOUT: Duration = Duration::from_millis(700);
const RETRY_PAUSE: Duration = Duration::from_millis(100);

/// A worker that processes one job at a time.
pub struct Worker<'a> {
    pub client: &'a Client,
    pub queue: &'static str,
    /// Whether to poll with `Receive` instead of attaching a consumer.
    pub polls: bool,
    pub random: StdRng,
    pub is_stopped: watch::Receiver<bool>,
}

impl Worker<'_> {
    /// Processes jobs until the worker is stopped.
    pub async fn run(mut self) -> Vec<Run> {
        let mut runs = Vec::new();
        while !*self.is_stopped.borrow() {
            let result = if self.polls { self.poll(&mut runs).await } else { self.consume(&mut runs).await };
            if let Err(error) = result {
                tracing::debug!(%error, "a job worker failed; retrying");
                sleep(RETRY_PAUSE).await;
            }
        }
        runs
    }

    async fn poll(&mut self, runs: &mut Vec<Run>) -> Result<(), dwell_client::Error> {
        for delivery in self.client.receive(self.queue, 1, WORK_TIMEOUT).await? {
            runs.push(self.process(delivery).await);
        }
        Ok(())
    }

    async fn consume(&mut self, runs: &mut Vec<Run>) -> Result<(), dwell_client::Error> {
        let mut consumer = self.client.consume(self.queue, ConsumeOptions::default().worker("test")).await?;
        loop {
            let next = tokio::select! {
                biased;
                _ = self.is_stopped.changed() => None,
                next = consumer.next() => next,
            };
            let Some(delivery) = next else { return consumer.close().await };
            runs.push(self.process(delivery?).await);
        }
    }

    async fn process(&mut self, delivery: Delivery) -> Run {
        let work = Duration::from_millis(self.random.random_range(0..300));
        sleep(if self.random.random_bool(0.04) { WORK_TIMEOUT + work } else { work }).await;
        let delay = Duration::from_millis(self.random.random_range(1..200));
        let mut reason = String::new();
        let (settlement, result) = match self.random.random_range(0..8) {
            0 => (Kind::Snoozed, delivery.snooze(delay).await),
            1 => {
                reason = format!("lease {} failed", delivery.token);
                let delay = self.random.random_bool(0.5).then_some(delay);
                // The default name contains the process ID, which would make a seed unrepeatable.
                let report = dwell_client::FailureReport::from(reason.as_str()).worker("worker");
                (Kind::Failed, delivery.nack_with_error(delay, report).await)
            }
            _ => (Kind::Acknowledged, delivery.ack().await),
        };
        Run {
            sequence: delivery.handle.sequence,
            body: String::from_utf8_lossy(&delivery.message.body).into_owned(),
            attempt: delivery.attempt,
            settlement,
            reason,
            is_confirmed: result.is_ok(),
        }
    }
}
