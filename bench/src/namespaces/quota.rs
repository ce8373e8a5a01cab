//! Uses a cgroup to limit a process's CPU time.

use std::fs;
use std::path::{Path, PathBuf};

use anyhow::Context as _;

/// The cgroup's CPU quota period. A process that exhausts its quota is throttled for the rest of the period, so the
/// period must be much shorter than the heartbeat interval.
const PERIOD_US: u32 = 20_000;
const ROOT_V1: &str = "/sys/fs/cgroup/cpu";
const ROOT_V2: &str = "/sys/fs/cgroup";

/// A cgroup that is removed on drop. The process in the cgroup must have exited by then.
pub struct Quota {
    directory: PathBuf,
}

impl Quota {
    /// Limits the combined CPU usage of all threads in `process` to the given number of cores.
    pub fn impose(process: u32, cores: f64) -> anyhow::Result<Quota> {
        Quota::make(process, (cores * f64::from(PERIOD_US)).round() as u64).context(
            "a CPU quota needs root, a writable /sys/fs/cgroup with its `cpu` controller, and 0.05 cores or more",
        )
    }

    fn make(process: u32, quota_us: u64) -> anyhow::Result<Quota> {
        let is_v1 = Path::new(ROOT_V1).join("cpu.cfs_quota_us").exists();
        let directory = Path::new(if is_v1 { ROOT_V1 } else { ROOT_V2 }).join(format!("dwell-bench-{process}"));
        fs::create_dir(&directory).with_context(|| format!("cannot create {}", directory.display()))?;
        let quota = Quota { directory };
        if is_v1 {
            quota.write("cpu.cfs_period_us", &PERIOD_US.to_string())?;
            quota.write("cpu.cfs_quota_us", &quota_us.to_string())?;
        } else {
            quota.write("cpu.max", &format!("{quota_us} {PERIOD_US}"))?;
        }
        quota.write("cgroup.procs", &process.to_string())?;
        Ok(quota)
    }

    fn write(&self, name: &str, value: &str) -> anyhow::Result<()> {
        let path = self.directory.join(name);
        fs::write(&path, value).with_context(|| format!("cannot write {value} to {}", path.display()))
    }
}

impl Drop for Quota {
    fn drop(&mut self) {
        if let Err(error) = fs::remove_dir(&self.directory) {
            tracing::warn!(%error, directory = %self.directory.display(), "cannot remove the cgroup");
        }
    }
}
