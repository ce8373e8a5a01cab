//! Exchanges and bindings in memory, and the way of a message through them.

use std::collections::{BTreeMap, BTreeSet};

use crate::command::{Binding, DeclareExchange, DestinationKind, ExchangeKind};
use crate::limits::{HOPS_MAX, LOOKS_MAX, TARGETS_MAX};
use crate::owner::Owner;
use crate::record::ExchangeRecord;
use crate::reply::Refusal;
use crate::routing::{Destination, Headers, Router};

/// All exchanges of a namespace, and what is bound to them.
#[derive(Debug, Default)]
pub(crate) struct Topology {
    pub exchanges: BTreeMap<u64, Exchange>,
    pub names: BTreeMap<String, u64>,
    /// By id, in the order of their making.
    pub bindings: BTreeMap<u64, Bound>,
    /// To find a binding by what it says.
    ids: BTreeMap<Binding, u64>,
    /// Bindings by what they lead to.
    to: BTreeMap<Destination, BTreeSet<u64>>,
}

/// An exchange.
#[derive(Debug)]
pub(crate) struct Exchange {
    pub record: ExchangeRecord,
    /// The user who declared it.
    pub owner: Owner,
    router: Router,
    /// Ids of the bindings from it.
    pub bindings: BTreeSet<u64>,
}

/// A binding and the ids of its ends.
#[derive(Debug, Clone)]
pub(crate) struct Bound {
    pub binding: Binding,
    pub source: u64,
    pub destination: Destination,
}

impl Topology {
    /// The exchange of this name.
    pub fn find(&self, name: &str) -> Option<u64> {
        self.names.get(name).copied()
    }

    /// What the exchange of this name was declared with.
    pub fn declaration(&self, name: &str) -> Option<&DeclareExchange> {
        Some(&self.exchanges.get(&self.find(name)?)?.record.declaration)
    }

    pub fn add_exchange(&mut self, id: u64, record: ExchangeRecord, owner: Owner) {
        let kind = ExchangeKind::try_from(record.declaration.kind).unwrap_or(ExchangeKind::Direct);
        self.names.insert(record.declaration.exchange.clone(), id);
        self.exchanges.insert(id, Exchange { record, owner, router: Router::new(kind), bindings: BTreeSet::new() });
    }

    pub fn remove_exchange(&mut self, id: u64) {
        if let Some(exchange) = self.exchanges.remove(&id) {
            self.names.remove(&exchange.record.declaration.exchange);
        }
    }

    /// The id of a binding that says exactly this.
    pub fn binding_id(&self, binding: &Binding) -> Option<u64> {
        self.ids.get(binding).copied()
    }

    /// Ids of the bindings from and to an exchange, or to a queue.
    pub fn bindings_of(&self, end: Destination) -> BTreeSet<u64> {
        let mut found = self.to.get(&end).cloned().unwrap_or_default();
        if let Destination::Exchange(id) = end
            && let Some(exchange) = self.exchanges.get(&id)
        {
            found.extend(&exchange.bindings);
        }
        found
    }

    pub fn add_binding(&mut self, id: u64, bound: Bound) {
        let Bound { binding, source, destination } = &bound;
        let Some(exchange) = self.exchanges.get_mut(source) else { return };
        exchange.bindings.insert(id);
        exchange.router.bind(*destination, &binding.routing_key, binding.into(), binding.match_any);
        self.to.entry(*destination).or_default().insert(id);
        self.ids.insert(binding.clone(), id);
        self.bindings.insert(id, bound);
    }

    pub fn remove_binding(&mut self, id: u64) {
        let Some(Bound { binding, source, destination }) = self.bindings.remove(&id) else { return };
        self.ids.remove(&binding);
        if let Some(ids) = self.to.get_mut(&destination) {
            ids.remove(&id);
            if ids.is_empty() {
                self.to.remove(&destination);
            }
        }
        if let Some(exchange) = self.exchanges.get_mut(&source) {
            exchange.bindings.remove(&id);
            exchange.router.unbind(destination, &binding.routing_key, (&binding).into(), binding.match_any);
        }
    }

    /// Ids of the queues that a message with these keys reaches from an exchange. `looks` is what it may cost to find them, and counts down;
    /// at 0 it is refused.
    pub fn route(
        &self,
        exchange: &str,
        routing_keys: &[&str],
        headers: Headers<'_>,
        looks: &mut usize,
    ) -> Result<BTreeSet<u64>, Refusal> {
        let Some(first) = self.find(exchange) else {
            return Err(Refusal::ExchangeNotFound { exchange: exchange.to_owned() });
        };
        let mut queues = BTreeSet::new();
        let destinations = |exchange: &Exchange| self.destinations(exchange, routing_keys, headers, looks);
        self.walk(first, destinations, |queue| {
            queues.insert(queue);
            queues.len() <= TARGETS_MAX
        });
        if *looks == 0 {
            return Err(Refusal::TooMuchRouting { limit: LOOKS_MAX });
        }
        if queues.len() > TARGETS_MAX {
            return Err(Refusal::TooManyTargets { limit: TARGETS_MAX });
        }
        Ok(queues)
    }

    /// Whether messages of which only so much is known may reach a queue from an exchange. `looks` is what it may cost, in
    /// bindings, and counts down; at 0 they are taken to reach one.
    pub fn may_reach(
        &self,
        first: u64,
        routing_key: Option<&str>,
        headers: Option<Headers<'_>>,
        looks: &mut usize,
    ) -> bool {
        let mut reaches = false;
        let destinations = |exchange: &Exchange| {
            if *looks == 0 {
                return BTreeSet::new();
            }
            let is_decided = match exchange.record.declaration.kind() {
                ExchangeKind::Direct | ExchangeKind::Topic => routing_key.is_some(),
                ExchangeKind::Headers => headers.is_some(),
                ExchangeKind::Fanout => true,
            };
            if is_decided {
                let routing_key = routing_key.unwrap_or_default();
                return self.destinations(exchange, &[routing_key], headers.unwrap_or(Headers::NONE), looks);
            }
            *looks -= 1;
            let mut found = BTreeSet::from_iter(self.alternate(exchange));
            for bound in exchange.bindings.iter().take(*looks).filter_map(|id| self.bindings.get(id)) {
                *looks -= 1;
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
        reaches || *looks == 0
    }

    /// Where a message with these keys and headers goes from one exchange.
    fn destinations(
        &self,
        exchange: &Exchange,
        routing_keys: &[&str],
        headers: Headers<'_>,
        looks: &mut usize,
    ) -> BTreeSet<Destination> {
        let mut found = BTreeSet::new();
        *looks = looks.saturating_sub(routing_keys.len());
        for routing_key in routing_keys {
            exchange.router.route(routing_key, headers, &mut found, looks);
        }
        if found.is_empty() {
            found.extend(self.alternate(exchange));
        }
        found
    }

    fn alternate(&self, exchange: &Exchange) -> Option<Destination> {
        self.find(&exchange.record.declaration.alternate).map(Destination::Exchange)
    }

    /// Goes to the `destinations` of an exchange, and on from those that are exchanges, and tells `reach` of each queue until
    /// that is false. Each exchange is gone through once, so that circles of bindings end.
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
                    Destination::Exchange(next) if seen.len() < HOPS_MAX && seen.insert(next) => to_visit.push(next),
                    Destination::Exchange(_) => {}
                }
            }
        }
    }
}

impl Bound {
    /// What a binding's destination is.
    pub fn kind(binding: &Binding) -> DestinationKind {
        DestinationKind::try_from(binding.destination_kind).unwrap_or(DestinationKind::Queue)
    }
}
