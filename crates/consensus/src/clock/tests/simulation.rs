//! A simulated cluster with faulty clocks. All times are in microseconds, and true time starts at [`BEGIN`].

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

use parking_lot::Mutex;

use crate::clock::{Clock, ClockMetrics, ClusterClock, GroupView, Round};
use crate::types::NodeId;

pub const MS: i64 = 1000;
pub const SECOND: i64 = 1_000_000;
pub const DAY: i64 = 86_400 * SECOND;
pub const BEGIN: i64 = 1_790_000_000 * SECOND;
/// The interval at which the nodes poll each other.
pub const ROUND: i64 = SECOND / 2;

/// A simulated host with a drifting oscillator, an adjustable wall clock and a stored checkpoint.
#[derive(Default)]
pub struct Clocks {
    /// The monotonic time, which starts at zero on boot.
    elapsed: i64,
    pub drift_ppm: i64,
    wall_offset: i64,
    reboots: u64,
    checkpoint: Option<Vec<u8>>,
}

#[derive(Clone, Default)]
pub struct ManualClock(pub Arc<Mutex<Clocks>>);

impl ManualClock {
    pub fn pass(&self, duration: i64) {
        let mut clocks = self.0.lock();
        let gained = duration * clocks.drift_ppm / 1_000_000;
        clocks.elapsed += duration + gained;
    }

    pub fn set_wall(&self, offset: i64) {
        self.0.lock().wall_offset += offset;
    }

    /// Reboots the host, which resets the monotonic clock but not the wall clock.
    pub fn reboot(&self) {
        let mut clocks = self.0.lock();
        clocks.wall_offset += std::mem::take(&mut clocks.elapsed);
        clocks.reboots += 1;
    }
}

impl Clock for ManualClock {
    fn wall_us(&self) -> u64 {
        let clocks = self.0.lock();
        (BEGIN + clocks.elapsed + clocks.wall_offset).max(0) as u64
    }

    fn monotonic_us(&self) -> u64 {
        self.0.lock().elapsed as u64
    }

    fn boot_id(&self) -> Option<String> {
        Some(self.0.lock().reboots.to_string())
    }
}

pub struct Cluster {
    pub sources: BTreeMap<NodeId, ManualClock>,
    pub nodes: BTreeMap<NodeId, ClusterClock>,
    pub down: BTreeSet<NodeId>,
    pub learners: BTreeSet<NodeId>,
    pub leader: NodeId,
    /// The true time elapsed since the start of the test.
    pub elapsed: i64,
    /// The one-way network latency.
    pub latency: i64,
}

fn clock_of(node_id: NodeId, source: &ManualClock) -> ClusterClock {
    let metrics = ClockMetrics::register(&prometheus::Registry::new()).unwrap();
    let saved = source.0.lock().checkpoint.clone();
    let disk = source.clone();
    ClusterClock::new(node_id, Arc::new(source.clone()), metrics).with_checkpoint(saved.as_deref(), move |checkpoint| {
        disk.0.lock().checkpoint = Some(checkpoint.to_vec());
        Ok(())
    })
}

impl Cluster {
    pub fn new(count: u64) -> Cluster {
        let sources: BTreeMap<NodeId, ManualClock> = (1..=count).map(|id| (id, ManualClock::default())).collect();
        let nodes = sources.iter().map(|(id, source)| (*id, clock_of(*id, source))).collect();
        Cluster { sources, nodes, down: BTreeSet::new(), learners: BTreeSet::new(), leader: 1, elapsed: 0, latency: MS }
    }

    pub fn started(count: u64) -> Cluster {
        let mut cluster = Cluster::new(count);
        cluster.run(2 * SECOND);
        cluster
    }

    pub fn pass(&mut self, duration: i64) {
        self.elapsed += duration;
        self.sources.values().for_each(|source| source.pass(duration));
    }

    /// Runs one round in which all running nodes poll each other.
    pub fn round(&mut self) {
        let running: Vec<NodeId> = self.nodes.keys().copied().filter(|id| !self.down.contains(id)).collect();
        for asking in &running {
            self.conclude_in(*asking, Round::InFlight);
            for asked in running.iter().filter(|asked| *asked != asking) {
                let asked_us = self.nodes[asking].monotonic_us();
                self.pass(self.latency);
                let reading = self.nodes[asked].reading();
                self.pass(self.latency);
                let answered_us = self.nodes[asking].monotonic_us();
                self.nodes[asking].record(*asked, reading, asked_us, answered_us);
                self.conclude_in(*asking, Round::InFlight);
            }
            self.conclude(*asking);
        }
    }

    pub fn conclude(&self, node: NodeId) {
        self.conclude_in(node, Round::Over);
    }

    pub fn conclude_in(&self, node: NodeId, round: Round) {
        let voters = self.nodes.keys().copied().filter(|id| !self.learners.contains(id)).collect();
        let now = GroupView { voters, leader: Some(self.leader), leads: node == self.leader };
        self.nodes[&node].conclude(&now, round);
    }

    /// Runs the cluster for `duration`, applying the leader's timestamps on every running node.
    pub fn run(&mut self, duration: i64) {
        let until = self.elapsed + duration;
        while self.elapsed < until {
            self.round();
            if self.nodes[&self.leader].is_initialized() {
                let stamp_ms = self.nodes[&self.leader].now_ms();
                self.nodes
                    .iter()
                    .filter(|(id, _)| !self.down.contains(id))
                    .for_each(|(_, node)| node.applied(stamp_ms, 0));
            }
            self.pass(ROUND);
        }
    }

    /// Runs the cluster for `duration` and samples the leader's cluster time every 50 ms. Returns the minimum and
    /// maximum error.
    pub fn errors_during(&mut self, duration: i64) -> (i64, i64) {
        let until = self.elapsed + duration;
        let mut least = i64::MAX;
        let mut greatest = i64::MIN;
        while self.elapsed < until {
            self.round();
            for _ in 0..ROUND / (50 * MS) {
                let error = self.error();
                least = least.min(error);
                greatest = greatest.max(error);
                self.pass(50 * MS);
            }
        }
        (least, greatest)
    }

    /// Returns the leader's cluster time minus the true time.
    pub fn error(&self) -> i64 {
        self.cluster_us() - (BEGIN + self.elapsed)
    }

    pub fn cluster_us(&self) -> i64 {
        self.nodes[&self.leader].status().cluster_us.expect("cluster time should be known")
    }

    pub fn restart(&mut self, node: NodeId, applied_us: i64) {
        let clock = clock_of(node, &self.sources[&node]);
        clock.applied((applied_us / MS) as u64, 0);
        self.nodes.insert(node, clock);
    }

    pub fn lead(&mut self, node: NodeId) {
        self.leader = node;
        // Update the new leader's clock state now. In a real cluster, Raft reports the leader change before the next
        // polling round.
        self.conclude(node);
    }
}
