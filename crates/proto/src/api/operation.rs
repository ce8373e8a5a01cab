//! The operations of the client API, and the traits that execute them.

use std::fmt::Debug;

use futures::future::BoxFuture;
use tonic::{Request, Response, Status};

use super::payload::{MessageStream, Payload};
use crate::{peer, v1};

/// A future that resolves to the response to a request. Dropping the future cancels the request.
pub type ResponseFuture<'a, O> = BoxFuture<'a, Result<Response<<O as Operation>::Response>, Status>>;

/// An operation, identified by the type of its request.
pub trait Operation: Payload {
    /// The result of a successful call.
    type Response: Payload;

    /// The gRPC path of the operation. It also identifies the operation in audit records.
    const PATH: &'static str;

    /// Calls the operation on `broker`.
    fn call(broker: &dyn Broker, request: Request<Self>) -> ResponseFuture<'_, Self>;
}

/// A handler for one API operation. A type that implements this trait for every operation is a [`Broker`].
pub trait Serve<O: Operation> {
    /// Executes the operation once, without retries. If the call fails with `UNAVAILABLE`, the operation may or may not
    /// have taken effect.
    fn serve(&self, request: Request<O>) -> ResponseFuture<'_, O>;
}

macro_rules! operations {
    ($($path:literal($request:ty) -> $response:ty;)*) => {
        /// A service that can execute every [`Operation`] of the client API.
        pub trait Broker: $(Serve<$request> +)* Debug + Send + Sync {}

        impl<B: $(Serve<$request> +)* Debug + Send + Sync> Broker for B {}

        $(impl Operation for $request {
            type Response = $response;

            const PATH: &'static str = $path;

            fn call(broker: &dyn Broker, request: Request<Self>) -> ResponseFuture<'_, Self> {
                broker.serve(request)
            }
        })*
    };
}

include!(concat!(env!("OUT_DIR"), "/operations.rs"));
