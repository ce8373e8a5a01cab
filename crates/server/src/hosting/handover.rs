//! Gives up the leadership of each group, including `default`, that another voter would serve better.
//!
//! Raft requires only that a leader can call a majority. But a follower serves clients only if it can also call the
//! leader, a leader that is low on disk space rejects publishes, and one that is cut off from `default` does not learn of
//! changes to users.
//!
//! Each transfer goes to a strictly [fitter](Fitness) voter, and no node judges a peer more kindly than the peer judges
//! itself. Leadership therefore settles while the conditions do not change.

use std::cmp::Reverse;
use std::time::Duration;

use dwell_consensus::group::Group;
use dwell_consensus::replica::hibernation::RUNNING_MAX;
use dwell_consensus::types::NodeId;
use futures::StreamExt as _;
use tokio::time::Instant;

use super::context::HostingContext;
use crate::namespaces::majority::is_majority;

/// How often to check this node for handicaps.
const INTERVAL: Duration = Duration::from_millis(100);

/// A voter's suitability as the leader of a group. The fields are in order of importance.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
struct Fitness {
    covers_majority: bool,
    has_room: bool,
    /// The number of voters that would serve clients.
    coverage: usize,
    has_catalog: bool,
}

/// The conditions of this node that have lasted long enough to be worth an election.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
struct Handicaps {
    lacks_connections: bool,
    lacks_room: bool,
    lacks_catalog: bool,
}

/// Ignores a condition until it has held for some time.
struct Debounce {
    time: Duration,
    last_clear: Instant,
}

impl Debounce {
    fn has_lasted(&mut self, holds: bool) -> bool {
        if !holds {
            self.last_clear = Instant::now();
        }
        holds && self.last_clear.elapsed() >= self.time
    }
}

/// Transfers leaderships until the future is dropped.
pub(super) async fn run(context: &HostingContext) {
    let HostingContext { cluster_view, catalog_sync, replicas, watermarks, .. } = context;
    let system = cluster_view.system();
    let election_timeout = Duration::from_millis(system.raft().config().election_timeout_max);
    let debounce = |timeouts: u32| Debounce { time: election_timeout * timeouts, last_clear: Instant::now() };
    // Nodes notice a peer's start or failure at slightly different times, a compaction needs space only briefly, and an
    // election in `default` must not move every other leader.
    let mut connections = debounce(2);
    let mut room = debounce(2);
    let mut catalog = debounce(10);
    loop {
        tokio::time::sleep(INTERVAL).await;
        let handicaps = Handicaps {
            lacks_connections: connections.has_lasted(system.reports.lacks_connections()),
            lacks_room: room.has_lasted(watermarks.is_disk_low()),
            lacks_catalog: catalog.has_lasted(context.lacks_catalog()) || catalog_sync.check().is_err(),
        };
        if handicaps != Handicaps::default() {
            let mut led = replicas.groups();
            led.retain(|group| group.leadership.borrow().is_local);
            let transfers = futures::stream::iter(led);
            transfers.for_each_concurrent(RUNNING_MAX, |group| hand_over(group, handicaps)).await;
        }
    }
}

async fn hand_over(group: Group, handicaps: Handicaps) {
    let group_id = group.group_id;
    let voters = voters(&group);
    let heard = group.reports.subscribe().borrow().clone();
    // The leader of `default` has the newest catalog by definition.
    let handicaps = Handicaps { lacks_catalog: handicaps.lacks_catalog && !group.is_system(), ..handicaps };
    let fitness = |node_id: NodeId| {
        let coverage = group.reports.coverage(node_id, &voters);
        Fitness {
            covers_majority: is_majority(coverage, voters.len()),
            has_room: group.announcements.get(node_id).is_some_and(|announced| announced.exhausted.is_none()),
            coverage,
            has_catalog: heard.get(&node_id).is_some_and(|report| !report.is_ineligible),
        }
    };
    let voters = voters.iter().map(|voter| (*voter, fitness(*voter))).collect();
    for to in successors(group.node_id, handicaps, voters) {
        if let Err(error) = group.transfer().transfer_leader(Some(to), Some(group.node_id)).await {
            tracing::debug!(group_id, to, %error, "failed to transfer leadership");
        }
        // A node that cannot be called never learns who its successor is, so the result of the transfer proves nothing.
        if !group.leadership.borrow().is_local {
            let Handicaps { lacks_connections, lacks_room, lacks_catalog } = handicaps;
            tracing::info!(group_id, to, lacks_connections, lacks_room, lacks_catalog, "gave up leadership");
            return;
        }
    }
}

/// Returns the voters that could lead and are fitter than the leader `own_id`, best first.
fn successors(own_id: NodeId, handicaps: Handicaps, mut voters: Vec<(NodeId, Fitness)>) -> Vec<NodeId> {
    let count = voters.len();
    let best_coverage = voters.iter().map(|(_, fitness)| fitness.coverage).max().unwrap_or(0);
    let Some(place) = voters.iter().position(|(node_id, _)| *node_id == own_id) else { return Vec::new() };
    let coverage = if handicaps.lacks_connections { voters[place].1.coverage } else { best_coverage };
    let has_room =
        |(node_id, fitness): &&(NodeId, Fitness)| *node_id != own_id && fitness.has_room && fitness.coverage > 0;
    let own = Fitness {
        covers_majority: coverage * 2 > count,
        // Unless a majority has room, publishes are rejected whoever leads.
        has_room: !handicaps.lacks_room || voters.iter().filter(has_room).count() * 2 <= count,
        coverage,
        has_catalog: !handicaps.lacks_catalog,
    };
    voters.remove(place);
    voters.retain(|(_, fitness)| fitness.covers_majority && *fitness > own);
    voters.sort_by_key(|(_, fitness)| Reverse(*fitness));
    voters.into_iter().map(|(node_id, _)| node_id).collect()
}

/// Returns whether `group` would be served by fewer voters if the node `to` took over from this node.
pub(super) fn is_worse_connected(group: &Group, to: NodeId) -> bool {
    let voters = voters(group);
    group.reports.coverage(to, &voters) < group.reports.coverage(group.node_id, &voters)
}

fn voters(group: &Group) -> Vec<NodeId> {
    group.status().members.into_iter().filter_map(|(node_id, _, votes)| votes.then_some(node_id)).collect()
}

#[cfg(test)]
mod tests {
    use super::*;

    /// Returns the successors of node 1 among three voters, each given by its coverage and whether it has room.
    fn successors_of(voters: [(usize, bool); 3], lacks_connections: bool) -> Vec<NodeId> {
        let handicaps = Handicaps { lacks_connections, lacks_room: !voters[0].1, lacks_catalog: false };
        let fitness =
            |(coverage, has_room)| Fitness { covers_majority: coverage >= 2, has_room, coverage, has_catalog: true };
        successors(1, handicaps, (1..).zip(voters.map(fitness)).collect())
    }

    #[test]
    fn a_majority_counts_for_more_than_room_and_room_for_more_than_coverage() {
        assert_eq!(successors_of([(2, true), (2, true), (3, true)], true), [3]);
        assert!(successors_of([(2, true), (2, true), (3, true)], false).is_empty(), "the gap may be brief");
        assert_eq!(successors_of([(1, true), (2, false), (2, true)], true), [3, 2]);
        assert_eq!(successors_of([(3, false), (2, true), (2, true)], false), [2, 3]);
        assert!(successors_of([(2, true), (3, false), (0, true)], true).is_empty(), "node 2 would hand it back");
        assert!(successors_of([(3, false), (3, false), (3, true)], false).is_empty(), "no majority has room");
        assert!(successors_of([(3, false), (1, true), (1, true)], false).is_empty(), "no other node could lead");
    }
}
