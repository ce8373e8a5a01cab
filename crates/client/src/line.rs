//! What calls travel by: HTTP/2, or nothing at all, to services in the same process.

use std::convert::Infallible;
use std::task::{Context, Poll};

use futures::TryFutureExt as _;
use futures::future::{BoxFuture, Either, MapErr};
use tonic::body::Body;
use tonic::codegen::http::{Request, Response};
use tonic::transport::channel::ResponseFuture;
use tonic::transport::{Channel, Error};
use tower::Service;
use tower::util::BoxCloneSyncService;

/// The services of a node, as gRPC calls them.
pub type LocalServices = BoxCloneSyncService<Request<Body>, Response<Body>, Infallible>;

type LocalAnswer = MapErr<BoxFuture<'static, Result<Response<Body>, Infallible>>, fn(Infallible) -> Error>;

/// The way to one node.
#[derive(Debug, Clone)]
pub(crate) enum Line {
    Remote(Channel),
    Local(LocalServices),
}

impl Service<Request<Body>> for Line {
    type Response = Response<Body>;
    type Error = Error;
    type Future = Either<ResponseFuture, LocalAnswer>;

    fn poll_ready(&mut self, context: &mut Context<'_>) -> Poll<Result<(), Error>> {
        match self {
            Line::Remote(channel) => channel.poll_ready(context),
            Line::Local(services) => services.poll_ready(context).map_err(never),
        }
    }

    fn call(&mut self, request: Request<Body>) -> Self::Future {
        match self {
            Line::Remote(channel) => Either::Left(channel.call(request)),
            Line::Local(services) => Either::Right(services.call(request).map_err(never as _)),
        }
    }
}

fn never(error: Infallible) -> Error {
    match error {}
}
