//! Faults that need clients of their own, and more bytes than every run could afford. Some runs end with one, in the cluster that the
//! other faults have left.

use std::sync::Arc;
use std::time::Duration;

use anyhow::{Context as _, ensure};
use clap::ValueEnum;
use dwell_client::{Client, ClientOptions, ConsumeOptions, PublishMessage, QueueSettings};
use dwell_jepsen::workload::backlog;
use dwell_jepsen::workload::unsent::{self, ON_THE_WAY_MAX, Sleeper};
use rand::RngExt as _;
use rand::rngs::StdRng;

use crate::network::SimulatedNetwork;
use crate::node::{connect, host_name, member};

/// Within so long publishes are taken again.
const RECOVERY: Duration = Duration::from_secs(30);
/// Within so long clients have found the majority.
const SEARCH: Duration = Duration::from_secs(8);
/// After so long a publish that is refused is given up.
const HASTE: Duration = Duration::from_secs(1);

/// What a run ends with.
#[derive(Debug, Clone, Copy, PartialEq, Eq, ValueEnum)]
pub enum Epilogue {
    /// The logs fill the disks up to their watermark, and the messages are consumed.
    Backlog,
    /// A leader with deliveries to send is replaced without hearing of it, and these are recalled.
    Unsent,
    /// The leader and as many as make a minority lose the others for good, and keep their clients.
    CutOff,
}

impl Epilogue {
    /// Each for one run in thirty-two.
    pub fn draw(random: &mut StdRng) -> Option<Epilogue> {
        Epilogue::value_variants().get(random.random_range(0..32)).copied()
    }

    /// Errors: what the cluster did wrong.
    pub async fn play(self, client: &Client) -> anyhow::Result<()> {
        let members: Vec<u64> = client.leader_status().await?.members.iter().map(|member| member.node_id).collect();
        match self {
            Epilogue::Backlog => fill_and_empty(client, &members).await,
            Epilogue::Unsent => recall_behind_the_leader(client, members).await,
            Epilogue::CutOff => leave_the_minority(client, members).await,
        }
    }
}

/// For another client of the same namespace.
fn options_of(client: &Client) -> ClientOptions {
    ClientOptions::default().namespace(client.namespace())
}

async fn fill_and_empty(client: &Client, members: &[u64]) -> anyhow::Result<()> {
    let within = |deadline| connect(members, options_of(client).retry_deadline(deadline));
    ensure!(backlog::fill(client, &within(HASTE)?).await?, "the watermark has refused nothing");
    backlog::consume(client).await?;
    let stored = within(RECOVERY)?.publish_one(PublishMessage::new(backlog::QUEUE, "again")).await;
    stored.map(drop).context("the room of consumed messages did not come back")
}

async fn recall_behind_the_leader(client: &Client, mut others: Vec<u64>) -> anyhow::Result<()> {
    unsent::publish(client).await?;
    let leader = client.leader_status().await?.node_id;
    others.retain(|id| *id != leader);
    let sleeper = Sleeper::attach(&member(leader).client_address, client.namespace(), Arc::new(SimulatedNetwork)).await;
    let sleeper = sleeper.context("the leader took no consumer")?;
    others.iter().for_each(|other| turmoil::hold(host_name(leader), host_name(*other)));
    let client = connect(&others, options_of(client))?;
    // It is answered once another one leads, and then the recall is not in doubt.
    client.list_queues("").await?;
    ensure!(unsent::recall(&client).await, "not all messages were recalled");
    let shown = sleeper.wake().await;
    ensure!(shown <= ON_THE_WAY_MAX, "node {leader} was replaced, and sent {shown} messages that were recalled since");
    Ok(())
}

async fn leave_the_minority(client: &Client, mut members: Vec<u64>) -> anyhow::Result<()> {
    const QUEUE: &str = "cut-off";
    client.declare_queue(QUEUE, QueueSettings::default()).await?;
    let leader = client.leader_status().await?.node_id;
    members.sort_by_key(|id| *id != leader);
    let (minority, majority) = members.split_at((members.len() - 1) / 2);
    // A client each, since what one call finds out is known to all of its client's.
    let of_minority = || connect(&minority[minority.len() - 1..], options_of(client));
    let (consuming, publishing) = (of_minority()?, of_minority()?);
    let mut consumer = consuming.consume(QUEUE, ConsumeOptions::default()).await?;
    publishing.leader_status().await?;
    for one in minority {
        majority.iter().for_each(|other| turmoil::hold(host_name(*one), host_name(*other)));
    }
    let served = async {
        let (listed, stored) =
            tokio::join!(client.list_queues(""), publishing.publish_one(PublishMessage::new(QUEUE, "")));
        listed.and(stored)?;
        anyhow::Ok(consumer.next().await.context("the consumer has ended")??.ack().await?)
    };
    tokio::time::timeout(SEARCH, served).await.context("clients have stayed with a leader that is cut off")?
}
