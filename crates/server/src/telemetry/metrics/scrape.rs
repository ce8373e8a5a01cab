//! Builds the response to a Prometheus scrape. The response combines the registered metrics with values read from Raft
//! and the state machines.

use std::time::Duration;

use dwell_consensus::group::{Consistency, Group, ReadError};
use dwell_machine::{QueueView, TimeZoneSource, TimeZonesView, Usage, VitalsScan};
use dwell_metrics::RegistryExt as _;
use futures::future::join_all;
use prometheus::proto::MetricFamily;
use prometheus::{Encoder as _, Registry, TextEncoder};
use rustc_hash::FxHashMap;
use tokio::sync::Mutex;

use super::namespaces::{NAMESPACES_MAX, ReplicaSample, record_namespaces};
use super::queue_latency::{Histograms, QueueLatency};
use super::queues::{ExportedQueues, QUEUES_MAX, record_ages, record_queues, record_statuses, shares};
use super::totals::Totals;
use crate::namespaces::namespace::Namespace;
use crate::queue_health::{Assessment, QueueMonitor};

/// The maximum time that a scrape waits for a state machine. If a state machine hangs, the other metrics must remain
/// available to diagnose the problem.
const SCRAPE_TIMEOUT: Duration = Duration::from_secs(2);

/// This node's replica of a namespace.
#[derive(Clone)]
pub struct Replica {
    /// The namespace that the replica belongs to.
    pub namespace: Namespace,
    /// The replica's Raft group.
    pub group: Group,
    /// The registry for metrics from the replica's Raft group, dispatcher and services. For the `default` namespace,
    /// this is the node's own registry.
    pub registry: Registry,
    /// The latency histograms of the replica's queues.
    pub queue_latency: QueueLatency,
    /// The recent samples of this node's queues.
    pub queue_monitor: QueueMonitor,
}

/// A renderer for Prometheus metrics. It retains a replica's counter values after the replica is removed from the node.
#[derive(Default)]
pub struct Scraper {
    totals: Mutex<Totals>,
}

impl Scraper {
    /// Renders the metrics for all replicas in the Prometheus text format. The `others` closure must return the
    /// replicas of all namespaces except `default`. It runs under the lock that serializes scrapes.
    pub async fn render(
        &self,
        system: &Replica,
        others: impl FnOnce() -> Vec<Replica>,
    ) -> Result<Vec<u8>, prometheus::Error> {
        let (others, registered) = self.gather(system, others).await;
        let replicas: Vec<&Replica> = std::iter::once(system).chain(&others).collect();
        let scrape = Registry::new();
        record_raft(&system.group, &scrape)?;
        let zones = with_timeout(system.group.read(Consistency::Stale, |machine| machine.time_zones_view()));
        let (zones, summaries) =
            tokio::join!(zones, join_all(replicas.iter().map(|replica| with_timeout(Summary::read(&replica.group)))));
        if let Some(zones) = zones {
            record_time_zones(&zones, &scrape)?;
        }
        record_sums(&summaries, &scrape)?;
        let samples = replicas.iter().zip(&summaries).map(|(replica, summary)| sample(replica, summary.as_ref()));
        record_namespaces(&samples.collect::<Vec<_>>(), &scrape)?;
        let times = record_exported_queues(&replicas, &summaries, system.group.clock.now_ms(), &scrape).await?;
        let mut text = Vec::new();
        for families in [times, registered, scrape.gather()] {
            TextEncoder::new().encode(&families, &mut text)?;
        }
        Ok(text)
    }

    /// Returns the replicas of all namespaces except `default`, oldest first. Also returns the metrics summed over all
    /// replicas.
    async fn gather(
        &self,
        system: &Replica,
        others: impl FnOnce() -> Vec<Replica>,
    ) -> (Vec<Replica>, Vec<MetricFamily>) {
        let mut totals = self.totals.lock().await;
        let mut others = others();
        others.sort_unstable_by_key(|replica| replica.group.group_id);
        totals.begin(|group| others.binary_search_by_key(&group, |replica| replica.group.group_id).is_ok());
        for replica in &others {
            totals.add_replica(replica.group.group_id, replica.registry.gather());
            // Yield periodically. Otherwise, gathering metrics from a thousand registries would starve other tasks on
            // this thread.
            tokio::task::coop::consume_budget().await;
        }
        let families = totals.merge_into(system.registry.gather());
        (others, families)
    }
}

async fn with_timeout<T>(read: impl Future<Output = Result<T, ReadError>>) -> Option<T> {
    tokio::time::timeout(SCRAPE_TIMEOUT, read).await.ok()?.ok()
}

/// The values that a scrape reads from every state machine.
struct Summary {
    usage: Usage,
    is_paused: bool,
    outboxes_absent: u64,
    schedules_pending: usize,
    schedules_forbidden: usize,
}

impl Summary {
    async fn read(group: &Group) -> Result<Summary, ReadError> {
        let read = group.read(Consistency::Stale, |machine| Summary {
            usage: machine.usage(),
            is_paused: machine.is_paused(),
            outboxes_absent: machine.outboxes().filter(|outbox| outbox.is_absent()).count() as u64,
            schedules_pending: machine.schedules_pending(),
            schedules_forbidden: machine.schedules_forbidden(),
        });
        read.await
    }
}

fn sample<'a>(replica: &'a Replica, summary: Option<&Summary>) -> ReplicaSample<'a> {
    let status = replica.group.status();
    ReplicaSample {
        namespace: &replica.namespace,
        is_leader: status.leader_id == Some(replica.group.node_id),
        usage: summary.map(|summary| summary.usage),
        is_paused: summary.map(|summary| summary.is_paused),
        outboxes_absent: summary.map(|summary| summary.outboxes_absent),
    }
}

/// The per-queue values that a Prometheus scrape reads from a state machine.
#[derive(Default)]
struct Queues {
    queues: Vec<QueueView>,
    /// The time at which each queue's oldest ready message became ready, by queue name.
    ready_since: Vec<(String, u64)>,
    /// The names of the queues that have latency samples, by queue ID.
    names: FxHashMap<u64, String>,
    health: Vec<Assessment>,
}

impl Queues {
    async fn read(replica: &Replica, limit: usize) -> Result<Queues, ReadError> {
        if limit == 0 {
            return Ok(Queues::default());
        }
        let timed = replica.queue_latency.queues();
        let ready_since = replica.group.reads().ready_since(limit).await?;
        let health = assess(replica, limit).await?;
        let read = replica.group.read(Consistency::Stale, move |machine| {
            let names = timed.into_iter().filter_map(|id| Some((id, machine.queue_name(id)?.to_owned())));
            Queues { queues: machine.queues("", None, limit), ready_since, names: names.take(limit).collect(), health }
        });
        read.await
    }
}

/// Assesses the first `limit` queues of a replica.
async fn assess(Replica { group, queue_monitor, .. }: &Replica, limit: usize) -> Result<Vec<Assessment>, ReadError> {
    let mut rest = Some(VitalsScan { prefix: String::new(), after: None, limit, finds_obstacles: true });
    let mut queues = Vec::new();
    while let Some(scan) = rest {
        let read = group
            .reads()
            .read_rows(Consistency::Stale, move |machine, store| machine.scan_vitals(store, &scan, |_| true));
        let page;
        (page, rest) = read.await?.map_err(|error| ReadError::Stopped(error.to_string()))?;
        queues.extend(page.into_iter().map(|vitals| queue_monitor.assess(group, vitals)));
    }
    Ok(queues)
}

/// Records per-queue metrics for the namespaces that export them, and returns the queues' latency histograms.
async fn record_exported_queues(
    replicas: &[&Replica],
    summaries: &[Option<Summary>],
    now_ms: u64,
    scrape: &Registry,
) -> Result<Vec<MetricFamily>, prometheus::Error> {
    replicas.iter().skip(NAMESPACES_MAX).for_each(|replica| replica.queue_latency.clear());
    let named = replicas.iter().zip(summaries).take(NAMESPACES_MAX);
    let (answering, counts): (Vec<&Replica>, Vec<usize>) =
        named.filter_map(|(replica, summary)| Some((*replica, summary.as_ref()?.usage.queues as usize))).unzip();
    let limits = shares(&counts, QUEUES_MAX);
    let read =
        join_all(answering.iter().zip(limits).map(|(replica, limit)| with_timeout(Queues::read(replica, limit)))).await;
    let mut exported = Vec::new();
    let mut times = Histograms::default();
    for (replica, read) in answering.iter().zip(&read) {
        let Some(Queues { queues, ready_since, names, health }) = read else { continue };
        let namespace = replica.namespace.group_name();
        replica.queue_latency.collect(namespace, names, &mut times);
        exported.push(ExportedQueues { namespace, queues, ready_since, health });
    }
    record_queues(&exported, scrape)?;
    let mut alarms = Vec::new();
    for replica in replicas {
        let found = replica.queue_monitor.alarms(replica.group.group_id);
        alarms.extend(found.into_iter().map(|alarm| (replica.namespace.group_name(), alarm)));
    }
    record_statuses(&exported, alarms, scrape)?;
    record_ages(&exported, now_ms, scrape)?;
    Ok(times.into_families())
}

/// Records the Raft gauges of the system group.
fn record_raft(group: &Group, scrape: &Registry) -> prometheus::Result<()> {
    let status = group.status();
    let gauges = [
        ("dwell_raft_term", "Current Raft term of the system group. Increases with each election.", status.term),
        (
            "dwell_raft_leader_id",
            "Node ID of the system group's leader as seen by this node, or 0 if there is none.",
            status.leader_id.unwrap_or(0),
        ),
        (
            "dwell_raft_is_leader",
            "1 if this node is the leader of the system group.",
            u64::from(status.leader_id == Some(group.node_id)),
        ),
        (
            "dwell_raft_last_log_index",
            "Index of the system group's last log entry on this node.",
            status.last_log_index,
        ),
        (
            "dwell_raft_committed_index",
            "Index of the system group's last log entry known on this node to be committed.",
            status.committed_index,
        ),
        (
            "dwell_raft_applied_index",
            "Index of the system group's last log entry applied on this node.",
            status.applied_index,
        ),
        (
            "dwell_raft_snapshot_index",
            "Index of the last log entry covered by the system group's newest snapshot.",
            status.snapshot_index,
        ),
        ("dwell_raft_purged_index", "Index of the last entry purged from the system group's log.", status.purged_index),
    ];
    record_gauges(&gauges, scrape)
}

/// Records the sums over all state machines.
fn record_sums(summaries: &[Option<Summary>], scrape: &Registry) -> prometheus::Result<()> {
    let sum = |of: fn(&Summary) -> usize| summaries.iter().flatten().map(of).sum::<usize>() as u64;
    let gauges = [
        (
            "dwell_schedules_pending",
            "Schedules that are due and waiting to fire. If this stays above 0, their namespace is at a watermark \
             or a quota, or schedules are becoming due faster than the cluster can fire them.",
            sum(|it| it.schedules_pending),
        ),
        (
            "dwell_schedules_forbidden",
            "Schedules that are suspended, because their owner was removed or lost access. Each counts until the \
             access returns, or a user redeclares, pauses or deletes it.",
            sum(|it| it.schedules_forbidden),
        ),
    ];
    record_gauges(&gauges, scrape)
}

/// Records gauges given as `(name, help, value)`.
fn record_gauges(gauges: &[(&str, &str, u64)], scrape: &Registry) -> prometheus::Result<()> {
    gauges.iter().try_for_each(|&(name, help, value)| scrape.constant(name, help, value))
}

/// Records the version and source of the time zone database that schedules use.
fn record_time_zones(zones: &TimeZonesView, scrape: &Registry) -> prometheus::Result<()> {
    let help = "Always 1. The labels give the version of the time zone database that schedules use, and its source: \
                `original` (never updated), `build` (bundled with Dwell) or `loaded` (uploaded by an administrator).";
    let tzdb_version = scrape.gauge_vec("dwell_tzdb_info", help, &["version", "source"])?;
    let source = match zones.source {
        None => "original",
        Some(TimeZoneSource::Build) => "build",
        Some(TimeZoneSource::Loaded) => "loaded",
    };
    tzdb_version.with_label_values(&[zones.tzdb_version.as_str(), source]).set(1);
    Ok(())
}
