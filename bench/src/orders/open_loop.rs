//! Starts requests at a fixed rate, however slowly they complete.

use std::cell::RefCell;
use std::time::Duration;

use dwell_load::Latencies;
use futures::{StreamExt as _, TryStreamExt as _};
use tokio::time::{Instant, sleep_until};

/// Starts `call` `per_second` times a second for `duration`, and waits for all calls. Stops at the first error.
pub async fn at_rate(
    per_second: u32,
    duration: Duration,
    call: impl AsyncFn() -> anyhow::Result<()>,
) -> anyhow::Result<()> {
    let began = Instant::now();
    let offsets = (0_u64..).map(|number| Duration::from_secs_f64(number as f64 / f64::from(per_second)));
    let starts = futures::stream::iter(offsets.take_while(|offset| *offset < duration));
    starts.then(|offset| sleep_until(began + offset)).map(Ok).try_for_each_concurrent(None, |()| call()).await
}

/// Runs a request and records its latency.
pub async fn timed<T>(latencies: &RefCell<Latencies>, request: impl Future<Output = T>) -> T {
    let began = Instant::now();
    let output = request.await;
    latencies.borrow_mut().record_us(began.elapsed().as_micros() as i64);
    output
}

#[cfg(test)]
mod tests {
    use super::*;

    #[tokio::test]
    async fn calls_start_without_waiting_for_earlier_ones() {
        let all_started = tokio::sync::Barrier::new(10);
        let call = async || {
            all_started.wait().await;
            Ok(())
        };
        at_rate(1000, Duration::from_micros(9500), call).await.unwrap();
    }
}
