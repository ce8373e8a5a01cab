//! Direct gRPC access without the client library, for tests that must send a specific request to a specific node.

use std::io;
use std::net::{Shutdown, TcpStream};
use std::sync::Arc;
use std::time::Duration;

use anyhow::Context as _;
use dwell_proto::v1::cluster_client::ClusterClient;
use dwell_proto::v1::consume_request::Request;
use dwell_proto::v1::consume_response::Response;
use dwell_proto::v1::exchanges_client::ExchangesClient;
use dwell_proto::v1::inventory_client::InventoryClient;
use dwell_proto::v1::membership_client::MembershipClient;
use dwell_proto::v1::messages_client::MessagesClient;
use dwell_proto::v1::queues_client::QueuesClient;
use dwell_proto::v1::schedules_client::SchedulesClient;
use dwell_proto::v1::{
    Attach, Attached, ConsumeRequest, ConsumeResponse, ConsumerEnded, DeclareQueueRequest, Delivery, Lease, Message,
    PublishMessage, PublishRequest, PublishResult, QueueCounts, QueueSettings, SettleAck, Settled, Timing, timing,
};
use dwell_proto::v1::{CloseConsumer, GetQueueCountsRequest};
use hyper_util::rt::TokioIo;
use parking_lot::Mutex;
use tokio::sync::mpsc;
use tokio_stream::wrappers::ReceiverStream;
use tonic::transport::{Channel, Endpoint};
use tonic::{Code, Status, Streaming};

/// The timeout for each request.
const TIMEOUT: Duration = Duration::from_secs(30);
/// The number that identifies the consumer on a single-consumer stream.
const NUMBER: u32 = 7;
/// The client's message size limit. It is higher than the server's limit, so that oversized requests reach the server
/// and are rejected there.
const MESSAGE_BYTES_MAX: usize = 256 * 1024 * 1024;

/// A set of gRPC clients that share a dedicated connection to one node.
#[derive(Debug, Clone)]
pub struct RawClient {
    /// The service for publishing, consuming and settling messages.
    pub messages: MessagesClient<Channel>,
    /// The service for managing queues.
    pub queues: QueuesClient<Channel>,
    /// The service for managing exchanges and bindings.
    pub exchanges: ExchangesClient<Channel>,
    /// The service for inspecting the messages in a queue.
    pub inventory: InventoryClient<Channel>,
    /// The service for managing schedules.
    pub schedules: SchedulesClient<Channel>,
    /// The cluster service.
    pub cluster: ClusterClient<Channel>,
    /// The service for managing cluster membership.
    pub membership: MembershipClient<Channel>,
    connection: Connection,
}

/// A handle to a client's underlying socket.
#[derive(Debug, Clone, Default)]
struct Connection(Arc<Mutex<Option<TcpStream>>>);

impl Connection {
    /// Connects to `address` and keeps a handle to the socket.
    async fn open(self, address: String) -> io::Result<TokioIo<tokio::net::TcpStream>> {
        let socket = tokio::net::TcpStream::connect(address).await?;
        socket.set_nodelay(true)?;
        let socket = socket.into_std()?;
        *self.0.lock() = Some(socket.try_clone()?);
        Ok(TokioIo::new(tokio::net::TcpStream::from_std(socket)?))
    }
}

impl RawClient {
    /// Connects to the node at `address` (host:port). The client never fails over to another node.
    pub async fn connect(address: &str) -> anyhow::Result<Self> {
        Self::connect_with_window(address, None).await
    }

    /// Connects with the given HTTP/2 stream window size, or with the default size if `None`. The window limits how
    /// much response data the server can send before the client reads it.
    pub async fn connect_with_window(address: &str, window_bytes: Option<u32>) -> anyhow::Result<Self> {
        let endpoint = Endpoint::from_shared(format!("http://{address}"))?.connect_timeout(TIMEOUT);
        let endpoint = endpoint.initial_stream_window_size(window_bytes);
        // Disable the HTTP/2 stream reset limit, so that the connection stays open no matter how many calls a test
        // cancels.
        let endpoint = endpoint.http2_max_local_error_reset_streams(None);
        let connection = Connection::default();
        let opening = connection.clone();
        let to = address.to_owned();
        let connector = tower::service_fn(move |_: http::Uri| opening.clone().open(to.clone()));
        let channel = endpoint.connect_with_connector(connector).await.with_context(|| address.to_owned())?;
        Ok(Self {
            messages: MessagesClient::new(channel.clone())
                .max_decoding_message_size(MESSAGE_BYTES_MAX)
                .max_encoding_message_size(MESSAGE_BYTES_MAX),
            queues: QueuesClient::new(channel.clone()),
            exchanges: ExchangesClient::new(channel.clone()),
            inventory: InventoryClient::new(channel.clone()),
            schedules: SchedulesClient::new(channel.clone()),
            cluster: ClusterClient::new(channel.clone()),
            membership: MembershipClient::new(channel),
            connection,
        })
    }

    /// Aborts the connection and all of its RPCs, as a client crash would. Dropping an RPC is not equivalent, because
    /// that closes the request stream first, which the server may treat as a clean shutdown.
    pub fn break_connection(&self) -> io::Result<()> {
        self.connection.0.lock().as_ref().map_or(Ok(()), |socket| socket.shutdown(Shutdown::Both))
    }

    /// Declares a queue with these settings.
    pub async fn declare(&mut self, queue: &str, settings: QueueSettings) -> Result<bool, Status> {
        let request = DeclareQueueRequest { queue: queue.to_owned(), settings: Some(settings), ..Default::default() };
        Ok(self.queues.declare_queue(request).await?.into_inner().created)
    }

    /// Publishes messages in one request. The request has no producer sequence number, so retries are not deduplicated.
    pub async fn publish(&mut self, messages: Vec<PublishMessage>) -> Result<Vec<PublishResult>, Status> {
        let request = PublishRequest { messages, ..Default::default() };
        Ok(self.messages.publish(request).await?.into_inner().results)
    }

    /// Returns a queue's message counts, using a linearizable read.
    pub async fn counts(&mut self, queue: &str) -> Result<QueueCounts, Status> {
        let request = GetQueueCountsRequest { queue: queue.to_owned() };
        Ok(self.messages.get_queue_counts(request).await?.into_inner().counts.unwrap_or_default())
    }

    /// Opens a consumer.
    pub async fn attach(&mut self, attach: Attach) -> Result<RawConsumer, Status> {
        RawConsumer::open(&mut self.messages, Some(Request::Attach(attach))).await
    }
}

/// Builds a message with an optional delay.
pub fn message(queue: &str, body: impl Into<bytes::Bytes>, delay_ms: Option<i64>) -> PublishMessage {
    PublishMessage {
        routing_key: queue.to_owned(),
        message: Some(Message { body: body.into(), ..Default::default() }),
        timing: delay_ms
            .map(|delay_ms| Timing { visible: Some(timing::Visible::DelayMs(delay_ms)), ..Default::default() }),
        ..Default::default()
    }
}

/// Returns the lease of a delivery.
pub fn to_lease(delivery: &Delivery) -> Lease {
    let sequence = delivery.handle.as_ref().map_or(0, |handle| handle.sequence);
    Lease { sequence, token: delivery.token }
}

/// A stream with one consumer.
#[derive(Debug)]
pub struct RawConsumer {
    requests: mpsc::Sender<ConsumeRequest>,
    responses: Streaming<ConsumeResponse>,
    /// The server's first response.
    pub attached: Attached,
}

impl RawConsumer {
    /// Opens a stream with an arbitrary first request, and waits for the first response.
    pub async fn open(messages: &mut MessagesClient<Channel>, first: Option<Request>) -> Result<Self, Status> {
        let (requests, receiver) = mpsc::channel(64);
        let first = ConsumeRequest { request: first, consumer: NUMBER, started: None };
        requests.send(first).await.map_err(|_| Status::internal("cannot send the first request: stream closed"))?;
        let opening = messages.consume(ReceiverStream::new(receiver));
        let responses = within(opening).await??.into_inner();
        let mut consumer = Self { requests, responses, attached: Attached::default() };
        match consumer.next().await? {
            Response::Attached(attached) => consumer.attached = attached,
            other => return Err(Status::internal(format!("expected `Attached`, got {other:?}"))),
        }
        Ok(consumer)
    }

    /// Sends a request on the stream.
    pub async fn send(&self, request: Request) -> Result<(), Status> {
        self.send_as(NUMBER, request).await
    }

    /// Sends a request on behalf of another consumer that shares this stream. Responses for both consumers are
    /// interleaved.
    pub async fn send_as(&self, consumer: u32, request: Request) -> Result<(), Status> {
        let sent = self.requests.send(ConsumeRequest { request: Some(request), consumer, started: None }).await;
        sent.map_err(|_| Status::cancelled("the stream is closed"))
    }

    /// Returns the next response, skipping heartbeats.
    ///
    /// # Errors
    /// Returns the final status if the consumer or the stream was closed, or `DEADLINE_EXCEEDED` on timeout.
    pub async fn next(&mut self) -> Result<Response, Status> {
        within(self.next_unbounded()).await?
    }

    /// Returns the next response like `next`, but without a timeout.
    pub async fn next_unbounded(&mut self) -> Result<Response, Status> {
        let next = loop {
            match self.responses.message().await?.and_then(|response| response.response) {
                Some(Response::Heartbeat(_)) => {}
                next => break next,
            }
        };
        match next {
            Some(Response::Ended(ConsumerEnded { failure: Some(failure) })) => {
                Err(Status::new(failure.code.into(), failure.message))
            }
            Some(Response::Ended(ConsumerEnded { failure: None })) => Err(Status::ok("the consumer ended")),
            Some(response) => Ok(response),
            None => Err(Status::ok("the stream ended")),
        }
    }

    /// Waits for the next response on an idle stream. Fails if the response is not a heartbeat.
    pub async fn heartbeat(&mut self) -> anyhow::Result<()> {
        let next = within(self.responses.message()).await??;
        match next.and_then(|response| response.response) {
            Some(Response::Heartbeat(_)) => Ok(()),
            other => anyhow::bail!("expected a heartbeat, got {other:?}"),
        }
    }

    /// Returns the next batch of deliveries, or `None` if the stream closes or `max_wait` elapses. All other responses
    /// are skipped. Any response except a heartbeat resets the timeout.
    pub async fn deliveries_within(&mut self, max_wait: Duration) -> Option<Vec<Delivery>> {
        loop {
            match tokio::time::timeout(max_wait, self.next_unbounded()).await {
                Ok(Ok(Response::Deliveries(deliveries))) => return Some(deliveries.deliveries),
                Ok(Ok(_)) => {}
                Ok(Err(_)) | Err(_) => return None,
            }
        }
    }

    /// Waits up to `max_wait` for the next response, and returns `true` if it is a heartbeat.
    pub async fn heartbeat_within(&mut self, max_wait: Duration) -> bool {
        matches!(tokio::time::timeout(max_wait, self.heartbeat()).await, Ok(Ok(())))
    }

    /// Waits for exactly `count` deliveries. Fails on any other response.
    pub async fn take(&mut self, count: usize) -> anyhow::Result<Vec<Delivery>> {
        let mut taken = Vec::new();
        while taken.len() < count {
            match self.next().await.with_context(|| format!("received only {} of {count} deliveries", taken.len()))? {
                Response::Deliveries(deliveries) => taken.extend(deliveries.deliveries),
                other => anyhow::bail!("expected deliveries, got {other:?}"),
            }
        }
        anyhow::ensure!(taken.len() == count, "expected {count} deliveries, got {}", taken.len());
        Ok(taken)
    }

    /// Returns whether nothing but heartbeats arrives for the given duration.
    pub async fn is_silent(&mut self, during: Duration) -> bool {
        tokio::time::timeout(during, self.next_unbounded()).await.is_err()
    }

    /// Acknowledges leases on the stream and returns the server's response. Fails if a delivery arrives first.
    pub async fn ack(&mut self, leases: Vec<Lease>) -> anyhow::Result<Settled> {
        self.settle(Request::Ack(SettleAck { request_id: 77, leases })).await
    }

    /// Sends an ack, nack or reject request and waits for the response.
    pub async fn settle(&mut self, request: Request) -> anyhow::Result<Settled> {
        self.send(request).await?;
        match self.next().await? {
            Response::Settled(settled) => Ok(settled),
            other => anyhow::bail!("expected a settlement response, got {other:?}"),
        }
    }

    /// Closes the consumer and waits for the server to confirm.
    pub async fn close(mut self) -> anyhow::Result<()> {
        self.send(Request::Close(CloseConsumer {})).await?;
        loop {
            match self.next().await {
                Ok(_) => {}
                Err(status) if status.code() == Code::Ok => return Ok(()),
                Err(status) => return Err(status.into()),
            }
        }
    }
}

/// Awaits `future` with a timeout, so that a test cannot hang.
async fn within<T>(future: impl Future<Output = T>) -> Result<T, Status> {
    let elapsed = |_| Status::deadline_exceeded(format!("no response within {TIMEOUT:?}"));
    tokio::time::timeout(TIMEOUT, future).await.map_err(elapsed)
}
