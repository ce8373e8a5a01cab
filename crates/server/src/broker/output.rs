//! Response streams for calls that deliver messages. Buffered responses count against the node's delivery memory limit.

use std::sync::Arc;

use bytes::Bytes;
use dwell_consensus::raft::leader_lease::LeaderLease;
use dwell_machine::Delivery;
use dwell_pools::transit::Progress;
use dwell_pools::{Admission, Flow, Reservation, TransferError, Transferred};
use dwell_proto::api::{MessageStream, Payload};
use dwell_proto::metadata;
use dwell_proto::v1::ErrorReason;
use prost::Message;
use tokio::sync::mpsc;
use tonic::Status;
use tonic::metadata::MetadataMap;

use crate::admission::per_user_limits::PREFIX_BYTES;
use crate::broker::error::RequestError;
use crate::status::unavailable;

/// The maximum number of chunks buffered for the connection.
const CHUNKS_MAX: usize = 4;
/// The typical size of a delivery's metadata, excluding the message itself.
pub(super) const DELIVERY_OVERHEAD_BYTES: usize = 256;

/// The result of a handler.
pub enum HandlerOutput<R: Payload> {
    /// A response, or a stream of responses.
    Plain(R),
    /// A stream of responses. The memory for each response stays reserved until the gRPC or AMQP front end drops the
    /// response.
    Metered(MessageStream<Content<R::Message>>),
}

impl<R: Payload> From<R> for HandlerOutput<R> {
    fn from(response: R) -> Self {
        HandlerOutput::Plain(response)
    }
}

/// The encoding in which deliveries are passed to a protocol front end (gRPC or AMQP).
#[derive(Debug, Clone, Copy)]
pub enum Encoding {
    /// Unencoded Rust values. The front end must consume them promptly and apply its own flow control to its client.
    Typed,
    /// Length-prefixed protobuf messages. A large message is sent in chunks, and is dropped from memory if the client
    /// stops reading.
    Protobuf,
}

/// A batch of responses that share the same [`Encoding`].
pub enum Content<M> {
    /// Unencoded responses, with their memory reservation.
    Typed(Vec<M>, Box<dyn Send>),
    /// Encoded responses. The buffer owns its memory reservation.
    Protobuf(Bytes),
}

impl Encoding {
    /// Encodes `responses` and attaches the memory reservation to the result.
    pub(super) fn pack<M: Message>(self, responses: Vec<M>, reservation: Reservation) -> Content<M> {
        match self {
            Encoding::Typed => Content::Typed(responses, Box::new(reservation)),
            Encoding::Protobuf => Content::Protobuf(reservation.attach(encode(&responses))),
        }
    }
}

/// An output item queued for the front end.
pub(super) enum Chunk<M> {
    /// Responses that contain deliveries.
    Deliveries(Content<M>),
    /// Responses that contain no deliveries.
    Control(Content<M>),
    /// The final status of the RPC.
    End(Result<(), Status>),
}

impl<M> From<Bytes> for Chunk<M> {
    fn from(bytes: Bytes) -> Self {
        Chunk::Deliveries(Content::Protobuf(bytes))
    }
}

/// The maximum message size that a client accepts. Larger messages are delivered without their content. See
/// [`metadata::MESSAGE_BYTES_MAX`].
#[derive(Debug, Clone, Copy)]
pub(super) struct MessageLimit(u64);

impl MessageLimit {
    pub(super) fn new(metadata: &MetadataMap) -> Result<MessageLimit, Status> {
        let Some(value) = metadata.get(metadata::MESSAGE_BYTES_MAX) else { return Ok(MessageLimit(u64::MAX)) };
        value.to_str().ok().and_then(|text| text.parse().ok()).map(MessageLimit).ok_or_else(|| {
            ErrorReason::InvalidRequest
                .status(format!("`{}` must be a number of bytes (got {value:?})", metadata::MESSAGE_BYTES_MAX))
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
#[derive(Clone)]
pub(super) struct Output<M> {
    pub(super) encoding: Encoding,
    pub(super) flow: Flow,
    pub(super) chunks: mpsc::Sender<Chunk<M>>,
    pub(super) progress: Arc<Progress>,
}

impl<M: Message + 'static> Output<M> {
    /// Creates an `Output` and the response stream that it feeds. Before yielding queued deliveries, the stream checks
    /// that this node is still the leader, in case the process was suspended and lost leadership in the meantime.
    pub(super) fn open(flow: Flow, standing: LeaderLease, encoding: Encoding) -> (Self, MessageStream<Content<M>>) {
        let (chunks, receiver) = mpsc::channel(CHUNKS_MAX);
        let progress = Arc::new(Progress::default());
        let reader = Reader { receiver, standing, progress: progress.clone(), rest: Bytes::new() };
        (Output { encoding, flow, chunks, progress }, MessageStream::new(futures::stream::unfold(reader, Reader::next)))
    }

    /// Completes the RPC by sending its final status. Does nothing if the client has disconnected.
    pub(super) async fn end(&self, result: Result<(), Status>) {
        let _ = self.chunks.send(Chunk::End(result)).await;
    }

    /// Sends the responses that `load` returns. If the client stops reading, they are dropped to free memory, and
    /// `load` is called again later. The caller must end the RPC if this method fails.
    pub(super) async fn transfer(
        &self,
        admission: Admission,
        mut load: impl FnMut() -> Result<Option<Vec<M>>, RequestError> + Send,
    ) -> Result<Transferred, Status> {
        if let Encoding::Typed = self.encoding {
            let Some(responses) = load()? else { return Ok(Transferred::Nothing) };
            let chunk = Chunk::Deliveries(Content::Typed(responses, Box::new(admission)));
            self.chunks.send(chunk).await.map_err(|_| unavailable("the client has disconnected"))?;
            return Ok(Transferred::All);
        }
        let mut bytes = 0;
        let load = || {
            let data = load()?.map(|responses| encode(&responses));
            bytes = data.as_ref().map_or(0, Bytes::len);
            Ok(data)
        };
        let transferred = self.flow.transfer(admission, Stored(load), &self.chunks).await;
        match transferred {
            Ok(transferred) => {
                self.progress.queue(bytes);
                Ok(transferred)
            }
            Err(TransferError::Load(error)) => Err(error.into()),
            Err(error) => Err(unavailable(error.to_string())),
        }
    }
}

/// The receiving side of a response body.
struct Reader<M> {
    receiver: mpsc::Receiver<Chunk<M>>,
    standing: LeaderLease,
    progress: Arc<Progress>,
    /// The rest of the current chunk of encoded deliveries.
    rest: Bytes,
}

impl<M> Reader<M> {
    async fn next(mut self) -> Option<(Result<Content<M>, Status>, Reader<M>)> {
        let chunk = match std::mem::take(&mut self.rest) {
            // If the replica stops, the sender is dropped without sending a final status.
            rest if rest.is_empty() => self.receiver.recv().await.unwrap_or_else(|| Chunk::End(Err(not_leader()))),
            rest => Chunk::from(rest),
        };
        let next = match chunk {
            Chunk::Deliveries(content) => match (self.standing.confirm().await, content) {
                (Err(_), _) => Err(not_leader()),
                (Ok(()), Content::Protobuf(data)) => {
                    self.rest = data;
                    Ok(Content::Protobuf(self.progress.take(&mut self.rest)))
                }
                (Ok(()), typed) => Ok(typed),
            },
            Chunk::Control(content) => Ok(content),
            Chunk::End(result) => Err(result.err()?),
        };
        Some((next, self))
    }
}

pub(super) fn not_leader() -> Status {
    unavailable("this node is not the leader any more")
}

/// A payload that is read from the local store.
struct Stored<F>(F);

impl<F: FnMut() -> Result<Option<Bytes>, RequestError> + Send> dwell_pools::Payload for Stored<F> {
    type Error = RequestError;

    async fn load(&mut self) -> Result<Option<Bytes>, RequestError> {
        (self.0)()
    }
}

/// Encodes `messages` with gRPC framing. The returned buffer has no spare capacity.
pub fn encode<M: Message>(messages: &[M]) -> Bytes {
    let mut buffer = Vec::with_capacity(messages.iter().map(|message| PREFIX_BYTES + message.encoded_len()).sum());
    for message in messages {
        let start = buffer.len() + PREFIX_BYTES;
        buffer.resize(start, 0);
        message.encode_raw(&mut buffer);
        let length = ((buffer.len() - start) as u32).to_be_bytes();
        buffer[start - length.len()..start].copy_from_slice(&length);
    }
    buffer.into()
}
