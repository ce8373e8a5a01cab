//! The workload of one namespace, and the checks of that namespace after a restore.

use std::sync::Arc;
use std::time::{Duration, SystemTime};

use anyhow::{Context as _, ensure};
use dwell_checker::actor::{body, id_of};
use dwell_client::{
    BrowseOptions, Client, DEFAULT_NAMESPACE, MessageState, MutationOutcome, NamespaceSettings, PublishMessage,
    QueueSettings, Target,
};
use dwell_jepsen::workload::namespaces::persist;
use futures::TryStreamExt as _;
use parking_lot::Mutex;

use super::ledger::{self, Record};

const QUEUE: &str = "disaster";
const BODY_BYTES: usize = 128;
/// A delay that outlasts the run.
const DELAY: Duration = Duration::from_secs(24 * 60 * 60);
const WAIT: Duration = Duration::from_secs(1);
/// The number of requests that [`Tenant::round`] sends.
const REQUESTS_PER_ROUND: u32 = 7;

/// A namespace with one queue, and the record of what was done to it.
pub struct Tenant {
    client: Client,
    /// One record per message. A message's body contains its index.
    records: Mutex<Vec<Record>>,
}

impl Tenant {
    /// Creates the namespace, and performs each kind of operation twice. A salvage cannot vouch for the last one.
    pub async fn create(client: &Client, name: &str) -> anyhow::Result<Arc<Tenant>> {
        if name != DEFAULT_NAMESPACE {
            let create = || client.create_namespace(name, NamespaceSettings::default().replicas(3));
            persist("creating the namespace", create).await.map_err(anyhow::Error::msg)?;
        }
        let tenant = Tenant { client: client.with_namespace(name), records: Mutex::default() };
        tenant.client.declare_queue(QUEUE, QueueSettings::default()).await?;
        tenant.round().await?;
        tenant.round().await?;
        Ok(Arc::new(tenant))
    }

    /// Returns a copy of the record so far, for a cluster that will return to this moment.
    pub fn snapshot(&self, client: &Client) -> Arc<Tenant> {
        let records = Mutex::new(self.records.lock().clone());
        Arc::new(Tenant { client: client.with_namespace(self.name()), records })
    }

    /// Continues this snapshot after a rollback. What `abandoned` has confirmed since then counts as never sent.
    pub fn replace(&self, abandoned: &Tenant) {
        let mut records = self.records.lock();
        let abandoned = abandoned.records.lock();
        records.resize(abandoned.len(), Record::default());
        for (record, abandoned) in records.iter_mut().zip(abandoned.iter()) {
            record.adopt_unconfirmed(abandoned);
        }
    }

    pub fn name(&self) -> &str {
        self.client.namespace()
    }

    /// Sends about one request per `interval`, until it is cancelled.
    pub async fn work(self: Arc<Self>, interval: Duration) {
        loop {
            if let Err(error) = self.round().await {
                tracing::debug!(%error, "an operation was not confirmed");
            }
            tokio::time::sleep(interval * REQUESTS_PER_ROUND).await;
        }
    }

    /// Publishes two delayed and two ready messages, and removes one of each kind.
    async fn round(&self) -> anyhow::Result<()> {
        let (id, sequence) = self.publish(DELAY).await?;
        for delay in [DELAY, Duration::ZERO, Duration::ZERO] {
            self.publish(delay).await?;
        }
        self.records.lock()[id].recall.send();
        let results = self.client.recall(Target::sequences(QUEUE, [sequence])).await?.mutated;
        if results.iter().any(|result| result.outcome == MutationOutcome::Done) {
            self.records.lock()[id].recall.confirm();
        }
        for delivery in self.client.receive(QUEUE, 1, WAIT).await? {
            let id = index_of(&delivery.message.body)?;
            self.records.lock()[id].ack.send();
            delivery.ack().await?;
            self.records.lock()[id].ack.confirm();
        }
        Ok(())
    }

    /// Returns the new message's index and sequence number.
    async fn publish(&self, delay: Duration) -> anyhow::Result<(usize, u64)> {
        let id = {
            let mut records = self.records.lock();
            records.push(Record::default());
            records.len() - 1
        };
        self.records.lock()[id].publish.send();
        let message = PublishMessage::new(QUEUE, body(id as u64, BODY_BYTES)).delay(delay);
        let published = self.client.publish_one(message).await?;
        self.records.lock()[id].publish.confirm();
        Ok((id, published.handle.sequence))
    }

    /// Checks this namespace in a restored cluster, resumes it, and returns the recovery point that it reported.
    /// Nothing that was sent after `horizon` may be in effect.
    pub async fn check_restored(&self, restored: &Client, horizon: SystemTime) -> anyhow::Result<SystemTime> {
        let name = self.name();
        let client = restored.with_namespace(name);
        let pause = restored.pause_status(name).await?.context("it is not paused")?;
        let recovery_point = SystemTime::UNIX_EPOCH + Duration::from_millis(pause.recovery_point_ms.try_into()?);
        ensure!(client.receive(QUEUE, 1, WAIT).await?.is_empty(), "a message was delivered before the resume");

        let mut found = Vec::new();
        for state in [MessageState::Scheduled, MessageState::Ready, MessageState::Leased] {
            let mut messages = client.browse(QUEUE, state, BrowseOptions::default().with_bodies(true));
            while let Some(stored) = messages.try_next().await? {
                found.push(index_of(&stored.message.unwrap_or_default().body)?);
            }
        }
        let [publishes, acks, recalls] = ledger::check(&self.records.lock(), &found, recovery_point, horizon)?;
        println!("{name}: {publishes} publishes, {acks} acknowledgements and {recalls} recalls are in effect");
        ensure!(acks > 0 && recalls > 0, "too little was confirmed before the recovery point to check it");

        restored.resume_namespace(name).await?;
        ensure!(!client.receive(QUEUE, 1, 10 * WAIT).await?.is_empty(), "nothing was delivered after the resume");
        ensure!(client.digest().await?.is_equal(), "the replicas differ");
        Ok(recovery_point)
    }
}

fn index_of(bytes: &[u8]) -> anyhow::Result<usize> {
    let id = id_of(bytes).filter(|id| body(*id, BODY_BYTES) == bytes).context("a body was altered")?;
    Ok(usize::try_from(id)?)
}
