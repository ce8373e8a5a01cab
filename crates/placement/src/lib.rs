//! Decides which nodes hold a namespace's Raft group, which one leads it, and what to move next.
//!
//! All of it is pure and keeps nothing between calls. The answer follows from the nodes and groups that are given, in whatever
//! order. So a new leader of the cluster goes on where the old one stopped, and nodes that know the same agree without a word.
//!
//! - [`place`] finds the nodes for a new group; [`check_room`] says whether there are enough.
//! - [`next_move`] changes one node of one group. Asked again and again, it comes to an end.
//! - [`next_handover`] tells a node which of the groups that it leads another should lead.
//!
//! Replicas are spread over zones first, then by their count, then by their bytes.

mod balance;
mod change;
mod cluster;
mod error;
mod layout;
mod leaders;
mod model;
mod moves;
mod placer;
mod repair;
mod targets;

pub use change::Reason;
pub use error::PlacementError;
pub use leaders::{Handover, next_handover, next_handovers};
pub use model::{Node, NodeState, Placed};
pub use moves::{Move, next_move};
pub use placer::{Placer, check_room, place};
