//! Runs the peer service.

use std::future::Future;
use std::time::Duration;

use dwell_transport::{FRAME_BYTES_MAX, Incoming};
use tonic::service::Routes;
use tonic::transport::Server;

use super::links::STREAM_WINDOW_BYTES;
use super::{Groups, PeerService};

/// The caller's pings find a dead connection first. These free what a vanished caller left behind.
const PING_INTERVAL: Duration = Duration::from_secs(5);
const PING_TIMEOUT: Duration = Duration::from_secs(5);

/// What all calls of a connection may have sent unread, together. A follower passes on those of many clients over one: with less, a
/// few that are not read, because their clients do not read what they are answered, would be in the way of the others.
const CONNECTION_WINDOW_BYTES: u32 = 64 * STREAM_WINDOW_BYTES;

/// Calls of one connection that were cancelled before this node has looked at them: with more, the connection ends. h2's own
/// limit is 20, which a client meets that gives up on a few dozen calls at a time; so does a peer, which passes on the
/// calls of many clients over one connection. Each takes up some hundred bytes until it is looked at.
pub const CANCELLED_CALLS_MAX: usize = 4096;

/// Serves the node's peers, and `routes` besides: calls of clients that a peer passes on. Until `shutdown` is ready,
/// and then until their calls have ended.
///
/// Append streams end with their leader, so a caller that means to stop should not wait for this to return.
pub async fn serve(
    incoming: Incoming,
    groups: Groups,
    routes: Routes,
    shutdown: impl Future<Output = ()>,
) -> Result<(), tonic::transport::Error> {
    Server::builder()
        .http2_keepalive_interval(Some(PING_INTERVAL))
        .http2_keepalive_timeout(Some(PING_TIMEOUT))
        .http2_max_pending_accept_reset_streams(Some(CANCELLED_CALLS_MAX))
        .initial_stream_window_size(STREAM_WINDOW_BYTES)
        .initial_connection_window_size(CONNECTION_WINDOW_BYTES)
        .max_frame_size(FRAME_BYTES_MAX)
        .add_routes(routes.add_service(PeerService::new(groups).into_server()))
        .serve_with_incoming_shutdown(incoming, shutdown)
        .await
}
