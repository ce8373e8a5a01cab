//! Raft for Dwell, built on openraft. Start at [`group::Group`], which composes the components of one replica.
//!
//! Each module uses only those listed before it.
//!
//! | module | role |
//! |---|---|
//! | [`types`] | IDs, and the types that openraft is instantiated with |
//! | [`runtime`] | task ownership and blocking work |
//! | [`clock`] | cluster time, derived from a majority of the nodes' clocks |
//! | [`identity`] | the cluster ID, and admission of peers |
//! | `prefetch` | loading the rows of lookups before the state machine needs them |
//! | [`raft`] | openraft's storage adapters, and views of a running Raft: status, reads, leadership |
//! | [`peer`] | the peer protocol: replication, snapshot transfer, failover, announcements, reports |
//! | [`proposer`] | group commit and fair queuing of commands |
//! | [`replica`] | storage lifecycle, recovery, snapshots, hibernation |
//! | [`leader`] | membership changes, leadership transfer, the timer service, tzdb updates |
//! | [`cluster`] | bootstrap, member monitoring, catalog synchronization |
//! | [`group`] | startup and shutdown of a replica |
//! | [`maintenance`] | backups, digests, disk reclamation, scrubbing, salvage |

pub mod types;
pub mod runtime;
pub mod clock;
pub mod identity;
mod prefetch;
pub mod raft;
pub mod peer;
pub mod proposer;
pub mod replica;
pub mod leader;
pub mod cluster;
pub mod group;
pub mod maintenance;
