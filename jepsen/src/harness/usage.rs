//! The resource usage of a node.

use std::collections::BTreeSet;
use std::os::unix::fs::MetadataExt as _;
use std::path::Path;

/// A sample of a node's resource usage.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
pub struct Usage {
    /// Resident memory of the process, excluding file-backed pages.
    pub memory_bytes: u64,
    /// Number of open file descriptors, including sockets.
    pub descriptors: u64,
    /// Disk space used by the data directory. Files shared between snapshots and the live state store are counted once.
    pub disk_bytes: u64,
    /// The part of `disk_bytes` that the Raft log uses.
    pub log_bytes: u64,
}

impl Usage {
    /// Samples a process's resource usage and the size of its data directory. Returns `None` if the process has exited.
    pub(crate) fn of(process: u32, data: &Path) -> Option<Usage> {
        let status = std::fs::read_to_string(format!("/proc/{process}/status")).ok()?;
        let descriptors = std::fs::read_dir(format!("/proc/{process}/fd")).ok()?.count();
        Some(Usage {
            memory_bytes: anonymous_bytes(&status)?,
            descriptors: u64::try_from(descriptors).ok()?,
            disk_bytes: on_disk(data, &mut BTreeSet::new()),
            log_bytes: on_disk(&data.join("log"), &mut BTreeSet::new()),
        })
    }
}

fn anonymous_bytes(status: &str) -> Option<u64> {
    let line = status.lines().find_map(|line| line.strip_prefix("RssAnon:"))?;
    Some(line.trim().strip_suffix(" kB")?.parse::<u64>().ok()? * 1024)
}

/// Returns the disk space used under `directory`, skipping inodes that are already in `counted`.
fn on_disk(directory: &Path, counted: &mut BTreeSet<u64>) -> u64 {
    // Ignore errors, because a running node may delete files during the scan.
    let entries = std::fs::read_dir(directory).into_iter().flatten().flatten();
    let bytes = entries.filter_map(|entry| {
        let metadata = entry.metadata().ok()?;
        if metadata.is_dir() {
            return Some(on_disk(&entry.path(), counted));
        }
        counted.insert(metadata.ino()).then(|| metadata.blocks() * 512)
    });
    bytes.sum()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn usage_counts_hard_links_once() {
        let directory = tempfile::tempdir().unwrap();
        let log = directory.path().join("log");
        std::fs::create_dir(&log).unwrap();
        std::fs::write(log.join("one"), vec![1; 1 << 20]).unwrap();
        std::fs::hard_link(log.join("one"), directory.path().join("again")).unwrap();
        std::fs::write(directory.path().join("other"), vec![1; 1 << 20]).unwrap();
        // Some file systems delay block allocation until the data is flushed.
        std::fs::File::open(directory.path()).unwrap().sync_all().unwrap();
        let usage = Usage::of(std::process::id(), directory.path()).unwrap();
        assert!(usage.memory_bytes > 0 && usage.descriptors > 0, "{usage:?}");
        assert!(usage.disk_bytes < 3 << 20, "{usage:?}");
        assert_eq!(Usage::of(u32::MAX, directory.path()), None);
    }

    #[test]
    fn parses_anonymous_memory_from_proc_status() {
        assert_eq!(anonymous_bytes("VmRSS:\t 9 kB\nRssAnon:\t    2048 kB\n"), Some(2 << 20));
    }
}
