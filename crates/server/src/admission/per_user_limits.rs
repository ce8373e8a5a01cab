//! Per-user limits on open calls and on memory. The memory limits cover partially received requests and unread
//! responses.

use std::pin::Pin;
use std::task::{Context, Poll, ready};
use std::time::Duration;

use bytes::Bytes;
use dwell_consensus::proposer::FairnessKey;
use dwell_pools::{Share, Shares};
use dwell_proto::v1::ErrorReason;
use futures::FutureExt;
use futures::future::BoxFuture;
use http::Response;
use http_body::Frame;
use http_body_util::BodyExt;
use prometheus::{IntCounter, IntCounterVec, Opts, PullingGauge, Registry};
use tokio::time::Instant;
use tonic::body::Body;
use tonic::{Code, Status};

use crate::admission::cpu_scheduler::CpuScheduler;
use crate::admission::principal::{Principal, on_behalf_of};
use crate::admission::search_pacer::SearchPacer;
use crate::admission::units::format_bytes;
use crate::status::{overloaded, unavailable};

/// The size of a gRPC message prefix, which consists of a compression flag and the message length.
pub const PREFIX_BYTES: usize = 5;
/// Messages up to this size bypass the per-user memory limit. The limit on concurrent RPCs already bounds their total
/// size.
const SMALL_BYTES: usize = 16 * 1024;
/// The maximum time that a request on a stream waits for memory.
///
/// Waiting indefinitely could cause a deadlock: the waiting streams can fill the connection's flow control window,
/// which blocks the requests that hold the memory. The wait is also short enough that clients do not consider the
/// stream unresponsive.
const MEMORY_WAIT: Duration = Duration::from_millis(500);
/// The memory that a follower reserves for a forwarded request, as a multiple of the request's size. Reserving extra
/// memory throttles the followers before the leader runs out of memory and has to reject their requests.
const FORWARDED_WEIGHT: usize = 4;
/// The chunk size used when writing a response to its connection.
const CHUNK_BYTES: usize = 64 * 1024;
/// The expected maximum size of a page of messages. Only a page with a very large message can exceed this size.
const PAGE_BYTES: usize = 4 * 1024 * 1024;
/// The maximum number of pending requests that read a queue's contents. Each such request blocks the state machine for
/// several milliseconds.
const READS_MAX: usize = 4;
/// The maximum number of running scans, which are calls that build a response from several reads. One user can run half
/// of them.
const SCANS_MAX: usize = 32;
/// The memory budgeted for each RPC. Dividing the request memory limit by this value gives the maximum number of
/// concurrent RPCs. An RPC actually uses about 10 KiB. Budgeting roughly half of that is enough, because a single user
/// is limited to half of the maximum number of RPCs.
const CALL_BYTES: usize = 4 * 1024;
/// The maximum number of concurrent RPCs that require no authentication. These have a separate limit so that
/// unauthenticated clients cannot starve authenticated users.
const PUBLIC_CALLS_MAX: usize = 1024;

/// The route by which a request reaches this node. It determines whether the request may wait when memory is exhausted.
#[derive(Clone, Copy, PartialEq, Eq)]
pub enum Hop {
    /// A client request that is handled on this node. Streaming requests wait for memory to become available.
    Direct,
    /// A client request that is forwarded to the leader. Streaming requests wait for memory to become available.
    ToLeader,
    /// A request forwarded by a follower. Such a request never waits for memory, because unread data would meanwhile
    /// pile up in the peer port's large flow control windows.
    FromFollower,
}

/// Limits on concurrent RPCs, request memory and response memory, shared fairly between users. Cheap to clone.
#[derive(Clone)]
pub struct PerUserLimits {
    requests: Shares<Principal>,
    responses: Shares<Principal>,
    calls: Shares<Principal>,
    public_calls: Shares<Principal>,
    reads: Shares<FairnessKey>,
    scans: Shares<FairnessKey>,
    cpu_scheduler: CpuScheduler,
    searches: SearchPacer,
    refused: IntCounterVec,
    refused_requests: IntCounter,
    refused_responses: IntCounter,
}

impl PerUserLimits {
    /// Creates the limits for partly received requests and for unread responses.
    pub fn new(
        request_bytes: usize,
        response_bytes: usize,
        registry: &Registry,
    ) -> Result<PerUserLimits, prometheus::Error> {
        let refused = IntCounterVec::new(
            Opts::new(
                "dwell_user_limit_rejections_total",
                "Requests rejected because the user had reached their share of a resource: `requests` (memory for \
                 partially received requests), `calls` (open or forwarded), `watches` (by autoscalers), `bytes` (of \
                 bindings and schedules), `queues`, `exchanges`, `bindings`, `schedules`, `consumers` or `leases`.",
            ),
            &["resource"],
        )?;
        let refused_responses = IntCounter::new(
            "dwell_responses_dropped_total",
            "Responses dropped because the user's unread responses had used up their share of the response memory.",
        )?;
        registry.register(Box::new(refused.clone()))?;
        registry.register(Box::new(refused_responses.clone()))?;
        let in_flight = PerUserLimits {
            requests: Shares::new(request_bytes),
            responses: Shares::new(response_bytes),
            calls: Shares::new(request_bytes / CALL_BYTES),
            public_calls: Shares::new(PUBLIC_CALLS_MAX),
            reads: Shares::new(READS_MAX),
            scans: Shares::new(SCANS_MAX),
            cpu_scheduler: CpuScheduler::new(registry)?,
            searches: SearchPacer::new(registry)?,
            refused_requests: refused.with_label_values(&["requests"]),
            refused,
            refused_responses,
        };
        for (name, help, shares) in [
            ("dwell_request_bytes_in_flight", "Memory reserved for partially received requests.", &in_flight.requests),
            (
                "dwell_response_bytes_in_flight",
                "Memory held by responses that clients have not read yet.",
                &in_flight.responses,
            ),
        ] {
            let shares = shares.clone();
            registry.register(Box::new(PullingGauge::new(name, help, Box::new(move || shares.used() as f64))?))?;
        }
        Ok(in_flight)
    }

    /// Records in the metrics that a per-user limit rejected a request. `of` names the limited resource, such as
    /// `calls`. Other modules also call this method for the limits that they enforce.
    pub fn count_refusal(&self, of: &str) {
        self.refused.with_label_values(&[of]).inc();
    }

    /// Reserves a concurrency slot for an RPC. The caller must hold the slot until the response is complete.
    pub fn open_call(&self, principal: Principal, is_public: bool) -> Result<Share<Principal>, Status> {
        let calls = if is_public { &self.public_calls } else { &self.calls };
        calls.take(principal, 1).ok_or_else(|| {
            self.count_refusal("calls");
            let whole = calls.capacity();
            overloaded(format!(
                "too many open calls: this client has used its share of the node's limit of {whole}; retry with backoff"
            ))
        })
    }

    /// Returns the scheduler that shares CPU time between users.
    pub fn cpu_scheduler(&self) -> &CpuScheduler {
        &self.cpu_scheduler
    }

    /// Runs a call, charging its CPU time and Raft proposals to the calling user. Rejected calls are rate limited.
    pub async fn call<T>(
        &self,
        principal: &Principal,
        deadline: Option<Instant>,
        call: impl Future<Output = Result<T, Status>>,
    ) -> Result<T, Status> {
        let fairness_key = FairnessKey::named(principal);
        self.cpu_scheduler
            .answer(fairness_key, deadline, on_behalf_of(fairness_key, call), |answer| {
                answer.as_ref().is_err_and(is_refusal)
            })
            .await
    }

    /// Runs `work`, charging its CPU time and Raft proposals to a user. Use this for work that runs in a separate task.
    pub fn work<F: Future>(&self, fairness_key: FairnessKey, work: F) -> impl Future<Output = F::Output> + use<F> {
        self.cpu_scheduler.schedule(fairness_key, on_behalf_of(fairness_key, work))
    }

    /// Returns the limiter that all searches on this node share.
    pub fn searches(&self) -> &SearchPacer {
        &self.searches
    }

    /// Waits for a permit to read queue contents.
    pub async fn acquire_read(&self, fairness_key: FairnessKey) -> Share<FairnessKey> {
        self.reads.wait_for(fairness_key, 1).await
    }

    /// Waits for a slot to run a scan.
    pub async fn acquire_scan(&self, fairness_key: FairnessKey) -> Share<FairnessKey> {
        self.scans.wait_for(fairness_key, 1).await
    }

    /// Checks that a page of messages fits in the client's remaining memory budget for responses. This allows a call to
    /// be rejected before any messages are read.
    pub fn check_response_memory(&self, principal: Principal) -> Result<(), Status> {
        self.reserve_response(principal, PAGE_BYTES.min(self.responses.capacity() / 4)).map(drop)
    }

    /// Reserves memory for a request that is not framed by gRPC.
    pub fn reserve_request(&self, principal: Principal, bytes: usize) -> Result<Share<Principal>, Status> {
        self.requests.take(principal, bytes).ok_or_else(|| {
            self.refused_requests.inc();
            overloaded(request_buffer_full(bytes, self.requests.capacity()))
        })
    }

    /// Reserves memory for a response until the client has read it. A response that exceeds the pool reserves all of it.
    pub fn reserve_response(&self, principal: Principal, bytes: usize) -> Result<Share<Principal>, Status> {
        self.responses.take(principal, bytes.min(self.responses.capacity())).ok_or_else(|| {
            self.refused_responses.inc();
            ErrorReason::Overloaded.status(format!(
                "response buffer full: cannot reserve {} within this client's share of the buffer ({} for all \
                 clients); read pending responses, then retry",
                format_bytes(bytes as u64),
                format_bytes(self.responses.capacity() as u64)
            ))
        })
    }

    /// Wraps `body` so that memory is reserved for each request as it arrives.
    ///
    /// A request that exceeds the user's memory allowance is rejected. Depending on the [`Hop`], it may first wait up
    /// to [`MEMORY_WAIT`] for memory.
    pub fn meter_requests(&self, principal: Principal, is_stream: bool, hop: Hop, body: Body) -> MeteredRequests {
        let requests = self.requests.clone();
        let refused = self.refused_requests.clone();
        MeteredRequests {
            body,
            messages: FrameTracker::default(),
            requests,
            refused,
            principal,
            is_stream,
            hop,
            waiting: None,
            share: None,
        }
    }

    /// Counts a response against the client's memory allowance until the client has read it. A streaming response is
    /// not counted if its first message is not ready yet.
    pub fn meter_response(&self, principal: Principal, response: Response<Body>) -> Response<Body> {
        let (parts, mut body) = response.into_parts();
        let Some(first) = body.frame().now_or_never() else { return Response::from_parts(parts, body) };
        let data = match first.map(|frame| frame.map(Frame::into_data)) {
            Some(Ok(Ok(data))) => data,
            Some(Ok(Err(last))) => return Response::from_parts(parts, Body::new(ChunkedResponse::last(last, body))),
            Some(Err(status)) => return status.into_http(),
            None => return Response::from_parts(parts, Body::empty()),
        };
        let data = match (data.len() > SMALL_BYTES).then(|| self.reserve_response(principal, data.len())).transpose() {
            Ok(Some(share)) => dwell_pools::guarded(data, share),
            Ok(None) => data,
            // The call has been executed, and an overload error would imply that it had no effect.
            Err(status) => return unavailable(status.message()).into_http(),
        };
        Response::from_parts(parts, Body::new(ChunkedResponse { data, last: None, rest: body }))
    }
}

/// Returns whether `status` means that a request was malformed, forbidden or over a limit.
///
/// Failures that clients cannot cause, such as the absence of a leader, are excluded. NOT_FOUND is also excluded,
/// because it is a normal response when a client checks whether a resource exists.
fn is_refusal(status: &Status) -> bool {
    matches!(status.code(), Code::InvalidArgument | Code::OutOfRange | Code::PermissionDenied | Code::ResourceExhausted)
}

fn request_buffer_full(bytes: usize, capacity: usize) -> String {
    format!(
        "request buffer full: need {}, which exceeds this client's remaining share of the node's {}; retry with backoff",
        format_bytes(bytes as u64),
        format_bytes(capacity as u64)
    )
}

/// A request body that reserves memory for its messages. See [`PerUserLimits::meter_requests`].
pub struct MeteredRequests {
    body: Body,
    messages: FrameTracker,
    requests: Shares<Principal>,
    refused: IntCounter,
    principal: Principal,
    is_stream: bool,
    hop: Hop,
    waiting: Option<Waiting>,
    /// The memory reserved for the partially received message.
    share: Option<Share<Principal>>,
}

/// A partially received request that is waiting for memory.
struct Waiting {
    bytes: usize,
    /// The received data, starting at the last byte of the gRPC length prefix. This data is held back because the
    /// decoder allocates the message buffer as soon as it has the complete prefix.
    start: Bytes,
    share: BoxFuture<'static, Option<Share<Principal>>>,
}

impl MeteredRequests {
    /// Reserves memory for a request whose first bytes are in `data`. If not enough memory is available, either starts
    /// waiting for it or rejects the request.
    fn reserve(&mut self, bytes: usize, data: &mut Bytes) -> Result<(), Status> {
        let requests = self.requests.clone();
        let principal = self.principal.clone();
        if !self.is_stream || self.hop == Hop::FromFollower {
            self.share = Some(requests.take(principal, bytes).ok_or_else(|| self.refuse(bytes))?);
            return Ok(());
        }
        let weight = if self.hop == Hop::ToLeader { FORWARDED_WEIGHT } else { 1 };
        let amount = (weight * bytes).min(requests.capacity() / 4).max(bytes);
        self.share = requests.wait_for(principal.clone(), amount).now_or_never();
        if self.share.is_some() {
            return Ok(());
        }
        let start = data.split_off(data.len() - (bytes - self.messages.missing) - 1);
        let share = async move {
            let share = tokio::time::timeout(MEMORY_WAIT, requests.wait_for(principal.clone(), amount)).await;
            share.ok().or_else(|| requests.take(principal, amount))
        };
        self.waiting = Some(Waiting { bytes, start, share: share.boxed() });
        Ok(())
    }

    fn refuse(&self, bytes: usize) -> Status {
        self.refused.inc();
        let reason = request_buffer_full(bytes, self.requests.capacity());
        // An overload error implies that nothing was stored, but earlier requests on a stream may have been. For a
        // stream, report `UNAVAILABLE` instead, as if the connection had broken.
        if self.is_stream { unavailable(reason) } else { overloaded(reason) }
    }
}

impl http_body::Body for MeteredRequests {
    type Data = Bytes;
    type Error = Status;

    fn poll_frame(self: Pin<&mut Self>, context: &mut Context<'_>) -> Poll<Option<Result<Frame<Bytes>, Status>>> {
        let this = self.get_mut();
        if let Some(waiting) = &mut this.waiting {
            let share = ready!(waiting.share.poll_unpin(context));
            let bytes = waiting.bytes;
            let start = this.waiting.take().map(|waiting| Ok(Frame::data(waiting.start)));
            this.share = Some(share.ok_or_else(|| this.refuse(bytes))?);
            return Poll::Ready(start);
        }
        let mut frame = match ready!(Pin::new(&mut this.body).poll_frame(context)) {
            Some(Ok(frame)) => frame,
            end => return Poll::Ready(end),
        };
        let Some(data) = frame.data_mut() else { return Poll::Ready(Some(Ok(frame))) };
        let started = this.messages.follow(data);
        let completed = this.share.take_if(|_| started.is_some() || this.messages.missing == 0);
        // A forwarded request occupies memory until its last frame is written.
        let unwritten = completed.filter(|_| this.hop == Hop::ToLeader);
        // Do not reserve memory for a request that is larger than the whole pool. It will be rejected for exceeding the
        // message size limit.
        if let Some(bytes) = started.filter(|bytes| (SMALL_BYTES..=this.requests.capacity()).contains(bytes)) {
            this.reserve(bytes, data)?;
        }
        if let Some(share) = unwritten {
            *data = dwell_pools::guarded(std::mem::take(data), share);
        }
        Poll::Ready(Some(Ok(frame)))
    }

    fn is_end_stream(&self) -> bool {
        self.waiting.is_none() && self.body.is_end_stream()
    }

    fn size_hint(&self) -> http_body::SizeHint {
        self.body.size_hint()
    }
}

/// A parser that tracks gRPC message boundaries in a byte stream.
#[derive(Default)]
struct FrameTracker {
    prefix: [u8; PREFIX_BYTES],
    /// The number of bytes received so far for the current prefix.
    prefix_bytes: usize,
    /// The number of bytes still needed to complete the current message.
    missing: usize,
}

impl FrameTracker {
    /// Scans `data` for message boundaries. If a new message starts in `data` and is still incomplete, returns the
    /// length of that message.
    fn follow(&mut self, mut data: &[u8]) -> Option<usize> {
        let mut started = None;
        while !data.is_empty() {
            if self.missing > 0 {
                let part = self.missing.min(data.len());
                self.missing -= part;
                data = &data[part..];
                continue;
            }
            let part = (PREFIX_BYTES - self.prefix_bytes).min(data.len());
            self.prefix[self.prefix_bytes..][..part].copy_from_slice(&data[..part]);
            self.prefix_bytes += part;
            data = &data[part..];
            if self.prefix_bytes == PREFIX_BYTES {
                let [_, length @ ..] = self.prefix;
                self.missing = u32::from_be_bytes(length) as usize;
                self.prefix_bytes = 0;
                started = Some(self.missing);
            }
        }
        started.filter(|_| self.missing > 0)
    }
}

/// A response body that is sent in chunks.
struct ChunkedResponse {
    data: Bytes,
    /// The first frame of the body, if it was not a data frame.
    last: Option<Frame<Bytes>>,
    rest: Body,
}

impl ChunkedResponse {
    fn last(last: Frame<Bytes>, rest: Body) -> ChunkedResponse {
        ChunkedResponse { data: Bytes::new(), last: Some(last), rest }
    }
}

impl http_body::Body for ChunkedResponse {
    type Data = Bytes;
    type Error = Status;

    fn poll_frame(mut self: Pin<&mut Self>, context: &mut Context<'_>) -> Poll<Option<Result<Frame<Bytes>, Status>>> {
        if !self.data.is_empty() {
            let piece = self.data.len().min(CHUNK_BYTES);
            return Poll::Ready(Some(Ok(Frame::data(self.data.split_to(piece)))));
        }
        match self.last.take() {
            Some(last) => Poll::Ready(Some(Ok(last))),
            None => Pin::new(&mut self.rest).poll_frame(context),
        }
    }

    fn is_end_stream(&self) -> bool {
        self.data.is_empty() && self.last.is_none() && self.rest.is_end_stream()
    }
}

#[cfg(test)]
mod tests {
    use http_body_util::StreamBody;

    use super::*;

    fn principal(name: &str) -> Principal {
        Principal::User(name.into())
    }

    fn message(bytes: usize) -> Vec<u8> {
        [&[0][..], &u32::try_from(bytes).unwrap().to_be_bytes(), &vec![7; bytes]].concat()
    }

    fn pieces(pieces: Vec<Vec<u8>>) -> impl http_body::Body<Data = Bytes, Error = Status> + Unpin {
        StreamBody::new(futures::stream::iter(pieces.into_iter().map(|piece| Ok(Frame::data(piece.into())))))
    }

    #[test]
    fn message_boundaries_are_found_in_any_chunking() {
        let sent = [message(10), message(0), message(300)].concat();
        for cut in 1..sent.len() {
            let mut messages = FrameTracker::default();
            let started: Vec<usize> = sent.chunks(cut).filter_map(|piece| messages.follow(piece)).collect();
            assert!(started.iter().all(|bytes| [10, 300].contains(bytes)), "{cut}: {started:?}");
            assert_eq!((messages.missing, messages.prefix_bytes), (0, 0), "{cut}");
        }
        assert_eq!(FrameTracker::default().follow(&message(300)[..100]), Some(300));
        assert_eq!(FrameTracker::default().follow(&message(300)), None, "the message is complete");
    }

    #[tokio::test]
    async fn an_unfinished_request_is_charged_only_to_its_user() {
        const BYTES: usize = 60_000;
        let in_flight = PerUserLimits::new(2 * BYTES, 2 * BYTES, &Registry::new()).unwrap();
        let begin = async |name, is_stream| {
            let request = Body::new(pieces(vec![message(BYTES)[..100].to_vec()]));
            let mut started = in_flight.meter_requests(principal(name), is_stream, Hop::FromFollower, request);
            started.frame().await.unwrap().map(|_| started).map_err(|status| status.code())
        };
        let first = begin("ada", false).await.unwrap();
        assert_eq!(begin("ada", false).await.err(), Some(tonic::Code::ResourceExhausted));
        assert_eq!(begin("ada", true).await.err(), Some(tonic::Code::Unavailable));
        assert!(begin("bob", false).await.is_ok());
        assert_eq!(in_flight.refused_requests.get(), 2);
        drop(first);
        let whole = Body::new(pieces(message(BYTES).chunks(10_000).map(<[u8]>::to_vec).collect()));
        let whole = in_flight.meter_requests(principal("ada"), true, Hop::Direct, whole);
        assert_eq!(whole.collect().await.unwrap().to_bytes(), message(BYTES));
        assert_eq!(in_flight.requests.used(), 0);
    }

    #[tokio::test]
    async fn concurrent_reads_are_limited_per_user() {
        let in_flight = PerUserLimits::new(1, 1, &Registry::new()).unwrap();
        let ada = FairnessKey::named("ada");
        let bob = FairnessKey::named("bob");
        let reads = [in_flight.acquire_read(ada).await, in_flight.acquire_read(ada).await];
        assert!(in_flight.acquire_read(ada).now_or_never().is_none());
        assert!(in_flight.acquire_read(bob).now_or_never().is_some());
        drop(reads);
        assert!(in_flight.acquire_read(ada).now_or_never().is_some());
    }

    #[tokio::test]
    async fn unread_responses_are_charged_only_to_their_user() {
        const BYTES: usize = 100_000;
        let in_flight = PerUserLimits::new(5 * BYTES / 2, 5 * BYTES / 2, &Registry::new()).unwrap();
        let answer =
            |name| in_flight.meter_response(principal(name), Response::new(Body::new(pieces(vec![vec![7; BYTES]]))));
        let unread = answer("ada");
        assert_eq!(in_flight.responses.used(), BYTES);
        assert!(
            in_flight.check_response_memory(principal("ada")).is_err()
                && in_flight.check_response_memory(principal("bob")).is_ok()
        );
        let refused = answer("ada");
        assert_eq!(Status::from_header_map(refused.headers()).unwrap().code(), tonic::Code::Unavailable);
        assert_eq!(answer("bob").into_body().collect().await.unwrap().to_bytes().len(), BYTES);
        assert_eq!(unread.into_body().collect().await.unwrap().to_bytes().len(), BYTES);
        assert_eq!(in_flight.responses.used(), 0);
    }
}
