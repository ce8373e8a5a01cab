//! The HTTP/2 server for gRPC. It uses h2 directly, so that each request can have an [`IncomingBody`].

mod response;
#[cfg(test)]
mod tests;

use std::convert::Infallible;
use std::future::poll_fn;
use std::io;
use std::pin::pin;
use std::task::Poll;

use bytes::Bytes;
use futures::stream::FuturesUnordered;
use futures::{FutureExt as _, StreamExt as _};
use http::{Request, Response};
use tokio::sync::watch;
use tonic::body::Body;
use tonic::service::Routes;
use tower::{Service, ServiceExt as _};

use crate::connection::{Connection, Incoming};
use crate::incoming_body::IncomingBody;
use crate::keepalive::KeepAlive;
use crate::metered_reads::{MeteredReads, ReadAllowance};
use crate::outgoing_body::SEND_BUFFER_BYTES_MAX;

/// The maximum size of a request's headers.
const HEADER_LIST_BYTES_MAX: u32 = 16 * 1024;

/// The HTTP/2 limits of each connection to a server.
#[derive(Debug, Clone, Copy)]
pub struct ServerLimits {
    /// The amount of unread request data per call.
    pub stream_window_bytes: u32,
    /// The amount of unread request data per connection.
    pub connection_window_bytes: u32,
    /// The size of the largest frame.
    pub frame_bytes_max: u32,
    /// The number of concurrent calls, or `None` for no limit.
    pub streams_max: Option<u32>,
    /// The number of calls that may be cancelled before they are accepted. Beyond it, the connection is closed.
    pub cancelled_calls_max: usize,
}

/// A handler for all calls.
trait GrpcService:
    Service<Request<Body>, Response = Response<Body>, Error = Infallible, Future: Send> + Clone + Send + Sync + 'static
{
}

impl<S> GrpcService for S where
    S: Service<Request<Body>, Response = Response<Body>, Error = Infallible, Future: Send>
        + Clone
        + Send
        + Sync
        + 'static
{
}

/// Serves `routes` on the `incoming` connections, and closes those that fall silent. Each request has the
/// connection's [`Remote`](crate::Remote) as an extension.
///
/// When `shutdown` resolves, stops listening, and returns once all calls in progress have completed.
pub async fn serve_grpc(incoming: Incoming, routes: Routes, limits: ServerLimits, shutdown: impl Future<Output = ()>) {
    serve_service(incoming, routes.prepare(), limits, shutdown).await;
}

async fn serve_service(
    incoming: Incoming,
    service: impl GrpcService,
    limits: ServerLimits,
    shutdown: impl Future<Output = ()>,
) {
    let stopping = watch::Sender::new(());

    let accept = |accepted: io::Result<Connection>| {
        match accepted {
            Ok(connection) => {
                let serving = serve_connection(connection, service.clone(), limits, stopping.subscribe());
                tokio::spawn(
                    serving.map(|end| end.inspect_err(|error| tracing::debug!(%error, "a connection failed"))),
                );
            }
            Err(error) => tracing::debug!(%error, "failed to accept a connection"),
        }
        std::future::ready(())
    };
    incoming.take_until(shutdown).for_each(accept).await;

    stopping.send_replace(());
    stopping.closed().await;
}

async fn serve_connection(
    connection: Connection,
    service: impl GrpcService,
    limits: ServerLimits,
    mut stopping: watch::Receiver<()>,
) -> Result<(), h2::Error> {
    let remote = connection.remote().clone();
    let allowance = ReadAllowance::new(limits.frame_bytes_max as usize);
    let stream = MeteredReads::new(KeepAlive::server(connection), allowance.clone());
    let mut connection = builder(limits).handshake::<_, Bytes>(stream).await?;

    let mut stop = pin!(stopping.changed().fuse());
    let mut drains = FuturesUnordered::new();
    poll_fn(|context| {
        if stop.poll_unpin(context).is_ready() {
            connection.graceful_shutdown();
        }
        loop {
            let call = match connection.poll_accept(context)? {
                Poll::Ready(None) => return Poll::Ready(Ok(())),
                Poll::Ready(Some((request, sender))) => {
                    let (mut head, stream) = request.into_parts();
                    head.extensions.insert(remote.clone());
                    let (body, drain) = IncomingBody::new(stream);
                    drains.push(drain);
                    Some((Request::from_parts(head, Body::new(body)), sender))
                }
                Poll::Pending => None,
            };

            while let Poll::Ready(Some(())) = drains.poll_next_unpin(context) {}

            // More is read only when every call has been accepted, because h2 holds the frames of the others.
            if let Some((request, sender)) = call {
                tokio::spawn(response::send(service.clone().oneshot(request), sender));
            } else if !allowance.renew() {
                return Poll::Pending;
            }
        }
    })
    .await
}

fn builder(limits: ServerLimits) -> h2::server::Builder {
    let mut builder = h2::server::Builder::new();
    builder
        .initial_window_size(limits.stream_window_bytes)
        .initial_connection_window_size(limits.connection_window_bytes)
        .max_frame_size(limits.frame_bytes_max)
        .max_header_list_size(HEADER_LIST_BYTES_MAX)
        .max_send_buffer_size(SEND_BUFFER_BYTES_MAX)
        .max_pending_accept_reset_streams(limits.cancelled_calls_max)
        // Frames that arrive for a call that has ended count toward this limit, and the count never decreases.
        .max_local_error_reset_streams(None)
        // The read allowance bounds the number of frames that h2 holds.
        .data_frame_budget(usize::MAX);
    if let Some(streams_max) = limits.streams_max {
        builder.max_concurrent_streams(streams_max);
    }
    builder
}
