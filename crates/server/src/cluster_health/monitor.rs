//! Tells peers about this node's problems, and collects the facts for a verdict.

use std::collections::BTreeSet;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::Duration;

use dwell_consensus::clock::ClockMode;
use dwell_consensus::group::{Consistency, Group};
use dwell_consensus::peer::announcer::Announcer;
use dwell_consensus::peer::reports::{Problems, ReplicaFault, Report};
use dwell_consensus::types::{GroupId, NodeId};
use dwell_machine::{NamespaceRecord, Partition};
use dwell_metrics::RegistryExt as _;
use dwell_proto::DEFAULT_NAMESPACE;
use dwell_proto::v1::cluster_health::Verdict;
use prometheus::{IntGauge, Registry};

use super::verdict::{Facts, MemberFacts, NamespaceFacts, Viewer, assess};
use crate::maintenance::archive::Archiver;
use crate::namespaces::cluster_view::{ClusterView, Leads};
use crate::namespaces::majority::{is_majority, voters_before_move};
use crate::namespaces::replica_health::ReplicaHealth;

/// The longest time for which a problem of this node goes unreported.
const REPORT_INTERVAL: Duration = Duration::from_secs(1);
/// The maximum time that a verdict waits for the state machine.
const READ_TIMEOUT: Duration = Duration::from_millis(100);

/// The Raft group to assess. The system group stands for the whole cluster.
pub struct Subject {
    pub group_id: GroupId,
    pub leader_id: Option<NodeId>,
    /// Each member, and whether it votes.
    pub members: Vec<(NodeId, bool)>,
}

/// The source of this node's facts about the cluster's health. Cheap to clone.
#[derive(Clone)]
pub struct HealthMonitor {
    cluster_view: ClusterView,
    announcer: Announcer,
    /// Whether `default` had an unhealthy outbox when its state machine last responded.
    has_unhealthy_outbox: Arc<AtomicBool>,
    /// Whether it was paused then.
    is_paused: Arc<AtomicBool>,
    gauge: IntGauge,
}

impl HealthMonitor {
    /// Creates the monitor. Fails if its metric is already registered.
    pub fn new(
        cluster_view: ClusterView,
        announcer: Announcer,
        registry: &Registry,
    ) -> Result<HealthMonitor, prometheus::Error> {
        let help = "The cluster's health as seen by this node: 0 (healthy), 1 (degraded) or 2 (unavailable). \
                    `dwell status` gives the reasons.";
        let gauge = registry.gauge("dwell_cluster_health", help)?;
        Ok(HealthMonitor {
            cluster_view,
            announcer,
            has_unhealthy_outbox: Arc::default(),
            is_paused: Arc::default(),
            gauge,
        })
    }

    /// Keeps the problems in this node's report up to date, until the system group stops. `catching_up` returns the
    /// groups whose local replicas are still catching up.
    pub async fn run(
        self,
        groups: impl Fn() -> Vec<Group>,
        catching_up: impl Fn() -> Vec<GroupId>,
        replica_health: ReplicaHealth,
        archiver: Archiver,
    ) {
        let system = self.cluster_view.system();
        let mut leadership = system.leadership.clone();
        loop {
            // The handles are dropped before the wait, because a replica cannot be removed while one exists.
            let problems = own_problems(&groups(), &replica_health, &archiver);
            system.reports.publish_problems(Problems { catching_up_group_ids: catching_up(), ..problems });

            if let Ok(Err(_)) = tokio::time::timeout(REPORT_INTERVAL, leadership.changed()).await {
                return;
            }
        }
    }

    /// Sets the metric to the current verdict about the whole cluster.
    pub async fn update_metric(&self) {
        let system = self.cluster_view.system();
        let status = system.status();
        let members = status.members.iter().map(|(node_id, _, is_voter)| (*node_id, *is_voter)).collect();
        let facts = self.facts(Subject { group_id: system.group_id, leader_id: status.leader_id, members }).await;

        let level = match assess(&facts, &Viewer::unrestricted()).verdict() {
            Verdict::Healthy => 0,
            Verdict::Degraded => 1,
            Verdict::Unavailable | Verdict::Unspecified => 2,
        };
        self.gauge.set(level);
    }

    /// Returns what this node knows about `subject`. Calls no other node, so it also works without a majority.
    pub async fn facts(&self, subject: Subject) -> Facts {
        let system = self.cluster_view.system();
        let is_whole_cluster = subject.group_id == system.group_id;
        let mut namespaces = Vec::new();
        if is_whole_cluster {
            namespaces.push(self.default_namespace(&subject).await);
        }

        // A report is discarded as soon as its node's connection breaks or times out.
        let mut reports = system.reports.subscribe().borrow().clone();
        reports.insert(system.node_id, system.reports.own());
        let reachable: BTreeSet<NodeId> = reports.keys().copied().collect();

        let catalog = self.cluster_view.catalog();
        let leads = self.cluster_view.leads();
        // The status of a partition covers its whole namespace.
        let namespace = catalog.by_group_id(subject.group_id).map(|record| record.namespace());
        for record in catalog.namespaces().filter(|record| is_whole_cluster || Some(record.namespace()) == namespace) {
            let lead = leads.get(&record.group_id);
            let lacks_sibling =
                |partition: Partition| catalog.groups_of(record.namespace()).len() < partition.count as usize;
            namespaces.push(NamespaceFacts {
                name: record.name.clone(),
                voter_ids: deciding_voters(record, &leads, &reachable),
                is_leaderless: record.group_id != subject.group_id && lead.is_none(),
                is_orphan: record.partition.is_some_and(lacks_sibling),
                has_unhealthy_outbox: lead.is_some_and(|(_, lead)| lead.has_unhealthy_outbox),
                is_paused: lead.is_some_and(|(_, lead)| lead.paused),
            });
        }

        let mut members = Vec::new();
        for &(node_id, is_voter) in &subject.members {
            let reported = reports.get(&node_id).map(|report| self.reported(node_id, report, subject.group_id));
            members.push(MemberFacts { node_id, is_voter, ..reported.unwrap_or_default() });
        }

        Facts {
            own_id: system.node_id,
            reachable,
            leader_id: subject.leader_id,
            members,
            namespaces,
            is_clock_in_holdover: system.clock.status().mode == ClockMode::Holdover,
        }
    }

    async fn default_namespace(&self, subject: &Subject) -> NamespaceFacts {
        let read = self
            .cluster_view
            .system()
            .read(Consistency::Stale, |machine| (machine.has_unhealthy_outbox(), machine.is_paused()));
        if let Ok(Ok((is_unhealthy, is_paused))) = tokio::time::timeout(READ_TIMEOUT, read).await {
            self.has_unhealthy_outbox.store(is_unhealthy, Ordering::Relaxed);
            self.is_paused.store(is_paused, Ordering::Relaxed);
        }

        let voters = subject.members.iter().filter(|(_, is_voter)| *is_voter);
        NamespaceFacts {
            name: DEFAULT_NAMESPACE.to_owned(),
            voter_ids: voters.map(|(node_id, _)| *node_id).collect(),
            is_leaderless: false,
            is_orphan: false,
            has_unhealthy_outbox: self.has_unhealthy_outbox.load(Ordering::Relaxed),
            is_paused: self.is_paused.load(Ordering::Relaxed),
        }
    }

    /// Returns the problems that a node has reported, as far as they concern the group `group_id`.
    fn reported(&self, node_id: NodeId, report: &Report, group_id: GroupId) -> MemberFacts {
        let system = self.cluster_view.system();
        let exhausted = if node_id == system.node_id {
            self.announcer.exhausted()
        } else {
            system.announcements.get(node_id).and_then(|announcement| announcement.exhausted)
        };
        let mut facts = MemberFacts { exhausted, ..MemberFacts::default() };
        let Some(problems) = &report.problems else { return facts };

        let is_whole_cluster = group_id == system.group_id;
        let fault = problems.faults.iter().find(|fault| is_whole_cluster || fault.group_id == group_id);
        facts.replication_fault = fault.map(|fault| self.describe_fault(fault));
        facts.knows_no_leader = problems.leaderless_group_ids.contains(&group_id);
        let catalog = self.cluster_view.catalog();
        let namespace_of = |id: GroupId| catalog.by_group_id(id).map(|record| record.namespace());
        let is_relevant = |id: &GroupId| is_whole_cluster || namespace_of(*id) == namespace_of(group_id);
        facts.is_catching_up = problems.catching_up_group_ids.iter().any(is_relevant);
        if is_whole_cluster && !problems.archive_error.is_empty() {
            facts.archive_error = Some(problems.archive_error.clone());
        }
        facts
    }

    fn describe_fault(&self, fault: &ReplicaFault) -> String {
        let catalog = self.cluster_view.catalog();
        match catalog.by_group_id(fault.group_id) {
            Some(record) => format!("in namespace `{}`, {}", record.name, fault.description),
            None => fault.description.clone(),
        }
    }
}

fn own_problems(groups: &[Group], replica_health: &ReplicaHealth, archiver: &Archiver) -> Problems {
    let archive_error = archiver.status().map(|status| status.error).unwrap_or_default();
    let mut problems = Problems { archive_error, ..Problems::default() };
    for group in groups {
        if group.leadership.borrow().leader.is_none() {
            problems.leaderless_group_ids.push(group.group_id);
        }
        if let Some(fault) = replica_health.fault(group) {
            problems.faults.push(ReplicaFault { group_id: group.group_id, description: fault.to_string() });
        }
    }
    problems
}

/// Returns the nodes of which a namespace needs a majority, in ascending order.
fn deciding_voters(record: &NamespaceRecord, leads: &Leads, reachable: &BTreeSet<NodeId>) -> Vec<NodeId> {
    // During a move, the new voters may already be in effect, which would explain why there is no leader.
    let new_voters_up = record.nodes.iter().filter(|node_id| reachable.contains(*node_id)).count();
    let lacks_new_voters = !is_majority(new_voters_up, record.nodes.len()) && !leads.contains_key(&record.group_id);

    let mut voter_ids = if lacks_new_voters { record.nodes.clone() } else { voters_before_move(record) };
    voter_ids.sort_unstable();
    voter_ids
}
