//! One consumer of a coordinated stream, and its settlements.

use std::collections::{BTreeMap, VecDeque};
use std::time::Duration;

use dwell_proto::v1::consume_request::Request;
use dwell_proto::v1::{self, Lease};
use tokio::time::Instant;

use super::pull::Pull;
use crate::split::leases_by_partition;

/// The time for which a settlement waits for a partition that is not attached. Its leases are then reported as lost, so
/// that the client goes on with the other partitions.
const SETTLEMENT_WAIT: Duration = Duration::from_secs(5);

/// The consumer's relation to one partition.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Phase {
    /// The partition was unavailable, and is tried again.
    Unattached,
    Attaching,
    Attached,
    /// The consumer has been closed or detached there.
    Ended,
}

/// An ack, nack or extension whose response is incomplete.
#[derive(Debug)]
struct Settlement {
    response: v1::Settled,
    leases: usize,
    /// The parts that have been sent and not answered.
    in_flight: usize,
    /// The parts for partitions that are not attached.
    waiting: BTreeMap<usize, Request>,
    waits_until: Instant,
    /// A client takes the response to mean that whatever its earlier requests have leased has arrived.
    mark: Vec<u64>,
}

#[derive(Debug)]
pub struct Consumer {
    /// The client's number for the consumer.
    pub number: u32,
    /// The client's request, without `holding`.
    pub attach: v1::Attach,
    /// The leases that the client holds in each partition that is not attached yet.
    holding: BTreeMap<usize, Vec<Lease>>,
    pub phases: Vec<Phase>,
    /// The highest lease token that has come from each partition, on this stream or an earlier one.
    pub last_tokens: Vec<u64>,
    /// Whether the client has received `Attached`.
    pub is_announced: bool,
    /// The request with which the client has closed or detached the consumer.
    pub leaving: Option<Request>,
    pub pull: Pull,
    /// The settlements, by the ID that their parts carry.
    settlements: BTreeMap<u64, Settlement>,
    last_settlement: u64,
    /// The requests that the session must send, with their partitions.
    pub outbox: VecDeque<(usize, Request)>,
}

impl Consumer {
    pub fn new(number: u32, mut attach: v1::Attach, partitions: usize) -> Consumer {
        let credit = if attach.paused || attach.cancelled { 0 } else { attach.credit };
        let mut pull = Pull::new(partitions, credit, rand::random_range(0..partitions));
        let holding = leases_by_partition(std::mem::take(&mut attach.holding), partitions);
        holding.iter().for_each(|(partition, leases)| pull.set_held(*partition, leases.len()));

        if attach.consumer_id.is_empty() {
            attach.consumer_id = format!("{:032x}", rand::random::<u128>());
        }
        // A partition in which the client holds nothing would otherwise take it for a new process.
        attach.reconnecting |= !holding.is_empty();
        let last_token = |partition| holding.get(&partition)?.iter().map(|lease| lease.token).max();
        let last_tokens = (0..partitions).map(|partition| last_token(partition).unwrap_or(0)).collect();
        Consumer {
            number,
            last_tokens,
            attach: v1::Attach { paused: true, is_pulled: true, ..attach },
            holding,
            phases: vec![Phase::Unattached; partitions],
            is_announced: false,
            leaving: None,
            pull,
            settlements: BTreeMap::new(),
            last_settlement: 0,
            outbox: VecDeque::new(),
        }
    }

    /// Returns whether the client holds leases in a partition that it has not reached.
    pub fn holds_unattached(&self) -> bool {
        self.holding.values().any(|leases| !leases.is_empty())
    }

    /// Returns the number of leases that are being settled. An empty request counts as one.
    pub fn settling(&self) -> usize {
        self.settlements.values().map(|settlement| settlement.leases.max(1)).sum()
    }

    /// Attaches to the partitions that have not been reached.
    pub fn attach_missing(&mut self) {
        for (partition, phase) in self.phases.iter_mut().enumerate().filter(|(_, it)| **it == Phase::Unattached) {
            *phase = Phase::Attaching;
            let holding = self.holding.get(&partition).cloned().unwrap_or_default();
            self.outbox.push_back((partition, Request::Attach(v1::Attach { holding, ..self.attach.clone() })));
        }
    }

    pub fn on_attached(&mut self, partition: usize) {
        self.phases[partition] = Phase::Attached;
        self.holding.remove(&partition);
        for settlement in self.settlements.values_mut() {
            if let Some(part) = settlement.waiting.remove(&partition) {
                settlement.in_flight += 1;
                self.outbox.push_back((partition, part));
            }
        }

        if self.attach.cancelled {
            self.outbox.push_back((partition, cancellation()));
        }
        self.outbox.extend(self.leaving.clone().map(|request| (partition, request)));
    }

    /// Sends a request to the partitions that are attached. [`Self::on_attached`] makes up for the others.
    pub fn broadcast(&mut self, request: &Request) {
        let attached = self.phases.iter().enumerate().filter(|(_, phase)| **phase == Phase::Attached);
        self.outbox.extend(attached.map(|(partition, _)| (partition, request.clone())));
    }

    pub fn cancel(&mut self) {
        if !std::mem::replace(&mut self.attach.cancelled, true) {
            self.broadcast(&cancellation());
        }
    }

    /// Divides an ack, a nack or an extension among the partitions.
    pub fn settle(&mut self, mut request: Request, now: Instant) {
        let Some((request_id, leases)) = fields_of(&mut request) else { return };
        self.last_settlement += 1;
        let mut response = v1::Settled { request_id: *request_id, ..v1::Settled::default() };
        *request_id = self.last_settlement;

        let count = leases.len();
        if count == 0 {
            response.refused = Some(v1::Failure::invalid_field("leases", "must not be empty"));
        }
        // No message has this number. Clients use it to learn that their earlier requests have been applied.
        response.lost = leases.extract_if(.., |lease| lease.sequence == 0).collect();

        let mut in_flight = 0;
        let mut waiting = BTreeMap::new();
        for (partition, leases) in leases_by_partition(std::mem::take(leases), self.phases.len()) {
            let mut part = request.clone();
            fields_of(&mut part).into_iter().for_each(|(_, of_part)| of_part.clone_from(&leases));
            if self.phases[partition] == Phase::Attached {
                in_flight += 1;
                self.outbox.push_back((partition, part));
            } else {
                waiting.insert(partition, part);
            }
        }

        let waits_until = now + SETTLEMENT_WAIT;
        let settlement =
            Settlement { response, leases: count, in_flight, waiting, waits_until, mark: self.pull.mark() };
        self.settlements.insert(self.last_settlement, settlement);
    }

    pub fn on_settled(&mut self, part: v1::Settled) {
        let Some(settlement) = self.settlements.get_mut(&part.request_id) else { return };
        settlement.in_flight -= 1;
        settlement.response.lost.extend(part.lost);
        settlement.response.refused = settlement.response.refused.take().or(part.refused);
    }

    /// Gives up the parts of settlements that have waited too long, or all if the consumer `is_ending`. Their messages are
    /// delivered again.
    pub fn expire_settlements(&mut self, now: Instant, is_ending: bool) {
        for settlement in self.settlements.values_mut().filter(|it| is_ending || it.waits_until <= now) {
            for (partition, mut part) in std::mem::take(&mut settlement.waiting) {
                let lost = fields_of(&mut part).map(|(_, leases)| std::mem::take(leases)).unwrap_or_default();
                if let Some(holding) = self.holding.get_mut(&partition) {
                    let lost: BTreeMap<_, _> = lost.iter().map(|lease| (lease.sequence, lease.token)).collect();
                    holding.retain(|lease| lost.get(&lease.sequence) != Some(&lease.token));
                    self.pull.set_held(partition, holding.len());
                }
                settlement.response.lost.extend(lost);
            }
        }
    }

    /// Removes and returns the responses that are complete.
    pub fn take_settled(&mut self) -> Vec<v1::Settled> {
        let is_leaving = self.leaving.is_some();
        let is_complete = |_: &u64, it: &mut Settlement| {
            it.in_flight == 0 && it.waiting.is_empty() && (is_leaving || self.pull.has_reached(&it.mark))
        };
        self.settlements.extract_if(.., is_complete).map(|(_, settlement)| settlement.response).collect()
    }

    pub fn has_settlements(&self) -> bool {
        !self.settlements.is_empty()
    }
}

fn cancellation() -> Request {
    Request::Credit(v1::SetCredit { credit: 1, pause: true, cancel: true, extra_credit: 0 })
}

/// Returns the request ID and the leases of a settlement.
pub fn fields_of(request: &mut Request) -> Option<(&mut u64, &mut Vec<Lease>)> {
    match request {
        Request::Ack(v1::SettleAck { request_id, leases })
        | Request::Nack(v1::SettleNack { request_id, leases, .. })
        | Request::Extend(v1::SettleExtend { request_id, leases, .. }) => Some((request_id, leases)),
        _ => None,
    }
}
