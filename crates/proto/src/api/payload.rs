//! The input and output of an operation: one message, or a stream of messages.

use std::fmt;
use std::future::ready;
use std::pin::Pin;
use std::task::{Context, Poll};

use futures::stream::{self, BoxStream};
use futures::{Stream, StreamExt as _};
use prost::Name;
use tonic::Status;

use crate::v1::ErrorReason;

/// A stream of requests or responses. `None` closes the stream cleanly; an error aborts it.
///
/// Dropping the response stream cancels the RPC. For a consumer, closing and cancelling have different effects. If the
/// request stream is closed cleanly, the consumer is closed too. If the RPC is cancelled instead, the consumer retains
/// its leases until its session times out.
pub struct MessageStream<M>(BoxStream<'static, Result<M, Status>>);

impl<M> MessageStream<M> {
    /// Creates a `MessageStream` by boxing the given stream.
    pub fn new(messages: impl Stream<Item = Result<M, Status>> + Send + 'static) -> Self {
        MessageStream(messages.boxed())
    }

    /// Returns the next message. Cancel safe.
    pub async fn message(&mut self) -> Result<Option<M>, Status> {
        self.next().await.transpose()
    }
}

impl<M> Stream for MessageStream<M> {
    type Item = Result<M, Status>;

    fn poll_next(mut self: Pin<&mut Self>, context: &mut Context<'_>) -> Poll<Option<Self::Item>> {
        self.0.poll_next_unpin(context)
    }
}

impl<M> fmt::Debug for MessageStream<M> {
    fn fmt(&self, formatter: &mut fmt::Formatter<'_>) -> fmt::Result {
        formatter.write_str("MessageStream")
    }
}

/// A single message or a [`MessageStream`]. A single message is treated as a one-element stream, so that unary and
/// streaming calls can share an implementation.
pub trait Payload: Sized + Send + 'static {
    /// The type of the messages.
    type Message: Name + Default + 'static;

    /// Returns the message, or `None` if the payload is a stream.
    fn as_message(&self) -> Option<&Self::Message>;

    /// Converts the payload to a stream.
    fn into_messages(self) -> MessageStream<Self::Message>;

    /// Builds the payload from a stream. If the payload is a single message, the stream is read to the end.
    fn from_messages(messages: MessageStream<Self::Message>) -> impl Future<Output = Result<Self, Status>> + Send;
}

impl<M: Name + Default + 'static> Payload for M {
    type Message = M;

    fn as_message(&self) -> Option<&M> {
        Some(self)
    }

    fn into_messages(self) -> MessageStream<M> {
        MessageStream::new(stream::iter(Some(Ok(self))))
    }

    async fn from_messages(mut messages: MessageStream<M>) -> Result<M, Status> {
        let first = messages
            .message()
            .await?
            .ok_or_else(|| ErrorReason::Internal.status("gRPC stream closed without a message"))?;
        while messages.message().await?.is_some() {}
        Ok(first)
    }
}

impl<M: Name + Default + 'static> Payload for MessageStream<M> {
    type Message = M;

    fn as_message(&self) -> Option<&M> {
        None
    }

    fn into_messages(self) -> Self {
        self
    }

    fn from_messages(messages: Self) -> impl Future<Output = Result<Self, Status>> + Send {
        ready(Ok(messages))
    }
}
