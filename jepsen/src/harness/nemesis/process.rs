//! Process faults: kills, pauses and rolling restarts.

use std::sync::Arc;
use std::time::Duration;

use futures::FutureExt as _;
use futures::future::BoxFuture;
use rand::rngs::StdRng;
use rand::seq::IndexedRandom as _;

use super::interface::{Choice, ClusterView, Evidence, Nemesis, Scope, list};
use crate::harness::cluster::Cluster;
use crate::harness::error::HarnessError;
use crate::harness::node_id::NodeId;

/// Time allowed for each node to recover during a rolling restart.
const RECOVERY_TIMEOUT: Duration = Duration::from_secs(30);

/// A nemesis that kills processes with SIGKILL, and restarts them when the fault ends.
pub(super) struct Kill {
    reach: Scope,
    nodes: Vec<NodeId>,
    gone: bool,
}

impl Kill {
    pub(super) fn new(reach: Scope) -> Kill {
        Kill { reach, nodes: Vec::new(), gone: false }
    }
}

impl Nemesis for Kill {
    fn choose(&mut self, view: &ClusterView, random: &mut StdRng) -> Choice {
        self.nodes = view.victims(self.reach, random);
        let leader = view.leader.is_some_and(|leader| self.nodes.contains(&leader));
        let with = if leader { ", including the leader" } else { "" };
        Choice::new(format!("SIGKILL to {}{with}", list(&self.nodes)), self.nodes.clone())
    }

    fn start<'a>(&'a mut self, cluster: &'a Arc<Cluster>) -> BoxFuture<'a, Result<(), HarnessError>> {
        async move {
            cluster.kill(&self.nodes).await?;
            self.gone = none_runs(cluster, &self.nodes)?;
            Ok(())
        }
        .boxed()
    }

    fn stop<'a>(&'a mut self, cluster: &'a Arc<Cluster>) -> BoxFuture<'a, Result<Evidence, HarnessError>> {
        async move {
            for node in &self.nodes {
                cluster.start_node(*node)?;
            }
            Ok(Evidence::new(self.gone, format!("the processes of {} exited", list(&self.nodes))))
        }
        .boxed()
    }
}

fn none_runs(cluster: &Cluster, nodes: &[NodeId]) -> Result<bool, HarnessError> {
    for node in nodes {
        if cluster.node(*node)?.process_id().is_some() {
            return Ok(false);
        }
    }
    Ok(true)
}

/// A nemesis that pauses processes with SIGSTOP, and resumes them when the fault ends.
pub(super) struct Pause {
    /// The possible scopes of the fault (how many nodes to pause). The nemesis picks one at random.
    reaches: &'static [Scope],
    nodes: Vec<NodeId>,
}

impl Pause {
    pub(super) fn new(reaches: &'static [Scope]) -> Pause {
        Pause { reaches, nodes: Vec::new() }
    }
}

impl Nemesis for Pause {
    fn choose(&mut self, view: &ClusterView, random: &mut StdRng) -> Choice {
        let reach = self.reaches.choose(random).copied().unwrap_or(Scope::One);
        self.nodes = view.victims(reach, random);
        Choice::new(format!("SIGSTOP to {}", list(&self.nodes)), self.nodes.clone())
    }

    fn start<'a>(&'a mut self, cluster: &'a Arc<Cluster>) -> BoxFuture<'a, Result<(), HarnessError>> {
        async move {
            for node in &self.nodes {
                cluster.node(*node)?.pause().await?;
            }
            Ok(())
        }
        .boxed()
    }

    fn stop<'a>(&'a mut self, cluster: &'a Arc<Cluster>) -> BoxFuture<'a, Result<Evidence, HarnessError>> {
        async move {
            let views = cluster.views().await;
            let silent = views.iter().filter(|view| self.nodes.contains(&view.node)).all(|view| view.status.is_none());
            let mut halted = true;
            for node in &self.nodes {
                let node = cluster.node(*node)?;
                halted &= node.is_paused();
                node.resume()?;
            }
            Ok(Evidence::new(
                halted && silent,
                format!("{}: paused={halted}, unresponsive={silent}", list(&self.nodes)),
            ))
        }
        .boxed()
    }
}

/// A nemesis that gracefully restarts the nodes one at a time.
#[derive(Default)]
pub(super) struct RollingRestart {
    nodes: Vec<NodeId>,
    done: Vec<String>,
    all: bool,
}

impl Nemesis for RollingRestart {
    fn choose(&mut self, view: &ClusterView, random: &mut StdRng) -> Choice {
        self.nodes = view.victims(Scope::All, random);
        self.nodes.retain(|node| !view.corrupt.contains(node));
        Choice::new(format!("SIGTERM to {}, one at a time", list(&self.nodes)), self.nodes.clone())
    }

    fn start<'a>(&'a mut self, cluster: &'a Arc<Cluster>) -> BoxFuture<'a, Result<(), HarnessError>> {
        async move {
            self.all = true;
            for id in &self.nodes {
                let node = cluster.node(*id)?;
                let start = std::time::Instant::now();
                node.send_terminate()?;
                let status = node.reap().await?;
                let ended = start.elapsed();
                cluster.start_node(*id)?;
                let recovery = cluster.wait_recovered(RECOVERY_TIMEOUT, RECOVERY_TIMEOUT).await;
                let properly = status.is_some_and(|status| status.success());
                self.all &= properly && recovery.missing.is_empty();
                self.done.push(format!(
                    "n{id} exited in {ended:.1?} (clean={properly}), recovered in {:.1?}",
                    recovery.took
                ));
            }
            Ok(())
        }
        .boxed()
    }

    fn stop<'a>(&'a mut self, _cluster: &'a Arc<Cluster>) -> BoxFuture<'a, Result<Evidence, HarnessError>> {
        async move { Ok(Evidence::new(self.all, self.done.join(", "))) }.boxed()
    }
}
