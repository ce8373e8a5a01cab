//! The NATS JetStream driver. It uses work-queue streams with three replicas, and durable pull consumers.
//! Each delayed message is a message schedule whose target is the queue's subject.

use std::collections::BTreeMap;
use std::sync::atomic::{AtomicUsize, Ordering};
use std::time::{Duration, UNIX_EPOCH};

use anyhow::Context as _;
use async_nats::jetstream::consumer::{AckPolicy, PullConsumer, pull};
use async_nats::jetstream::context::ContextBuilder;
use async_nats::jetstream::stream::{Config, DiscardPolicy, RetentionPolicy, StorageType};
use async_nats::jetstream::{Context, Message};
use async_nats::{Client, ConnectOptions, HeaderMap};
use bytes::Bytes;
use dwell_load::{CONSUMER_CONNECTIONS, Consumer, Delivery, Driver, Producer};
use futures::future::BoxFuture;
use futures::{FutureExt as _, StreamExt as _};
use parking_lot::Mutex;

use crate::assignment::Assignment;

/// The maximum number of streams. It is capped because NATS runs a Raft group for every stream and every consumer. If
/// there are more queues than streams, several queues share a stream, with one subject per queue.
const STREAMS_MAX: usize = 10;
/// The timeout for API requests. Creating a stream and its Raft group can be slow on a busy machine.
const REQUEST_TIMEOUT: Duration = Duration::from_secs(30);
/// The timeout for publish confirms. It matches the timeout used when benchmarking the other brokers.
const CONFIRM_TIMEOUT: Duration = Duration::from_secs(30);
/// The client's limit on unconfirmed publishes, set high enough that no workload reaches it.
const IN_FLIGHT_MAX: usize = 16_384;

/// A load driver for JetStream.
pub struct NatsDriver {
    addresses: Vec<String>,
    queues: Vec<String>,
    delayed: bool,
    /// The index of the node that leads the JetStream stream. If set, all clients connect to this node. It is set only
    /// if the workload uses a single queue and that queue's stream already exists.
    leader: Mutex<Option<usize>>,
    consuming: tokio::sync::Mutex<BTreeMap<u32, Context>>,
    next: AtomicUsize,
}

impl NatsDriver {
    /// Creates the driver, and looks up the leader if the stream already exists.
    pub async fn connect(assignment: &Assignment) -> anyhow::Result<NatsDriver> {
        let driver = NatsDriver {
            addresses: assignment.addresses.clone(),
            queues: assignment.spec.queues.clone(),
            delayed: assignment.spec.produce.as_ref().is_some_and(|produce| produce.due.is_some()),
            leader: Mutex::new(None),
            consuming: tokio::sync::Mutex::default(),
            next: AtomicUsize::new(0),
        };
        if !assignment.declare {
            driver.find_leader().await;
        }
        Ok(driver)
    }

    async fn find_leader(&self) {
        if let [queue] = &self.queues[..] {
            // The lookup fails if the stream's leader is not in `addresses`. In that case, clients connect to any node.
            *self.leader.lock() = stream_leader(&self.addresses, queue).await.ok();
        }
    }

    async fn context(&self) -> anyhow::Result<Context> {
        let leader = *self.leader.lock();
        let number = leader.unwrap_or_else(|| self.next.fetch_add(1, Ordering::Relaxed));
        context(&self.addresses, number).await
    }

    fn stream_name(&self, queue: &str) -> anyhow::Result<String> {
        let position = self.queues.iter().position(|name| name == queue);
        Ok(stream_for_queue(position.with_context(|| format!("unknown queue `{queue}`"))?, &self.queues))
    }
}

/// Returns the name of the stream that holds `queues[position]`.
fn stream_for_queue(position: usize, queues: &[String]) -> String {
    if queues.len() <= STREAMS_MAX { queues[position].clone() } else { format!("streams-{}", position % STREAMS_MAX) }
}

async fn context(addresses: &[String], number: usize) -> anyhow::Result<Context> {
    // List the preferred node first, and the others as fallbacks.
    let mut addresses = addresses.to_vec();
    let wanted = number % addresses.len();
    addresses.rotate_left(wanted);
    let servers: Vec<async_nats::ServerAddr> =
        addresses.iter().map(|address| address.parse()).collect::<Result<_, _>>()?;
    let options = ConnectOptions::new().retain_servers_order().ignore_discovered_servers();
    let client: Client = options.connect(servers).await?;
    let context = ContextBuilder::new().timeout(REQUEST_TIMEOUT).ack_timeout(CONFIRM_TIMEOUT);
    Ok(context.max_ack_inflight(IN_FLIGHT_MAX).backpressure_on_inflight(false).build(client))
}

/// Returns the index of the stream's leader in `addresses`. The servers must be named n1, n2 and n3, in that order.
pub async fn stream_leader(addresses: &[String], queue: &str) -> anyhow::Result<usize> {
    let stream = context(addresses, 0).await?.get_stream(queue).await?;
    let cluster = stream.cached_info().cluster.as_ref().context("the stream is not clustered")?;
    let leader = cluster.leader.as_deref().context("the stream has no leader")?;
    let number: usize = leader.strip_prefix('n').context("the leader's name does not start with `n`")?.parse()?;
    anyhow::ensure!(
        (1..=addresses.len()).contains(&number),
        "the stream leader is not in the list of server addresses"
    );
    Ok(number - 1)
}

impl Driver for NatsDriver {
    type Producer = JetStreamProducer;
    type Consumer = JetStreamConsumer;

    async fn declare(&self, queues: &[String]) -> anyhow::Result<()> {
        let context = self.context().await?;
        let mut streams: BTreeMap<String, Vec<String>> = BTreeMap::new();
        for (position, queue) in queues.iter().enumerate() {
            streams.entry(stream_for_queue(position, queues)).or_default().push(queue.clone());
        }
        for (name, subjects) in streams {
            let mut config = Config {
                name,
                subjects: subjects.clone(),
                retention: RetentionPolicy::WorkQueue,
                discard: DiscardPolicy::New,
                storage: StorageType::File,
                num_replicas: 3,
                ..Config::default()
            };
            if self.delayed {
                config.allow_message_schedules = true;
                config.subjects.extend(subjects.iter().map(|queue| format!("{queue}.*")));
                // NATS rejects schedules with `DiscardPolicy::New`. The stream has no limits, so nothing is discarded.
                config.discard = DiscardPolicy::Old;
            }
            let stream = context.create_stream(config).await?;
            for subject in subjects {
                stream.create_consumer(consumer_config(&subject)).await?;
            }
        }
        self.find_leader().await;
        Ok(())
    }

    async fn producer(&self) -> anyhow::Result<JetStreamProducer> {
        Ok(JetStreamProducer { context: self.context().await? })
    }

    async fn consumer(&self, queue: &str, number: u32, credit: u32) -> anyhow::Result<JetStreamConsumer> {
        let connection = number % CONSUMER_CONNECTIONS;
        let mut consuming = self.consuming.lock().await;
        if let std::collections::btree_map::Entry::Vacant(vacant) = consuming.entry(connection) {
            vacant.insert(self.context().await?);
        }
        let context = consuming[&connection].clone();
        drop(consuming);
        let stream = context.get_stream_no_info(self.stream_name(queue)?).await?;
        let consumer: PullConsumer = stream.get_consumer(queue).await.map_err(|error| anyhow::anyhow!(error))?;
        let messages = consumer.stream().max_messages_per_batch(credit as usize).messages().await?;
        Ok(JetStreamConsumer { messages })
    }
}

fn consumer_config(subject: &str) -> pull::Config {
    pull::Config {
        durable_name: Some(subject.to_owned()),
        filter_subject: subject.to_owned(),
        ack_policy: AckPolicy::Explicit,
        // `max_ack_pending` is shared by all consumers of the queue, so set it high. The batch size limits each
        // individual consumer.
        max_ack_pending: 100_000,
        ..pull::Config::default()
    }
}

/// A producer with a dedicated connection.
pub struct JetStreamProducer {
    context: Context,
}

impl Producer for JetStreamProducer {
    type Confirm = BoxFuture<'static, anyhow::Result<()>>;

    async fn send(&mut self, queue: &str, body: Bytes, due_ms: Option<u64>) -> anyhow::Result<Self::Confirm> {
        let confirm = match due_ms {
            None => self.context.publish(queue.to_owned(), body).await?,
            Some(due_ms) => {
                // A schedule replaces any earlier one with the same subject.
                let subject = format!("{queue}.{:016x}", rand::random::<u64>());
                self.context.publish_with_headers(subject, schedule_headers(queue, due_ms), body).await?
            }
        };
        Ok(async move { Ok(confirm.await.map(drop)?) }.boxed())
    }
}

/// Returns the headers of a schedule that publishes its message to `queue` once, at `due_ms`.
fn schedule_headers(queue: &str, due_ms: u64) -> HeaderMap {
    let due = humantime::format_rfc3339_millis(UNIX_EPOCH + Duration::from_millis(due_ms));
    let mut headers = HeaderMap::new();
    headers.insert("Nats-Schedule", format!("@at {due}"));
    headers.insert("Nats-Schedule-Target", queue);
    headers
}

/// A pull consumer on a shared connection.
pub struct JetStreamConsumer {
    messages: pull::Stream,
}

impl Consumer for JetStreamConsumer {
    type Delivery = JetStreamDelivery;

    async fn next(&mut self) -> Option<anyhow::Result<JetStreamDelivery>> {
        Some(self.messages.next().await?.map(JetStreamDelivery).map_err(Into::into))
    }

    async fn close(self) -> anyhow::Result<()> {
        Ok(())
    }
}

/// A message fetched by a pull consumer.
pub struct JetStreamDelivery(Message);

impl Delivery for JetStreamDelivery {
    fn body(&self) -> &[u8] {
        &self.0.payload
    }

    fn is_redelivered(&self) -> bool {
        self.0.info().is_ok_and(|info| info.delivered > 1)
    }

    async fn ack(self) -> anyhow::Result<()> {
        self.0.ack().await.map_err(|error| anyhow::anyhow!(error))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn queues_share_streams_only_above_the_stream_limit() {
        let queues = |count: usize| (0..count).map(|number| format!("q{number}")).collect::<Vec<_>>();
        assert_eq!(stream_for_queue(3, &queues(10)), "q3");
        assert_eq!(stream_for_queue(23, &queues(1000)), "streams-3");
    }
}
