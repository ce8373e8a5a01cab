//! The namespaces beside that of the workload, `default` among them. Each gets a message now and then, and rests in between.
//!
//! No history tells of them: what was confirmed in one must be found there in the end, once, and nothing else.

use std::collections::BTreeMap;
use std::time::Duration;

use dwell_client::{Client, Error, NamespaceSettings, PublishMessage, QueueSettings};
use dwell_proto::DEFAULT_NAMESPACE;
use futures::future::join_all;
use rand::rngs::StdRng;
use rand::{RngExt as _, SeedableRng as _};
use tokio::time::{Instant, sleep_until, timeout_at};

use super::operations::create_passing;
use super::{MAIN, PASSING, PAUSE, QUIET, REPLICAS, SINGLE, persist};
use crate::workload::actor::is_empty;
use crate::workload::topology::WORK;

/// From one message to the next, at most. A namespace rests after a second and a half.
const INTERVAL_MS_MAX: u64 = 4000;
/// Of every other message: it falls due while its namespace rests.
const DELAY: Duration = Duration::from_secs(2);
const LEASE_TIMEOUT: Duration = Duration::from_secs(2);
/// Takes the last write of each namespace.
const LAST: &str = "last";

/// They, and what they were given.
#[derive(Debug)]
pub struct Neighbours {
    client: Client,
    all: Vec<Neighbour>,
}

/// Its queue has the name of the workload's busiest one, so that a call which goes astray finds a queue.
#[derive(Debug)]
struct Neighbour {
    client: Client,
    /// The ids of the messages that were published, and whether each was confirmed.
    published: BTreeMap<String, bool>,
}

impl Neighbours {
    /// Makes them, and the workload's namespace. `with_single`: one of them has one replica, which nothing may damage. Errors: the first
    /// call that failed.
    pub async fn create(client: &Client, with_single: bool) -> Result<Neighbours, Error> {
        let replicas = |replicas| NamespaceSettings::default().replicas(replicas);
        client.create_namespace(MAIN, replicas(REPLICAS)).await?;
        client.create_namespace(QUIET, replicas(REPLICAS)).await?;
        create_passing(client).await?;
        if with_single {
            client.create_namespace(SINGLE, replicas(1)).await?;
        }
        let mut all = Vec::new();
        for name in [DEFAULT_NAMESPACE, QUIET].into_iter().chain(with_single.then_some(SINGLE)) {
            let client = client.within(name);
            client.declare_queue(WORK, QueueSettings::default().lease_timeout(LEASE_TIMEOUT)).await?;
            all.push(Neighbour { client, published: BTreeMap::new() });
        }
        Ok(Neighbours { client: client.clone(), all })
    }

    /// Publishes to them for so long.
    pub async fn run(&mut self, seed: u64, duration: Duration) {
        let (mut random, end) = (StdRng::seed_from_u64(seed), Instant::now() + duration);
        join_all(self.all.iter_mut().map(|neighbour| neighbour.run(StdRng::from_rng(&mut random), end))).await;
    }

    /// When nothing is broken any more: reads what they hold, writes to every namespace, and compares the digests of its replicas.
    /// Answers what is wrong.
    pub async fn judge(&self) -> Vec<String> {
        let mut wrong = join_all(self.all.iter().map(Neighbour::judge)).await;
        let renewed = persist("making a namespace", || create_passing(&self.client));
        wrong.push(renewed.await);
        let mut clients = vec![self.client.within(MAIN), self.client.within(PASSING)];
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
        // By sequence: one whose acknowledgement got lost comes again.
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
        if let Some(stranger) = found.iter().find(|id| !self.published.contains_key(*id)) {
            return Err(format!("`{name}` has delivered {stranger:?}, which was not published there"));
        }
        for (id, is_confirmed) in &self.published {
            let copies = found.iter().filter(|found| *found == id).count();
            if copies > 1 || copies < usize::from(*is_confirmed) {
                return Err(format!("`{name}` has delivered {copies} copies of {id} (confirmed: {is_confirmed})"));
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
    let asking = || async {
        let digest = client.digest().await?;
        digest.nodes.iter().try_for_each(|node| node.result.clone().map(drop))?;
        Ok::<_, Error>(digest)
    };
    let digest = persist(&format!("asking for the digests of `{name}`"), asking).await?;
    if digest.is_equal() { Ok(()) } else { Err(format!("the replicas of `{name}` differ: {digest:?}")) }
}
