//! What the groups of a node may keep in memory of their recent entries, each and together.
//!
//! When they have too much together, every one gives up the oldest part of its own. So each keeps in proportion to how fast it
//! writes, and what a quiet one holds soon goes to the busy ones.

use std::sync::Weak;
use std::sync::atomic::{AtomicUsize, Ordering};

use parking_lot::Mutex;

/// All groups together may keep as much as so many would alone.
const GROUPS_AT_MOST: usize = 3;

/// Keeps recent entries of a group.
pub trait TailHolder: Send + Sync {
    /// Gives up a part of what it has, at least one entry, and tells the budget.
    fn shrink(&self);
}

/// The memory for the recent entries of a node's groups.
pub struct TailBudget {
    group_bytes_max: usize,
    bytes: AtomicUsize,
    holders: Mutex<Vec<Weak<dyn TailHolder>>>,
}

impl TailBudget {
    /// With this much for a group, and three times as much for all.
    pub fn new(group_bytes_max: usize) -> TailBudget {
        TailBudget { group_bytes_max, bytes: AtomicUsize::new(0), holders: Mutex::default() }
    }

    /// What one group may keep.
    pub fn group_bytes_max(&self) -> usize {
        self.group_bytes_max
    }

    /// What all groups keep now.
    pub fn bytes(&self) -> usize {
        self.bytes.load(Ordering::Relaxed)
    }

    /// Adds one that is asked to shrink, as long as it lives.
    pub fn join(&self, holder: Weak<dyn TailHolder>) {
        let mut holders = self.holders.lock();
        holders.retain(|holder| holder.strong_count() > 0);
        holders.push(holder);
    }

    /// Notes that a holder has gone from so many bytes to so many.
    pub fn note(&self, before: usize, after: usize) {
        self.bytes.fetch_add(after.wrapping_sub(before), Ordering::Relaxed);
    }

    /// Has all holders shrink if they have too much. For one that has grown, and holds no lock that shrinking takes.
    pub fn enforce(&self) {
        let is_exceeded = || self.bytes() > self.group_bytes_max.saturating_mul(GROUPS_AT_MOST);
        // Locked: another one is at it, or the next append will be.
        if is_exceeded()
            && let Some(holders) = self.holders.try_lock()
        {
            holders.iter().filter_map(Weak::upgrade).for_each(|holder| holder.shrink());
        }
    }
}
