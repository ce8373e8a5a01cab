//! Suggests how to restore the namespaces that missing nodes have left without a majority or without redundancy.

use dwell_client::{ClusterHealth, DEFAULT_NAMESPACE, Member};
use dwell_server::ForcedScaleDown;

use crate::output::render::nodes_text;

/// Returns the steps that restore the namespaces at risk, in order. `members` and `health` must be those of `namespace`.
pub fn steps(namespace: &str, members: &[Member], health: &ClusterHealth) -> Vec<String> {
    let mut steps = Vec::new();
    if !health.namespaces_at_risk.is_empty() && !health.unreachable_node_ids.is_empty() {
        steps = restart_steps(namespace, members, &health.unreachable_node_ids);
    }
    if health.namespaces_at_risk.iter().any(|at_risk| at_risk.majority_lost) {
        let step = "If the missing nodes were removed or their data is lost, see \"Quorum loss\" in \
                    docs/operations/recovery.md.";
        steps.push(step.to_owned());
    }
    steps
}

fn restart_steps(namespace: &str, members: &[Member], down: &[u64]) -> Vec<String> {
    let mut steps =
        vec![format!("Start the missing nodes ({}) again with their data, and stop no other node.", nodes_text(down))];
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
fn scaling_steps(members: &[Member], down: &[u64]) -> Option<[String; 2]> {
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
    use dwell_client::NamespaceAtRisk;

    use super::*;

    const PODS: &str = "my-dwell-peers.prod.svc.cluster.local";

    /// Returns the remedy for a cluster of five nodes in which a namespace has lost its majority.
    fn remedy(domain: &str, down: &[u64]) -> String {
        let member = |node_id: u64| {
            let peer_address = format!("my-dwell-{}.{domain}:7601", node_id - 1);
            Member { node_id, peer_address, voter: true, ..Member::default() }
        };
        let members: Vec<Member> = (1..=5).map(member).collect();
        let health = ClusterHealth {
            unreachable_node_ids: down.to_vec(),
            namespaces_at_risk: vec![NamespaceAtRisk { majority_lost: true, ..NamespaceAtRisk::default() }],
            ..ClusterHealth::default()
        };
        steps(DEFAULT_NAMESPACE, &members, &health).join("\n")
    }

    #[test]
    fn a_forced_scale_down_is_reported_with_the_commands_that_undo_it() {
        let remedy = remedy(PODS, &[4, 5]);
        assert!(remedy.contains("`kubectl scale statefulset my-dwell --namespace prod --replicas 5`"), "{remedy}");
        assert!(remedy.contains(&format!("prune --replicas 3 --host 'my-dwell-{{ordinal}}.{PODS}'")), "{remedy}");
    }

    #[test]
    fn scaling_is_suggested_only_if_the_last_pod_is_missing() {
        for (domain, down) in [(PODS, 1), ("example.com", 5)] {
            let remedy = remedy(domain, &[down]);
            assert!(remedy.contains("cluster drain") && !remedy.contains("kubectl"), "{remedy}");
        }
    }

    #[test]
    fn a_missing_node_that_puts_no_namespace_at_risk_needs_no_remedy() {
        let health = ClusterHealth { unreachable_node_ids: vec![5], ..ClusterHealth::default() };
        assert!(steps(DEFAULT_NAMESPACE, &[], &health).is_empty());
    }

    #[test]
    fn a_removed_voter_cannot_be_restarted() {
        let remedy = remedy(PODS, &[]);
        assert!(remedy.contains("recovery.md") && !remedy.contains("Start"), "{remedy}");
    }
}
