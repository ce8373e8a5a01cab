//! One scrape: what is registered, and what is read from Raft and the machines now.

use std::time::Duration;

use dwell_consensus::group::{Consistency, Group, ReadError};
use dwell_machine::{QueueView, Usage, ZoneSource, ZonesView};
use futures::future::join_all;
use prometheus::proto::MetricFamily;
use prometheus::{Encoder as _, IntGauge, IntGaugeVec, Opts, Registry, TextEncoder};
use rustc_hash::FxHashMap;
use tokio::sync::Mutex;

use super::QUEUES_MAX;
use super::namespaces::{Figures, NAMESPACES_MAX, record_namespaces};
use super::queue_times::{Histograms, QueueTimes};
use super::queues::{Shown, record_ages, record_queues, shares};
use super::totals::Totals;
use crate::namespace::Namespace;

/// How long a scrape waits for a machine. One that does not answer must not hide the other metrics, which tell why.
const SCRAPE_TIMEOUT: Duration = Duration::from_secs(2);

/// This node's replica of a namespace.
#[derive(Clone)]
pub struct Replica {
    /// Whose it is.
    pub namespace: Namespace,
    /// Its Raft group.
    pub group: Group,
    /// What its group, its hub and its services count. That of `default` is the node's.
    pub registry: Registry,
    /// How long its queues' messages take.
    pub queue_times: QueueTimes,
}

/// Renders scrapes, and remembers what replicas had counted that have left.
#[derive(Default)]
pub struct Scraper {
    totals: Mutex<Totals>,
}

impl Scraper {
    /// Prometheus' text, of the replica of `default` and the others. These are asked for once it is this scrape's turn.
    pub async fn render(
        &self,
        system: &Replica,
        others: impl FnOnce() -> Vec<Replica>,
    ) -> Result<Vec<u8>, prometheus::Error> {
        let (others, registered) = self.gather(system, others).await;
        let replicas: Vec<&Replica> = std::iter::once(system).chain(&others).collect();
        let scrape = Registry::new();
        record_raft(&system.group, &scrape)?;
        let zones = in_time(system.group.read(Consistency::Stale, |machine| machine.zones_view()));
        let (zones, summaries) =
            tokio::join!(zones, join_all(replicas.iter().map(|replica| in_time(Summary::read(&replica.group)))));
        if let Some(zones) = zones {
            record_zones(&zones, &scrape)?;
        }
        record_waiting_work(&summaries, &scrape)?;
        let figures = replicas.iter().zip(&summaries).map(|(replica, summary)| figures_of(replica, summary.as_ref()));
        record_namespaces(&figures.collect::<Vec<_>>(), &scrape)?;
        let times = record_shown_queues(&replicas, &summaries, system.group.clock.now_ms(), &scrape).await?;
        let mut text = Vec::new();
        for families in [times, registered, scrape.gather()] {
            TextEncoder::new().encode(&families, &mut text)?;
        }
        Ok(text)
    }

    /// The other replicas, the oldest first, and what is registered for all of them together.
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
            totals.take_in(replica.group.group_id, replica.registry.gather());
            // A thousand take a while, and others wait for this thread.
            tokio::task::coop::consume_budget().await;
        }
        let families = totals.added_to(system.registry.gather());
        (others, families)
    }
}

async fn in_time<T>(read: impl Future<Output = Result<T, ReadError>>) -> Option<T> {
    tokio::time::timeout(SCRAPE_TIMEOUT, read).await.ok()?.ok()
}

/// What a scrape reads from every machine.
struct Summary {
    usage: Usage,
    schedules_in_line: usize,
    queues_behind: usize,
}

impl Summary {
    async fn read(group: &Group) -> Result<Summary, ReadError> {
        let read = group.read(Consistency::Stale, |machine| Summary {
            usage: machine.usage(),
            schedules_in_line: machine.schedules_in_line(),
            queues_behind: machine.queues_behind(),
        });
        read.await
    }
}

fn figures_of<'a>(replica: &'a Replica, summary: Option<&Summary>) -> Figures<'a> {
    let status = replica.group.status();
    Figures {
        namespace: &replica.namespace,
        is_leader: status.leader_id == Some(replica.group.node_id),
        has_leader: status.leader_id.is_some(),
        unapplied: status.committed_index.saturating_sub(status.applied_index),
        usage: summary.map(|summary| summary.usage),
    }
}

/// What it reads from those whose queues are shown.
#[derive(Default)]
struct Queues {
    queues: Vec<QueueView>,
    /// Of the same queues, by name.
    ready_since: Vec<(String, u64)>,
    /// Of queues that have times to tell, by their ids.
    names: FxHashMap<u64, String>,
}

impl Queues {
    async fn read(replica: &Replica, limit: usize) -> Result<Queues, ReadError> {
        if limit == 0 {
            return Ok(Queues::default());
        }
        let timed = replica.queue_times.queues();
        let ready_since = replica.group.ready_since(limit).await?;
        let read = replica.group.read(Consistency::Stale, move |machine| {
            let names = timed.into_iter().filter_map(|id| Some((id, machine.queue_name(id)?.to_owned())));
            Queues { queues: machine.queues("", None, limit), ready_since, names: names.take(limit).collect() }
        });
        read.await
    }
}

/// Tells of the queues of the namespaces that are shown by name. Returns their histograms.
async fn record_shown_queues(
    replicas: &[&Replica],
    summaries: &[Option<Summary>],
    now_ms: u64,
    scrape: &Registry,
) -> Result<Vec<MetricFamily>, prometheus::Error> {
    replicas.iter().skip(NAMESPACES_MAX).for_each(|replica| replica.queue_times.forget());
    let named = replicas.iter().zip(summaries).take(NAMESPACES_MAX);
    let (answering, counts): (Vec<&Replica>, Vec<usize>) =
        named.filter_map(|(replica, summary)| Some((*replica, summary.as_ref()?.usage.queues as usize))).unzip();
    let limits = shares(&counts, QUEUES_MAX);
    let read =
        join_all(answering.iter().zip(limits).map(|(replica, limit)| in_time(Queues::read(replica, limit)))).await;
    let (mut shown, mut times) = (Vec::new(), Histograms::default());
    for (replica, read) in answering.iter().zip(&read) {
        let Some(Queues { queues, ready_since, names }) = read else { continue };
        let namespace = replica.namespace.name();
        replica.queue_times.collect(namespace, names, &mut times);
        shown.push(Shown { namespace, queues, ready_since });
    }
    record_queues(&shown, scrape)?;
    record_ages(&shown, now_ms, scrape)?;
    Ok(times.into_families())
}

/// Of the system group.
fn record_raft(group: &Group, scrape: &Registry) -> Result<(), prometheus::Error> {
    let status = group.status();
    let gauges = [
        ("dwell_raft_term", "The current Raft term.", status.term),
        ("dwell_raft_leader_id", "The leader's node id; 0 while there is none.", status.leader_id.unwrap_or(0)),
        ("dwell_raft_is_leader", "1 if this node leads.", u64::from(status.leader_id == Some(group.node_id))),
        ("dwell_raft_last_log_index", "Index of the last log entry.", status.last_log_index),
        ("dwell_raft_committed_index", "Index up to which the log is committed.", status.committed_index),
        ("dwell_raft_applied_index", "Index up to which the log is applied.", status.applied_index),
        ("dwell_raft_snapshot_index", "Index of the last snapshot.", status.snapshot_index),
        ("dwell_raft_purged_index", "Index up to which the log is purged.", status.purged_index),
    ];
    record_gauges(&gauges, scrape)
}

/// Tells of what the machines do little by little, so that others come in between.
fn record_waiting_work(summaries: &[Option<Summary>], scrape: &Registry) -> Result<(), prometheus::Error> {
    let sum = |of: fn(&Summary) -> usize| summaries.iter().flatten().map(of).sum::<usize>() as u64;
    let gauges = [
        ("dwell_schedules_in_line", "Schedules that are due and wait for their turn.", sum(|it| it.schedules_in_line)),
        ("dwell_queues_behind", "Queues whose consumers have credit for what is ready.", sum(|it| it.queues_behind)),
    ];
    record_gauges(&gauges, scrape)
}

/// Each with its name, its help and its value.
fn record_gauges(gauges: &[(&str, &str, u64)], scrape: &Registry) -> Result<(), prometheus::Error> {
    for &(name, help, value) in gauges {
        let gauge = IntGauge::new(name, help)?;
        gauge.set(i64::try_from(value).unwrap_or(i64::MAX));
        scrape.register(Box::new(gauge))?;
    }
    Ok(())
}

/// Tells by which time zones schedules are due.
fn record_zones(zones: &ZonesView, scrape: &Registry) -> Result<(), prometheus::Error> {
    let help = "Always 1: the edition of the time-zone database that is in force, and where it came from.";
    let edition = IntGaugeVec::new(Opts::new("dwell_time_zone_edition_info", help), &["edition", "source"])?;
    let source = match zones.source {
        None => "original",
        Some(ZoneSource::Build) => "build",
        Some(ZoneSource::Loaded) => "loaded",
    };
    edition.with_label_values(&[zones.edition.as_str(), source]).set(1);
    scrape.register(Box::new(edition))
}
