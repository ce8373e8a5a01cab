//! Exchanges and bindings.

use std::collections::BTreeMap;

use dwell_proto::v1;
use dwell_proto::v1::binding::Destination;

use crate::client::{Client, PAGE};
use crate::connection::retry::Policy;
use crate::types::declared::Declared;
use crate::types::error::Error;

/// Settings of an exchange.
#[derive(Debug, Clone, PartialEq)]
pub struct ExchangeSettings(v1::DeclareExchangeRequest);

impl ExchangeSettings {
    /// Creates settings for an exchange of the given kind.
    pub fn new(kind: v1::ExchangeKind) -> ExchangeSettings {
        ExchangeSettings(v1::DeclareExchangeRequest { kind: kind.into(), ..Default::default() })
    }

    /// Creates settings for a direct exchange, which matches routing keys exactly.
    pub fn direct() -> ExchangeSettings {
        ExchangeSettings::new(v1::ExchangeKind::Direct)
    }

    /// Creates settings for a topic exchange, which matches routing keys against patterns.
    ///
    /// A pattern consists of dot-separated words. `*` matches one word and `#` matches zero or more.
    pub fn topic() -> ExchangeSettings {
        ExchangeSettings::new(v1::ExchangeKind::Topic)
    }

    /// Creates settings for a fanout exchange, which routes every message to all bound queues and exchanges.
    pub fn fanout() -> ExchangeSettings {
        ExchangeSettings::new(v1::ExchangeKind::Fanout)
    }

    /// Creates settings for a headers exchange, which routes by message headers.
    pub fn headers() -> ExchangeSettings {
        ExchangeSettings::new(v1::ExchangeKind::Headers)
    }

    /// Creates settings for a consistent-hash exchange, which routes each message to one destination, selected by a
    /// hash of its routing key. Each binding key is a positive integer weight.
    pub fn consistent_hash() -> ExchangeSettings {
        ExchangeSettings::new(v1::ExchangeKind::ConsistentHash)
    }

    /// Makes a consistent-hash exchange hash this header instead of the routing key.
    pub fn hash_header(mut self, header: impl Into<String>) -> ExchangeSettings {
        self.0.hash_header = header.into();
        self
    }

    /// Makes a consistent-hash exchange hash this property instead of the routing key.
    pub fn hash_property(mut self, property: v1::HashProperty) -> ExchangeSettings {
        self.0.hash_property = property.into();
        self
    }

    /// Sets the alternate exchange, which receives unroutable messages. The alternate exchange does not have to exist.
    pub fn alternate(mut self, exchange: impl Into<String>) -> ExchangeSettings {
        self.0.alternate = exchange.into();
        self
    }

    /// Sets whether the exchange is deleted when its last outgoing binding is removed.
    pub fn auto_delete(mut self, auto_delete: bool) -> ExchangeSettings {
        self.0.auto_delete = auto_delete;
        self
    }

    /// Sets whether the exchange is internal. Clients cannot publish to an internal exchange. It receives only dead
    /// letters and messages routed from other exchanges.
    pub fn internal(mut self, internal: bool) -> ExchangeSettings {
        self.0.internal = internal;
        self
    }

    /// Sets whether delayed messages are routed when they become due, using the bindings that exist at that time.
    ///
    /// Until then, the messages wait in the queue `EXCHANGE@delayed`, which is created along with the exchange.
    pub fn routes_when_due(mut self, when_due: bool) -> ExchangeSettings {
        self.0.routes_when_due = when_due;
        self
    }

    /// Sets opaque declaration data; see [`QueueSettings::declared_with`](crate::QueueSettings::declared_with).
    pub fn declared_with(mut self, declared_with: impl Into<String>) -> ExchangeSettings {
        self.0.declared_with = declared_with.into();
        self
    }

    /// Returns the routing algorithm.
    pub fn kind(&self) -> v1::ExchangeKind {
        self.0.kind()
    }

    /// Converts the settings to the request that declares `exchange`, without a namespace.
    pub fn into_request(self, exchange: impl Into<String>) -> v1::DeclareExchangeRequest {
        v1::DeclareExchangeRequest { exchange: exchange.into(), ..self.0 }
    }
}

/// A rule that routes messages from an exchange to a queue or another exchange.
#[derive(Debug, Clone, PartialEq)]
pub struct Binding {
    /// The source exchange.
    pub exchange: String,
    /// The queue or exchange that receives matching messages.
    pub destination: Destination,
    /// The routing key to match, the pattern for a topic exchange, or the weight for a consistent-hash exchange.
    /// Fanout and headers exchanges ignore it.
    pub routing_key: String,
    /// The headers that a message must have. Only headers exchanges use this.
    pub headers: BTreeMap<String, String>,
    /// If `true`, a message needs to match only one of `headers` instead of all. Applies only to headers exchanges.
    pub match_any: bool,
    /// The required types of individual headers. Headers not listed here are compared as text, regardless of type.
    pub header_types: BTreeMap<String, v1::HeaderType>,
    /// Opaque data that distinguishes otherwise identical bindings. An empty value matches any other.
    pub declared_with: String,
}

impl Binding {
    /// Creates a binding from `exchange` to `queue`.
    pub fn to_queue(exchange: impl Into<String>, queue: impl Into<String>) -> Binding {
        Binding::new(exchange.into(), Destination::Queue(queue.into()))
    }

    /// Creates a binding from `exchange` to the exchange `to`.
    pub fn to_exchange(exchange: impl Into<String>, to: impl Into<String>) -> Binding {
        Binding::new(exchange.into(), Destination::ToExchange(to.into()))
    }

    /// Sets [`Binding::routing_key`].
    pub fn routing_key(mut self, routing_key: impl Into<String>) -> Binding {
        self.routing_key = routing_key.into();
        self
    }

    /// Adds an entry to [`Binding::headers`].
    pub fn header(mut self, key: impl Into<String>, value: impl Into<String>) -> Binding {
        self.headers.insert(key.into(), value.into());
        self
    }

    /// Adds a header that must match in both type and value.
    ///
    /// To match any value, pass [`HeaderType::Void`](v1::HeaderType::Void) and an empty `value`.
    pub fn typed_header(mut self, key: impl Into<String>, kind: v1::HeaderType, value: impl Into<String>) -> Binding {
        let key = key.into();
        self.header_types.insert(key.clone(), kind);
        self.header(key, value)
    }

    /// Sets [`Binding::match_any`].
    pub fn match_any(mut self) -> Binding {
        self.match_any = true;
        self
    }

    fn new(exchange: String, destination: Destination) -> Binding {
        let routing_key = Default::default();
        let headers = Default::default();
        let header_types = Default::default();
        let declared_with = Default::default();
        Binding { exchange, destination, routing_key, headers, match_any: false, header_types, declared_with }
    }
}

impl From<v1::Binding> for Binding {
    fn from(binding: v1::Binding) -> Binding {
        let typed = |(name, kind)| (name, v1::HeaderType::try_from(kind).unwrap_or_default());
        Binding {
            header_types: binding.header_types.into_iter().map(typed).collect(),
            exchange: binding.exchange,
            destination: binding.destination.unwrap_or(Destination::Queue(String::new())),
            routing_key: binding.routing_key,
            headers: binding.headers,
            match_any: binding.match_any,
            declared_with: binding.declared_with,
        }
    }
}

impl From<Binding> for v1::Binding {
    fn from(binding: Binding) -> v1::Binding {
        v1::Binding {
            header_types: binding.header_types.into_iter().map(|(name, kind)| (name, kind.into())).collect(),
            exchange: binding.exchange,
            destination: Some(binding.destination),
            routing_key: binding.routing_key,
            headers: binding.headers,
            match_any: binding.match_any,
            declared_with: binding.declared_with,
        }
    }
}

impl Client {
    /// Creates an exchange, or does nothing if it already exists with the same settings.
    ///
    /// # Errors
    ///
    /// Returns [`Error::AlreadyExists`] if the exchange exists with different settings.
    pub async fn declare_exchange(
        &self,
        exchange: impl Into<String>,
        settings: ExchangeSettings,
    ) -> Result<Declared, Error> {
        let message = settings.into_request(exchange);
        let v1::DeclareExchangeResponse { created, warnings } = self.core.call(Policy::DECLARE, message).await.result?;
        Ok(Declared { created, warnings, ..Declared::default() })
    }

    /// Deletes an exchange and all bindings to and from it.
    ///
    /// # Errors
    ///
    /// - [`Error::NotFound`] if the exchange does not exist.
    /// - [`Error::FailedPrecondition`] if `if_unused` is set and the exchange has a binding.
    /// - [`Error::Unknown`] if a response was lost and the exchange no longer existed when the call was retried.
    pub async fn delete_exchange(&self, exchange: impl Into<String>, if_unused: bool) -> Result<(), Error> {
        let message = v1::DeleteExchangeRequest { exchange: exchange.into(), if_unused, if_empty: false };
        self.core.call(Policy::WRITE, message).await.deleted().map(drop)
    }

    /// Like [`Client::delete_exchange`], but fails with [`Error::FailedPrecondition`] if the exchange holds messages.
    pub async fn delete_exchange_if_empty(&self, exchange: impl Into<String>, if_unused: bool) -> Result<(), Error> {
        let message = v1::DeleteExchangeRequest { exchange: exchange.into(), if_unused, if_empty: true };
        self.core.call(Policy::WRITE, message).await.deleted().map(drop)
    }

    /// Returns the exchange with the given name, or `None` if it does not exist.
    ///
    /// # Errors
    ///
    /// Returns [`Error::PermissionDenied`] if the user has no permission on the name.
    pub async fn find_exchange(&self, exchange: &str) -> Result<Option<v1::Exchange>, Error> {
        let message = v1::ListExchangesRequest {
            prefix: exchange.to_owned(),
            exact: !exchange.is_empty(),
            page_size: 1,
            ..Default::default()
        };
        // An empty name cannot be matched exactly, and lists the first exchange.
        Ok(self.read(message).await?.exchanges.into_iter().next().filter(|first| first.name == exchange))
    }

    /// Returns all exchanges whose names start with `prefix`, sorted by name.
    pub async fn list_exchanges(&self, prefix: impl Into<String>) -> Result<Vec<v1::Exchange>, Error> {
        let prefix: String = prefix.into();
        let request =
            |page_token| v1::ListExchangesRequest { prefix: prefix.clone(), page_size: PAGE, page_token, exact: false };
        self.read_pages(request, |page| (page.exchanges, page.next_page_token)).await
    }

    /// Creates a binding, or does nothing if it already exists.
    ///
    /// # Errors
    ///
    /// Returns [`Error::NotFound`] if the source or the destination does not exist.
    pub async fn bind(&self, binding: Binding) -> Result<Declared, Error> {
        let message = v1::BindRequest { binding: Some(binding.into()) };
        let v1::BindResponse { created, warnings } = self.core.call(Policy::DECLARE, message).await.result?;
        Ok(Declared { created, warnings, ..Declared::default() })
    }

    /// Removes the binding that exactly matches `binding`. Returns `false` if there is none.
    pub async fn unbind(&self, binding: Binding) -> Result<bool, Error> {
        let message = v1::UnbindRequest { binding: Some(binding.into()) };
        Ok(self.core.call(Policy::WRITE, message).await.result?.existed)
    }

    /// Returns the bindings of an exchange in creation order. An empty name selects all exchanges.
    pub async fn list_bindings(&self, exchange: impl Into<String>) -> Result<Vec<Binding>, Error> {
        self.read_bindings(v1::ListBindingsRequest { exchange: exchange.into(), ..Default::default() }).await
    }

    /// Returns the bindings to a queue in creation order.
    pub async fn list_queue_bindings(&self, queue: impl Into<String>) -> Result<Vec<Binding>, Error> {
        self.read_bindings(v1::ListBindingsRequest { queue: queue.into(), ..Default::default() }).await
    }

    async fn read_bindings(&self, filter: v1::ListBindingsRequest) -> Result<Vec<Binding>, Error> {
        let request = |page_token| v1::ListBindingsRequest { page_size: PAGE, page_token, ..filter.clone() };
        let bindings = self.read_pages(request, |page| (page.bindings, page.next_page_token)).await?;
        Ok(bindings.into_iter().map(Binding::from).collect())
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn binding_round_trips_through_protobuf() {
        let binding = Binding::to_exchange("a", "b").routing_key("k.*").header("h", "v").match_any();
        let binding = binding.typed_header("size", v1::HeaderType::Integer, "5");
        assert_eq!(Binding::from(v1::Binding::from(binding.clone())), binding);
        let binding = Binding::to_queue("a", "q");
        assert_eq!(Binding::from(v1::Binding::from(binding.clone())), binding);
    }
}
