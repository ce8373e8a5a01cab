//! What the process and its disk have.

use std::fs;
use std::path::{Path, PathBuf};
use std::sync::Arc;

use dwell_consensus::blocking;

/// Memory and disk, as far as they could be read.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Default)]
pub struct Figures {
    /// Of this process.
    pub resident_bytes: Option<u64>,
    /// For this process, where the data is.
    pub disk_free_bytes: Option<u64>,
}

/// Where a node reads its [`Figures`]; cheap to clone. A simulation brings its own.
#[derive(Clone)]
pub struct Meter(Arc<dyn Fn() -> Figures + Send + Sync>);

impl Meter {
    /// `read` may block.
    pub fn new(read: impl Fn() -> Figures + Send + Sync + 'static) -> Meter {
        Meter(Arc::new(read))
    }

    /// The operating system's.
    pub(crate) fn of_system(data_directory: PathBuf) -> Meter {
        Meter::new(move || read(&data_directory))
    }

    /// On a thread of its own: a disk that hangs must not hold up the node.
    pub(super) async fn read(&self) -> Figures {
        let read = self.0.clone();
        blocking::apart(move || read()).await.unwrap_or_default()
    }
}

fn read(data_directory: &Path) -> Figures {
    let disk = rustix::fs::statvfs(data_directory).ok();
    Figures {
        resident_bytes: fs::read_to_string("/proc/self/status").ok().and_then(|text| kibibytes(&text, "VmRSS:")),
        disk_free_bytes: disk.map(|disk| disk.f_bavail.saturating_mul(disk.f_frsize)),
    }
}

/// The size of the disk where the data is; no limit if it cannot be told.
pub fn disk_bytes(data_directory: &Path) -> u64 {
    let disk = rustix::fs::statvfs(data_directory).ok();
    disk.map_or(u64::MAX, |disk| disk.f_blocks.saturating_mul(disk.f_frsize))
}

/// A line `NAME   123 kB`.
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
        let figures = read(Path::new("/"));
        assert!(figures.resident_bytes.unwrap() > 100_000 && figures.disk_free_bytes.is_some());
    }

    #[test]
    fn what_cannot_be_read_is_not_known() {
        assert_eq!(read(Path::new("/nowhere at all")).disk_free_bytes, None);
        assert_eq!(kibibytes("VmRSS: 12 MB", "VmRSS:"), None);
        assert_eq!(kibibytes("VmHWM: 1 kB\nVmRSS:\t  12 kB\n", "VmRSS:"), Some(12 * 1024));
    }
}
