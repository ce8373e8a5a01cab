//! Options that describe a message to publish.

use std::path::PathBuf;
use std::time::Duration;

use anyhow::Context;
use bytes::Bytes;
use clap::Args;
use dwell_client::PublishMessage;

use super::builder::SetIfSome as _;
use crate::time::parse_duration;

/// The routing options and properties of a message.
#[derive(Debug, Args)]
pub struct MessageArguments {
    /// Publish to this exchange instead of directly to a queue
    #[arg(long)]
    exchange: Option<String>,
    /// Routing key to use with --exchange
    #[arg(long, visible_alias = "key", value_name = "KEY", requires = "exchange")]
    routing_key: Option<String>,
    /// Fail if the message cannot be routed to any queue
    #[arg(long)]
    mandatory: bool,
    /// Delay delivery by this duration, such as 250ms, 1h30m or PT5M (up to 3650d) [default: the queue's default
    /// delay]
    #[arg(long, value_name = "DURATION", value_parser = parse_duration, allow_hyphen_values = true)]
    delay: Option<Duration>,
    /// Time to live, measured from when the message becomes ready for delivery
    #[arg(long, value_name = "DURATION", value_parser = parse_duration)]
    ttl: Option<Duration>,
    /// Priority from 0 to 255; higher priorities are delivered first
    #[arg(long, default_value_t = 0)]
    priority: u8,
    /// Skip publishing if a message with this dedupe ID was published within the queue's deduplication window
    #[arg(long, value_name = "ID")]
    dedupe_id: Option<String>,
    /// Skip duplicates for as long as this message is in the queue, instead of using the deduplication window
    #[arg(long, requires = "dedupe_id")]
    unique: bool,
    /// Message group, the key of per-group limits; by default, a group is delivered in order, one message at a time
    #[arg(long)]
    group: Option<String>,
    /// Add a header (repeatable)
    #[arg(long = "header", value_name = "KEY=VALUE", value_parser = parse_header)]
    headers: Vec<(String, String)>,
    /// MIME type of the body
    #[arg(long)]
    content_type: Option<String>,
    /// Application-defined ID, which can be used to look up, recall or replace the message
    #[arg(long, visible_alias = "id", value_name = "ID")]
    message_id: Option<String>,
    /// ID that links a reply to its request
    #[arg(long, value_name = "ID")]
    correlation_id: Option<String>,
    /// Address that replies should be sent to
    #[arg(long)]
    reply_to: Option<String>,
}

/// The source of a message body.
#[derive(Debug, Args)]
pub struct BodyArguments {
    /// Message body
    #[arg(long, conflicts_with = "file")]
    body: Option<String>,
    /// Read the message body from this file
    #[arg(long, value_name = "FILE")]
    file: Option<PathBuf>,
}

impl BodyArguments {
    /// Returns the body from `--body` or `--file`, or `None` if neither was specified.
    pub fn read(&self) -> anyhow::Result<Option<Bytes>> {
        Ok(match (&self.body, &self.file) {
            (Some(body), _) => Some(Bytes::from(body.clone())),
            (None, Some(file)) => {
                Some(std::fs::read(file).with_context(|| format!("cannot read {}", file.display()))?.into())
            }
            (None, None) => None,
        })
    }
}

impl MessageArguments {
    /// Builds a message addressed to the specified exchange, or to `queue` if no exchange was specified.
    pub fn message(&self, queue: Option<&str>, body: Bytes) -> PublishMessage {
        let key = self.routing_key.as_deref().or(queue).unwrap_or_default();
        let mut message = PublishMessage::new(key, body)
            .priority(self.priority)
            .set_if_some(self.exchange.as_ref(), PublishMessage::exchange);
        if self.mandatory {
            message = message.mandatory();
        }
        for (key, value) in &self.headers {
            message = message.header(key, value);
        }
        if self.unique {
            message = message.unique();
        }
        message
            .set_if_some(self.delay, PublishMessage::delay)
            .set_if_some(self.ttl, PublishMessage::ttl)
            .set_if_some(self.dedupe_id.as_ref(), PublishMessage::dedupe_id)
            .set_if_some(self.group.as_ref(), PublishMessage::group)
            .set_if_some(self.content_type.as_ref(), PublishMessage::content_type)
            .set_if_some(self.message_id.as_ref(), PublishMessage::message_id)
            .set_if_some(self.correlation_id.as_ref(), PublishMessage::correlation_id)
            .set_if_some(self.reply_to.as_ref(), PublishMessage::reply_to)
    }

    /// Formats the destination (a queue or an exchange) for display.
    pub fn destination(&self, queue: Option<&str>) -> String {
        match &self.exchange {
            Some(exchange) => format!("exchange {exchange}"),
            None => queue.unwrap_or_default().to_owned(),
        }
    }

    pub fn has_exchange(&self) -> bool {
        self.exchange.is_some()
    }

    /// Returns the value of `--delay`, unless it is zero.
    pub fn delay(&self) -> Option<Duration> {
        self.delay.filter(|delay| !delay.is_zero())
    }
}

/// Parses `KEY=VALUE`.
pub fn parse_header(text: &str) -> Result<(String, String), String> {
    let (key, value) = text.split_once('=').ok_or("expected KEY=VALUE")?;
    Ok((key.to_owned(), value.to_owned()))
}
