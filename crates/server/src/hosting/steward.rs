//! Looks after the replicas that run, in one loop for all of them: one that rests costs a glance, and nothing while all do.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::{Arc, Weak};
use std::time::Duration;

use dwell_consensus::group::Group;
use dwell_consensus::membership::MembershipError;
use dwell_consensus::reports::{Heard, Lead, Report};
use dwell_consensus::resting::{Resting, Said, Turns};
use dwell_consensus::types::{GroupId, NodeAddress, NodeId};
use dwell_machine::{NamespaceRecord, Usage};
use tokio::time::Instant;

use super::metrics::HostingMetrics;
use crate::overview::Overview;
use crate::replicas::Replicas;
use crate::services::Services;

/// How often the replicas that do not rest are looked at.
const INTERVAL: Duration = Duration::from_millis(100);
/// How often those that rest are, while nobody says anything new.
const RESTING_INTERVAL: Duration = Duration::from_secs(1);
/// For so long after its start a node is given nothing: it has to catch up, and may be started again at once.
const ARRIVAL_TIME: Duration = Duration::from_secs(3);
/// How long a new replica may take to copy what there is, before it is begun again.
const CATCH_UP_TIMEOUT: Duration = Duration::from_secs(3600);
/// After a change of the voters that did not get through.
const RETRY_PAUSE: Duration = Duration::from_millis(200);
/// How often the reported commit index is updated. Every change sends the whole report to all nodes.
const COMMIT_REPORT_INTERVAL: Duration = Duration::from_secs(1);

type Members = BTreeMap<NodeId, NodeAddress>;

/// What is known of one replica.
#[derive(Default)]
struct Tended {
    resting: Resting,
    lead: Option<Lead>,
    said: Said,
    /// The reported commit index, and when it was read.
    committed: Option<(u64, Instant)>,
    /// Held by the task that changes its voters or its leader.
    changing: Weak<()>,
}

/// Runs until it is dropped. `services` are the system group's.
pub(super) async fn run(services: &Services, replicas: &Replicas, metrics: &HostingMetrics) {
    let Services { overview, stopping, group: system, .. } = services;
    let (mut hearing, mut catalogs, mut running) = (system.reports.heard(), overview.catalogs(), replicas.watch());
    let mut tended: BTreeMap<GroupId, Tended> = BTreeMap::new();
    // Some elections.
    let (mut turns, turn_time) =
        (Turns::default(), Duration::from_millis(system.raft.config().election_timeout_max) * 5);
    let (mut looked_at_all, mut is_news, mut all_rest) = (Instant::now(), true, false);
    loop {
        is_news |= looked_at_all.elapsed() >= RESTING_INTERVAL || catalogs.has_changed().unwrap_or(false);
        if is_news {
            looked_at_all = Instant::now();
        }
        let has_lease = services.lease.holder().try_acquire().is_ok();
        let is_passing = stopping.has_begun() || !has_lease || replicas.uptime() < ARRIVAL_TIME;
        let is_stirred = system.rest.activity().take_stirred() || running.has_changed().unwrap_or(false);
        if is_news || is_stirred || !all_rest || is_passing != system.reports.own().is_passing {
            let (heard, catalog) = (hearing.borrow_and_update().clone(), catalogs.borrow_and_update().clone());
            let members = overview.members();
            let mut report = Report { is_passing, ..Report::default() };
            let (mut resting, mut wanting) = (0, BTreeSet::new());
            let running = running.borrow_and_update();
            if running.has_changed() {
                tended.retain(|group_id, _| running.contains_key(group_id));
            }
            for (group_id, replica) in running.iter() {
                let (tended, group) = (tended.entry(*group_id).or_default(), &replica.services.group);
                let mut rests = tended.resting.rests_still(group);
                if (is_news || !rests)
                    && let Some(record) = catalog.of_group(*group_id)
                {
                    tended.look(&replica.services, record, &heard, &members);
                    rests = tended.resting.rests_still(group);
                }
                report.leads.extend(tended.lead);
                report.calls.extend(tended.said.calls.then_some(*group_id));
                wanting.extend(tended.said.wants_timers.then_some(*group_id));
                resting += usize::from(rests);
            }
            turns.share(&wanting, turn_time);
            for (group_id, replica) in wanting.iter().filter_map(|group_id| running.get_key_value(group_id)) {
                replica.services.group.rest.set(turns.of(*group_id));
            }
            all_rest = resting == running.len();
            system.reports.publish(report);
            metrics.resting.set(resting as i64);
        }
        is_news = tokio::time::timeout(INTERVAL, hearing.changed()).await.is_ok();
    }
}

impl Tended {
    fn change(&mut self, group: &Group, task: impl Future<Output = ()> + Send + 'static) {
        let changing = Arc::new(());
        self.changing = Arc::downgrade(&changing);
        group.spawn(async move {
            let _changing = changing;
            task.await;
        });
    }

    fn look(&mut self, services: &Services, record: &NamespaceRecord, heard: &Heard, members: &Members) {
        let Services { group, namespace, overview, .. } = services;
        namespace.set_quotas(record.quotas);
        let term = {
            let leadership = group.leadership.borrow();
            (leadership.is_local && !leadership.is_cut_off).then_some(leadership.term)
        };
        let is_placed = term.is_some() && group.has_voters(&record.nodes, |node_id| members.get(&node_id));
        if term.is_some() && self.changing.strong_count() == 0 {
            if let Some(successor) = successor_with_lease(services, record, heard) {
                self.change(group, hand_over(group.clone(), successor));
            } else if !is_placed {
                self.change(group, place(group.clone(), overview.clone()));
            }
        }
        let said = self.resting.look(group, heard);
        self.said = said;
        self.lead = term.map(|term| {
            let Usage { queues, messages, bytes } = namespace.usage();
            let settled_epoch = is_placed.then_some(record.epoch);
            self.committed.take_if(|(_, read_at)| read_at.elapsed() >= COMMIT_REPORT_INTERVAL);
            let read = || (said.rests_at.unwrap_or_else(|| group.status().committed_index), Instant::now());
            let (committed_index, _) = *self.committed.get_or_insert_with(read);
            Lead {
                group_id: group.group_id,
                term,
                rests_at: said.rests_at,
                settled_epoch,
                queues,
                messages,
                bytes,
                committed_index,
            }
        });
    }
}

/// Returns a voter that can serve the namespace, if this node cannot because it has no catalog lease.
fn successor_with_lease(services: &Services, record: &NamespaceRecord, heard: &Heard) -> Option<NodeId> {
    services.lease.holder().try_acquire().err()?;
    let mut voters = record.nodes.iter().copied().filter(|node_id| !record.joining.contains(node_id));
    voters.find(|node_id| heard.get(node_id).is_some_and(|report| !report.is_passing))
}

async fn hand_over(group: Group, successor: NodeId) {
    if let Err(error) = group.transfer_leader(Some(successor), None).await {
        tracing::debug!(%error, "a leader without a catalog lease could not hand over");
        tokio::time::sleep(RETRY_PAUSE).await;
    }
}

/// Brings the voters of a group that this node leads to what the catalog says, unless it says something else meanwhile.
async fn place(group: Group, overview: Overview) {
    // A new leader's membership may only not be committed yet.
    group.level().await;
    // By an old catalog a move would be undone.
    let Some(catalog) = overview.current().await else { return };
    let Some(record) = catalog.of_group(group.group_id) else { return };
    let mut catalogs = overview.catalogs();
    let replanned = async {
        let epoch_in = |catalog: &dwell_machine::Catalog| catalog.of_group(record.group_id).map(|now| now.epoch);
        catalogs.wait_for(|now| epoch_in(now) != Some(record.epoch)).await.is_ok()
    };
    let members = overview.members();
    tokio::select! {
        biased;
        _ = replanned => return,
        changed = change_voters(&group, &record.nodes, &members) => match changed {
            Ok(()) | Err(MembershipError::NotLeader | MembershipError::HandedOver { .. }) => {}
            Err(error) => tracing::info!(namespace = record.name, %error, "the replicas are not as they are to be yet"),
        },
    }
    tokio::time::sleep(RETRY_PAUSE).await;
}

/// Nobody goes before all others have caught up and vote.
async fn change_voters(group: &Group, voters: &[NodeId], members: &Members) -> Result<(), MembershipError> {
    let present = group.status().members;
    // But for one whose address has gone to its successor, as a pod's does that has lost its disk: it will never answer again.
    for (node_id, address, _) in present.iter().filter(|(node_id, ..)| !members.contains_key(node_id)) {
        let mut wanted = voters.iter().filter_map(|voter| members.get(voter));
        if wanted.any(|wanted| wanted.peer == address.peer || wanted.client == address.client) {
            group.remove_member(*node_id).await?;
        }
    }
    let present = group.status().members;
    if voters.iter().any(|voter| present.iter().all(|(node_id, ..)| node_id != voter))
        && let Err(error) = group.prepare_for_learner(CATCH_UP_TIMEOUT).await
    {
        tracing::warn!(%error, "a new replica is sent the log, and not a snapshot");
    }
    for node_id in voters {
        match members.get(node_id) {
            Some(address) => drop(group.add_member(*node_id, address.clone(), CATCH_UP_TIMEOUT).await?),
            // It has left the cluster, and is replaced by a later move.
            None if present.iter().any(|(present, _, votes)| present == node_id && *votes) => {}
            None => return Err(MembershipError::NotMember(*node_id)),
        }
    }
    for (node_id, ..) in present.iter().filter(|(node_id, ..)| !voters.contains(node_id)) {
        group.remove_member(*node_id).await?;
    }
    Ok(())
}
