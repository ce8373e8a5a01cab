//! A steady load on one queue, for tests that inject a fault and then check the delivery guarantees.
//!
//! Start a [`Load`], inject each fault through [`RunningLoad::fault`], and call [`RunningLoad::finish`].

mod tasks;

use std::collections::BTreeSet;
use std::time::{Duration, Instant, SystemTime, UNIX_EPOCH};

use anyhow::{Context as _, ensure};
use dwell_client::{Client, ConsumeOptions, QueueSettings};
use tokio::sync::watch;
use tokio::task::JoinSet;

use self::tasks::{MAX_WAIT, Production};
use crate::actor::Actor;
use crate::checkers::{Report, check_steady};
use crate::history::{QueueFacts, Recorder, Topology, Value};

/// The queue's work timeout, which no test reaches. The checkers derive the start of a lease from its deadline, and a
/// streaming consumer's leases have no deadline without this setting.
const WORK_TIMEOUT_MS: u64 = 3_600_000;
/// The server's default.
const SESSION_TIMEOUT_MS: u64 = 30_000;
/// The time allowed for a queue to drain. It exceeds the session timeout, which ends the leases of a lost consumer.
const DRAIN_TIMEOUT: Duration = Duration::from_secs(60);
const POLL_INTERVAL: Duration = Duration::from_millis(50);
/// The maximum number of violations or errors to show.
const SHOWN_MAX: usize = 20;

/// The parameters of a load. Producers publish at a constant rate without waiting for confirms, and consumers
/// acknowledge every delivery.
#[derive(Debug, Clone, Copy)]
pub struct Load {
    /// The queue, which the load declares.
    pub queue: &'static str,
    /// The total number of messages.
    pub messages: u64,
    /// The total number of messages per second.
    pub rate: u32,
    /// The upper end of the uniformly distributed delays. Half of the messages specify an absolute due time instead.
    pub delay_ms_max: u64,
    /// The minimum size of a body. Bodies are up to 200 bytes larger.
    pub body_bytes_min: usize,
}

impl Default for Load {
    fn default() -> Load {
        Load { queue: "load", messages: 3_000, rate: 500, delay_ms_max: 3_000, body_bytes_min: 160 }
    }
}

/// A load that runs in the background until it is finished or dropped.
#[derive(Debug)]
pub struct RunningLoad {
    queue: &'static str,
    /// The actor that reads the queue at the end.
    reader: Actor,
    /// The number of confirmed messages. The channel closes when the last producer ends.
    confirmed: watch::Receiver<u64>,
    stop_producers: watch::Sender<bool>,
    stop_consumers: watch::Sender<bool>,
    producers: JoinSet<anyhow::Result<()>>,
    consumers: JoinSet<anyhow::Result<()>>,
}

impl Load {
    /// Declares the queue, and starts one producer and one consumer.
    pub async fn start(self, client: &Client) -> anyhow::Result<RunningLoad> {
        self.start_with(client, &[client], &[client]).await
    }

    /// Starts one producer or consumer per given client. `owner` declares the queue and reads it at the end.
    pub async fn start_with(
        self,
        owner: &Client,
        producers: &[&Client],
        consumers: &[&Client],
    ) -> anyhow::Result<RunningLoad> {
        let settings = QueueSettings::default().work_timeout(Duration::from_millis(WORK_TIMEOUT_MS));
        owner.declare_queue(self.queue, settings).await?;
        let recorder = Recorder::with_clock(|| SystemTime::now().duration_since(UNIX_EPOCH).unwrap_or_default());
        let queue = QueueFacts { name: self.queue.into(), lease_timeout_ms: WORK_TIMEOUT_MS, ..QueueFacts::default() };
        recorder.topology(Topology { queues: vec![queue], ..Topology::default() });
        let mut processes = 0;
        let mut actor = |client: &Client| {
            processes += 1;
            let random = rand::SeedableRng::seed_from_u64(processes.into());
            let mut actor = Actor::new(client.clone(), recorder.clone(), processes, 0, random);
            actor.body_bytes_min = self.body_bytes_min;
            actor
        };
        let (confirms, confirmed) = watch::channel(0);
        let mut load = RunningLoad {
            queue: self.queue,
            reader: actor(owner),
            confirmed,
            stop_producers: watch::Sender::new(false),
            stop_consumers: watch::Sender::new(false),
            producers: JoinSet::new(),
            consumers: JoinSet::new(),
        };
        for client in consumers {
            let actor = actor(client);
            let id = format!("consumer-{}", actor.process);
            let stream = actor.open(self.queue, &id, SESSION_TIMEOUT_MS, ConsumeOptions::default(), MAX_WAIT).await;
            let stream = stream.with_context(|| format!("{id} was not opened: {}", load.errors()))?;
            load.consumers.spawn(tasks::consume(actor, self.queue, stream, load.stop_consumers.subscribe()));
        }
        let count = producers.len() as u64;
        for (position, client) in (0..).zip(producers) {
            let production = Production {
                queue: self.queue,
                messages: self.messages.saturating_sub(position).div_ceil(count),
                interval: Duration::from_secs(count) / self.rate,
                delay_ms_max: self.delay_ms_max,
            };
            load.producers.spawn(production.run(actor(client), confirms.clone(), load.stop_producers.subscribe()));
        }
        Ok(load)
    }
}

impl RunningLoad {
    /// Waits until `count` more messages are confirmed, or until the producers have ended.
    pub async fn wait_for_confirms(&self, count: u64) {
        let mut confirmed = self.confirmed.clone();
        let wanted = *confirmed.borrow() + count;
        // `finish` reports a producer that ended with an error.
        let _ = confirmed.wait_for(|confirmed| *confirmed >= wanted).await;
    }

    /// Runs `injection`, which stops a node or otherwise breaks its connections. Only a message that is unacknowledged
    /// during such a fault may be delivered again.
    pub async fn fault<T>(&self, injection: impl Future<Output = T>) -> T {
        self.reader.recorder.fault_started("fault", "", [""; 0]);
        let output = injection.await;
        self.reader.recorder.fault_stopped("fault", "");
        output
    }

    /// Makes the producers skip the messages that they have not sent yet.
    pub fn stop_publishing(&self) {
        self.stop_producers.send_replace(true);
    }

    /// Waits until every message is published and consumed, and checks the history with [`check_steady`].
    ///
    /// # Errors
    ///
    /// Fails if a publish is not confirmed, a consumer ends, the queue does not drain, a guarantee is violated, or a
    /// check is skipped.
    pub async fn finish(mut self) -> anyhow::Result<()> {
        let completed = self.complete().await.with_context(|| format!("errors of the calls: {}", self.errors()));
        let Report { violations, unchecked, summary } = check_steady(&self.reader.recorder.history());
        println!(
            "{} confirmed, {} delivered, {} redelivered; lateness p99 {} ms, longest confirm gap {:.0} ms",
            summary.confirmed, summary.delivered, summary.redelivered, summary.lateness_ms.p99, summary.longest_gap_ms
        );
        let shown: Vec<String> = violations.iter().take(SHOWN_MAX).map(ToString::to_string).collect();
        ensure!(violations.is_empty(), "{} violations:\n{}", violations.len(), shown.join("\n"));
        completed?;
        ensure!(unchecked.is_empty(), "checks were skipped: {}", unchecked.join("; "));
        Ok(())
    }

    async fn complete(&mut self) -> anyhow::Result<()> {
        while let Some(produced) = self.producers.join_next().await {
            produced??;
        }
        self.reader.recorder.healed();
        let drained = wait_until_drained(&self.reader.client, self.queue).await;
        self.stop_consumers.send_replace(true);
        while let Some(consumed) = self.consumers.join_next().await {
            consumed??;
        }
        // If this call fails, the report lists the queue as unchecked.
        self.reader.browse(self.queue, MAX_WAIT).await;
        drained
    }

    /// Returns the distinct errors in the history.
    fn errors(&self) -> String {
        let errors = self.reader.recorder.history().events.into_iter().filter_map(|event| match event.value {
            Value::Answer { error, .. } => Some(format!("{}: {}", event.function.name(), error?)),
            _ => None,
        });
        format!("{:#?}", Vec::from_iter(BTreeSet::from_iter(errors).into_iter().take(SHOWN_MAX)))
    }
}

/// Waits until the queue has no messages in any state. At that point, every delivery has been acknowledged and nothing
/// can be redelivered.
pub async fn wait_until_drained(client: &Client, queue: &str) -> anyhow::Result<()> {
    let deadline = Instant::now() + DRAIN_TIMEOUT;
    loop {
        let counts = client.queue_counts(queue).await?;
        if counts.scheduled == 0 && counts.ready == 0 && counts.leased == 0 {
            return Ok(());
        }
        ensure!(Instant::now() < deadline, "queue {queue} is not empty after {DRAIN_TIMEOUT:?}: {counts:?}");
        tokio::time::sleep(POLL_INTERVAL).await;
    }
}
