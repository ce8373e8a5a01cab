//! The leader's side of replication, which pipelines requests over a single stream.

use std::collections::VecDeque;
use std::sync::Arc;
use std::task::{Context, Poll, Waker, ready};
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
use tokio::sync::{Semaphore, oneshot};
use tokio::time::Instant;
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

/// How long a request may go unanswered before the stream stops taking new requests from openraft.
///
/// When openraft receives a response, it also treats any later empty requests as acknowledged. It then renews the
/// leader lease based on when those requests were sent. After a process pause, an old response could therefore extend
/// the lease too far.
///
/// This limit keeps the excess well below the election timeout. That is safe, because followers wait for the lease
/// duration plus an election timeout before they start an election.
const OVERDUE: Duration = Duration::from_millis(100);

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
    // Back off here. openraft applies its own backoff only when a request is polled, which never happens if the stream
    // fails to open.
    client.retry.wait().await;
    let window = Arc::new(AppendWindow::new());
    let link = client.link()?.clone();
    // The connection owns the requests, and keeps them after openraft has abandoned the responses. They must end then,
    // because `input` shares its state with the next stream, and can hold the lock that openraft needs to open it.
    let (_awaited, abandoned) = oneshot::channel();
    let parts = requests(input, client, window.clone(), link.clone()).take_until(abandoned);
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
    let (leader_last_index, follower) = (client.progress.last_index(), client.route.to_node_id);
    // Once per stream is enough, because a follower can lose entries only by restarting.
    let mut progress = Some(client.progress.clone());
    let input = until_purged(unless_overdue(input, window.clone()), client.progress.clone());
    coalesce::coalesce(input).filter_map(move |request| {
        let acknowledged = progress.take().and_then(|progress| progress.acknowledged(follower, request.vote));
        let acknowledged = acknowledged.as_ref().map(log_id_to_wire);
        let message = wire::AppendEntries { leader_last_index, acknowledged, ..append_entries_to_wire(&request) };
        let (window, link) = (window.clone(), link.clone());
        async move {
            let bytes: usize = message.entries.iter().map(Bytes::len).sum();
            link.append_bytes.inc_by(bytes as u64);
            // Wait for room in the flow control window. The request is dropped only if the stream has closed.
            window.enter(bytes).await.then_some(Part::Entries(message))
        }
    })
}

/// Pauses `input` while a response from the follower is overdue. The check runs on every poll, because a response can
/// become overdue while the stream is waiting for its next item.
fn unless_overdue<S: Stream + Unpin>(mut input: S, window: Arc<AppendWindow>) -> impl Stream<Item = S::Item> {
    stream::poll_fn(move |context| {
        ready!(window.poll_none_overdue(context));
        input.poll_next_unpin(context)
    })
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

/// A flow control window that limits in-flight requests by count, size and age.
struct AppendWindow {
    capacity: Semaphore,
    taken: Mutex<InFlight>,
}

#[derive(Default)]
struct InFlight {
    /// The in-flight requests, oldest first. Each element records how much of the send window a request uses and when
    /// the request was sent.
    requests: VecDeque<(u32, Instant)>,
    /// The waker of the sending task, if sending is paused because a response is overdue.
    waiting: Option<Waker>,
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
                self.taken.lock().requests.push_back((cost, Instant::now()));
                true
            }
            Err(_) => false,
        }
    }

    /// Removes the oldest request from the send window. Responses arrive in request order, so the oldest request always
    /// completes first.
    fn leave(&self) {
        let mut taken = self.taken.lock();
        if let Some((cost, _)) = taken.requests.pop_front() {
            self.capacity.add_permits(cost as usize);
            if let Some(waiting) = taken.waiting.take() {
                waiting.wake();
            }
        }
    }

    /// Returns `Poll::Pending` if any request has been waiting for a response for longer than [`OVERDUE`].
    fn poll_none_overdue(&self, context: &mut Context<'_>) -> Poll<()> {
        let mut taken = self.taken.lock();
        if taken.requests.front().is_none_or(|(_, sent)| sent.elapsed() < OVERDUE) {
            return Poll::Ready(());
        }
        taken.waiting = Some(context.waker().clone());
        Poll::Pending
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

    #[tokio::test(start_paused = true)]
    async fn no_request_is_sent_while_a_response_is_overdue() {
        let window = Arc::new(AppendWindow::new());
        let mut requests = unless_overdue(stream::iter(1..), window.clone());
        for request in 1..=2 {
            assert_eq!(requests.next().now_or_never(), Some(Some(request)));
            window.enter(0).await;
        }
        tokio::time::advance(OVERDUE).await;
        let third = tokio::spawn(async move { requests.next().await });
        for _ in 0..2 {
            tokio::time::sleep(OVERDUE).await;
            assert!(!third.is_finished());
            window.leave();
        }
        assert_eq!(third.await.unwrap(), Some(3));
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
