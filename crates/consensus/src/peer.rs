//! The peer protocol: Raft over gRPC.
//!
//! - [`PeerLinks`] holds the connections, one set per peer address, shared by all groups.
//! - [`PeerNetwork`] is the sending side for one group.
//! - [`PeerGroups`] is the receiving side; [`serve`] runs it on a listener.
//!
//! The receiving side also watches for broken streams, which can indicate that the leader's process has died. If it
//! has, the receiver starts an election without waiting for the election timeout.

pub mod announcements;
pub mod announcer;
pub mod apply_lag;
mod backoff;
mod client;
mod commit_watch;
pub(crate) mod convert;
pub mod disk_gate;
mod divergence;
mod failover;
mod groups;
mod leader_progress;
mod links;
mod liveness_probe;
mod log_position;
mod log_reads;
pub mod member_health;
mod metrics;
mod network;
mod replication;
pub(crate) mod report_poller;
pub mod reports;
mod rollback;
mod server;
mod service;
mod snapshot_transfer;
pub mod voter_room;

pub use divergence::Divergence;
pub use groups::{CatalogService, PeerGroups};
pub use links::{LinkError, MESSAGE_BYTES_MAX, PeerLink, PeerLinks};
pub(crate) use log_position::{LogPosition, fetch_log_position};
pub(crate) use log_reads::fetch_entries;
pub use metrics::PeerMetrics;
pub use network::PeerNetwork;
pub use server::{CANCELLED_CALLS_MAX, serve};
