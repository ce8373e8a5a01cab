//! The stored record for an exchange.

use prost::Message;

use crate::command::DeclareExchange;

/// A row of [`crate::Table::Exchanges`].
#[derive(Clone, PartialEq, Message)]
pub(crate) struct ExchangeRecord {
    #[prost(message, required, tag = "1")]
    pub declaration: DeclareExchange,
    #[prost(uint64, tag = "2")]
    pub created_at_ms: u64,
    /// The name of the policy that applies to the exchange, or empty if there is none.
    #[prost(string, tag = "10")]
    pub policy: String,
    /// The alternate exchange from the policy. Empty if the exchange was declared with its own.
    #[prost(string, tag = "11")]
    pub policy_alternate: String,
}

impl ExchangeRecord {
    /// Returns the name of the effective alternate exchange, which is empty if there is none.
    pub fn alternate(&self) -> &str {
        if self.policy_alternate.is_empty() { &self.declaration.alternate } else { &self.policy_alternate }
    }
}
