//! The background task that sends a publisher's requests and reconnects when the stream breaks.

use std::future::ready;
use std::pin::pin;
use std::sync::Arc;
use std::time::Duration;

use dwell_proto::api::MessageStream;
use dwell_proto::v1;
use futures::stream::BoxStream;
use futures::{FutureExt, StreamExt, TryFutureExt, TryStreamExt, stream};
use tokio::sync::{mpsc, watch};
use tokio::time::{Instant, Interval, MissedTickBehavior};
use tokio_stream::wrappers::ReceiverStream;
use tonic::{Code, Status};

use super::WINDOW;
use super::backlog::Backlog;
use super::request::Request;
use super::window::{Interruption, Window};
use crate::connection::attempt_error::AttemptError;
use crate::connection::backoff::Backoff;
use crate::connection::pool::Connection;
use crate::connection::retry::{Core, retry_after};
use crate::types::error::{Error, is_transient};

/// The interval between deadline checks.
const TICK: Duration = Duration::from_millis(100);
/// The maximum number of submissions or confirms to process between sends.
const BATCH_MAX: usize = 512;

pub(super) struct Driver {
    core: Arc<Core>,
    submissions: mpsc::Receiver<Request>,
    /// Whether the submission channel is still open.
    accepting: bool,
    backlog: Backlog,
    window: Window,
    backoff: Backoff,
    /// Whether the publisher has followed a redirect to the leader since the last confirm. Used to prevent redirect
    /// loops.
    moved: bool,
    /// Whether the server has accepted the current stream.
    is_accepted: bool,
    /// The error from the last attempt.
    reason: AttemptError,
    /// The server's error message if the last attempt failed because the cluster was out of capacity.
    exhausted: watch::Sender<Option<String>>,
    /// See [`crate::PublisherOptions::wait_for_capacity`].
    wait_for_capacity: bool,
    /// The instant until which request timeouts are suspended. Set when `wait_for_capacity` is enabled and the cluster
    /// is out of capacity.
    blocked_until: Option<Instant>,
}

/// An event on the publish stream.
enum Event {
    /// The server accepted the stream.
    Opened,
    Confirm(v1::PublishStreamResponse),
}

/// The reason a stream ended.
enum End {
    /// All requests have completed and all publisher handles were dropped.
    Finished,
    /// Another node is the leader.
    Moved,
    /// The stream failed and must be reopened. Holds the server's retry-after hint, if any.
    Failed(Option<Duration>),
}

impl Driver {
    pub(super) fn new(
        core: Arc<Core>,
        producer_id: String,
        wait_for_capacity: bool,
        submissions: mpsc::Receiver<Request>,
        exhausted: watch::Sender<Option<String>>,
    ) -> Driver {
        let window = Window::new(producer_id);
        Driver {
            core,
            submissions,
            accepting: true,
            backlog: Backlog::default(),
            window,
            backoff: Backoff::default(),
            moved: false,
            is_accepted: false,
            reason: "no attempt has completed".into(),
            exhausted,
            wait_for_capacity,
            blocked_until: None,
        }
    }

    pub(super) async fn run(mut self) {
        while self.wait_for_work().await {
            let pause = match self.core.connect_for_stream().await {
                Ok(connection) => match self.serve(&connection).await {
                    End::Finished => return,
                    End::Moved => None,
                    End::Failed(hint) => Some(hint),
                },
                Err(reason) => {
                    self.failed_with(reason);
                    Some(None)
                }
            };
            if let Some(hint) = pause {
                tracing::debug!(reason = %self.reason, "reopening publish stream");
                tokio::time::sleep(self.backoff.next_delay(hint)).await;
            }
            self.take_submitted();
            self.expire();
        }
    }

    /// Waits until there is a request to send. Returns `false` if no requests remain and every `Publisher` clone has
    /// been dropped.
    async fn wait_for_work(&mut self) -> bool {
        if self.is_idle() && self.accepting {
            match self.submissions.recv().await {
                Some(request) => self.backlog.push(request),
                None => self.accepting = false,
            }
        }
        !self.is_idle()
    }

    fn is_idle(&self) -> bool {
        self.window.is_empty() && self.backlog.is_empty()
    }

    fn take_submitted(&mut self) {
        while let Ok(request) = self.submissions.try_recv() {
            self.backlog.push(request);
        }
    }

    /// Records why the last attempt failed, so that timeout errors can include the reason. For out-of-capacity errors,
    /// use `set_exhausted` instead.
    fn failed_with(&mut self, reason: impl Into<AttemptError>) {
        self.reason.update(reason.into());
        self.set_exhausted(None);
    }

    /// Updates the backpressure state. Watchers are notified when backpressure starts or ends, but not when only the
    /// error message changes.
    fn set_exhausted(&mut self, message: Option<String>) {
        if message.is_some() && self.wait_for_capacity {
            self.blocked_until = Some(Instant::now() + self.core.options.retry_deadline);
        }
        self.exhausted.send_if_modified(|told| std::mem::replace(told, message).is_some() != told.is_some());
    }

    /// Fails requests that are past their deadline. Returns `true` if all in-flight requests were abandoned.
    fn expire(&mut self) -> bool {
        let now = Instant::now();
        if self.blocked_until.is_some_and(|until| now < until) && !self.submissions.is_closed() {
            return false;
        }
        let sent = self.core.deadline_error(true, self.reason.clone());
        let unsent = match &*self.exhausted.borrow() {
            Some(message) => {
                Error::ResourceExhausted(v1::Failure { message: message.clone(), ..self.reason.failure.clone() })
            }
            None => self.core.deadline_error(false, self.reason.clone()),
        };
        self.backlog.expire(now, &unsent);
        self.window.expire(now, &sent, &unsent)
    }

    async fn serve(&mut self, connection: &Connection) -> End {
        let (outbound, requests) = mpsc::channel(WINDOW);
        let mut events = self.open(connection, requests);
        self.window.begin_stream();
        self.is_accepted = false;
        let mut submitted = Vec::with_capacity(BATCH_MAX);
        let mut tick = ticks();
        let mut progress_at = Instant::now();
        let mut leader_reachable = pin!(self.core.clone().leader_reachable(connection));
        let mut moving = false;
        loop {
            if !self.window.is_on_wire() {
                progress_at = Instant::now();
            }
            // Wait for outstanding confirms before moving, so that nothing is sent twice.
            if !moving {
                self.window.send(&mut self.backlog, &outbound, Instant::now());
            } else if !self.window.is_on_wire() {
                return End::Moved;
            }
            if !self.accepting && self.is_idle() {
                return End::Finished;
            }
            let busy = !self.is_idle();
            tokio::select! {
                event = events.next() => {
                    progress_at = Instant::now();
                    if let Some(end) = self.take_events(connection, event, &mut events) {
                        return end;
                    }
                }
                count = self.submissions.recv_many(&mut submitted, BATCH_MAX), if self.accepting => {
                    self.accepting = count > 0;
                    submitted.drain(..).for_each(|request| self.backlog.push(request));
                }
                () = &mut leader_reachable, if !moving => moving = true,
                _ = tick.tick(), if busy => {
                    if self.is_stalled(connection, progress_at) || self.expire() {
                        return End::Failed(None);
                    }
                }
            }
        }
    }

    fn open(
        &self,
        connection: &Connection,
        requests: mpsc::Receiver<v1::PublishStreamRequest>,
    ) -> BoxStream<'static, Result<Event, Status>> {
        let core = self.core.clone();
        // Start sending immediately, because the server may wait for the first request before it accepts the stream.
        let requests = MessageStream::new(ReceiverStream::new(requests).map(Ok));
        let call = connection.channel.clone().send(tonic::Request::new(requests));
        call.map_ok(move |response| {
            core.directory.observe(response.metadata());
            let opened = stream::once(ready(Ok(Event::Opened)));
            opened.chain(response.into_inner().map_ok(Event::Confirm))
        })
        .try_flatten_stream()
        .boxed()
    }

    /// Handles `first` and any further events that are ready.
    fn take_events(
        &mut self,
        connection: &Connection,
        first: Option<Result<Event, Status>>,
        events: &mut BoxStream<'static, Result<Event, Status>>,
    ) -> Option<End> {
        let ready = std::iter::from_fn(|| events.next().now_or_never());
        std::iter::once(first).chain(ready).take(BATCH_MAX).find_map(|event| self.take_event(connection, event))
    }

    fn take_event(&mut self, connection: &Connection, event: Option<Result<Event, Status>>) -> Option<End> {
        match event {
            Some(Ok(Event::Opened)) => {
                self.is_accepted = true;
                if !self.moved && self.core.should_move(connection) {
                    self.moved = true;
                    return Some(End::Moved);
                }
                None
            }
            Some(Ok(Event::Confirm(response))) => match self.window.confirm(response) {
                Ok(()) => {
                    self.backoff.reset();
                    self.moved = false;
                    self.set_exhausted(None);
                    None
                }
                Err(Interruption::Transient(failure)) => {
                    self.core.directory.not_ready(&connection.address);
                    self.failed_with(AttemptError::of_call(&connection.address, &failure.into()));
                    Some(End::Failed(None))
                }
                Err(Interruption::Exhausted(failure)) => {
                    self.core.directory.not_ready(&connection.address);
                    self.set_exhausted(Some(failure.message.clone()));
                    self.reason =
                        v1::Failure { message: format!("{}: {failure}", connection.address), ..failure }.into();
                    Some(End::Failed(None))
                }
            },
            Some(Err(status)) => Some(self.stream_failed(connection, &status)),
            None => {
                self.core.directory.not_ready(&connection.address);
                self.failed_with(format!("{}: the server ended the stream", connection.address));
                Some(End::Failed(None))
            }
        }
    }

    fn stream_failed(&mut self, connection: &Connection, status: &Status) -> End {
        self.failed_with(AttemptError::of_call(&connection.address, status));
        if is_transient(status) || status.code() == Code::ResourceExhausted {
            self.core.failed(connection, status);
        } else {
            self.refused(&Error::from_status(status));
        }
        End::Failed(retry_after(status.metadata()))
    }

    fn refused(&mut self, error: &Error) {
        if !error.is_namespace_not_found() {
            return self.window.attribute_failure(error, self.is_accepted);
        }
        // The namespace does not exist, so fail all requests now. If they were retried one by one with backoff, most
        // would time out instead of reporting this error.
        self.take_submitted();
        self.window.fail(error);
        self.backlog.fail(error);
    }

    /// Checks whether the stream is still open but the node has stopped confirming requests. If so, marks the node as
    /// unreachable and returns `true`.
    fn is_stalled(&mut self, connection: &Connection, progress_at: Instant) -> bool {
        // Use the shorter of the two timeouts, because requests are idempotent and cheap to resend.
        let max_wait = self.core.options.attempt_timeout.min(self.core.options.silence_max());
        let stalled =
            self.window.is_on_wire() && progress_at.elapsed() > max_wait && !self.core.connections.link.is_busy();
        if stalled {
            self.core.directory.unreachable(&connection.address);
            self.failed_with(format!("{}: no confirm within {max_wait:?}", connection.address));
        }
        stalled
    }
}

/// Creates the timer for checking request deadlines. The first tick is delayed to give the server time to respond.
/// Otherwise, the caller could get a timeout error even though the server rejected the request promptly.
fn ticks() -> Interval {
    let mut tick = tokio::time::interval_at(Instant::now() + TICK, TICK);
    tick.set_missed_tick_behavior(MissedTickBehavior::Delay);
    tick
}
