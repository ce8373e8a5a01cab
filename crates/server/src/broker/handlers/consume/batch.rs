//! Batches the responses of a consume stream.

use dwell_pools::{Flow, Reservation};
use dwell_proto::v1;
use dwell_proto::v1::consume_response::Response;
use prost::Message as _;

use crate::broker::output::{Chunk, DELIVERY_OVERHEAD_BYTES, Encoding};

/// The size at which a batch is considered full. It includes message bodies, headers and dead-letter history. If a
/// client stops reading, the server buffers only a few batches of this size.
const BYTES_MAX: usize = 256 * 1024;
/// The maximum number of deliveries and revocations in a batch. This limit matters when bodies are tiny or omitted.
const LEASES_MAX: usize = 1024;
/// The size above which a response is announced, because it may take seconds on a slow link.
pub(super) const LARGE_BYTES: usize = dwell_proto::limits::LARGE_RESPONSE_BYTES;
/// The memory for responses to the client's requests that may accumulate while the output is blocked.
const REPLY_BYTES_MAX: usize = 32 * 1024;

/// The responses collected for the next write to a stream.
#[derive(Debug, Default)]
pub(super) struct Batch {
    responses: Vec<v1::ConsumeResponse>,
    reservation: Reservation,
    deliveries: usize,
    revocations: usize,
    bytes: usize,
    /// The size of the deliveries in the last response.
    last_bytes: usize,
    reply_bytes: usize,
}

impl Batch {
    pub(super) fn push(&mut self, consumer: u32, response: Response) {
        self.last_bytes = 0;
        if !matches!(response, Response::Deliveries(_) | Response::Revoked(_)) {
            self.reply_bytes += std::mem::size_of::<v1::ConsumeResponse>() + response.encoded_len();
        }
        self.responses.push(v1::ConsumeResponse { consumer, response: Some(response) });
    }

    /// Adds a delivery to the batch. It is appended to the last response if that response is for the same consumer and
    /// has space. Responses are kept small because gRPC clients accept only 4 MiB by default.
    pub(super) fn deliver(&mut self, consumer: u32, delivery: v1::Delivery) {
        let bytes = size_of(&delivery);
        self.bytes += bytes;
        self.deliveries += 1;
        if let Some(v1::ConsumeResponse { consumer: last, response: Some(Response::Deliveries(deliveries)) }) =
            self.responses.last_mut()
            && *last == consumer
            && self.last_bytes + bytes <= BYTES_MAX
        {
            deliveries.deliveries.push(delivery);
        } else {
            self.push(consumer, Response::Deliveries(v1::Deliveries { deliveries: vec![delivery] }));
        }
        if self.last_bytes <= LARGE_BYTES && self.last_bytes + bytes > LARGE_BYTES {
            self.responses.insert(self.responses.len() - 1, announcement());
        }
        self.last_bytes += bytes;
    }

    /// Adds a revoked lease to the batch. It is appended to the last response if the consumer and reason are the same.
    pub(super) fn revoke(&mut self, consumer: u32, lease: v1::Lease, reason: v1::RevokeReason) {
        self.revocations += 1;
        if let Some(v1::ConsumeResponse { consumer: last, response: Some(Response::Revoked(revoked)) }) =
            self.responses.last_mut()
            && *last == consumer
            && revoked.reason() == reason
        {
            revoked.leases.push(lease);
            return;
        }
        self.push(consumer, Response::Revoked(v1::Revoked { leases: vec![lease], reason: reason.into() }));
    }

    /// Reserves `bytes` of memory for one more delivery. Returns false if not enough memory is available.
    pub(super) fn try_reserve(&mut self, flow: &Flow, bytes: usize) -> bool {
        flow.try_grow(&mut self.reservation, self.bytes + self.deliveries * DELIVERY_OVERHEAD_BYTES + bytes)
    }

    pub(super) fn is_full(&self) -> bool {
        self.bytes >= BYTES_MAX || self.deliveries + self.revocations >= LEASES_MAX
    }

    pub(super) fn has_room_for_replies(&self) -> bool {
        self.reply_bytes < REPLY_BYTES_MAX
    }

    /// Returns whether the batch has room for `bytes` more bytes.
    pub(super) fn fits(&self, bytes: usize) -> bool {
        self.bytes + bytes <= BYTES_MAX
    }

    /// Removes and returns the batched responses, or `None` if the batch is empty.
    pub(super) fn take(&mut self, encoding: Encoding) -> Option<Chunk<v1::ConsumeResponse>> {
        let Batch { responses, reservation, deliveries, .. } = std::mem::take(self);
        (!responses.is_empty()).then(|| match deliveries {
            0 => Chunk::Control(encoding.pack(responses, reservation)),
            _ => Chunk::Deliveries(encoding.pack(responses, reservation)),
        })
    }
}

/// Returns the heartbeat that precedes a large response.
pub(super) fn announcement() -> v1::ConsumeResponse {
    let response = Response::Heartbeat(v1::Heartbeat { precedes_large_response: true });
    v1::ConsumeResponse { response: Some(response), ..Default::default() }
}

/// Estimates the number of bytes that a delivery adds to a response. For a message without headers or dead-letter
/// history, only the body and properties are counted, because the other fields are small.
fn size_of(delivery: &v1::Delivery) -> usize {
    match &delivery.message {
        Some(message) if message.headers.is_empty() && delivery.deaths.is_empty() => {
            message.body.len() + message.properties.len()
        }
        _ => delivery.encoded_len(),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn delivery(sequence: u64, bytes: usize) -> v1::Delivery {
        let handle = v1::Handle { sequence, ..Default::default() };
        let message = v1::Message { body: vec![0; bytes].into(), ..Default::default() };
        v1::Delivery { handle: Some(handle), message: Some(message), ..Default::default() }
    }

    fn shape(batch: &mut Batch) -> Vec<(u32, usize)> {
        let responses = batch.responses.clone();
        assert!(matches!(batch.take(Encoding::Typed), Some(Chunk::Deliveries(_))));
        let shape =
            responses.into_iter().filter(|response| *response != announcement()).map(|response| match response {
                v1::ConsumeResponse { consumer, response: Some(Response::Deliveries(deliveries)) } => {
                    (consumer, deliveries.deliveries.len())
                }
                other => panic!("{other:?}"),
            });
        shape.collect()
    }

    #[test]
    fn consecutive_deliveries_to_a_consumer_are_merged_in_order() {
        let mut batch = Batch::default();
        for (consumer, sequence) in [(1, 1), (1, 2), (2, 1), (1, 3)] {
            batch.deliver(consumer, delivery(sequence, 10));
        }
        assert_eq!(shape(&mut batch), [(1, 2), (2, 1), (1, 1)]);
        assert!(batch.take(Encoding::Typed).is_none());
    }

    #[test]
    fn revocations_are_merged_in_order_and_fill_the_batch() {
        use v1::RevokeReason::{Recalled, TimedOut};
        let mut batch = Batch::default();
        for (consumer, reason) in [(1, Recalled), (1, Recalled), (1, TimedOut), (2, TimedOut)] {
            batch.revoke(consumer, v1::Lease::default(), reason);
        }
        assert_eq!(batch.responses.len(), 3);
        batch.deliver(2, delivery(1, 1));
        for _ in 5..LEASES_MAX {
            assert!(!batch.is_full());
            batch.revoke(2, v1::Lease::default(), TimedOut);
        }
        assert!(batch.is_full());
        assert_eq!(batch.responses.len(), 5, "a revocation must not overtake a delivery");
    }

    #[test]
    fn each_large_response_is_announced_once() {
        let mut batch = Batch::default();
        for (consumer, bytes) in [(1, LARGE_BYTES), (2, LARGE_BYTES), (2, 1), (2, 1), (3, BYTES_MAX + 1)] {
            batch.deliver(consumer, delivery(1, bytes));
        }
        let announcements: Vec<bool> = batch.responses.iter().map(|response| *response == announcement()).collect();
        assert_eq!(announcements, [false, true, false, true, false]);
    }

    #[test]
    fn bodies_count_toward_the_batch_size() {
        let mut batch = Batch::default();
        batch.deliver(1, delivery(1, BYTES_MAX - 1));
        assert!(!batch.is_full());
        batch.deliver(1, delivery(2, 1));
        assert!(batch.is_full());
        batch.deliver(1, delivery(3, 1));
        assert_eq!(shape(&mut batch), [(1, 2), (1, 1)], "the size of a response is limited too");
        assert!(!batch.is_full());
        batch.deliver(1, delivery(1, 1));
        batch.deliver(1, delivery(2, BYTES_MAX));
        assert_eq!(shape(&mut batch), [(1, 1), (1, 1)], "a large body gets its own response");
    }

    #[test]
    fn headers_count_toward_the_batch_size() {
        let mut batch = Batch::default();
        for sequence in 1..=4 {
            assert!(!batch.is_full());
            let mut delivery = delivery(sequence, 1);
            let message = delivery.message.as_mut().unwrap();
            message.headers.insert("note".into(), "x".repeat(BYTES_MAX / 4));
            batch.deliver(1, delivery);
        }
        assert!(batch.is_full());
        assert_eq!(shape(&mut batch), [(1, 3), (1, 1)]);
    }
}
