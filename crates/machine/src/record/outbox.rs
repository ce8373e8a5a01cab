//! The stored status of an outbox.

use crate::command::OutboxReport;

/// A row of [`crate::Table::Outboxes`].
#[derive(Clone, PartialEq, Eq, prost::Message)]
pub struct OutboxRecord {
    /// The relay's last report.
    #[prost(message, required, tag = "1")]
    pub report: OutboxReport,
    /// A cluster time since which no relay has reported, if a leader has found the relay absent.
    #[prost(uint64, optional, tag = "2")]
    pub absent_since_ms: Option<u64>,
}

impl OutboxRecord {
    /// Returns whether a leader has found the relay absent.
    pub fn is_absent(&self) -> bool {
        self.absent_since_ms.is_some()
    }

    /// Returns whether the relay is absent or has reported a problem.
    pub fn is_unhealthy(&self) -> bool {
        self.is_absent() || !self.report.problem.is_empty()
    }
}
