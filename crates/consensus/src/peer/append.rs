//! The leader's side of replication: one stream, many requests under way.

use std::collections::VecDeque;
use std::sync::Arc;
use std::task::{Context, Poll, Waker, ready};
use std::time::Duration;

use bytes::Bytes;
use dwell_proto::peer as wire;
use dwell_proto::peer::append_request::Part;
use futures::{Stream, StreamExt, stream};
use openraft::base::BoxStream;
use openraft::errors::RPCError;
use openraft::raft::{AppendEntriesRequest, StreamAppendResult};
use parking_lot::Mutex;
use tokio::sync::Semaphore;
use tokio::time::Instant;
use tonic::{Response, Status, Streaming};

use super::commits;
use super::convert::{append_entries_to_wire, append_result_from_wire};
use super::network::{nonsense, unreachable};
use super::{PeerClient, PeerLink};
use crate::types::TypeConfig;

/// The follower opens its side of the stream when it has read who calls; a connection may have to be made
/// first. A stream that is open has no limit: idle, it waits for entries, and a peer that vanished is noticed
/// by its connection's pings.
const OPEN_TIMEOUT: Duration = Duration::from_secs(1);

/// Most requests that wait for a follower's answer at a time. Enough to hide a round trip and an fsync.
const REQUESTS_IN_FLIGHT_MAX: u32 = 64;

/// Most bytes of entries that wait for a follower's answer at a time, in KiB. A follower that keeps up never
/// has as much; one that does not must not make the leader hold more.
const KIB_IN_FLIGHT_MAX: u32 = 16 * 1024;

/// No further request is taken from openraft while one has waited this long for its answer.
///
/// openraft counts an answer also for later requests without entries, and so takes the follower to have answered when these were made
/// (docs/upstream/openraft-answer-counts-for-later-request.md). A leader that stood still would renew its lease by answers from before.
/// This bounds the error, to well below the election timeout that followers wait beyond the lease.
const OVERDUE: Duration = Duration::from_millis(100);

/// The follower's answers, in the order of the requests.
pub(super) type AppendAnswers<'s> = BoxStream<'s, AppendAnswer>;

type AppendAnswer = Result<StreamAppendResult<TypeConfig>, RPCError<TypeConfig>>;

/// Sends what comes from `input`, and returns the follower's answers in the same order; requests that others stand for have
/// none of their own.
pub(super) async fn stream_append<'s, S>(
    client: &'s mut PeerClient,
    input: S,
) -> Result<AppendAnswers<'s>, RPCError<TypeConfig>>
where
    S: Stream<Item = AppendEntriesRequest<TypeConfig>> + Send + Unpin + 'static,
{
    // openraft's own backoff delays requests; a stream that does not open asks for none.
    client.retry.wait().await;
    let window = Awaited(Arc::new(AppendWindow::new()));
    let link = client.link()?.clone();
    let opened = open(&link, client.route(), requests(input, window.0.clone(), link.clone())).await;
    client.retry.note(opened.is_ok());
    match opened {
        Ok(answers) => {
            Ok(Box::pin(stream::unfold(Some(Answers { answers, window, link, has_answered: false }), next_answer)))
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
        Err(_) => Err(Status::deadline_exceeded("the stream was not opened in time")),
    }
}

fn requests<S>(input: S, window: Arc<AppendWindow>, link: PeerLink) -> impl Stream<Item = Part> + Send + 'static
where
    S: Stream<Item = AppendEntriesRequest<TypeConfig>> + Send + Unpin + 'static,
{
    commits::spare(unless_overdue(input, window.clone())).filter_map(move |request| {
        let message = append_entries_to_wire(&request);
        let (window, link) = (window.clone(), link.clone());
        async move {
            let bytes: usize = message.entries.iter().map(Bytes::len).sum();
            link.append_bytes.inc_by(bytes as u64);
            // The window closes only with the stream.
            window.enter(bytes).await.then_some(Part::Entries(message))
        }
    })
}

/// Looks each time that `input` is polled: it may have begun to wait long before.
fn unless_overdue<S: Stream + Unpin>(mut input: S, window: Arc<AppendWindow>) -> impl Stream<Item = S::Item> {
    stream::poll_fn(move |context| {
        ready!(window.poll_none_overdue(context));
        input.poll_next_unpin(context)
    })
}

struct Answers {
    answers: Streaming<wire::AppendResponse>,
    window: Awaited,
    link: PeerLink,
    /// The request that was answered last is still in the window.
    has_answered: bool,
}

/// A window, for as long as answers are awaited.
struct Awaited(Arc<AppendWindow>);

impl Drop for Awaited {
    /// The requests must be polled to their end: they may hold a lock that openraft's next stream needs.
    fn drop(&mut self) {
        let mut taken = self.0.taken.lock();
        taken.is_given_up = true;
        taken.wake();
    }
}

async fn next_answer(state: Option<Answers>) -> Option<(AppendAnswer, Option<Answers>)> {
    let mut state = state?;
    // Not sooner: by now openraft has counted that answer.
    if std::mem::take(&mut state.has_answered) {
        state.window.0.leave();
    }
    match state.answers.message().await {
        Ok(None) => None,
        Ok(Some(response)) => {
            state.link.answered();
            state.has_answered = true;
            match append_result_from_wire(response) {
                Ok(result) => Some((Ok(result), Some(state))),
                Err(error) => Some((Err(nonsense(error).into()), None)),
            }
        }
        Err(status) => Some((Err(unreachable(&state.link, &status).into()), None)),
    }
}

/// Bounds what is under way, by count, bytes and age.
struct AppendWindow {
    room: Semaphore,
    taken: Mutex<Taken>,
}

#[derive(Default)]
struct Taken {
    /// What each costs, and when it was sent; the oldest first.
    requests: VecDeque<(u32, Instant)>,
    /// Who waits because the oldest is overdue.
    waiting: Option<Waker>,
    /// No answer is read any more, and so none is overdue.
    is_given_up: bool,
}

impl Taken {
    fn wake(&mut self) {
        if let Some(waiting) = self.waiting.take() {
            waiting.wake();
        }
    }
}

impl AppendWindow {
    fn new() -> Self {
        Self { room: Semaphore::new(KIB_IN_FLIGHT_MAX as usize), taken: Mutex::default() }
    }

    /// Waits until there is room for a request. False if there will never be any.
    async fn enter(&self, bytes: usize) -> bool {
        let cost = cost(bytes);
        match self.room.acquire_many(cost).await {
            Ok(permit) => {
                permit.forget();
                self.taken.lock().requests.push_back((cost, Instant::now()));
                true
            }
            Err(_) => false,
        }
    }

    /// Answers come in the order of the requests: this one is the oldest's.
    fn leave(&self) {
        let mut taken = self.taken.lock();
        if let Some((cost, _)) = taken.requests.pop_front() {
            self.room.add_permits(cost as usize);
            taken.wake();
        }
    }

    /// Pending while a request is [`OVERDUE`].
    fn poll_none_overdue(&self, context: &mut Context<'_>) -> Poll<()> {
        let mut taken = self.taken.lock();
        if taken.is_given_up || taken.requests.front().is_none_or(|(_, sent)| sent.elapsed() < OVERDUE) {
            return Poll::Ready(());
        }
        taken.waiting = Some(context.waker().clone());
        Poll::Pending
    }
}

/// What a request takes of the window, in KiB: at least its share by count, at most all.
fn cost(bytes: usize) -> u32 {
    let kib = u32::try_from(bytes / 1024).unwrap_or(u32::MAX);
    kib.clamp(KIB_IN_FLIGHT_MAX / REQUESTS_IN_FLIGHT_MAX, KIB_IN_FLIGHT_MAX)
}

#[cfg(test)]
mod tests {
    use futures::FutureExt;

    use super::*;

    #[tokio::test(start_paused = true)]
    async fn no_request_is_made_that_an_answer_from_long_before_could_count_for() {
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

    #[tokio::test(start_paused = true)]
    async fn requests_whose_answers_nobody_reads_run_to_their_end() {
        let awaited = Awaited(Arc::new(AppendWindow::new()));
        awaited.0.enter(0).await;
        tokio::time::advance(OVERDUE).await;
        let ended = tokio::spawn(unless_overdue(stream::iter(0..3), awaited.0.clone()).count());
        tokio::time::sleep(OVERDUE).await;
        drop(awaited);
        assert_eq!(ended.await.unwrap(), 3);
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
