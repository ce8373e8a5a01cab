//! Keeps replication from filling a follower's disk.
//!
//! A majority with enough space keeps accepting publishes, so a follower must protect itself. It refuses entries, falls
//! behind, and catches up when it has room. It still answers heartbeats and votes.
//!
//! A follower first refuses only the entries that can commit without it. This saves its last space for the entries that
//! remove data, in case no majority has room.

use std::sync::Arc;

use parking_lot::Mutex;

/// The number of times that an entry is written: to the log, and then to the state store.
pub const COPIES_PER_ENTRY: u64 = 2;
/// The maximum size of a request that may use [`DiskRoom::small_bytes`].
const SMALL_REQUEST_BYTES_MAX: usize = 64 << 10;
/// The size of a snapshot that may use the margin. It replaces the replica's state and log, which frees their space.
const SMALL_SNAPSHOT_BYTES_MAX: u64 = 4 << 20;

/// The disk space that replication may use.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct DiskRoom {
    /// The free space, less what the node needs to flush its state and purge its log.
    pub bytes: u64,
    /// The value of `bytes` below which the disk is critically low.
    pub critical_bytes: u64,
    /// The larger space for small entries that a majority depends on, such as a deletion or a new leader's first entry.
    pub small_bytes: u64,
}

impl DiskRoom {
    /// The room of a disk that is not monitored.
    pub const UNLIMITED: DiskRoom = DiskRoom { bytes: u64::MAX, critical_bytes: 0, small_bytes: u64::MAX };

    /// Returns whether the disk is critically low.
    pub fn is_critical(self) -> bool {
        self.bytes < self.critical_bytes
    }

    /// Returns whether half of the space that remained when the disk became critically low is used up.
    pub fn is_nearly_full(self) -> bool {
        self.bytes < self.critical_bytes / 2
    }
}

/// The gate through which all of a node's replicas receive entries. Cheap to clone.
#[derive(Debug, Clone)]
pub struct DiskGate(Arc<Mutex<State>>);

#[derive(Debug)]
struct State {
    room: DiskRoom,
    /// The space for the entries that were admitted since `room` was measured.
    admitted_bytes: u64,
}

impl Default for DiskGate {
    fn default() -> DiskGate {
        DiskGate(Arc::new(Mutex::new(State { room: DiskRoom::UNLIMITED, admitted_bytes: 0 })))
    }
}

impl DiskGate {
    /// Records a new measurement.
    pub fn set(&self, room: DiskRoom) {
        *self.0.lock() = State { room, admitted_bytes: 0 };
    }

    /// Returns whether the disk is critically low.
    pub fn is_critical(&self) -> bool {
        self.0.lock().room.is_critical()
    }

    /// See [`DiskRoom::is_nearly_full`].
    pub fn is_nearly_full(&self) -> bool {
        self.0.lock().room.is_nearly_full()
    }

    /// Returns the space for the rest of an incoming snapshot.
    pub(super) fn snapshot_room_bytes(&self) -> u64 {
        let state = self.0.lock();
        state.room.bytes.saturating_sub(state.admitted_bytes).max(SMALL_SNAPSHOT_BYTES_MAX)
    }

    /// Returns whether a replica may append entries of `bytes`. `is_dispensable` returns whether they can commit
    /// without this node.
    pub(super) fn admit(&self, bytes: usize, is_system: bool, is_dispensable: impl FnOnce() -> bool) -> bool {
        let room = self.0.lock().room;
        // The system group stops last, so that the node keeps learning about users and namespaces.
        let is_low = if is_system { room.is_nearly_full() } else { room.is_critical() };
        if is_low && is_dispensable() {
            return false;
        }
        let mut state = self.0.lock();
        let admitted_bytes = state.admitted_bytes.saturating_add(bytes as u64 * COPIES_PER_ENTRY);
        let limit = if bytes <= SMALL_REQUEST_BYTES_MAX { state.room.small_bytes } else { state.room.bytes };
        let fits = admitted_bytes <= limit;
        if fits {
            state.admitted_bytes = admitted_bytes;
        }
        fits
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_last_space_goes_to_the_entries_that_cannot_commit_otherwise() {
        let gate = DiskGate::default();
        let admitted = |bytes| {
            gate.set(DiskRoom { bytes, critical_bytes: 100, small_bytes: bytes });
            [(false, true), (true, true), (false, false)].map(|(is_system, spare)| gate.admit(5, is_system, || spare))
        };
        assert_eq!(admitted(100), [true, true, true]);
        assert_eq!(admitted(99), [false, true, true]);
        assert_eq!(admitted(19), [false, false, true]);
        assert!(!gate.admit(5, false, || false), "admitted entries count until the next measurement");
    }

    #[test]
    fn only_small_entries_that_a_majority_depends_on_use_the_margin() {
        let gate = DiskGate::default();
        gate.set(DiskRoom { bytes: 0, critical_bytes: 100, small_bytes: 1 << 20 });
        assert!(!gate.admit(5, false, || true) && !gate.admit(SMALL_REQUEST_BYTES_MAX + 1, false, || false));
        assert!(gate.admit(5, false, || false));
    }
}
