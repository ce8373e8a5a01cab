//! Snapshots: checkpoints of a group's state that can be transferred file by file.
//!
//! A snapshot is a directory of RocksDB files, most of which are hard links to files of the source database. Dwell adds
//! its own manifest, which holds the last applied log position and the name, length and checksum of each file. Only the
//! newest snapshot is kept. An older snapshot is deleted when its last transfer ends.

mod catalog;
mod error;
mod handle;
mod manifest;
mod receiver;
pub(crate) mod space;

pub(crate) use catalog::{Catalog, Staging};
pub use error::SnapshotError;
pub(crate) use handle::is_immutable;
pub use handle::{ReadCheck, Snapshot};
pub use manifest::SnapshotFile;
#[cfg(feature = "fuzz")]
pub use manifest::read_hostile as read_hostile_manifest;
pub(crate) use manifest::{Manifest, is_file_name};
pub use receiver::SnapshotReceiver;
