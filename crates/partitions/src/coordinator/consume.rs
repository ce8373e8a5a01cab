//! Consume streams.
//!
//! The coordinator opens one stream, a *lane*, to each partition, and attaches every consumer to all of them without
//! credit. It keeps the client's credit and demand itself, and takes messages from the partitions that have some.
//!
//! It does not track leases. If a lane with attached consumers fails, it ends the client's stream, and the client resumes
//! as after any failover. A partition that is unavailable then is attached in the background.

mod pull;
mod consumer;
mod lane;
mod session;

use std::time::Duration;

use dwell_proto::api::MessageStream;
use dwell_proto::v1;
use tokio::sync::mpsc;
use tokio::time::{Instant, MissedTickBehavior, timeout};
use tokio_stream::wrappers::ReceiverStream;
use tonic::{Code, Status};

use self::lane::Lanes;
use self::session::Session;
use super::Coordinator;

/// The interval of heartbeats, and of attempts to reach an unavailable partition.
const TICK: Duration = Duration::from_millis(500);
/// The time that the partitions get to detach the consumers of a stream that is ending.
const DETACH_TIMEOUT: Duration = Duration::from_secs(1);

type Responses = mpsc::Sender<Result<v1::ConsumeResponse, Status>>;

impl Coordinator {
    /// Serves a consume stream from all partitions.
    pub async fn consume(
        &self,
        requests: MessageStream<v1::ConsumeRequest>,
    ) -> Result<MessageStream<v1::ConsumeResponse>, Status> {
        let (responses, receiver) = mpsc::channel(1);
        // Settlements must go on while the client does not read, so the stream needs a task of its own.
        tokio::spawn(serve(self.clone(), requests, responses));
        Ok(MessageStream::new(ReceiverStream::new(receiver)))
    }
}

async fn serve(coordinator: Coordinator, mut requests: MessageStream<v1::ConsumeRequest>, responses: Responses) {
    let mut session = Session::new(Lanes::new(coordinator.clone()));
    let mut ticks = tokio::time::interval_at(Instant::now() + TICK, TICK);
    ticks.set_missed_tick_behavior(MissedTickBehavior::Delay);

    let end = loop {
        if let Some(end) = session.end() {
            break end;
        }
        let may_read = session.may_read();
        let has_output = !session.output.is_empty();
        tokio::select! {
            permit = responses.reserve(), if has_output => {
                let (Ok(permit), Some(response)) = (permit, session.output.pop_front()) else { return };
                permit.send(Ok(response));
            }
            request = coordinator.next_request(&mut requests), if may_read => match request {
                Ok(Some(request)) => session.on_request(request),
                Ok(None) => session.on_half_close(),
                Err(status) if status.code() == Code::InvalidArgument || coordinator.stopping.is_cancelled() => session.fail(status),
                // Dropping the lanes tells the partitions that the client has gone.
                Err(_) => return,
            },
            // Deliveries wait in their partition until the client has room for them.
            Some((partition, event)) = session.lanes.next(), if !has_output => session.on_event(partition, event),
            _ = ticks.tick() => session.on_tick(),
            () = responses.closed() => return,
        }
    };

    // The consumers are not to blame, so their messages must not use an attempt.
    let _ = timeout(DETACH_TIMEOUT, session.detach_all()).await;
    let Session { lanes, output, .. } = session;
    drop(lanes);
    for response in output.into_iter().map(Ok).chain(end.err().map(Err)) {
        if responses.send(response).await.is_err() {
            return;
        }
    }
}
