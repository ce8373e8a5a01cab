//! Network faults: partitions, latency and packet loss.

use std::sync::Arc;
use std::time::Duration;

use futures::FutureExt as _;
use futures::future::BoxFuture;
use rand::RngExt as _;
use rand::rngs::StdRng;
use rand::seq::SliceRandom as _;

use super::interface::{Choice, ClusterView, Evidence, Nemesis, Scope, list};
use crate::harness::cluster::Cluster;
use crate::harness::error::HarnessError;
use crate::harness::network::LinkTraffic;
use crate::harness::node_id::NodeId;
use crate::harness::probe::connect_time;

/// The topology of a partition, which determines the links to cut.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum Shape {
    Leader,
    Halves,
    Ring,
    Bridge,
    OneWay,
    Inbound,
    InboundLeader,
    LeaderMinority,
    NamespaceMajority,
}

/// A nemesis that cuts links between nodes. Clients can still reach every node, so that incorrect responses from
/// isolated nodes are detected.
pub(super) struct Partition {
    shape: Shape,
    cuts: Vec<(NodeId, NodeId)>,
    /// The isolated node, if the shape is `Shape::Leader`.
    isolated: Option<NodeId>,
    before: LinkTraffic,
}

impl Partition {
    pub(super) fn new(shape: Shape) -> Partition {
        Partition { shape, cuts: Vec::new(), isolated: None, before: LinkTraffic::default() }
    }

    fn is_firewall(&self) -> bool {
        matches!(self.shape, Shape::Inbound | Shape::InboundLeader)
    }

    fn set_active(&self, cluster: &Cluster, is_active: bool) {
        for (from, to) in &self.cuts {
            cluster.network().change(*from, *to, |rule| match self.is_firewall() {
                true => rule.firewalled = is_active,
                false => rule.cut = is_active,
            });
        }
    }

    fn traffic(&self, cluster: &Cluster) -> LinkTraffic {
        let mut total = LinkTraffic::default();
        for (from, to) in &self.cuts {
            let traffic = cluster.network().traffic(*from, *to);
            total.passed += traffic.passed;
            total.dropped += traffic.dropped;
        }
        total
    }
}

impl Nemesis for Partition {
    fn choose(&mut self, view: &ClusterView, random: &mut StdRng) -> Choice {
        let mut nodes = view.members.clone();
        nodes.shuffle(random);
        let half = nodes.len() / 2;
        let (text, hit) = match self.shape {
            Shape::Leader => {
                let isolated = view.leader.unwrap_or(nodes[0]);
                nodes.retain(|node| *node != isolated);
                self.cuts = both_ways(&[isolated], &nodes);
                self.isolated = Some(isolated);
                (format!("isolated leader n{isolated} | {}", list(&nodes)), vec![isolated])
            }
            Shape::Halves => {
                let (minority, majority) = nodes.split_at(half);
                self.cuts = both_ways(minority, majority);
                (format!("{} | {}", list(minority), list(majority)), minority.to_vec())
            }
            Shape::Ring => {
                self.cuts = ring_cuts(&nodes);
                (format!("each node reaches only its neighbors in the ring {}", list(&nodes)), nodes.clone())
            }
            Shape::Bridge => {
                let (left, rest) = nodes.split_at(half);
                let (bridge, right) = rest.split_at(1);
                self.cuts = both_ways(left, right);
                (
                    format!("{} | {} | {}, bridged by n{}", list(left), list(bridge), list(right), bridge[0]),
                    nodes.clone(),
                )
            }
            Shape::OneWay => {
                let victims = view.victims(Scope::One, random);
                let victim = victims.first().copied().unwrap_or(nodes[0]);
                nodes.retain(|node| *node != victim);
                let deaf = random.random_bool(0.5);
                self.cuts = nodes.iter().map(|node| if deaf { (*node, victim) } else { (victim, *node) }).collect();
                let what =
                    if deaf { "can send to peers but not receive" } else { "can receive from peers but not send" };
                (format!("n{victim} {what}"), vec![victim])
            }
            Shape::Inbound | Shape::InboundLeader => {
                let victim = if self.shape == Shape::Inbound { view.one(random).pop() } else { view.system_leader };
                let victim = victim.unwrap_or(nodes[0]);
                self.cuts = nodes.iter().filter(|node| **node != victim).map(|node| (*node, victim)).collect();
                (format!("n{victim} accepts no connections from its peers"), vec![victim])
            }
            Shape::LeaderMinority => {
                let leader = view.leader.unwrap_or(nodes[0]);
                nodes.retain(|node| *node != leader);
                // The other followers are isolated, so that a successor needs every vote of the majority.
                let (majority, others) = nodes.split_at((half + 1).min(nodes.len()));
                let (reached, lost) = majority.split_at(half.saturating_sub(1));
                self.cuts = both_ways(&[leader], lost);
                let direction = random.random_range(0..3);
                self.cuts.retain(|(from, _)| [*from == leader, *from != leader, true][direction]);
                self.cuts.extend(both_ways(others, &[&[leader], majority].concat()));
                let text =
                    format!("leader n{leader} reaches only [{}] of the majority {}", list(reached), list(majority));
                (text, [&[leader], others].concat())
            }
            Shape::NamespaceMajority => {
                let voters = nodes.iter().copied().filter(|node| view.voters.contains(node));
                let kept: Vec<NodeId> = voters.take(view.voters.len() / 2 + 1).collect();
                self.cuts = nodes.iter().flat_map(|from| nodes.iter().map(move |to| (*from, *to))).collect();
                self.cuts.retain(|(from, to)| from != to && !(kept.contains(from) && kept.contains(to)));
                nodes.retain(|node| !kept.contains(node));
                (format!("only [{}] reach each other", list(&kept)), nodes.clone())
            }
        };
        Choice::new(text, hit)
    }

    fn start<'a>(&'a mut self, cluster: &'a Arc<Cluster>) -> BoxFuture<'a, Result<(), HarnessError>> {
        async move {
            self.set_active(cluster, true);
            self.before = self.traffic(cluster);
            Ok(())
        }
        .boxed()
    }

    fn stop<'a>(&'a mut self, cluster: &'a Arc<Cluster>) -> BoxFuture<'a, Result<Evidence, HarnessError>> {
        async move {
            let views = cluster.views().await;
            let after = self.traffic(cluster);
            self.set_active(cluster, false);
            let passed = after.passed - self.before.passed;
            let dropped = after.dropped - self.before.dropped;
            // Tolerate one delivered packet per link, because a packet can pass the filter just before the link is cut
            // and be counted afterward.
            let mut seen = dropped > 0 && (self.is_firewall() || passed <= self.cuts.len() as u64);
            let mut text = format!("{dropped} packets dropped and {passed} passed on {} links", self.cuts.len());
            if let Some(isolated) = self.isolated {
                let leaders = views.iter().filter(|view| view.node != isolated).filter_map(|view| view.status.as_ref());
                let leader = leaders.max_by_key(|status| status.term);
                let replaced = leader.and_then(|status| status.leader_id).filter(|leader| *leader != isolated);
                seen &= replaced.is_some();
                let term = leader.map_or(0, |status| status.term);
                let new = replaced.map_or_else(|| "none".to_owned(), |leader| format!("n{leader}"));
                text.push_str(&format!("; new leader in term {term}: {new}"));
            }
            Ok(Evidence::new(seen, text))
        }
        .boxed()
    }
}

fn both_ways(left: &[NodeId], right: &[NodeId]) -> Vec<(NodeId, NodeId)> {
    left.iter().flat_map(|a| right.iter().flat_map(move |b| [(*a, *b), (*b, *a)])).collect()
}

/// Returns the links to cut for a ring partition, in which each node can reach just enough of its neighbors to form a
/// majority.
fn ring_cuts(ring: &[NodeId]) -> Vec<(NodeId, NodeId)> {
    let length = ring.len();
    let neighbors = (length / 2).div_ceil(2);
    let mut cuts = Vec::new();
    for (at, from) in ring.iter().enumerate() {
        for (other, to) in ring.iter().enumerate() {
            let distance = at.abs_diff(other).min(length - at.abs_diff(other));
            if distance > neighbors {
                cuts.push((*from, *to));
            }
        }
    }
    cuts
}

/// A nemesis that adds latency and jitter to all links.
#[derive(Default)]
pub(super) struct Latency {
    latency: Duration,
    jitter: Duration,
    before: Option<Duration>,
    address: String,
}

impl Nemesis for Latency {
    fn choose(&mut self, view: &ClusterView, random: &mut StdRng) -> Choice {
        self.latency = Duration::from_millis(random.random_range(10..=100));
        self.jitter = self.latency.mul_f64(random.random_range(0.0..=1.0));
        let text = format!("{:?} of latency plus up to {:?} of jitter", self.latency, self.jitter);
        Choice::new(text, view.members.clone())
    }

    fn start<'a>(&'a mut self, cluster: &'a Arc<Cluster>) -> BoxFuture<'a, Result<(), HarnessError>> {
        async move {
            if let Some(node) = running(cluster) {
                self.address = cluster.node(node)?.client_address();
                self.before = connect_time(&self.address).await;
            }
            let latency = self.latency;
            let jitter = self.jitter;
            cluster.network().change_all(|rule| (rule.latency, rule.jitter) = (latency, jitter));
            Ok(())
        }
        .boxed()
    }

    fn stop<'a>(&'a mut self, cluster: &'a Arc<Cluster>) -> BoxFuture<'a, Result<Evidence, HarnessError>> {
        async move {
            let during = connect_time(&self.address).await;
            cluster.network().change_all(|rule| (rule.latency, rule.jitter) = (Duration::ZERO, Duration::ZERO));
            let seen = during.is_some_and(|during| during >= self.latency * 2);
            Ok(Evidence::new(seen, format!("connecting took {:.1?} (baseline {:.1?})", during, self.before)))
        }
        .boxed()
    }
}

/// Returns a member that is running and not paused.
fn running(cluster: &Cluster) -> Option<NodeId> {
    let members = cluster.members();
    members.into_iter().find(|id| cluster.node(*id).is_ok_and(|node| node.process_id().is_some() && !node.is_paused()))
}

/// A nemesis that drops packets at random on all links, including those to clients.
#[derive(Default)]
pub(super) struct Loss {
    loss: f64,
    before: LinkTraffic,
}

impl Nemesis for Loss {
    fn choose(&mut self, view: &ClusterView, random: &mut StdRng) -> Choice {
        self.loss = random.random_range(0.01..=0.15);
        Choice::new(format!("{:.1}% packet loss", self.loss * 100.0), view.members.clone())
    }

    fn start<'a>(&'a mut self, cluster: &'a Arc<Cluster>) -> BoxFuture<'a, Result<(), HarnessError>> {
        async move {
            self.before = cluster.network().traffic_total();
            cluster.network().change_all(|rule| rule.loss = self.loss);
            Ok(())
        }
        .boxed()
    }

    fn stop<'a>(&'a mut self, cluster: &'a Arc<Cluster>) -> BoxFuture<'a, Result<Evidence, HarnessError>> {
        async move {
            cluster.network().change_all(|rule| rule.loss = 0.0);
            let after = cluster.network().traffic_total();
            let passed = after.passed - self.before.passed;
            let dropped = after.dropped - self.before.dropped;
            Ok(Evidence::new(dropped > 0, format!("{dropped} packets dropped, {passed} passed")))
        }
        .boxed()
    }
}

#[cfg(test)]
mod tests {
    use rand::SeedableRng as _;

    use super::*;
    use crate::harness::CLIENTS;

    fn cuts(shape: Shape, seed: u64) -> Vec<(NodeId, NodeId)> {
        let members = vec![1, 2, 3, 4, 5];
        let view = ClusterView {
            members,
            spares: Vec::new(),
            leader: Some(3),
            voters: vec![1, 2, 3],
            ..ClusterView::default()
        };
        let mut partition = Partition::new(shape);
        partition.choose(&view, &mut StdRng::seed_from_u64(seed));
        partition.cuts
    }

    fn reached(cuts: &[(NodeId, NodeId)], from: NodeId) -> usize {
        (1..=5).filter(|to| *to != from && !cuts.contains(&(from, *to))).count()
    }

    #[test]
    fn each_partition_shape_cuts_the_expected_links() {
        for seed in 0..20 {
            let leader = cuts(Shape::Leader, seed);
            assert_eq!((reached(&leader, 3), reached(&leader, 1)), (0, 3));
            let mut halves: Vec<_> = (1..=5).map(|node| reached(&cuts(Shape::Halves, seed), node)).collect();
            halves.sort_unstable();
            assert_eq!(halves, [1, 1, 2, 2, 2]);
            assert!((1..=5).all(|node| reached(&cuts(Shape::Ring, seed), node) == 2));
            let mut bridge: Vec<_> = (1..=5).map(|node| reached(&cuts(Shape::Bridge, seed), node)).collect();
            bridge.sort_unstable();
            assert_eq!(bridge, [2, 2, 2, 2, 4]);
            let one_way = cuts(Shape::OneWay, seed);
            assert_eq!(one_way.len(), 4);
            assert!(one_way.iter().all(|(from, to)| !one_way.contains(&(*to, *from))));
            let minority = cuts(Shape::LeaderMinority, seed);
            let is_linked = |a, b| a != b && !minority.contains(&(a, b)) && !minority.contains(&(b, a));
            let mut links = [3, 1, 2, 4, 5].map(|node| (1..=5).filter(|other| is_linked(node, *other)).count());
            links[1..].sort_unstable();
            assert_eq!(links, [1, 0, 2, 2, 3]);
            let mut namespace = [1, 2, 3, 4, 5].map(|node| reached(&cuts(Shape::NamespaceMajority, seed), node));
            namespace[..3].sort_unstable();
            assert_eq!(namespace, [0, 1, 1, 0, 0]);
            for shape in [Shape::Leader, Shape::Halves, Shape::Ring, Shape::Bridge, Shape::OneWay] {
                assert!(cuts(shape, seed).iter().all(|(from, to)| *from != CLIENTS && *to != CLIENTS));
            }
        }
    }
}
