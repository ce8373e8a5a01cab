//! Responses that a service encodes itself.
//!
//! tonic's encoder keeps a buffer for each stream that grows to the largest message, and does not report when its output has been
//! written. Deliveries bypass it, so that their buffers can carry a memory reservation.

use std::sync::Arc;
use std::task::{Context, Poll};

use bytes::Bytes;
use futures::future::MapOk;
use futures::{Stream, StreamExt as _, TryFutureExt as _};
use http::{HeaderMap, Request, Response};
use http_body::Frame;
use http_body_util::StreamBody;
use parking_lot::Mutex;
use prost::Message;
use tonic::Status;
use tonic::body::Body;
use tonic::server::NamedService;
use tower::Service;

/// The prefix of a gRPC message: a compression flag and the length.
pub const PREFIX_BYTES: usize = 5;

/// Encodes `messages` with gRPC framing into a buffer of the exact size.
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

/// Returns a response for which [`Encoded`] sends `data` instead of `placeholder`. The first error ends the call.
pub fn response<T>(
    placeholder: T,
    data: impl Stream<Item = Result<Bytes, Status>> + Send + 'static,
) -> tonic::Response<T> {
    let frames = futures::stream::unfold(Some(data.boxed()), |data| async move {
        let mut data = data?;
        Some(match data.next().await.unwrap_or_else(|| Err(Status::ok(""))) {
            Ok(bytes) => (Ok(Frame::data(bytes)), Some(data)),
            Err(status) => {
                let mut trailers = HeaderMap::new();
                (status.add_header(&mut trailers).map(|()| Frame::trailers(trailers)), None)
            }
        })
    });
    let mut response = tonic::Response::new(placeholder);
    response.extensions_mut().insert(EncodedBody(Arc::new(Mutex::new(Body::new(StreamBody::new(frames.fuse()))))));
    response
}

/// A body in the form of an extension, which must be `Clone` and `Sync`.
#[derive(Clone)]
struct EncodedBody(Arc<Mutex<Body>>);

/// A service whose methods may return an encoded [`response`].
#[derive(Clone)]
pub struct Encoded<S>(pub S);

impl<S: NamedService> NamedService for Encoded<S> {
    const NAME: &'static str = S::NAME;
}

impl<S: Service<Request<Body>, Response = Response<Body>>> Service<Request<Body>> for Encoded<S> {
    type Response = Response<Body>;
    type Error = S::Error;
    type Future = MapOk<S::Future, fn(Response<Body>) -> Response<Body>>;

    fn poll_ready(&mut self, context: &mut Context<'_>) -> Poll<Result<(), S::Error>> {
        self.0.poll_ready(context)
    }

    fn call(&mut self, request: Request<Body>) -> Self::Future {
        self.0.call(request).map_ok(|mut response| {
            if let Some(EncodedBody(body)) = response.extensions_mut().remove() {
                *response.body_mut() = std::mem::take(&mut *body.lock());
            }
            response
        })
    }
}
