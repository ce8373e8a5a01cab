//! The state store, which keeps the state machine data of a Raft group in RocksDB.
//!
//! The Raft log serves as the write-ahead log, so RocksDB's own WAL is disabled. Each commit contains all rows changed
//! by a series of log entries. It also contains the *applied record*, which holds the position of the last of those
//! entries.
//!
//! Commits are buffered in memory and then written to RocksDB in one batch. RocksDB flushes all column families
//! atomically, so a crash rolls the store back to an earlier commit. That commit's applied record determines where log
//! replay starts.

mod batch_read;
mod cache_probe;
mod chunk;
mod column_family;
mod committed;
mod compaction_debt;
mod compaction_mode;
mod compaction_plan;
mod database;
mod dead_files;
mod digest;
mod drain;
mod erasure;
mod error;
mod file_sizes;
mod merge;
mod metrics;
mod options;
mod overlay;
mod pointer;
mod reader;
mod scan;
mod scrub;
mod snapshot_builder;
mod sparse_ranges;
mod store;
mod writer;

pub use cache_probe::{CacheLoader, CacheMiss, CacheProbe, count_file_reads};
pub use chunk::{
    CHUNK_BYTES_MAX, ChunkError, import_chunk, import_convertible_chunk, is_convertible_chunk, verify_chunk,
};
pub use compaction_debt::CompactionDebt;
pub use compaction_plan::CompactionPlan;
pub use digest::Digester;
pub use erasure::{ErasureStep, FileErasure, FileErasureError};
pub use error::StateError;
pub use options::{StateMemory, StateOptions, StateResources};
pub use reader::{ExportStart, StateReader};
pub use scrub::{FileScrub, ScrubFailure};
pub use snapshot_builder::SnapshotBuilder;
pub(crate) use store::SNAPSHOTS;
pub use store::StateStore;
