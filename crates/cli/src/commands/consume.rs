//! `dwell consume`: prints messages as they arrive.

use std::pin::pin;
use std::time::Duration;

use anyhow::Context as _;
use clap::Args;
use dwell_client::{ConsumeOptions, Consumer, Delivery, Error};
use dwell_http::resources;
use futures::future::join_all;
use serde_json::json;
use tokio::task::JoinSet;

use crate::arguments::GlobalArguments;
use crate::arguments::settle::SettleArguments;
use crate::output::render::deaths_text;
use crate::output::{self, OutputFormat};
use crate::process::signals::shutdown_signal;
use crate::time::{format_time_ms, parse_duration, since_epoch_ms};

/// The largest number of messages that one poll can lease.
const BATCH_MAX: u32 = 1000;

#[derive(Debug, Args)]
pub struct ConsumeArguments {
    /// Queue to consume from
    queue: String,
    /// Maximum number of unacknowledged messages (1 to 10000, capped at --count)
    #[arg(long, default_value_t = 100, value_parser = clap::value_parser!(u32).range(1..=10_000))]
    credit: u32,
    /// Exit after this many messages
    ///
    /// Use this instead of piping to `head`, which can discard messages that have already been acknowledged.
    #[arg(long)]
    count: Option<u64>,
    /// Exit when no message has arrived for this long (up to 60s; 0 takes only what is ready) [default: keep waiting]
    ///
    /// The command then polls instead of attaching as a consumer, so the queue's --lease-timeout limits each lease.
    #[arg(long, value_name = "DURATION", value_parser = parse_duration)]
    #[arg(conflicts_with_all = ["consumer_id", "session_timeout"])]
    wait: Option<Duration>,
    #[command(flatten)]
    settle: SettleArguments,
    /// Consumer ID, used to resume the session after a disconnect
    #[arg(long)]
    consumer_id: Option<String>,
    /// Grace period after a disconnect before unacknowledged messages are redelivered (100ms to 24h) [server default:
    /// 30s]
    #[arg(long, value_name = "DURATION", value_parser = parse_duration, default_value = "0", hide_default_value = true)]
    session_timeout: Duration,
}

pub async fn run(global: &GlobalArguments, arguments: ConsumeArguments) -> anyhow::Result<()> {
    if let Some(count) = arguments.count.filter(|count| arguments.settle.no_ack && *count > arguments.credit.into()) {
        let credit = arguments.credit;
        anyhow::bail!(
            "with --no-ack, --count ({count}) must not exceed --credit ({credit}); raise --credit or lower --count"
        );
    }
    if let Some(wait) = arguments.wait {
        return poll(global, &arguments, wait).await;
    }

    // Lease no more than `--count` messages, so that the remaining messages stay available to other consumers.
    let wanted = u32::try_from(arguments.count.unwrap_or(u64::MAX)).unwrap_or(u32::MAX).max(1);
    let credit = arguments.credit.min(wanted);
    let mut options = ConsumeOptions::default().credit(credit).session_timeout(arguments.session_timeout);
    options.reconnect_forever = global.timeout.is_none();
    options.consumer_id = arguments.consumer_id.clone();
    let mut consumer = global.streaming_client()?.consume(&arguments.queue, options).await?;
    let mut unsettled = Unsettled::new(global.output);
    let result = print_all(global, &arguments, &mut consumer, &mut unsettled).await;
    let closed = consumer.close().await;
    // If the consumer was replaced or deleted, closing it can fail too. Prefer the original error, because it is the
    // root cause.
    if !result.as_ref().is_err_and(output::is_closed) {
        result?;
    }
    closed?;
    unsettled.into_result()
}

/// Prints and settles batches of messages, until `--count` is reached or none arrives within `wait`.
async fn poll(global: &GlobalArguments, arguments: &ConsumeArguments, wait: Duration) -> anyhow::Result<()> {
    let client = global.client()?;
    // Without acks, the credit is never returned.
    let unacknowledged_max = arguments.settle.no_ack.then_some(u64::from(arguments.credit));
    let wanted = arguments.count.or(unacknowledged_max).unwrap_or(u64::MAX);

    let mut unsettled = Unsettled::new(global.output);
    let mut received = 0;
    while received < wanted {
        let left = u32::try_from(wanted - received).unwrap_or(u32::MAX);
        let deliveries = client.receive(&arguments.queue, left.min(arguments.credit).min(BATCH_MAX), wait).await?;
        if deliveries.is_empty() {
            break;
        }
        received += deliveries.len() as u64;

        // A message that could not be printed is not settled, so it is redelivered when its lease ends.
        let mut settling = Vec::new();
        let printed = deliveries.iter().try_for_each(|delivery| {
            print(global.output, delivery)?;
            settling.push(arguments.settle.settle(delivery));
            anyhow::Ok(())
        });
        for settled in join_all(settling).await {
            unsettled.record(settled);
        }
        if printed.is_err() {
            return unsettled.into_result().and(printed);
        }
    }

    if received == 0 && global.output == OutputFormat::Table {
        output::line("no messages are ready")?;
    }
    unsettled.into_result()
}

/// The messages that may be redelivered because they were not successfully acked, nacked or rejected.
struct Unsettled {
    output: OutputFormat,
    messages: u64,
    /// The most recent error from an ack, nack or reject.
    reason: Option<Error>,
    /// Deliveries that are intentionally not acknowledged. They are kept until the consumer is closed, which requeues
    /// them. Dropping them earlier would count as a failed delivery attempt.
    kept: Vec<Delivery>,
}

impl Unsettled {
    fn new(output: OutputFormat) -> Unsettled {
        Unsettled { output, messages: 0, reason: None, kept: Vec::new() }
    }

    /// Records the result of an ack, nack or reject. A failure is reported immediately, because the command may run for
    /// a long time.
    fn record(&mut self, settled: Result<(), Error>) {
        if let Err(reason) = settled {
            output::notice(
                self.output,
                &format!("warning: a message was not settled and may be redelivered: {reason}"),
            );
            self.messages += 1;
            self.reason = Some(reason);
        }
    }

    /// Returns an error if any ack, nack or reject failed, so that scripts can detect that messages may be redelivered.
    fn into_result(self) -> anyhow::Result<()> {
        let Some(reason) = self.reason else { return Ok(()) };
        let messages = output::plural(self.messages, "message");
        Err(reason).with_context(|| format!("{messages} could not be settled and may be redelivered; last error"))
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
    let mut shutdown_signal = pin!(shutdown_signal());
    let mut printed = Ok(());
    while left > 0 {
        let delivery = tokio::select! {
            delivery = consumer.next() => delivery,
            Some(acknowledged) = acknowledging.join_next() => {
                unsettled.record(acknowledged?);
                continue;
            }
            signal = &mut shutdown_signal => {
                signal?;
                break;
            }
        };
        let Some(delivery) = delivery else { break };
        let delivery = delivery?;
        printed = print(global.output, &delivery);
        if printed.is_err() {
            // This message was not printed, so requeue it without counting a delivery attempt. Messages that were
            // already printed are acked, nacked or rejected as usual.
            unsettled.kept.push(delivery);
            break;
        }
        left -= 1;
        if arguments.settle.no_ack {
            unsettled.kept.push(delivery);
        } else {
            // Each ack lets the server send another message. Lower the prefetch limit so that no more than `--count`
            // messages are received in total.
            if let Some(left) = u32::try_from(left).ok().filter(|left| *left < arguments.credit) {
                // Ignore the error. If the consumer has closed, the following `next()` call reports the cause.
                let _ = consumer.set_credit(left).await;
            }
            let settle = arguments.settle.clone();
            acknowledging.spawn(async move { settle.settle(&delivery).await });
        }
    }
    while let Some(acknowledged) = acknowledging.join_next().await {
        unsettled.record(acknowledged?);
    }
    printed
}

/// Prints a delivery.
fn print(format: OutputFormat, delivery: &Delivery) -> anyhow::Result<()> {
    let handle = &delivery.handle;
    let message = &delivery.message;
    let received_at_ms = since_epoch_ms(delivery.received_at);
    if format == OutputFormat::Table {
        let again = match delivery.attempt {
            ..=1 => String::new(),
            attempt => format!(" (attempt {attempt})"),
        };
        let dead = match deaths_text(&delivery.deaths) {
            deaths if deaths.is_empty() => deaths,
            deaths => format!(" (previously {deaths})"),
        };
        let text = output::body_text(&message.body);
        return output::line(format!(
            "{}  {:>8}  {text}{again}{dead}",
            format_time_ms(received_at_ms),
            handle.sequence
        ));
    }
    let mut value = json!(resources::Message::from(dwell_proto::v1::Delivery {
        handle: Some(handle.clone()),
        message: Some(message.clone()),
        attempt: delivery.attempt,
        published_at_ms: delivery.published_at_ms,
        due_at_ms: delivery.due_at_ms,
        lease_deadline_ms: delivery.lease_deadline_ms,
        exchange: delivery.exchange.clone(),
        routing_key: delivery.routing_key.clone(),
        group: delivery.group.clone(),
        deaths: delivery.deaths.clone(),
        ..Default::default()
    }));
    value["received_at"] = json!(format_time_ms(received_at_ms));
    output::line(value)
}
