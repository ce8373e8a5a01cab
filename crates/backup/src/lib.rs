//! The repository of backups and archived logs, in object storage or a directory.
//!
//! A *base* is a copy of one namespace at one log position. It consists of *chunks*, which are named after their
//! contents and so stored only once. A *backup* has one base per namespace. The *archive* has, per Raft group, several
//! bases and the *segments* of the log after them. Chunks and log entries are opaque to this crate.
//!
//! ```text
//! repository                              the repository's ID, and whether it is encrypted
//! repository-owner-ID                     the only cluster that may start an archive
//! backups/manifests/ID                    a backup, written after its chunks
//! backups/{chunks,locks}/
//! archive/claim                           the cluster that writes the archive
//! archive/status/NODE                     how far each group is archived
//! archive/groups/GROUP/bases/INDEX        a base, written after its chunks
//! archive/groups/GROUP/log/FIRST_INDEX    a segment, or a reference to a detached one
//! archive/groups/GROUP/detached/          segments that were uploaded ahead of their turn
//! archive/groups/GROUP/rewinds/INDEX      an entry with which cluster time steps back
//! archive/groups/GROUP/{chunks,locks}/
//! archive/groups/GROUP/deleted            starts the retention period of a deleted namespace
//! archive/expired/GROUP                   tells a group whose retention has ended from one that is lost
//! ```
//!
//! The store must support create-only writes, and must list an object as soon as it has been written.

mod error;
mod response;

mod envelope;
mod hedge;
mod location;
mod names;
mod records;

mod objects;
mod staging;

mod lock;

mod chunks;
mod segments;

mod backups;
mod history;

mod archive;
mod group_plan;

mod plan;
mod restore_progress;
mod verify;

mod repository;

#[cfg(test)]
mod tests;

pub use archive::{Archive, Head};
pub use backups::Retention;
pub use chunks::{ChunkWriter, Pruned};
pub use envelope::Key;
pub use error::Error;
pub use group_plan::GroupPlan;
pub use history::ArchivedNamespace;
pub use location::Location;
pub use objects::Transferred;
pub use plan::{Plan, Target};
pub use records::{Backup, Base, Chunk, Claim, GroupStatus, Position, Segment};
pub use repository::Repository;
pub use restore_progress::RestoreProgress;
pub use segments::PendingSegment;
pub use verify::{ChunkOwner, Verified};
