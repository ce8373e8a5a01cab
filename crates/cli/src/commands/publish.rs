//! `dwell publish`: publishes messages.

mod render;

use std::collections::{BTreeMap, VecDeque};
use std::io::IsTerminal;
use std::time::{Duration, SystemTime};

use anyhow::Context;
use bytes::Bytes;
use clap::Args;
use dwell_client::{
    CalendarTiming, Client, Confirm, ConflictAction, Error, MessageState, PublishMessage, PublishOutcome, Published,
    Publisher, PublisherOptions,
};
use tokio::io::{AsyncBufReadExt, BufReader};
use tokio::time::timeout;

use crate::arguments::calendar_timing::CalendarTimingArguments;
use crate::arguments::message::{BodyArguments, MessageArguments};
use crate::arguments::{GlobalArguments, SetIfSome as _, Time, one_of};
use crate::output::render::value_name;
use crate::output::{self, OutputFormat};
use crate::time::{format_time_ms, parse_duration, since_epoch_ms};

/// The "Exit status" help text for `dwell publish`.
pub const EXIT_STATUS: &str = "\
Exit status:
  0  Every message was stored, skipped as a duplicate, or resolved by --on-conflict
  1  At least one message was not stored";

/// The maximum number of unconfirmed publishes, high enough to keep the stream busy.
const UNCONFIRMED: usize = 2000;
/// The timeout for reading the due time of a published message.
const LOOKUP_TIMEOUT: Duration = Duration::from_secs(10);
/// The largest body that is downloaded again to learn its due time.
const LOOKUP_BYTES_MAX: usize = 64 * 1024;

#[derive(Debug, Args)]
pub struct PublishArguments {
    /// Queue to publish to
    #[arg(required_unless_present = "exchange", conflicts_with_all = ["exchange", "routing_key"])]
    queue: Option<String>,
    #[command(flatten)]
    body: BodyArguments,
    /// Number of times to publish the body from --body or --file
    #[arg(long, default_value_t = 1)]
    count: u64,
    #[command(flatten)]
    message: MessageArguments,
    /// Due time, such as "2030-01-01 09:00 Europe/Berlin", 2030-01-01T08:00:00Z or Unix milliseconds
    ///
    /// A time without a zone is in --time-zone, or else in this machine's zone.
    #[arg(long, visible_alias = "at", value_name = "TIME", allow_hyphen_values = true)]
    #[arg(conflicts_with = "delay")]
    due_at: Option<Time>,
    #[command(flatten)]
    calendar: CalendarTimingArguments,
    /// Expire the message at this time, which must be after its due time
    #[arg(long, value_name = "TIME", allow_hyphen_values = true)]
    expires_at: Option<Time>,
    /// Action to take if a message with the same --message-id is scheduled, ready or awaiting a retry
    ///
    /// If the only such message is leased, the new message is delivered after that lease ends.
    #[arg(long, value_parser = one_of::<ConflictAction>(), value_name = "ACTION")]
    #[arg(requires = "message_id", conflicts_with_all = ["dedupe_id", "unique"])]
    on_conflict: Option<ConflictAction>,
    /// Maximum time after the first publish that replacements can postpone the message (at least --delay)
    #[arg(long, value_name = "DURATION", value_parser = parse_max_wait)]
    #[arg(requires = "on_conflict", conflicts_with_all = ["due_at", "calendar"])]
    max_wait: Option<Duration>,
}

/// Rejects zero, which the API reads as "no limit".
fn parse_max_wait(text: &str) -> Result<Duration, String> {
    match parse_duration(text)? {
        Duration::ZERO => Err("must be greater than zero; omit the option for no limit".to_owned()),
        max_wait => Ok(max_wait),
    }
}

pub async fn run(global: &GlobalArguments, arguments: PublishArguments) -> anyhow::Result<()> {
    let client = global.streaming_client()?;
    let body = arguments.body.read()?;
    let mut run = Run {
        publisher: client.publisher(PublisherOptions::default()),
        client,
        arguments: &arguments,
        due_at_ms: global.zone().resolve_optional(arguments.due_at)?,
        calendar: arguments.calendar.timing(global.zone()),
        expires_at_ms: global.zone().resolve_optional(arguments.expires_at)?,
        output: global.output,
        is_large: body.as_ref().is_some_and(|body| body.len() > LOOKUP_BYTES_MAX),
        unconfirmed: VecDeque::new(),
        stored: 0,
        duplicates: 0,
        conflicts: BTreeMap::new(),
        last: None,
        last_due_at_ms: None,
        not_stored: 0,
        reason: None,
    };
    // Report the confirmed messages even if a later one fails.
    let result = match body {
        Some(body) => run.repeat(body).await,
        None => run.lines().await,
    };
    run.summarize()?;
    result?;
    match run.reason {
        Some(reason) if run.not_stored > 1 => {
            Err(reason).with_context(|| format!("{} messages were not stored; last error", run.not_stored))
        }
        Some(reason) => Err(reason.into()),
        None => Ok(()),
    }
}

struct Run<'a> {
    arguments: &'a PublishArguments,
    due_at_ms: Option<i64>,
    calendar: Option<CalendarTiming>,
    expires_at_ms: Option<i64>,
    client: Client,
    publisher: Publisher,
    output: OutputFormat,
    /// Whether the body exceeds [`LOOKUP_BYTES_MAX`].
    is_large: bool,
    unconfirmed: VecDeque<Confirm>,
    /// The number of accepted messages, including duplicates.
    stored: u64,
    duplicates: u64,
    /// The number of messages with each outcome of `--on-conflict`.
    conflicts: BTreeMap<String, u64>,
    last: Option<Published>,
    last_due_at_ms: Option<i64>,
    not_stored: u64,
    /// The error from the most recent failed publish.
    reason: Option<Error>,
}

impl Run<'_> {
    fn message(&self, body: Bytes) -> PublishMessage {
        let PublishArguments { queue, message, on_conflict, max_wait, .. } = self.arguments;
        message
            .message(queue.as_deref(), body)
            .set_if_some(self.due_at_ms, PublishMessage::due_at_ms)
            .set_if_some(self.calendar.clone(), PublishMessage::calendar)
            .set_if_some(self.expires_at_ms, PublishMessage::expires_at_ms)
            .set_if_some(*on_conflict, PublishMessage::on_conflict)
            .set_if_some(*max_wait, PublishMessage::max_wait)
    }

    /// Returns the due time that the options request for a message published now, by the local clock.
    fn requested_due_at_ms(&self) -> Option<i64> {
        self.due_at_ms.or_else(|| SystemTime::now().checked_add(self.arguments.message.delay()?).map(since_epoch_ms))
    }

    async fn repeat(&mut self, body: Bytes) -> anyhow::Result<()> {
        for _ in 0..self.arguments.count {
            self.publish(self.message(body.clone())).await?;
        }
        self.confirm_down_to(0).await
    }

    async fn lines(&mut self) -> anyhow::Result<()> {
        if std::io::stdin().is_terminal() {
            output::error_line("Enter one message per line. Press Ctrl-D to finish.");
        }
        let mut count = 0_u64;
        let mut lines = BufReader::new(tokio::io::stdin()).lines();
        loop {
            // Report confirmations while waiting for the next line.
            tokio::select! {
                line = lines.next_line() => match line.context("cannot read standard input")? {
                    Some(line) => {
                        count += 1;
                        self.publish(self.message(line.into())).await?;
                    }
                    None => break,
                },
                confirmed = next_confirmed(&mut self.unconfirmed), if !self.unconfirmed.is_empty() => {
                    self.record(confirmed?).await?;
                }
            }
        }
        if count == 0 {
            output::notice(self.output, "nothing was published: standard input is empty; use --body or --file");
        }
        self.confirm_down_to(0).await
    }

    async fn publish(&mut self, message: PublishMessage) -> anyhow::Result<()> {
        let confirm = self.publisher.submit_one(message).await?;
        self.unconfirmed.push_back(confirm);
        self.confirm_down_to(UNCONFIRMED).await
    }

    async fn confirm_down_to(&mut self, unconfirmed: usize) -> anyhow::Result<()> {
        while self.unconfirmed.len() > unconfirmed {
            let confirmed = next_confirmed(&mut self.unconfirmed).await?;
            self.record(confirmed).await?;
        }
        Ok(())
    }

    /// Returns the due time of a message that was just confirmed, or `None` if it is not known to be delayed.
    ///
    /// A confirm has a due time only with `--on-conflict` or `--calendar`. Otherwise, the first message is read back,
    /// because the cluster's clock and the queue's default delay determine the time. The requested time is used for
    /// later messages, and if the message is large or cannot be read.
    async fn due_at_ms(&self, published: &Published) -> Option<i64> {
        if let Some(conflict) = published.conflict {
            return Some(conflict.due_at_ms);
        }
        if published.due_at_ms.is_some() {
            return published.due_at_ms;
        }
        let requested = self.requested_due_at_ms();
        if self.stored == 0
            && !self.is_large
            && (requested.is_some() || self.may_delay(&published.handle.queue).await)
            && let Ok(Ok(stored)) = timeout(LOOKUP_TIMEOUT, self.client.get_message(&published.handle)).await
            && stored.state() == MessageState::Scheduled
            && stored.attempt == 0
        {
            return Some(stored.due_at_ms);
        }
        requested
    }

    /// Returns whether an exchange or the queue may delay a message. Asking avoids a read, which the audit log records.
    async fn may_delay(&self, queue: &str) -> bool {
        if self.arguments.message.has_exchange() {
            return true;
        }
        let Ok(Ok(queue)) = timeout(LOOKUP_TIMEOUT, self.client.describe_queue(queue)).await else { return false };
        queue.settings.is_some_and(|settings| settings.default_delay_ms > 0)
    }

    async fn record(&mut self, outcomes: Vec<PublishOutcome>) -> anyhow::Result<()> {
        for outcome in outcomes {
            let due_at_ms = match &outcome {
                PublishOutcome::Stored(published) => self.due_at_ms(published).await,
                PublishOutcome::Duplicate(published) => published.due_at_ms,
                _ => None,
            };
            if self.output == OutputFormat::Json {
                output::line(render::to_json(&outcome, due_at_ms))?;
            }
            self.duplicates += u64::from(matches!(outcome, PublishOutcome::Duplicate(_)));
            match outcome.stored() {
                Ok(published) => {
                    self.stored += 1;
                    if let Some(conflict) = published.conflict {
                        *self.conflicts.entry(value_name(conflict.outcome()).to_owned()).or_default() += 1;
                    }
                    self.last = Some(published);
                    self.last_due_at_ms = due_at_ms;
                }
                Err(reason) => {
                    self.not_stored += 1;
                    self.reason = Some(reason);
                }
            }
        }
        Ok(())
    }

    fn summarize(&self) -> anyhow::Result<()> {
        if self.output == OutputFormat::Json {
            return Ok(());
        }
        match (&self.last, self.stored) {
            (_, 0) => Ok(()),
            (Some(published), 1) => output::line(render::describe(published, self.last_due_at_ms)),
            (_, count) => {
                let destination = self.arguments.message.destination(self.arguments.queue.as_deref());
                let messages = output::plural(count - self.duplicates, "message");
                let mut parts = vec![format!("published {messages} to {destination}")];
                if self.duplicates > 0 {
                    parts.push(format!("skipped {}", output::plural(self.duplicates, "duplicate")));
                }
                parts.extend(self.conflicts.iter().map(|(outcome, count)| format!("{count} {outcome}")));
                parts.extend(self.last_due_at_ms.map(|at_ms| format!("the last is due {}", format_time_ms(at_ms))));
                output::line(parts.join("; "))
            }
        }
    }
}

/// Waits for the oldest confirmation and removes it from `unconfirmed`. This function is cancel safe.
async fn next_confirmed(unconfirmed: &mut VecDeque<Confirm>) -> Result<Vec<PublishOutcome>, Error> {
    let Some(oldest) = unconfirmed.front_mut() else { return Ok(Vec::new()) };
    let result = oldest.outcomes().await;
    unconfirmed.pop_front();
    result
}
