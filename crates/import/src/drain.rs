//! Moves messages from RabbitMQ queues to Dwell.

use std::path::PathBuf;
use std::time::{Duration, Instant, SystemTime};

use anyhow::{Context as _, anyhow, bail, ensure};
use dwell_admin::{Report, plural};
use dwell_amqp::imported_message;
use dwell_client::{Client, Confirm, Error, Overflow, PublishMessage, Publisher, PublisherOptions};
use futures::future::BoxFuture;
use futures::stream::FuturesOrdered;
use futures::{FutureExt as _, StreamExt as _};
use lapin::message::Delivery;
use lapin::options::{
    BasicAckOptions, BasicCancelOptions, BasicConsumeOptions, BasicGetOptions, BasicQosOptions, QueueDeclareOptions,
};
use lapin::types::FieldTable;
use lapin::{Acker, Channel, Connection};
use serde_json::json;

use crate::definitions::ImportedQueue;
use crate::plan::print_warnings;
use crate::remaining_delay::{self, Queues};
use crate::selection::Selection;
use crate::source;

/// The maximum number of messages in flight. It is low because each message can be as large as 16 MiB.
const WINDOW: u16 = 32;
/// If no message arrives for this long, the import checks whether the RabbitMQ queue is empty.
const IDLE_TIMEOUT: Duration = Duration::from_millis(500);
/// The interval between progress reports.
const PROGRESS_INTERVAL: Duration = Duration::from_secs(2);

/// Moves all messages from the broker at `uri`, one queue at a time, preserving their order. The selection defaults to
/// the virtual host in `uri`. `authority` is a file of CA certificates for an `amqps://` broker.
///
/// After an interruption, unacknowledged messages remain in RabbitMQ, and another run may duplicate them in Dwell. A
/// queue that cannot be emptied does not prevent the remaining queues from being drained.
///
/// # Errors
/// Fails if any queue could not be emptied, or if either broker is unreachable.
pub async fn move_messages(
    cluster: &Client,
    selection: Selection<'_>,
    uri: &str,
    authority: Option<PathBuf>,
    report: &dyn Report,
) -> anyhow::Result<()> {
    let in_uri = source::parse_vhost(uri)?;
    let vhosts = Selection { vhost: selection.vhost.or(Some(&in_uri)), ..selection }.read(report)?;
    let connection = source::connect(uri, authority).await.context("cannot connect to RabbitMQ")?;
    for vhost in vhosts {
        print_warnings(report, &vhost.definitions.drain_warnings)?;
        drain_vhost(report, &cluster.with_namespace(vhost.namespace), &connection, vhost.definitions.queues).await?;
    }
    Ok(())
}

async fn drain_vhost(
    report: &dyn Report,
    client: &Client,
    connection: &Connection,
    mut queues: Vec<ImportedQueue>,
) -> anyhow::Result<()> {
    let listed = client.list_queues("").await.context("cannot list the imported queues")?;
    let settings: Queues = listed.into_iter().map(|queue| (queue.name, queue.settings.unwrap_or_default())).collect();
    // Drain wait queues first. Otherwise, their messages could expire into a queue that has already been drained.
    queues.sort_by_key(|queue| settings.get(&queue.name).map(|it| (it.dead_letter.is_none(), it.message_ttl_ms == 0)));
    let publisher = client.publisher(PublisherOptions::default());
    let mut kept = 0_usize;
    for queue in &queues {
        if queue.settings.values().auto_delete {
            // Skip auto-delete queues. RabbitMQ would delete such a queue as soon as the import stopped consuming, and
            // any messages that had just arrived would be lost.
            report.notice(&format!("{}: skipped because it is an auto-delete queue", queue.name));
            continue;
        }
        let mut moving = QueueDrain::new(report, &publisher, &settings, &queue.name);
        let problem = moving.move_all(client, connection).await.err();
        let problem = problem.or_else(|| moving.refused.take());
        let problem = problem.map(|problem| format!("{problem:#}"));
        let moved = format!("{}: {} moved", queue.name, plural(moving.moved, "message"));
        let text =
            problem.iter().fold(moved, |moved, problem| format!("{moved}, but the queue was not emptied: {problem}"));
        let value = json!({ "queue": queue.name, "moved": moving.moved, "problem": problem });
        report.result(&text, value)?;
        kept += usize::from(problem.is_some());
        ensure!(connection.status().connected(), "RabbitMQ closed the connection; run the command again to resume");
    }
    ensure!(kept == 0, "{} could not be emptied; see above", plural(kept, "queue"));
    Ok(())
}

/// The outcome of moving one message.
enum Settled {
    Moved,
    /// Dwell rejected the message permanently, so it stays in RabbitMQ.
    Refused(anyhow::Error),
}

/// The state for moving one queue's messages from RabbitMQ to Dwell.
struct QueueDrain<'a> {
    report: &'a dyn Report,
    publisher: &'a Publisher,
    settings: &'a Queues,
    queue: &'a str,
    in_flight: FuturesOrdered<BoxFuture<'static, anyhow::Result<Settled>>>,
    moved: u64,
    /// The error for the first message that Dwell rejected.
    refused: Option<anyhow::Error>,
    reported_at: Instant,
}

impl<'a> QueueDrain<'a> {
    fn new(report: &'a dyn Report, publisher: &'a Publisher, settings: &'a Queues, queue: &'a str) -> QueueDrain<'a> {
        let in_flight = FuturesOrdered::new();
        QueueDrain {
            report,
            publisher,
            settings,
            queue,
            in_flight,
            moved: 0,
            refused: None,
            reported_at: Instant::now(),
        }
    }

    async fn move_all(&mut self, client: &Client, connection: &Connection) -> anyhow::Result<()> {
        let channel = connection.create_channel().await?;
        let passive = QueueDeclareOptions { passive: true, ..QueueDeclareOptions::default() };
        let there = channel.queue_declare(self.queue.into(), passive, FieldTable::default()).await?.message_count();
        self.check_capacity(client, there.into()).await?;
        channel.basic_qos(WINDOW, BasicQosOptions::default()).await?;
        let mut taken = self.consume_all(&channel).await;
        // Even if a later message failed, send RabbitMQ an acknowledgement for every message that Dwell has stored.
        while let Some(settled) = self.in_flight.next().await {
            taken = taken.and(self.record(settled));
        }
        taken?;
        // Closing the channel requeues the rejected messages in RabbitMQ.
        Ok(channel.close(200, "".into()).await?)
    }

    /// Fails if the Dwell queue does not exist, or if the import would overflow the queue and evict existing messages.
    /// The `there` argument is the number of messages in the RabbitMQ queue.
    async fn check_capacity(&self, client: &Client, there: u64) -> anyhow::Result<()> {
        let queue = client.describe_queue(self.queue).await.context("import the definitions first")?;
        let settings = queue.settings.unwrap_or_default();
        let counts = queue.counts.unwrap_or_default();
        let drops = matches!(settings.overflow(), Overflow::DropHead | Overflow::DeadLetterHead);
        if drops && settings.messages_max > 0 && counts.ready + there > settings.messages_max {
            bail!(
                "importing {} would exceed the queue's limit of {} and drop the oldest messages; raise the limit first",
                plural(there, "message"),
                settings.messages_max
            );
        }
        Ok(())
    }

    async fn consume_all(&mut self, channel: &Channel) -> anyhow::Result<()> {
        loop {
            let options = BasicConsumeOptions::default();
            let mut deliveries =
                channel.basic_consume(self.queue.into(), "".into(), options, FieldTable::default()).await?;
            let tag = deliveries.tag();
            while let Ok(delivery) = tokio::time::timeout(IDLE_TIMEOUT, self.next(&mut deliveries)).await {
                self.take(delivery?).await?;
            }
            // Deliveries may still be in flight. Once RabbitMQ confirms the cancellation, no more will arrive.
            channel.basic_cancel(tag, BasicCancelOptions::default()).await?;
            while let Some(delivery) = deliveries.next().await {
                self.take(delivery?).await?;
            }
            let Some(message) = channel.basic_get(self.queue.into(), BasicGetOptions::default()).await? else {
                return Ok(());
            };
            self.take(message.delivery).await?;
        }
    }

    /// Waits for the next delivery, recording publish confirmations in the meantime.
    async fn next(&mut self, deliveries: &mut lapin::Consumer) -> anyhow::Result<Delivery> {
        loop {
            tokio::select! {
                delivery = deliveries.next() => return Ok(delivery.context("RabbitMQ cancelled the consumer")??),
                Some(settled) = self.in_flight.next() => self.record(settled)?,
            }
        }
    }

    async fn take(&mut self, delivery: Delivery) -> anyhow::Result<()> {
        while self.in_flight.len() >= WINDOW.into()
            && let Some(settled) = self.in_flight.next().await
        {
            self.record(settled)?;
        }
        let acker = delivery.acker.clone();
        let message = match message(self.settings, self.queue, delivery) {
            Ok(message) => message,
            Err(error) => return self.record(Ok(Settled::Refused(error))),
        };
        match self.publisher.submit_one(message).await {
            Ok(confirm) => self.in_flight.push_back(settle(confirm, acker).boxed()),
            Err(error @ Error::InvalidArgument(_)) => return self.record(Ok(Settled::Refused(error.into()))),
            Err(error) => return Err(error.into()),
        }
        Ok(())
    }

    /// Records the outcome for one message and periodically reports progress.
    ///
    /// # Errors
    /// Returns an error only if this message failed for a reason that would also affect the remaining messages.
    fn record(&mut self, settled: anyhow::Result<Settled>) -> anyhow::Result<()> {
        match settled? {
            Settled::Moved => self.moved += 1,
            Settled::Refused(reason) => {
                self.refused.get_or_insert(reason);
            }
        }
        if self.reported_at.elapsed() >= PROGRESS_INTERVAL {
            self.reported_at = Instant::now();
            self.report.notice(&format!("{}: {} moved so far", self.queue, self.moved));
        }
        Ok(())
    }
}

fn message(settings: &Queues, queue: &str, delivery: Delivery) -> anyhow::Result<PublishMessage> {
    let properties = lapin::protocol::basic::gen_properties(&delivery.properties);
    let properties = cookie_factory::gen_simple(properties, Vec::new())?;
    let came_by = (delivery.exchange.as_str(), delivery.routing_key.as_str());
    let remaining = remaining_delay::estimate(settings, queue, came_by, &delivery.properties, SystemTime::now());
    let message = imported_message(queue, came_by, properties.into(), delivery.data.into());
    Ok(remaining.into_iter().fold(message.map_err(|failure| anyhow!(failure.reason))?, PublishMessage::ttl))
}

/// Acknowledges a message in RabbitMQ once Dwell has stored it.
async fn settle(confirm: Confirm, acker: Acker) -> anyhow::Result<Settled> {
    match confirm.await {
        Ok(_) => {
            ensure!(
                acker.ack(BasicAckOptions::default()).await?,
                "RabbitMQ requeued a message before it was acknowledged"
            );
            Ok(Settled::Moved)
        }
        Err(error @ Error::InvalidArgument(_)) => Ok(Settled::Refused(error.into())),
        Err(error) => Err(error.into()),
    }
}
