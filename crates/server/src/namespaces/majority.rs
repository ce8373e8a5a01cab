//! Finds the namespaces that have lost their majority, and tells clients and operators how to restore it.

use std::collections::BTreeSet;
use std::time::Duration;

use dwell_consensus::types::NodeId;
use dwell_machine::NamespaceRecord;
use dwell_proto::DEFAULT_NAMESPACE;
use dwell_transport::logging::{Outage, WARNING_DELAY};

use crate::forced_scale_down::ForcedScaleDown;
use crate::namespaces::cluster_view::ClusterView;

const LOG_CHECK_INTERVAL: Duration = Duration::from_secs(10);
/// The maximum number of namespaces that a log entry names.
const NAMES_MAX: usize = 10;

/// Returns whether `count` of a Raft group's `voters` are enough to elect a leader and to commit.
pub fn is_majority(count: usize, voters: usize) -> bool {
    count * 2 > voters
}

/// Returns the voters of a namespace before its current replica move, or its only set of voters if it is not moving.
pub fn voters_before_move(record: &NamespaceRecord) -> Vec<NodeId> {
    let staying = record.nodes.iter().filter(|node_id| !record.joining.contains(node_id));
    staying.chain(&record.leaving).copied().collect()
}

/// Returns whether a namespace would still have a quorum if only the nodes that match the `stays` predicate remained.
/// While replicas are being moved, either the old or the new voter set may be in effect, so both sets need a majority.
pub fn keeps_majority(record: &NamespaceRecord, stays: impl Fn(&NodeId) -> bool) -> bool {
    let is_enough = |voters: &[NodeId]| is_majority(voters.iter().filter(|voter| stays(voter)).count(), voters.len());
    is_enough(&voters_before_move(record)) && is_enough(&record.nodes)
}

/// The voting members that this node can and cannot reach at one point in time.
struct Reachability {
    up: BTreeSet<NodeId>,
    down: BTreeSet<NodeId>,
    scale_down: Option<ForcedScaleDown>,
}

impl Reachability {
    fn of(cluster_view: &ClusterView) -> Reachability {
        let (up, down) = cluster_view.members().into_keys().partition(|node_id| cluster_view.is_reachable(*node_id));
        Reachability { up, down, scale_down: cluster_view.forced_scale_down() }
    }

    /// Returns the missing nodes of a namespace that has no majority without them. `record` is `None` for `default`.
    fn needed_by(&self, record: Option<&NamespaceRecord>) -> BTreeSet<NodeId> {
        match record {
            Some(record) if !keeps_majority(record, |node_id| self.up.contains(node_id)) => {
                record.nodes.iter().chain(&record.leaving).copied().filter(|it| !self.up.contains(it)).collect()
            }
            None if !is_majority(self.up.len(), self.up.len() + self.down.len()) => self.down.clone(),
            _ => BTreeSet::new(),
        }
    }

    /// Describes the outage that the `missing` nodes cause, and its remedy. Returns `None` if there are none.
    fn explain(&self, missing: &BTreeSet<NodeId>) -> Option<String> {
        if missing.is_empty() {
            return None;
        }
        let remedy = match &self.scale_down {
            _ if missing.is_disjoint(&self.down) => {
                "they are no longer members, so see \"Quorum loss\" in docs/operations/recovery.md".to_owned()
            }
            Some(scale_down) => format!(
                "start them again with their data; if the StatefulSet was scaled down, keep its volumes and run `{}`",
                scale_down.undo_command()
            ),
            None => "reconnect them, or start them again with their data".to_owned(),
        };
        let ids: Vec<String> = missing.iter().map(ToString::to_string).collect();
        Some(format!("no majority of the replicas is reachable (missing nodes: {}); {remedy}", ids.join(", ")))
    }
}

/// Returns the suffix for the error of a call that reached no leader. It names the missing nodes, and the remedy if the
/// namespace has no majority without them. `namespace` is `None` for `default`.
pub fn outage_suffix(cluster_view: &ClusterView, namespace: Option<&str>) -> String {
    let nodes = Reachability::of(cluster_view);
    let catalog = cluster_view.catalog();
    let record = namespace.and_then(|name| catalog.get(name)).map(|record| &**record);
    match nodes.explain(&nodes.needed_by(record)) {
        Some(outage) => format!("; {outage}"),
        None => cluster_view.system().health().unreachable_suffix(),
    }
}

/// Logs the namespaces without a majority once an outage has lasted, and whenever they or the remedy change.
/// Never completes.
pub async fn log_outages(cluster_view: &ClusterView) {
    let mut logged = None;
    let mut ongoing: Option<Outage> = None;
    loop {
        tokio::time::sleep(LOG_CHECK_INTERVAL).await;
        let outage = current_outage(cluster_view);
        if outage.is_none() {
            ongoing = None;
        } else if ongoing.get_or_insert_with(Outage::begin).elapsed() < WARNING_DELAY {
            continue;
        }

        if outage == logged {
            continue;
        }
        match &outage {
            Some((names, outage)) => {
                let namespaces = names[..names.len().min(NAMES_MAX)].join(", ");
                tracing::warn!(%namespaces, count = names.len(), "{outage}");
            }
            None => tracing::info!("every namespace has a majority again"),
        }
        logged = outage;
    }
}

/// Returns the names of the namespaces without a majority, and a description of their outage.
fn current_outage(cluster_view: &ClusterView) -> Option<(Vec<String>, String)> {
    let nodes = Reachability::of(cluster_view);
    let catalog = cluster_view.catalog();
    let leads = cluster_view.leads();
    let leaderless = catalog.namespaces().filter(|record| !leads.contains_key(&record.group_id));
    let mut names = Vec::new();
    let mut missing = BTreeSet::new();
    for record in std::iter::once(None).chain(leaderless.map(|record| Some(&**record))) {
        let needed = nodes.needed_by(record);
        if !needed.is_empty() {
            names.push(record.map_or(DEFAULT_NAMESPACE, |record| record.name.as_str()).to_owned());
            missing.extend(needed);
        }
    }
    Some((names, nodes.explain(&missing)?))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_moving_namespace_needs_a_majority_of_old_and_new_nodes() {
        let without = |gone: &[NodeId], nodes: &[NodeId], joining: &[NodeId], leaving: &[NodeId]| {
            let nodes = nodes.to_vec();
            let joining = joining.to_vec();
            let leaving = leaving.to_vec();
            let record = NamespaceRecord { nodes, joining, leaving, ..NamespaceRecord::default() };
            keeps_majority(&record, |voter| !gone.contains(voter))
        };
        assert!(!without(&[1], &[1], &[], &[]));
        assert!(without(&[1], &[1, 2, 3], &[], &[]));
        assert!(!without(&[1, 2], &[1, 2, 3], &[], &[]));
        assert!(without(&[1], &[2, 3, 4], &[4], &[1]));
        assert!(!without(&[1], &[2], &[2], &[1]), "the new replica may be incomplete");
        assert!(!without(&[2], &[2], &[2], &[1]), "the new replica may be the only voter");
    }

    /// Explains the outage of the namespace on `hosts`, or of `default`, while only the first `up` of five nodes run.
    fn outage(domain: &str, up: NodeId, hosts: Option<[NodeId; 3]>) -> Option<String> {
        let members: Vec<_> = (0..5).map(|ordinal| (format!("d-{ordinal}.{domain}:7601"), ordinal < up)).collect();
        let scale_down = ForcedScaleDown::detect(members.iter().map(|(address, is_up)| (address.as_str(), *is_up)));
        let nodes = Reachability { up: (1..=up).collect(), down: (up + 1..=5).collect(), scale_down };
        let record = hosts.map(|hosts| NamespaceRecord { nodes: hosts.to_vec(), ..NamespaceRecord::default() });
        nodes.explain(&nodes.needed_by(record.as_ref()))
    }

    #[test]
    fn only_a_namespace_without_a_majority_names_the_way_back() {
        let pods = "d-peers.prod.svc";
        assert_eq!(outage(pods, 3, None), None);
        assert_eq!(outage(pods, 2, Some([1, 2, 5])), None);
        for (up, hosts, missing) in [(3, Some([1, 4, 5]), "nodes: 4, 5)"), (2, None, "nodes: 3, 4, 5)")] {
            let text = outage(pods, up, hosts).unwrap();
            assert!(text.contains(missing), "{text}");
            assert!(text.ends_with("`kubectl scale statefulset d --namespace prod --replicas 5`"), "{text}");
        }
    }

    #[test]
    fn scaling_up_is_suggested_only_for_pods_that_are_members() {
        assert!(outage("example.com", 3, Some([1, 4, 5])).unwrap().ends_with("with their data"));
        assert!(outage("d-peers", 3, Some([1, 8, 9])).unwrap().ends_with("recovery.md"));
    }
}
