//! Consume streams.
//!
//! The coordinator opens a lane to each partition, and attaches every consumer to all of them without
//! credit. It keeps the client's credit and demand itself, and takes messages from the partitions that have some.
//!
//! It does not track leases. If a lane with attached consumers fails, it ends the client's stream, and the client resumes
//! as after any failover. A partition that is unavailable then is attached in the background.

mod pull;
mod consumer;
mod outgoing;
mod session;

use std::time::Duration;

use dwell_proto::api::MessageStream;
use dwell_proto::v1;
use tokio::sync::mpsc;
use tokio::time::{Instant, MissedTickBehavior, timeout};
use tokio_stream::wrappers::ReceiverStream;
use tonic::{Code, Status};

use self::session::Session;
use super::Coordinator;

/// The interval of heartbeats, and of attempts to reach an unavailable partition.
const TICK: Duration = Duration::from_millis(500);
/// The time that the partitions get to detach the consumers of a stream that is ending.
const DETACH_TIMEOUT: Duration = Duration::from_secs(1);

/// The maximum number of responses that wait for the front end.
const RESPONSES_MAX: usize = 8;

type Responses = mpsc::Sender<Result<v1::ConsumeResponse, Status>>;

impl Coordinator {
    /// Serves a consume stream from all partitions.
    pub async fn consume(
        &self,
        requests: MessageStream<v1::ConsumeRequest>,
    ) -> Result<MessageStream<v1::ConsumeResponse>, Status> {
        let (responses, receiver) = mpsc::channel(RESPONSES_MAX);
        // Settlements must go on while the client does not read, so the stream needs a task of its own.
        tokio::spawn(serve(self.clone(), requests, responses));
        Ok(MessageStream::new(ReceiverStream::new(receiver)))
    }
}

async fn serve(coordinator: Coordinator, mut requests: MessageStream<v1::ConsumeRequest>, responses: Responses) {
    let mut session = Session::new(&coordinator);
    let Some(end) = run(&coordinator, &mut session, &mut requests, &responses).await else {
        let _ = timeout(DETACH_TIMEOUT, session.on_disconnect()).await;
        // Dropping the lanes tells the partitions that the client has gone.
        return;
    };

    // The consumers are not to blame, so their messages must not use an attempt.
    let _ = timeout(DETACH_TIMEOUT, session.detach_all()).await;
    let mut outgoing = session.into_outgoing();
    for response in std::iter::from_fn(|| outgoing.pop()).map(Ok).chain(end.err().map(Err)) {
        if responses.send(response).await.is_err() {
            return;
        }
    }

    drop(responses);
    outgoing.flush().await;
}

/// Returns the status with which the stream must end, or `None` if the client has disconnected.
async fn run(
    coordinator: &Coordinator,
    session: &mut Session,
    requests: &mut MessageStream<v1::ConsumeRequest>,
    responses: &Responses,
) -> Option<Result<(), Status>> {
    let mut ticks = tokio::time::interval_at(Instant::now() + TICK, TICK);
    ticks.set_missed_tick_behavior(MissedTickBehavior::Delay);

    loop {
        if let Some(end) = session.end() {
            return Some(end);
        }
        let may_read = session.may_read();
        let has_output = !session.outgoing.is_empty();
        let has_room = session.outgoing.has_room();
        let holds_memory = session.outgoing.holds_memory();
        tokio::select! {
            permit = responses.reserve(), if has_output => permit.ok()?.send(Ok(session.outgoing.pop()?)),
            request = coordinator.next_request(requests), if may_read => match request {
                Ok(Some(request)) => session.on_request(request),
                Ok(None) => session.on_half_close(),
                Err(status) if status.code() == Code::InvalidArgument || coordinator.stopping.is_cancelled() => {
                    session.fail(status);
                }
                Err(_) => return None,
            },
            // Deliveries wait in their partition until the client has room for them.
            Some((partition, event)) = session.lanes.next(), if has_room => session.on_event(partition, event),
            () = session.outgoing.release_written(), if holds_memory => {}
            _ = ticks.tick() => session.on_tick(),
            () = responses.closed() => return None,
        }
    }
}
