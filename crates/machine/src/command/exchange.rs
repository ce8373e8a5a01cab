//! Commands for exchanges and bindings.

use std::collections::BTreeMap;

use super::message::HeaderType;

/// A command that creates an exchange. If the exchange already exists, the command checks that its settings match.
#[derive(Clone, PartialEq, Eq, prost::Message)]
pub struct DeclareExchange {
    /// The exchange's name. Must not be empty.
    #[prost(string, tag = "1")]
    pub exchange: String,
    /// The exchange type.
    #[prost(enumeration = "ExchangeKind", tag = "2")]
    pub kind: i32,
    /// The name of the alternate exchange, which receives unroutable messages. Empty if there is none. The named
    /// exchange does not have to exist.
    #[prost(string, tag = "3")]
    pub alternate: String,
    /// The user who declares the exchange, or empty if authentication is disabled.
    #[prost(string, tag = "4")]
    pub owner: String,
    /// Whether to delete the exchange when its last outgoing binding is removed. An exchange that never had a binding
    /// is kept.
    #[prost(bool, tag = "5")]
    pub auto_delete: bool,
    /// Whether clients are prohibited from publishing directly to the exchange. It can still receive dead letters, as
    /// well as messages from other exchanges.
    #[prost(bool, tag = "6")]
    pub internal: bool,
    /// Whether delayed messages wait in the exchange's [holding queue](holding_queue) and are routed when they are due.
    #[prost(bool, tag = "7")]
    pub routes_when_due: bool,
    /// Protocol-specific declaration arguments, such as AMQP arguments, that have no equivalent Dwell setting. See
    /// [`super::DeclareQueue::declared_with`].
    #[prost(string, tag = "8")]
    pub declared_with: String,
    /// The header that a consistent-hash exchange hashes instead of the routing key, or empty for none.
    #[prost(string, tag = "9")]
    pub hash_header: String,
    /// The property that a consistent-hash exchange hashes instead of the routing key.
    #[prost(enumeration = "HashProperty", tag = "10")]
    pub hash_property: i32,
}

/// An exchange's delayed messages are held in a queue whose name is the exchange name followed by this suffix.
pub const HOLDING_QUEUE_SUFFIX: &str = "@delayed";

/// Returns the name of an exchange's holding queue, where delayed messages wait until they are due to be routed.
pub fn holding_queue(exchange: &str) -> String {
    format!("{exchange}{HOLDING_QUEUE_SUFFIX}")
}

/// The type of an exchange, which determines how messages are matched against bindings.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, prost::Enumeration)]
#[repr(i32)]
pub enum ExchangeKind {
    /// Matches bindings whose key equals the message's routing key.
    Direct = 0,
    /// Matches the routing key against patterns of dot-separated words, where `*` matches one word and `#` matches zero
    /// or more words.
    Topic = 1,
    /// Routes each message to all bound destinations.
    Fanout = 2,
    /// Routes by headers. A binding matches if the message has all of the binding's headers, or at least one of them if
    /// `match_any` is set.
    Headers = 3,
    /// Routes each message to one destination, selected by a hash of the routing key. Binding keys are weights.
    ConsistentHash = 4,
}

/// A message property that a consistent-hash exchange can hash.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, prost::Enumeration)]
#[repr(i32)]
pub enum HashProperty {
    /// No property is hashed.
    Unspecified = 0,
    /// The message ID.
    MessageId = 1,
    /// The correlation ID.
    CorrelationId = 2,
    /// The AMQP `timestamp` property.
    Timestamp = 3,
}

/// A command that deletes an exchange and its bindings.
#[derive(Clone, PartialEq, Eq, prost::Message)]
pub struct DeleteExchange {
    /// The exchange's name.
    #[prost(string, tag = "1")]
    pub exchange: String,
    /// Whether to refuse the deletion if the exchange has bindings.
    #[prost(bool, tag = "2")]
    pub if_unused: bool,
    /// Whether to refuse the deletion if the exchange holds delayed messages.
    #[prost(bool, tag = "3")]
    pub if_empty: bool,
}

/// A rule that routes matching messages from an exchange to a queue or another exchange.
#[derive(Clone, PartialEq, Eq, PartialOrd, Ord, prost::Message)]
pub struct Binding {
    /// The name of the source exchange.
    #[prost(string, tag = "1")]
    pub exchange: String,
    /// Whether the destination is a queue or an exchange.
    #[prost(enumeration = "DestinationKind", tag = "2")]
    pub destination_kind: i32,
    /// The name of the destination queue or exchange.
    #[prost(string, tag = "3")]
    pub destination: String,
    /// The routing key or pattern to match, or a consistent-hash weight. Ignored by fanout and headers exchanges.
    #[prost(string, tag = "4")]
    pub routing_key: String,
    /// The headers to match. Used only by headers exchanges.
    #[prost(btree_map = "string, string", tag = "5")]
    pub headers: BTreeMap<String, String>,
    /// Whether one matching header is enough. Used only by headers exchanges.
    #[prost(bool, tag = "6")]
    pub match_any: bool,
    /// The types that the headers in `headers` must have to match. Headers not listed here are compared as text,
    /// regardless of their type.
    #[prost(btree_map = "string, enumeration(HeaderType)", tag = "7")]
    pub header_types: BTreeMap<String, i32>,
    /// Protocol-specific data that distinguishes otherwise identical bindings. An empty value matches any other. This
    /// must remain the last field, because lookups rely on the sort order.
    #[prost(string, tag = "8")]
    pub declared_with: String,
}

/// The kind of destination that a binding routes to.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, prost::Enumeration)]
#[repr(i32)]
pub enum DestinationKind {
    /// A queue.
    Queue = 0,
    /// An exchange.
    Exchange = 1,
}

/// A command that removes a binding.
#[derive(Clone, PartialEq, Eq, prost::Message)]
pub struct Unbind {
    /// The binding to remove, exactly as it was created.
    #[prost(message, required, tag = "1")]
    pub binding: Binding,
}

impl Binding {
    /// Estimates the binding's memory use in bytes, excluding the fixed overhead. The estimate includes one routing
    /// index node for each header and for each word of the routing key.
    pub(crate) fn memory_bytes(&self) -> usize {
        const WORD_BYTES: usize = 300;
        const HEADER_BYTES: usize = 2000;
        /// Each binding is stored three times: in the ID index, in the value index and in the exchange's router.
        const TIMES_KEPT: usize = 3;
        let texts: usize = self.headers.iter().map(|(name, value)| name.len() + value.len()).sum();
        let nodes = self.routing_key.matches('.').count() * WORD_BYTES + self.headers.len() * HEADER_BYTES;
        let types: usize = self.header_types.keys().map(|name| name.len() + crate::limits::HEADER_BYTES).sum();
        nodes + (self.routing_key.len() + self.declared_with.len() + texts + types) * TIMES_KEPT
    }
}
