//! Simulates 1,000 nodes with 100,000 namespaces while nodes join, drain and fail, and prints the results as a table.
//!
//! Only the planner runs, so moves and leadership transfers complete instantly. The optional arguments are the number
//! of nodes and the number of namespaces.

use std::collections::BTreeSet;
use std::error::Error;
use std::time::{Duration, Instant};

use dwell_placement::{
    GroupPlacement, Node, NodeState, PlacementError, Placer, next_handover, next_handovers, next_move, place,
};

const ZONES: u64 = 5;
const REPLICAS: usize = 3;
/// The number of nodes that join, drain or fail in each phase.
const CHANGED: u64 = 3;

/// The simulated cluster. Node and group IDs are indexes into the lists.
struct World {
    nodes: Vec<Node>,
    groups: Vec<GroupPlacement>,
    rng_state: u64,
}

impl World {
    fn new(nodes: u64, namespaces: u64) -> Result<Self, PlacementError> {
        let mut world = Self { nodes: Vec::new(), groups: Vec::new(), rng_state: 1 };
        world.join(nodes);
        let nodes = world.nodes.clone();
        let mut placer = Placer::new(&nodes);
        for group_id in 0..namespaces {
            // Each namespace is empty when placed, and reaches its full size before the next one is placed.
            let nodes = placer.place(REPLICAS, &[])?;
            let leader = nodes.first().copied();
            let bytes = world.draw_bytes();
            let group =
                GroupPlacement { group_id, replicas: REPLICAS, nodes, leader, bytes, ..GroupPlacement::default() };
            placer.add(&group);
            world.groups.push(group);
        }
        Ok(world)
    }

    /// Returns a deterministic pseudorandom number below `bound`.
    fn draw(&mut self, bound: u64) -> u64 {
        self.rng_state = self.rng_state.wrapping_mul(6_364_136_223_846_793_005).wrapping_add(1_442_695_040_888_963_407);
        (self.rng_state >> 33) % bound
    }

    /// Returns a random namespace size: 90% are up to 100 MiB, 9% up to 1 GiB, and 1% up to 10 GiB.
    fn draw_bytes(&mut self) -> u64 {
        let mebibytes_max = match self.draw(100) {
            0 => 10 << 10,
            1..10 => 1 << 10,
            _ => 100,
        };
        self.draw(mebibytes_max) << 20
    }

    fn join(&mut self, nodes: u64) {
        for id in (self.nodes.len() as u64..).take(nodes as usize) {
            self.nodes.push(Node { id, zone: format!("zone-{}", id % ZONES), state: NodeState::Up });
        }
    }

    /// Simulates draining or losing several nodes, and returns the number of replicas on them. The nodes are all in the
    /// same zone, so no Raft group loses its majority.
    fn leave(&mut self, zone: u64, state: NodeState) -> u64 {
        let held = self.sums(|_, _| 1);
        let ids = (0..CHANGED).map(|nth| (nth * ZONES + zone) as usize);
        ids.clone().for_each(|id| self.nodes[id].state = state);
        (0..self.groups.len()).for_each(|group| self.elect(group));
        ids.map(|id| held[id]).sum()
    }

    fn elect(&mut self, group: usize) {
        let GroupPlacement { nodes, leader, .. } = &self.groups[group];
        let can_lead = |id: &u64| nodes.contains(id) && self.nodes[*id as usize].state != NodeState::Gone;
        if !leader.as_ref().is_some_and(can_lead) {
            let voters: Vec<u64> = nodes.iter().copied().filter(can_lead).collect();
            self.groups[group].leader = Some(voters[self.draw(voters.len() as u64) as usize]);
        }
    }

    /// Applies the planner's decisions until there are none left, then prints a table row.
    fn settle(&mut self, event: &str, moves_min: u64) {
        let began = Instant::now();
        let mut moves = 0;
        let mut moved_bytes = 0;
        while let Some(next) = next_move(&self.nodes, &self.groups) {
            let group = next.group_id as usize;
            self.groups[group].nodes = next.nodes;
            self.elect(group);
            moves += 1;
            moved_bytes += self.groups[group].bytes;
        }
        let planning = began.elapsed() / (moves + 1);
        let mut handovers = 0;
        let mut rounds = 0;
        loop {
            let round = next_handovers(&self.nodes, &self.groups);
            if round.is_empty() {
                break;
            }
            handovers += round.len();
            rounds += 1;
            for (_, handover) in round {
                self.groups[handover.group_id as usize].leader = Some(handover.to);
            }
        }
        let gibibytes = moved_bytes >> 30;
        let quality = self.quality();
        println!(
            "| {event} | {moves} | {moves_min} | {gibibytes} | {planning:.1?} | {handovers} in {rounds} | {quality} |"
        );
    }

    /// Applies the callback to every replica and sums the results by node.
    fn sums(&self, of: impl Fn(&GroupPlacement, u64) -> u64) -> Vec<u64> {
        let mut sums = vec![0; self.nodes.len()];
        for group in &self.groups {
            group.nodes.iter().for_each(|&id| sums[id as usize] += of(group, id));
        }
        sums
    }

    /// Returns the minimum, mean and maximum of the per-node `values`, considering only nodes that are up.
    fn range(&self, values: &[u64]) -> (u64, f64, u64) {
        let up = || self.nodes.iter().filter(|node| node.state == NodeState::Up).map(|node| values[node.id as usize]);
        (up().min().unwrap_or(0), up().sum::<u64>() as f64 / up().count() as f64, up().max().unwrap_or(0))
    }

    fn quality(&self) -> String {
        let (fewest, _, most) = self.range(&self.sums(|_, _| 1));
        let (fewest_led, _, most_led) = self.range(&self.sums(|group, id| u64::from(group.leader == Some(id))));
        let (_, mean_bytes, most_bytes) = self.range(&self.sums(|group, _| group.bytes));
        let is_misplaced = |group: &&GroupPlacement| {
            let up = group.nodes.iter().map(|&id| &self.nodes[id as usize]).filter(|node| node.state == NodeState::Up);
            up.map(|node| &node.zone).collect::<BTreeSet<_>>().len() < REPLICAS
        };
        let misplaced = self.groups.iter().filter(is_misplaced).count();
        let fullest = most_bytes as f64 / mean_bytes;
        format!("{fewest} to {most} | {fewest_led} to {most_led} | {fullest:.2} | {misplaced}")
    }

    /// Returns, for each node, the number of other nodes with which it shares a group.
    fn peers(&self) -> Vec<u64> {
        let mut peers = vec![BTreeSet::<u64>::new(); self.nodes.len()];
        for group in &self.groups {
            for &id in &group.nodes {
                peers[id as usize].extend(group.nodes.iter().filter(|&&other| other != id));
            }
        }
        peers.iter().map(|peers| peers.len() as u64).collect()
    }
}

/// Returns the median duration of repeated calls.
fn time<T>(call: impl Fn() -> T) -> Duration {
    let mut times = [(); 21].map(|()| {
        let began = Instant::now();
        std::hint::black_box(call());
        began.elapsed()
    });
    times.sort();
    times[times.len() / 2]
}

fn main() -> Result<(), Box<dyn Error>> {
    let argument = |nth, default| std::env::args().nth(nth).map_or(Ok(default), |text| text.parse::<u64>());
    let nodes = argument(1, 1000)?;
    let namespaces = argument(2, 100_000)?;
    if nodes < CHANGED * ZONES {
        return Err(format!("there must be at least {} nodes", CHANGED * ZONES).into());
    }
    println!("{nodes} nodes in {ZONES} zones, {namespaces} namespaces of {REPLICAS} replicas\n");
    println!(
        "| | moves | minimum | GiB moved | planning per move | transfers in rounds | replicas per node | leaders \
         | max / mean bytes | not in {REPLICAS} zones |\n|---|---|---|---|---|---|---|---|---|---|"
    );
    let mut world = World::new(nodes, namespaces)?;
    println!("| as created | | | | | | {} |", world.quality());
    world.settle("balanced", 0);
    world.join(CHANGED);
    world.settle(&format!("{CHANGED} nodes join"), CHANGED * (namespaces * REPLICAS as u64 / (nodes + CHANGED)));
    let held = world.leave(1, NodeState::Draining);
    world.settle(&format!("{CHANGED} are drained"), held);
    let held = world.leave(2, NodeState::Gone);
    world.settle(&format!("{CHANGED} die"), held);

    let (fewest, mean, most) = world.range(&world.peers());
    println!("\nA node shares groups with {fewest} to {most} others, {mean:.0} on average.");
    let World { nodes, groups, .. } = &world;
    println!("Time per call on a balanced cluster:");
    println!("  place          {:.2?}", time(|| place(nodes, groups, REPLICAS, &[])));
    println!("  next_move      {:.2?}", time(|| next_move(nodes, groups)));
    println!("  next_handover  {:.2?}", time(|| next_handover(0, nodes, groups)));
    Ok(())
}
