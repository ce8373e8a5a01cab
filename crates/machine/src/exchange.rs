//! Declaring and deleting exchanges and bindings.

use std::collections::BTreeSet;

use crate::command::{Binding, DeclareExchange, DeleteExchange, DestinationKind, Unbind};
use crate::key;
use crate::machine::Step;
use crate::owner::Good;
use crate::queue::is_declared_otherwise;
use crate::record::{self, ExchangeRecord};
use crate::reply::{Refusal, Reply};
use crate::routing::Destination;
use crate::store::{Store, Table};
use crate::topology::Bound;

impl<S: Store> Step<'_, S> {
    pub fn declare_exchange(&mut self, command: DeclareExchange) -> Reply {
        self.find_or_add_exchange(command).unwrap_or_else(Reply::Refused)
    }

    fn find_or_add_exchange(&mut self, command: DeclareExchange) -> Result<Reply, Refusal> {
        let topology = &self.machine.topology;
        if let Some(exchange) = topology.find(&command.exchange).and_then(|id| topology.exchanges.get(&id)) {
            let there = &exchange.record.declaration;
            if let Some(field) = first_difference(there, &command) {
                return Err(Refusal::ExchangeDiffers { exchange: command.exchange, field });
            }
            if there.routes_when_due && command.routes_when_due {
                self.open_holding_queue(&command)?;
            }
            return Ok(Reply::ExchangeDeclared { created: false });
        }
        let owner = self.machine.owners.find(&command.owner);
        self.machine.owners.check(&owner, Good::Exchanges, 1)?;
        if command.routes_when_due {
            self.open_holding_queue(&command)?;
        }
        self.machine.owners.add(&owner, Good::Exchanges, 1);
        self.machine.meta.last_exchange += 1;
        let id = self.machine.meta.last_exchange;
        let row = ExchangeRecord { declaration: command, created_at_ms: self.now_ms() };
        self.store.put(Table::Exchanges, &key::id(id), record::encode(&row));
        self.machine.topology.add_exchange(id, row, owner);
        Ok(Reply::ExchangeDeclared { created: true })
    }

    pub fn delete_exchange(&mut self, command: &DeleteExchange) -> Reply {
        let topology = &self.machine.topology;
        let Some(id) = topology.find(&command.exchange) else {
            return Reply::Refused(Refusal::ExchangeNotFound { exchange: command.exchange.clone() });
        };
        let bindings = topology.exchanges.get(&id).map_or(0, |exchange| exchange.bindings.len() as u64);
        if command.if_unused && bindings > 0 {
            return Reply::Refused(Refusal::ExchangeInUse { exchange: command.exchange.clone(), bindings });
        }
        self.unbind_all(Destination::Exchange(id));
        self.erase_exchange(id);
        Reply::Done
    }

    /// Does nothing if it has gone with its last binding.
    fn erase_exchange(&mut self, id: u64) {
        let Some(exchange) = self.machine.topology.exchanges.get(&id) else { return };
        self.machine.owners.remove(&exchange.owner, Good::Exchanges, 1);
        let declaration = &exchange.record.declaration;
        if let Some(name) = declaration.routes_when_due.then(|| declaration.exchange.clone()) {
            self.leave_holding_queue(&name);
        }
        self.machine.topology.remove_exchange(id);
        self.store.delete(Table::Exchanges, &key::id(id));
    }

    /// Removes all bindings from and to something that is going.
    pub fn unbind_all(&mut self, end: Destination) {
        self.remove_bindings(self.machine.topology.bindings_of(end));
    }

    /// Removes bindings, the exchanges that go with their last one, and the bindings to these.
    fn remove_bindings(&mut self, mut going: BTreeSet<u64>) {
        while let Some(id) = going.pop_first() {
            let Some(source) = self.remove_binding(id) else { continue };
            going.extend(self.machine.topology.bindings_of(Destination::Exchange(source)));
            self.erase_exchange(source);
        }
    }

    /// The exchange that is to go with it.
    fn remove_binding(&mut self, id: u64) -> Option<u64> {
        let bound = self.machine.topology.bindings.get(&id)?;
        let (source, bytes) = (bound.source, bound.binding.memory_bytes());
        self.machine.topology.remove_binding(id);
        self.store.delete(Table::Bindings, &key::id(id));
        let exchange = self.machine.topology.exchanges.get(&source)?;
        self.machine.owners.remove(&exchange.owner, Good::Bindings, 1);
        self.machine.owners.remove(&exchange.owner, Good::DefinitionBytes, bytes);
        (exchange.record.declaration.auto_delete && exchange.bindings.is_empty()).then_some(source)
    }

    pub fn bind(&mut self, binding: Binding) -> Reply {
        let bound = match self.resolve(binding) {
            Ok(bound) => bound,
            Err(refusal) => return Reply::Refused(refusal),
        };
        let topology = &self.machine.topology;
        if topology.binding_id(&bound.binding).is_some() {
            return Reply::Bound { created: false };
        }
        if let Some(exchange) = topology.exchanges.get(&bound.source) {
            let (owner, bytes) = (&exchange.owner, bound.binding.memory_bytes());
            let room = self.machine.owners.check(owner, Good::Bindings, 1);
            if let Err(refusal) = room.and_then(|()| self.machine.check_definition(owner, bytes)) {
                return Reply::Refused(refusal);
            }
            self.machine.owners.add(owner, Good::Bindings, 1);
            self.machine.owners.add(owner, Good::DefinitionBytes, bytes);
        }
        self.machine.meta.last_binding += 1;
        let id = self.machine.meta.last_binding;
        self.store.put(Table::Bindings, &key::id(id), record::encode(&bound.binding));
        self.machine.topology.add_binding(id, bound);
        Reply::Bound { created: true }
    }

    pub fn unbind(&mut self, command: Unbind) -> Reply {
        let bound = match self.resolve(command.binding) {
            Ok(bound) => bound,
            Err(refusal) => return Reply::Refused(refusal),
        };
        let id = self.machine.topology.binding_id(&bound.binding);
        if let Some(id) = id {
            self.remove_bindings([id].into());
        }
        Reply::Unbound { existed: id.is_some() }
    }

    fn resolve(&self, binding: Binding) -> Result<Bound, Refusal> {
        self.machine.resolve_binding(binding)
    }
}

/// What keeps an exchange from being declared again so. Of the other settings it keeps what it has.
fn first_difference(there: &DeclareExchange, asked: &DeclareExchange) -> Option<&'static str> {
    let differences = [
        ("kind", there.kind != asked.kind),
        ("alternate", there.alternate != asked.alternate),
        ("declared_with", is_declared_otherwise(&there.declared_with, &asked.declared_with)),
    ];
    differences.into_iter().find_map(|(field, differs)| differs.then_some(field))
}

impl crate::machine::Machine {
    /// Looks up the ends of a binding.
    pub(crate) fn resolve_binding(&self, binding: Binding) -> Result<Bound, Refusal> {
        let exchange = |name: &String| {
            self.topology.find(name).ok_or_else(|| Refusal::ExchangeNotFound { exchange: name.clone() })
        };
        let source = exchange(&binding.exchange)?;
        let destination = match Bound::kind(&binding) {
            DestinationKind::Exchange => Destination::Exchange(exchange(&binding.destination)?),
            DestinationKind::Queue => match self.queue_names.get(&binding.destination) {
                Some(id) => Destination::Queue(*id),
                None => return Err(Refusal::QueueNotFound { queue: binding.destination }),
            },
        };
        Ok(Bound { binding, source, destination })
    }
}
