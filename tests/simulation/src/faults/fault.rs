//! Fault types and their timing.

use std::fmt;
use std::time::Duration;

use rand::rngs::StdRng;
use rand::seq::SliceRandom as _;

/// A fault that is injected into the cluster and later healed.
#[derive(Debug, Clone, PartialEq)]
pub enum Fault {
    /// The given nodes crash and lose unsynced writes. They restart when the fault ends.
    Crash(Vec<u64>),
    /// All nodes crash, and then the given nodes restart with empty disks. They must not bootstrap a new cluster,
    /// because any writes that it confirmed would be lost when the fault ends and the original disks are restored.
    EmptyDisks(Vec<u64>),
    /// All traffic between the two sets of nodes is dropped.
    Partition(Vec<u64>, Vec<u64>),
    /// All traffic between the two sets of nodes is delayed until the fault ends, as with TCP retransmission.
    Stall(Vec<u64>, Vec<u64>),
    /// Traffic from the first set of nodes to the second is dropped. The opposite direction is unaffected.
    OneWay(Vec<u64>, Vec<u64>),
    /// All traffic to and from a node is delayed until the fault ends, as if its process were paused.
    Pause(u64),
    /// Network links fail briefly at random, with the given probability. Any stream that loses data as a result stalls
    /// permanently.
    Loss(f64),
    /// Network latency varies up to the given maximum, which reorders messages across streams.
    Latency(Duration),
    /// Each sync on a node's disk takes up to the given duration.
    SlowDisk(u64, Duration),
    /// All writes to a node's disk fail, as if it were broken or full. The process exits and restarts repeatedly.
    BrokenDisk(u64),
    /// A node's wall clock jumps. From then on, both the wall clock and the monotonic clock drift.
    Clock {
        /// The ID of the affected node.
        node: u64,
        /// The offset from true time. A negative value sets the clock back.
        jump_ms: i64,
        /// The drift rate, in milliseconds gained per second.
        drift_ms: i64,
    },
}

/// A fault with its start and end times.
#[derive(Debug, Clone, PartialEq)]
pub struct Planned {
    /// The time at which the fault is injected.
    pub from: Duration,
    /// The time at which the fault is healed.
    pub to: Duration,
    /// The fault to inject.
    pub fault: Fault,
}

impl fmt::Display for Planned {
    fn fmt(&self, formatter: &mut fmt::Formatter<'_>) -> fmt::Result {
        let Planned { from, to, fault } = self;
        write!(formatter, "{:.3} s to {:.3} s: {fault:?}", from.as_secs_f64(), to.as_secs_f64())
    }
}

impl Fault {
    /// Returns whether the fault prevents nodes from sampling each other's clocks.
    pub(super) fn takes_away(&self) -> bool {
        match self {
            Fault::Crash(_)
            | Fault::EmptyDisks(_)
            | Fault::Partition(..)
            | Fault::Stall(..)
            | Fault::OneWay(..)
            | Fault::Pause(_)
            | Fault::BrokenDisk(_) => true,
            // Simulated TCP does not retransmit, so packet loss isolates a node until its keepalives time out.
            Fault::Loss(_) => true,
            Fault::Latency(_) | Fault::SlowDisk(..) | Fault::Clock { .. } => false,
        }
    }

    /// Returns the name of this kind of fault.
    pub fn name(&self) -> &'static str {
        match self {
            Fault::Crash(_) => "crash",
            Fault::EmptyDisks(_) => "empty-disks",
            Fault::Partition(..) => "partition",
            Fault::Stall(..) => "stall",
            Fault::OneWay(..) => "one-way",
            Fault::Pause(_) => "pause",
            Fault::Loss(_) => "loss",
            Fault::Latency(_) => "latency",
            Fault::SlowDisk(..) => "slow-disk",
            Fault::BrokenDisk(_) => "broken-disk",
            Fault::Clock { .. } => "clock",
        }
    }
}

pub(super) fn shuffled(random: &mut StdRng, nodes: u64) -> Vec<u64> {
    let mut all: Vec<u64> = (1..=nodes).collect();
    all.shuffle(random);
    all
}
