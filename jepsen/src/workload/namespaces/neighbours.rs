//! Background traffic for other namespaces, including `default`. These namespaces receive a message occasionally and
//! hibernate the rest of the time.
//!
//! These messages are not recorded in the history. Instead, a final check verifies that each namespace holds every
//! confirmed message exactly once, and holds only messages that were published to it.

use std::collections::BTreeMap;
use std::time::Duration;

use dwell_checker::actor::is_empty;
use dwell_client::{Client, Error, NamespaceSettings, PublishMessage, QueueSettings};
use dwell_proto::DEFAULT_NAMESPACE;
use futures::future::join_all;
use rand::rngs::StdRng;
use rand::{RngExt as _, SeedableRng as _};
use tokio::time::{Instant, sleep_until, timeout_at};

use super::layout::{MAIN, QUIET, REPLICAS, SINGLE, TRANSIENT};
use super::operations::create_transient;
use super::retry::{PAUSE, persist};
use crate::workload::topology::WORK;

/// Maximum interval between messages. This is long enough to let a namespace hibernate, which happens after 1.5 seconds
/// of inactivity.
const INTERVAL_MS_MAX: u64 = 4000;
/// The delivery delay, which is applied to half of the messages. It gives the idle namespace enough time to hibernate
/// before a message becomes due.
const DELAY: Duration = Duration::from_secs(2);
const LEASE_TIMEOUT: Duration = Duration::from_secs(2);
/// The queue for the final test write in each namespace.
const LAST: &str = "last";

/// The namespaces that receive background traffic, with a record of the messages published to each.
#[derive(Debug)]
pub struct Neighbours {
    client: Client,
    all: Vec<Neighbour>,
}

/// A namespace that receives background traffic. Its queue has the same name as the workload's busiest queue. A request
/// routed to the wrong namespace therefore succeeds, and the checks can detect its effect.
#[derive(Debug)]
struct Neighbour {
    client: Client,
    /// The IDs of the published messages, and whether each was confirmed.
    published: BTreeMap<String, bool>,
}

impl Neighbours {
    /// Creates the background namespaces and the workload's namespace.
    ///
    /// `with_single` adds a namespace with one replica, and must be false if the run injects corruption.
    /// The workload's namespace gets this many `partitions`, unless that is 0.
    ///
    /// # Errors
    /// Returns the error of the first call that fails.
    pub async fn create(client: &Client, with_single: bool, partitions: u32) -> Result<Neighbours, Error> {
        let replicas = |replicas| NamespaceSettings::default().replicas(replicas);
        let mut main = replicas(REPLICAS);
        main.partitions = partitions;
        client.create_namespace(MAIN, main).await?;
        client.create_namespace(QUIET, replicas(REPLICAS)).await?;
        create_transient(client).await?;
        if with_single {
            client.create_namespace(SINGLE, replicas(1)).await?;
        }
        let mut all = Vec::new();
        for name in [DEFAULT_NAMESPACE, QUIET].into_iter().chain(with_single.then_some(SINGLE)) {
            let client = client.with_namespace(name);
            client.declare_queue(WORK, QueueSettings::default().lease_timeout(LEASE_TIMEOUT)).await?;
            all.push(Neighbour { client, published: BTreeMap::new() });
        }
        Ok(Neighbours { client: client.clone(), all })
    }

    /// Publishes occasional messages to each background namespace for `duration`.
    pub async fn run(&mut self, seed: u64, duration: Duration) {
        let mut random = StdRng::seed_from_u64(seed);
        let end = Instant::now() + duration;
        join_all(self.all.iter_mut().map(|neighbour| neighbour.run(StdRng::from_rng(&mut random), end))).await;
    }

    /// Checks the contents of the background namespaces, writes to every namespace, and compares replica digests.
    /// Returns the violations. Must be called after all faults are healed.
    pub async fn judge(&self) -> Vec<String> {
        let mut wrong = join_all(self.all.iter().map(Neighbour::judge)).await;
        let renewed = persist("creating a namespace", || create_transient(&self.client));
        wrong.push(renewed.await);
        let mut clients = vec![self.client.with_namespace(MAIN), self.client.with_namespace(TRANSIENT)];
        clients.extend(self.all.iter().map(|neighbour| neighbour.client.clone()));
        wrong.extend(join_all(clients.iter().map(write_and_compare)).await);
        wrong.into_iter().filter_map(Result::err).collect()
    }
}

impl Neighbour {
    async fn run(&mut self, mut random: StdRng, end: Instant) {
        loop {
            sleep_until(end.min(Instant::now() + Duration::from_millis(random.random_range(0..INTERVAL_MS_MAX)))).await;
            if Instant::now() >= end {
                return;
            }
            let id = format!("{}-{}", self.client.namespace(), self.published.len());
            let message = PublishMessage::new(WORK, id.clone()).message_id(&id);
            let message = if random.random_bool(0.5) { message.delay(DELAY) } else { message };
            let stored = timeout_at(end, self.client.publish_one(message)).await;
            self.published.insert(id, matches!(stored, Ok(Ok(_))));
        }
    }

    async fn judge(&self) -> Result<(), String> {
        let name = self.client.namespace();
        // Key by sequence number, so that a redelivery after a lost acknowledgement does not count as a second copy.
        let found = parking_lot::Mutex::new(BTreeMap::new());
        let emptying = || async {
            while !is_empty(&self.client, WORK).await {
                for delivery in self.client.receive(WORK, 100, PAUSE).await? {
                    found.lock().insert(delivery.handle.sequence, delivery.message.message_id.clone());
                    delivery.ack().await?;
                }
            }
            Ok::<(), Error>(())
        };
        persist(&format!("emptying `{name}`"), emptying).await?;
        let found: Vec<String> = found.into_inner().into_values().collect();
        if let Some(unexpected) = found.iter().find(|id| !self.published.contains_key(*id)) {
            return Err(format!("namespace `{name}` delivered {unexpected:?}, which was not published there"));
        }
        for (id, is_confirmed) in &self.published {
            let copies = found.iter().filter(|found| *found == id).count();
            if copies > 1 || copies < usize::from(*is_confirmed) {
                return Err(format!(
                    "namespace `{name}` delivered {copies} copies of {id} (confirmed: {is_confirmed})"
                ));
            }
        }
        Ok(())
    }
}

/// Checks that a namespace accepts a write, and that all its replicas have the same digest.
pub(crate) async fn write_and_compare(client: &Client) -> Result<(), String> {
    let name = client.namespace();
    let writing = || async {
        client.declare_queue(LAST, QueueSettings::default()).await?;
        client.publish_one(PublishMessage::new(LAST, "")).await
    };
    persist(&format!("writing to `{name}`"), writing).await?;
    for group in persist(&format!("describing `{name}`"), || client.groups_of(name)).await? {
        compare(&client.with_namespace(group.name)).await?;
    }
    Ok(())
}

async fn compare(client: &Client) -> Result<(), String> {
    let name = client.namespace();
    let fetching = || async {
        let digest = client.digest().await?;
        digest.nodes.iter().try_for_each(|node| node.result.clone().map(drop))?;
        Ok::<_, Error>(digest)
    };
    let digest = persist(&format!("fetching the digests of `{name}`"), fetching).await?;
    if digest.is_equal() { Ok(()) } else { Err(format!("the replicas of `{name}` differ: {digest:?}")) }
}
