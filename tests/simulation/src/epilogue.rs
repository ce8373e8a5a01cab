//! Epilogues: extra faults that are injected at the end of some runs, after all other faults. They are not part of
//! every run because they need dedicated clients and a lot of data.

use std::sync::Arc;
use std::time::Duration;

use anyhow::{Context as _, ensure};
use clap::ValueEnum;
use dwell_client::{Client, ClientOptions, ConsumeOptions, PublishMessage, QueueSettings};
use dwell_jepsen::workload::backlog;
use dwell_jepsen::workload::unsent::{self, IN_FLIGHT_MAX, StalledConsumer};
use rand::rngs::StdRng;
use rand::{RngExt as _, SeedableRng as _};

use crate::firewall::Firewall;
use crate::link_faults::{self, every_pattern, random_pattern};
use crate::network::SimulatedNetwork;
use crate::node::{connect, host_name, member};

/// The time limit for the cluster to accept publishes again after a backlog is consumed.
const RECOVERY: Duration = Duration::from_secs(30);
/// The time limit for clients to find the majority side of a partition.
const SEARCH: Duration = Duration::from_secs(8);
/// The time limit for retrying a rejected publish.
const PUBLISH_DEADLINE: Duration = Duration::from_secs(1);
/// The number of patterns of link faults that [`Epilogue::Links`] tries.
const RANDOM_PATTERNS: usize = 10;

/// A final fault, injected at the end of a run.
#[derive(Debug, Clone, Copy, PartialEq, Eq, ValueEnum)]
pub enum Epilogue {
    /// Publishes until the disk is so full that publishes are rejected, then consumes the messages.
    Backlog,
    /// Isolates the leader while it has deliveries waiting to be sent, then recalls those messages through the new
    /// leader.
    Unsent,
    /// Creates a permanent network partition with the leader on the minority side. Clients can still reach the nodes on
    /// that side.
    CutOff,
    /// Breaks random links between nodes, several times.
    Links,
    /// Breaks every combination of links between three nodes, one after another.
    EveryLink,
}

impl Epilogue {
    /// Randomly chooses a final fault for the run, or returns `None`. Each variant has a probability of 1 in 32, except
    /// for [`Epilogue::EveryLink`], which is too long.
    pub fn draw(random: &mut StdRng) -> Option<Epilogue> {
        Epilogue::value_variants().get(random.random_range(0..32)).copied().filter(|it| *it != Epilogue::EveryLink)
    }

    /// Injects this fault and checks how the cluster responds.
    ///
    /// # Errors
    /// Fails if the cluster behaves incorrectly.
    pub async fn play(self, client: &Client, firewall: &Firewall, seed: u64) -> anyhow::Result<()> {
        let mut random = StdRng::seed_from_u64(seed);
        let members: Vec<u64> = client.leader_status().await?.members.iter().map(|member| member.node_id).collect();
        match self {
            Epilogue::Backlog => fill_and_empty(client, &members).await,
            Epilogue::Unsent => recall_behind_the_leader(client, members).await,
            Epilogue::CutOff => leave_the_minority(client, members).await,
            Epilogue::Links => {
                let patterns = (0..RANDOM_PATTERNS).map(|_| random_pattern(&members, &mut random)).collect();
                link_faults::check(&members, firewall, patterns, &mut random).await
            }
            Epilogue::EveryLink => {
                ensure!(members.len() == 3, "this seed has {} nodes; choose one with 3", members.len());
                link_faults::check(&members, firewall, every_pattern(&members, seed), &mut random).await
            }
        }
    }
}

/// Returns options for another client in the same namespace.
fn options_of(client: &Client) -> ClientOptions {
    ClientOptions::default().namespace(client.namespace())
}

async fn fill_and_empty(client: &Client, members: &[u64]) -> anyhow::Result<()> {
    let within = |deadline| connect(members, options_of(client).retry_deadline(deadline));
    ensure!(backlog::fill(client, &within(PUBLISH_DEADLINE)?).await?, "expected a full disk to reject a publish");
    backlog::consume(client).await?;
    let stored = within(RECOVERY)?.publish_one(PublishMessage::new(backlog::QUEUE, "again")).await;
    stored.map(drop).context("disk space was not reclaimed after the messages were consumed")
}

async fn recall_behind_the_leader(client: &Client, mut others: Vec<u64>) -> anyhow::Result<()> {
    unsent::publish(client).await?;
    let leader = client.leader_status().await?.node_id;
    others.retain(|id| *id != leader);
    let sleeper =
        StalledConsumer::attach(&member(leader).client_address, client.namespace(), Arc::new(SimulatedNetwork)).await;
    let sleeper = sleeper.context("cannot attach a consumer to the leader")?;
    others.iter().for_each(|other| turmoil::hold(host_name(leader), host_name(*other)));
    let client = connect(&others, options_of(client))?;
    // Send a read request, which blocks until a new leader is elected. Without a leader, the recall below could end
    // with an unknown outcome.
    client.list_queues("").await?;
    ensure!(unsent::recall(&client).await, "not all messages were recalled");
    let shown = sleeper.wake().await;
    ensure!(shown <= IN_FLIGHT_MAX, "the former leader, node {leader}, delivered {shown} recalled messages");
    Ok(())
}

async fn leave_the_minority(client: &Client, mut members: Vec<u64>) -> anyhow::Result<()> {
    const QUEUE: &str = "cut-off";
    client.declare_queue(QUEUE, QueueSettings::default()).await?;
    let leader = client.leader_status().await?.node_id;
    members.sort_by_key(|id| *id != leader);
    let (minority, majority) = members.split_at((members.len() - 1) / 2);
    // Use separate clients, so that the consumer and the publisher must each discover the new leader. A shared client
    // would cache the leader's address for both.
    let of_minority = || connect(&minority[minority.len() - 1..], options_of(client));
    let consuming = of_minority()?;
    let publishing = of_minority()?;
    let mut consumer = consuming.consume(QUEUE, ConsumeOptions::default().worker("test")).await?;
    publishing.leader_status().await?;
    for one in minority {
        majority.iter().for_each(|other| turmoil::hold(host_name(*one), host_name(*other)));
    }
    let served = async {
        let (listed, stored) =
            tokio::join!(client.list_queues(""), publishing.publish_one(PublishMessage::new(QUEUE, "")));
        listed.and(stored)?;
        anyhow::Ok(consumer.next().await.context("the consumer's stream ended")??.ack().await?)
    };
    tokio::time::timeout(SEARCH, served).await.context("clients did not fail over from the isolated leader")?
}
