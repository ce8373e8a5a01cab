//! The state of one consumer on a consume stream.

use dwell_consensus::proposer::Batching;
use dwell_machine::Attach;
use dwell_proto::v1;

use super::attachment::{Attachment, DetachReason};
use crate::broker::dispatcher::StreamEvent;

pub(super) struct StreamConsumer {
    pub(super) queue: String,
    pub(super) consumer_id: String,
    /// The ID under which the state machine records that this consumer is attached to the stream.
    pub(super) attachment_id: u64,
    pub(super) attachment: Attachment,
    pub(super) exclusive_owner: bool,
    pub(super) holding: HeldLeases,
    /// The client's latest request to change the credit.
    pub(super) requested_credit: v1::SetCredit,
    /// Whether `requested_credit` could not be granted in full, and must be retried.
    pub(super) is_credit_deferred: bool,
    /// The number of consecutive retry ticks at which the credit was still deferred.
    pub(super) deferred_ticks: u64,
    /// Whether the consumer is in on-demand mode, as last reported to the client.
    pub(super) on_demand: bool,
    /// The lease token of the newest delivery that the client has started to process, or `None` if the client does not
    /// report its progress.
    pub(super) started: Option<u64>,
    pub(super) phase: Phase,
}

pub(super) enum Phase {
    /// The attach command is in flight. The log entry that attaches the consumer may also deliver messages to it, so
    /// events are buffered in `early`. Any credit change is held in `credit` until the consumer is attached.
    Attaching { early: Vec<StreamEvent>, credit: Option<v1::SetCredit> },
    /// The consumer is attached. `consumer` is its numeric ID in the state machine.
    Attached { consumer: u64 },
}

impl StreamConsumer {
    /// Counts a retry tick, and returns the deferred credit change if it is due. Retries back off, because each one is a
    /// log entry.
    pub(super) fn credit_to_retry(&mut self) -> Option<v1::SetCredit> {
        const TICKS_BETWEEN_RETRIES_MAX: u64 = 16;
        let ticks = if self.is_credit_deferred { self.deferred_ticks + 1 } else { 0 };
        self.deferred_ticks = ticks;
        let is_due = ticks.is_power_of_two() || ticks.is_multiple_of(TICKS_BETWEEN_RETRIES_MAX);
        (self.is_credit_deferred && is_due).then_some(self.requested_credit)
    }

    /// Detaches the consumer after a client or connection failure. See [`dwell_machine::Detach::unsent`].
    pub(super) fn abort(self, unsent: u64) {
        drop(self.attachment.leave(DetachReason::Broken { started: self.started, unsent }));
    }

    /// Marks the consumer as attached. Returns the events and any credit request that were buffered while it was
    /// attaching.
    pub(super) fn attached(&mut self, consumer: u64) -> (Vec<StreamEvent>, Option<v1::SetCredit>) {
        match std::mem::replace(&mut self.phase, Phase::Attached { consumer }) {
            Phase::Attaching { early, credit } => (early, credit),
            Phase::Attached { .. } => (Vec::new(), None),
        }
    }
}

/// An estimate of how many leases a consumer holds, tracked by its stream.
pub(super) struct HeldLeases {
    pub(super) credit: u32,
    /// The estimated number of leases that the consumer holds. Only acks decrement this count, so it may be too high.
    /// Overestimating is safe, because it only causes acks to be committed sooner.
    leases: usize,
    /// Whether any delivered message belonged to an ordering group.
    in_groups: bool,
}

impl HeldLeases {
    pub(super) fn new(attach: &Attach) -> HeldLeases {
        HeldLeases { credit: attach.credit, leases: attach.holding.len(), in_groups: false }
    }

    pub(super) fn take(&mut self, delivery: &v1::Delivery) {
        self.leases += 1;
        // If the delivery omits the message's contents, the ordering group is unknown. Assume that the message belongs
        // to a group.
        self.in_groups |= !delivery.group.is_empty() || delivery.omitted_bytes > 0;
    }

    /// Counts a delivery whose message has not been loaded, and so may belong to an ordering group.
    pub(super) fn take_unloaded(&mut self) {
        self.leases += 1;
        self.in_groups = true;
    }

    /// Records that `leases` messages were acknowledged, and returns the batching mode for the ack.
    ///
    /// The ack is committed immediately if another delivery may be waiting for it, which happens when messages use
    /// ordering groups or the consumer is low on credit. Otherwise, the ack can wait to be batched with other commands.
    pub(super) fn settle(&mut self, leases: usize) -> Batching {
        let credit_is_short = self.leases.saturating_mul(2) >= self.credit as usize;
        self.leases = self.leases.saturating_sub(leases);
        if self.in_groups || credit_is_short { Batching::Immediate } else { Batching::Linger }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn an_ack_is_urgent_if_it_may_block_a_delivery() {
        let batching = |credit, leases, in_groups| HeldLeases { credit, leases, in_groups }.settle(1);
        assert_eq!(batching(1, 1, false), Batching::Immediate, "no credit is left");
        assert_eq!(batching(10, 5, false), Batching::Immediate);
        assert_eq!(batching(1000, 1, false), Batching::Linger);
        assert_eq!(batching(1000, 1, true), Batching::Immediate, "the group's next message waits");
    }
}
