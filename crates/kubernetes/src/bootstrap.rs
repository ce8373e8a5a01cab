//! Decides whether a pod bootstraps a cluster, joins one or waits.
//!
//! # Correctness
//!
//! Pods must never bootstrap a second cluster while one already exists, and a node must never reuse an ID after losing
//! the Raft votes that it cast under that ID. The bootstrap nodes (the initial members) therefore go through three
//! phases. Each node persists its phase before reporting it to the other pods:
//!
//! - *Empty*: the node has no data. It waits until every bootstrap node reports *empty* or *bootstrap*.
//! - *Bootstrap*: the node has its ID. It waits until every bootstrap node reports *bootstrap* or *started*.
//! - *Started*: the node may have voted.
//!
//! The first node starts only after all bootstrap nodes have reported the *bootstrap* phase. That phase is durable, so
//! any bootstrap node that is *empty* afterward must have lost its data. Such a node joins under a new ID if it can
//! reach a started node, and otherwise waits for the unreachable nodes. By contrast, a node that is still in the
//! *bootstrap* phase after another node has started has never participated in Raft. Its ID is unused, so it can start
//! even if other nodes are unreachable.
//!
//! If all bootstrap nodes lose their data at the same time and no other pod responds, the phases are those of a
//! first start. Only the `cluster_record` tells the two apart.

use std::collections::BTreeMap;

use dwell_storage::data_directory::enrolment::Phase;
use dwell_transport::logging::list;

/// The bootstrap phase that another pod reports.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum PeerPhase {
    /// The pod has no data.
    Empty,
    /// The pod will be an initial member of the cluster, but has not participated in Raft yet.
    Bootstrap,
    /// The pod is in the bootstrap phase, and its restore has produced this cluster ID.
    Restored(u64),
    /// The pod's node has started and may have voted.
    Started,
}

/// The action that a pod should take next during startup.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum Decision {
    /// Become an initial member of a new cluster, and keep polling the other pods.
    Bootstrap,
    /// Start the node with its existing ID.
    Start,
    /// Join the existing cluster under a new ID.
    Join,
    /// Poll the other pods again later. The string gives the reason for waiting.
    Wait(String),
}

/// Decides what this pod does next, based on the bootstrap phases of all pods. `others` omits unreachable pods.
pub fn decide(own: Option<Phase>, ordinal: u32, bootstrap_nodes: u32, others: &BTreeMap<u32, PeerPhase>) -> Decision {
    let has_cluster = others.values().any(|answer| *answer == PeerPhase::Started);
    let others_bootstrap_nodes = (0..bootstrap_nodes).filter(|bootstrap_node| *bootstrap_node != ordinal);
    let lacking = |predicate: &dyn Fn(&PeerPhase) -> bool| -> Vec<u32> {
        others_bootstrap_nodes
            .clone()
            .filter(|bootstrap_node| !others.get(bootstrap_node).is_some_and(predicate))
            .collect()
    };
    match own {
        Some(Phase::Started) => Decision::Start,
        Some(Phase::Bootstrap) if has_cluster => Decision::Start,
        Some(Phase::Bootstrap) => match lacking(&|answer| *answer != PeerPhase::Empty) {
            none if none.is_empty() => Decision::Start,
            lacking => {
                Decision::Wait(format!("waiting until pods {} are ready to bootstrap the cluster", list(lacking)))
            }
        },
        None if has_cluster => Decision::Join,
        None if ordinal >= bootstrap_nodes => Decision::Wait("waiting for a cluster to join".to_owned()),
        None => match lacking(&|_| true) {
            none if none.is_empty() => Decision::Bootstrap,
            lacking => Decision::Wait(format!("waiting for pods {} before bootstrapping the cluster", list(lacking))),
        },
    }
}

/// Prevents the first node from starting unless all bootstrap nodes restored the same data, or all restored none.
pub fn require_same_restore(decision: Decision, own: Option<u64>, others: &BTreeMap<u32, PeerPhase>) -> Decision {
    let has_cluster = others.values().any(|answer| *answer == PeerPhase::Started);
    let compatible = [PeerPhase::Empty, own.map_or(PeerPhase::Bootstrap, PeerPhase::Restored)];
    match others.iter().find(|(_, answer)| !compatible.contains(answer)) {
        Some((ordinal, _)) if decision == Decision::Start && !has_cluster => Decision::Wait(format!(
            "this pod and pod {ordinal} did not restore the same data; stop the cluster that writes to the \
             repository, or set `restore.time` or `restore.backup`; then delete the pods and their data volume claims"
        )),
        _ => decision,
    }
}

#[cfg(test)]
mod tests {
    use super::PeerPhase::{Bootstrap, Empty, Restored, Started};
    use super::*;

    fn of(own: Option<Phase>, ordinal: u32, others: &[(u32, PeerPhase)]) -> Decision {
        decide(own, ordinal, 3, &others.iter().copied().collect())
    }

    fn waits(own: Option<Phase>, ordinal: u32, others: &[(u32, PeerPhase)]) -> bool {
        matches!(of(own, ordinal, others), Decision::Wait(_))
    }

    #[test]
    fn bootstrap_requires_all_bootstrap_nodes_to_be_reachable_and_empty() {
        assert!(waits(None, 0, &[]));
        assert!(waits(None, 0, &[(1, Empty), (3, Empty)]), "another pod cannot replace a bootstrap node");
        assert_eq!(of(None, 0, &[(1, Empty), (2, Bootstrap)]), Decision::Bootstrap);
        assert!(waits(Some(Phase::Bootstrap), 0, &[(1, Empty), (2, Bootstrap)]));
        assert_eq!(of(Some(Phase::Bootstrap), 0, &[(1, Bootstrap), (2, Bootstrap)]), Decision::Start);
        assert_eq!(decide(None, 0, 1, &BTreeMap::new()), Decision::Bootstrap);
    }

    #[test]
    fn a_bootstrap_node_that_lost_its_data_joins_the_existing_cluster() {
        assert_eq!(of(None, 0, &[(1, Started), (2, Started)]), Decision::Join);
        assert_eq!(of(None, 0, &[(1, Empty), (2, Started)]), Decision::Join, "two bootstrap nodes lost their data");
        assert_eq!(
            of(None, 0, &[(1, Empty), (2, Empty), (3, Started)]),
            Decision::Join,
            "all bootstrap nodes lost their data"
        );
        assert!(waits(None, 0, &[(1, Empty)]), "the unreachable pod may have started");
    }

    #[test]
    fn a_bootstrap_node_that_did_not_start_with_the_others_starts_later() {
        assert_eq!(of(Some(Phase::Bootstrap), 0, &[(1, Started)]), Decision::Start);
        assert_eq!(of(Some(Phase::Bootstrap), 0, &[(1, Started), (2, Empty)]), Decision::Start);
        assert!(waits(Some(Phase::Bootstrap), 0, &[(1, Bootstrap)]));
    }

    #[test]
    fn an_additional_pod_joins_and_never_bootstraps() {
        assert!(waits(None, 3, &[(0, Empty), (1, Empty), (2, Empty)]));
        assert!(waits(None, 3, &[(0, Bootstrap), (1, Bootstrap), (2, Bootstrap)]));
        assert_eq!(of(None, 3, &[(1, Started)]), Decision::Join);
    }

    #[test]
    fn bootstrap_nodes_start_only_from_the_same_restore() {
        let starts = |own: Option<u64>, first: PeerPhase, second: PeerPhase| {
            let others = BTreeMap::from([(1, first), (2, second), (3, Empty)]);
            require_same_restore(decide(Some(Phase::Bootstrap), 0, 3, &others), own, &others) == Decision::Start
        };
        assert!(starts(None, Bootstrap, Bootstrap));
        assert!(starts(Some(7), Restored(7), Restored(7)));
        assert!(starts(Some(7), Restored(7), Started));
        assert!(!starts(None, Restored(7), Restored(7)));
        for other in [Empty, Bootstrap, Restored(8)] {
            assert!(!starts(Some(7), Restored(7), other), "{other:?}");
        }
    }

    #[test]
    fn a_pod_with_data_always_starts() {
        assert_eq!(of(Some(Phase::Started), 0, &[]), Decision::Start);
        assert_eq!(of(Some(Phase::Started), 4, &[(1, Empty)]), Decision::Start);
    }
}
