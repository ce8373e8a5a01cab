//! Multiplexes many consumers over a small number of gRPC streams.

use std::collections::HashMap;
use std::pin::pin;
use std::sync::{Arc, Weak};
use std::time::Duration;

use dwell_proto::api::MessageStream;
use dwell_proto::v1;
use dwell_proto::v1::consume_request::Request;
use dwell_proto::v1::consume_response::Response;
use futures::StreamExt as _;
use parking_lot::Mutex;
use tokio::sync::mpsc;
use tokio_stream::wrappers::ReceiverStream;
use tokio_util::sync::{CancellationToken, DropGuard};
use tonic::Status;

use super::leases::CREDIT_MAX;
use super::settle_queue::REQUESTS_MAX;
use super::state::ConsumerState;
use super::watchdog::Watchdog;
use crate::connection::pool::Connection;
use crate::connection::retry::Core;

/// The maximum number of consumers that the server allows on one stream. Their combined credit is limited separately by
/// `STREAM_CREDIT_MAX`.
const CONSUMERS_MAX: usize = 1000;
const STREAM_CREDIT_MAX: usize = 100_000;
/// The number of outgoing requests to buffer per consumer. This covers the attach request, the maximum number of
/// in-flight settle requests, credit updates, demand, and the final nack and detach.
const OUTBOUND: usize = REQUESTS_MAX + 7;
/// The grace period before a stream with no consumers is dropped. It gives the server time to read the final requests
/// and close the stream.
const LINGER: Duration = Duration::from_secs(5);
/// The number of responses to buffer per consumer, in addition to deliveries and their revocations.
const CONTROL_RESPONSES_MAX: usize = REQUESTS_MAX + 2;

/// A client's open consume streams.
#[derive(Debug, Default)]
pub(crate) struct SharedStreams {
    open: Mutex<Vec<Weak<SharedStream>>>,
}

/// A gRPC stream shared by several consumers. Its sending half closes when the last consumer detaches.
#[derive(Debug)]
struct SharedStream {
    connection: Connection,
    outbound: mpsc::Sender<v1::ConsumeRequest>,
    routes: Arc<Mutex<Routes>>,
    watchdog: Arc<Watchdog>,
    _running: DropGuard,
}

/// The table that dispatches a stream's responses to its consumers.
#[derive(Debug, Default)]
struct Routes {
    consumers: HashMap<u32, Route>,
    credit: usize,
    last_number: u32,
    /// The most recent error of any consumer. If the last consumer on a stream fails, the server closes the
    /// stream with the same error.
    last_failure: Option<v1::Failure>,
    ended: bool,
}

#[derive(Debug)]
struct Route {
    credit: usize,
    responses: mpsc::Sender<Result<Response, Status>>,
}

/// A per-consumer handle to a shared stream. Dropping the handle detaches the consumer without affecting other
/// consumers.
#[derive(Debug)]
pub(super) struct ConsumerStream {
    shared: Arc<SharedStream>,
    state: Arc<ConsumerState>,
    number: u32,
    responses: mpsc::Receiver<Result<Response, Status>>,
}

impl SharedStreams {
    /// Attaches a consumer to a stream with spare capacity, opening a new stream if needed.
    pub(super) fn attach(
        &self,
        core: &Arc<Core>,
        connection: Connection,
        attach: v1::Attach,
        state: Arc<ConsumerState>,
    ) -> ConsumerStream {
        // Extra credit does not count toward the stream's total.
        let credit = state.credit_max().min(CREDIT_MAX);
        let mut open = self.open.lock();
        open.retain(|shared| shared.strong_count() > 0);
        for shared in open.iter().filter_map(Weak::upgrade) {
            if !shared.connection.is_same(&connection) {
                continue;
            }
            let joined = shared.routes.lock().add(credit);
            if let Some((number, responses)) = joined {
                return ConsumerStream { shared, state, number, responses }.attach(attach);
            }
        }
        let (shared, number, responses) = SharedStream::open(core.clone(), connection, credit);
        open.push(Arc::downgrade(&shared));
        ConsumerStream { shared, state, number, responses }.attach(attach)
    }
}

impl SharedStream {
    /// Opens a stream and registers its first consumer.
    fn open(
        core: Arc<Core>,
        connection: Connection,
        credit: usize,
    ) -> (Arc<SharedStream>, u32, mpsc::Receiver<Result<Response, Status>>) {
        let (outbound, requests) = mpsc::channel(CONSUMERS_MAX * OUTBOUND);
        let mut routes = Routes::default();
        let (number, responses) = routes.insert(credit);
        let routes = Arc::new(Mutex::new(routes));
        let running = CancellationToken::new();
        let watchdog = Arc::new(Watchdog::start());
        let reading = read(core, connection.clone(), requests, routes.clone(), watchdog.clone());
        tokio::spawn(linger(reading, running.clone()));
        let shared = SharedStream { connection, outbound, routes, watchdog, _running: running.drop_guard() };
        (Arc::new(shared), number, responses)
    }
}

/// Runs the `reading` future until the stream closes. Cancels the future if the stream has had no consumers for
/// `LINGER`.
async fn linger(reading: impl Future<Output = ()>, running: CancellationToken) {
    let mut reading = pin!(reading);
    tokio::select! {
        () = &mut reading => {}
        () = running.cancelled() => drop(tokio::time::timeout(LINGER, reading).await),
    }
}

/// Opens the stream and dispatches its responses until it ends.
async fn read(
    core: Arc<Core>,
    connection: Connection,
    requests: mpsc::Receiver<v1::ConsumeRequest>,
    routes: Arc<Mutex<Routes>>,
    watchdog: Arc<Watchdog>,
) {
    // An idle server sends a heartbeat every second, so prolonged silence means that it is hung or unreachable.
    let silence_max = core.options.silence_max();
    let reading = async {
        let request = core.options.delivery_request(MessageStream::new(ReceiverStream::new(requests).map(Ok)));
        let response = connection.channel.send(request).await?;
        core.directory.observe(response.metadata());
        let mut responses = response.into_inner();
        // The heartbeat timeout applies only after the first heartbeat has arrived.
        let mut max_wait = None;
        loop {
            let silent = async {
                match max_wait {
                    Some(max_wait) => core.connections.link.patience(max_wait).await,
                    None => std::future::pending().await,
                }
            };
            let response = tokio::select! {
                biased;
                response = responses.message() => response?,
                () = silent => return Err(Status::unavailable(format!("no heartbeat within {silence_max:?}"))),
            };
            let Some(response) = response else {
                return Err(Status::unavailable("the server ended the stream"));
            };
            if let Some(Response::Heartbeat(_)) = response.response {
                max_wait = Some(silence_max);
            }
            routes.lock().route(response);
        }
    };
    let ended: Result<std::convert::Infallible, Status> = tokio::select! {
        biased;
        () = watchdog.expired() => Err(Status::unavailable("the process was paused beyond the session timeout")),
        ended = reading => ended,
    };
    let Err(status) = ended;
    routes.lock().end(&status);
}

impl Routes {
    /// Registers a consumer. Returns `None` if the stream is full or has ended.
    fn add(&mut self, credit: usize) -> Option<(u32, mpsc::Receiver<Result<Response, Status>>)> {
        let has_capacity = self.consumers.len() < CONSUMERS_MAX && self.credit + credit <= STREAM_CREDIT_MAX;
        (has_capacity && !self.ended).then(|| self.insert(credit))
    }

    fn insert(&mut self, credit: usize) -> (u32, mpsc::Receiver<Result<Response, Status>>) {
        let (responses, receiver) = mpsc::channel(2 * credit + CONTROL_RESPONSES_MAX);
        // The counter can wrap around, so skip consumer numbers that are still in use.
        self.last_number = self.last_number.wrapping_add(1);
        while self.consumers.contains_key(&self.last_number) {
            self.last_number = self.last_number.wrapping_add(1);
        }
        self.credit += credit;
        self.consumers.insert(self.last_number, Route { credit, responses });
        (self.last_number, receiver)
    }

    fn remove(&mut self, number: u32) -> Option<Route> {
        let route = self.consumers.remove(&number)?;
        self.credit -= route.credit;
        Some(route)
    }

    fn route(&mut self, response: v1::ConsumeResponse) {
        let number = response.consumer;
        match response.response {
            Some(Response::Ended(ended)) => {
                let route = self.remove(number);
                let Some(failure) = ended.failure else { return };
                if let Some(route) = route {
                    let _ = route.responses.try_send(Err(failure.clone().into()));
                }
                // The server closes the stream when its last consumer fails, even one that has already left on this side.
                // Do not add new consumers to such a stream.
                self.last_failure = Some(failure);
                self.ended |= self.consumers.is_empty();
            }
            Some(Response::Heartbeat(_)) | None => {}
            Some(response) => {
                let Some(route) = self.consumers.get(&number) else { return };
                // The channel is full only if the server sent more deliveries than the consumer's credit allows. In
                // that case, remove the consumer from this stream, so that it reattaches and resynchronizes its leases.
                if route.responses.try_send(Ok(response)).is_err() {
                    self.remove(number);
                }
            }
        }
    }

    fn end(&mut self, status: &Status) {
        self.ended = true;
        self.credit = 0;
        let end = v1::Failure::from(status);
        let is_last =
            |last: &v1::Failure| (last.code, last.reason(), &last.metadata) == (end.code, end.reason(), &end.metadata);
        let status = match self.last_failure.take().filter(is_last) {
            // The stream was closed because one consumer failed, and that consumer has already been notified. Send a
            // retryable error to any consumers that joined later, so that they reattach.
            Some(_) => Status::unavailable("stream closed: another consumer on the same stream failed"),
            None => status.clone(),
        };
        for (_, route) in self.consumers.drain() {
            let _ = route.responses.try_send(Err(status.clone()));
        }
    }
}

impl ConsumerStream {
    fn attach(self, attach: v1::Attach) -> ConsumerStream {
        self.shared.watchdog.watch(attach.session_timeout_ms);
        self.send(Request::Attach(attach));
        self
    }

    pub(super) fn watchdog(&self) -> Arc<Watchdog> {
        self.shared.watchdog.clone()
    }

    pub(super) fn connection(&self) -> &Connection {
        &self.shared.connection
    }

    /// Sends a request, along with the lease token of the last delivery that the application received.
    ///
    /// Does nothing if the stream has ended. The caller detects the end of the stream through [`Self::response`].
    pub(super) fn send(&self, request: Request) {
        let started = Some(self.state.started());
        let request = v1::ConsumeRequest { request: Some(request), consumer: self.number, started };
        // The channel has capacity for every request that can be in flight; see `OUTBOUND`.
        let _ = self.shared.outbound.try_send(request);
    }

    /// Returns the next response, or `None` after a client-initiated close. Cancel safe.
    pub(super) async fn response(&mut self) -> Result<Option<Response>, Status> {
        self.responses.recv().await.transpose()
    }
}

impl Drop for ConsumerStream {
    fn drop(&mut self) {
        // Keep this as a separate statement, so that the lock is released before the request is sent below.
        let attached = self.shared.routes.lock().remove(self.number).is_some();
        if !attached {
            return;
        }
        // A panicking task drops its delivery and then its consumer. Nack the delivery before detaching, so that the
        // panic counts as a delivery attempt. If the consumer reattaches, the nack is sent again, which is harmless.
        let leases = self.state.dropped();
        if !leases.is_empty() {
            self.send(Request::Nack(v1::SettleNack { leases, may_be_running: true, ..Default::default() }));
        }
        self.send(Request::Detach(v1::DetachConsumer {}));
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_failure_of_a_consumer_that_has_left_does_not_end_another() {
        let mut routes = Routes::default();
        let (left, _) = routes.insert(1);
        let (_, mut attaching) = routes.insert(1);
        routes.remove(left);
        let failure = v1::Failure::new(v1::ErrorReason::ConsumerDisplaced, "displaced");
        let ended = Response::Ended(v1::ConsumerEnded { failure: Some(failure.clone()) });
        routes.route(v1::ConsumeResponse { consumer: left, response: Some(ended) });
        routes.end(&failure.into());
        assert_eq!(attaching.try_recv().unwrap().unwrap_err().code(), tonic::Code::Unavailable);
    }
}
