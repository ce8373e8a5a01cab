//! Rewinds a namespace to a backup, after which no handle or lease from before may match anything new.
//!
//! A restore loses confirmed messages by design, so the namespace is not the workload's.

use std::sync::Arc;
use std::time::Duration;

use anyhow::{Context as _, ensure};
use dwell_client::{
    Client, Delivery, Error, MutationOutcome, NamespaceSettings, PublishMessage, QueueSettings, Target,
};
use dwell_local_cluster::run;
use futures::FutureExt as _;
use futures::future::BoxFuture;
use rand::rngs::StdRng;
use tokio::task::block_in_place;

use super::interface::{Choice, ClusterView, Evidence, Nemesis};
use crate::harness::cluster::Cluster;
use crate::harness::error::HarnessError;

const NAMESPACE: &str = "rewound";
const QUEUE: &str = "jobs";
const MESSAGES: usize = 5;

pub(super) struct Restore;

impl Nemesis for Restore {
    fn choose(&mut self, view: &ClusterView, _random: &mut StdRng) -> Choice {
        Choice::new(format!("restore the namespace `{NAMESPACE}` twice from one backup"), view.members.clone())
    }

    fn start<'a>(&'a mut self, _cluster: &'a Arc<Cluster>) -> BoxFuture<'a, Result<(), HarnessError>> {
        async { Ok(()) }.boxed()
    }

    fn stop<'a>(&'a mut self, cluster: &'a Arc<Cluster>) -> BoxFuture<'a, Result<Evidence, HarnessError>> {
        async move {
            let backup = cluster.node(1)?.log_path().with_file_name("backup");
            let check = rewind(cluster, &backup.to_string_lossy()).await;
            // The backup does not exist if an early step failed.
            let _ = std::fs::remove_dir_all(&backup);
            cluster.client().delete_namespace(NAMESPACE).await?;
            Ok(Evidence::new(true, "used old identifiers after a restore").requiring(check))
        }
        .boxed()
    }
}

async fn rewind(cluster: &Cluster, backup: &str) -> anyhow::Result<()> {
    let binary = cluster.binary().to_string_lossy();
    let servers = cluster.client_addresses().join(",");
    let dwell = |arguments: &[&str]| block_in_place(|| run(&binary, &[arguments, &["--server", &servers]].concat()));
    // The same client is used throughout, because applications keep running during a restore.
    let client = cluster.connect(NAMESPACE)?;
    client.create_namespace(NAMESPACE, NamespaceSettings::default()).await?;
    client.declare_queue(QUEUE, QueueSettings::default()).await?;
    client.publish_one(PublishMessage::new(QUEUE, "ready")).await?;
    let backed_up = publish_delayed(&client).await?;
    dwell(&["backup", "create", "--namespace", NAMESPACE, "--to", backup])?;

    let mut handles = publish_delayed(&client).await?;
    let mut lease = receive(&client).await?;
    for _ in 0..2 {
        client.delete_namespace(NAMESPACE).await?;
        dwell(&["namespace", "restore", NAMESPACE, "--from", backup])?;
        dwell(&["namespace", "resume", NAMESPACE])?;
        let new_handles = publish_delayed(&client).await?;
        let new_lease = receive(&client).await?;
        let matched = recall(&client, &handles).await?;
        ensure!(matched == 0, "{matched} handles from before the restore recalled other messages");
        let acknowledged = lease.ack().await;
        ensure!(matches!(acknowledged, Err(Error::LeaseLost)), "a lease from before the restore gave {acknowledged:?}");
        let restored = recall(&client, &backed_up).await?;
        ensure!(restored == MESSAGES, "only {restored} of {MESSAGES} handles of restored messages work");
        handles.extend(new_handles);
        lease = new_lease;
    }
    Ok(lease.ack().await?)
}

/// Publishes messages that stay in the queue, and returns their sequence numbers.
async fn publish_delayed(client: &Client) -> Result<Vec<u64>, Error> {
    let mut sequences = Vec::new();
    for _ in 0..MESSAGES {
        let message = PublishMessage::new(QUEUE, "delayed").delay(Duration::from_secs(3600));
        sequences.push(client.publish_one(message).await?.handle.sequence);
    }
    Ok(sequences)
}

async fn receive(client: &Client) -> anyhow::Result<Delivery> {
    client.receive(QUEUE, 1, Duration::from_secs(10)).await?.pop().context("nothing was delivered")
}

/// Returns the number of messages that were recalled.
async fn recall(client: &Client, sequences: &[u64]) -> Result<usize, Error> {
    let results = client.recall(Target::sequences(QUEUE, sequences.iter().copied())).await?.mutated;
    Ok(results.iter().filter(|result| result.outcome == MutationOutcome::Done).count())
}
