//! Cluster bootstrap and membership for a node in a Kubernetes StatefulSet.
//!
//! A pod's name and addresses are stable, but it can lose its data, including its Raft vote. The node ID is therefore
//! stored with the data ([`dwell_storage::data_directory::enrolment`]). A pod that starts with data keeps its ID, even
//! if it was removed from the cluster in the meantime. A pod that starts without data gets a new ID, and the member
//! that previously had its addresses is removed.
//!
//! A cluster is bootstrapped once, by pods that confirm to each other that they have no data ([`bootstrap`]).

mod topology;
mod bootstrap;
mod status_server;
mod restore;
mod node_id;
mod token;
mod api;
mod addresses;
mod quorum;
mod membership;
mod termination;

pub use addresses::discover_addresses;
pub use api::StatefulSetApi;
pub use membership::{Removed, ensure_member, prune};
pub use node_id::{bootstrap_node, enrol};
pub use restore::{Restore, select_backup};
pub use termination::Termination;
pub use topology::{HostTemplate, Ports, Topology};
