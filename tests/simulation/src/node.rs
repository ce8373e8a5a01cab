//! A simulated node and the state that survives its restarts.

use std::collections::BTreeMap;
use std::fs;
use std::io;
use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, AtomicU32, Ordering};

use dwell_client::{Client, ClientOptions};
use dwell_consensus::group::Group;
use dwell_machine::{COMMAND_FORMAT, NEXT_FORMAT};
use dwell_server::{Config, Environment, Member, Node, ResourceMeter, ResourceUsage};
use parking_lot::Mutex;

use crate::clock::SimulatedClock;
use crate::disk::Disk;
use crate::firewall::Firewall;
use crate::network::SimulatedNetwork;

/// The client port, which is the same on every node.
const CLIENT_PORT: u16 = 7600;
const PEER_PORT: u16 = 7601;
const AMQP_PORT: u16 = 5672;

/// The number of log entries between snapshots. It is small so that runs exercise snapshots, log purging and snapshot
/// transfers to lagging followers.
const SNAPSHOT_LOG_ENTRIES: u64 = 150;
pub(crate) const SNAPSHOT_LOG_ENTRIES_KEPT: u64 = 30;
/// The state store's memory budget. Background flushes are not deterministic, so the budget is large enough to avoid
/// them. Only snapshots cause a flush.
const STATE_MEMORY_BYTES: usize = 256 << 20;
/// The disk capacity available to the Raft log. The state store does not count toward this limit, because its size
/// depends on compaction, which is not deterministic.
const DISK_BYTES: u64 = 32 << 20;
const DISK_FREE_BYTES: u64 = 8 << 20;

/// A node of the simulated cluster; cheap to clone.
#[derive(Clone)]
pub struct SimulatedNode {
    /// The node ID, starting at 1.
    pub id: u64,
    /// The simulated disk that holds the node's log.
    pub disk: Disk,
    /// The clocks of the node's host.
    pub clock: Arc<SimulatedClock>,
    /// The directory on the real file system that holds the node's state store.
    pub directory: PathBuf,
    firewall: Firewall,
    members: Vec<Member>,
    process: Arc<Process>,
}

/// The status of a node's simulated process.
#[derive(Default)]
struct Process {
    group: Mutex<Option<Group>>,
    has_started: AtomicBool,
    ended: AtomicBool,
    exits: AtomicU32,
}

/// Returns a node's host name on the simulated network.
pub fn host_name(id: u64) -> String {
    format!("node-{id}")
}

/// Returns a node's ID and addresses.
pub fn member(id: u64) -> Member {
    Member {
        node_id: id,
        peer_address: format!("{}:{PEER_PORT}", host_name(id)),
        client_address: format!("{}:{CLIENT_PORT}", host_name(id)),
    }
}

/// Returns the address of a node's AMQP gateway.
pub fn amqp_address(id: u64) -> String {
    format!("{}:{AMQP_PORT}", host_name(id))
}

/// Creates a client for the given nodes.
pub fn connect(ids: &[u64], options: ClientOptions) -> Result<Client, dwell_client::Error> {
    Client::connect_with(ids.iter().map(|id| member(*id).client_address), options.transport(SimulatedNetwork))
}

impl SimulatedNode {
    /// Creates node `id`, which stores its state under `directory`. Nodes 1 through `count` bootstrap the cluster, and
    /// the others wait to be added.
    pub fn new(id: u64, count: u64, directory: &Path, seed: u64, firewall: Firewall) -> SimulatedNode {
        SimulatedNode {
            id,
            disk: Disk::new(seed.wrapping_add(id)),
            clock: Arc::new(SimulatedClock::new(id)),
            directory: directory.join(host_name(id)),
            members: if id <= count { (1..=count).map(member).collect() } else { Vec::new() },
            firewall,
            process: Arc::default(),
        }
    }

    /// Returns the node's host name.
    pub fn host(&self) -> String {
        host_name(self.id)
    }

    /// Returns the running Raft group, or `None` while the process is down or starting.
    pub fn group(&self) -> Option<Group> {
        self.process.group.lock().clone()
    }

    /// Returns whether the process exited on its own, as opposed to being killed.
    pub fn has_ended(&self) -> bool {
        self.process.ended.load(Ordering::Relaxed)
    }

    /// Returns the number of times that the process has exited without being killed.
    pub fn exits(&self) -> u32 {
        self.process.exits.load(Ordering::Relaxed)
    }

    /// Drops the handle to the running Raft group, so that the group's database is closed when the simulated host
    /// stops.
    pub fn release_group(&self) {
        *self.process.group.lock() = None;
    }

    /// Runs the node's process until the host crashes or the node exits. The caller is responsible for restarting the
    /// node.
    pub async fn run(self) {
        self.process.ended.store(false, Ordering::Relaxed);
        // A node is upgraded when it first restarts, so a run with enough crashes adopts the next format amid faults. A
        // node that joins later is new enough from the start.
        let is_upgraded = self.process.has_started.swap(true, Ordering::Relaxed) || self.members.is_empty();
        let logs = self.disk.open();
        let environment = Environment {
            clock: self.clock.clone(),
            client_transport: Arc::new(SimulatedNetwork),
            amqp_transport: Arc::new(SimulatedNetwork),
            api_transport: None,
            peer_transport: Arc::new(self.firewall.transport(self.id)),
            extensions: dwell_server::Extensions::default(),
            logs: Some(logs.clone()),
            state_compacts: false,
            newest_format: if is_upgraded { NEXT_FORMAT } else { COMMAND_FORMAT },
        };
        match Node::start(self.config(), environment).await {
            Ok(node) => {
                let free = move || DISK_BYTES.saturating_sub(logs.used_bytes());
                node.monitor_resources(ResourceMeter::new(move || ResourceUsage {
                    disk_free_bytes: Some(free()),
                    resident_bytes: None,
                }));
                *self.process.group.lock() = Some(node.group().clone());
                if let Err(error) = node.serve().await {
                    tracing::warn!(node = self.id, %error, "node exited");
                }
            }
            Err(error) => tracing::warn!(node = self.id, %error, "node failed to start"),
        }
        self.release_group();
        self.process.ended.store(true, Ordering::Relaxed);
        self.process.exits.fetch_add(1, Ordering::Relaxed);
        std::future::pending().await
    }

    /// Saves a copy of the state store's files as they currently are on disk. Call this before crashing the host. A
    /// simulated crash closes RocksDB, which flushes data that a real crash would lose.
    pub fn before_crash(&self) -> io::Result<()> {
        let saved = self.saved_directory();
        remove(&saved)?;
        // If background work modifies the database while it is being copied, the copy is inconsistent, so retry.
        while self.directory.exists() {
            let before = manifests(&self.directory)?;
            copy_tree(&self.directory, &saved)?;
            if manifests(&self.directory)? == before {
                break;
            }
            remove(&saved)?;
        }
        self.release_group();
        Ok(())
    }

    /// Discards the writes that had not reached the disk. Call this after crashing the host.
    pub fn after_crash(&self) -> io::Result<()> {
        self.disk.crash();
        remove(&self.directory)?;
        if self.saved_directory().exists() {
            fs::rename(self.saved_directory(), &self.directory)?;
        }
        Ok(())
    }

    /// Replaces the node's disks with empty ones. Call this after a crash.
    pub fn detach_disks(&self) -> io::Result<()> {
        self.disk.detach();
        match self.directory.exists() && !self.aside_directory().exists() {
            true => fs::rename(&self.directory, self.aside_directory()),
            false => remove(&self.directory),
        }
    }

    /// Restores the node's original disks. Call this after a crash.
    pub fn reattach_disks(&self) -> io::Result<()> {
        self.disk.reattach();
        if self.aside_directory().exists() {
            remove(&self.directory)?;
            fs::rename(self.aside_directory(), &self.directory)?;
        }
        Ok(())
    }

    fn aside_directory(&self) -> PathBuf {
        self.directory.with_extension("aside")
    }

    fn saved_directory(&self) -> PathBuf {
        self.directory.with_extension("saved")
    }

    fn config(&self) -> Config {
        Config {
            node_id: self.id,
            data_dir: self.directory.clone(),
            client_address: ([0, 0, 0, 0], CLIENT_PORT).into(),
            peer_address: ([0, 0, 0, 0], PEER_PORT).into(),
            amqp_address: Some(([0, 0, 0, 0], AMQP_PORT).into()),
            members: self.members.clone(),
            join: self.members.is_empty(),
            // Set a fixed limit, so that the result of a run does not depend on how much memory the host has.
            memory_limit_bytes: 4 << 30,
            state_memory_bytes: STATE_MEMORY_BYTES,
            snapshot_log_entries: SNAPSHOT_LOG_ENTRIES,
            snapshot_log_entries_kept: SNAPSHOT_LOG_ENTRIES_KEPT,
            disk_free_watermark_bytes: DISK_FREE_BYTES,
            ..Config::default()
        }
    }
}

fn remove(directory: &Path) -> io::Result<()> {
    match fs::remove_dir_all(directory) {
        Err(error) if error.kind() != io::ErrorKind::NotFound => Err(error),
        _ => Ok(()),
    }
}

/// Returns the paths and sizes of the RocksDB manifests under `directory`.
fn manifests(directory: &Path) -> io::Result<BTreeMap<PathBuf, u64>> {
    let mut found = BTreeMap::new();
    for entry in fs::read_dir(directory)? {
        let entry = entry?;
        if entry.file_type()?.is_dir() {
            found.append(&mut manifests(&entry.path())?);
        } else if entry.file_name().to_string_lossy().starts_with("MANIFEST") {
            // The file may no longer exist if the database switched to a new manifest after the directory was listed.
            match entry.metadata() {
                Ok(metadata) => drop(found.insert(entry.path(), metadata.len())),
                Err(error) if error.kind() == io::ErrorKind::NotFound => {}
                Err(error) => return Err(error),
            }
        }
    }
    Ok(found)
}

/// Copies a directory tree, hard-linking immutable files. Skips files that the database deletes during the copy.
fn copy_tree(from: &Path, to: &Path) -> io::Result<()> {
    fs::create_dir_all(to)?;
    for entry in fs::read_dir(from)? {
        let entry = entry?;
        let source = entry.path();
        let target = to.join(entry.file_name());
        let copied = match () {
            () if source.is_dir() => copy_tree(&source, &target),
            () if source.extension().is_some_and(|kind| kind == "sst" || kind == "blob") => {
                fs::hard_link(&source, &target)
            }
            () => fs::copy(&source, &target).map(drop),
        };
        match copied {
            Err(error) if error.kind() != io::ErrorKind::NotFound => return Err(error),
            _ => {}
        }
    }
    Ok(())
}
