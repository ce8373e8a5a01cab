//! The end-to-end hot path: a server and a client in one process.
//!
//! The benchmark uses a single-threaded runtime, so that disk operations run in a fixed order and messages are batched
//! the same way in every run. The result is still representative, because a multithreaded server does the same work.

use std::collections::VecDeque;
use std::time::Duration;

use anyhow::{Context as _, bail};
use bytes::Bytes;
use dwell_client::{Client, ConsumeOptions, PublishMessage, PublisherOptions, QueueSettings};
use dwell_server::{Config, Environment, Node};
use futures::StreamExt as _;
use futures::stream::FuturesUnordered;

const BODY_BYTES: usize = 1024;
/// The limit on in-flight messages. It applies separately to unconfirmed publishes and unacknowledged deliveries.
const WINDOW: u32 = 256;
const QUEUE: &str = "orders";
const WARM_UP_QUEUE: &str = "warm-up";
const WARM_UP_BYTES: usize = 2 * WINDOW as usize * BODY_BYTES;
/// A lease timeout longer than any run, so that a slow machine does not cause redeliveries.
const LEASE_TIMEOUT: Duration = Duration::from_secs(600);

/// Starts a server, then publishes, consumes and acknowledges messages concurrently.
pub fn publish_and_consume(messages: u64) -> anyhow::Result<()> {
    let runtime = tokio::runtime::Builder::new_current_thread().enable_all().build()?;
    let directory = tempfile::tempdir()?;
    let [client, peer] = *dwell_local_cluster::free_ports(2)? else { bail!("expected two free ports") };
    let config = Config {
        data_dir: directory.path().to_owned(),
        client_address: ([127, 0, 0, 1], client).into(),
        peer_address: ([127, 0, 0, 1], peer).into(),
        amqp_enabled: false,
        ..Config::default()
    };
    runtime.block_on(async {
        let address = config.client_address.to_string();
        let node = Node::start(config, Environment::default()).await?;
        tokio::select! {
            served = node.serve() => served.context("the server has stopped"),
            done = exchange(&address, messages) => done,
        }
    })
}

async fn exchange(address: &str, messages: u64) -> anyhow::Result<()> {
    let client = Client::connect([address])?;
    client.declare_queue(QUEUE, QueueSettings::default().lease_timeout(LEASE_TIMEOUT)).await?;
    // The server parses its API descriptors on the first large request. If that depended on batching, it could happen in
    // only one of the two runs, and the cost would not cancel out.
    client.declare_queue(WARM_UP_QUEUE, QueueSettings::default()).await?;
    client.publish(vec![PublishMessage::new(WARM_UP_QUEUE, Bytes::from(vec![0; WARM_UP_BYTES]))]).await?;
    let ((), ()) = tokio::try_join!(publish(&client, messages), consume(&client, messages))?;
    Ok(())
}

async fn publish(client: &Client, messages: u64) -> anyhow::Result<()> {
    let publisher = client.publisher(PublisherOptions::default());
    let body = Bytes::from(vec![b'x'; BODY_BYTES]);
    let mut confirms = VecDeque::new();
    for _ in 0..messages {
        if confirms.len() == WINDOW as usize
            && let Some(confirm) = confirms.pop_front()
        {
            confirm.await?;
        }
        confirms.push_back(publisher.submit_one(PublishMessage::new(QUEUE, body.clone())).await?);
    }
    for confirm in confirms {
        confirm.await?;
    }
    Ok(())
}

async fn consume(client: &Client, messages: u64) -> anyhow::Result<()> {
    let mut consumer = client.consume(QUEUE, ConsumeOptions::default().credit(WINDOW)).await?;
    let mut acks = FuturesUnordered::new();
    let mut acknowledged = 0;
    while acknowledged < messages {
        tokio::select! {
            delivery = consumer.next() => {
                let delivery = delivery.context("the consumer was closed")??;
                acks.push(async move { delivery.ack().await });
            }
            Some(ack) = acks.next() => {
                ack?;
                acknowledged += 1;
            }
        }
    }
    Ok(consumer.close().await?)
}
