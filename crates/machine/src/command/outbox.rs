//! Commands that maintain the status of PostgreSQL outboxes.

/// The identity of an outbox. It includes the user, so that nobody can overwrite the reports of another user's relay.
#[derive(Clone, PartialEq, Eq, PartialOrd, Ord, prost::Message)]
pub struct OutboxId {
    /// The relay's user, which is empty without authentication.
    #[prost(string, tag = "1")]
    pub user: String,
    /// The name that the relay chose.
    #[prost(string, tag = "2")]
    pub name: String,
}

/// A relay's report. It creates the outbox if necessary, and ends an absence.
#[derive(Clone, PartialEq, Eq, prost::Message)]
pub struct OutboxReport {
    /// The outbox.
    #[prost(message, required, tag = "1")]
    pub id: OutboxId,
    /// The number of rows that the relay has set aside.
    #[prost(uint64, tag = "2")]
    pub failed_rows: u64,
    /// A description of what is wrong, or an empty string.
    #[prost(string, tag = "3")]
    pub problem: String,
}
