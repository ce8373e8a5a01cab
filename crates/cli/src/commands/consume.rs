//! `dwell consume`: prints messages as they come.

use std::pin::pin;
use std::time::Duration;

use anyhow::Context as _;
use clap::Args;
use dwell_client::{ConsumeOptions, Consumer, Delivery, Error};
use serde_json::json;
use tokio::task::JoinSet;

use super::settle::SettleArguments;
use crate::arguments::{GlobalArguments, Output};
use crate::output;
use crate::render::{add_message, deaths_json, deaths_text};
use crate::signals::told_to_end;
use crate::times::{parse_duration, show_ms, since_epoch_ms};

#[derive(Debug, Args)]
pub struct ConsumeArguments {
    /// The queue to consume
    queue: String,
    /// How many messages to hold unacknowledged: 1 to 10000, and no more than are asked for
    #[arg(long, default_value_t = 100, value_parser = clap::value_parser!(u32).range(1..=10_000))]
    credit: u32,
    /// End after so many messages. A pipe that ends sooner (`| head`) loses what it was sent
    #[arg(long)]
    count: Option<u64>,
    #[command(flatten)]
    settle: SettleArguments,
    /// The consumer's id, to resume it by
    #[arg(long)]
    consumer_id: Option<String>,
    /// How long what it holds stays leased when it breaks off: 100ms to 24h [server's default: 30s]
    #[arg(long, value_parser = parse_duration, default_value = "0", hide_default_value = true)]
    session_timeout: Duration,
}

pub async fn run(global: &GlobalArguments, arguments: ConsumeArguments) -> anyhow::Result<()> {
    if let Some(count) = arguments.count.filter(|count| arguments.settle.no_ack && *count > arguments.credit.into()) {
        let credit = arguments.credit;
        anyhow::bail!(
            "with --no-ack no more come than --credit, {credit}, and --count is {count}: raise the one, or lower the other"
        );
    }
    // Whoever wants few does not keep others from the rest.
    let wanted = u32::try_from(arguments.count.unwrap_or(u64::MAX)).unwrap_or(u32::MAX).max(1);
    let credit = arguments.credit.min(wanted);
    let mut options = ConsumeOptions::default().credit(credit).session_timeout(arguments.session_timeout);
    options.consumer_id = arguments.consumer_id.clone();
    let mut consumer = global.streaming_client()?.consume(&arguments.queue, options).await?;
    let mut unsettled = Unsettled { output: global.output, messages: 0, reason: None, kept: Vec::new() };
    let result = print_all(global, &arguments, &mut consumer, &mut unsettled).await;
    let closed = consumer.close().await;
    // A displaced or deleted consumer need not be closed; its error is the first one.
    if !result.as_ref().is_err_and(output::is_closed) {
        result?;
    }
    closed?;
    unsettled.into_result()
}

/// Messages that were printed, and may come again though they were to be settled.
struct Unsettled {
    output: Output,
    messages: u64,
    /// Why the last one of them is not.
    reason: Option<Error>,
    /// Those that nobody wanted settled. Held until the consumer gives them back: dropped before, each would have been tried.
    kept: Vec<Delivery>,
}

impl Unsettled {
    /// Takes in how settling a message ended, and tells of a failure at once: the command may go on for long.
    fn note(&mut self, settled: Result<(), Error>) {
        if let Err(reason) = settled {
            output::note(self.output, &format!("warning: a message was not settled and may come again: {reason}"));
            self.messages += 1;
            self.reason = Some(reason);
        }
    }

    /// Who acts on what was printed is to know that it may come again.
    fn into_result(self) -> anyhow::Result<()> {
        let Some(reason) = self.reason else { return Ok(()) };
        Err(reason)
            .with_context(|| format!("{} messages were not settled and may come again; the last one", self.messages))
    }
}

async fn print_all(
    global: &GlobalArguments,
    arguments: &ConsumeArguments,
    consumer: &mut Consumer,
    unsettled: &mut Unsettled,
) -> anyhow::Result<()> {
    let mut acknowledging: JoinSet<Result<(), Error>> = JoinSet::new();
    let mut left = arguments.count.unwrap_or(u64::MAX);
    let mut told_to_end = pin!(told_to_end());
    let mut printed = Ok(());
    while left > 0 {
        let delivery = tokio::select! {
            delivery = consumer.next() => delivery,
            Some(acknowledged) = acknowledging.join_next() => {
                unsettled.note(acknowledged?);
                continue;
            }
            told = &mut told_to_end => {
                told?;
                break;
            }
        };
        let Some(delivery) = delivery else { break };
        let delivery = delivery?;
        printed = print(global.output, &delivery);
        if printed.is_err() {
            // Nobody has seen it: it goes back untried, and those that were printed are still settled.
            unsettled.kept.push(delivery);
            break;
        }
        left -= 1;
        if arguments.settle.no_ack {
            unsettled.kept.push(delivery);
        } else {
            // Each that is settled makes room for another one.
            if let Some(left) = u32::try_from(left).ok().filter(|left| *left < arguments.credit) {
                // If it has ended, the next delivery says why.
                let _ = consumer.set_credit(left).await;
            }
            let settle = arguments.settle.clone();
            acknowledging.spawn(async move { settle.settle(&delivery).await });
        }
    }
    while let Some(acknowledged) = acknowledging.join_next().await {
        unsettled.note(acknowledged?);
    }
    printed
}

/// Prints a delivery.
pub fn print(format: Output, delivery: &Delivery) -> anyhow::Result<()> {
    let handle = &delivery.handle;
    let message = &delivery.message;
    let received_at_ms = since_epoch_ms(delivery.received_at);
    if format == Output::Table {
        let again = match delivery.delivery_count {
            0 => String::new(),
            count => format!(" (came back {count} times)"),
        };
        let dead = match deaths_text(&delivery.deaths) {
            deaths if deaths.is_empty() => deaths,
            deaths => format!(" (dead letter: {deaths})"),
        };
        let text = output::body_text(&message.body);
        return output::line(format!("{}  {:>8}  {text}{again}{dead}", show_ms(received_at_ms), handle.sequence));
    }
    let mut value = json!({
        "namespace": handle.namespace,
        "queue": handle.queue,
        "sequence": handle.sequence,
        "delivery_count": delivery.delivery_count,
        "published_at_ms": delivery.published_at_ms,
        "ready_at_ms": delivery.ready_at_ms,
        "received_at_ms": received_at_ms,
        "lease_deadline_ms": delivery.lease_deadline_ms,
        "exchange": delivery.exchange,
        "routing_key": delivery.routing_key,
        "group": delivery.group,
        "deaths": deaths_json(&delivery.deaths),
        "body": output::body_json(&message.body),
    });
    add_message(&mut value, message);
    output::line(value)
}
