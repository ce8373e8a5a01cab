//! Disk faults: power loss, corruption, full disks and empty disks.

use std::fs;
use std::sync::Arc;

use futures::FutureExt as _;
use futures::future::BoxFuture;
use parking_lot::Mutex;
use rand::rngs::StdRng;
use rand::seq::IndexedRandom as _;
use rand::{RngExt as _, SeedableRng as _};

use super::interface::{Choice, ClusterView, Evidence, Nemesis, Scope, list};
use crate::harness::cluster::Cluster;
use crate::harness::disk::{Disk, Rot, rot};
use crate::harness::error::{HarnessError, file_error};
use crate::harness::node::Node;
use crate::harness::node_id::NodeId;

/// The extension given to a node's real data directory while the node temporarily runs with an empty one.
const ASIDE: &str = "aside";

/// A nemesis that simulates a power failure on some nodes, and restarts them when the fault ends.
pub(super) struct PowerCut {
    reach: Scope,
    nodes: Vec<NodeId>,
}

impl PowerCut {
    pub(super) fn new(reach: Scope) -> PowerCut {
        PowerCut { reach, nodes: Vec::new() }
    }
}

impl Nemesis for PowerCut {
    fn choose(&mut self, view: &ClusterView, random: &mut StdRng) -> Choice {
        self.nodes = view.victims(self.reach, random);
        Choice::new(format!("power failure on {}", list(&self.nodes)), self.nodes.clone())
    }

    fn start<'a>(&'a mut self, cluster: &'a Arc<Cluster>) -> BoxFuture<'a, Result<(), HarnessError>> {
        async move {
            // A real power failure stops the process and the disk simultaneously, so pause all affected nodes first.
            // Otherwise, a node could react to errors from its powered-off disk, or keep writing after other nodes have
            // lost power.
            for id in &self.nodes {
                cluster.node(*id)?.pause().await?;
            }
            for id in &self.nodes {
                let mut disk = disk(cluster.node(*id)?)?.lock();
                disk.prepare_power_cut()?;
                disk.cut_power()?;
            }
            cluster.kill(&self.nodes).await
        }
        .boxed()
    }

    fn stop<'a>(&'a mut self, cluster: &'a Arc<Cluster>) -> BoxFuture<'a, Result<Evidence, HarnessError>> {
        async move {
            let mut seen = true;
            let mut texts = Vec::new();
            for id in &self.nodes {
                let lost = disk(cluster.node(*id)?)?.lock().restore_power()?;
                seen &= lost.is_ok();
                texts.push(format!("n{id}: {}", lost.unwrap_or_else(|problem| problem)));
            }
            for id in &self.nodes {
                cluster.start_node(*id)?;
            }
            Ok(Evidence::new(seen, texts.join(", ")))
        }
        .boxed()
    }
}

/// A nemesis that kills a minority of nodes, corrupts their files, and restarts them.
pub(super) struct Corruption {
    what: Rot,
    nodes: Vec<NodeId>,
    seed: u64,
    done: Vec<String>,
}

impl Corruption {
    pub(super) fn new(what: Rot) -> Corruption {
        Corruption { what, nodes: Vec::new(), seed: 0, done: Vec::new() }
    }
}

impl Nemesis for Corruption {
    fn choose(&mut self, view: &ClusterView, random: &mut StdRng) -> Choice {
        // If some nodes already have corrupt data, choose only from those nodes, so that a majority of the cluster
        // stays intact.
        let mut candidates = view.members.clone();
        if view.corrupt.is_empty() {
            let most = if view.has_namespaces { 1 } else { view.spare().max(1) };
            let count = random.random_range(1..=most);
            self.nodes = candidates.sample(random, count).copied().collect();
        } else {
            candidates.retain(|node| view.corrupt.contains(node));
            self.nodes = candidates;
        }
        self.nodes.sort_unstable();
        self.seed = random.random();
        Choice::new(format!("file corruption on {}: {:?}", list(&self.nodes), self.what), self.nodes.clone())
    }

    fn start<'a>(&'a mut self, cluster: &'a Arc<Cluster>) -> BoxFuture<'a, Result<(), HarnessError>> {
        async move {
            let mut random = StdRng::seed_from_u64(self.seed);
            for id in &self.nodes {
                cluster.set_corrupt(*id);
            }
            cluster.kill(&self.nodes).await?;
            for id in &self.nodes {
                let done = rot(&cluster.node(*id)?.data_directory(), self.what, &mut random)?;
                self.done.extend(done.into_iter().map(|what| format!("n{id} {what}")));
                cluster.start_node(*id)?;
            }
            Ok(())
        }
        .boxed()
    }

    fn stop<'a>(&'a mut self, _cluster: &'a Arc<Cluster>) -> BoxFuture<'a, Result<Evidence, HarnessError>> {
        async move { Ok(Evidence::new(!self.done.is_empty(), self.done.join("; "))) }.boxed()
    }
}

/// A nemesis that fills disks, and frees the space when the fault ends.
#[derive(Default)]
pub(super) struct FullDisk {
    nodes: Vec<NodeId>,
    filled: u64,
    /// Whether all the target disks were filled. This is checked when the fault starts, because a server may free space
    /// later by deleting files.
    full: bool,
}

impl Nemesis for FullDisk {
    fn choose(&mut self, view: &ClusterView, random: &mut StdRng) -> Choice {
        let reach = [Scope::One, Scope::Minority, Scope::All].choose(random).copied().unwrap_or(Scope::One);
        self.nodes = view.victims(reach, random);
        Choice::new(format!("the disks of {} are full", list(&self.nodes)), self.nodes.clone())
    }

    fn start<'a>(&'a mut self, cluster: &'a Arc<Cluster>) -> BoxFuture<'a, Result<(), HarnessError>> {
        async move {
            self.full = true;
            for id in &self.nodes {
                let disk = disk(cluster.node(*id)?)?.lock();
                self.filled += disk.fill()?;
                self.full &= disk.is_full();
            }
            Ok(())
        }
        .boxed()
    }

    fn stop<'a>(&'a mut self, cluster: &'a Arc<Cluster>) -> BoxFuture<'a, Result<Evidence, HarnessError>> {
        async move {
            let mut still = Vec::new();
            for id in &self.nodes {
                let disk = disk(cluster.node(*id)?)?.lock();
                if disk.is_full() {
                    still.push(*id);
                }
                disk.empty()?;
            }
            let taken = self.filled >> 20;
            let nodes = list(&self.nodes);
            let refused = if self.full { "writes failed" } else { "writes still succeeded" };
            let text = format!("filled {taken} MiB on {nodes}, {refused}; still full at the end: {}", list(&still));
            Ok(Evidence::new(self.full, text))
        }
        .boxed()
    }
}

/// A nemesis that restarts a majority of nodes with empty data directories, and restores their data when the fault
/// ends.
///
/// If the empty nodes incorrectly bootstrap a new cluster, any writes confirmed by that cluster are later reported as
/// lost.
#[derive(Default)]
pub(super) struct EmptyDisks {
    members: Vec<NodeId>,
    nodes: Vec<NodeId>,
    /// Whether the nodes that still have their data are running during the fault.
    with_others: bool,
}

impl Nemesis for EmptyDisks {
    fn choose(&mut self, view: &ClusterView, random: &mut StdRng) -> Choice {
        self.members = view.members.clone();
        self.nodes = view.victims(Scope::Majority, random);
        self.with_others = random.random_bool(0.5);
        let others = if self.with_others { "are up" } else { "are down" };
        Choice::new(format!("{} have empty disks, and the others {others}", list(&self.nodes)), self.members.clone())
    }

    fn start<'a>(&'a mut self, cluster: &'a Arc<Cluster>) -> BoxFuture<'a, Result<(), HarnessError>> {
        async move {
            cluster.kill(&self.members).await?;
            for id in &self.nodes {
                let data = cluster.node(*id)?.data_directory();
                fs::rename(&data, data.with_extension(ASIDE)).map_err(file_error("move", &data))?;
                // With this file, the node would exit before it contacts its peers. It may not have been written yet.
                let _ = fs::remove_file(cluster.node(*id)?.cluster_id_file());
            }
            for id in self.members.iter().filter(|id| self.with_others || self.nodes.contains(id)) {
                cluster.start_node(*id)?;
            }
            Ok(())
        }
        .boxed()
    }

    fn stop<'a>(&'a mut self, cluster: &'a Arc<Cluster>) -> BoxFuture<'a, Result<Evidence, HarnessError>> {
        async move {
            let views = cluster.views().await;
            let led = views.iter().filter(|view| view.status.as_ref().is_some_and(|status| status.leader_id.is_some()));
            let led: Vec<NodeId> = led.map(|view| view.node).collect();
            cluster.kill(&self.members).await?;
            for id in &self.nodes {
                let data = cluster.node(*id)?.data_directory();
                if data.exists() {
                    fs::remove_dir_all(&data).map_err(file_error("remove", &data))?;
                }
                fs::rename(data.with_extension(ASIDE), &data).map_err(file_error("move", &data))?;
            }
            for id in &self.members {
                cluster.start_node(*id)?;
            }
            let text = format!("{} started with empty disks; reporting a leader: {}", list(&self.nodes), list(&led));
            Ok(Evidence::new(true, text))
        }
        .boxed()
    }
}

pub(super) fn disk(node: &Node) -> Result<&Mutex<Disk>, HarnessError> {
    let missing = || HarnessError::Node { node: node.id(), problem: "has no dedicated disk".to_owned() };
    node.disk.as_ref().ok_or_else(missing)
}
