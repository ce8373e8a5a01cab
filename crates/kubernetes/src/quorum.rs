//! Decides whether nodes can stop or leave without costing a Raft group its majority.

use std::collections::BTreeSet;

use dwell_client::{Client, DEFAULT_NAMESPACE, Error, Member, Namespace};
use dwell_server::is_majority;

/// The maximum number of namespaces that an error names.
const NAMES_MAX: usize = 10;

pub(crate) type NodeIds = BTreeSet<u64>;

/// The reason why nodes must stay.
#[derive(Debug, PartialEq, Eq, thiserror::Error)]
pub(crate) enum QuorumError {
    #[error("these namespaces would lose their majority: {0}")]
    Critical(String),
    #[error(
        "these namespaces have lost their majority, so their replicas cannot move: {0}; start the missing pods (scale \
         the StatefulSet back up if they were removed), then scale down again"
    )]
    Lost(String),
    #[error(
        "these namespaces need more than the remaining {remaining} nodes: {names}; scale the StatefulSet back up, or \
         reduce their replicas with `dwell namespace update`"
    )]
    TooFewNodes { names: String, remaining: usize },
}

/// Returns `true` if `member` answers at its address, and not a node that has replaced it. `client` must be pinned.
pub(crate) async fn is_responsive(client: &Client, member: &Member) -> bool {
    client.cluster_status(&member.client_address).await.is_ok_and(|status| status.node_id == member.node_id)
}

/// The members of a cluster, and the nodes that host each namespace other than `default`.
pub(crate) struct Layout {
    pub members: Vec<Member>,
    namespaces: Vec<Namespace>,
}

impl Layout {
    /// Reads the layout. Fails if the cluster has no leader.
    pub async fn read(client: &Client) -> Result<Layout, Error> {
        let mut namespaces = client.list_groups().await?;
        // The entry for `default` does not distinguish voters from learners.
        namespaces.retain(|namespace| namespace.name != DEFAULT_NAMESPACE && !namespace.deleting);
        Ok(Layout { members: client.leader_status().await?.members, namespaces })
    }

    /// Checks that every group in which `node_id` votes has a majority among the other `available` nodes.
    ///
    /// Waiting cannot protect a group that would lack a majority even if all other members were available, such as a
    /// group of one or two voters. Those groups are ignored.
    pub fn check_stop(&self, node_id: u64, available: &NodeIds) -> Result<(), QuorumError> {
        let members: NodeIds = self.members.iter().map(|member| member.node_id).filter(|id| *id != node_id).collect();
        let others = available & &members;
        let critical = self.groups_where(|voters| {
            voters.contains(&node_id) && has_majority(voters, &members) && !has_majority(voters, &others)
        });
        critical.map(QuorumError::Critical).map_or(Ok(()), Err)
    }

    /// Checks that the `leaving` nodes can be drained and removed.
    pub fn check_removal(&self, leaving: &NodeIds, available: &NodeIds) -> Result<(), QuorumError> {
        if let Some(lost) = self.groups_where(|voters| !voters.is_disjoint(leaving) && !has_majority(voters, available))
        {
            return Err(QuorumError::Lost(lost));
        }
        let remaining = &self.voters() - leaving;
        let too_large = self.namespaces.iter().filter(|namespace| namespace.replicas as usize > remaining.len());
        if let Some(names) = list(too_large.map(|namespace| namespace.name.as_str()).collect()) {
            return Err(QuorumError::TooFewNodes { names, remaining: remaining.len() });
        }
        if !has_majority(&remaining, available) {
            return Err(QuorumError::Critical(DEFAULT_NAMESPACE.to_owned()));
        }
        Ok(())
    }

    fn voters(&self) -> NodeIds {
        self.members.iter().filter(|member| member.voter).map(|member| member.node_id).collect()
    }

    /// Lists the namespaces that have a set of voters for which `matches` holds.
    fn groups_where(&self, matches: impl Fn(&NodeIds) -> bool) -> Option<String> {
        let default = matches(&self.voters()).then_some(DEFAULT_NAMESPACE);
        let others = self.namespaces.iter().filter(|namespace| voter_sets(namespace).iter().any(&matches));
        list(default.into_iter().chain(others.map(|namespace| namespace.name.as_str())).collect())
    }
}

/// Returns the voters before and after the namespace's replica move, because either set may be in effect.
fn voter_sets(namespace: &Namespace) -> [NodeIds; 2] {
    let after: NodeIds = namespace.node_ids.iter().copied().collect();
    let mut before = after.clone();
    if let Some(change) = &namespace.r#move {
        before.retain(|node_id| !change.to_node_ids.contains(node_id));
        before.extend(&change.from_node_ids);
    }
    [before, after]
}

fn has_majority(voters: &NodeIds, available: &NodeIds) -> bool {
    is_majority(voters.intersection(available).count(), voters.len())
}

fn list(names: Vec<&str>) -> Option<String> {
    match names.len() {
        0 => None,
        1..=NAMES_MAX => Some(names.join(", ")),
        count => Some(format!("{} and {} more", names[..NAMES_MAX].join(", "), count - NAMES_MAX)),
    }
}

#[cfg(test)]
mod tests {
    use dwell_client::Move;

    use super::*;

    fn layout(voters: u64, shop: &[u64]) -> Layout {
        let node_ids = shop.to_vec();
        let replicas = shop.len() as u32;
        Layout {
            members: (1..=voters).map(|node_id| Member { node_id, voter: true, ..Member::default() }).collect(),
            namespaces: vec![Namespace { name: "shop".into(), node_ids, replicas, ..Namespace::default() }],
        }
    }

    fn critical(names: &str) -> Result<(), QuorumError> {
        Err(QuorumError::Critical(names.to_owned()))
    }

    #[test]
    fn a_node_stays_while_any_of_its_groups_depends_on_it() {
        assert_eq!(layout(3, &[1, 2, 3]).check_stop(3, &[1, 2, 3].into()), Ok(()));
        assert_eq!(layout(3, &[1, 2, 3]).check_stop(3, &[2, 3].into()), critical("default, shop"));
        assert_eq!(layout(5, &[1, 2, 3]).check_stop(3, &[2, 3, 4, 5].into()), critical("shop"));
        assert_eq!(layout(5, &[1, 2, 3]).check_stop(5, &[2, 3, 4, 5].into()), Ok(()));
    }

    #[test]
    fn a_group_without_redundancy_does_not_block_a_stop() {
        assert_eq!(layout(2, &[2]).check_stop(2, &[1, 2].into()), Ok(()));
        assert_eq!(layout(3, &[3, 8, 9]).check_stop(3, &[1, 2, 3].into()), Ok(()), "nodes 8 and 9 were removed");
    }

    #[test]
    fn a_learner_does_not_count_toward_a_majority() {
        let mut layout = layout(5, &[2]);
        layout.members[4].voter = false;
        assert_eq!(layout.check_stop(4, &[2, 3, 4, 5].into()), critical("default"));
    }

    #[test]
    fn the_source_of_a_replica_move_may_still_vote() {
        let mut layout = layout(5, &[1, 2, 3]);
        layout.namespaces[0].r#move = Some(Move { from_node_ids: vec![5], to_node_ids: vec![3], ..Move::default() });
        assert_eq!(layout.check_stop(5, &[2, 3, 4, 5].into()), critical("shop"));
    }

    #[test]
    fn a_removal_needs_a_majority_before_and_after_and_room_for_every_replica() {
        let layout = layout(5, &[3, 4, 5]);
        let all = (1..=5).collect();
        assert_eq!(layout.check_removal(&[4, 5].into(), &all), Ok(()));
        assert_eq!(layout.check_removal(&[4, 5].into(), &[1, 2, 3].into()), Err(QuorumError::Lost("shop".into())));
        assert_eq!(layout.check_removal(&[4, 5].into(), &[3, 4, 5].into()), critical("default"));
        let too_few = QuorumError::TooFewNodes { names: "shop".into(), remaining: 2 };
        assert_eq!(layout.check_removal(&[3, 4, 5].into(), &all), Err(too_few));
    }
}
