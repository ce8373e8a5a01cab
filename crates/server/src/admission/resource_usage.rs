//! Reads memory and disk usage from the operating system.

use std::fs;
use std::path::{Path, PathBuf};
use std::sync::Arc;

use dwell_consensus::runtime::blocking;

/// Memory and disk usage. `None` means that a value could not be read.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Default)]
pub struct ResourceUsage {
    /// The resident memory of this process.
    pub resident_bytes: Option<u64>,
    /// The space available to this process on the data disk.
    pub disk_free_bytes: Option<u64>,
}

/// A source of [`ResourceUsage`], which a simulation can replace. Cheap to clone.
#[derive(Clone)]
pub struct ResourceMeter(Arc<dyn Fn() -> ResourceUsage + Send + Sync>);

impl ResourceMeter {
    /// Creates a meter that measures resource usage by calling `read`. The callback may block.
    pub fn new(read: impl Fn() -> ResourceUsage + Send + Sync + 'static) -> ResourceMeter {
        ResourceMeter(Arc::new(read))
    }

    /// Returns a meter that reads from the operating system.
    pub(crate) fn system(data_directory: PathBuf) -> ResourceMeter {
        ResourceMeter::new(move || read(&data_directory))
    }

    /// Reads resource usage on a separate thread, so that a hung disk does not stall the node.
    pub(super) async fn read(&self) -> ResourceUsage {
        let read = self.0.clone();
        blocking::offload(move || read()).await.unwrap_or_default()
    }
}

fn read(data_directory: &Path) -> ResourceUsage {
    let disk = rustix::fs::statvfs(data_directory).ok();
    ResourceUsage {
        resident_bytes: fs::read_to_string("/proc/self/status").ok().and_then(|text| kibibytes(&text, "VmRSS:")),
        disk_free_bytes: disk.map(|disk| disk.f_bavail.saturating_mul(disk.f_frsize)),
    }
}

/// Returns the size of the data disk, or `u64::MAX` if it cannot be determined.
pub fn disk_bytes(data_directory: &Path) -> u64 {
    let disk = rustix::fs::statvfs(data_directory).ok();
    disk.map_or(u64::MAX, |disk| disk.f_blocks.saturating_mul(disk.f_frsize))
}

/// Finds a line of the form `NAME 123 kB` and returns its value in bytes.
pub fn kibibytes(text: &str, name: &str) -> Option<u64> {
    let line = text.lines().find_map(|line| line.strip_prefix(name))?;
    let kibibytes: u64 = line.trim().strip_suffix("kB")?.trim().parse().ok()?;
    Some(kibibytes * 1024)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn this_process_has_memory_and_a_disk() {
        let usage = read(Path::new("/"));
        assert!(usage.resident_bytes.unwrap() > 100_000 && usage.disk_free_bytes.is_some());
    }

    #[test]
    fn unreadable_values_are_unknown() {
        assert_eq!(read(Path::new("/nowhere at all")).disk_free_bytes, None);
        assert_eq!(kibibytes("VmRSS: 12 MB", "VmRSS:"), None);
        assert_eq!(kibibytes("VmHWM: 1 kB\nVmRSS:\t  12 kB\n", "VmRSS:"), Some(12 * 1024));
    }
}
