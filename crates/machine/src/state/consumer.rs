//! A consumer session.

use super::user_quotas::Account;
use crate::record::{ConsumerRecord, LeaseRecord};
use crate::store::SortedMap;

/// A consumer's session. Command handlers can only read it, and must make changes through
/// [`Consumers`](super::Consumers).
#[derive(Debug)]
pub(crate) struct Consumer {
    pub key: u64,
    pub row: ConsumerRecord,
    /// The user account that is charged for this consumer and its prefetch credit when quotas are enforced.
    pub account: Account,
    /// The sequence numbers of the messages leased to the consumer.
    pub held: SortedMap<u64, ()>,
    /// Whether the consumer holds a suspected poison message, and therefore must not receive any other message.
    pub holds_alone: bool,
}

/// Whether a consumer can accept another message.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum Availability {
    Unavailable,
    Available,
    /// The consumer holds no leases, so it can also accept a suspected poison message.
    Idle,
}

impl Consumer {
    pub fn is_attached(&self) -> bool {
        self.row.session_deadline_ms == 0
    }

    #[inline]
    pub fn availability(&self) -> Availability {
        let has_credit = self.held.len() < self.row.credit as usize && self.row.demand != Some(0);
        if !self.is_attached() || !has_credit || self.holds_alone || self.row.exclusive_owner || self.row.cancelled {
            Availability::Unavailable
        } else if self.held.is_empty() {
            Availability::Idle
        } else if self.row.is_draining {
            Availability::Unavailable
        } else {
            Availability::Available
        }
    }

    /// Returns whether ending the session while `lease` is still held counts as a delivery attempt.
    pub fn has_attempted(&self, lease: &LeaseRecord) -> bool {
        !self.row.detached_cleanly && self.row.attempted_through.is_none_or(|last| lease.token <= last)
    }

    /// Returns the number of leases reserved for the consumer: its credit or the number of leases that it holds,
    /// whichever is larger. A consumer can hold more leases than its credit after the credit is lowered.
    pub fn reserved_leases(&self) -> usize {
        self.held.len().max(self.row.credit as usize)
    }
}
