//! A scenario that interrupts the sweep after a burst of delayed messages.

use std::collections::BTreeSet;
use std::time::Duration;

use anyhow::ensure;
use bytes::Bytes;
use dwell_client::{BrowseOptions, Client, Delivery, MessageState, PublishMessage, QueueSettings};
use futures::TryStreamExt as _;
use rand::RngExt as _;
use rand::rngs::StdRng;
use tokio::time::{Instant, sleep, sleep_until};

use super::ledger::{Ledger, retry};
use super::testbed::Testbed;

const QUEUE: &str = "burst";
/// The size of the burst. Its sweep takes several log entries.
const MESSAGES: u32 = 8000;
const BATCH: u32 = 1000;
/// The interval at which the server checks whether a sweep can start, counted from the first delivery.
const SWEEP_INTERVAL: Duration = Duration::from_secs(1);
/// The longest time between the start of the sweep and the faults.
const HEAD_START_MS_MAX: u64 = 15;
/// A delay that outlasts the scenario.
const LONG_DELAY: Duration = Duration::from_secs(3600);

/// Checks that no acknowledged message returns, that the retries among the swept rows survive, and that the replicas
/// agree. The faults are timed from the client, so on a busy machine they can miss the sweep.
pub async fn run(testbed: &impl Testbed, name: &str, random: &mut StdRng) -> anyhow::Result<()> {
    let ledger = Ledger::create(testbed.connect(&testbed.members(), name)?, 3, random).await?;
    let client = &ledger.client;
    let [leader, follower, survivor] = ledger.three_nodes()?;
    ledger.elect(leader).await?;
    retry("declaring the queue", || client.declare_queue(QUEUE, QueueSettings::default())).await?;
    for first in (0..MESSAGES).step_by(BATCH as usize) {
        let message = |number: u32| {
            let delay = Duration::from_millis(random.random_range(1..100));
            PublishMessage::new(QUEUE, number.to_string()).message_id(number.to_string()).delay(delay)
        };
        client.publish((first..first + BATCH).map(message).collect()).await?;
    }
    let (first_delivery, retried) = consume(client).await?;
    let sweep_starts = first_delivery + SWEEP_INTERVAL * (first_delivery.elapsed().as_secs() as u32 + 1);
    let snapshot = async |node| {
        let address = testbed.client_address(node);
        retry("taking a snapshot", || client.create_snapshot(&address)).await
    };
    snapshot(follower).await?;
    sleep_until(sweep_starts + Duration::from_millis(random.random_range(0..=HEAD_START_MS_MAX))).await;
    testbed.kill(leader).await?;
    testbed.kill(follower).await?;
    // Without a majority, the sweep stays where it was interrupted.
    snapshot(survivor).await?;
    testbed.start(follower).await?;
    testbed.start(leader).await?;
    ledger.elect(follower).await?;
    sleep(SWEEP_INTERVAL).await;

    for (state, expected) in [
        (MessageState::Scheduled, retried),
        (MessageState::Ready, BTreeSet::new()),
        (MessageState::Leased, BTreeSet::new()),
    ] {
        let browse = || {
            let stored = client.browse(QUEUE, state, BrowseOptions::default().with_bodies(true));
            stored.map_ok(|stored| stored.message.unwrap_or_default().body).try_collect::<BTreeSet<_>>()
        };
        let found = retry("reading the queue", browse).await?;
        ensure!(found == expected, "expected the {state:?} messages {expected:?}, but found {found:?}");
    }
    ledger.verify().await?;
    ledger.delete(testbed).await
}

/// Acknowledges the burst, except for one message in a hundred, which is retried much later. Returns the time of
/// the first delivery, and the bodies of the retries.
async fn consume(client: &Client) -> anyhow::Result<(Instant, BTreeSet<Bytes>)> {
    let mut received = BTreeSet::new();
    let mut retried = BTreeSet::new();
    let mut first_delivery = None;
    while received.len() < MESSAGES as usize {
        let deliveries = client.receive(QUEUE, BATCH, 10 * SWEEP_INTERVAL).await?;
        ensure!(!deliveries.is_empty(), "only {} of {MESSAGES} messages were delivered", received.len());
        first_delivery.get_or_insert_with(Instant::now);
        ensure!(deliveries.iter().all(|it| received.insert(it.message.body.clone())), "a message was delivered twice");
        let (failed, done): (Vec<_>, Vec<_>) = deliveries.into_iter().partition(|it| it.message.body.ends_with(b"00"));
        tokio::try_join!(Delivery::nack_all(&failed, Some(LONG_DELAY)), Delivery::ack_all(&done))?;
        retried.extend(failed.iter().map(|it| it.message.body.clone()));
    }
    Ok((first_delivery.unwrap_or_else(Instant::now), retried))
}
