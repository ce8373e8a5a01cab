//! The request body of a forwarded consume stream.

use std::pin::Pin;
use std::task::{Context, Poll, ready};

use dwell_proto::metadata;
use futures::future::{BoxFuture, FutureExt};
use http::{HeaderMap, HeaderName, HeaderValue};
use http_body::Frame;
use tonic::Status;
use tonic::body::Body;

use crate::lifecycle::shutdown::Shutdown;

/// The request body of a forwarded consume stream. If this node shuts down, the body ends with a trailer that tells the
/// leader to close the stream gracefully. This prevents unacknowledged deliveries from counting as failed attempts.
pub(super) struct ForwardedRequests {
    body: Body,
    /// A future that resolves when the node starts draining calls for shutdown. Set to `None` once the shutdown trailer
    /// has been sent to the leader.
    draining: Option<BoxFuture<'static, ()>>,
}

impl ForwardedRequests {
    pub(super) fn new(body: Body, stopping: Shutdown) -> ForwardedRequests {
        ForwardedRequests { body, draining: Some(async move { stopping.draining().await }.boxed()) }
    }
}

impl http_body::Body for ForwardedRequests {
    type Data = bytes::Bytes;
    type Error = Status;

    fn poll_frame(
        mut self: Pin<&mut Self>,
        context: &mut Context<'_>,
    ) -> Poll<Option<Result<Frame<Self::Data>, Status>>> {
        let ForwardedRequests { body, draining } = &mut *self;
        let Some(stop) = draining else { return Poll::Ready(None) };
        match Pin::new(&mut *body).poll_frame(context) {
            Poll::Pending => {
                ready!(stop.poll_unpin(context));
                *draining = None;
                let trailer = (HeaderName::from_static(metadata::STOPPING), HeaderValue::from_static("1"));
                Poll::Ready(Some(Ok(Frame::trailers(HeaderMap::from_iter([trailer])))))
            }
            frame => frame,
        }
    }

    fn is_end_stream(&self) -> bool {
        self.draining.is_none() || self.body.is_end_stream()
    }
}

#[cfg(test)]
mod tests {
    use futures::StreamExt;
    use http_body_util::{BodyExt, StreamBody};

    use super::*;

    #[tokio::test]
    async fn shutdown_is_signalled_after_pending_requests() {
        let stopping = Shutdown::default();
        stopping.drain_token().cancel();
        let request = Ok::<_, Status>(Frame::data("request".into()));
        let requests = futures::stream::iter([request]).chain(futures::stream::pending());
        let passed = ForwardedRequests::new(Body::new(StreamBody::new(requests)), stopping);
        let collected = passed.collect().await.unwrap();
        assert!(collected.trailers().unwrap().contains_key(metadata::STOPPING));
        assert_eq!(collected.to_bytes(), "request");
    }
}
