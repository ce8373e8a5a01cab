//! Serves the partitions of a namespace as one namespace.
//!
//! A partition is a Raft group with all of the namespace's queues, and a part of its messages. A message never leaves
//! its partition. The node that receives a call is its [`Coordinator`]. It stores nothing, and reaches each partition as
//! a [`Broker`](dwell_proto::api::Broker) that authorizes and validates the call like any other.
//!
//! Each public method of [`Coordinator`] is the *partition rule* of some operations, and the server's table of
//! operations names one for each. See `docs/internals/partitions.md`.

mod error;
mod key;
mod sum;
mod split;
mod link;
mod coordinator;

pub use self::coordinator::{Coordinator, PublishCheck};
pub use self::key::{partition_of_key, partition_of_message, pinned_producer_id};
pub use self::link::{Link, Memory};
