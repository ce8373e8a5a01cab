//! Frees the space of deleted rows, and keeps the compactions of a node's databases within the free disk space.
//!
//! A compaction writes its whole output before it frees its input, and a snapshot can retain that input for longer.
//! RocksDB does not check for space first. A column family may therefore compact only while its largest possible
//! compaction fits. While it is paused, it frees space only by dropping the files that hold nothing but deleted rows.

use std::sync::Arc;

use super::column_family::Family;
use super::compaction_mode::CompactionMode;
use super::database::Database;
use super::error::StateError;
use super::options::{StateOptions, StateResources};
use super::reader::StateReader;

/// The disk space that the compactions of a node's databases can need, as measured at one moment.
pub struct CompactionPlan {
    options: StateOptions,
    /// The column families of all databases, in ascending order of their demand.
    demands: Vec<Demand>,
}

struct Demand {
    database: Arc<Database>,
    family: Family,
    table_bytes: u64,
    blob_bytes: u64,
}

impl CompactionPlan {
    /// Measures the databases of `readers`. This is cheap for those that have not changed, but may block.
    pub fn measure(resources: &StateResources, readers: &[StateReader]) -> Result<CompactionPlan, StateError> {
        let options = resources.options().clone();
        let mut demands = Vec::new();
        for reader in readers.iter().filter(|reader| reader.compacts) {
            let database = reader.committed.read().database().clone();
            for family in Family::ALL {
                let sizes = database.file_sizes(family)?;
                let table_bytes = sizes.table_output_bytes(&options);
                let blob_bytes = sizes.blob_output_bytes(&options);
                demands.push(Demand { database: database.clone(), family, table_bytes, blob_bytes });
            }
        }
        demands.sort_by_key(|demand| demand.table_bytes + demand.blob_bytes);
        Ok(CompactionPlan { options, demands })
    }

    /// Returns the free space with which no compaction has to be paused.
    pub fn reserve_bytes(&self) -> u64 {
        let largest = self.demands.iter().rev().take(self.options.compactions_max());
        largest.map(|demand| demand.table_bytes + demand.blob_bytes).sum()
    }

    /// Lets the column families compact that fit in `room_bytes`, and pauses the others. With `is_reclaiming`,
    /// compaction also frees the space of deleted rows that are too few to pay for it otherwise.
    ///
    /// Returns whether any column family is in a mode that it should leave as soon as its files change. Blocks.
    ///
    /// # Errors
    /// Fails if a mode cannot be set. The other column families are still updated.
    pub fn apply(self, room_bytes: u64, is_reclaiming: bool) -> Result<bool, StateError> {
        let mut granted = Vec::new();
        let mut is_busy = false;
        let mut outcome = Ok(());
        for demand in &self.demands {
            let concurrent: u64 = granted.iter().rev().take(self.options.compactions_max() - 1).sum();
            let wanted = demand.database.wanted_mode(demand.family, is_reclaiming, &self.options);
            let (mode, bytes) = demand.fit(wanted, room_bytes.saturating_sub(concurrent));
            granted.insert(granted.partition_point(|other| *other <= bytes), bytes);
            is_busy |= mode != CompactionMode::default();
            outcome = outcome.and(demand.database.set_compaction_mode(demand.family, mode));
            outcome = outcome.and_then(|()| demand.database.drop_dead_files(demand.family));
        }
        outcome?;
        Ok(is_busy)
    }
}

impl Demand {
    /// Returns as much of `wanted` as fits in `room_bytes`, and the space that it can use.
    fn fit(&self, wanted: CompactionMode, room_bytes: u64) -> (CompactionMode, u64) {
        let mut table_bytes = self.table_bytes;
        if table_bytes > room_bytes {
            // Deleted rows are not rewritten. Otherwise, deleting data could not free a disk that is already too full.
            table_bytes = table_bytes.min(self.database.live_table_bytes(self.family));
        }
        if table_bytes > room_bytes {
            (CompactionMode { is_paused: true, ..CompactionMode::default() }, 0)
        } else if wanted.collected_blob_files > 0 && table_bytes + self.blob_bytes <= room_bytes {
            (wanted, table_bytes + self.blob_bytes)
        } else {
            (CompactionMode { collected_blob_files: 0, ..wanted }, table_bytes)
        }
    }
}
