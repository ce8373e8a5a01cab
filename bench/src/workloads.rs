//! The benchmark workloads. They are organized into groups `a` to `g`, which `bench/README.md` describes.

pub mod delay_suite;
mod contestant;
mod defaults;
mod units;
mod backlog;
pub mod delays;
pub mod failover;
mod idle;
mod jobs;
mod measure;
pub mod page_cache;
mod throughput;

use clap::ValueEnum;

pub use self::contestant::Contestant;
pub use self::defaults::{BODIES, BODY, CREDIT, TIMEOUT_SECONDS, WINDOW};
pub use self::measure::{MIB, latency};
pub use self::units::{parse_count, short};
use crate::assignment::Kind;
use crate::results::Outcome;
use crate::systems::NODES;

pub use self::backlog::Backlog;
pub use self::delays::{Calls, Lateness, Operations, Scheduling};
pub use self::failover::{Failover, Fault};
pub use self::idle::Idle;
pub use self::jobs::Jobs;
pub use self::throughput::Throughput;

/// A group of workloads.
#[derive(Debug, Clone, Copy, PartialEq, Eq, ValueEnum)]
pub enum Group {
    /// Maximum throughput: publish, confirm, consume and acknowledge.
    A,
    /// Latency at a moderate, fixed rate.
    B,
    /// Backlog: fill a queue, then drain it.
    C,
    /// Delayed messages.
    D,
    /// Leader failover.
    E,
    /// Idle AMQP connections.
    F,
    /// Jobs: replace by ID and message history.
    G,
}

/// A benchmark that runs in isolation on a new cluster.
#[derive(Debug, Clone)]
pub enum Workload {
    /// Measures throughput (group `a`) or latency (group `b`).
    Throughput(Throughput),
    /// Fills and drains a backlog (group `c`).
    Backlog(Backlog),
    /// Measures how late delayed messages are delivered (group `d`).
    Lateness(Lateness),
    /// Measures stalls while messages are scheduled at full speed (group `d`).
    Scheduling(Scheduling),
    /// Measures operations on scheduled messages (group `d`).
    Operations(Operations),
    /// Measures leader failover (group `e`).
    Failover(Failover),
    /// Measures the cost of idle connections (group `f`).
    Idle(Idle),
    /// Measures the cost of replace by ID or message history (group `g`).
    Jobs(Jobs),
}

impl Workload {
    /// Returns the name that identifies the workload in the results.
    pub fn name(&self) -> String {
        match self {
            Workload::Throughput(workload) => workload.name(),
            Workload::Backlog(workload) => workload.name(),
            Workload::Lateness(workload) => workload.name(),
            Workload::Scheduling(workload) => workload.name(),
            Workload::Operations(workload) => workload.name(),
            Workload::Failover(workload) => workload.name(),
            Workload::Idle(workload) => workload.name(),
            Workload::Jobs(workload) => workload.name(),
        }
    }

    /// Returns whether the workload can run on the given system.
    pub fn supports(&self, contestant: &Contestant) -> bool {
        let kind = contestant.kind;
        match self {
            Workload::Throughput(_) => true,
            _ if kind.is_amqp1() => false,
            Workload::Failover(_) => contestant.nodes == NODES,
            Workload::Backlog(workload) => workload.supports(kind),
            Workload::Lateness(workload) => workload.supports(kind) && contestant.has_delays(),
            Workload::Operations(workload) => workload.supports(kind),
            Workload::Idle(_) => Idle::supports(kind),
            Workload::Scheduling(_) | Workload::Jobs(_) => kind == Kind::Dwell,
        }
    }

    /// Runs the workload in `directory`, which must be empty and is deleted afterward.
    pub async fn measure(&self, contestant: &Contestant, directory: &std::path::Path) -> anyhow::Result<Outcome> {
        match self {
            Workload::Throughput(workload) => workload.measure(contestant, directory).await,
            Workload::Backlog(workload) => workload.measure(contestant, directory).await,
            Workload::Lateness(workload) => workload.measure(contestant, directory).await,
            Workload::Scheduling(workload) => workload.measure(contestant, directory).await,
            Workload::Operations(workload) => workload.measure(contestant, directory).await,
            Workload::Failover(workload) => workload.measure(contestant, directory).await,
            Workload::Idle(workload) => workload.measure(contestant, directory).await,
            Workload::Jobs(workload) => workload.measure(contestant, directory).await,
        }
    }
}
