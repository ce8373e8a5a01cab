//! Keeps a slow link from costing a stream's deliveries their leases or attempts.

use std::collections::BTreeMap;

use dwell_consensus::group::Consistency;
use dwell_consensus::proposer::Batching;
use dwell_machine::{Command, Delivery, Extend, Lease};
use dwell_proto::v1;
use futures::future::FutureExt as _;
use rustc_hash::FxHashMap;

use super::attachment::DetachReason;
use super::consumer::Phase;
use super::{ConsumerStream, Done};

/// A delivery that has not reached its client.
#[derive(Clone, Copy)]
pub(super) struct InTransit {
    attachment: u64,
    lease: Lease,
    pub(super) has_deadline: bool,
}

impl InTransit {
    pub(super) fn new(attachment: u64, delivery: &Delivery) -> InTransit {
        let lease = Lease { sequence: delivery.sequence, token: delivery.token };
        InTransit { attachment, lease, has_deadline: delivery.deadline_ms != 0 }
    }
}

impl ConsumerStream {
    /// Restarts the work timeout of the deliveries that a slow link holds up.
    pub(super) async fn extend_delayed(&mut self) {
        if !self.transit.is_delayed() || !self.may_submit() || self.stopping_node().is_some() {
            return;
        }
        let mut leases: BTreeMap<u32, Vec<Lease>> = BTreeMap::new();
        let waiting = self.waiting();
        for delivery in self.transit.iter().chain(&waiting).filter(|delivery| delivery.has_deadline) {
            if let Some(number) = self.numbers.get(&delivery.attachment) {
                leases.entry(*number).or_default().push(delivery.lease);
            }
        }
        for (number, leases) in leases {
            self.restart_timeouts(number, leases).await;
        }
    }

    /// Does for a coordinator's link to its client what this stream does for its own.
    pub(super) async fn on_unsent(&mut self, number: u32, v1::Unsent { first_token, is_disconnected }: v1::Unsent) {
        if is_disconnected {
            return self.leave(number, DetachReason::Broken { started: None, unsent: first_token });
        }

        let Some(&Phase::Attached { consumer }) = self.consumers.get(&number).map(|it| &it.phase) else { return };
        let group = self.handler.executor.group();
        let leases =
            group.read(Consistency::Stale, move |machine| machine.expiring_leases(consumer, first_token)).await;
        if let Some(leases) = leases.ok().filter(|leases| !leases.is_empty()) {
            self.restart_timeouts(number, leases).await;
        }
    }

    async fn restart_timeouts(&mut self, number: u32, leases: Vec<Lease>) {
        let Some(queue) = self.consumers.get(&number).map(|consumer| consumer.queue.clone()) else { return };
        let command = Command::Extend(Extend { queue, leases, lease_timeout_ms: 0 });
        let pending = self.handler.executor.group().proposer.submit(command, Batching::Immediate).await;
        // After a failure, the leases time out as usual.
        self.pending.push(pending.wait().map(|_| Done::Extended).boxed());
    }

    /// Returns the token of each attachment's first unsent delivery, if a disconnect has interrupted a slow transfer.
    pub(super) fn first_unsent(&mut self) -> FxHashMap<u64, u64> {
        let mut tokens = FxHashMap::default();
        if self.transit.is_slow() {
            let waiting = self.waiting();
            for delivery in self.transit.unsent().chain(&waiting) {
                tokens.entry(delivery.attachment).or_insert(delivery.lease.token);
            }
        }
        tokens
    }

    /// Returns the deliveries that wait behind those in `transit`.
    fn waiting(&mut self) -> Vec<InTransit> {
        let throttled = self.throttled.iter().map(|throttled| (throttled.attachment, &throttled.delivery));
        let waiting = throttled.chain(self.subscription.deliveries());
        waiting.map(|(attachment, delivery)| InTransit::new(attachment, delivery)).collect()
    }
}
