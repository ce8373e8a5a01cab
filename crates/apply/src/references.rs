//! The objects that other objects name in their definitions.
//!
//! The server deletes a queue or an exchange regardless of these references, after which firings and dead letters have
//! nowhere to go.

use std::collections::BTreeMap;

use dwell_proto::v1;
use dwell_proto::v1::file_object::Id;

use crate::id::ObjectId;
use crate::object::Object;
use crate::state::{NamespaceState, own_settings};

/// Each object with the objects that it names, by [`ObjectId::key`].
pub struct References(BTreeMap<Vec<u8>, (ObjectId, Vec<Id>)>);

impl References {
    pub fn of(state: &NamespaceState) -> References {
        let mut references = References(BTreeMap::new());
        for (name, queue) in &state.queues {
            references.insert(Id::Queue(name.clone()), of_queue(&own_settings(queue)));
        }
        for (name, exchange) in &state.exchanges {
            references.insert(Id::Exchange(name.clone()), vec![Id::Exchange(exchange.alternate.clone())]);
        }
        for (name, schedule) in &state.schedules {
            let named = schedule.definition.as_ref().map(of_schedule).unwrap_or_default();
            references.insert(Id::Schedule(name.clone()), named);
        }
        for policy in &state.policies.policies {
            references.declare(&Object::Policy(Box::new(policy.clone())));
        }
        references
    }

    /// Replaces the references of an object with those of its new definition.
    pub fn declare(&mut self, object: &Object) {
        let named = match object {
            Object::Queue(_, settings) => of_queue(settings.values()),
            Object::Schedule { definition, .. } => of_schedule(definition),
            Object::Policy(policy) => policy.settings.as_ref().map(of_policy).unwrap_or_default(),
            // An exchange never changes, and the planner adds a new one to the state.
            Object::Exchange(..) | Object::Calendar(..) | Object::Binding(_) => return,
        };
        self.insert(object.id().0, named);
    }

    /// Removes the references of an object.
    pub fn delete(&mut self, id: &ObjectId) {
        self.0.remove(&id.key());
    }

    /// Returns an object that names `id`.
    pub fn user_of(&self, id: &ObjectId) -> Option<&ObjectId> {
        self.0.values().find(|(_, named)| named.contains(&id.0)).map(|(user, _)| user)
    }

    fn insert(&mut self, user: Id, named: Vec<Id>) {
        let user = ObjectId(user);
        self.0.insert(user.key(), (user, named));
    }
}

// An unset field yields an empty name below, which no object has.

fn of_queue(settings: &v1::QueueSettings) -> Vec<Id> {
    let mut named = vec![Id::Calendar(settings.calendar.clone())];
    if let Some(dead_letter) = &settings.dead_letter {
        named.push(destination(&dead_letter.exchange, dead_letter.routing_key()));
    }
    named
}

fn of_schedule(definition: &v1::ScheduleDefinition) -> Vec<Id> {
    let mut named = vec![Id::Calendar(definition.calendar.clone())];
    if let Some(message) = &definition.message {
        named.push(destination(&message.exchange, &message.routing_key));
    }
    named
}

fn of_policy(settings: &v1::PolicySettings) -> Vec<Id> {
    let mut named = vec![Id::Exchange(settings.alternate_exchange().to_owned())];
    if let Some(exchange) = &settings.dead_letter_exchange {
        named.push(destination(exchange, settings.dead_letter_routing_key()));
    }
    named
}

/// Returns the exchange, or for the default exchange, the queue that the routing key names.
fn destination(exchange: &str, routing_key: &str) -> Id {
    if exchange.is_empty() { Id::Queue(routing_key.to_owned()) } else { Id::Exchange(exchange.to_owned()) }
}
