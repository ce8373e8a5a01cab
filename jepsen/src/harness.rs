//! The test harness: runs a cluster of server processes, each with its own network, disk and clock, and injects faults.

pub use self::node_id::NodeId;

mod fault;
mod node_id;
mod amqp;
mod cluster;
mod disk;
mod error;
mod events;
mod namespace;
mod nemesis;
mod network;
mod node;
mod plan;
mod probe;
mod progress;
mod sandbox;
mod service;
mod testbed;
mod usage;

pub use self::amqp::ClusterGateways;
pub use self::cluster::{Cluster, ClusterOptions, NodeView, Recovery};
pub use self::disk::watermark_bytes;
pub use self::error::HarnessError;
pub use self::events::{Event, EventKind, Events};
pub use self::fault::Fault;
pub use self::nemesis::{Choice, ClusterView, Evidence, Injected, Nemesis};
pub use self::network::{CLIENTS, LinkRule, LinkTraffic, Network};
pub use self::plan::{Episode, Outcome, Pace, Plan, Selection};
pub use self::sandbox::{Capabilities, Sandbox};
pub use self::testbed::LOG_ENTRIES_KEPT;
pub use self::usage::Usage;
