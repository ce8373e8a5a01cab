//! How a cluster is founded: by all its first members together, and only while none of them has data.
//!
//! A node with an empty disk cannot tell whether it is new, or has lost what it had. Two of three that have lost their disks are a
//! majority of the first members that they are configured with: by Raft's rules alone they could elect a leader, and be an empty
//! cluster beside the one whose data the third has. So a node writes no first membership before every other first member has
//! said that it has no data either; and who has no log has no vote ([`crate::identity`]).
//!
//! # To ensure correctness
//!
//! Each process draws a number, and says it as long as its log holds no more than a first membership. A founder asks all others
//! in rounds, and goes on when two rounds in a row gave the same numbers. Then there was a moment, between the two, at which all
//! these processes ran and none had data: whatever had been committed before, no first member knew of it any more.
//!
//! The first membership is on disk before its node votes or asks for votes. One that is stopped in the middle of the founding goes
//! on by Raft's rules, however far the others have come; one that has lost its disk begins here again, and finds that the others
//! have data. (If they have not, nothing was committed, and they found the cluster once more.)
//!
//! What remains: if all first members lose their disks at once, they found a new cluster. Nobody is there who knows better.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;

use dwell_proto::peer::AnnounceRequest;
use futures::future::join_all;
use openraft::errors::{InitializeError, RaftError};
use parking_lot::Mutex;
use tokio::time::Instant;
use tonic::Code;

use crate::announcements::{Announcement, ask};
use crate::group::{Group, GroupError};
use crate::identity::ClusterId;
use crate::types::{NodeAddress, NodeId};

/// Between two rounds of questions.
const INTERVAL: Duration = Duration::from_millis(50);
/// What stands in the way for so long is told in the log: nodes that are started together need less.
const PATIENCE: Duration = Duration::from_secs(2);
/// It is told again after so long.
const REMINDER: Duration = Duration::from_secs(60);

/// Why a first member does not found a cluster yet.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
pub enum Obstacle {
    /// It has data, or is another node than it should be.
    #[error("this node has an empty disk, and a first member refuses to found a cluster with it: {0}")]
    Refused(String),
    /// A second cluster would stand beside the first. Said by a version that does not refuse.
    #[error(
        "this node has an empty disk, and founds no cluster beside the one that there is: node {node_id} has data of cluster \
         {}", ClusterId(*.cluster_id)
    )]
    Formed {
        /// Who has data.
        node_id: NodeId,
        /// Of which cluster.
        cluster_id: u64,
    },
    /// It has a log, of a cluster without an id; or cannot tell.
    #[error(
        "this node has an empty disk, and node {0} does not say that its own is empty too: it has data, or is of a version \
         from before that was asked"
    )]
    Begun(NodeId),
    /// They may have data.
    #[error("this node has an empty disk, and founds a cluster when all first members are there: {0:?} do not answer")]
    Silent(Vec<NodeId>),
}

/// How far a node has come with founding a cluster; cheap to clone.
#[derive(Debug, Clone, Default)]
pub struct Founding {
    obstacle: Arc<Mutex<Option<Obstacle>>>,
}

impl Founding {
    /// What is in the way. None: nothing, or the node has a log already, or is not to found anything.
    pub fn obstacle(&self) -> Option<Obstacle> {
        self.obstacle.lock().clone()
    }
}

/// What another first member said: what it is, or why it does not answer.
type Said = Result<Announcement, tonic::Status>;

/// Founds the group with these members, unless the node has a log already. A node alone does so at once, others when they agree.
pub(crate) async fn begin(group: &Group, members: BTreeMap<NodeId, NodeAddress>) -> Result<(), GroupError> {
    let initialized = group.raft.is_initialized().await.map_err(|error| GroupError::Raft(error.to_string()))?;
    if initialized || members.is_empty() {
        return Ok(());
    }
    if members.keys().any(|node_id| *node_id != group.node_id) {
        tokio::spawn(agree(group.clone(), members));
        return Ok(());
    }
    initialize(group, members).await
}

/// Asks until all agree, or a leader has reached this node, or it stops.
async fn agree(group: Group, members: BTreeMap<NodeId, NodeAddress>) {
    let mut before = None;
    let mut standing: Option<(Obstacle, Instant)> = None;
    while group.raft.is_initialized().await.is_ok_and(|initialized| !initialized) {
        let said = ask_others(&group, &members).await;
        let now = judge(&said);
        match &now {
            Ok(numbers) if before.as_ref() == Some(numbers) => {
                match initialize(&group, members).await {
                    Ok(()) => tracing::info!("all first members are there, and none has data: the cluster is founded"),
                    Err(error) => tracing::error!(%error, "the cluster was not founded"),
                }
                // The first leader is to know what all understand before its first entry.
                for (node_id, announcement) in said.into_iter().filter_map(|(id, said)| Some((id, said.ok()?))) {
                    group.announcements.record(node_id, announcement);
                }
                break;
            }
            Ok(_) => {}
            Err(obstacle) => tell(&mut standing, obstacle),
        }
        *group.founding.obstacle.lock() = now.as_ref().err().cloned();
        before = now.ok();
        tokio::time::sleep(INTERVAL).await;
    }
    *group.founding.obstacle.lock() = None;
}

/// Says what has been in the way for a while, and is still.
fn tell(standing: &mut Option<(Obstacle, Instant)>, obstacle: &Obstacle) {
    match standing {
        Some((told, since)) if told == obstacle => {
            if since.elapsed() >= PATIENCE {
                tracing::warn!(%obstacle, "no cluster is founded");
                *since += REMINDER;
            }
        }
        _ => *standing = Some((obstacle.clone(), Instant::now())),
    }
}

async fn ask_others(group: &Group, members: &BTreeMap<NodeId, NodeAddress>) -> BTreeMap<NodeId, Said> {
    let others = members.iter().filter(|(node_id, _)| **node_id != group.node_id);
    let asked = others.map(|(node_id, address)| {
        let request = AnnounceRequest { route: Some(group.route_to(*node_id)), founds: true };
        let (node_id, address, links) = (*node_id, address.peer.clone(), group.links.clone());
        async move { (node_id, ask(&links, &address, request).await.map(|answer| answer.announcement)) }
    });
    join_all(asked).await.into_iter().collect()
}

/// The numbers of the others, if none has data.
fn judge(said: &BTreeMap<NodeId, Said>) -> Result<BTreeMap<NodeId, u64>, Obstacle> {
    let mut numbers = BTreeMap::new();
    let mut silent = Vec::new();
    let mut begun = None;
    for (node_id, said) in said {
        match said {
            Ok(Announcement { cluster_id: Some(cluster_id), .. }) => {
                return Err(Obstacle::Formed { node_id: *node_id, cluster_id: *cluster_id });
            }
            Ok(Announcement { founding: Some(number), .. }) => drop(numbers.insert(*node_id, *number)),
            Ok(_) => begun = begun.or(Some(*node_id)),
            Err(status) if status.code() == Code::FailedPrecondition => {
                return Err(Obstacle::Refused(status.message().to_owned()));
            }
            Err(_) => silent.push(*node_id),
        }
    }
    match begun {
        Some(node_id) => Err(Obstacle::Begun(node_id)),
        None if !silent.is_empty() => Err(Obstacle::Silent(silent)),
        None => Ok(numbers),
    }
}

/// Writes the first membership. Every first member does so, with the same list: openraft makes sure that one election comes of it.
async fn initialize(group: &Group, members: BTreeMap<NodeId, NodeAddress>) -> Result<(), GroupError> {
    group.identity.founds(true);
    let founded = group.raft.initialize(members).await;
    group.identity.founds(founded.is_ok());
    match founded {
        // A leader's first message arrived in between.
        Ok(()) | Err(RaftError::APIError(InitializeError::NotAllowed(_))) => Ok(()),
        Err(error) => Err(GroupError::Raft(error.to_string())),
    }
}

#[cfg(test)]
mod tests {
    use tonic::Status;

    use super::*;

    fn said(cluster_id: Option<u64>, founding: Option<u64>) -> Said {
        Ok(Announcement { command_format: 5, cluster_id, founding, ..Announcement::default() })
    }

    fn of<const N: usize>(all: [Said; N]) -> Result<BTreeMap<NodeId, u64>, Obstacle> {
        judge(&(2..).zip(all).collect())
    }

    #[test]
    fn a_cluster_is_founded_when_all_say_that_they_have_no_data() {
        assert_eq!(of([said(None, Some(7)), said(None, Some(8))]), Ok([(2, 7), (3, 8)].into()));
        let silent = || Err(Status::unavailable("refused"));
        assert_eq!(of([said(None, Some(7)), silent()]), Err(Obstacle::Silent(vec![3])));
        assert_eq!(of([silent(), silent()]), Err(Obstacle::Silent(vec![2, 3])));
    }

    #[test]
    fn one_that_has_data_is_enough_to_found_nothing() {
        let formed = Obstacle::Formed { node_id: 3, cluster_id: 9 };
        assert_eq!(of([said(None, Some(7)), said(Some(9), None)]), Err(formed));
        assert_eq!(of([said(None, None), Err(Status::unavailable("refused"))]), Err(Obstacle::Begun(2)));
        let refused = of([Err(Status::unavailable("late")), Err(Status::failed_precondition("it is formed"))]);
        assert!(refused.unwrap_err().to_string().ends_with("refuses to found a cluster with it: it is formed"));
    }

    #[tokio::test(start_paused = true)]
    async fn what_stands_in_the_way_for_long_is_told_once_in_a_while() {
        let mut standing = None;
        let obstacle = Obstacle::Silent(vec![2]);
        tell(&mut standing, &obstacle);
        let begun = standing.clone();
        tell(&mut standing, &obstacle);
        assert_eq!(standing, begun, "it was not told yet");
        tokio::time::advance(PATIENCE).await;
        tell(&mut standing, &obstacle);
        assert_ne!(standing, begun);
    }
}
