//! The loop that serves an open connection, and its cleanup.

use std::convert::Infallible;
use std::future::poll_fn;
use std::pin::pin;
use std::task::Poll;
use std::time::Duration;

use dwell_amqp::Code;
use dwell_amqp::common::{Reader, with_grace_period};
use futures::future::{join, join_all};
use tokio::time::{Instant, timeout};

use super::state::{Connection, End};
use super::turn::{CHECK_INTERVAL, Wait};
use crate::codec::descriptor::CLOSE;
use crate::error::Error;
use crate::link::Departure;
use crate::requests::Verdict;

/// The time that the last frames may wait for a client that does not read.
const FLUSH_TIMEOUT: Duration = Duration::from_secs(3);

impl Connection {
    /// Serves the connection until either side closes it.
    pub async fn run(mut self, reader: &mut Reader) {
        let stopping = self.context.peer.stopping.clone();
        // At shutdown, a wait for the cluster gets only the grace period.
        let served = with_grace_period(&stopping, pin!(self.serve(reader))).await;
        let Err(end) = served.unwrap_or(Err(End::Stopping));
        Box::pin(self.close(end)).await;
    }

    async fn serve(&mut self, reader: &mut Reader) -> Result<Infallible, End> {
        // The client may have sent more frames together with `open`.
        loop {
            let started = Instant::now();
            self.handle_frames(&mut reader.buffer).await?;
            self.last_read_at = Instant::now();
            if self.last_read_at > started + CHECK_INTERVAL {
                self.restart_timeouts();
            }

            let mut reading = pin!(reader.read());
            loop {
                match self.take_turn(Wait::Input, reading.as_mut()).await? {
                    Some(true) => break,
                    Some(false) => return Err(End::Lost),
                    None => {}
                }
            }
        }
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
