//! The AMQP 0-9-1 driver for RabbitMQ and Dwell. It uses quorum queues, publisher confirms and manual acknowledgements.

use std::collections::BTreeMap;
use std::sync::atomic::{AtomicUsize, Ordering};

use bytes::Bytes;
use dwell_load::{CONSUMER_CONNECTIONS, Consumer, DELAYED_EXCHANGE, Delivery, Driver, Producer, now_us};
use futures::future::BoxFuture;
use futures::{FutureExt as _, StreamExt as _};
use lapin::options::{
    BasicAckOptions, BasicConsumeOptions, BasicPublishOptions, BasicQosOptions, ConfirmSelectOptions,
    QueueDeclareOptions,
};
use lapin::types::{AMQPValue, FieldTable};
use lapin::{BasicProperties, Channel, Connection, ConnectionProperties, ExchangeKind};

use crate::assignment::Assignment;

/// The suffix added to a queue's name to name its delay queue. A delay queue has no consumers, and holds each message
/// until its TTL expires.
const DELAY_SUFFIX: &str = ".delay";
/// The prefetch count of an idle consumer.
const IDLE_PREFETCH: u16 = 10;
/// The delivery mode of a persistent message.
const PERSISTENT: u8 = 2;

/// A load driver for RabbitMQ and compatible brokers.
pub struct AmqpDriver {
    addresses: Vec<String>,
    consuming: Vec<Connection>,
    /// Whether connections are distributed round-robin across the nodes. If there is only one queue, all clients
    /// instead connect to its leader, which is the first node.
    spread: bool,
    delayed: bool,
    by_header: bool,
    next: AtomicUsize,
}

impl AmqpDriver {
    /// Creates the driver and opens the connections for its consumers.
    pub async fn connect(assignment: &Assignment) -> anyhow::Result<AmqpDriver> {
        let Assignment { addresses, spec, .. } = assignment;
        let mut driver = AmqpDriver {
            addresses: addresses.clone(),
            consuming: Vec::new(),
            spread: spec.queues.len() > 1,
            delayed: spec.produce.as_ref().is_some_and(|produce| produce.due.is_some()),
            by_header: assignment.by_header,
            next: AtomicUsize::new(0),
        };
        let consumers = spec.consume.as_ref().map_or(0, |consume| consume.consumers.max(spec.queues.len() as u32));
        for _ in 0..consumers.min(CONSUMER_CONNECTIONS) {
            let connection = driver.connection().await?;
            driver.consuming.push(connection);
        }
        Ok(driver)
    }

    async fn connection(&self) -> anyhow::Result<Connection> {
        let number = if self.spread { self.next.fetch_add(1, Ordering::Relaxed) } else { 0 };
        connect(&self.addresses[number % self.addresses.len()], "").await
    }
}

async fn connect(address: &str, query: &str) -> anyhow::Result<Connection> {
    Ok(Connection::connect(&format!("amqp://guest:guest@{address}/%2f{query}"), ConnectionProperties::default())
        .await?)
}

fn text(text: &str) -> AMQPValue {
    AMQPValue::LongString(text.into())
}

fn table<'a>(entries: impl IntoIterator<Item = (&'a str, AMQPValue)>) -> FieldTable {
    entries.into_iter().map(|(name, value)| (name.into(), value)).collect::<BTreeMap<_, _>>().into()
}

async fn declare_queue(
    channel: &Channel,
    queue: &str,
    spread: bool,
    additional: &[(&str, AMQPValue)],
) -> anyhow::Result<()> {
    let quorum = [("x-queue-type", text("quorum")), ("x-quorum-initial-group-size", AMQPValue::LongInt(3))];
    let locator = spread.then(|| ("x-queue-leader-locator", text("balanced")));
    let arguments = table(quorum.into_iter().chain(locator).chain(additional.iter().cloned()));
    channel.queue_declare(queue.into(), QueueDeclareOptions::durable(), arguments).await?;
    Ok(())
}

async fn bind_to_delayed_exchange(channel: &Channel, queue: &str) -> anyhow::Result<()> {
    let kind = ExchangeKind::Custom("x-delayed-message".to_owned());
    let arguments = table([("x-delayed-type", text("direct"))]);
    channel.exchange_declare(DELAYED_EXCHANGE.into(), kind, Default::default(), arguments).await?;
    Ok(channel.queue_bind(queue.into(), DELAYED_EXCHANGE.into(), queue.into(), Default::default(), table([])).await?)
}

/// Declares the queues that [`idle_connection`] consumes from.
pub async fn declare_idle_queues(address: &str, queues: &[String]) -> anyhow::Result<()> {
    let connection = connect(address, "").await?;
    let channel = connection.create_channel().await?;
    for queue in queues {
        declare_queue(&channel, queue, true, &[]).await?;
    }
    Ok(connection.close(200, "".into()).await?)
}

/// Opens a connection with one channel and one consumer of `queue`.
pub async fn idle_connection(address: &str, queue: &str) -> anyhow::Result<(Connection, AmqpConsumer)> {
    // Request a small frame size, because it determines the size of lapin's buffers. With the default frame size, an
    // idle connection uses more than 4 MiB.
    let connection = connect(address, "?frame_max=8192").await?;
    let consumer = consume(&connection, queue, IDLE_PREFETCH).await?;
    Ok((connection, consumer))
}

async fn consume(connection: &Connection, queue: &str, prefetch: u16) -> anyhow::Result<AmqpConsumer> {
    let channel = connection.create_channel().await?;
    channel.basic_qos(prefetch, BasicQosOptions::default()).await?;
    let options = BasicConsumeOptions::default();
    let stream = channel.basic_consume(queue.into(), "".into(), options, FieldTable::default()).await?;
    Ok(AmqpConsumer { stream, _channel: channel })
}

impl Driver for AmqpDriver {
    type Producer = AmqpProducer;
    type Consumer = AmqpConsumer;

    async fn declare(&self, queues: &[String]) -> anyhow::Result<()> {
        let connection = self.connection().await?;
        let channel = connection.create_channel().await?;
        for queue in queues {
            declare_queue(&channel, queue, self.spread, &[]).await?;
            if self.by_header {
                bind_to_delayed_exchange(&channel, queue).await?;
            } else if self.delayed {
                let additional = [
                    ("x-dead-letter-exchange", text("")),
                    ("x-dead-letter-routing-key", text(queue)),
                    ("x-dead-letter-strategy", text("at-least-once")),
                    ("x-overflow", text("reject-publish")),
                ];
                declare_queue(&channel, &format!("{queue}{DELAY_SUFFIX}"), self.spread, &additional).await?;
            }
        }
        connection.close(200, "".into()).await?;
        Ok(())
    }

    async fn producer(&self) -> anyhow::Result<AmqpProducer> {
        let connection = self.connection().await?;
        let channel = connection.create_channel().await?;
        channel.confirm_select(ConfirmSelectOptions::default()).await?;
        Ok(AmqpProducer { channel, by_header: self.by_header, _connection: connection })
    }

    async fn consumer(&self, queue: &str, number: u32, credit: u32) -> anyhow::Result<AmqpConsumer> {
        consume(&self.consuming[number as usize % self.consuming.len()], queue, u16::try_from(credit)?).await
    }
}

/// A producer with a dedicated connection and channel.
pub struct AmqpProducer {
    channel: Channel,
    by_header: bool,
    _connection: Connection,
}

impl Producer for AmqpProducer {
    type Confirm = BoxFuture<'static, anyhow::Result<()>>;

    async fn send(&mut self, queue: &str, body: Bytes, due_ms: Option<u64>) -> anyhow::Result<Self::Confirm> {
        let mut properties = BasicProperties::default().with_delivery_mode(PERSISTENT);
        let mut exchange = "";
        let mut key = queue.to_owned();
        if let Some(due_ms) = due_ms {
            let delay_ms = (due_ms * 1000).saturating_sub(now_us()).div_ceil(1000);
            if self.by_header {
                properties =
                    properties.with_headers(table([("x-delay", AMQPValue::LongLongInt(delay_ms.try_into()?))]));
                exchange = DELAYED_EXCHANGE;
            } else {
                properties = properties.with_expiration(delay_ms.to_string().into());
                key.push_str(DELAY_SUFFIX);
            }
        }
        let options = BasicPublishOptions::default();
        let confirm = self.channel.basic_publish(exchange.into(), key.into(), options, &body, properties).await?;
        let confirmed = async move {
            let confirmation = confirm.await?;
            anyhow::ensure!(confirmation.is_ack(), "the broker did not confirm the publish: {confirmation:?}");
            Ok(())
        };
        Ok(confirmed.boxed())
    }
}

/// A consumer with a dedicated channel.
pub struct AmqpConsumer {
    stream: lapin::Consumer,
    _channel: Channel,
}

impl Consumer for AmqpConsumer {
    type Delivery = AmqpDelivery;

    async fn next(&mut self) -> Option<anyhow::Result<AmqpDelivery>> {
        Some(self.stream.next().await?.map(AmqpDelivery).map_err(Into::into))
    }

    async fn close(self) -> anyhow::Result<()> {
        Ok(self._channel.close(200, "".into()).await?)
    }
}

/// A message delivered to an AMQP consumer.
pub struct AmqpDelivery(lapin::message::Delivery);

impl Delivery for AmqpDelivery {
    fn body(&self) -> &[u8] {
        &self.0.data
    }

    fn is_redelivered(&self) -> bool {
        self.0.redelivered
    }

    async fn ack(self) -> anyhow::Result<()> {
        self.0.acker.ack(BasicAckOptions::default()).await?;
        Ok(())
    }
}
