//! Loads a delivery in the background, because the message is large or memory is low.

use std::task::{Context as TaskContext, Poll};

use bytes::{Bytes, BytesMut};
use dwell_amqp::common::DeferredMessage;
use dwell_client::{Client, Delivery, StoredMessage};
use dwell_pools::{Flow, Payload, TransferError, Transferred};
use tokio::sync::mpsc;
use tokio::task::JoinSet;

use super::subscription::consumer_error;
use crate::error::Error;
use crate::message::outbound::{self, Envelope, Progress};

/// The typical size of what the gateway adds to a message.
pub const ENVELOPE_BYTES: usize = 256;

/// The result of loading.
pub type Loaded = Result<Transferred, TransferError<Error>>;

/// The next step of a delivery that is being loaded.
#[derive(Debug)]
pub enum Step {
    /// A part of the encoded message, which holds the reservation of its memory.
    Chunk(Bytes),
    Done(Loaded),
}

/// A delivery that is being loaded.
///
/// It has its own task, which gives its memory back if the client stalls, even while the connection is waiting.
#[derive(Debug)]
pub struct Loading {
    chunks: mpsc::Receiver<Bytes>,
    task: JoinSet<Loaded>,
}

impl Loading {
    /// Starts to load a message, which fails if its encoding exceeds `bytes_max`.
    pub fn start(client: Client, flow: Flow, delivery: &Delivery, bytes_max: usize) -> Loading {
        let bytes = delivery.message_bytes() + ENVELOPE_BYTES;
        let progress = Envelope::of(delivery).progress;
        let encoded = Encoded { message: DeferredMessage::new(client, delivery), progress, bytes_max };

        let (sender, chunks) = mpsc::channel(1);
        let mut task = JoinSet::new();
        task.spawn(async move { flow.transfer(flow.clone().admit(bytes).await, encoded, &sender).await });
        Loading { chunks, task }
    }

    pub fn poll_next(&mut self, task: &mut TaskContext<'_>) -> Poll<Step> {
        if let Some(chunk) = std::task::ready!(self.chunks.poll_recv(task)) {
            return Poll::Ready(Step::Chunk(chunk));
        }
        let ended = std::task::ready!(self.task.poll_join_next(task));
        Poll::Ready(Step::Done(ended.and_then(Result::ok).unwrap_or(Err(TransferError::Closed))))
    }
}

struct Encoded {
    message: DeferredMessage,
    progress: Progress,
    bytes_max: usize,
}

impl Payload for Encoded {
    type Error = Error;

    async fn load(&mut self) -> Result<Option<Bytes>, Error> {
        let Some(stored) = self.message.load().await.map_err(consumer_error)? else { return Ok(None) };
        let StoredMessage { message, exchange, routing_key, deaths, .. } = stored;
        let message = message.unwrap_or_default();
        let envelope =
            Envelope { exchange: &exchange, routing_key: &routing_key, deaths: &deaths, progress: self.progress };

        let mut encoded = BytesMut::with_capacity(message.body.len() + message.properties.len() + ENVELOPE_BYTES);
        outbound::write(&mut encoded, &message, &envelope);
        if encoded.len() > self.bytes_max {
            return Err(Error::too_large(format!(
                "a message of {} bytes exceeds the link's max-message-size of {}; raise it",
                encoded.len(),
                self.bytes_max
            )));
        }
        Ok(Some(encoded.freeze()))
    }
}
