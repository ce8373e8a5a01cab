//! Tuning of glibc's allocator, which RocksDB uses.
//!
//! glibc reads its settings only at startup, so these functions re-execute the program. They return only if they do not
//! do so: when no tuning is needed, when the environment already has one of the settings, when they have been
//! tried before, or when `exec` fails.

use std::env;
use std::os::unix::process::CommandExt as _;
use std::process::Command;

use dwell_server::Config;

const ARENAS: [(&str, &str); 1] = [("MALLOC_ARENA_MAX", "1")];
const THRESHOLDS: [(&str, &str); 2] = [("MALLOC_MMAP_THRESHOLD_", "2097152"), ("MALLOC_TRIM_THRESHOLD_", "4194304")];
/// Nodes with at least this much memory keep glibc's default thresholds, which cause fewer page faults than fixed ones.
const AMPLE_BYTES: usize = 2 << 30;

/// Makes all threads allocate from one arena. Call this before reading the configuration, which may come from a pipe.
///
/// By default, threads have separate arenas, and memory that is freed in one cannot be reused in another. Any thread
/// can fill the block cache, so each arena could grow to the size of that cache.
pub fn share_one_arena() {
    restart_with(&ARENAS);
}

/// Sets fixed thresholds if the node's memory limit is small, so that large blocks are returned to the operating system
/// when they are freed.
///
/// By default, glibc raises its mmap and trim thresholds based on the largest block freed so far. It then retains the
/// memory of large messages, which the node's memory budget does not account for.
pub fn fit_to_memory_limit(config: &Config) {
    if dwell_server::MemoryBudget::new(config).limit_bytes < AMPLE_BYTES {
        restart_with(&THRESHOLDS);
    }
}

fn restart_with(settings: &[(&str, &str)]) {
    if !cfg!(target_env = "gnu") || settings.iter().any(|(name, _)| env::var_os(name).is_some()) {
        return;
    }

    let names = settings.iter().map(|(name, _)| *name).collect::<Vec<_>>().join(", ");

    // Since version 2.39, glibc removes the settings from the environment of a program that has file capabilities or a
    // set-ID bit. Without a record of the attempt, such a program would restart forever.
    let markers: Vec<_> = settings.iter().map(|(name, value)| (format!("_DWELL_{name}"), value)).collect();
    if markers.iter().any(|(marker, _)| env::var_os(marker).is_some()) {
        tracing::warn!(names, "glibc has discarded allocator settings; the node may use more memory than budgeted");
        return;
    }

    let mut arguments = env::args_os();
    let name = arguments.next().unwrap_or_default();
    let error = match env::current_exe() {
        Ok(program) => {
            Command::new(program).arg0(name).args(arguments).envs(settings.iter().copied()).envs(markers).exec()
        }
        Err(error) => error,
    };
    tracing::warn!(%error, names, "failed to tune the allocator; the node may use more memory than budgeted");
}
