//! Exchanges, bindings and message routing.

use std::collections::{BTreeMap, BTreeSet};
use std::ops::Bound::{Excluded, Unbounded};

use super::queues::Queues;
use super::user_quotas::{Account, Resource, UserQuotas};
use crate::command::{Binding, DeclareExchange, DestinationKind, ExchangeKind};
use crate::limits::{ROUTING_COST_MAX, TARGETS_MAX};
use crate::record::ExchangeRecord;
use crate::refusal::Refusal;
use crate::routing::{Destination, Headers, Router};
use crate::store::{ReadExt, Store, StoreRead, StoreResult, Table, WriteExt, corrupt, key};

/// All exchanges and bindings in a namespace.
#[derive(Debug, Default)]
pub(crate) struct Topology {
    exchanges: BTreeMap<u64, Exchange>,
    names: BTreeMap<String, u64>,
    /// The bindings, keyed by ID. IDs increase in creation order.
    bindings: BTreeMap<u64, Bound>,
    /// A map from each binding to its ID.
    ids: BTreeMap<Binding, u64>,
    /// The binding IDs, indexed by destination.
    to: BTreeMap<Destination, BTreeSet<u64>>,
    /// The name of each exchange's alternate, which may be empty, paired with the exchange's ID.
    alternates: BTreeSet<(String, u64)>,
    revision: u64,
}

/// An exchange.
#[derive(Debug)]
pub(crate) struct Exchange {
    pub record: ExchangeRecord,
    /// The user who declared the exchange.
    pub owner: Account,
    router: Router,
    /// The IDs of the bindings whose source is this exchange.
    pub bindings: BTreeSet<u64>,
}

/// A binding with the IDs of its source and destination.
#[derive(Debug, Clone)]
pub(crate) struct Bound {
    pub binding: Binding,
    pub source: u64,
    pub destination: Destination,
}

impl Topology {
    pub fn load(store: &impl StoreRead, queues: &Queues, quotas: &mut UserQuotas) -> StoreResult<Topology> {
        let mut topology = Topology::default();
        store.for_each_by_id(Table::Exchanges, |id, row| {
            topology.add_exchange(quotas, id, row);
            Ok(())
        })?;
        store.for_each_by_id(Table::Bindings, |id, row| {
            let bound = topology.resolve(queues, row).map_err(|refusal| corrupt(Table::Bindings, refusal))?;
            topology.add_binding(quotas, id, bound);
            Ok(())
        })?;
        Ok(topology)
    }

    /// Returns a number that changes whenever a route may have changed. It is not stored, so only equality is meaningful.
    pub fn revision(&self) -> u64 {
        self.revision
    }

    /// Returns the ID of an exchange.
    pub fn find(&self, name: &str) -> Option<u64> {
        self.names.get(name).copied()
    }

    /// Returns an exchange's ID, or an error if the exchange does not exist.
    pub fn resolve_exchange(&self, name: &str) -> Result<u64, Refusal> {
        self.find(name).ok_or_else(|| Refusal::ExchangeNotFound { exchange: name.to_owned() })
    }

    pub fn exchange(&self, id: u64) -> Option<&Exchange> {
        self.exchanges.get(&id)
    }

    /// Returns a map from exchange name to exchange ID.
    pub fn names(&self) -> &BTreeMap<String, u64> {
        &self.names
    }

    /// Returns all bindings, by ID.
    pub fn bindings(&self) -> &BTreeMap<u64, Bound> {
        &self.bindings
    }

    /// Returns the bindings to a queue, starting at the binding ID `from`.
    pub fn bindings_to_queue(&self, queue: u64, from: u64) -> impl Iterator<Item = (u64, &Binding)> {
        let ids = self.to.get(&Destination::Queue(queue)).into_iter().flat_map(move |ids| ids.range(from..));
        ids.filter_map(|id| Some((*id, &self.bindings.get(id)?.binding)))
    }

    /// Returns the declaration of the exchange with this name.
    pub fn declaration(&self, name: &str) -> Option<&DeclareExchange> {
        Some(&self.exchanges.get(&self.find(name)?)?.record.declaration)
    }

    /// Looks up a binding's source and destination.
    pub fn resolve(&self, queues: &Queues, binding: Binding) -> Result<Bound, Refusal> {
        let source = self.resolve_exchange(&binding.exchange)?;
        let destination = match binding.destination_kind() {
            DestinationKind::Exchange => Destination::Exchange(self.resolve_exchange(&binding.destination)?),
            DestinationKind::Queue => Destination::Queue(queues.resolve_target(&binding.destination)?),
        };
        Ok(Bound { binding, source, destination })
    }

    /// Adds an exchange to the in-memory indexes and counts it against its owner's quota. Does not write to the store.
    pub fn add_exchange(&mut self, quotas: &mut UserQuotas, id: u64, record: ExchangeRecord) {
        let owner = quotas.account(&record.declaration.owner);
        let router = Router::new(&record.declaration);
        quotas.add(&owner, Resource::Exchanges, 1);
        self.revision += 1;
        self.names.insert(record.declaration.exchange.clone(), id);
        self.alternates.insert((record.alternate().to_owned(), id));
        self.exchanges.insert(id, Exchange { record, owner, router, bindings: BTreeSet::new() });
    }

    /// Records an exchange's policy and that policy's alternate exchange. A declared alternate takes precedence.
    pub fn apply_policy(&mut self, store: &mut impl Store, id: u64, policy: String, alternate: String) {
        let Some(Exchange { record, .. }) = self.exchanges.get_mut(&id) else { return };
        let alternate = if record.declaration.alternate.is_empty() { alternate } else { String::new() };
        if record.policy != policy || record.policy_alternate != alternate {
            self.revision += 1;
            self.alternates.remove(&(record.alternate().to_owned(), id));
            record.policy = policy;
            record.policy_alternate = alternate;
            self.alternates.insert((record.alternate().to_owned(), id));
            store.put_record(Table::Exchanges, &key::id(id), &*record);
        }
    }

    /// Removes an exchange from memory and from the store. The exchange must have no bindings.
    pub fn remove_exchange(&mut self, store: &mut impl Store, quotas: &mut UserQuotas, id: u64) -> Option<Exchange> {
        let exchange = self.exchanges.remove(&id)?;
        self.revision += 1;
        self.alternates.remove(&(exchange.record.alternate().to_owned(), id));
        self.names.remove(&exchange.record.declaration.exchange);
        quotas.remove(&exchange.owner, Resource::Exchanges, 1);
        store.delete(Table::Exchanges, &key::id(id));
        Some(exchange)
    }

    /// Returns the IDs of the bindings with this definition. An empty `declared_with`, on either side, matches any
    /// value.
    pub fn binding_ids<'a>(&'a self, binding: &'a Binding) -> impl Iterator<Item = u64> + 'a {
        let wildcard = |binding: &Binding| Binding { declared_with: String::new(), ..binding.clone() };
        let single = self.ids.get(binding).or_else(|| self.ids.get(&wildcard(binding)));
        // Bindings that differ only in `declared_with` are adjacent in the map, because it is their last field.
        let following = self.ids.range::<Binding, _>((Excluded(binding), Unbounded));
        let variants = following.take_while(move |(other, _)| wildcard(other) == *binding);
        single.into_iter().chain(variants.map(|(_, id)| id)).copied()
    }

    /// Returns the IDs of the bindings that have `end` as their source or destination.
    pub fn bindings_touching(&self, end: Destination) -> BTreeSet<u64> {
        let mut found = self.to.get(&end).cloned().unwrap_or_default();
        if let Destination::Exchange(id) = end
            && let Some(exchange) = self.exchanges.get(&id)
        {
            found.extend(&exchange.bindings);
        }
        found
    }

    /// Adds a binding to the in-memory indexes, without writing it to the store. The binding counts against the quota
    /// of the user who owns the source exchange.
    pub fn add_binding(&mut self, quotas: &mut UserQuotas, id: u64, bound: Bound) {
        let Bound { binding, source, destination } = &bound;
        let Some(exchange) = self.exchanges.get_mut(source) else { return };
        quotas.add(&exchange.owner, Resource::Bindings, 1);
        quotas.add(&exchange.owner, Resource::DefinitionBytes, binding.memory_bytes());
        self.revision += 1;
        exchange.bindings.insert(id);
        exchange.router.bind(id, *destination, binding);
        self.to.entry(*destination).or_default().insert(id);
        self.ids.insert(binding.clone(), id);
        self.bindings.insert(id, bound);
    }

    /// Removes a binding from memory and from the store. If the source exchange must now be auto-deleted, returns the
    /// exchange's ID.
    pub fn remove_binding(&mut self, store: &mut impl Store, quotas: &mut UserQuotas, id: u64) -> Option<u64> {
        let Bound { binding, source, destination } = self.bindings.remove(&id)?;
        self.revision += 1;
        store.delete(Table::Bindings, &key::id(id));
        self.ids.remove(&binding);
        if let Some(ids) = self.to.get_mut(&destination) {
            ids.remove(&id);
            if ids.is_empty() {
                self.to.remove(&destination);
            }
        }
        let exchange = self.exchanges.get_mut(&source)?;
        exchange.bindings.remove(&id);
        exchange.router.unbind(id, destination, &binding);
        quotas.remove(&exchange.owner, Resource::Bindings, 1);
        quotas.remove(&exchange.owner, Resource::DefinitionBytes, binding.memory_bytes());
        (exchange.record.declaration.auto_delete && exchange.bindings.is_empty()).then_some(source)
    }

    /// Routes a message through an exchange and returns the IDs of the matching queues. The cost of routing is deducted
    /// from `budget`. `hold` is called with the name of each delayed exchange on the way. If it returns a queue, that
    /// queue replaces the exchange's destinations.
    ///
    /// # Errors
    ///
    /// Fails if the exchange does not exist, the budget is exhausted, or too many queues match.
    pub fn route(
        &self,
        exchange: &str,
        routing_keys: &[&str],
        headers: Headers<'_>,
        budget: &mut usize,
        mut hold: impl FnMut(&str) -> Option<u64>,
    ) -> Result<BTreeSet<u64>, Refusal> {
        let first = self.resolve_exchange(exchange)?;
        let mut queues = BTreeSet::new();
        let destinations = |exchange: &Exchange| {
            let DeclareExchange { exchange: name, routes_when_due, .. } = &exchange.record.declaration;
            match routes_when_due.then(|| hold(name)).flatten() {
                Some(queue) => BTreeSet::from([Destination::Queue(queue)]),
                None => self.destinations(exchange, routing_keys, headers, budget),
            }
        };
        self.walk(first, destinations, |queue| {
            queues.insert(queue);
            queues.len() <= TARGETS_MAX
        });
        if *budget == 0 {
            return Err(Refusal::TooMuchRouting { limit: ROUTING_COST_MAX });
        }
        if queues.len() > TARGETS_MAX {
            return Err(Refusal::TooManyTargets { limit: TARGETS_MAX });
        }
        Ok(queues)
    }

    /// Like [`Self::route`], for all messages that have only this routing key and that no exchange delays. Returns
    /// `None` if routing fails, or if an exchange on the way examines more than the key.
    pub fn route_by_key(&self, exchange: &str, routing_key: &str, budget: &mut usize) -> Option<BTreeSet<u64>> {
        let mut queues = BTreeSet::new();
        let mut examines_content = false;
        let destinations = |exchange: &Exchange| {
            examines_content |= exchange.router.examines_content();
            if examines_content {
                return BTreeSet::new();
            }
            self.destinations(exchange, &[routing_key], Headers::NONE, budget)
        };
        self.walk(self.find(exchange)?, destinations, |queue| {
            queues.insert(queue);
            queues.len() <= TARGETS_MAX
        });
        (!examines_content && *budget > 0 && queues.len() <= TARGETS_MAX).then_some(queues)
    }

    /// Returns whether a message published to the exchange `first` could reach any queue. Passing `None` for
    /// `routing_key` or `headers` acts as a wildcard.
    ///
    /// Decrements `budget` for each binding examined. If the budget runs out, conservatively returns `true`.
    pub fn may_reach(
        &self,
        first: u64,
        routing_key: Option<&str>,
        headers: Option<Headers<'_>>,
        budget: &mut usize,
    ) -> bool {
        let mut reaches = false;
        let destinations = |exchange: &Exchange| {
            if *budget == 0 {
                return BTreeSet::new();
            }
            let is_decided = match exchange.record.declaration.kind() {
                ExchangeKind::Direct | ExchangeKind::Topic => routing_key.is_some(),
                ExchangeKind::Headers => headers.is_some(),
                ExchangeKind::Fanout => true,
                ExchangeKind::ConsistentHash => false,
            };
            if is_decided {
                let routing_key = routing_key.unwrap_or_default();
                return self.destinations(exchange, &[routing_key], headers.unwrap_or(Headers::NONE), budget);
            }
            *budget -= 1;
            let mut found = BTreeSet::from_iter(self.alternate(exchange));
            for bound in exchange.bindings.iter().take(*budget).filter_map(|id| self.bindings.get(id)) {
                *budget -= 1;
                found.insert(bound.destination);
                if matches!(bound.destination, Destination::Queue(_)) {
                    break;
                }
            }
            found
        };
        self.walk(first, destinations, |_| {
            reaches = true;
            false
        });
        reaches || *budget == 0
    }

    /// Returns the queues that a message with unknown headers could reach from the exchange `first`. Without a
    /// `routing_key`, that is unknown too. The result is incomplete if `budget` runs out.
    pub fn possible_targets(&self, first: u64, routing_key: Option<&str>, budget: &mut usize) -> BTreeSet<u64> {
        let destinations = |exchange: &Exchange| match (exchange.record.declaration.kind(), routing_key) {
            (ExchangeKind::Direct | ExchangeKind::Topic, Some(key)) => {
                self.destinations(exchange, &[key], Headers::NONE, budget)
            }
            _ => {
                let bound = exchange.bindings.iter().take(*budget).filter_map(|id| self.bindings.get(id));
                *budget = budget.saturating_sub(1 + exchange.bindings.len());
                bound.map(|bound| bound.destination).chain(self.alternate(exchange)).collect()
            }
        };
        let mut queues = BTreeSet::new();
        self.walk(first, destinations, |queue| {
            queues.insert(queue);
            true
        });
        queues
    }

    /// Returns all exchanges that have a route to `last`, whatever the routing key. An exchange has one to itself.
    pub fn upstream(&self, last: Destination) -> impl Iterator<Item = &Exchange> {
        let exchange = |at| if let Destination::Exchange(id) = at { self.exchanges.get(&id) } else { None };
        let sources = |to| {
            let name = exchange(to).map(|it| &it.record.declaration.exchange);
            let falling_back =
                name.into_iter().flat_map(|it| self.alternates.range((it.clone(), 0)..(it.clone(), u64::MAX)));
            self.bindings_to(to).map(|bound| bound.source).chain(falling_back.map(|it| it.1)).map(Destination::Exchange)
        };
        let reached = reachable(last, sources);
        reached.into_iter().filter_map(exchange)
    }

    /// Returns whether bindings that match every message lead from an exchange to a queue.
    pub fn always_reaches(&self, exchange: &str, queue_id: u64) -> bool {
        let matches_all = |bound: &&Bound| match self.exchange(bound.source).map(|it| it.record.declaration.kind()) {
            Some(ExchangeKind::Fanout) => true,
            Some(ExchangeKind::Topic) => bound.binding.routing_key == "#",
            _ => false,
        };
        let sources = |to| self.bindings_to(to).filter(matches_all).map(|bound| Destination::Exchange(bound.source));
        self.find(exchange)
            .is_some_and(|id| reachable(Destination::Queue(queue_id), sources).contains(&Destination::Exchange(id)))
    }

    fn bindings_to(&self, to: Destination) -> impl Iterator<Item = &Bound> {
        self.to.get(&to).into_iter().flatten().filter_map(|id| self.bindings.get(id))
    }

    /// Returns the IDs of the queues that a message can reach from `first`, whatever its routing key.
    pub fn downstream(&self, first: Destination) -> impl Iterator<Item = u64> {
        let destinations = |from| {
            let exchange = if let Destination::Exchange(id) = from { self.exchanges.get(&id) } else { None };
            let bound = exchange.into_iter().flat_map(|it| &it.bindings).filter_map(|id| self.bindings.get(id));
            bound.map(|bound| bound.destination).chain(exchange.and_then(|it| self.alternate(it)))
        };
        reachable(first, destinations).into_iter().filter_map(|reached| match reached {
            Destination::Queue(id) => Some(id),
            Destination::Exchange(_) => None,
        })
    }

    /// Routes a message through a single exchange and returns the destinations. If no binding matches, falls back to
    /// the alternate exchange.
    fn destinations(
        &self,
        exchange: &Exchange,
        routing_keys: &[&str],
        headers: Headers<'_>,
        budget: &mut usize,
    ) -> BTreeSet<Destination> {
        let mut found = BTreeSet::new();
        *budget = budget.saturating_sub(routing_keys.len());
        // A consistent-hash exchange selects one destination, so it ignores additional routing keys.
        let is_hashed = exchange.record.declaration.kind() == ExchangeKind::ConsistentHash;
        for routing_key in routing_keys.iter().take(if is_hashed { 1 } else { usize::MAX }) {
            exchange.router.route(routing_key, headers, &mut found, budget);
        }
        if found.is_empty() {
            found.extend(self.alternate(exchange));
        }
        found
    }

    fn alternate(&self, exchange: &Exchange) -> Option<Destination> {
        self.find(exchange.record.alternate()).map(Destination::Exchange)
    }

    /// Traverses the exchange graph from `first` and calls `reach` for each queue found. Stops early if `reach` returns
    /// `false`. Each exchange is visited once, so the traversal terminates even if bindings form a cycle.
    fn walk(
        &self,
        first: u64,
        mut destinations: impl FnMut(&Exchange) -> BTreeSet<Destination>,
        mut reach: impl FnMut(u64) -> bool,
    ) {
        let mut seen = BTreeSet::from([first]);
        let mut to_visit = vec![first];
        while let Some(id) = to_visit.pop() {
            let Some(exchange) = self.exchanges.get(&id) else { continue };
            for destination in destinations(exchange) {
                match destination {
                    Destination::Queue(queue) if reach(queue) => {}
                    Destination::Queue(_) => return,
                    Destination::Exchange(next) if seen.insert(next) => to_visit.push(next),
                    Destination::Exchange(_) => {}
                }
            }
        }
    }
}

/// Returns `first` and everything that repeated calls of `next` lead to.
fn reachable<T: Copy + Ord, I: Iterator<Item = T>>(first: T, mut next: impl FnMut(T) -> I) -> BTreeSet<T> {
    let mut seen = BTreeSet::from([first]);
    let mut to_visit = vec![first];
    while let Some(from) = to_visit.pop() {
        to_visit.extend(next(from).filter(|to| seen.insert(*to)));
    }
    seen
}
