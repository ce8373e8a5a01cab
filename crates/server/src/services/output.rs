//! The output of calls that deliver messages, within the node's delivery memory.

use bytes::Bytes;
use dwell_consensus::standing::Standing;
use dwell_flow::{Admission, Flow, Payload, TransferError};
use dwell_machine::Delivery;
use dwell_proto::metadata;
use futures::Stream;
use tokio::sync::mpsc;
use tonic::Status;
use tonic::metadata::MetadataMap;

use crate::status::{RequestError, unavailable};

/// Chunks that wait for the connection.
const CHUNKS_MAX: usize = 4;
/// The typical size of a delivery without its message.
pub(super) const DELIVERY_OVERHEAD_BYTES: usize = 256;

/// A part of a response body.
pub(super) enum Chunk {
    /// Bytes that contain deliveries.
    Deliveries(Bytes),
    /// Other responses.
    Control(Bytes),
    /// The status that ends the call.
    End(Result<(), Status>),
}

impl From<Bytes> for Chunk {
    fn from(bytes: Bytes) -> Chunk {
        Chunk::Deliveries(bytes)
    }
}

/// The size above which a client wants messages omitted from deliveries: see [`metadata::MESSAGE_BYTES_MAX`].
#[derive(Debug, Clone, Copy)]
pub(super) struct MessageLimit(u64);

impl MessageLimit {
    pub(super) fn of(metadata: &MetadataMap) -> Result<MessageLimit, Status> {
        let Some(value) = metadata.get(metadata::MESSAGE_BYTES_MAX) else { return Ok(MessageLimit(u64::MAX)) };
        value.to_str().ok().and_then(|text| text.parse().ok()).map(MessageLimit).ok_or_else(|| {
            Status::invalid_argument(format!(
                "`{}` must be a number of bytes (got {value:?})",
                metadata::MESSAGE_BYTES_MAX
            ))
        })
    }

    pub(super) fn omits(self, delivery: &Delivery) -> bool {
        delivery.bytes > self.0
    }

    /// Estimates the encoded size of a delivery without loading its message.
    pub(super) fn size_of(self, delivery: &Delivery) -> usize {
        DELIVERY_OVERHEAD_BYTES + if self.omits(delivery) { 0 } else { delivery.bytes as usize }
    }
}

/// The sending side of a response body.
pub(super) struct Output {
    pub(super) flow: Flow,
    pub(super) chunks: mpsc::Sender<Chunk>,
}

impl Output {
    /// Creates an output and its body. The body confirms the leadership whenever the connection takes deliveries, because they
    /// may have waited while the process was suspended.
    pub(super) fn open(flow: Flow, standing: Standing) -> (Output, impl Stream<Item = Result<Bytes, Status>> + Send) {
        let (chunks, receiver) = mpsc::channel(CHUNKS_MAX);
        let body = futures::stream::unfold((receiver, standing), |(mut receiver, mut standing)| async move {
            // The sender disappears without a status if the replica stops.
            let next = match receiver.recv().await.unwrap_or_else(|| Chunk::End(Err(not_leader()))) {
                Chunk::Deliveries(bytes) => standing.confirm().await.map(|()| bytes).map_err(|_| not_leader()),
                Chunk::Control(bytes) => Ok(bytes),
                Chunk::End(result) => Err(result.err()?),
            };
            Some((next, (receiver, standing)))
        });
        (Output { flow, chunks }, body)
    }

    /// Ends the call, unless the client has disconnected.
    pub(super) async fn end(&self, result: Result<(), Status>) {
        let _ = self.chunks.send(Chunk::End(result)).await;
    }

    /// Sends the result of `load`, which is called again if the client stalls. After an error the call must end.
    pub(super) async fn transfer(
        &self,
        admission: Admission,
        load: impl FnMut() -> Result<Option<Bytes>, RequestError> + Send,
    ) -> Result<(), Status> {
        match self.flow.transfer(admission, Stored(load), &self.chunks).await {
            Ok(_) => Ok(()),
            Err(TransferError::Load(error)) => Err(error.into()),
            Err(error) => Err(unavailable(error.to_string())),
        }
    }
}

pub(super) fn not_leader() -> Status {
    unavailable("this node is not the leader any more")
}

/// A payload that is read from the local store.
struct Stored<F>(F);

impl<F: FnMut() -> Result<Option<Bytes>, RequestError> + Send> Payload for Stored<F> {
    type Error = RequestError;

    async fn load(&mut self) -> Result<Option<Bytes>, RequestError> {
        (self.0)()
    }
}
