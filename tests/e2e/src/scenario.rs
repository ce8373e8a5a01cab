//! The failover scenario, which kills the leader while several producers and consumers exchange delayed messages.

use std::ops::Range;
use std::time::Duration;

use anyhow::Context as _;
use dwell_client::{Client, QueueSettings};
use dwell_local_cluster::LocalCluster;
use tokio::task::JoinSet;
use tokio::time::Instant;

use crate::history::{Recorder, Verdict};
use crate::workload::{ConsumerSpec, ConsumerTask, ProducerSpec, wait_until_drained};
use dwell_test_support::environment::READY_TIMEOUT;

const QUEUE: &str = "delayed";
const BODY_BYTES: usize = 256;
/// The time allowed for all messages to be acknowledged, counted from the last due time. It exceeds the lease timeout,
/// so that a message whose acknowledgement was lost can be redelivered and counted.
const SETTLE_TIMEOUT: Duration = Duration::from_secs(40);
/// The grace period after the leader is killed. Messages that become due during this period are excluded from lateness
/// measurements.
const UNMEASURED_AFTER_KILL_US: u64 = 1_000_000;

/// The parameters of the failover scenario.
#[derive(Debug, Clone)]
pub struct LeaderKill {
    /// The total number of messages across all producers.
    pub messages: u64,
    /// The number of producers, each with its own publisher.
    pub producers: u64,
    /// The number of consumers, each with its own stream.
    pub consumers: usize,
    /// The period over which messages are published at a constant rate.
    pub publish_for: Duration,
    /// The maximum delay. Each message gets a random delay between 0 and this value.
    pub delay_ms_max: u64,
    /// The time from the first publish until the leader is killed.
    pub kill_after: Duration,
    /// The time from the first publish until the killed node is restarted.
    pub restart_after: Duration,
}

/// An event that is reported while the scenario runs.
#[derive(Debug, Clone, Copy)]
pub enum ScenarioEvent {
    /// The producers and consumers have started.
    Started,
    /// A progress update, reported once per second.
    Progress {
        /// The time since the start of the scenario.
        elapsed: Duration,
        /// The number of messages confirmed so far.
        confirmed: usize,
        /// The number of deliveries received so far.
        deliveries: usize,
    },
    /// The leader was killed.
    Killed {
        /// The ID of the killed node.
        node: u64,
    },
    /// The remaining nodes elected a new leader.
    Elected {
        /// The ID of the new leader.
        node: u64,
        /// The time between killing the old leader and detecting the new one by polling.
        after: Duration,
    },
    /// The killed node was restarted.
    Restarted {
        /// The ID of the restarted node.
        node: u64,
    },
    /// The restarted node has caught up.
    CaughtUp {
        /// The ID of the restarted node.
        node: u64,
    },
}

impl LeaderKill {
    /// Runs the scenario on a ready cluster and checks the resulting history.
    pub async fn run(&self, cluster: &LocalCluster, notify: impl Fn(ScenarioEvent)) -> anyhow::Result<Verdict> {
        let client = Client::connect(cluster.client_addresses())?;
        client.declare_queue(QUEUE, QueueSettings::default()).await?;
        let recorder = Recorder::default();
        let consumers = self.start_consumers(&client, &recorder).await?;
        let mut producers = self.start_producers(&client, &recorder);
        let started = Instant::now();
        notify(ScenarioEvent::Started);

        let (kill, ()) = tokio::try_join!(
            self.kill_and_restart(cluster, started, &recorder, &notify),
            self.watch(started, &recorder, &mut producers, &notify),
        )?;
        let drained = wait_until_drained(&client, QUEUE, SETTLE_TIMEOUT).await;
        let verdict = recorder.history().check(&[kill]);
        drained.with_context(|| format!("not all messages were consumed:\n{verdict}"))?;
        for consumer in consumers {
            consumer.stop().await?;
        }
        Ok(verdict)
    }

    async fn start_consumers(&self, client: &Client, recorder: &Recorder) -> anyhow::Result<Vec<ConsumerTask>> {
        let mut consumers = Vec::new();
        for number in 0..self.consumers {
            let consumption = ConsumerSpec { queue: QUEUE.to_owned(), number, credit: 100 };
            consumers.push(consumption.start(client, recorder.clone()).await?);
        }
        Ok(consumers)
    }

    fn start_producers(&self, client: &Client, recorder: &Recorder) -> JoinSet<anyhow::Result<()>> {
        let each = self.messages / self.producers;
        let interval = self.publish_for.div_f64(each as f64);
        let mut producers = JoinSet::new();
        for producer in 0..self.producers {
            let production = ProducerSpec {
                queue: QUEUE.to_owned(),
                first_id: producer * each,
                messages: each,
                interval,
                delay_ms_max: self.delay_ms_max,
                body_bytes: BODY_BYTES,
            };
            producers.spawn(production.run(client.clone(), recorder.clone()));
        }
        producers
    }

    /// Kills and restarts the leader. Returns the time range to exclude from lateness measurements.
    async fn kill_and_restart(
        &self,
        cluster: &LocalCluster,
        started: Instant,
        recorder: &Recorder,
        notify: &impl Fn(ScenarioEvent),
    ) -> anyhow::Result<Range<u64>> {
        tokio::time::sleep_until(started + self.kill_after).await;
        let leader = cluster.leader(READY_TIMEOUT).await?;
        let killed_at_us = recorder.killed();
        let killed_at = Instant::now();
        cluster.node(leader)?.kill().await?;
        notify(ScenarioEvent::Killed { node: leader });
        let elected = cluster.leader(READY_TIMEOUT).await?;
        notify(ScenarioEvent::Elected { node: elected, after: killed_at.elapsed() });

        tokio::time::sleep_until(started + self.restart_after).await;
        cluster.node(leader)?.start()?;
        notify(ScenarioEvent::Restarted { node: leader });
        cluster.wait_ready(READY_TIMEOUT).await?;
        notify(ScenarioEvent::CaughtUp { node: leader });
        Ok(killed_at_us..killed_at_us + UNMEASURED_AFTER_KILL_US)
    }

    /// Reports progress until every message has been confirmed and every delivery has either arrived or timed out.
    async fn watch(
        &self,
        started: Instant,
        recorder: &Recorder,
        producers: &mut JoinSet<anyhow::Result<()>>,
        notify: &impl Fn(ScenarioEvent),
    ) -> anyhow::Result<()> {
        let mut seconds = tokio::time::interval(Duration::from_secs(1));
        let mut all_due = None;
        loop {
            tokio::select! {
                finished = producers.join_next(), if !producers.is_empty() => {
                    finished.context("no producer is running")???;
                }
                _ = seconds.tick() => {
                    let (confirmed, deliveries) = recorder.progress();
                    notify(ScenarioEvent::Progress { elapsed: started.elapsed(), confirmed, deliveries });
                }
            }
            if producers.is_empty() {
                let last_due =
                    *all_due.get_or_insert_with(|| Instant::now() + Duration::from_millis(self.delay_ms_max));
                let settled = recorder.missing().is_empty();
                if settled || Instant::now() > last_due + Duration::from_secs(5) {
                    return Ok(());
                }
            }
        }
    }
}
