//! Administrative procedures that take many requests, and the [`Report`] through which they inform the user.
//!
//! The command line, the Kubernetes support and the importer share this crate.

mod report;
mod move_timeout;
pub mod drain;
pub mod backup;

pub use move_timeout::MoveTimeout;
pub use report::{Report, plural};
