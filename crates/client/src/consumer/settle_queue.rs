//! Batches a consumer's settlements (acks, nacks, rejects and lease extensions), and resends them after a reconnect.

use std::collections::{BTreeMap, HashMap, HashSet, VecDeque};

use dwell_proto::v1;
use dwell_proto::v1::consume_request::Request;
use tokio::sync::oneshot;
use tonic::Code;

use super::command::Settle;
use super::state::ConsumerState;
use crate::consumer::settlement::Settlement;
use crate::types::error::{Error, is_transient_code};

/// The number of in-flight requests at which batching starts. Further acks and nacks are buffered until the next
/// response arrives.
const EAGER_REQUESTS: usize = 8;
/// The maximum number of in-flight requests. Only identical operations can share a request; for example, nacks with
/// different delays need separate requests.
pub(super) const REQUESTS_MAX: usize = 64;

impl Settle {
    /// Creates a fire-and-forget nack for a dropped delivery.
    pub(super) fn dropped(lease: v1::Lease) -> Settle {
        Settle { lease, settlement: Settlement::Dropped, maybe_applied: false, answer: None }
    }

    /// Creates a fire-and-forget requeue for a delivery that the application never received.
    pub(super) fn unclaimed(lease: v1::Lease) -> Settle {
        Settle { lease, settlement: Settlement::Requeue { delay_ms: None }, maybe_applied: false, answer: None }
    }

    /// Returns `true` if the caller has stopped waiting for the result, in which case the operation need not be sent.
    fn is_abandoned(&self) -> bool {
        self.answer.as_ref().is_some_and(oneshot::Sender::is_closed)
    }

    fn finish(self, state: &ConsumerState, result: Result<(), Error>) {
        let ends_lease = !matches!(self.settlement, Settlement::Extend { .. });
        let lost = matches!(result, Err(Error::LeaseLost | Error::Unknown(_)));
        if lost {
            state.cancel(&self.lease);
        } else if result.is_ok() && ends_lease {
            state.forget(&self.lease);
        }
        if let Some(answer) = self.answer {
            // Ignore a send error, which only means that the caller has stopped waiting for the result.
            let _ = answer.send(result);
        }
    }
}

/// A consumer's acks, nacks, rejects and lease extensions that the server has not confirmed yet.
#[derive(Debug, Default)]
pub(super) struct SettleQueue {
    waiting: VecDeque<Settle>,
    /// The acks, nacks, rejects and lease extensions sent on the current stream, by request ID.
    sent: HashMap<u64, Vec<Settle>>,
    last_request_id: u64,
}

impl SettleQueue {
    pub(super) fn push(&mut self, settle: Settle) {
        self.waiting.push_back(settle);
    }

    pub(super) fn is_empty(&self) -> bool {
        self.waiting.is_empty() && self.sent.is_empty()
    }

    pub(super) fn has_in_flight(&self) -> bool {
        !self.sent.is_empty()
    }

    /// Returns the requests to send now. Returns an empty list if too many requests are already in flight.
    pub(super) fn requests(&mut self) -> Vec<Request> {
        let mut requests = Vec::new();
        while !self.waiting.is_empty() && self.sent.len() < EAGER_REQUESTS {
            let mut groups: BTreeMap<Settlement, Vec<Settle>> = BTreeMap::new();
            while let Some(settle) = self.waiting.pop_front() {
                if settle.is_abandoned() {
                    continue;
                }
                // Batch operations that have the same kind and parameters into one request.
                let kind = settle.settlement.clone();
                if !groups.contains_key(&kind) && groups.len() + self.sent.len() >= REQUESTS_MAX {
                    self.waiting.push_front(settle);
                    break;
                }
                let leases_max = kind.leases_max();
                let group = groups.entry(kind).or_default();
                group.push(settle);
                if group.len() >= leases_max {
                    break;
                }
            }
            for settles in groups.into_values() {
                self.last_request_id += 1;
                requests.extend(request(self.last_request_id, &settles));
                self.sent.insert(self.last_request_id, settles);
            }
        }
        requests
    }

    /// Handles the server's response to an ack, nack, reject or lease extension. On error, the caller must reattach the
    /// consumer and resend all pending operations.
    pub(super) fn settled(&mut self, state: &ConsumerState, settled: v1::Settled) -> Result<(), String> {
        let Some(settles) = self.sent.remove(&settled.request_id) else { return Ok(()) };
        if let Some(refused) = settled.refused {
            let code = Code::from_i32(refused.code);
            if is_transient_code(code) || code == Code::ResourceExhausted {
                let reason = format!("{code}: {}", refused.message);
                self.sent.insert(settled.request_id, settles);
                return Err(reason);
            }
            let error = Error::from_failure(refused);
            settles.into_iter().for_each(|settle| settle.finish(state, Err(error.clone())));
            return Ok(());
        }
        let lost: HashSet<(u64, u64)> = settled.lost.iter().map(|lease| (lease.sequence, lease.token)).collect();
        for settle in settles {
            let is_lost = lost.contains(&(settle.lease.sequence, settle.lease.token));
            let result = if is_lost { Err(settle.settlement.lost(settle.maybe_applied)) } else { Ok(()) };
            settle.finish(state, result);
        }
        Ok(())
    }

    /// Queues all in-flight operations for resending after the stream breaks. They move to the front of the queue and
    /// are marked as possibly applied.
    pub(super) fn stream_broke(&mut self) {
        let mut sent: Vec<_> = std::mem::take(&mut self.sent).into_iter().collect();
        sent.sort_unstable_by_key(|(request_id, _)| std::cmp::Reverse(*request_id));
        for settle in sent.into_iter().flat_map(|(_, settles)| settles.into_iter().rev()) {
            self.waiting.push_front(Settle { maybe_applied: true, ..settle });
        }
    }

    /// Fails all pending operations on `leases`. The server reported these leases as lost when the consumer reattached.
    pub(super) fn lost(&mut self, state: &ConsumerState, leases: &[v1::Lease]) {
        let lost: HashSet<(u64, u64)> = leases.iter().map(|lease| (lease.sequence, lease.token)).collect();
        for settle in std::mem::take(&mut self.waiting) {
            if lost.contains(&(settle.lease.sequence, settle.lease.token)) {
                let error = settle.settlement.lost(settle.maybe_applied);
                settle.finish(state, Err(error));
            } else {
                self.waiting.push_back(settle);
            }
        }
    }
}

/// Builds one request that applies the same operation, such as an ack, to several leases. Returns `None` if `settles`
/// is empty.
fn request(request_id: u64, settles: &[Settle]) -> Option<Request> {
    let leases = settles.iter().map(|settle| settle.lease).collect();
    Some(match &settles.first()?.settlement {
        Settlement::Ack => Request::Ack(v1::SettleAck { request_id, leases }),
        Settlement::Extend { lease_timeout_ms } => {
            Request::Extend(v1::SettleExtend { request_id, leases, lease_timeout_ms: *lease_timeout_ms })
        }
        nack => Request::Nack(nack.to_nack(request_id, leases)),
    })
}
