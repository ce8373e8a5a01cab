//! The gRPC server for the peer port.

use std::convert::Infallible;

use dwell_proto::peer::raft_server::RaftServer;
use dwell_transport::{FRAME_BYTES_MAX, Incoming, Remote, ServerLimits, serve_grpc};
use futures::future::Either;
use tonic::body::Body;
use tonic::service::Routes;
use tower::ServiceExt as _;

use super::groups::PeerGroups;
use super::links::{MESSAGE_BYTES_MAX, STREAM_WINDOW_BYTES};
use super::service::{PeerService, unknown_peer};

/// The HTTP/2 flow control window shared by all requests on a connection.
///
/// A follower forwards requests from many clients over one connection. With a smaller window, a few clients that stop
/// reading their responses would block all other clients.
const CONNECTION_WINDOW_BYTES: u32 = 64 * STREAM_WINDOW_BYTES;

/// The maximum number of requests per connection that may be cancelled before the server accepts them. The server
/// closes a connection that exceeds this limit.
///
/// h2's default of 20 is too low: a client may cancel dozens of requests together, and a peer forwards requests from
/// many clients. Each cancelled request uses a few hundred bytes until it is accepted.
pub const CANCELLED_CALLS_MAX: usize = 4096;

/// The only method that a host outside the cluster may call.
const REPORT_PATH: &str = "/dwell.peer.v1.Raft/Report";
/// The maximum size of a request from a host outside the cluster, in bytes.
const UNKNOWN_PEER_BYTES_MAX: usize = 1024;

/// Runs the gRPC server for the peer protocol. `routes` handles client requests forwarded by peers. Returns after
/// `shutdown` has resolved and all in-flight requests have completed.
///
/// Append streams stay open until the leader closes them, so a node that is shutting down should not wait for this
/// function to return.
pub async fn serve(incoming: Incoming, groups: PeerGroups, routes: Routes, shutdown: impl Future<Output = ()>) {
    let limits = ServerLimits {
        stream_window_bytes: STREAM_WINDOW_BYTES,
        connection_window_bytes: CONNECTION_WINDOW_BYTES,
        frame_bytes_max: FRAME_BYTES_MAX,
        streams_max: None,
        cancelled_calls_max: CANCELLED_CALLS_MAX,
    };
    serve_grpc(incoming, authorized_routes(groups, routes), limits, shutdown).await;
}

/// Returns all routes of the peer port, behind a check of the caller's certificate.
fn authorized_routes(groups: PeerGroups, forwarded: Routes) -> Routes {
    let service = RaftServer::new(PeerService { groups });
    let for_unknown = Routes::new(service.clone().max_decoding_message_size(UNKNOWN_PEER_BYTES_MAX)).prepare();
    let for_members = forwarded.add_service(service.max_decoding_message_size(MESSAGE_BYTES_MAX)).prepare();
    let authorize = move |request: axum::extract::Request| {
        let routes = if request.extensions().get::<Remote>().is_none_or(Remote::is_unknown_peer) {
            (request.uri().path() == REPORT_PATH).then(|| for_unknown.clone())
        } else {
            Some(for_members.clone())
        };
        match routes {
            Some(routes) => Either::Left(routes.oneshot(request)),
            None => Either::Right(std::future::ready(Ok::<_, Infallible>(unknown_peer().into_http::<Body>()))),
        }
    };
    axum::Router::new().fallback_service(tower::service_fn(authorize)).into()
}

#[cfg(test)]
mod tests {
    use dwell_transport::Connection;
    use futures::{StreamExt as _, stream};
    use tokio::io::{AsyncReadExt as _, AsyncWriteExt as _, duplex};
    use tokio::time::Instant;

    use super::*;
    use crate::peer::metrics::PeerMetrics;

    /// The peer keeps receiving pings, so only the server can notice that its forwarded calls do not arrive.
    #[tokio::test(start_paused = true)]
    async fn a_connection_that_works_only_toward_the_peer_is_closed_after_five_seconds() {
        let (near, mut peer) = duplex(4096);
        let incoming = stream::iter([Ok(Connection::new(near))]).chain(stream::pending()).boxed();
        let groups = PeerGroups::new(1, PeerMetrics::new(&prometheus::Registry::new()).unwrap());
        tokio::spawn(serve(incoming, groups, Routes::default(), std::future::pending()));
        let empty_settings = [0, 0, 0, 4, 0, 0, 0, 0, 0];
        peer.write_all(&[&b"PRI * HTTP/2.0\r\n\r\nSM\r\n\r\n"[..], &empty_settings].concat()).await.unwrap();
        let started = Instant::now();
        peer.read_to_end(&mut Vec::new()).await.unwrap();
        assert_eq!(started.elapsed().as_secs(), 5);
    }
}
