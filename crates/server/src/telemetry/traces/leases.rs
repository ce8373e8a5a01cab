//! Tracks deliveries of traced messages until they are acked or nacked.

use std::collections::BTreeMap;

use dwell_consensus::types::GroupId;
use dwell_machine::Lease;
use dwell_proto::v1;
use opentelemetry::trace::SpanContext;

/// The maximum number of tracked leases. Each uses about 300 bytes, or 1500 bytes with a maximum-length `tracestate`.
/// When the limit is exceeded, the oldest lease is evicted, and no span is recorded when its message is acked or
/// nacked.
const LEASES_MAX: usize = 16_384;

/// Leases of traced messages.
#[derive(Default)]
pub(super) struct Leases {
    /// The leases, keyed by Raft group and lease token. Within each group, tokens increase with every delivery.
    groups: BTreeMap<GroupId, BTreeMap<u64, Leased>>,
    count: usize,
}

/// A traced message that is leased to a consumer.
#[derive(Debug, Clone)]
pub(super) struct Leased {
    /// The span in which the message was published.
    pub message: SpanContext,
    /// The context of the message's delivery span.
    pub delivery: SpanContext,
    pub handle: v1::Handle,
    pub attempt: i64,
}

impl Leases {
    /// Tracks a lease. If the limit is exceeded, evicts the oldest lease from whichever Raft group has the most leases.
    pub fn insert(&mut self, group: GroupId, token: u64, leased: Leased) {
        if self.groups.entry(group).or_default().insert(token, leased).is_none() {
            self.count += 1;
        }
        if self.count > LEASES_MAX
            && let Some((&group, leases)) = self.groups.iter().max_by_key(|(_, leases)| leases.len())
            && let Some(&oldest) = leases.keys().next()
        {
            self.remove(group, oldest);
        }
    }

    /// Removes and returns the traced message for `lease`, if there is one.
    pub fn take(&mut self, group: GroupId, lease: &Lease) -> Option<Leased> {
        let leased = self.get(group, lease.token)?;
        (leased.handle.sequence == lease.sequence).then(|| self.remove(group, lease.token))?
    }

    pub fn is_empty(&self) -> bool {
        self.count == 0
    }

    pub fn get(&self, group: GroupId, token: u64) -> Option<&Leased> {
        self.groups.get(&group)?.get(&token)
    }

    fn remove(&mut self, group: GroupId, token: u64) -> Option<Leased> {
        let leases = self.groups.get_mut(&group)?;
        let leased = leases.remove(&token)?;
        self.count -= 1;
        if leases.is_empty() {
            self.groups.remove(&group);
        }
        Some(leased)
    }
}
