//! The producer task.

use std::sync::Arc;
use std::sync::atomic::Ordering;
use std::time::Duration;

use anyhow::Context as _;
use futures::stream::FuturesUnordered;
use futures::{FutureExt as _, StreamExt as _};
use tokio::time::Instant;

use crate::driver::Producer;
use crate::due_time::{due_ms, now_us};
use crate::measurements::Latencies;
use crate::message_id::MessageId;
use crate::spec::Produce;
use crate::state::Run;

/// The number of failed publishes after which a producer gives up.
const FAILURES_MAX: u64 = 100_000;
/// The pause after a failed publish.
const FAILURE_PAUSE: Duration = Duration::from_millis(5);

/// The result of one publish.
struct Outcome {
    number: u64,
    sent: Instant,
    result: anyhow::Result<()>,
}

/// Runs one producer and returns how long its publishes took to be confirmed. `began_us` is the start time of the load
/// test.
pub async fn run<P: Producer>(
    run: Arc<Run>,
    producer: u32,
    mut channel: P,
    began_us: u64,
) -> anyhow::Result<Latencies> {
    let produce = run.spec.produce.as_ref().context("the load specification has no `produce` settings")?;
    let mut latencies = Latencies::new()?;
    let mut confirming = FuturesUnordered::new();
    let mut pace = Pace::new(produce);
    let mut number = 0;
    let share = produce.share(producer);
    let mut failures = 0;
    loop {
        let more = number < share && !run.stopping.is_cancelled();
        if !more && confirming.is_empty() {
            return Ok(latencies);
        }
        let has_capacity = more && confirming.len() < produce.in_flight;
        pace.set_has_capacity(has_capacity);
        tokio::select! {
            biased;
            Some(outcome) = confirming.next(), if !confirming.is_empty() => {
                let Outcome { number, sent, result } = outcome;
                match result {
                    Ok(()) => {
                        run.confirm_gaps.record();
                        latencies.record_us(sent.elapsed().as_micros() as i64);
                        run.ledger.confirm(producer, number);
                    }
                    Err(error) => fail::<P>(&run, &mut failures, error).await?,
                }
            }
            sent = pace.next(number), if has_capacity => {
                let due_ms = due_ms(produce, producer, number, began_us);
                let at_us = at_us(&run, due_ms, sent.elapsed());
                let body = MessageId { run: run.spec.run, producer, number, at_us }.body(produce.body_bytes);
                let queue = &run.spec.queues[((number + u64::from(producer)) % run.spec.queues.len() as u64) as usize];
                match channel.send(queue, body, due_ms).await {
                    Ok(confirm) => {
                        confirming.push(confirm.map(move |result| Outcome { number, sent, result }));
                        number += 1;
                    }
                    Err(error) => fail::<P>(&run, &mut failures, error).await?,
                }
            }
            () = run.stopping.cancelled(), if more => {}
        }
    }
}

/// Records a failed publish. Returns an error if the failure is permanent or the producer has failed too often.
async fn fail<P: Producer>(run: &Run, failures: &mut u64, error: anyhow::Error) -> anyhow::Result<()> {
    run.ledger.fail();
    *failures += 1;
    if !P::is_transient(&error) {
        return Err(error);
    }
    match *failures {
        FAILURES_MAX => return Err(error.context("too many publishes failed")),
        // Warn only once, because failures in a burst usually share the same cause.
        1 => tracing::warn!(%error, "publish not confirmed"),
        _ => tracing::debug!(%error, "publish not confirmed"),
    }
    tokio::time::sleep(FAILURE_PAUSE).await;
    Ok(())
}

/// Returns the time from which a message's delivery latency is measured. This is the due time for a delayed message,
/// and the planned send time otherwise. `late` is the time elapsed since the planned send time.
fn at_us(run: &Run, due_ms: Option<u64>, late: Duration) -> u64 {
    let Some(due_ms) = due_ms else { return now_us() - late.as_micros() as u64 };
    run.last_due_us.fetch_max(due_ms * 1000, Ordering::Relaxed);
    due_ms * 1000
}

/// The rate limiter for one producer.
struct Pace {
    began: Instant,
    /// The interval between this producer's messages, or `None` for no rate limit.
    interval: Option<Duration>,
    /// The last time that the number of unconfirmed messages dropped below the limit.
    capacity_since: Option<Instant>,
}

impl Pace {
    fn new(produce: &Produce) -> Pace {
        let interval = produce.rate.map(|rate| Duration::from_secs_f64(f64::from(produce.producers) / rate));
        Pace { began: Instant::now(), interval, capacity_since: None }
    }

    fn set_has_capacity(&mut self, has_capacity: bool) {
        match (has_capacity, self.capacity_since) {
            (true, None) => self.capacity_since = Some(Instant::now()),
            (false, Some(_)) => self.capacity_since = None,
            _ => {}
        }
    }

    /// Waits until it is time to send the given message, and returns the start time for measuring its latency.
    ///
    /// If the in-flight limit delayed the message, latency is measured from the planned send time. This avoids
    /// coordinated omission, where a slow system looks better because it receives fewer requests.
    async fn next(&self, number: u64) -> Instant {
        let Some(interval) = self.interval else { return Instant::now() };
        // Use a fixed schedule so that the producer catches up after a delay.
        let planned = self.began + interval.mul_f64(number as f64);
        tokio::time::sleep_until(planned).await;
        let held_up = self.capacity_since.is_some_and(|since| since > planned);
        if held_up { planned } else { Instant::now() }
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::spec::Until;

    #[tokio::test(start_paused = true)]
    async fn a_message_that_was_held_up_counts_from_its_planned_time() {
        let until = Until::Messages(10);
        let produce = Produce { producers: 1, in_flight: 1, body_bytes: 100, until, rate: Some(100.0), due: None };
        let mut pace = Pace::new(&produce);
        pace.set_has_capacity(true);
        let second = pace.next(1).await;
        assert_eq!(second - pace.began, Duration::from_millis(10));
        pace.set_has_capacity(false);
        tokio::time::sleep(Duration::from_millis(30)).await;
        pace.set_has_capacity(true);
        let third = pace.next(2).await;
        assert_eq!(third - pace.began, Duration::from_millis(20));
        assert_eq!(third.elapsed(), Duration::from_millis(20));
    }
}
