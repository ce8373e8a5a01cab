//! The identity of an object, which is all that is known about it once it has left the file.

use std::fmt;

use dwell_client::{Binding, Client, Destination, Error};
use dwell_proto::api::reserved_names::standard_exchange;
use dwell_proto::v1;
use dwell_proto::v1::file_object::Id;
use prost::Message as _;

/// The kind and the name of an object. A binding has no name, and is identified by all of its fields.
#[derive(Debug, Clone, PartialEq)]
pub struct ObjectId(pub Id);

impl ObjectId {
    pub(crate) fn of_binding(binding: &Binding) -> ObjectId {
        ObjectId(Id::Binding(binding.clone().into()))
    }

    /// Returns the source and the destination of a binding.
    pub(crate) fn ends_of(binding: &Binding) -> [ObjectId; 2] {
        let destination = match &binding.destination {
            Destination::Queue(queue) => Id::Queue(queue.clone()),
            Destination::ToExchange(exchange) => Id::Exchange(exchange.clone()),
        };
        [ObjectId(Id::Exchange(binding.exchange.clone())), ObjectId(destination)]
    }

    pub(crate) fn to_proto(&self) -> v1::FileObject {
        v1::FileObject { id: Some(self.0.clone()) }
    }

    /// Returns a value that is equal for equal objects, and can be put in a set.
    pub(crate) fn key(&self) -> Vec<u8> {
        self.to_proto().encode_to_vec()
    }

    /// Returns whether this is an exchange such as `amq.topic`, which belongs to no file.
    pub(crate) fn is_standard(&self) -> bool {
        matches!(&self.0, Id::Exchange(name) if standard_exchange(name).is_some())
    }

    /// Deletes the object if it exists. The server refuses one with messages, and an exchange with bindings.
    pub(crate) async fn delete(&self, client: &Client) -> Result<(), Error> {
        let deleted = match &self.0 {
            Id::Queue(name) => client.delete_queue(name, true, false).await.map(drop),
            Id::Exchange(name) => client.delete_exchange_if_empty(name, true).await,
            Id::Binding(binding) => client.unbind(binding.clone().into()).await.map(drop),
            Id::Policy(name) => client.delete_policy(name).await,
            Id::OperatorPolicy(name) => client.delete_operator_policy(name).await,
            Id::Schedule(name) => client.delete_schedule(name).await,
            Id::Calendar(name) => client.delete_calendar(name).await,
        };
        match deleted {
            // After a deletion, `Unknown` means that a retry no longer found the object.
            Err(Error::NotFound(_) | Error::Unknown(_)) => Ok(()),
            deleted => deleted,
        }
    }
}

impl fmt::Display for ObjectId {
    fn fmt(&self, formatter: &mut fmt::Formatter<'_>) -> fmt::Result {
        match &self.0 {
            Id::Queue(name) => write!(formatter, "queue {name}"),
            Id::Exchange(name) => write!(formatter, "exchange {name}"),
            Id::Policy(name) => write!(formatter, "policy {name}"),
            Id::OperatorPolicy(name) => write!(formatter, "operator policy {name}"),
            Id::Schedule(name) => write!(formatter, "schedule {name}"),
            Id::Calendar(name) => write!(formatter, "calendar {name}"),
            Id::Binding(binding) => {
                let Binding { exchange, destination, routing_key, headers, .. } = Binding::from(binding.clone());
                let (Destination::Queue(destination) | Destination::ToExchange(destination)) = destination;
                write!(formatter, "binding from {exchange} to {destination}")?;
                if !routing_key.is_empty() {
                    write!(formatter, " with key {routing_key}")?;
                }
                if !headers.is_empty() {
                    write!(formatter, " with headers {headers:?}")?;
                }
                Ok(())
            }
        }
    }
}
