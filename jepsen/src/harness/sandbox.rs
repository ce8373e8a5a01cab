//! Detects the host's capabilities, and provides exclusive access to the harness's network namespaces, devices and
//! mounts.

use std::fs::{File, TryLockError};
use std::path::{Path, PathBuf};

use dwell_local_cluster::{FakeClock, run};

use crate::harness::error::{HarnessError, file_error};

/// Name prefix of all network namespaces and devices. A device name, including its number, must fit in 15 bytes.
pub(crate) const NAME_PREFIX: &str = "dwell-jepsen";
/// The directory under which the nodes' disks are mounted.
pub(crate) const MOUNTS: &str = "/run/dwell-jepsen";

/// A host-wide lock on the harness's network namespaces, devices and mounts. Dropping the lock also removes these
/// resources.
#[derive(Debug)]
pub struct Sandbox {
    abilities: Capabilities,
    /// The lock file, which stays locked while it is open.
    _lock: File,
}

/// The fault injection features that this host supports. If a feature is unavailable, its field holds an error that
/// explains why.
#[derive(Debug, Clone)]
pub struct Capabilities {
    /// Whether each node can run in its own network namespace. If not, the error explains why.
    pub network: Result<(), String>,
    /// Whether each node can have its own disk. This is required to simulate full disks and power failures.
    pub disks: Result<(), String>,
    /// The path of libfaketime, which gives each node its own clock.
    pub clocks: Result<PathBuf, String>,
}

impl Sandbox {
    /// Acquires the host-wide lock, removes resources left behind by a killed test run, and detects the host's
    /// capabilities.
    pub fn enter() -> Result<Sandbox, HarnessError> {
        let root = rustix::process::geteuid().is_root();
        let path = if root { PathBuf::from("/run") } else { std::env::temp_dir() }.join("dwell-jepsen.lock");
        let lock = File::create(&path).map_err(file_error("create", &path))?;
        match lock.try_lock() {
            Ok(()) => {}
            Err(TryLockError::WouldBlock) => return Err(HarnessError::Busy { path }),
            Err(TryLockError::Error(source)) => return Err(file_error("lock", &path)(source)),
        }
        if root {
            remove_leftovers();
        }
        let clocks = FakeClock::find_library().ok_or_else(|| "libfaketime is not installed".to_owned());
        let abilities = Capabilities { network: try_network(root), disks: try_disks(root), clocks };
        Ok(Sandbox { abilities, _lock: lock })
    }

    /// Returns the capabilities of this host.
    pub fn abilities(&self) -> &Capabilities {
        &self.abilities
    }
}

impl Drop for Sandbox {
    fn drop(&mut self) {
        if rustix::process::geteuid().is_root() {
            remove_leftovers();
        }
    }
}

fn try_network(root: bool) -> Result<(), String> {
    if !root {
        return Err("network namespaces need root".to_owned());
    }
    if !Path::new("/dev/net/tun").exists() {
        return Err("/dev/net/tun is missing".to_owned());
    }
    let name = format!("{NAME_PREFIX}-try");
    let tried = run("ip", &["netns", "add", &name]).and_then(|_| run("ip", &["netns", "delete", &name]));
    tried.map(drop).map_err(|error| error.to_string())
}

fn try_disks(root: bool) -> Result<(), String> {
    if !root {
        return Err("mounting disk images needs root".to_owned());
    }
    let tried = ["mkfs.ext4", "xfs_io"].iter().try_for_each(|program| run(program, &["-V"]).map(drop));
    tried.map_err(|error| error.to_string())?;
    if Path::new("/dev/loop-control").exists() { Ok(()) } else { Err("/dev/loop-control is missing".to_owned()) }
}

/// Removes the processes, network namespaces and mounts left by a killed run. The caller must hold the lock, which
/// guarantees that no other run is using them.
fn remove_leftovers() {
    let attempt = |program: &str, arguments: &[&str]| match run(program, arguments) {
        Ok(printed) => printed,
        Err(error) => {
            tracing::warn!(%error, "cannot clean up after an earlier run");
            String::new()
        }
    };
    let namespaces = run("ip", &["netns", "list"]).unwrap_or_default();
    let names = namespaces.lines().filter_map(|line| line.split_whitespace().next());
    for name in names.filter(|name| name.starts_with(NAME_PREFIX)) {
        for process in attempt("ip", &["netns", "pids", name]).split_whitespace() {
            kill(process);
        }
        attempt("ip", &["netns", "delete", name]);
    }
    let mounts = std::fs::read_to_string("/proc/mounts").unwrap_or_default();
    let places = mounts.lines().filter_map(|line| line.split(' ').nth(1));
    for place in places.filter(|place| Path::new(place).starts_with(MOUNTS)) {
        // Unmount lazily, because a process that was just killed may still have files open.
        attempt("umount", &["--lazy", place]);
    }
}

fn kill(process: &str) {
    let id = process.parse().ok().and_then(rustix::process::Pid::from_raw);
    if let Some(id) = id {
        tracing::warn!(process, "killing a leftover server process from a previous run");
        // The process may have exited already.
        let _ = rustix::process::kill_process(id, rustix::process::Signal::KILL);
    }
}
