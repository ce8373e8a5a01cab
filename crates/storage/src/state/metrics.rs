//! Memory usage metrics for the state databases.

use dwell_metrics::RegistryExt;
use prometheus::Registry;

use super::options::StateResources;
use crate::corruption::CorruptionSignal;

impl StateResources {
    /// Registers `dwell_state_block_cache_bytes` and `dwell_state_memtable_bytes`, which are sampled on every scrape.
    pub fn register_metrics(&self, registry: &Registry) -> Result<(), prometheus::Error> {
        // Use a dummy corruption signal. The metrics registry may outlive the replica, and a clone of the real signal
        // would delay the replica's removal.
        let [cache, memtables] = [(); 2].map(|()| self.reporting_to(CorruptionSignal::default()));
        registry.gauge_fn(
            "dwell_state_block_cache_bytes",
            "Bytes in the RocksDB block cache shared by all namespaces on this node, including the memory reserved \
             for memtables. Limited by the `state_memory_bytes` setting.",
            move || cache.memory().block_cache_bytes as f64,
        )?;
        registry.gauge_fn(
            "dwell_state_memtable_bytes",
            "Bytes in the RocksDB memtables of all namespaces on this node. Included in \
             `dwell_state_block_cache_bytes`, and counted toward the `state_memory_bytes` limit.",
            move || memtables.memory().memtable_bytes as f64,
        )
    }
}
