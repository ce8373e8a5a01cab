//! The measurements on a node with a full backlog.

use std::cell::RefCell;
use std::collections::BTreeSet;
use std::ffi::OsString;
use std::time::{Duration, Instant};

use anyhow::ensure;
use dwell_client::PublisherOptions;
use dwell_load::{Consume, Driver as _, Due, DwellDriver, Latencies, LoadSpec, Prepared, Produce, Until};
use tokio::sync::Semaphore;

use super::backlog::PATIENCE;
use super::node::{Node, patient_options};
use super::open_loop::{at_rate, timed};
use super::recaller::{Api, Recaller};
use super::slow_disk::SlowDisk;
use crate::files::Files;
use crate::namespaces::fixture::make;
use crate::results::Outcome;
use crate::workloads::{BODIES, CREDIT, Calls, MIB, latency, page_cache};

/// The largest number of recalls in flight. A server answers "outcome unknown" to those that wait in it for too long.
const CONCURRENCY: usize = 256;
/// The number of orders between two snapshots. Unbatched orders take two log entries each, so this matches the default
/// of `snapshot_log_entries` however the server batches them.
const ORDERS_PER_SNAPSHOT: u64 = 25_000;
/// The rate at which the messages whose lateness is measured become due.
const PROBES_PER_SECOND: u64 = 1000;
/// The time allowed for publishing those messages, for each second in which they become due.
const PROBE_LEAD: f64 = 0.3;

/// The measurements of one build in one round.
pub struct Measurements<'a> {
    node: &'a Node,
    api: Api,
    /// The results so far.
    pub outcome: Outcome,
}

impl Measurements<'_> {
    /// Prepares to measure `node`, with recalls through `api`.
    pub fn new(node: &Node, api: Api) -> Measurements<'_> {
        Measurements { node, api, outcome: Outcome::default() }
    }

    /// Recalls at full speed for `duration`, or until half of the backlog is gone.
    pub async fn full_speed(&mut self, duration: Duration) -> anyhow::Result<()> {
        let pending = self.node.backlog.pending();
        let before = self.node.usage()?;
        let began = Instant::now();
        let calls = self.recall((0..pending / 2).take_while(|_| began.elapsed() < duration)).await?;
        let after = self.node.usage()?;

        let recalls = (pending - self.node.backlog.pending()) as f64;
        self.outcome.set("recalls_per_second", calls.per_second());
        self.outcome.set("server_cpu_us_per_recall", (after.cpu_seconds - before.cpu_seconds) * 1e6 / recalls);
        self.outcome.set("file_reads_per_recall", (after.read_calls - before.read_calls) as f64 / recalls);
        self.node.backlog.check(&self.node.client()?).await
    }

    /// Recalls `count` orders, kills the node, and times its restart. The node must have nothing else to replay.
    pub async fn replay(&mut self, count: u64, slow_disk: Option<&SlowDisk>) -> anyhow::Result<()> {
        self.node.wait_until_idle().await?;
        let tables = self.table_names()?;
        self.recall(0..count).await?;
        self.node.kill().await?;
        let has_flushed = !self.table_names()?.is_subset(&tables);

        page_cache::evict(&self.node.state_directory()?).await?;
        let seconds = self.node.start(slow_disk).await?;
        if has_flushed {
            eprintln!("the node flushed some of the {count} recalls; omitting the replay time. Lower `--replayed`");
        } else {
            self.outcome.set("node_restart_with_replay_s", seconds);
        }
        Ok(())
    }

    /// Offers orders at a fixed rate, while messages in another queue become due.
    pub async fn fixed_rate(&mut self, per_second: u32, duration: Duration) -> anyhow::Result<()> {
        let backlog = &self.node.backlog;
        let recaller = self.recaller().await?;
        let publisher = self.node.client()?.publisher(PublisherOptions::default());
        let recalls = RefCell::new(Latencies::new()?);
        let confirms = RefCell::new(Latencies::new()?);
        let in_flight = Semaphore::new(CONCURRENCY);
        let recall = async || {
            let _permit = in_flight.acquire().await?;
            recaller.recall(&backlog.next_to_recall().id).await
        };
        let order = async || {
            futures::try_join!(timed(&recalls, recall()), timed(&confirms, backlog.publish(&publisher)))?;
            Ok(())
        };

        // The probes are published first, so that their lateness excludes the wait for a confirm.
        let lead = duration.mul_f64(PROBE_LEAD) + Duration::from_secs(1);
        let probes = self.prepare_probes(lead, duration).await?;
        let orders = async {
            tokio::time::sleep(lead).await;
            at_rate(per_second, duration, order).await
        };
        let (probed, ()) = futures::try_join!(make(probes), orders)?;
        ensure!(probed.publish_seconds < lead.as_secs_f64(), "publishing the probes took more than {lead:?}");

        latency(&mut self.outcome, "lateness", probed.release_lateness);
        latency(&mut self.outcome, "confirm", confirms.into_inner().percentiles());
        latency(&mut self.outcome, "recall", recalls.into_inner().percentiles());
        backlog.check(&self.node.client()?).await
    }

    /// Replaces `count` orders at full speed, with regular snapshots. The costs include the compactions that follow.
    pub async fn turnover(&mut self, count: u64) -> anyhow::Result<()> {
        let backlog = &self.node.backlog;
        let recaller = self.recaller().await?;
        let publisher = self.node.client()?.publisher(PublisherOptions::default());
        let order = async |_| {
            let id = backlog.next_to_recall().id;
            futures::try_join!(recaller.recall(&id), backlog.publish(&publisher))?;
            anyhow::Ok(())
        };

        self.node.wait_until_idle().await?;
        let before = self.node.usage()?;
        let began = Instant::now();
        for first in (0..count).step_by(ORDERS_PER_SNAPSHOT as usize) {
            Calls::make(first..count.min(first + ORDERS_PER_SNAPSHOT), CONCURRENCY, &order).await?;
            self.node.snapshot().await?;
        }
        let seconds = began.elapsed().as_secs_f64();
        self.node.settle().await?;
        let after = self.node.usage()?;

        let orders = count as f64;
        let disk_bytes = Files::list(&self.node.state_directory()?)?.bytes();
        self.outcome.set("orders_per_second", orders / seconds);
        self.outcome.set("server_cpu_us_per_order", (after.cpu_seconds - before.cpu_seconds) * 1e6 / orders);
        self.outcome.set("written_bytes_per_order", (after.write_call_bytes - before.write_call_bytes) as f64 / orders);
        self.outcome.set("memory_peak_mib", after.peak_bytes as f64 / MIB);
        self.outcome.set("disk_bytes_per_message", disk_bytes as f64 / backlog.size() as f64);
        Ok(())
    }

    /// Recalls one order for each item of `turns`, at full speed.
    pub async fn recall(&self, turns: impl Iterator<Item = u64>) -> anyhow::Result<Calls> {
        let recaller = self.recaller().await?;
        Calls::make(turns, CONCURRENCY, async |_| recaller.recall(&self.node.backlog.next_to_recall().id).await).await
    }

    async fn recaller(&self) -> anyhow::Result<Recaller> {
        Recaller::connect(self.api, self.node.client()?).await
    }

    /// Prepares a load whose messages become due evenly for `duration`, starting after `lead`.
    async fn prepare_probes(&self, lead: Duration, duration: Duration) -> anyhow::Result<Prepared> {
        let span_ms = duration.as_millis() as u64;
        let produce = Produce {
            producers: 1,
            in_flight: 1000,
            body_bytes: BODIES[0],
            until: Until::Messages(span_ms * PROBES_PER_SECOND / 1000),
            rate: None,
            due: Some(Due::Within { from_ms: lead.as_millis() as u64, span_ms, shuffled: false }),
        };
        let drain_timeout_seconds = PATIENCE.as_secs_f64();
        let consume = Consume { consumers: 4, credit: CREDIT, expect: Vec::new(), drain_timeout_seconds };
        let queues = vec!["probes".to_owned()];

        let driver = DwellDriver::new(self.node.addresses(), patient_options())?;
        driver.declare(&queues).await?;
        driver.prepare(LoadSpec { run: rand::random(), queues, produce: Some(produce), consume: Some(consume) }).await
    }

    /// Returns the names of RocksDB's table files.
    fn table_names(&self) -> anyhow::Result<BTreeSet<OsString>> {
        let files = Files::list(&self.node.state_directory()?)?;
        let tables = files.paths().filter(|path| path.extension().is_some_and(|extension| extension == "sst"));
        Ok(tables.filter_map(|path| Some(path.file_name()?.to_owned())).collect())
    }
}
