//! Routes each routing key of a delayed exchange once per log entry.

use std::collections::{BTreeMap, BTreeSet};

use crate::state::held;
use crate::state::queue::Queue;
use crate::state::topology::Topology;

/// The maximum number of cached routing keys. Each has at most [`crate::limits::TARGETS_MAX`] queues.
const KEYS_MAX: usize = 256;

/// The results of [`Topology::route_by_key`] in one log entry.
///
/// A cached result is not charged to the work budget. The cache therefore must not outlive the entry, or a replica that
/// has restarted would end its ticks elsewhere.
#[derive(Debug, Default)]
pub(crate) struct RouteCache {
    /// The [`Topology::revision`] for which the results hold.
    revision: u64,
    /// The results by holding queue and routing key.
    routes: BTreeMap<u64, BTreeMap<String, Option<BTreeSet<u64>>>>,
    keys: usize,
}

impl RouteCache {
    /// Returns the queues that every message of `holding` with this routing key reaches, or `None` if the caller must
    /// route the message itself. Deducts the cost of a new key from `budget`.
    pub fn find(
        &mut self,
        topology: &Topology,
        holding: &Queue,
        routing_key: &str,
        budget: &mut usize,
    ) -> Option<BTreeSet<u64>> {
        if self.revision != topology.revision() {
            *self = RouteCache { revision: topology.revision(), ..RouteCache::default() };
        }
        if let Some(queues) = self.routes.get(&holding.id).and_then(|by_key| by_key.get(routing_key)) {
            return queues.clone();
        }
        if self.keys == KEYS_MAX {
            return None;
        }

        let queues = topology.route_by_key(held::exchange_of(holding)?, routing_key, budget);
        self.routes.entry(holding.id).or_default().insert(routing_key.to_owned(), queues.clone());
        self.keys += 1;
        queues
    }
}
