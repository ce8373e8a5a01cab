//! Declares the job queues, runs their publishers and workers, and reads their history.

use std::collections::BTreeMap;
use std::time::Duration;

use anyhow::{Context as _, ensure};
use dwell_client::{
    Client, ClientOptions, ConflictAction, ConflictOutcome, HistoryEvent, PublishMessage, QueueSettings, RateLimit,
    ScheduleDefinition,
};
use dwell_jepsen::workload::namespaces::persist;
use futures::future::{join_all, try_join_all};
use rand::rngs::StdRng;
use rand::{RngExt as _, SeedableRng as _};
use tokio::sync::watch;
use tokio::time::{Instant, sleep};

use super::observations::{Confirm, Limit, Observations, Rule};
use super::worker::{WORK_TIMEOUT, Worker};
use crate::node::connect;

const IDS: [&str; 3] = ["a", "b", "c"];
const ACTIONS: [ConflictAction; 4] =
    [ConflictAction::Replace, ConflictAction::ReplaceBody, ConflictAction::ReplaceDueTime, ConflictAction::Keep];
/// The name of the schedule, which has the key of its messages.
const SCHEDULE: &str = "{a}jobs-overlap";
/// The schedule's interval, which about half of the runs exceed.
const SCHEDULE_INTERVAL: Duration = Duration::from_millis(200);
/// The number of messages that are published to a group at once. It exceeds every burst and concurrency limit.
const BATCH: usize = 4;

/// The jobs workload. It uses its own queues and connections, so it can run alongside the main workload.
#[derive(Debug)]
pub struct Jobs {
    /// Each queue's rule, and the seed for its clients.
    queues: [(Rule, u64); 3],
    round_robin: bool,
    duration: Duration,
    nodes: Vec<u64>,
}

impl Jobs {
    /// Chooses the limits for a workload that publishes to `nodes` for `duration`.
    pub fn draw(random: &mut StdRng, duration: Duration, nodes: Vec<u64>, is_partitioned: bool) -> Jobs {
        let group_concurrency: u32 = random.random_range(1..=2);
        let mut limit = |count, concurrency| {
            let interval_ms = random.random_range(100..400);
            let burst = random.random_range(1..=2);
            Limit { count, interval_ms, burst, concurrency }
        };
        let queue = (!is_partitioned).then(|| limit(4, group_concurrency + 1));
        let limits = Rule::Limits { queue, group: limit(2, group_concurrency) };
        let queues = [limits, Rule::Replace, Rule::SkipOverlap].map(|rule| (rule, random.random()));
        Jobs { queues, round_robin: random.random(), duration, nodes }
    }

    /// Declares the queues and the schedule.
    ///
    /// # Errors
    /// Fails if a declaration keeps failing.
    pub async fn prepare(&self, client: &Client) -> anyhow::Result<()> {
        for (rule, _) in self.queues {
            let declaring = || client.declare_queue(rule.queue(), self.settings(rule));
            persist("declaring a job queue", declaring).await.map_err(anyhow::Error::msg)?;
        }
        let message = PublishMessage::new(Rule::SkipOverlap.queue(), "tick").message_id(IDS[0]);
        let definition = ScheduleDefinition::every(SCHEDULE_INTERVAL).skip_overlapping().message(message);
        let declaring = || client.declare_schedule(SCHEDULE, definition.clone());
        persist("declaring the job schedule", declaring).await.map(drop).map_err(anyhow::Error::msg)
    }

    fn settings(&self, rule: Rule) -> QueueSettings {
        let settings = QueueSettings::default().work_timeout(WORK_TIMEOUT).lease_timeout(WORK_TIMEOUT);
        let Rule::Limits { queue, group } = rule else { return settings };
        let rate = |it: Limit| RateLimit::new(it.count, Duration::from_millis(it.interval_ms.into())).burst(it.burst);
        queue
            .iter()
            .fold(settings, |settings, queue| settings.rate_limit(rate(*queue)).concurrency_max(queue.concurrency))
            .group_rate_limit(rate(group))
            .group_concurrency_max(group.concurrency)
            .round_robin(self.round_robin)
    }

    /// Runs the workload, and drains the queues once `is_healed` is set.
    ///
    /// # Errors
    /// Fails if a queue does not drain, the schedule has stopped firing, or a history is incomplete.
    pub async fn run(&self, namespace: &str, is_healed: &watch::Receiver<bool>) -> anyhow::Result<Vec<Observations>> {
        let new_client = || connect(&self.nodes, ClientOptions::default().namespace(namespace));
        let clients = [new_client()?, new_client()?];
        try_join_all(self.queues.map(|(rule, seed)| self.run_queue(&clients, rule, seed, is_healed.clone()))).await
    }

    async fn run_queue(
        &self,
        clients: &[Client; 2],
        rule: Rule,
        seed: u64,
        mut is_healed: watch::Receiver<bool>,
    ) -> anyhow::Result<Observations> {
        let mut random = StdRng::seed_from_u64(seed);
        let (stop, is_stopped) = watch::channel(false);
        // A spare worker gives the server the opportunity to break the rule.
        let workers = match rule {
            Rule::Replace => IDS.len() + 1,
            Rule::Limits { queue, group } => queue.unwrap_or(group).concurrency as usize + 1,
            Rule::SkipOverlap => 1,
        };
        let working = join_all(clients.iter().cycle().take(workers).enumerate().map(|(number, client)| {
            let random = StdRng::seed_from_u64(random.random());
            Worker { client, queue: rule.queue(), polls: number == 2, random, is_stopped: is_stopped.clone() }.run()
        }));
        let publishing = join_all(clients.iter().map(|client| self.publish(client, rule, random.random())));
        let finishing = async {
            let confirms: Vec<Confirm> = publishing.await.into_iter().flatten().collect();
            is_healed.wait_for(|healed| *healed).await.map(drop).context("the simulation is over")?;
            let histories = finish(&clients[0], rule).await.map_err(anyhow::Error::msg).context(rule.queue())?;
            stop.send_replace(true);
            anyhow::Ok((confirms, histories))
        };
        let ((confirms, histories), runs) = tokio::try_join!(finishing, async { anyhow::Ok(working.await) })?;
        Ok(Observations { rule, confirms, runs: runs.into_iter().flatten().collect(), histories })
    }

    async fn publish(&self, client: &Client, rule: Rule, seed: u64) -> Vec<Confirm> {
        let mut random = StdRng::seed_from_u64(seed);
        let began = Instant::now();
        let mut confirms = Vec::new();
        while began.elapsed() < self.duration {
            let id = IDS[random.random_range(0..IDS.len())];
            let body = random.random::<u64>().to_string();
            let delay = Duration::from_millis(100 * random.random_range(0..3_u64));
            let message = PublishMessage::new(rule.queue(), body.clone()).message_id(id).delay(delay);
            let action = ACTIONS[random.random_range(0..ACTIONS.len())];
            let (messages, pause_ms) = match rule {
                Rule::Replace => (vec![message.on_conflict(action)], 0..300),
                Rule::Limits { .. } => (vec![message.group(id); BATCH], 600..1800),
                Rule::SkipOverlap => break,
            };
            let may_keep = matches!(action, ConflictAction::Keep | ConflictAction::ReplaceDueTime);
            // A failed publish may still have been stored, which the checkers allow.
            for published in client.publish(messages).await.unwrap_or_default() {
                let outcome = published.conflict.map(|conflict| conflict.outcome());
                let is_kept = may_keep && matches!(outcome, Some(ConflictOutcome::Kept | ConflictOutcome::Rescheduled));
                confirms.push(Confirm { sequence: published.handle.sequence, body: (!is_kept).then(|| body.clone()) });
            }
            sleep(Duration::from_millis(random.random_range(pause_ms))).await;
        }
        confirms
    }
}

/// Waits until a queue is empty, and returns the history of each message ID.
async fn finish(client: &Client, rule: Rule) -> Result<BTreeMap<&'static str, Vec<HistoryEvent>>, String> {
    if matches!(rule, Rule::SkipOverlap) {
        // A schedule that skipped every due time would pass the overlap checker.
        let fired = persist("waiting for the schedule to fire", || fired_more_than(client, 0)).await?;
        persist("waiting for the schedule to fire again", || fired_more_than(client, fired)).await?;
        persist("pausing the schedule", || client.pause_schedule(SCHEDULE)).await?;
    }
    persist("draining the queue", || read_drained(client, rule.queue())).await
}

async fn fired_more_than(client: &Client, count: u64) -> anyhow::Result<u64> {
    let fired = client.describe_schedule(SCHEDULE, 1).await?.schedule.unwrap_or_default().fired;
    ensure!(fired > count, "it has fired {fired} times");
    Ok(fired)
}

async fn read_drained(client: &Client, queue: &str) -> anyhow::Result<BTreeMap<&'static str, Vec<HistoryEvent>>> {
    let counts = client.queue_counts(queue).await?;
    ensure!(counts.scheduled + counts.ready + counts.leased == 0, "messages remain: {counts:?}");
    let mut histories = BTreeMap::new();
    for id in IDS {
        let history = client.history(queue, id).await?;
        ensure!(history.complete && !history.truncated, "the history of ID {id} is incomplete");
        histories.insert(id, history.events);
    }
    Ok(histories)
}
