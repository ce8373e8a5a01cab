//! Streams to the nodes, each shared by many consumers: what many queues have to say travels together.

use std::collections::HashMap;
use std::pin::pin;
use std::sync::{Arc, Weak};
use std::time::Duration;

use dwell_proto::v1;
use dwell_proto::v1::consume_request::Request;
use dwell_proto::v1::consume_response::Response;
use parking_lot::Mutex;
use tokio::sync::mpsc;
use tokio_stream::wrappers::ReceiverStream;
use tokio_util::sync::{CancellationToken, DropGuard};
use tonic::{Code, Status};

use super::link::Link;
use super::settling::REQUESTS_MAX;
use crate::call::Core;
use crate::client::messages;
use crate::connections::Connection;

/// Most consumers of one stream, and the most credit that they have together, by the API.
const CONSUMERS_MAX: usize = 1000;
const CREDIT_MAX: usize = 100_000;
/// Requests of a consumer that may wait to be sent: the attach, more settlements than one round makes, changes of its credit,
/// and its end, with what was dropped before.
const OUTBOUND: usize = REQUESTS_MAX + 6;
/// After its last consumer a stream is ended by the server, which is to hear what that said last; or by this end after so long.
const LINGER: Duration = Duration::from_secs(5);
/// Responses to a consumer that are no deliveries.
const ANSWERS: usize = REQUESTS_MAX + 2;

/// The open streams of a client.
#[derive(Debug, Default)]
pub(crate) struct SharedStreams {
    open: Mutex<Vec<Weak<Shared>>>,
}

/// One stream. It lasts as long as it has consumers: then its requests end.
#[derive(Debug)]
struct Shared {
    connection: Connection,
    outbound: mpsc::Sender<v1::ConsumeRequest>,
    lines: Arc<Mutex<Lines>>,
    _running: DropGuard,
}

/// Where the responses of a stream go.
#[derive(Debug, Default)]
struct Lines {
    consumers: HashMap<u32, Line>,
    credit: usize,
    last_number: u32,
    /// What a consumer ended with last: a stream ends with the failure of its last one.
    last_failure: Option<Status>,
    ended: bool,
}

#[derive(Debug)]
struct Line {
    credit: usize,
    responses: mpsc::Sender<Result<Response, Status>>,
}

/// A consumer's part of a stream. Dropping it takes the consumer off the stream, as if the stream broke for it alone.
#[derive(Debug)]
pub(super) struct ConsumerStream {
    shared: Arc<Shared>,
    link: Arc<Link>,
    number: u32,
    responses: mpsc::Receiver<Result<Response, Status>>,
}

impl SharedStreams {
    /// Attaches over a stream with room, or else over a new one.
    pub(super) fn attach(
        &self,
        core: &Arc<Core>,
        connection: Connection,
        attach: v1::Attach,
        link: Arc<Link>,
    ) -> ConsumerStream {
        let credit = link.credit_max();
        let mut open = self.open.lock();
        open.retain(|shared| shared.strong_count() > 0);
        for shared in open.iter().filter_map(Weak::upgrade) {
            if !shared.connection.is_same(&connection) {
                continue;
            }
            let joined = shared.lines.lock().add(credit);
            if let Some((number, responses)) = joined {
                return ConsumerStream { shared, link, number, responses }.attach(attach);
            }
        }
        let (shared, number, responses) = Shared::open(core.clone(), connection, credit);
        open.push(Arc::downgrade(&shared));
        ConsumerStream { shared, link, number, responses }.attach(attach)
    }
}

impl Shared {
    /// With its first consumer.
    fn open(
        core: Arc<Core>,
        connection: Connection,
        credit: usize,
    ) -> (Arc<Shared>, u32, mpsc::Receiver<Result<Response, Status>>) {
        let (outbound, requests) = mpsc::channel(CONSUMERS_MAX * OUTBOUND);
        let mut lines = Lines::default();
        let (number, responses) = lines.insert(credit);
        let lines = Arc::new(Mutex::new(lines));
        let running = CancellationToken::new();
        let reading = read(core, connection.clone(), requests, lines.clone());
        tokio::spawn(linger(reading, running.clone()));
        (Arc::new(Shared { connection, outbound, lines, _running: running.drop_guard() }), number, responses)
    }
}

/// Reads on until the stream ends, but not for long once nobody has a part in it.
async fn linger(reading: impl Future<Output = ()>, running: CancellationToken) {
    let mut reading = pin!(reading);
    tokio::select! {
        () = &mut reading => {}
        () = running.cancelled() => drop(tokio::time::timeout(LINGER, reading).await),
    }
}

/// Opens the stream and hands out what comes, until it ends.
async fn read(
    core: Arc<Core>,
    connection: Connection,
    requests: mpsc::Receiver<v1::ConsumeRequest>,
    lines: Arc<Mutex<Lines>>,
) {
    // A server sends a heartbeat each second if nothing else: one that is silent for so long is frozen, or gone.
    let silence_max = core.options.silence_max();
    let reading = async {
        let request = core.options.delivery_request(ReceiverStream::new(requests));
        let response = messages(connection.channel).consume(request).await?;
        core.directory.observe(response.metadata());
        let mut responses = response.into_inner();
        // A server of before heartbeats may have nothing to say for long.
        let mut patience = None;
        loop {
            let silent = async {
                match patience {
                    Some(patience) => tokio::time::sleep(patience).await,
                    None => std::future::pending().await,
                }
            };
            let response = tokio::select! {
                biased;
                response = responses.message() => response?,
                () = silent => return Err(Status::unavailable(format!("the server has said nothing for {silence_max:?}"))),
            };
            let Some(response) = response else {
                return Err(Status::unavailable("the server ended the stream"));
            };
            if let Some(Response::Heartbeat(_)) = response.response {
                patience = Some(silence_max);
            }
            lines.lock().route(response);
        }
    };
    let ended: Result<std::convert::Infallible, Status> = reading.await;
    let Err(status) = ended;
    lines.lock().end(&status);
}

impl Lines {
    /// Takes in a consumer, if the stream has room for it.
    fn add(&mut self, credit: usize) -> Option<(u32, mpsc::Receiver<Result<Response, Status>>)> {
        let room = self.consumers.len() < CONSUMERS_MAX && self.credit + credit <= CREDIT_MAX;
        (room && !self.ended).then(|| self.insert(credit))
    }

    fn insert(&mut self, credit: usize) -> (u32, mpsc::Receiver<Result<Response, Status>>) {
        let (responses, receiver) = mpsc::channel(credit + ANSWERS);
        // After four thousand million consumers of one stream a number may still be in use.
        self.last_number = self.last_number.wrapping_add(1);
        while self.consumers.contains_key(&self.last_number) {
            self.last_number = self.last_number.wrapping_add(1);
        }
        self.credit += credit;
        self.consumers.insert(self.last_number, Line { credit, responses });
        (self.last_number, receiver)
    }

    fn remove(&mut self, number: u32) -> Option<Line> {
        let line = self.consumers.remove(&number)?;
        self.credit -= line.credit;
        Some(line)
    }

    fn route(&mut self, response: v1::ConsumeResponse) {
        let number = response.consumer;
        match response.response {
            Some(Response::Ended(ended)) => {
                if let Some((line, failure)) = self.remove(number).zip(ended.failure) {
                    let status = Status::new(Code::from_i32(failure.code), failure.message);
                    let _ = line.responses.try_send(Err(status.clone()));
                    self.last_failure = Some(status);
                    // It ends with its last consumer: nobody is to join it any more.
                    self.ended |= self.consumers.is_empty();
                }
            }
            Some(Response::Heartbeat(_)) | None => {}
            Some(response) => {
                let Some(line) = self.consumers.get(&number) else { return };
                // More than its credit allows: it is to attach again, and say what it holds.
                if line.responses.try_send(Ok(response)).is_err() {
                    self.remove(number);
                }
            }
        }
    }

    fn end(&mut self, status: &Status) {
        self.ended = true;
        self.credit = 0;
        let is_last = |last: &Status| last.code() == status.code() && last.message() == status.message();
        let status = match self.last_failure.take().filter(is_last) {
            // That of another consumer, which has it already. Those that joined meanwhile are to attach elsewhere.
            Some(_) => Status::unavailable("the stream ended with its last consumer"),
            None => status.clone(),
        };
        for (_, line) in self.consumers.drain() {
            let _ = line.responses.try_send(Err(status.clone()));
        }
    }
}

impl ConsumerStream {
    fn attach(self, attach: v1::Attach) -> ConsumerStream {
        self.send(Request::Attach(attach));
        self
    }

    pub(super) fn connection(&self) -> &Connection {
        &self.shared.connection
    }

    /// Sends a request, if the stream is still there; its end is told by [`Self::response`]. Each tells what the caller has
    /// begun to work on.
    pub(super) fn send(&self, request: Request) {
        let begun = Some(self.link.begun());
        let request = v1::ConsumeRequest { request: Some(request), consumer: self.number, begun };
        // There is room for all that consumers may have under way: see `OUTBOUND`.
        let _ = self.shared.outbound.try_send(request);
    }

    /// The next response; none after the end that the client asked for. Cancel safe.
    pub(super) async fn response(&mut self) -> Result<Option<Response>, Status> {
        self.responses.recv().await.transpose()
    }
}

impl Drop for ConsumerStream {
    fn drop(&mut self) {
        // Bound here: the lock is not held while the stream is told.
        let attached = self.shared.lines.lock().remove(self.number).is_some();
        if !attached {
            return;
        }
        // A task that panics drops what it works on, and then the consumer: that was a try. If the consumer goes on
        // elsewhere, its driver does this again, in vain.
        let leases = self.link.dropped();
        if !leases.is_empty() {
            self.send(Request::Nack(v1::SettleNack { leases, ..Default::default() }));
        }
        self.send(Request::Detach(v1::DetachConsumer {}));
    }
}
