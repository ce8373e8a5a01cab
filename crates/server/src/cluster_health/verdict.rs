//! The rules that decide whether the cluster is healthy, degraded or unavailable.

use std::collections::BTreeSet;

use dwell_consensus::types::NodeId;
use dwell_machine::namespace_of;
use dwell_proto::v1;
use dwell_proto::v1::cluster_health::Verdict;

use crate::namespaces::majority::is_majority;

/// The maximum number of warnings of one kind about namespaces. One node's failure can affect a thousand of them.
const NAMESPACE_WARNINGS_MAX: usize = 20;

/// What one node knows about a Raft group and the namespaces that depend on it.
#[derive(Debug, Default)]
pub struct Facts {
    /// The node that collected the facts.
    pub own_id: NodeId,
    /// The nodes that it is in contact with, including itself.
    pub reachable: BTreeSet<NodeId>,
    /// The group's last known leader, which may have failed since.
    pub leader_id: Option<NodeId>,
    pub members: Vec<MemberFacts>,
    /// The group's own namespace and, if that is `default`, all others.
    pub namespaces: Vec<NamespaceFacts>,
    /// Whether no majority of the clocks agrees on the time.
    pub is_clock_in_holdover: bool,
}

/// A member of the group, and the problems that it last reported.
#[derive(Debug, Default)]
pub struct MemberFacts {
    pub node_id: NodeId,
    pub is_voter: bool,
    pub knows_no_leader: bool,
    /// Whether one of its replicas could not yet take the place of another that fails.
    pub is_catching_up: bool,
    /// The reason why one of its replicas cannot replicate.
    pub replication_fault: Option<String>,
    /// The watermark that it has reached.
    pub exhausted: Option<String>,
    pub archive_error: Option<String>,
}

/// The state of a namespace.
#[derive(Debug, Default)]
pub struct NamespaceFacts {
    pub name: String,
    /// The nodes of which it needs a majority, in ascending order.
    pub voter_ids: Vec<NodeId>,
    /// Whether no node claims to lead it. Never set for the group's own namespace, which has [`Facts::leader_id`].
    pub is_leaderless: bool,
    /// Whether this is a partition of a namespace that has lost another in a salvage.
    pub is_orphan: bool,
    pub has_unhealthy_outbox: bool,
    /// Whether it has been restored and not yet resumed.
    pub is_paused: bool,
}

/// What the reader of a verdict may learn. It affects the warnings, but never the verdict.
pub struct Viewer<'a> {
    /// Whether to include the details of a node's problems, which can contain totals and the name of a bucket.
    pub sees_details: bool,
    /// A check of whether a namespace may be named.
    pub sees_namespace: &'a dyn Fn(&str) -> bool,
}

impl Viewer<'_> {
    /// Returns a viewer from whom nothing is hidden.
    pub fn unrestricted() -> Viewer<'static> {
        Viewer { sees_details: true, sees_namespace: &|_| true }
    }
}

/// Returns the verdict and its reasons.
///
/// The group is unavailable unless this node is in contact with its leader and with a majority of its voters. Otherwise,
/// any warning makes it degraded.
pub fn assess(facts: &Facts, viewer: &Viewer<'_>) -> v1::ClusterHealth {
    let mut health = v1::ClusterHealth { leader_id: working_leader(facts), ..v1::ClusterHealth::default() };
    if health.leader_id.is_none() {
        health.warnings.push("there is no leader".to_owned());
    }

    for member in &facts.members {
        if facts.reachable.contains(&member.node_id) {
            health.warnings.extend(member_warnings(member, viewer));
        } else {
            health.unreachable_node_ids.push(member.node_id);
            health.warnings.push(format!("node {} is unreachable from node {}", member.node_id, facts.own_id));
        }
    }
    if facts.is_clock_in_holdover {
        health.warnings.push("no majority of the nodes' clocks agrees on the time".to_owned());
    }
    assess_namespaces(facts, viewer, &mut health);

    let verdict = match health.leader_id {
        None => Verdict::Unavailable,
        Some(_) if health.warnings.is_empty() => Verdict::Healthy,
        Some(_) => Verdict::Degraded,
    };
    health.set_verdict(verdict);
    health
}

fn working_leader(facts: &Facts) -> Option<NodeId> {
    let voters = || facts.members.iter().filter(|member| member.is_voter);
    let up = voters().filter(|voter| facts.reachable.contains(&voter.node_id)).count();
    let has_majority = is_majority(up, voters().count());
    facts.leader_id.filter(|leader_id| has_majority && facts.reachable.contains(leader_id))
}

fn member_warnings(member: &MemberFacts, viewer: &Viewer<'_>) -> Vec<String> {
    let node_id = member.node_id;
    let mut warnings = Vec::new();
    if member.knows_no_leader {
        warnings.push(format!("node {node_id} knows no leader"));
    }
    if member.is_catching_up {
        warnings.push(format!("node {node_id} is still catching up; stop no other node"));
    }

    let problems = [
        ("cannot replicate", &member.replication_fault),
        ("has reached a resource limit", &member.exhausted),
        ("cannot update the archive", &member.archive_error),
    ];
    for (summary, detail) in problems {
        match detail {
            Some(detail) if viewer.sees_details => warnings.push(format!("node {node_id} {summary}: {detail}")),
            Some(_) => warnings.push(format!("node {node_id} {summary}")),
            None => {}
        }
    }
    warnings
}

/// Adds the namespaces' problems to `health`, most harmful first.
fn assess_namespaces(facts: &Facts, viewer: &Viewer<'_>, health: &mut v1::ClusterHealth) {
    let mut outages = Vec::new();
    let mut risks = Vec::new();
    // A partition's pause or outbox is that of its whole namespace, which is the name that commands accept.
    let mut paused = BTreeSet::new();
    let mut with_outboxes = BTreeSet::new();
    let mut has_hidden_problem = false;

    for namespace in &facts.namespaces {
        let name = &namespace.name;
        let at_risk = at_risk(namespace, &facts.reachable);
        let NamespaceFacts { is_leaderless, is_orphan, has_unhealthy_outbox, is_paused, .. } = *namespace;
        if at_risk.is_none() && !is_leaderless && !is_orphan && !has_unhealthy_outbox && !is_paused {
            continue;
        }
        if !(viewer.sees_namespace)(name) {
            has_hidden_problem = true;
            continue;
        }

        match &at_risk {
            _ if is_orphan => outages.push(format!("`{name}` belongs to a namespace that has lost a partition")),
            Some(risk) if risk.majority_lost => outages.push(describe_risk(risk)),
            _ if is_leaderless => outages.push(format!("namespace `{name}` has no leader")),
            Some(risk) => risks.push(describe_risk(risk)),
            None => {}
        }
        health.namespaces_at_risk.extend(at_risk);

        paused.extend(is_paused.then_some(namespace_of(name)));
        with_outboxes.extend(has_unhealthy_outbox.then_some(namespace_of(name)));
    }

    let pauses = paused.into_iter().map(describe_pause).collect();
    let outboxes = with_outboxes.iter().copied().map(describe_outbox).collect();
    health.unhealthy_outbox_namespaces = with_outboxes.into_iter().map(str::to_owned).collect();

    for mut warnings in [outages, risks, pauses, outboxes] {
        let omitted = warnings.len().saturating_sub(NAMESPACE_WARNINGS_MAX);
        if omitted > 0 {
            warnings.truncate(NAMESPACE_WARNINGS_MAX);
            warnings.push(format!("the same applies to {omitted} more"));
        }
        health.warnings.extend(warnings);
    }
    if has_hidden_problem {
        health.warnings.push("a namespace that you cannot access has a problem".to_owned());
    }
}

/// Describes a namespace that misses voters, if it has lost its majority or would lose it after one more failure.
fn at_risk(namespace: &NamespaceFacts, reachable: &BTreeSet<NodeId>) -> Option<v1::NamespaceAtRisk> {
    let voters = namespace.voter_ids.len();
    let missing_ids: Vec<NodeId> =
        namespace.voter_ids.iter().copied().filter(|voter| !reachable.contains(voter)).collect();
    let up = voters - missing_ids.len();
    if missing_ids.is_empty() || is_majority(up.saturating_sub(1), voters) {
        return None;
    }

    Some(v1::NamespaceAtRisk {
        name: namespace.name.clone(),
        voter_ids: namespace.voter_ids.clone(),
        missing_ids,
        majority_lost: !is_majority(up, voters),
    })
}

fn describe_pause(name: &str) -> String {
    format!(
        "namespace `{name}` is paused after a restore, salvage or data loss, and delivers nothing; \
         check its data, then run `dwell namespace resume {name}`"
    )
}

fn describe_outbox(name: &str) -> String {
    format!("namespace `{name}` has an outbox whose relay is absent or has a problem")
}

fn describe_risk(risk: &v1::NamespaceAtRisk) -> String {
    let list = |node_ids: &[NodeId]| node_ids.iter().map(NodeId::to_string).collect::<Vec<_>>().join(", ");
    let state = if risk.majority_lost { "has lost its majority" } else { "has no redundancy left" };
    let voters = list(&risk.voter_ids);
    let missing = list(&risk.missing_ids);
    format!("namespace `{}` {state} (voters: {voters}; missing: {missing})", risk.name)
}

#[cfg(test)]
mod tests {
    use super::*;

    fn namespace(name: &str, voter_ids: &[NodeId]) -> NamespaceFacts {
        NamespaceFacts { name: name.to_owned(), voter_ids: voter_ids.to_vec(), ..NamespaceFacts::default() }
    }

    /// Returns what node 1 knows about five nodes that node 2 leads, while it cannot reach those that are `down`.
    fn cluster(down: &[NodeId]) -> Facts {
        Facts {
            own_id: 1,
            reachable: (1..=5).filter(|node_id| !down.contains(node_id)).collect(),
            leader_id: Some(2),
            members: (1..=5).map(|node_id| MemberFacts { node_id, is_voter: true, ..MemberFacts::default() }).collect(),
            namespaces: vec![namespace("default", &[1, 2, 3, 4, 5]), namespace("shop", &[1, 4, 5])],
            is_clock_in_holdover: false,
        }
    }

    fn health(facts: &Facts) -> v1::ClusterHealth {
        assess(facts, &Viewer::unrestricted())
    }

    #[test]
    fn a_cluster_without_problems_is_healthy() {
        let health = health(&cluster(&[]));
        assert_eq!(health.verdict(), Verdict::Healthy);
        assert_eq!(health.leader_id, Some(2));
        assert!(health.warnings.is_empty(), "{health:?}");
    }

    #[test]
    fn each_problem_degrades_the_cluster_for_every_viewer_and_hides_its_details() {
        type Case = (fn(&mut Facts), &'static str);
        let cases: [Case; 10] = [
            (|facts| facts.reachable.retain(|node_id| *node_id != 3), "node 3 is unreachable from node 1"),
            (|facts| facts.members[2].knows_no_leader = true, "node 3 knows no leader"),
            (|facts| facts.members[2].is_catching_up = true, "node 3 is still catching up; stop no other node"),
            (|facts| facts.members[2].replication_fault = Some("secret".into()), "node 3 cannot replicate: secret"),
            (|facts| facts.members[2].exhausted = Some("secret".into()), "node 3 has reached a resource limit: secret"),
            (
                |facts| facts.members[2].archive_error = Some("secret".into()),
                "node 3 cannot update the archive: secret",
            ),
            (|facts| facts.is_clock_in_holdover = true, "no majority of the nodes' clocks agrees on the time"),
            (|facts| facts.namespaces[1].is_leaderless = true, "namespace `shop` has no leader"),
            (
                |facts| facts.namespaces[1].has_unhealthy_outbox = true,
                "namespace `shop` has an outbox whose relay is absent or has a problem",
            ),
            (
                |facts| facts.namespaces[1].is_paused = true,
                "namespace `shop` is paused after a restore, salvage or data loss, and delivers nothing; \
                 check its data, then run `dwell namespace resume shop`",
            ),
        ];
        let tenant = Viewer { sees_details: false, sees_namespace: &|name| name == "default" };

        for (cause, warning) in cases {
            let mut facts = cluster(&[]);
            cause(&mut facts);

            let full = health(&facts);
            assert_eq!(full.verdict(), Verdict::Degraded, "{warning}");
            assert_eq!(full.warnings, [warning]);

            let redacted = assess(&facts, &tenant);
            let text = format!("{redacted:?}");
            assert_eq!(redacted.verdict(), Verdict::Degraded, "{warning}");
            assert!(!text.contains("secret") && !text.contains("shop"), "{text}");
        }
    }

    #[test]
    fn the_pause_and_the_outbox_of_partitions_are_reported_once_under_the_name_of_their_namespace() {
        let partition = |name| NamespaceFacts { has_unhealthy_outbox: true, is_paused: true, ..namespace(name, &[1]) };
        let health = health(&Facts { namespaces: vec![partition("shop#0"), partition("shop#1")], ..cluster(&[]) });
        assert_eq!(health.warnings, [describe_pause("shop"), describe_outbox("shop")]);
        assert_eq!(health.unhealthy_outbox_namespaces, ["shop"]);
    }

    #[test]
    fn a_leader_that_is_unknown_unreachable_or_without_a_majority_does_not_count() {
        let leaderless = Facts { leader_id: None, ..cluster(&[]) };
        let isolated_leader = Facts { leader_id: Some(1), ..cluster(&[2, 3, 4, 5]) };
        for facts in [leaderless, isolated_leader, cluster(&[2]), cluster(&[3, 4, 5]), Facts::default()] {
            let health = health(&facts);
            assert_eq!(health.verdict(), Verdict::Unavailable, "{facts:?}");
            assert_eq!(health.leader_id, None);
            assert_eq!(health.warnings[0], "there is no leader");
        }
    }

    #[test]
    fn a_learner_does_not_count_toward_a_majority() {
        let mut facts = cluster(&[4, 5]);
        assert_eq!(health(&facts).verdict(), Verdict::Degraded);

        facts.members[2].is_voter = false;
        assert_eq!(health(&facts).verdict(), Verdict::Unavailable);
    }

    #[test]
    fn namespaces_without_a_majority_or_a_voter_to_spare_are_named() {
        let health = health(&cluster(&[4, 5]));
        assert_eq!(health.unreachable_node_ids, [4, 5]);
        assert_eq!(health.warnings[2], "namespace `shop` has lost its majority (voters: 1, 4, 5; missing: 4, 5)");
        assert_eq!(
            health.warnings[3],
            "namespace `default` has no redundancy left (voters: 1, 2, 3, 4, 5; missing: 4, 5)"
        );
    }

    #[test]
    fn a_removed_voter_is_missing_and_a_single_replica_is_not_at_risk() {
        let facts = Facts { namespaces: vec![namespace("lost", &[9]), namespace("single", &[1])], ..cluster(&[]) };
        assert_eq!(health(&facts).warnings, ["namespace `lost` has lost its majority (voters: 9; missing: 9)"]);
    }

    #[test]
    fn the_warnings_about_namespaces_are_bounded() {
        let namespaces = (0..100).map(|number| namespace(&format!("n{number}"), &[9])).collect();
        let health = health(&Facts { namespaces, ..cluster(&[]) });
        assert_eq!(health.namespaces_at_risk.len(), 100);
        assert_eq!(health.warnings.len(), NAMESPACE_WARNINGS_MAX + 1);
        assert_eq!(health.warnings[NAMESPACE_WARNINGS_MAX], "the same applies to 80 more");
    }
}
