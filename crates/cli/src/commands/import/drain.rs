//! Moves the messages that stand in RabbitMQ's queues.

use std::time::{Duration, Instant};

use anyhow::{Context as _, anyhow, bail, ensure};
use dwell_amqp::definitions::ImportedQueue;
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

use crate::arguments::Output;
use crate::output;

/// Messages on their way at a time. They may have 16 MiB each.
const WINDOW: u16 = 32;
/// When none has come for so long, it is looked whether there are any.
const QUIET: Duration = Duration::from_millis(500);
/// How often it is said how far it is.
const TOLD_EVERY: Duration = Duration::from_secs(2);

/// Moves all of them, queue by queue, in their order. What was not acknowledged when it breaks off is there still, and may be here
/// twice after another time. A queue that cannot be emptied keeps the rest, and the others go on. Errors: some kept messages, or one of the
/// brokers cannot be reached.
pub async fn run(
    format: Output,
    client: &Client,
    connection: &Connection,
    queues: &[ImportedQueue],
) -> anyhow::Result<()> {
    let publisher = client.publisher(PublisherOptions::default());
    let mut kept = 0;
    for queue in queues {
        if queue.auto_delete {
            // It would go when this consumer does, with what has come in between.
            output::note(format, &format!("{}: left as it is, since it goes with its last consumer", queue.name));
            continue;
        }
        let mut moving = Moving::new(format, &publisher, &queue.name);
        let problem = moving.move_all(client, connection).await.err();
        let problem = problem.or_else(|| moving.refused.take());
        let problem = problem.map(|problem| format!("{problem:#}"));
        let moved = format!("{}: {} messages moved", queue.name, moving.moved);
        let text = problem.iter().fold(moved, |moved, problem| format!("{moved}, and not all: {problem}"));
        let value = json!({ "queue": queue.name, "moved": moving.moved, "problem": problem });
        output::say(format, text, value)?;
        kept += usize::from(problem.is_some());
        ensure!(connection.status().connected(), "RabbitMQ has ended the connection: start again, and it goes on");
    }
    ensure!(kept == 0, "{kept} queues were not emptied: see above");
    Ok(())
}

/// What became of a message.
enum Settled {
    Moved,
    /// It is not taken here, whatever is done, and stays there.
    Refused(anyhow::Error),
}

/// The messages of a queue on their way.
struct Moving<'a> {
    format: Output,
    publisher: &'a Publisher,
    queue: &'a str,
    on_their_way: FuturesOrdered<BoxFuture<'static, anyhow::Result<Settled>>>,
    moved: u64,
    /// Why messages were not taken here, which stay there: the first time.
    refused: Option<anyhow::Error>,
    told_at: Instant,
}

impl<'a> Moving<'a> {
    fn new(format: Output, publisher: &'a Publisher, queue: &'a str) -> Moving<'a> {
        let on_their_way = FuturesOrdered::new();
        Moving { format, publisher, queue, on_their_way, moved: 0, refused: None, told_at: Instant::now() }
    }

    async fn move_all(&mut self, client: &Client, connection: &Connection) -> anyhow::Result<()> {
        let channel = connection.create_channel().await?;
        let passive = QueueDeclareOptions { passive: true, ..QueueDeclareOptions::default() };
        let there = channel.queue_declare(self.queue.into(), passive, FieldTable::default()).await?.message_count();
        self.check_room(client, there.into()).await?;
        channel.basic_qos(WINDOW, BasicQosOptions::default()).await?;
        let mut taken = self.take_all(&channel).await;
        // What is stored is acknowledged, whatever came after it.
        while let Some(settled) = self.on_their_way.next().await {
            taken = taken.and(self.note(settled));
        }
        taken?;
        // Those that were refused go back.
        Ok(channel.close(200, "".into()).await?)
    }

    /// Old messages are not to push out new ones. Errors: they would, or there is no such queue here.
    async fn check_room(&self, client: &Client, there: u64) -> anyhow::Result<()> {
        let queue = client.describe_queue(self.queue).await.context("import the definitions first")?;
        let (settings, counts) = (queue.settings.unwrap_or_default(), queue.counts.unwrap_or_default());
        let drops = matches!(settings.overflow(), Overflow::DropHead | Overflow::DeadLetterHead);
        if drops && settings.messages_max > 0 && counts.ready + there > settings.messages_max {
            bail!(
                "{there} stand there, and it keeps {} here and drops the oldest: raise its limit first",
                settings.messages_max
            );
        }
        Ok(())
    }

    async fn take_all(&mut self, channel: &Channel) -> anyhow::Result<()> {
        loop {
            let options = BasicConsumeOptions::default();
            let mut deliveries =
                channel.basic_consume(self.queue.into(), "".into(), options, FieldTable::default()).await?;
            let tag = deliveries.tag();
            while let Ok(delivery) = tokio::time::timeout(QUIET, self.next(&mut deliveries)).await {
                self.take(delivery?).await?;
            }
            // Some may be on their way still, however long they take. All are here when it is cancelled.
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

    /// The next message that comes; meanwhile others arrive here.
    async fn next(&mut self, deliveries: &mut lapin::Consumer) -> anyhow::Result<Delivery> {
        loop {
            tokio::select! {
                delivery = deliveries.next() => return Ok(delivery.context("RabbitMQ has ended the consumer")??),
                Some(settled) = self.on_their_way.next() => self.note(settled)?,
            }
        }
    }

    async fn take(&mut self, delivery: Delivery) -> anyhow::Result<()> {
        while self.on_their_way.len() >= WINDOW.into()
            && let Some(settled) = self.on_their_way.next().await
        {
            self.note(settled)?;
        }
        let acker = delivery.acker.clone();
        let message = match message(self.queue, delivery) {
            Ok(message) => message,
            Err(error) => return self.note(Ok(Settled::Refused(error))),
        };
        match self.publisher.submit_one(message).await {
            Ok(confirm) => self.on_their_way.push_back(settle(confirm, acker).boxed()),
            Err(error @ Error::InvalidArgument(_)) => return self.note(Ok(Settled::Refused(error.into()))),
            Err(error) => return Err(error.into()),
        }
        Ok(())
    }

    /// Errors: those that the next message would meet, too.
    fn note(&mut self, settled: anyhow::Result<Settled>) -> anyhow::Result<()> {
        match settled? {
            Settled::Moved => self.moved += 1,
            Settled::Refused(reason) => {
                self.refused.get_or_insert(reason);
            }
        }
        if self.told_at.elapsed() >= TOLD_EVERY {
            self.told_at = Instant::now();
            output::note(self.format, &format!("{}: {} so far", self.queue, self.moved));
        }
        Ok(())
    }
}

fn message(queue: &str, delivery: Delivery) -> anyhow::Result<PublishMessage> {
    let properties = lapin::protocol::basic::gen_properties(&delivery.properties);
    let properties = cookie_factory::gen_simple(properties, Vec::new())?;
    let came_by = (delivery.exchange.as_str(), delivery.routing_key.as_str());
    imported_message(queue, came_by, properties.into(), delivery.data.into()).map_err(|failure| anyhow!(failure.reason))
}

/// Acknowledges a message there when it is stored here.
async fn settle(confirm: Confirm, acker: Acker) -> anyhow::Result<Settled> {
    match confirm.await {
        Ok(_) => {
            ensure!(acker.ack(BasicAckOptions::default()).await?, "RabbitMQ has taken a message back");
            Ok(Settled::Moved)
        }
        Err(error @ Error::InvalidArgument(_)) => Ok(Settled::Refused(error.into())),
        Err(error) => Err(error.into()),
    }
}
