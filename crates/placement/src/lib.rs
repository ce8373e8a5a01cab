//! Decides which nodes host each namespace's Raft group, which node leads the group, and which replica to move next.
//!
//! All functions are pure: the result depends only on the given nodes and groups, and not on their order. A new cluster
//! leader can therefore resume where the old one stopped, and nodes with the same input agree without coordination.
//!
//! - [`place`] chooses the nodes for a new group, and [`check_capacity`] checks that there are enough nodes.
//! - [`next_move`] changes one replica of one group. Applying it repeatedly always terminates.
//! - [`next_handover`] chooses a group whose leadership a node should transfer.
//!
//! The goals, in priority order, are zone diversity, equal replica counts per node, and equal data size per node.
//!
//! The modules are layered. `model`, `error` and `change` define the data types. `cluster`, `layout` and `targets`
//! build indexes over the input. `repair` and `balance` propose changes. `placer`, `moves` and `leaders` are the entry
//! points.

mod model;
mod error;
mod change;
mod cluster;
mod layout;
mod targets;
mod repair;
mod balance;
mod placer;
mod moves;
mod leaders;

pub use change::Reason;
pub use error::PlacementError;
pub use leaders::{Handover, next_handover, next_handovers};
pub use model::{GroupPlacement, Node, NodeState};
pub use moves::{Move, next_move};
pub use placer::{Placer, check_capacity, place};
