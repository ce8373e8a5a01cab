//! A gRPC implementation of the `Broker` trait.

use std::fmt;
use std::pin::Pin;
use std::sync::Arc;
use std::task::{Context, Poll, ready};

use futures::future::BoxFuture;
use futures::{Stream, StreamExt as _};
use http::uri::PathAndQuery;
use tonic::body::Body;
use tonic::client::Grpc;
use tonic::{Request, Response};
use tower::{BoxError, Service};

use super::operation::{Broker, Operation, ResponseFuture, Serve};
use super::payload::{MessageStream, Payload};
use crate::request::RequestCodec;

/// The maximum size of a request or response. Servers apply their own limit to requests, 32 MiB by default.
pub const MESSAGE_BYTES_MAX: usize = 128 * 1024 * 1024;

/// A function that sends one HTTP/2 request to a node and returns the response.
pub type Transport = Arc<dyn Fn(http::Request<Body>) -> Exchange + Send + Sync>;

type Exchange = BoxFuture<'static, Result<http::Response<Body>, BoxError>>;

/// Returns a `Broker` that sends gRPC requests over `transport`.
pub fn over_grpc(transport: Transport) -> Arc<dyn Broker> {
    Arc::new(GrpcBroker(transport))
}

#[derive(Clone)]
struct GrpcBroker(Transport);

impl<O: Operation> Serve<O> for GrpcBroker {
    fn serve(&self, request: Request<O>) -> ResponseFuture<'_, O> {
        let grpc = Grpc::new(self.clone());
        let mut grpc = grpc.max_decoding_message_size(MESSAGE_BYTES_MAX).max_encoding_message_size(MESSAGE_BYTES_MAX);
        let request = request.map(|payload| Requests(Some(payload.into_messages())));
        Box::pin(async move {
            let response = grpc.streaming(request, PathAndQuery::from_static(O::PATH), RequestCodec::default()).await?;
            let (metadata, messages, extensions) = response.into_parts();
            let payload = O::Response::from_messages(MessageStream::new(messages)).await?;
            Ok(Response::from_parts(metadata, payload, extensions))
        })
    }
}

impl Service<http::Request<Body>> for GrpcBroker {
    type Response = http::Response<Body>;
    type Error = BoxError;
    type Future = Exchange;

    fn poll_ready(&mut self, _: &mut Context<'_>) -> Poll<Result<(), BoxError>> {
        Poll::Ready(Ok(()))
    }

    fn call(&mut self, request: http::Request<Body>) -> Exchange {
        (self.0)(request)
    }
}

impl fmt::Debug for GrpcBroker {
    fn fmt(&self, formatter: &mut fmt::Formatter<'_>) -> fmt::Result {
        formatter.write_str("GrpcBroker")
    }
}

/// Adapts a request stream for tonic, which cannot send errors on request streams. After an error, this stream stays
/// pending instead of ending, so that the server does not mistake the abort for a clean close.
struct Requests<M>(Option<MessageStream<M>>);

impl<M> Stream for Requests<M> {
    type Item = M;

    fn poll_next(mut self: Pin<&mut Self>, context: &mut Context<'_>) -> Poll<Option<M>> {
        if let Some(messages) = &mut self.0
            && let Ok(next) = ready!(messages.poll_next_unpin(context)).transpose()
        {
            return Poll::Ready(next);
        }
        self.0 = None;
        Poll::Pending
    }
}
