//! Finds the namespaces that missing nodes have left without a majority or without redundancy, and suggests remedies.

use std::collections::{BTreeMap, BTreeSet};
use std::fmt;

use dwell_client::{ClusterStatus, DEFAULT_NAMESPACE, Member};
use dwell_server::ForcedScaleDown;
use serde_json::{Value, json};

use crate::output::render::nodes_text;

/// A namespace with missing voters that is unavailable, or would be after one more failure.
pub struct AtRisk {
    pub namespace: String,
    pub voter_ids: Vec<u64>,
    missing_ids: Vec<u64>,
    pub is_majority_lost: bool,
}

impl AtRisk {
    pub fn to_json(&self) -> Value {
        json!({
            "namespace": self.namespace,
            "state": if self.is_majority_lost { "majority_lost" } else { "no_redundancy" },
            "voter_ids": self.voter_ids,
            "missing_ids": self.missing_ids,
        })
    }
}

impl fmt::Display for AtRisk {
    fn fmt(&self, formatter: &mut fmt::Formatter<'_>) -> fmt::Result {
        let state = if self.is_majority_lost { "has lost its majority" } else { "has no redundancy left" };
        let (voters, missing) = (nodes_text(&self.voter_ids), nodes_text(&self.missing_ids));
        write!(formatter, "namespace `{}` {state} (voters: {voters}; missing: {missing})", self.namespace)
    }
}

/// The effect of missing nodes on the cluster's namespaces.
pub struct Assessment {
    /// The affected namespaces, sorted by name.
    pub at_risk: Vec<AtRisk>,
    /// The steps that restore them, in order. Empty if no namespace is affected.
    pub remedy: Vec<String>,
}

/// Assesses the loss of the members in `down`. `status` must have been requested for `namespace`.
pub fn assess(namespace: &str, status: &ClusterStatus, down: &BTreeSet<u64>) -> Assessment {
    let own: Vec<u64> = status.members.iter().filter(|member| member.voter).map(|member| member.node_id).collect();
    let mut groups = BTreeMap::from([(namespace.to_owned(), own)]);
    groups.extend(status.degraded_namespaces.iter().map(|group| (group.name.clone(), group.voter_ids.clone())));
    let is_missing = |id: &u64| down.contains(id) || status.members.iter().all(|member| member.node_id != *id);
    let at_risk = groups.into_iter().filter_map(|(namespace, voter_ids)| {
        let missing_ids: Vec<u64> = voter_ids.iter().copied().filter(is_missing).collect();
        let (up, quorum) = (voter_ids.len() - missing_ids.len(), voter_ids.len() / 2 + 1);
        let is_at_risk = !missing_ids.is_empty() && up <= quorum;
        is_at_risk.then_some(AtRisk { namespace, voter_ids, missing_ids, is_majority_lost: up < quorum })
    });
    let at_risk: Vec<AtRisk> = at_risk.collect();
    let mut remedy = Vec::new();
    if !at_risk.is_empty() && !down.is_empty() {
        remedy = restart_steps(namespace, &status.members, down);
    }
    if at_risk.iter().any(|group| group.is_majority_lost) {
        let step = "If the missing nodes were removed or their data is lost, see \"Quorum loss\" in \
                    docs/operations/recovery.md.";
        remedy.push(step.to_owned());
    }
    Assessment { at_risk, remedy }
}

fn restart_steps(namespace: &str, members: &[Member], down: &BTreeSet<u64>) -> Vec<String> {
    let ids: Vec<u64> = down.iter().copied().collect();
    let mut steps =
        vec![format!("Start the missing nodes ({}) again with their data, and stop no other node.", nodes_text(&ids))];
    if namespace != DEFAULT_NAMESPACE {
        // Only `default` has a replica on every node, so a pod count derived from these members could be too low.
        steps.push("Run this command with `--namespace default` to check the whole cluster.".to_owned());
    } else if let Some(scaling) = scaling_steps(members, down) {
        steps.extend(scaling);
    } else {
        let step = "To retire a node after that, run `dwell cluster drain ID` and then `dwell cluster remove ID`.";
        steps.push(step.to_owned());
    }
    steps
}

/// Returns the steps that undo a scale-down, if the members are pods and the one with the highest ordinal is down.
fn scaling_steps(members: &[Member], down: &BTreeSet<u64>) -> Option<[String; 2]> {
    let pods = members.iter().map(|member| (member.peer_address.as_str(), !down.contains(&member.node_id)));
    let scale_down = ForcedScaleDown::detect(pods)?;
    Some([
        format!("If the StatefulSet was scaled down, keep its volumes and run `{}`.", scale_down.undo_command()),
        format!(
            "To shrink the cluster once every namespace has a majority, scale down and let the pods drain. If they \
             are already gone, run `{}`.",
            scale_down.prune_command()
        ),
    ])
}

#[cfg(test)]
mod tests {
    use dwell_client::DegradedNamespace;

    use super::*;

    const PODS: &str = "my-dwell-peers.prod.svc.cluster.local";

    /// Assesses a cluster of five nodes in which `shop` has the given voters.
    fn assessed(domain: &str, shop: &[u64], down: &[u64]) -> (Vec<String>, String) {
        let member = |node_id: u64| {
            let peer_address = format!("my-dwell-{}.{domain}:7601", node_id - 1);
            Member { node_id, peer_address, voter: true, ..Member::default() }
        };
        let status = ClusterStatus {
            members: (1..=5).map(member).collect(),
            degraded_namespaces: vec![DegradedNamespace { name: "shop".into(), voter_ids: shop.to_vec() }],
            ..ClusterStatus::default()
        };
        let found = assess(DEFAULT_NAMESPACE, &status, &down.iter().copied().collect());
        (found.at_risk.iter().map(ToString::to_string).collect(), found.remedy.join("\n"))
    }

    #[test]
    fn a_forced_scale_down_is_reported_with_the_commands_that_undo_it() {
        let (found, remedy) = assessed(PODS, &[1, 4, 5], &[4, 5]);
        assert_eq!(found[0], "namespace `default` has no redundancy left (voters: 1, 2, 3, 4, 5; missing: 4, 5)");
        assert_eq!(found[1], "namespace `shop` has lost its majority (voters: 1, 4, 5; missing: 4, 5)");
        assert!(remedy.contains("`kubectl scale statefulset my-dwell --namespace prod --replicas 5`"), "{remedy}");
        assert!(remedy.contains(&format!("prune --replicas 3 --host 'my-dwell-{{ordinal}}.{PODS}'")), "{remedy}");
    }

    #[test]
    fn scaling_is_suggested_only_if_the_last_pod_is_missing() {
        for (domain, down) in [(PODS, 1), ("example.com", 5)] {
            let (_, remedy) = assessed(domain, &[1, 4, 5], &[down]);
            assert!(remedy.contains("cluster drain") && !remedy.contains("kubectl"), "{remedy}");
        }
    }

    #[test]
    fn a_namespace_with_all_its_voters_or_one_to_spare_is_not_reported() {
        let (found, remedy) = assessed(PODS, &[1], &[5]);
        assert!(found.is_empty() && remedy.is_empty(), "{found:?} {remedy}");
    }

    #[test]
    fn a_removed_voter_is_missing_and_cannot_be_restarted() {
        let (found, remedy) = assessed(PODS, &[9], &[]);
        assert_eq!(found, ["namespace `shop` has lost its majority (voters: 9; missing: 9)"]);
        assert!(remedy.contains("recovery.md") && !remedy.contains("Start"), "{remedy}");
    }
}
