//! Runs a cluster of real server processes on one machine, for `dwell dev` and for tests.
//!
//! The modules are declared in layer order: configuration and probes, then [`LocalNode`], then [`LocalCluster`].
//!
//! [`FakeClock`] and [`LoopDisk`] are here because the fault-injection harness needs them too. It cannot use
//! `dwell-test-support`, whose global allocator would conflict with that of the simulation, which links the harness.
//!
//! ```no_run
//! # async fn example() -> Result<(), dwell_local_cluster::LocalClusterError> {
//! use std::time::Duration;
//! use dwell_local_cluster::{LocalCluster, LocalClusterOptions};
//!
//! let cluster = LocalCluster::start(LocalClusterOptions::new("target/release/dwell", 3, "/tmp/cluster")).await?;
//! let leader = cluster.leader(Duration::from_secs(10)).await?;
//! cluster.node(leader)?.kill().await?;
//! # Ok(())
//! # }
//! ```
//!
//! Each process runs the production binary with its own data directory, ports and log file. Dropping the
//! [`LocalCluster`] kills the processes. However, they keep running if the parent process is terminated by a signal
//! that it cannot catch, such as `SIGKILL`.

mod error;
mod ports;
mod options;
mod manifest;
mod log_tail;
mod probe;
mod command;
mod fake_clock;
mod loop_disk;
mod node;
mod cluster;

pub use cluster::LocalCluster;
pub use command::{isolated_command, run};
pub use error::LocalClusterError;
pub use fake_clock::FakeClock;
pub use loop_disk::LoopDisk;
pub use node::LocalNode;
pub use options::{FirstPort, LocalClusterOptions};
pub use ports::{NodePorts, free_ports};
pub use probe::http_get;
