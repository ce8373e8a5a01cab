//! Binding destinations (queues and exchanges), and a reference-counted set of destinations for the routing indexes.

use std::borrow::Borrow;
use std::collections::{BTreeMap, BTreeSet};

/// The destination of a binding.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub enum Destination {
    /// The queue with this ID.
    Queue(u64),
    /// The exchange with this ID.
    Exchange(u64),
}

/// A set of destinations, with the number of bindings to each.
#[derive(Debug, Default)]
pub(super) struct DestinationCounts(BTreeMap<Destination, u32>);

impl DestinationCounts {
    pub fn is_empty(&self) -> bool {
        self.0.is_empty()
    }

    pub fn add(&mut self, destination: Destination) {
        *self.0.entry(destination).or_default() += 1;
    }

    /// Removes one binding to `destination`. Returns whether such a binding existed.
    pub fn remove(&mut self, destination: Destination) -> bool {
        let Some(count) = self.0.get_mut(&destination) else {
            return false;
        };
        *count -= 1;
        if *count == 0 {
            self.0.remove(&destination);
        }
        true
    }

    pub fn add_to(&self, found: &mut BTreeSet<Destination>, budget: &mut usize) {
        found.extend(self.0.keys().take(*budget));
        charge(budget, self.0.len());
    }
}

/// Subtracts `count` from the routing work budget. Returns `false` if the budget is exhausted.
pub(super) fn charge(budget: &mut usize, count: usize) -> bool {
    *budget = budget.saturating_sub(count);
    *budget > 0
}

pub(super) fn add_under<Q, K>(bindings: &mut BTreeMap<K, DestinationCounts>, key: &Q, destination: Destination)
where
    Q: ToOwned<Owned = K> + Ord + ?Sized,
    K: Borrow<Q> + Ord,
{
    match bindings.get_mut(key) {
        Some(bound) => bound.add(destination),
        None => bindings.entry(key.to_owned()).or_default().add(destination),
    }
}

/// Removes one binding from `key` to `destination`. Returns whether such a binding existed.
pub(super) fn remove_under<Q, K>(
    bindings: &mut BTreeMap<K, DestinationCounts>,
    key: &Q,
    destination: Destination,
) -> bool
where
    Q: Ord + ?Sized,
    K: Borrow<Q> + Ord,
{
    let Some(bound) = bindings.get_mut(key) else {
        return false;
    };
    let removed = bound.remove(destination);
    if bound.is_empty() {
        bindings.remove(key);
    }
    removed
}
