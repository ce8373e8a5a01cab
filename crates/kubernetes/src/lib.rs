//! Runs Dwell in a Kubernetes StatefulSet.
//!
//! - [`Node`] runs a pod's node, and [`Termination`] is the pod's preStop hook.
//! - [`Release`] prepares a Helm release before any pod changes.
//! - [`prune`] and [`smoke_test()`] are the other jobs that run beside the cluster.
//!
//! # Node IDs
//!
//! A pod's name and addresses are stable, but it can lose its data, including its Raft vote. The node ID is therefore
//! stored with the data ([`dwell_storage::data_directory::enrolment`]). A pod that starts with data keeps its ID, even
//! if it was removed from the cluster in the meantime. A pod that starts without data gets a new ID, and the member
//! that previously had its addresses is removed.
//!
//! A cluster is bootstrapped once, by pods that confirm to each other that they have no data (see `bootstrap`), and
//! only if the release has not had a cluster before (see `cluster_record`).

mod topology;
mod bootstrap;
mod status_server;
mod restore;
mod token;
mod api;
mod cluster_record;
mod rollback;
mod node_id;
mod addresses;
mod quorum;
mod membership;
mod node;
mod termination;
mod prepare;
mod smoke_test;

pub use membership::{Removed, prune};
pub use node::Node;
pub use prepare::{Claim, InvalidQuantity, Quantity, Release, ReleaseSecrets};
pub use restore::RestoreSource;
pub use smoke_test::smoke_test;
pub use termination::Termination;
pub use topology::{HostTemplate, TopologyError};
