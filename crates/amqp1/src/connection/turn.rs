//! The work that continues while a connection waits for input or for memory.
//!
//! The requests in progress hold memory that the connection itself may be waiting for, so every wait that can be long
//! must take turns.

use std::future::poll_fn;
use std::pin::Pin;
use std::task::{Context as TaskContext, Poll};
use std::time::Duration;

use bytes::Bytes;
use dwell_amqp::Code;
use dwell_amqp::common::Dropped;
use tokio::time::Instant;

use super::state::{Connection, End, IDLE_TIMEOUT};
use crate::codec::frame::EMPTY_FRAME;
use crate::error::Error;
use crate::session::Session;

/// The interval at which timeouts are checked, and memory is requested again for paused consumers.
pub(super) const CHECK_INTERVAL: Duration = Duration::from_secs(1);

/// The subject of a wait.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum Wait {
    Input,
    /// Room for a message that has arrived. Nothing is read meanwhile.
    Room,
}

impl Connection {
    /// Concludes the latest event, and handles the next one. Returns the output of `awaited` if that was the event.
    pub(super) async fn take_turn<T>(
        &mut self,
        wait: Wait,
        awaited: Pin<&mut impl Future<Output = T>>,
    ) -> Result<Option<T>, End> {
        self.conclude_turn().await?;

        let soon = Instant::now() + CHECK_INTERVAL;
        if soon < self.check.deadline() && (wait == Wait::Room || self.needs_checks()) {
            self.check.as_mut().reset(soon);
        }

        let socket = self.socket.clone();
        let has_output = !self.output.is_empty();
        let is_backed_up = self.output.is_backed_up();
        let Connection { context, output, sessions, requests, completed, failed, stopping, check, .. } = self;
        let progress = poll_fn(|task: &mut TaskContext<'_>| {
            let mut is_changed = requests.poll(task, completed);
            // Every link gets its turn if any does.
            let may_send = !output.is_full();
            for session in sessions.values_mut() {
                is_changed |= session.poll(task, (context, output), may_send, failed);
            }
            if is_changed { Poll::Ready(()) } else { Poll::Pending }
        });

        // Input comes before the timers, so that a frame that arrived in time is not overtaken by its timeout.
        tokio::select! {
            biased;
            () = stopping => return Err(End::Stopping),
            permit = socket.reserve(), if has_output => permit.map_err(|_| End::Lost)?.send(self.output.take()),
            output = awaited, if !is_backed_up => return Ok(Some(output)),
            () = check => self.check_timeouts(wait)?,
            () = progress => {}
            () = socket.closed(), if is_backed_up || wait == Wait::Room => return Err(End::Lost),
        }
        Ok(None)
    }

    /// Gives the client full timeouts again, because it is not to blame while the gateway does not read.
    pub(super) fn restart_timeouts(&mut self) {
        self.last_read_at = Instant::now();
        self.sessions.values_mut().for_each(Session::restart_timeouts);
    }

    /// Acts on what the latest event has left to do. It must precede each poll of the sessions.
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

    pub(super) async fn detach_failed(&mut self) -> Result<(), End> {
        let unsettled = self.unsettled();
        for (id, error) in std::mem::take(&mut self.failed) {
            if error.ends_connection() {
                return Err(error.into());
            }

            let Some(session) = self.sessions.get_mut(&id.channel) else { continue };
            session.flush(&mut self.output);
            if session.end_failed(id, &self.context, unsettled).await {
                self.bodies.retain(|link| link != id);
                self.write_detach(id, error);
            }
        }
        Ok(())
    }

    fn needs_checks(&self) -> bool {
        self.unacked_memory.is_exhausted() || self.sessions.values().any(Session::has_timeouts)
    }

    fn check_timeouts(&mut self, wait: Wait) -> Result<(), End> {
        if wait == Wait::Room && !self.output.is_backed_up() {
            self.restart_timeouts();
            // Only a write reveals that the client has gone. If the queue is full, one is in progress.
            let _ = self.socket.try_send(Bytes::from_static(EMPTY_FRAME));
        }
        self.check.as_mut().reset(self.last_read_at + IDLE_TIMEOUT);

        if self.last_read_at.elapsed() >= IDLE_TIMEOUT {
            let reason = if self.output.is_backed_up() { Dropped::Unread } else { Dropped::Heartbeat };
            self.context.peer.shared.metrics.dropped(reason);
            return Err(Error::new(Code::ResourceError, format!("no frame has arrived for {IDLE_TIMEOUT:?}")).into());
        }
        self.sessions.values().for_each(|session| session.check_timeouts(&mut self.failed));
        Ok(())
    }
}
