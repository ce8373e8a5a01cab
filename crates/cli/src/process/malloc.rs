//! Tuning of glibc's allocator, which RocksDB uses.
//!
//! By default, glibc raises its mmap and trim thresholds based on the largest block freed so far. As a result, every
//! thread that has read a large message retains memory that the node's memory budget does not account for. With fixed
//! thresholds, large blocks are returned to the operating system when freed.

use std::env;
use std::os::unix::process::CommandExt as _;
use std::process::Command;

use dwell_server::Config;

const THRESHOLDS: [(&str, &str); 2] = [("MALLOC_MMAP_THRESHOLD_", "2097152"), ("MALLOC_TRIM_THRESHOLD_", "4194304")];
/// Nodes with at least this much memory keep glibc's default malloc settings, which cause fewer page faults than fixed
/// thresholds.
const AMPLE_BYTES: usize = 2 << 30;

/// Sets fixed malloc thresholds if the node's memory limit is small. glibc reads the thresholds only at startup, so
/// this function re-executes the program.
///
/// The function returns only if it does not re-execute: when no tuning is needed, when the environment already sets a
/// threshold, or when `exec` fails.
pub fn fit_to_memory_limit(config: &Config) {
    let is_set = THRESHOLDS.iter().any(|(name, _)| env::var_os(name).is_some());
    if !cfg!(target_env = "gnu") || is_set || dwell_server::MemoryBudget::new(config).limit_bytes >= AMPLE_BYTES {
        return;
    }
    let error = match env::current_exe() {
        Ok(program) => Command::new(program).args(env::args_os().skip(1)).envs(THRESHOLDS).exec(),
        Err(error) => error,
    };
    tracing::warn!(%error, "failed to set allocator thresholds; large messages may use more memory than budgeted");
}
