//! Operations on pending messages: browse, forecast, reschedule and recall.

use std::time::{Duration, Instant};

use anyhow::Context as _;
use bytes::Bytes;
use dwell_client::{
    BrowseOptions, Client, ClientOptions, Due, Filter, Forecast, MessageState, Mutation, MutationOutcome, NewTime,
    PublishMessage, Selection, StoredMessage, Target,
};
use dwell_load::now_us;

use super::calls::Calls;
use super::pending::{HOUR_MS, PENDING_FROM_MS, UNIFORM_SPAN_MS};
use crate::results::Outcome;

/// The page size for browsing.
const PAGE: u32 = 1000;
/// The number of concurrent requests when rescheduling or recalling messages individually.
const CONCURRENCY: usize = 64;
/// The number of forecast requests to send, one at a time.
const FORECASTS: usize = 200;
/// The difference between consecutive forecast horizons. The longest horizon covers every message, even after
/// rescheduling.
const HORIZON_HOURS: u64 = 4;
const HORIZONS: u64 = 12;
/// The new delay for rescheduled messages, chosen so that they become due after all other messages.
const RESCHEDULED_AFTER: Duration = Duration::from_millis(PENDING_FROM_MS + UNIFORM_SPAN_MS + 10 * HOUR_MS);

/// A Dwell queue that contains only scheduled messages.
pub struct Inventory {
    client: Client,
    queue: String,
    /// The number of messages that the queue should contain, based on the responses so far.
    pending: u64,
}

/// A message returned by browsing.
#[derive(Debug, Clone, Copy, PartialEq)]
pub struct Seen {
    sequence: u64,
    due_ms: i64,
}

impl Inventory {
    pub fn new(addresses: Vec<String>, queue: &str, pending: u64) -> anyhow::Result<Inventory> {
        Ok(Inventory { client: Client::connect(addresses)?, queue: queue.to_owned(), pending })
    }

    /// Browses at least the given number of messages in order of due time, one page at a time, without fetching bodies.
    pub async fn browse(&self, outcome: &mut Outcome, messages: u64) -> anyhow::Result<Vec<Seen>> {
        let options = BrowseOptions::default().with_bodies(false).page_size(PAGE);
        let mut seen = Vec::new();
        let mut token = Bytes::new();
        let mut calls = Calls::none()?;
        while (seen.len() as u64) < messages {
            let began = Instant::now();
            let page = self.client.browse_page(&self.queue, MessageState::Scheduled, &options, token).await?;
            calls.add(began.elapsed());
            anyhow::ensure!(
                page.messages.len() == PAGE as usize,
                "expected {PAGE} messages per page, got {}",
                page.messages.len()
            );
            seen.extend(page.messages.iter().map(Seen::of).collect::<anyhow::Result<Vec<Seen>>>()?);
            token = page.next_page_token;
        }
        anyhow::ensure!(seen.is_sorted_by_key(|seen| seen.due_ms), "browsed messages are not sorted by due time");
        outcome.set("browse_messages_per_second", calls.per_second() * f64::from(PAGE));
        calls.latency(outcome, "browse_page");
        Ok(seen)
    }

    /// Measures the latency of forecast requests whose time windows cover all due times. One window ends exactly when
    /// the `middle` message is due. This exercises the case where many messages fall on a window boundary.
    pub async fn forecast(&self, outcome: &mut Outcome, middle: Seen) -> anyhow::Result<()> {
        let horizons = horizons(middle.due_ms - (now_us() / 1000) as i64);
        let calls = Calls::make(0..FORECASTS, 1, async |_| self.check(&horizons).await).await?;
        calls.latency(outcome, "forecast");
        Ok(())
    }

    async fn check(&self, horizons: &[Duration]) -> anyhow::Result<()> {
        let forecast = self.client.forecast(&self.queue, horizons).await?;
        check_forecast(&forecast, self.pending).with_context(|| format!("{:?}, {:?}", forecast.counts, forecast.due))
    }

    /// Checks that the queue contains the expected number of messages.
    pub async fn count(&self) -> anyhow::Result<()> {
        self.check(&horizons(0)).await
    }

    /// Reschedules each message with a separate request.
    pub async fn reschedule(&self, outcome: &mut Outcome, messages: &[Seen]) -> anyhow::Result<()> {
        let time = NewTime::delay(RESCHEDULED_AFTER);
        let reschedule = async |seen: &Seen| done(&self.client.reschedule(self.target(*seen), time.clone()).await?);
        let calls = Calls::make(messages, CONCURRENCY, reschedule).await?;
        outcome.set("reschedules_per_second", calls.per_second());
        calls.latency(outcome, "reschedule");
        Ok(())
    }

    /// Recalls each message with a separate request.
    pub async fn recall(&mut self, outcome: &mut Outcome, messages: &[Seen]) -> anyhow::Result<()> {
        let recall = async |seen: &Seen| done(&self.client.recall(self.target(*seen)).await?);
        let calls = Calls::make(messages, CONCURRENCY, recall).await?;
        self.pending -= messages.len() as u64;
        outcome.set("recalls_per_second", calls.per_second());
        calls.latency(outcome, "recall");
        Ok(())
    }

    /// Uses a single filter to recall all messages that are due before `end`. Checks that no more than `expected`
    /// messages were recalled.
    pub async fn recall_before(&mut self, outcome: &mut Outcome, end: Seen, expected: u64) -> anyhow::Result<()> {
        let began = Instant::now();
        let selection = Selection::matching(&self.queue, Filter::new().due_before_ms(end.due_ms));
        let progress = self.client.recall_matching(selection).await?.finish().await?;
        anyhow::ensure!(
            progress.done && progress.skipped == 0 && (1..=expected).contains(&progress.mutated),
            "expected the filter to recall 1 to {expected} messages, got {progress:?}"
        );
        self.pending -= progress.mutated;
        outcome.set("recall_by_filter_messages_per_second", progress.mutated as f64 / began.elapsed().as_secs_f64());
        Ok(())
    }

    /// Schedules one message from a new client, retrying for up to `deadline`.
    pub async fn schedule_within(&mut self, deadline: Duration) -> anyhow::Result<()> {
        let options = ClientOptions::default().retry_deadline(deadline);
        let client = Client::connect_with(self.client.addresses(), options)?;
        client.publish_one(PublishMessage::new(&self.queue, "one more").delay(RESCHEDULED_AFTER)).await?;
        self.pending += 1;
        Ok(())
    }

    fn target(&self, seen: Seen) -> Target {
        Target::sequences(&self.queue, [seen.sequence])
    }
}

impl Seen {
    fn of(message: &StoredMessage) -> anyhow::Result<Seen> {
        let handle = message.handle.as_ref().context("a browsed message has no handle")?;
        Ok(Seen { sequence: handle.sequence, due_ms: message.due_at_ms })
    }
}

fn horizons(further_ms: i64) -> Vec<Duration> {
    let hours = |number: u64| Duration::from_millis(number * HORIZON_HOURS * HOUR_MS);
    let last_horizon = Duration::from_millis(further_ms.max(0).unsigned_abs());
    (1..=HORIZONS).map(hours).chain([last_horizon]).collect()
}

/// Checks that a forecast is consistent with a queue that holds `pending` scheduled messages and no others.
fn check_forecast(forecast: &Forecast, pending: u64) -> anyhow::Result<()> {
    let counts = forecast.counts.as_ref().context("the forecast has no counts")?;
    let others = counts.ready + counts.leased;
    anyhow::ensure!(counts.scheduled == pending && others == 0, "expected {pending} messages, all scheduled");
    let evenly: Vec<&Due> = forecast.due.iter().take(HORIZONS as usize).collect();
    anyhow::ensure!(evenly.is_sorted_by_key(|due| due.messages), "cumulative forecast counts must not decrease");
    let first_and_last = (evenly.first().map(|due| due.messages), evenly.last().map(|due| due.messages));
    anyhow::ensure!(first_and_last == (Some(0), Some(pending)), "expected forecast counts from 0 to {pending}");
    Ok(())
}

/// Checks that a recall or reschedule succeeded for exactly one message.
fn done(mutation: &Mutation) -> anyhow::Result<()> {
    let outcomes: Vec<MutationOutcome> = mutation.mutated.iter().map(|mutated| mutated.outcome).collect();
    anyhow::ensure!(outcomes == [MutationOutcome::Done], "failed to recall or reschedule a message: {outcomes:?}");
    Ok(())
}

#[cfg(test)]
mod tests {
    use dwell_client::QueueCounts;

    use super::*;

    fn forecast(scheduled: u64, due: impl Fn(usize) -> u64) -> Forecast {
        let counts = QueueCounts { scheduled, ..Default::default() };
        let due = (0..HORIZONS as usize).map(|number| Due { messages: due(number), exact: true, ..Default::default() });
        Forecast { counts: Some(counts), due: due.collect(), now_ms: 0 }
    }

    #[test]
    fn an_inconsistent_forecast_is_rejected() {
        let last = HORIZONS as usize - 1;
        assert!(check_forecast(&forecast(10, |number| if number == last { 10 } else { 0 }), 10).is_ok());
        assert!(check_forecast(&forecast(9, |number| if number == last { 9 } else { 0 }), 10).is_err());
        assert!(check_forecast(&forecast(10, |number| if number == 0 { 1 } else { 10 }), 10).is_err());
        assert!(check_forecast(&forecast(10, |number| (number % 2 * 10) as u64), 10).is_err());
        assert!(check_forecast(&forecast(10, |_| 0), 10).is_err());
    }

    #[test]
    fn the_horizons_span_all_due_times() {
        let horizons = horizons(5);
        assert!(horizons[0] < Duration::from_millis(PENDING_FROM_MS));
        assert!(horizons[HORIZONS as usize - 1] > RESCHEDULED_AFTER);
        assert_eq!(horizons.last(), Some(&Duration::from_millis(5)));
    }
}
