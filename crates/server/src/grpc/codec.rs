//! Conversion between gRPC bodies and message streams.

use std::pin::Pin;

use bytes::Bytes;
use dwell_proto::api::{MessageStream, Payload};
use dwell_proto::metadata;
use dwell_proto::request::RequestCodec;
use dwell_proto::v1::ErrorReason;
use futures::{StreamExt as _, stream};
use http::HeaderMap;
use http_body::{Body as _, Frame};
use http_body_util::{BodyExt as _, BodyStream, StreamBody};
use tonic::Status;
use tonic::body::Body;
use tonic::codec::{Codec as _, EncodeBody};
use tonic::metadata::MetadataMap;

use crate::admission::per_user_limits::PREFIX_BYTES;
use crate::broker::output::{Content, HandlerOutput};
use crate::router::call::RequestLimit;
use crate::status::finalize;

/// Converts a body to a stream of frames.
pub fn frames(body: Body) -> MessageStream<Frame<Bytes>> {
    MessageStream::new(BodyStream::new(body))
}

/// Like [`frames`], but fails unless the client ends the body cleanly. This check is needed because a body reports
/// no error when its stream or connection is closed with `NO_ERROR`.
pub fn strict_frames(mut body: Body) -> MessageStream<Frame<Bytes>> {
    let mut has_trailers = false;
    MessageStream::new(stream::poll_fn(move |context| {
        Pin::new(&mut body).poll_frame(context).map(|next| match next {
            None if !has_trailers && !body.is_end_stream() => {
                Some(Err(ErrorReason::Cancelled.status("the client disconnected")))
            }
            next => next.inspect(|frame| has_trailers = frame.as_ref().is_ok_and(Frame::is_trailers)),
        })
    }))
}

/// Converts a stream of frames to a response body. An error in the stream is sent as gRPC trailers.
pub fn response_body(frames: MessageStream<Frame<Bytes>>) -> Body {
    let trailers = |status: Status| {
        let mut trailers = HeaderMap::new();
        status.add_header(&mut trailers).map(|()| Frame::trailers(trailers))
    };
    let finalized = |mut frame: Frame<Bytes>| {
        if let Some(trailers) = frame.trailers_mut() {
            finalize(trailers);
        }
        frame
    };
    Body::new(StreamBody::new(frames.map(move |frame| frame.or_else(trailers).map(finalized))))
}

/// Encodes the responses of an RPC.
///
/// Deliveries bypass tonic's encoder for two reasons: its buffer never shrinks after a large message, and it does not
/// report when its output has been written.
pub fn encode<R: Payload>(output: HandlerOutput<R>) -> Body {
    match output {
        HandlerOutput::Plain(response) => {
            let encoder = RequestCodec::<R::Message, R::Message>::default().encoder();
            Body::new(EncodeBody::new_server(encoder, response.into_messages(), None, Default::default(), None))
        }
        HandlerOutput::Metered(contents) => {
            let frames = contents.map(|content| match content? {
                Content::Protobuf(bytes) => Ok(Frame::data(bytes)),
                Content::Typed(..) => {
                    Err(ErrorReason::Internal.status("expected a protobuf-encoded response from the handler"))
                }
            });
            response_body(MessageStream::new(frames.chain(stream::iter([Err(Status::ok(""))]))))
        }
    }
}

/// Decodes a gRPC request body into a stream of messages.
pub fn decode<M: prost::Name + Default + 'static>(body: Body, limit: RequestLimit) -> MessageStream<M> {
    MessageStream::new(Deframer::split(body, limit).map(|bytes| Ok(dwell_proto::request::decode(bytes?)?)))
}

/// A reader of length-prefixed messages. Unlike [`tonic::Streaming`], it keeps no buffer while a stream is idle.
struct Deframer {
    body: Body,
    limit: RequestLimit,
    /// The unread part of the most recent HTTP data frame.
    unread: Bytes,
}

impl Deframer {
    fn split(body: Body, limit: RequestLimit) -> MessageStream<Bytes> {
        MessageStream::new(stream::try_unfold(Deframer { body, limit, unread: Bytes::new() }, Deframer::next))
    }

    async fn next(mut self) -> Result<Option<(Bytes, Deframer)>, Status> {
        let Some(prefix) = self.read(PREFIX_BYTES).await? else { return Ok(None) };
        let Ok([0, length @ ..]) = <[u8; PREFIX_BYTES]>::try_from(prefix) else {
            return Err(ErrorReason::Unsupported.status("compressed requests are not supported"));
        };
        let length = u32::from_be_bytes(length) as usize;
        self.limit.check(length)?;
        let message = self.read(length).await?.ok_or_else(truncated)?;
        Ok(Some((message.into(), self)))
    }

    async fn read(&mut self, length: usize) -> Result<Option<Vec<u8>>, Status> {
        let mut bytes = Vec::new();
        loop {
            let count = self.unread.len().min(length - bytes.len());
            bytes.extend_from_slice(&self.unread.split_to(count));
            if bytes.len() == length {
                return Ok(Some(bytes));
            }
            let Some(frame) = self.body.frame().await.transpose()? else {
                return if bytes.is_empty() { Ok(None) } else { Err(truncated()) };
            };
            if let Some(trailers) = frame.trailers_ref().filter(|it| it.contains_key(metadata::STOPPING)) {
                let mut status = ErrorReason::Unavailable.status("the forwarding node is stopping");
                *status.metadata_mut() = MetadataMap::from_headers(trailers.clone());
                return Err(status);
            }
            // Read a frame before allocating the buffer. Reading the frame charges the message's size to the user's
            // memory limit, and memory must be charged before it is allocated.
            bytes.reserve_exact(length - bytes.len());
            self.unread = frame.into_data().unwrap_or_default();
        }
    }
}

fn truncated() -> Status {
    ErrorReason::Internal.status("the stream ended in the middle of a request")
}

#[cfg(test)]
mod tests {
    use tonic::Code;

    use super::*;

    fn requests(bytes: &[u8], frame_bytes: usize) -> MessageStream<dwell_proto::v1::PublishStreamRequest> {
        let frame = |chunk| Ok::<_, Status>(http_body::Frame::data(Bytes::copy_from_slice(chunk)));
        let frames: Vec<_> = bytes.chunks(frame_bytes).map(frame).collect();
        decode(Body::new(http_body_util::StreamBody::new(futures::stream::iter(frames))), RequestLimit(2))
    }

    #[tokio::test]
    async fn requests_are_decoded_across_any_frame_boundaries() {
        let bytes = [0, 0, 0, 0, 2, 8, 7, 0, 0, 0, 0, 0];
        for frame_bytes in 1..=bytes.len() {
            let mut requests = requests(&bytes, frame_bytes);
            for id in [Some(7), Some(0), None] {
                assert_eq!(requests.message().await.unwrap().map(|request| request.request_id), id);
            }
        }
    }

    #[tokio::test]
    async fn oversized_compressed_and_truncated_requests_are_errors() {
        let code = async |bytes: &[u8]| requests(bytes, 1).message().await.unwrap_err().code();
        assert_eq!(code(&[0, 0, 0, 0, 3]).await, Code::OutOfRange);
        assert_eq!(code(&[1, 0, 0, 0, 0]).await, Code::Unimplemented);
        assert_eq!(code(&[0, 0, 0, 0, 2, 8]).await, Code::Internal);
    }

    #[tokio::test]
    async fn an_orderly_end_a_reset_and_a_stopping_forwarder_differ() {
        let end = async |body| {
            let mut requests = Deframer::split(Body::new(StreamBody::new(strict_frames(body))), RequestLimit(0));
            requests.message().await.map_err(|it| (it.code(), it.metadata().contains_key(metadata::STOPPING)))
        };
        let body = |frame: Option<Frame<Bytes>>| Body::new(StreamBody::new(stream::iter(frame.map(Ok::<_, Status>))));
        let trailers = |name| {
            let entry = (http::HeaderName::from_static(name), http::HeaderValue::from(1));
            body(Some(Frame::trailers(HeaderMap::from_iter([entry]))))
        };
        assert_eq!(end(Body::empty()).await, Ok(None));
        assert_eq!(end(trailers("age")).await, Ok(None));
        assert_eq!(end(body(None)).await, Err((Code::Cancelled, false)));
        assert_eq!(end(trailers(metadata::STOPPING)).await, Err((Code::Unavailable, true)));
    }
}
