//! The maintenance loop shared by all running replicas. It tells peers about leadership, hibernates idle Raft groups
//! and carries out membership changes.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::{Arc, Weak};
use std::time::Duration;

use dwell_consensus::group::Group;
use dwell_consensus::leader::error::MembershipError;
use dwell_consensus::maintenance::scrub::{ReplicaScrub, ScrubError};
use dwell_consensus::peer::reports::{Lead, PeerReports, Report};
use dwell_consensus::replica::hibernation::{HibernationStatus, TimerSlots};
use dwell_consensus::types::{GroupId, NodeAddress, NodeId};
use dwell_machine::{NamespaceRecord, Usage};
use tokio::time::Instant;

use super::context::HostingContext;
use crate::namespaces::cluster_view::ClusterView;
use crate::namespaces::namespace::Namespace;

/// The interval between checks of active replicas.
const INTERVAL: Duration = Duration::from_millis(100);
/// The interval between checks of hibernated (idle) replicas. A check runs earlier if the namespace catalog or a peer's
/// reported status changes.
const HIBERNATED_INTERVAL: Duration = Duration::from_secs(1);
/// Grace period after startup during which no replicas or leaders are moved to this node. The node needs to catch up
/// first, and it may soon be restarted again.
const STARTUP_GRACE: Duration = Duration::from_secs(3);
/// The timeout for a new replica to catch up with its leader. After a timeout, the membership change is retried.
const CATCH_UP_TIMEOUT: Duration = Duration::from_secs(3600);
/// The delay before a failed voter change is retried.
const RETRY_PAUSE: Duration = Duration::from_millis(200);
/// The retry delay after a Raft group's only replica fails checksum verification.
const VERIFICATION_RETRY: Duration = Duration::from_secs(60);
/// The interval at which a leader updates the commit index in its status report. Updates are throttled because each one
/// sends the whole report to all nodes.
const COMMIT_REPORT_INTERVAL: Duration = Duration::from_secs(1);

type Members = BTreeMap<NodeId, NodeAddress>;

/// The maintenance state of one replica.
#[derive(Default)]
struct ReplicaState {
    lead: Option<Lead>,
    hibernation: HibernationStatus,
    /// The commit index last reported to peers, and the time at which it was read.
    committed: Option<(u64, Instant)>,
    /// Tracks whether a membership change is in progress. The task that makes the change holds the strong reference
    /// until it finishes.
    changing: Weak<()>,
}

/// Maintains this node's replicas until the future is dropped.
pub(super) async fn run(context: &HostingContext) {
    let HostingContext { cluster_view, stopping, replicas, metrics, .. } = context;
    let system = cluster_view.system();
    let mut report_updates = system.reports.subscribe();
    let mut catalogs = cluster_view.catalogs();
    let mut running = replicas.watch();
    let mut state: BTreeMap<GroupId, ReplicaState> = BTreeMap::new();
    // Only a limited number of Raft groups may run their timers at once, so the groups take turns. Each turn is long
    // enough for several elections.
    let mut turns = TimerSlots::default();
    let slot_time = Duration::from_millis(system.raft().config().election_timeout_max) * 5;
    let mut last_full_pass = Instant::now();
    let mut has_updates = true;
    let mut all_hibernated = false;
    loop {
        has_updates |= last_full_pass.elapsed() >= HIBERNATED_INTERVAL || catalogs.has_changed().unwrap_or(false);
        if has_updates {
            last_full_pass = Instant::now();
        }
        let is_ineligible = stopping.has_begun() || context.lacks_catalog() || replicas.uptime() < STARTUP_GRACE;
        let has_activity =
            system.hibernation().timers().activity().take_changed() || running.has_changed().unwrap_or(false);
        if has_updates || has_activity || !all_hibernated || is_ineligible != system.reports.own().is_ineligible {
            let peer_reports = report_updates.borrow_and_update().clone();
            let catalog = catalogs.borrow_and_update().clone();
            let members = cluster_view.members();
            let mut report = Report { is_ineligible, ..Report::default() };
            let mut hibernated = 0;
            let mut timer_requests = BTreeSet::new();
            let running = running.borrow_and_update();
            if running.has_changed() {
                state.retain(|group_id, _| running.contains_key(group_id));
            }
            for (group_id, replica) in running.iter() {
                let state = state.entry(*group_id).or_default();
                let group = &replica.resources.group;
                let mut hibernates = group.hibernation().is_hibernated();
                if (has_updates || !hibernates)
                    && let Some(record) = catalog.by_group_id(*group_id)
                {
                    state.update(context, group, &replica.resources.namespace, record, &peer_reports, &members);
                    hibernates = group.hibernation().is_hibernated();
                }
                report.leads.extend(state.lead);
                report.calls.extend(state.hibernation.calls.then_some(*group_id));
                timer_requests.extend(state.hibernation.wants_timers.then_some(*group_id));
                hibernated += usize::from(hibernates);
            }
            turns.share(&timer_requests, slot_time);
            for (group_id, replica) in timer_requests.iter().filter_map(|group_id| running.get_key_value(group_id)) {
                replica.resources.group.hibernation().timers().set(turns.of(*group_id));
            }
            all_hibernated = hibernated == running.len();
            system.reports.publish(report);
            metrics.hibernated.set(hibernated as i64);
        }
        has_updates = tokio::select! {
            biased;
            changed = tokio::time::timeout(INTERVAL, report_updates.changed()) => changed.is_ok(),
            () = replicas.elected().notified() => false,
        };
    }
}

impl ReplicaState {
    fn change(&mut self, group: &Group, task: impl Future<Output = ()> + Send + 'static) {
        let changing = Arc::new(());
        self.changing = Arc::downgrade(&changing);
        group.spawn(async move {
            let _changing = changing;
            task.await;
        });
    }

    fn update(
        &mut self,
        context: &HostingContext,
        group: &Group,
        namespace: &Namespace,
        record: &NamespaceRecord,
        peer_reports: &PeerReports,
        members: &Members,
    ) {
        namespace.set_quotas(record.own_quotas());
        let term = {
            let leadership = group.leadership.borrow();
            leadership.is_local.then_some(leadership.term)
        };
        let is_placed = term.is_some() && group.membership().has_voters(&record.nodes, |node_id| members.get(&node_id));
        if term.is_some() && !is_placed && self.changing.strong_count() == 0 {
            self.change(group, reconcile_voters(group.clone(), context.cluster_view.clone()));
        }
        let hibernation = group.hibernation().update(peer_reports);
        self.hibernation = hibernation;
        self.lead = term.map(|term| {
            let Usage { queues, messages, bytes } = namespace.usage();
            let settled_epoch = is_placed.then_some(record.epoch);
            self.committed.take_if(|(_, read_at)| read_at.elapsed() >= COMMIT_REPORT_INTERVAL);
            let read = || (hibernation.idle_at_index.unwrap_or_else(|| group.status().committed_index), Instant::now());
            let (committed_index, _) = *self.committed.get_or_insert_with(read);
            Lead {
                group_id: group.group_id,
                term,
                idle_at_index: hibernation.idle_at_index,
                settled_epoch,
                paused: namespace.is_paused(),
                has_unhealthy_outbox: namespace.has_unhealthy_outbox(),
                queues,
                messages,
                bytes,
                committed_index,
            }
        });
    }
}

/// Changes a Raft group's voters to the nodes listed in the namespace catalog. This node must be the group's leader.
/// Stops early if the assigned nodes change in the meantime.
async fn reconcile_voters(group: Group, cluster_view: ClusterView) {
    // Wait for this replica to catch up first. On a new leader, the membership may appear to match the namespace
    // catalog even though the last membership change is not committed yet.
    group.recovery().catch_up().await;
    // Fetch the latest namespace catalog, because acting on a stale copy could undo a replica move.
    let Some(catalog) = cluster_view.current().await else { return };
    let Some(record) = catalog.by_group_id(group.group_id) else { return };
    let mut catalogs = cluster_view.catalogs();
    let replanned = async {
        let epoch_in = |catalog: &dwell_machine::Catalog| catalog.by_group_id(record.group_id).map(|now| now.epoch);
        catalogs.wait_for(|now| epoch_in(now) != Some(record.epoch)).await.is_ok()
    };
    let members = cluster_view.members();
    let change = async {
        while let Err(error) = verify_only_replica(&group, &record.nodes).await {
            tracing::error!(
                namespace = record.name,
                %error,
                "cannot move or add replicas: the only existing replica failed verification; consume the remaining \
                 messages or restore a backup"
            );
            tokio::time::sleep(VERIFICATION_RETRY).await;
        }
        change_voters(&group, &record.nodes, &members).await
    };
    tokio::select! {
        biased;
        _ = replanned => return,
        changed = change => match changed {
            Ok(()) | Err(MembershipError::NotLeader | MembershipError::HandedOver { .. }) => {}
            Err(error) => tracing::info!(namespace = record.name, %error, "failed to change the voters; retrying"),
        },
    }
    tokio::time::sleep(RETRY_PAUSE).await;
}

/// Verifies the checksums of a Raft group's only replica before it is copied to another node. If corruption were
/// instead found during the copy, the namespace would go offline.
async fn verify_only_replica(group: &Group, voters: &[NodeId]) -> Result<(), ScrubError> {
    if group.status().members.len() == 1 && voters != [group.node_id] {
        let mut scrub = ReplicaScrub::start(group.clone()).await?;
        while !scrub.is_finished() {
            scrub.step().await?;
        }
    }
    Ok(())
}

/// Changes a group's voters to `voters`. Old members are removed only after all new ones have caught up and become
/// voters.
async fn change_voters(group: &Group, voters: &[NodeId], members: &Members) -> Result<(), MembershipError> {
    let present = group.status().members;
    // Old members are normally removed last. However, if a replacement node has taken over a member's address, as
    // happens when a pod loses its disk, that member will never respond again. Remove such members first.
    for (node_id, address, _) in present.iter().filter(|(node_id, ..)| !members.contains_key(node_id)) {
        let mut wanted = voters.iter().filter_map(|voter| members.get(voter));
        if wanted.any(|wanted| wanted.peer == address.peer || wanted.client == address.client) {
            group.membership().remove_member(*node_id).await?;
        }
    }
    let present = group.status().members;
    if voters.iter().any(|voter| present.iter().all(|(node_id, ..)| node_id != voter))
        && let Err(error) = group.snapshots().prepare_for_learner(CATCH_UP_TIMEOUT).await
    {
        tracing::warn!(%error, "failed to prepare a snapshot for a new replica; falling back to log replication");
    }
    for node_id in voters {
        match members.get(node_id) {
            Some(address) => drop(group.membership().add_member(*node_id, address.clone(), CATCH_UP_TIMEOUT).await?),
            // This voter has left the cluster. Its replica will be reassigned to another node later.
            None if present.iter().any(|(present, _, votes)| present == node_id && *votes) => {}
            None => return Err(MembershipError::NotMember(*node_id)),
        }
    }
    for (node_id, ..) in present.iter().filter(|(node_id, ..)| !voters.contains(node_id)) {
        group.membership().remove_member(*node_id).await?;
    }
    Ok(())
}
