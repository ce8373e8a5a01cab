//! The leader's side of replication, which pipelines requests over a single stream.

use std::collections::VecDeque;
use std::sync::Arc;
use std::time::Duration;

use bytes::Bytes;
use dwell_machine::limits::NAMESPACES_MAX;
use dwell_proto::peer as wire;
use dwell_proto::peer::append_request::Part;
use futures::{Stream, StreamExt, stream};
use openraft::base::BoxStream;
use openraft::errors::{RPCError, Unreachable};
use openraft::raft::{AppendEntriesRequest, AppendResult};
use parking_lot::Mutex;
use tokio::sync::{Semaphore, mpsc, oneshot};
use tokio_stream::wrappers::ReceiverStream;
use tonic::{Code, Response, Status, Streaming};

use super::coalesce;
use crate::peer::client::{PeerClient, invalid_response, unreachable};
use crate::peer::convert::{append_entries_to_wire, append_result_from_wire, log_id_to_wire};
use crate::peer::leader_progress::LeaderProgress;
use crate::peer::links::{CONNECTION_WINDOW_BYTES, PeerLink};
use crate::types::TypeConfig;

/// The timeout for opening a stream, which includes connecting and waiting for the follower to read the routing header.
/// An open stream has no timeout, because it can be idle for a long time. Keepalive pings detect a dead peer instead.
const OPEN_TIMEOUT: Duration = Duration::from_secs(1);

/// The maximum number of requests in flight to a follower. It is enough to keep the pipeline full during a network
/// round trip and an fsync.
const REQUESTS_IN_FLIGHT_MAX: u32 = 64;

// h2 closes a connection that holds more than one small unread frame per 512 bytes of its window. The responses of all
// groups must fit: one group per namespace, and the system group.
const _: () = assert!((NAMESPACES_MAX as u32 + 1) * REQUESTS_IN_FLIGHT_MAX <= CONNECTION_WINDOW_BYTES / 512);

/// The maximum total size of the entries in flight to a follower, in KiB. This bounds the memory that the leader uses
/// for a slow follower. A follower that keeps up never reaches the limit.
const KIB_IN_FLIGHT_MAX: u32 = 16 * 1024;

/// The delay before resending entries for which the follower had no disk space.
const NO_SPACE_BACKOFF: Duration = Duration::from_millis(500);

/// The follower's responses, in request order.
pub(crate) type AppendAnswers<'s> = BoxStream<'s, AppendAnswer>;

type AppendAnswer = Result<AppendResult<TypeConfig>, RPCError<TypeConfig>>;

/// Sends the requests from `input` and returns the follower's responses in the same order. A request that is coalesced
/// into a later one gets no response of its own.
pub(crate) async fn stream_append<'s, S>(
    client: &'s mut PeerClient,
    input: S,
) -> Result<AppendAnswers<'s>, RPCError<TypeConfig>>
where
    S: Stream<Item = AppendEntriesRequest<TypeConfig>> + Send + Unpin + 'static,
{
    // openraft's own backoff does not cover heartbeats.
    client.retry.wait().await;
    let window = Arc::new(AppendWindow::new());
    let link = client.link()?.clone();
    // The connection owns the requests, and keeps them after openraft has abandoned the responses. They must end then,
    // because `input` can hold the lock that openraft needs to open the next stream.
    let (_awaited, abandoned) = oneshot::channel();
    let parts = requests(read_ahead(input, abandoned), client, window.clone(), link.clone());
    let opened = open(&link, client.route(), parts).await;
    client.retry.record(opened.is_ok());
    match opened {
        Ok(answers) => {
            let answers = Answers { answers, client, window, link, has_answered: false, _awaited };
            Ok(Box::pin(stream::unfold(Some(answers), next_answer)))
        }
        Err(status) => Err(unreachable(&link, &status).into()),
    }
}

async fn open(
    link: &PeerLink,
    route: wire::Route,
    entries: impl Stream<Item = Part> + Send + 'static,
) -> Result<Streaming<wire::AppendResponse>, Status> {
    let parts = stream::iter([Part::Begin(route)]).chain(entries).chain(stream::iter([Part::End(wire::AppendEnd {})]));
    let messages = parts.map(|part| wire::AppendRequest { part: Some(part) });
    match tokio::time::timeout(OPEN_TIMEOUT, link.calls().append(messages)).await {
        Ok(opened) => opened.map(Response::into_inner),
        Err(_) => Err(Status::deadline_exceeded("timed out opening the append stream")),
    }
}

fn requests<S>(
    input: S,
    client: &PeerClient,
    window: Arc<AppendWindow>,
    link: PeerLink,
) -> impl Stream<Item = Part> + Send + use<S>
where
    S: Stream<Item = AppendEntriesRequest<TypeConfig>> + Send + Unpin + 'static,
{
    let leader_last_index = client.progress.last_index();
    let follower = client.route.to_node_id;
    // Once per stream is enough, because a follower can lose entries only by restarting.
    let mut progress = Some(client.progress.clone());
    let input = until_purged(input, client.progress.clone());
    coalesce::coalesce(input).filter_map(move |request| {
        let acknowledged = progress.take().and_then(|progress| progress.acknowledged(follower, request.vote));
        let acknowledged = acknowledged.as_ref().map(log_id_to_wire);
        let message = wire::AppendEntries { leader_last_index, acknowledged, ..append_entries_to_wire(&request) };
        let window = window.clone();
        let link = link.clone();
        async move {
            let bytes: usize = message.entries.iter().map(Bytes::len).sum();
            link.append_bytes.inc_by(bytes as u64);
            // Wait for room in the flow control window. The request is dropped only if the stream has closed.
            window.enter(bytes).await.then_some(Part::Entries(message))
        }
    })
}

/// Polls `input` on a task of its own until it ends or `abandoned` resolves, one item ahead of the returned stream.
///
/// openraft holds a lock while it reads the entries of a request, and its core can wait for that lock. A read must
/// therefore finish even if the follower has stopped taking requests.
fn read_ahead<S>(input: S, abandoned: oneshot::Receiver<()>) -> ReceiverStream<S::Item>
where
    S: Stream<Item: Send> + Send + Unpin + 'static,
{
    let (sender, receiver) = mpsc::channel(1);
    let mut input = input.take_until(abandoned);

    tokio::spawn(async move {
        while let Ok(permit) = sender.reserve().await {
            let Some(item) = input.next().await else { return };
            permit.send(item);
        }
    });
    ReceiverStream::new(receiver)
}

/// Ends `input` after an empty request that is followed in the log by a purged entry.
///
/// If a heartbeat reveals that a follower has lost entries, openraft can purge the log and send a snapshot while a
/// stream still starts at the follower's old position. It reconsiders a stream only when that ends, fails or reaches the
/// end of the log. The follower accepts the empty requests once it has the snapshot, so it would never get an entry.
fn until_purged<S>(input: S, progress: LeaderProgress) -> impl Stream<Item = S::Item>
where
    S: Stream<Item = AppendEntriesRequest<TypeConfig>> + Unpin,
{
    stream::unfold(Some((input, progress)), |state| async move {
        let (mut input, progress) = state?;
        let request = input.next().await?;
        // The request itself is still sent, because it may be a heartbeat to a lagging follower.
        let is_last = request.entries.is_empty() && request.prev_log_id < progress.purged();
        Some((request, (!is_last).then_some((input, progress))))
    })
}

struct Answers<'s> {
    answers: Streaming<wire::AppendResponse>,
    client: &'s PeerClient,
    window: Arc<AppendWindow>,
    link: PeerLink,
    /// Whether the most recently answered request still counts against the flow control window.
    has_answered: bool,
    /// A guard that ends the request stream when dropped.
    _awaited: oneshot::Sender<()>,
}

async fn next_answer(state: Option<Answers<'_>>) -> Option<(AppendAnswer, Option<Answers<'_>>)> {
    let mut state = state?;
    // openraft has now processed the previous response, so free that request's capacity in the flow control window.
    if std::mem::take(&mut state.has_answered) {
        state.window.leave();
    }
    match state.answers.message().await {
        Ok(None) => None,
        Ok(Some(response)) => {
            state.link.answered();
            state.has_answered = true;
            let PeerClient { route, progress, apply_lag, .. } = state.client;
            apply_lag.record(route.to_node_id, response.applied_index, progress.committed_index());
            match append_result_from_wire(response) {
                Ok(result) => Some((Ok(result), Some(state))),
                Err(error) => Some((Err(invalid_response(error).into()), None)),
            }
        }
        Err(status) if status.code() == Code::ResourceExhausted => {
            // The follower is reachable, so this does not count as a failure of the link.
            drop(state);
            tokio::time::sleep(NO_SPACE_BACKOFF).await;
            Some((Err(Unreachable::new(&status).into()), None))
        }
        Err(status) => Some((Err(unreachable(&state.link, &status).into()), None)),
    }
}

/// A flow control window that limits in-flight requests by count and size.
struct AppendWindow {
    capacity: Semaphore,
    /// How much of the capacity each in-flight request uses, oldest first.
    taken: Mutex<VecDeque<u32>>,
}

impl AppendWindow {
    fn new() -> Self {
        Self { capacity: Semaphore::new(KIB_IN_FLIGHT_MAX as usize), taken: Mutex::default() }
    }

    /// Waits until the flow control window has room for a request of size `bytes`. Returns `false` if the window is
    /// closed.
    async fn enter(&self, bytes: usize) -> bool {
        let cost = cost(bytes);
        match self.capacity.acquire_many(cost).await {
            Ok(permit) => {
                permit.forget();
                self.taken.lock().push_back(cost);
                true
            }
            Err(_) => false,
        }
    }

    /// Removes the oldest request from the send window. Responses arrive in request order, so the oldest request always
    /// completes first.
    fn leave(&self) {
        if let Some(cost) = self.taken.lock().pop_front() {
            self.capacity.add_permits(cost as usize);
        }
    }
}

/// Returns how much of the flow control window a request uses, in KiB. Every request has a minimum cost, which limits
/// the number of requests in flight. The cost never exceeds the window size.
fn cost(bytes: usize) -> u32 {
    let kib = u32::try_from(bytes / 1024).unwrap_or(u32::MAX);
    kib.clamp(KIB_IN_FLIGHT_MAX / REQUESTS_IN_FLIGHT_MAX, KIB_IN_FLIGHT_MAX)
}

#[cfg(test)]
mod tests {
    use futures::FutureExt;

    use super::*;

    #[tokio::test]
    async fn a_read_finishes_although_no_request_is_taken() {
        let (finish, finishing) = oneshot::channel();
        let (finished, has_finished) = oneshot::channel();
        let read = async move {
            finishing.await.unwrap();
            finished.send(()).unwrap();
        };
        let (_awaited, abandoned) = oneshot::channel();
        let mut requests = read_ahead(stream::once(read).boxed(), abandoned);
        assert_eq!(requests.next().now_or_never(), None);

        finish.send(()).unwrap();
        has_finished.await.unwrap();
    }

    #[tokio::test]
    async fn abandoned_requests_end() {
        let (awaited, abandoned) = oneshot::channel();
        let mut requests = read_ahead(stream::pending::<()>(), abandoned);
        drop(awaited);
        assert_eq!(requests.next().await, None);
    }

    #[test]
    fn small_requests_are_bounded_by_their_count() {
        let window = AppendWindow::new();
        for _ in 0..REQUESTS_IN_FLIGHT_MAX {
            assert_eq!(window.enter(0).now_or_never(), Some(true));
        }
        assert_eq!(window.enter(0).now_or_never(), None);
        window.leave();
        assert_eq!(window.enter(0).now_or_never(), Some(true));
    }

    #[test]
    fn large_requests_are_bounded_by_their_bytes() {
        let window = AppendWindow::new();
        for _ in 0..4 {
            assert_eq!(window.enter(4 * 1024 * 1024).now_or_never(), Some(true));
        }
        assert_eq!(window.enter(0).now_or_never(), None);
    }

    #[test]
    fn a_request_larger_than_the_window_passes_alone() {
        let window = AppendWindow::new();
        assert_eq!(window.enter(usize::MAX).now_or_never(), Some(true));
        assert_eq!(window.enter(0).now_or_never(), None);
        window.leave();
        assert_eq!(window.enter(usize::MAX).now_or_never(), Some(true));
    }
}
