//! The state that the log shares with its threads.

use std::collections::HashMap;
use std::sync::Arc;

use parking_lot::{Mutex, RwLock};
use raft_engine::Engine;

use super::error::LogError;
use super::group::Group;
use super::metrics::LogMetrics;
use super::queue::{Queue, Request};

/// The group ID reserved for the log's own metadata.
pub(super) const GROUP_RESERVED: u64 = 0;

/// The state shared by the log and its background threads.
pub(super) struct Shared {
    pub engine: Arc<Engine>,
    pub queue: Queue,
    pub groups: RwLock<HashMap<u64, Arc<Group>>>,
    /// The lock held while old files are cleaned up, and while a batch replaces entries. Its holder must not wait
    /// for the writer.
    pub cleaning: Mutex<()>,
    /// The size of the log at the start of the cleanup that is running, if any.
    pub size_before_cleaning: Mutex<Option<u64>>,
    /// The lock held while a batch is written. It is taken after `cleaning`.
    pub writing: Mutex<()>,
    /// The lock that protects the Raft vote backup files while they are being written. All groups share these files,
    /// and a partially written file would look corrupt to a concurrent reader.
    pub voting: RwLock<()>,
    pub metrics: LogMetrics,
}

impl Shared {
    pub(super) fn group(&self, id: u64) -> Result<Arc<Group>, LogError> {
        if id == GROUP_RESERVED {
            return Err(LogError::ReservedGroup);
        }
        if let Some(group) = self.groups.read().get(&id) {
            return Ok(group.clone());
        }
        Ok(self.groups.write().entry(id).or_insert_with(|| Arc::new(Group::new(id))).clone())
    }

    pub(super) fn forget_written(&self, requests: &[Request], last_number: u64) {
        let groups = self.groups.read();
        let mut before = None;
        for request in requests {
            // Consecutive requests usually belong to the same group, which only needs to be updated once.
            if before.replace(request.group) != Some(request.group)
                && let Some(group) = groups.get(&request.group)
            {
                group.lock().written(last_number);
            }
        }
    }
}
