//! Responses of a stream that travel together.

use dwell_flow::{Flow, Reservation};
use dwell_proto::v1;
use dwell_proto::v1::consume_response::Response;
use prost::Message as _;

use crate::encoded::encode;
use crate::services::output::{Chunk, DELIVERY_OVERHEAD_BYTES};

/// A batch takes no further delivery once it holds this many bytes of bodies, and of headers and deaths beside them. A few batches
/// wait for each client that does not read.
const BYTES_MAX: usize = 256 * 1024;
/// Bounds a batch of deliveries whose bodies are tiny or omitted.
const DELIVERIES_MAX: usize = 1024;

/// What is put together to be sent.
#[derive(Debug, Default)]
pub(super) struct Batch {
    responses: Vec<v1::ConsumeResponse>,
    reservation: Reservation,
    deliveries: usize,
    bytes: usize,
    /// In the last response.
    last_bytes: usize,
}

impl Batch {
    pub(super) fn push(&mut self, consumer: u32, response: Response) {
        self.last_bytes = 0;
        self.responses.push(v1::ConsumeResponse { consumer, response: Some(response) });
    }

    /// Joins the last response, if that is one of deliveries to the same consumer with room for it: clients take 4 MiB,
    /// unless they are told otherwise.
    pub(super) fn deliver(&mut self, consumer: u32, delivery: v1::Delivery) {
        let bytes = size_of(&delivery);
        self.bytes += bytes;
        self.deliveries += 1;
        if let Some(v1::ConsumeResponse { consumer: last, response: Some(Response::Deliveries(deliveries)) }) =
            self.responses.last_mut()
            && *last == consumer
            && self.last_bytes + bytes <= BYTES_MAX
        {
            self.last_bytes += bytes;
            deliveries.deliveries.push(delivery);
            return;
        }
        self.push(consumer, Response::Deliveries(v1::Deliveries { deliveries: vec![delivery] }));
        self.last_bytes = bytes;
    }

    /// Reserves memory for one more delivery of this size. Returns false if there is none.
    pub(super) fn try_reserve(&mut self, flow: &Flow, bytes: usize) -> bool {
        flow.try_grow(&mut self.reservation, self.bytes + self.deliveries * DELIVERY_OVERHEAD_BYTES + bytes)
    }

    pub(super) fn is_full(&self) -> bool {
        self.bytes >= BYTES_MAX || self.deliveries >= DELIVERIES_MAX
    }

    /// Encodes and empties the batch. Returns `None` if it has no responses.
    pub(super) fn take(&mut self) -> Option<Chunk> {
        let Batch { responses, reservation, deliveries, .. } = std::mem::take(self);
        (!responses.is_empty()).then(|| match deliveries {
            0 => Chunk::Control(encode(&responses)),
            _ => Chunk::Deliveries(reservation.attach(encode(&responses))),
        })
    }
}

/// What a delivery adds to a response. Names and ids are short, and most messages have nothing else beside their bodies.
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
        assert!(matches!(batch.take(), Some(Chunk::Deliveries(_))));
        let shape = responses.into_iter().map(|response| match response {
            v1::ConsumeResponse { consumer, response: Some(Response::Deliveries(deliveries)) } => {
                (consumer, deliveries.deliveries.len())
            }
            other => panic!("{other:?}"),
        });
        shape.collect()
    }

    #[test]
    fn deliveries_in_a_row_to_one_consumer_are_one_response_and_stay_in_order() {
        let mut batch = Batch::default();
        for (consumer, sequence) in [(1, 1), (1, 2), (2, 1), (1, 3)] {
            batch.deliver(consumer, delivery(sequence, 10));
        }
        assert_eq!(shape(&mut batch), [(1, 2), (2, 1), (1, 1)]);
        assert!(batch.take().is_none());
    }

    #[test]
    fn a_batch_is_full_by_its_bodies() {
        let mut batch = Batch::default();
        batch.deliver(1, delivery(1, BYTES_MAX - 1));
        assert!(!batch.is_full());
        batch.deliver(1, delivery(2, 1));
        assert!(batch.is_full());
        batch.deliver(1, delivery(3, 1));
        assert_eq!(shape(&mut batch), [(1, 2), (1, 1)], "nor does a response grow without end");
        assert!(!batch.is_full());
        batch.deliver(1, delivery(1, 1));
        batch.deliver(1, delivery(2, BYTES_MAX));
        assert_eq!(shape(&mut batch), [(1, 1), (1, 1)], "a large body comes by itself");
    }

    #[test]
    fn a_batch_is_full_by_its_headers_as_well() {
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
