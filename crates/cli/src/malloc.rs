//! Tuning of glibc's allocator, which RocksDB uses.
//!
//! By default glibc raises its thresholds to the largest block freed so far, so every thread that has read a large message keeps
//! that much memory. The memory budget cannot account for it. With fixed thresholds, large blocks return to the system when freed.

use std::env;
use std::os::unix::process::CommandExt as _;
use std::process::Command;

use dwell_server::Config;

const THRESHOLDS: [(&str, &str); 2] = [("MALLOC_MMAP_THRESHOLD_", "2097152"), ("MALLOC_TRIM_THRESHOLD_", "4194304")];
/// A node with this memory limit can afford the defaults, which cause fewer page faults.
const AMPLE_BYTES: usize = 2 << 30;

/// Executes this program again with fixed thresholds if the memory limit is small, because glibc reads them only at start.
/// Returns if that is unnecessary or fails, or if a threshold is already set.
pub fn fit_to_memory_limit(config: &Config) {
    let is_set = THRESHOLDS.iter().any(|(name, _)| env::var_os(name).is_some());
    if !cfg!(target_env = "gnu") || is_set || config.memory_budget().limit_bytes >= AMPLE_BYTES {
        return;
    }
    let error = match env::current_exe() {
        Ok(program) => Command::new(program).args(env::args_os().skip(1)).envs(THRESHOLDS).exec(),
        Err(error) => error,
    };
    tracing::warn!(%error, "failed to set the allocator's thresholds: large messages may use more memory than budgeted");
}
