//! Leases, and the runs in which they are stored.

use std::sync::Arc;

use prost::Message;

use super::message::Ticket;

/// The maximum number of leases in a run.
const RUN_LEASES_MAX: usize = 512;

/// The lease on one message.
#[derive(Clone, Copy, PartialEq, Eq, Message)]
pub(crate) struct LeaseRecord {
    #[prost(message, required, tag = "1")]
    pub ticket: Ticket,
    #[prost(uint64, tag = "2")]
    pub due_at_ms: u64,
    #[prost(uint64, tag = "3")]
    pub token: u64,
    /// The key of the consumer that holds the lease, or 0 if the message was fetched by a receive request.
    #[prost(uint64, tag = "4")]
    pub consumer: u64,
    /// The lease's deadline on the monotonic (elapsed time) clock, or 0 if the lease lasts as long as the consumer's
    /// session.
    #[prost(uint64, tag = "5")]
    pub deadline_ms: u64,
    /// The sequence number of a newer message with the same ID that waits for this lease to end, or 0. That message may
    /// have been removed since.
    #[prost(uint64, tag = "6")]
    pub successor: u64,
    /// Whether the holder has other messages, which may be the reason that this lease is never settled.
    #[prost(bool, tag = "7")]
    pub is_shared: bool,
    #[prost(uint64, tag = "8")]
    pub sequence: u64,
}

impl LeaseRecord {
    /// The token of a lease that a restore has invalidated. No delivery has this token.
    pub const INVALIDATED: u64 = 0;

    /// Returns this lease without a holder, and already expired.
    pub fn invalidated(self) -> LeaseRecord {
        LeaseRecord { token: LeaseRecord::INVALIDATED, consumer: 0, deadline_ms: 1, ..self }
    }

    /// Returns the time since which the message has been expected to succeed.
    pub fn pending_since_ms(&self) -> u64 {
        if self.ticket.pending_since_ms == 0 { self.due_at_ms } else { self.ticket.pending_since_ms }
    }

    /// Returns whether a client that sends `token` holds this lease. Nobody holds an invalidated lease.
    #[inline]
    pub fn has_token(&self, token: u64) -> bool {
        self.token == token && token != LeaseRecord::INVALIDATED
    }
}

/// A row of [`crate::Table::Leases`]: the remaining leases of a run.
#[derive(Clone, PartialEq, Message)]
pub(crate) struct LeaseRunRecord {
    #[prost(message, repeated, tag = "1")]
    pub leases: Vec<LeaseRecord>,
}

/// A [`LeaseRunRecord`] in memory. Clones share the leases, so ending one and storing the run copies only a bitmap.
#[derive(Debug, Clone, Default)]
pub(crate) struct LeaseRun {
    leases: Arc<Vec<LeaseRecord>>,
    ended: [u64; RUN_LEASES_MAX / 64],
}

impl LeaseRun {
    #[inline]
    pub fn is_full(&self) -> bool {
        self.leases.len() == RUN_LEASES_MAX
    }

    /// Adds a lease to a run that is not full, and returns its index.
    #[inline]
    pub fn push(&mut self, lease: LeaseRecord) -> usize {
        let leases = Arc::make_mut(&mut self.leases);
        // With many queues, most runs have one lease. A larger allocation would be compacted at once.
        leases.reserve_exact(leases.is_empty().into());
        leases.push(lease);
        self.leases.len() - 1
    }

    #[inline]
    pub fn get(&self, index: usize) -> &LeaseRecord {
        &self.leases[index]
    }

    #[inline]
    pub fn end(&mut self, index: usize) {
        self.ended[index / 64] |= 1 << (index % 64);
    }

    /// Returns the number of leases that have not ended.
    pub fn count(&self) -> usize {
        self.leases.len() - self.ended.iter().map(|bits| bits.count_ones() as usize).sum::<usize>()
    }

    /// Returns the number of leases for which the run has memory.
    pub fn capacity(&self) -> usize {
        self.leases.capacity()
    }

    pub fn record(&self) -> LeaseRunRecord {
        let remaining =
            self.leases.iter().enumerate().filter(|(index, _)| self.ended[index / 64] >> (index % 64) & 1 == 0);
        let mut leases = Vec::with_capacity(self.count());
        leases.extend(remaining.map(|(_, lease)| *lease));
        LeaseRunRecord { leases }
    }

    /// Returns `None` if the record has too many leases.
    pub fn restore(LeaseRunRecord { leases }: LeaseRunRecord) -> Option<LeaseRun> {
        (leases.len() <= RUN_LEASES_MAX).then(|| LeaseRun { leases: Arc::new(leases), ended: Default::default() })
    }
}
