//! The loop that serves an open connection, and its cleanup.

use std::convert::Infallible;
use std::future::poll_fn;
use std::pin::pin;
use std::task::{Context as TaskContext, Poll};
use std::time::Duration;

use dwell_amqp::Code;
use dwell_amqp::common::{Dropped, Reader, with_grace_period};
use futures::future::{join, join_all};
use tokio::time::{Instant, sleep_until, timeout};

use super::state::{Connection, End};
use crate::codec::descriptor::CLOSE;
use crate::error::Error;
use crate::link::Departure;
use crate::requests::Verdict;
use crate::session::Session;

/// The time without a frame after which a connection is dropped. Clients are asked to send one in half of it.
pub const IDLE_TIMEOUT: Duration = Duration::from_secs(60);
/// The interval at which timeouts are checked, and memory is requested again for paused consumers.
const CHECK_INTERVAL: Duration = Duration::from_secs(1);
/// The time that the last frames may wait for a client that does not read.
const FLUSH_TIMEOUT: Duration = Duration::from_secs(3);

/// What has woken the loop.
enum Event {
    Input,
    Progress,
    Check,
}

impl Connection {
    /// Serves the connection until either side closes it.
    pub async fn run(mut self, reader: &mut Reader) {
        let stopping = self.context.peer.stopping.clone();
        // At shutdown, a wait for the cluster or for memory gets only the grace period.
        let served = with_grace_period(&stopping, pin!(self.serve(reader))).await;
        let Err(end) = served.unwrap_or(Err(End::Stopping));
        Box::pin(self.close(end)).await;
    }

    async fn serve(&mut self, reader: &mut Reader) -> Result<Infallible, End> {
        let socket = self.socket.clone();
        let mut stopping = pin!(self.context.peer.stopping.clone().cancelled_owned());
        let mut last_read_at = Instant::now();
        let mut check = pin!(sleep_until(last_read_at + IDLE_TIMEOUT));
        // The client may have sent more frames together with `open`.
        let mut event = Event::Input;

        loop {
            match event {
                Event::Input => {
                    let started = Instant::now();
                    self.handle_frames(&mut reader.buffer).await?;
                    last_read_at = Instant::now();
                    if last_read_at > started + CHECK_INTERVAL {
                        self.sessions.values_mut().for_each(Session::restart_timeouts);
                    }
                }
                Event::Check => {
                    self.check_timeouts(&mut last_read_at)?;
                    check.as_mut().reset(last_read_at + IDLE_TIMEOUT);
                }
                Event::Progress => {}
            }
            self.conclude_turn().await?;

            let soon = Instant::now() + CHECK_INTERVAL;
            if soon < check.deadline() && self.needs_checks() {
                check.as_mut().reset(soon);
            }

            // Input comes before the timers, so that a frame that arrived in time is not overtaken by its timeout.
            let may_read = !self.requests.is_full() && !self.output.is_backed_up();
            event = tokio::select! {
                biased;
                () = &mut stopping => return Err(End::Stopping),
                permit = socket.reserve(), if !self.output.is_empty() => {
                    permit.map_err(|_| End::Lost)?.send(self.output.take());
                    Event::Progress
                }
                is_open = reader.read(), if may_read => if is_open { Event::Input } else { return Err(End::Lost) },
                () = &mut check => Event::Check,
                () = poll_fn(|task| self.poll(task)) => Event::Progress,
                () = socket.closed(), if !may_read => return Err(End::Lost),
            };
        }
    }

    /// Drives the requests and the outgoing links. Is ready if anything has changed.
    fn poll(&mut self, task: &mut TaskContext<'_>) -> Poll<()> {
        let mut is_changed = self.requests.poll(task, &mut self.completed);
        // Every link gets its turn if any does.
        let may_send = !self.output.is_full();
        for session in self.sessions.values_mut() {
            is_changed |= session.poll(task, (&self.context, &mut self.output), may_send, &mut self.failed);
        }
        if is_changed { Poll::Ready(()) } else { Poll::Pending }
    }

    /// Acts on what the latest event has left to do. It must precede each [`Self::poll`].
    async fn conclude_turn(&mut self) -> Result<(), End> {
        self.answer_completed()?;
        if !self.failed.is_empty() {
            Box::pin(self.detach_failed()).await?;
        }

        self.unacked_memory.resize(self.unsettled());
        let is_blocked = self.requests.is_blocked() || self.output.is_backed_up();
        let may_lease = !self.unacked_memory.is_exhausted();
        for session in self.sessions.values_mut() {
            session.update_credit(&mut self.output, is_blocked, may_lease).await;
        }
        Ok(())
    }

    async fn detach_failed(&mut self) -> Result<(), End> {
        let unsettled = self.unsettled();
        for (id, error) in std::mem::take(&mut self.failed) {
            if error.ends_connection() {
                return Err(error.into());
            }

            let Some(session) = self.sessions.get_mut(&id.channel) else { continue };
            session.flush(&mut self.output);
            if session.close_failed(id, &self.context, unsettled).await {
                self.bodies.retain(|link| link != id);
                self.write_detach(id, error);
            }
        }
        Ok(())
    }

    fn needs_checks(&self) -> bool {
        self.unacked_memory.is_exhausted()
            || self.requests.is_full()
            || self.sessions.values().any(Session::has_timeouts)
    }

    fn check_timeouts(&mut self, last_read_at: &mut Instant) -> Result<(), End> {
        // The client is not to blame while the gateway does not read.
        if self.requests.is_full() {
            *last_read_at = Instant::now();
            self.sessions.values_mut().for_each(Session::restart_timeouts);
        }

        if last_read_at.elapsed() >= IDLE_TIMEOUT {
            let reason = if self.output.is_backed_up() { Dropped::Unread } else { Dropped::Heartbeat };
            self.context.peer.shared.metrics.dropped(reason);
            return Err(Error::new(Code::ResourceError, format!("no frame has arrived for {IDLE_TIMEOUT:?}")).into());
        }
        self.sessions.values().for_each(|session| session.check_timeouts(&mut self.failed));
        Ok(())
    }

    /// Returns the unsettled messages to their queues, finishes the requests, and only then sends `close`.
    async fn close(mut self, end: End) {
        let context = self.context.clone();
        let departure = match end {
            End::ByClient | End::Stopping => Departure::Orderly,
            End::Failed(_) | End::Lost => Departure::Abrupt { unsettled: self.unsettled() },
        };
        self.sessions.values_mut().for_each(|session| session.flush(&mut self.output));
        self.bodies.retain(|_| false);

        let sessions = std::mem::take(&mut self.sessions);
        let closing = join_all(sessions.into_values().map(|session| session.close(&context, departure)));
        let finishing = poll_fn(|task| {
            while self.requests.poll(task, &mut self.completed) {}
            if self.requests.is_empty() { Poll::Ready(()) } else { Poll::Pending }
        });
        context.peer.clean_up(Some(&mut self.login), async { _ = join(closing, finishing).await }).await;

        let error = match end {
            End::Lost => return,
            End::Failed(error) => Some(error),
            End::Stopping => Some(context.peer.shared.stop_reason().into()),
            End::ByClient => self.lost_message(),
        };
        let error = error.map(|error| self.report(error));
        self.output.write(0, CLOSE, |fields| error.iter().for_each(|error| error.write(fields)));

        let _ = timeout(FLUSH_TIMEOUT, self.socket.send(self.output.take())).await;
    }

    /// Returns the error for a message that the client has sent, and of whose failure it cannot know.
    fn lost_message(&mut self) -> Option<Error> {
        if !self.requests.is_empty() {
            return Some(Error::new(Code::InternalError, "the latest messages were not confirmed, and may be lost"));
        }

        let mut settled = self.completed.drain(..).filter(|completion| completion.origin.delivery_id.is_none());
        let rejection = settled.find_map(|completion| match completion.verdict {
            Verdict::Rejected(error) => Some(error),
            Verdict::Accepted | Verdict::Released => None,
        });
        rejection.or_else(|| self.unreported.take())
    }
}
