//! Sends requests with bounded concurrency and measures their latency.

use std::time::{Duration, Instant};

use dwell_load::Latencies;
use futures::StreamExt as _;

use super::super::measure::latency;
use crate::results::Outcome;

/// Timing statistics for a series of requests.
pub struct Calls {
    count: u64,
    seconds: f64,
    latencies: Latencies,
}

impl Calls {
    /// Sends one request per item, with up to `concurrency` requests in flight. Stops at the first error.
    pub async fn make<T, F>(
        items: impl IntoIterator<Item = T>,
        concurrency: usize,
        mut call: impl FnMut(T) -> F,
    ) -> anyhow::Result<Calls>
    where
        F: Future<Output = anyhow::Result<()>>,
    {
        let began = Instant::now();
        let mut made = Calls::none()?;
        let timed = |item| {
            let called = call(item);
            async move {
                let began = Instant::now();
                called.await.map(|()| began.elapsed())
            }
        };
        let mut calls = futures::stream::iter(items).map(timed).buffer_unordered(concurrency);
        while let Some(took) = calls.next().await {
            made.add(took?);
        }
        // The requests run concurrently, so use the elapsed time instead of the sum of their durations.
        made.seconds = began.elapsed().as_secs_f64();
        Ok(made)
    }

    /// Returns empty statistics.
    pub fn none() -> anyhow::Result<Calls> {
        Ok(Calls { count: 0, seconds: 0.0, latencies: Latencies::new()? })
    }

    /// Records the duration of a request. Assumes that requests run sequentially.
    pub fn add(&mut self, took: Duration) {
        self.latencies.record_us(took.as_micros() as i64);
        self.count += 1;
        self.seconds += took.as_secs_f64();
    }

    /// Adds the latency percentiles to `outcome`.
    pub fn latency(&self, outcome: &mut Outcome, name: &str) {
        latency(outcome, name, self.latencies.percentiles());
    }

    /// Returns the number of requests per second.
    pub fn per_second(&self) -> f64 {
        self.count as f64 / self.seconds
    }
}

#[cfg(test)]
mod tests {
    use std::cell::Cell;

    use super::*;

    #[tokio::test]
    async fn concurrency_is_limited() {
        let running = Cell::new(0);
        let most = Cell::new(0);
        let call = async |_| {
            running.set(running.get() + 1);
            most.set(most.get().max(running.get()));
            tokio::time::sleep(Duration::from_millis(1)).await;
            running.set(running.get() - 1);
            Ok(())
        };
        let calls = Calls::make(0..20, 4, call).await.unwrap();
        assert_eq!((calls.count, most.get()), (20, 4));
        assert!(calls.per_second() > 0.0);
    }

    #[tokio::test]
    async fn the_first_failed_call_stops_the_series() {
        let call = async |number| {
            anyhow::ensure!(number < 1, "request {number} failed");
            Ok(())
        };
        let outcome = Calls::make(0..3, 1, call).await;
        assert_eq!(outcome.err().map(|error| error.to_string()), Some("request 1 failed".to_owned()));
    }
}
