//! The health of the cluster, which the CLI, the console and the metrics all show.
//!
//! [`HealthMonitor`] collects what this node knows about itself and its peers, and [`assess`] turns that into a verdict.

mod monitor;
mod verdict;

pub use self::monitor::{HealthMonitor, Subject};
pub use self::verdict::{Viewer, assess};
