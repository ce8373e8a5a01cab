//! `dwell publish`: publishes messages.

use std::collections::VecDeque;
use std::io::IsTerminal;

use anyhow::Context;
use bytes::Bytes;
use clap::Args;
use dwell_client::{
    Confirm, Error, OriginalState, PublishMessage, PublishOutcome, Published, Publisher, PublisherOptions,
};
use serde_json::{Value, json};
use tokio::io::{AsyncBufReadExt, BufReader};

use crate::arguments::message::{BodyArguments, MessageArguments};
use crate::arguments::{GlobalArguments, SetIfSome as _};
use crate::output::render::handle_text;
use crate::output::{self, OutputFormat, json_fields};
use crate::time::parse_time_ms;

/// The "Exit status" help text for `dwell publish`.
pub const EXIT_STATUS: &str = "\
Exit status:
  0  Every message was stored or skipped as a duplicate
  1  At least one message was not stored";

/// The maximum number of unconfirmed publishes, high enough to keep the stream busy.
const UNCONFIRMED: usize = 2000;

#[derive(Debug, Args)]
pub struct PublishArguments {
    /// Queue to publish to
    #[arg(required_unless_present = "exchange", conflicts_with_all = ["exchange", "key"])]
    queue: Option<String>,
    #[command(flatten)]
    body: BodyArguments,
    /// Number of times to publish the body from --body or --file
    #[arg(long, default_value_t = 1)]
    count: u64,
    #[command(flatten)]
    message: MessageArguments,
    /// Deliver at this time (RFC 3339, such as 2030-01-01T12:00:00Z, or Unix milliseconds)
    #[arg(long, alias = "at", value_name = "TIME", value_parser = parse_time_ms, allow_hyphen_values = true)]
    #[arg(conflicts_with = "delay")]
    deliver_at: Option<i64>,
    /// Expire the message at this time
    #[arg(long, value_name = "TIME", value_parser = parse_time_ms, allow_hyphen_values = true)]
    expire_at: Option<i64>,
}

impl PublishArguments {
    fn message(&self, body: Bytes) -> PublishMessage {
        self.message
            .message(self.queue.as_deref(), body)
            .set_if_some(self.deliver_at, PublishMessage::deliver_at_ms)
            .set_if_some(self.expire_at, PublishMessage::expire_at_ms)
    }

    fn when(&self) -> &'static str {
        if self.message.is_delayed() || self.deliver_at.is_some() { ", scheduled" } else { "" }
    }
}

pub async fn run(global: &GlobalArguments, arguments: PublishArguments) -> anyhow::Result<()> {
    let publisher = global.streaming_client()?.publisher(PublisherOptions::default());
    let mut run = Run {
        publisher,
        output: global.output,
        unconfirmed: VecDeque::new(),
        stored: 0,
        duplicates: 0,
        last: None,
        not_stored: 0,
        reason: None,
    };
    let body = arguments.body.read()?;
    // Report the confirmed messages even if a later one fails.
    let result = match body {
        Some(body) => run.repeat(&arguments, body).await,
        None => run.lines(&arguments).await,
    };
    run.summarize(&arguments)?;
    result?;
    match run.reason {
        Some(reason) if run.not_stored > 1 => {
            Err(reason).with_context(|| format!("{} messages were not stored; last error", run.not_stored))
        }
        Some(reason) => Err(reason.into()),
        None => Ok(()),
    }
}

struct Run {
    publisher: Publisher,
    output: OutputFormat,
    unconfirmed: VecDeque<Confirm>,
    /// The number of accepted messages, including duplicates.
    stored: u64,
    duplicates: u64,
    last: Option<Published>,
    not_stored: u64,
    /// The error from the most recent failed publish.
    reason: Option<Error>,
}

impl Run {
    async fn repeat(&mut self, arguments: &PublishArguments, body: Bytes) -> anyhow::Result<()> {
        for _ in 0..arguments.count {
            self.publish(arguments.message(body.clone())).await?;
        }
        self.confirm_down_to(0).await
    }

    async fn lines(&mut self, arguments: &PublishArguments) -> anyhow::Result<()> {
        if std::io::stdin().is_terminal() {
            eprintln!("Enter one message per line. Press Ctrl-D to finish.");
        }
        let mut count = 0_u64;
        let mut lines = BufReader::new(tokio::io::stdin()).lines();
        loop {
            // Report confirmations while waiting for the next line.
            tokio::select! {
                line = lines.next_line() => match line.context("cannot read standard input")? {
                    Some(line) => {
                        count += 1;
                        self.publish(arguments.message(line.into())).await?;
                    }
                    None => break,
                },
                confirmed = next_confirmed(&mut self.unconfirmed), if !self.unconfirmed.is_empty() => {
                    self.record(confirmed?)?;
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
            self.record(confirmed)?;
        }
        Ok(())
    }

    fn record(&mut self, outcomes: Vec<PublishOutcome>) -> anyhow::Result<()> {
        for outcome in outcomes {
            if self.output == OutputFormat::Json {
                output::line(to_json(&outcome))?;
            }
            self.duplicates += u64::from(matches!(outcome, PublishOutcome::Duplicate(_)));
            match outcome.stored() {
                Ok(published) => {
                    self.stored += 1;
                    self.last = Some(published);
                }
                Err(reason) => {
                    self.not_stored += 1;
                    self.reason = Some(reason);
                }
            }
        }
        Ok(())
    }

    fn summarize(&self, arguments: &PublishArguments) -> anyhow::Result<()> {
        if self.output == OutputFormat::Json {
            return Ok(());
        }
        match (&self.last, self.stored) {
            (_, 0) => Ok(()),
            (Some(published), 1) => output::line(describe(published, arguments.when())),
            (_, count) => {
                let destination = arguments.message.destination(arguments.queue.as_deref());
                let duplicates = match self.duplicates {
                    0 => String::new(),
                    count => format!("; skipped {}", output::plural(count, "duplicate")),
                };
                let messages = output::plural(count - self.duplicates, "message");
                output::line(format!("published {messages} to {destination}{duplicates}"))
            }
        }
    }
}

fn describe(published: &Published, when: &str) -> String {
    let handles: Vec<_> = std::iter::once(&published.handle)
        .chain(published.additional.iter().map(|copy| &copy.handle))
        .map(handle_text)
        .collect();
    let handles = handles.join(" and ");
    match published.original_state {
        // At least one queue discarded the message as a duplicate. Other destination queues may still have stored it.
        Some(original_state) => {
            format!("skipped duplicate: {handles} has the same dedupe ID and {}", state_text(original_state))
        }
        None if published.duplicate => format!("already published as {handles}"),
        None => format!("published {handles}{when}"),
    }
}

fn state_text(original_state: OriginalState) -> &'static str {
    match original_state {
        OriginalState::Unspecified => "was published earlier",
        OriginalState::Scheduled => "is scheduled",
        OriginalState::Ready => "is ready",
        OriginalState::Leased => "is leased to a consumer",
        OriginalState::Gone => "is no longer in the queue",
    }
}

fn state_name(original_state: Option<OriginalState>) -> Option<&'static str> {
    Some(match original_state? {
        OriginalState::Unspecified => return None,
        OriginalState::Scheduled => "scheduled",
        OriginalState::Ready => "ready",
        OriginalState::Leased => "leased",
        OriginalState::Gone => "gone",
    })
}

fn to_json(outcome: &PublishOutcome) -> Value {
    let published = match outcome {
        PublishOutcome::Stored(published) | PublishOutcome::Duplicate(published) => published,
        PublishOutcome::Unroutable => return json!({ "outcome": "unroutable" }),
        PublishOutcome::Rejected { queue } => return json!({ "outcome": "rejected", "rejected_by": queue }),
    };
    let additional = published.additional.iter().map(
        |copy| json!({ "queue": copy.handle.queue, "sequence": copy.handle.sequence, "duplicate": copy.duplicate }),
    );
    json_fields! {
        published.handle => namespace, queue, sequence;
        "outcome": if matches!(outcome, PublishOutcome::Duplicate(_)) { "duplicate" } else { "stored" },
        "duplicate": published.duplicate,
        "original_state": state_name(published.original_state),
        "additional": additional.collect::<Vec<_>>(),
    }
}

/// Waits for the oldest confirmation and removes it from `unconfirmed`. This function is cancel safe.
async fn next_confirmed(unconfirmed: &mut VecDeque<Confirm>) -> Result<Vec<PublishOutcome>, Error> {
    let Some(oldest) = unconfirmed.front_mut() else { return Ok(Vec::new()) };
    let result = oldest.outcomes().await;
    unconfirmed.pop_front();
    result
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn outcomes_are_named_in_json() {
        assert_eq!(to_json(&PublishOutcome::Unroutable), json!({ "outcome": "unroutable" }));
        let rejected = to_json(&PublishOutcome::Rejected { queue: "full".into() });
        assert_eq!(rejected["rejected_by"], "full");
        assert_eq!(state_name(Some(OriginalState::Leased)), Some("leased"));
    }
}
