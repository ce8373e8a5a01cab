//! Tracks the messages that a scenario publishes to its namespace, so that later reads can be verified.

use std::collections::BTreeMap;

use anyhow::{Context as _, ensure};
use bytes::Bytes;
use dwell_client::{BrowseOptions, Client, Error, MessageState, NamespaceSettings, PublishMessage, QueueSettings};
use futures::TryStreamExt as _;
use parking_lot::Mutex;
use rand::rngs::StdRng;
use rand::seq::SliceRandom as _;
use rand::{RngExt as _, SeedableRng as _};

use super::testbed::{Part, Testbed};
use crate::workload::namespaces::{persist, write_and_compare};

const QUEUE: &str = "ledger";

/// Message body size to use when the size is irrelevant to the test.
pub const SMALL_BYTES: usize = 32;

/// A test namespace and a record of the messages published to it. The namespace has one queue and no consumers.
pub struct Ledger {
    pub client: Client,
    pub group_id: u64,
    /// The nodes that held replicas when the namespace was created, in random order.
    pub nodes: Vec<u64>,
    /// Every message body that was sent, and whether its publish was confirmed. The bodies are random, which makes them
    /// unique and incompressible.
    sent: Mutex<BTreeMap<Bytes, bool>>,
    random: Mutex<StdRng>,
}

impl Ledger {
    /// Creates the namespace that `client` is configured to use.
    pub async fn create(client: Client, replicas: u32, random: &mut StdRng) -> anyhow::Result<Ledger> {
        let create = || client.create_namespace(client.namespace(), NamespaceSettings::default().replicas(replicas));
        retry("creating the namespace", create).await?;
        retry("declaring the queue", || client.declare_queue(QUEUE, QueueSettings::default())).await?;
        let namespace = retry("describing the namespace", || client.describe_namespace(client.namespace())).await?;
        let mut nodes = namespace.node_ids;
        nodes.shuffle(random);
        let random = Mutex::new(StdRng::from_rng(random));
        Ok(Ledger { client, group_id: namespace.group_id, nodes, sent: Mutex::default(), random })
    }

    /// Publishes batches until one is confirmed.
    pub async fn publish(&self, messages: usize, body_bytes: usize) -> anyhow::Result<()> {
        retry("publishing", || self.try_publish(&self.client, messages, body_bytes)).await
    }

    /// Publishes one batch through `client`. If the call fails or is cancelled, the batch may or may not be stored.
    pub async fn try_publish(&self, client: &Client, messages: usize, body_bytes: usize) -> Result<(), Error> {
        let random_body = |_| {
            let mut body = vec![0_u8; body_bytes];
            self.random.lock().fill(&mut body[..]);
            Bytes::from(body)
        };
        let bodies: Vec<Bytes> = (0..messages).map(random_body).collect();
        let record = |is_confirmed| self.sent.lock().extend(bodies.iter().map(|body| (body.clone(), is_confirmed)));
        record(false);
        client
            .publish(bodies.iter().map(|body| PublishMessage::new(QUEUE, body.clone()).mandatory()).collect())
            .await?;
        record(true);
        Ok(())
    }

    /// Reads the bodies of all messages in the queue through `client`, retrying on failure.
    pub async fn read(client: &Client) -> anyhow::Result<Vec<Bytes>> {
        let browse = || {
            let stored = client.browse(QUEUE, MessageState::Ready, BrowseOptions::default().with_bodies(true));
            stored.map_ok(|stored| stored.message.unwrap_or_default().body).try_collect()
        };
        retry("reading the queue", browse).await
    }

    /// Checks that `found` contains each confirmed message exactly once, and contains only messages that were sent.
    pub fn check(&self, found: &[Bytes]) -> anyhow::Result<()> {
        compare(self.sent.lock().clone(), found)
    }

    /// Returns true if any of these bodies was sent to this namespace.
    pub fn has_sent_any(&self, bodies: &[Bytes]) -> bool {
        bodies.iter().any(|body| self.sent.lock().contains_key(body))
    }

    /// Checks the contents of the queue, and verifies that all replicas are readable and hold identical data.
    pub async fn verify(&self) -> anyhow::Result<()> {
        self.check(&Ledger::read(&self.client).await?)?;
        write_and_compare(&self.client).await.map_err(anyhow::Error::msg)
    }

    /// Transfers leadership to `node`. A successful transfer also proves that the node is a voter.
    pub async fn elect(&self, node: u64) -> anyhow::Result<()> {
        retry(&format!("making node {node} the leader"), || self.client.transfer_leader(Some(node))).await.map(drop)
    }

    /// Returns the nodes that host the namespace's replicas. Fails unless there are exactly three.
    pub fn three_nodes(&self) -> anyhow::Result<[u64; 3]> {
        self.nodes[..].try_into().with_context(|| format!("expected three replicas, found {:?}", self.nodes))
    }

    /// Deletes the namespace, and waits until every member has removed the namespace's directory.
    pub async fn delete(&self, testbed: &impl Testbed) -> anyhow::Result<()> {
        retry("deleting the namespace", || self.client.delete_namespace(self.client.namespace())).await?;
        let check_removed = || async {
            for node in testbed.members() {
                let path = Part::Group(self.group_id).path(&testbed.data_directory(node));
                ensure!(!path.exists(), "node {node} has not deleted the directory for Raft group {}", self.group_id);
            }
            Ok(())
        };
        retry("removing the replicas", check_removed).await
    }
}

/// Retries an operation that must eventually succeed.
pub async fn retry<T, E: ToString, A: Future<Output = Result<T, E>>>(
    step: &str,
    attempt: impl Fn() -> A,
) -> anyhow::Result<T> {
    tracing::debug!(step, "scenario step");
    persist(step, attempt).await.map_err(anyhow::Error::msg)
}

fn compare(mut sent: BTreeMap<Bytes, bool>, found: &[Bytes]) -> anyhow::Result<()> {
    let count_confirmed = |sent: &BTreeMap<Bytes, bool>| sent.values().filter(|is_confirmed| **is_confirmed).count();
    let confirmed = count_confirmed(&sent);
    let unexpected = found.iter().filter(|body| sent.remove(*body).is_none()).count();
    let lost = count_confirmed(&sent);
    ensure!(
        lost == 0 && unexpected == 0,
        "{lost} of {confirmed} confirmed messages are lost, and {unexpected} are duplicated, altered or from \
         another namespace"
    );
    Ok(())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_unconfirmed_messages_may_be_absent_and_none_may_be_added() {
        let accepts = |found: &[&'static str]| {
            let sent = BTreeMap::from([("confirmed".into(), true), ("unknown".into(), false)]);
            compare(sent, &found.iter().copied().map(Bytes::from).collect::<Vec<_>>()).is_ok()
        };
        assert!(accepts(&["confirmed"]) && accepts(&["unknown", "confirmed"]));
        assert!(!accepts(&["unknown"]));
        assert!(!accepts(&["confirmed", "confirmed"]));
        assert!(!accepts(&["confirmed", "foreign"]));
    }
}
