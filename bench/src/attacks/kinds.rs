//! Denial-of-service attacks. Each attack uses only valid requests to try to make a node or cluster unavailable.

use std::fmt;
use std::time::Duration;

use clap::ValueEnum;
use dwell_client::{Binding, ExchangeSettings, PublishMessage, QueueSettings, ScheduleDefinition};
use dwell_proto::v1;
use futures::{StreamExt as _, TryStreamExt as _, stream};
use http_body_util::BodyExt as _;
use prost::Message;
use tokio::io::{AsyncReadExt as _, AsyncWriteExt as _};
use tokio::net::{TcpSocket, TcpStream};
use tokio::task::JoinSet;

use super::fixture::{Fixture, PASSWORD};
use super::raw_client::{RawClient, SOURCE, framed, login};

const MIB: usize = 1024 * 1024;
/// The number of queues bound to the fanout exchange.
const WIDTH: usize = 1000;
/// The minimum interval between repeated requests. Retrying rejected requests in a tight loop would compete for CPU
/// with the nodes, which run on the same machine.
const REPEAT_INTERVAL_MIN: Duration = Duration::from_millis(20);
/// The interval between password guesses or connection attempts.
const ATTEMPT_INTERVAL: Duration = Duration::from_millis(250);

/// A denial-of-service attack.
#[derive(Debug, Clone, Copy, PartialEq, Eq, ValueEnum)]
pub enum Kind {
    /// Publish messages that are expensive to route
    Routing,
    /// Send incomplete, unauthenticated health checks
    Health,
    /// Attach consumers to a follower and never read from them
    SlowConsumers,
    /// Attach consumers with the largest allowed credit (prefetch count)
    Credit,
    /// Browse messages and never read the responses
    UnreadPages,
    /// Send incomplete publish requests
    Unfinished,
    /// Publish messages that each fan out to 1000 queues
    FanOut,
    /// Fan out to 1000 queues with the largest requests that are still accepted
    FanOutAtTheLimit,
    /// Connect to the client and HTTP ports and send nothing
    Silence,
    /// Start TLS handshakes on the client and peer ports, stall after one byte, and reconnect if disconnected
    Handshakes,
    /// Open publish streams to a follower and never read the confirms
    UnreadConfirms,
    /// Try 160 wrong passwords per second
    Passwords,
    /// Fetch 1000 large messages per request and never read the responses
    LargeReceives,
    /// Declare schedules with 30 MB names
    LongNames,
    /// Attach consumers to a queue of messages with large headers, and never read the deliveries
    Headers,
    /// Declare schedules that fire ten times per second
    Schedules,
    /// Publish ordinary messages as fast as possible
    Flood,
    /// Recall messages from a large queue using a filter that matches nothing
    Filters,
}

impl fmt::Display for Kind {
    fn fmt(&self, formatter: &mut fmt::Formatter<'_>) -> fmt::Result {
        let name = self.to_possible_value().map(|value| value.get_name().replace('-', " "));
        formatter.write_str(&name.unwrap_or_default())
    }
}

impl Kind {
    /// Creates the queues, exchanges and messages that the attack needs.
    pub async fn prepare(self, fixture: &Fixture) -> anyhow::Result<()> {
        let eve = &fixture.eve;
        eve.declare_queue("eve-jobs", QueueSettings::default()).await?;
        match self {
            Kind::Routing => {
                eve.declare_exchange("eve-topic", ExchangeSettings::new(v1::ExchangeKind::Topic)).await?;
                // The leading `#` makes matching expensive: for a routing key of repeated words, each pattern has many
                // partial matches to track.
                for number in 0..64_u32 {
                    let parts = (0..120).map(|place| if number >> (place % 6) & 1 == 0 { "*" } else { "a" });
                    let pattern = format!("#.{}", parts.collect::<Vec<_>>().join("."));
                    eve.bind(Binding::to_queue("eve-topic", "eve-jobs").routing_key(pattern)).await?;
                }
            }
            Kind::FanOut | Kind::FanOutAtTheLimit => {
                eve.declare_exchange("eve-all", ExchangeSettings::new(v1::ExchangeKind::Fanout)).await?;
                let declared = stream::iter(0..WIDTH).map(|number| async move {
                    let queue = format!("eve-{number}");
                    eve.declare_queue(&queue, QueueSettings::default()).await?;
                    eve.bind(Binding::to_queue("eve-all", &queue)).await
                });
                for outcome in declared.buffer_unordered(64).collect::<Vec<_>>().await {
                    outcome?;
                }
            }
            Kind::SlowConsumers | Kind::UnreadPages => {
                fill(fixture, 100, vec![PublishMessage::new("eve-jobs", vec![0; 200_000])]).await?
            }
            Kind::LargeReceives => fill(fixture, 16, vec![PublishMessage::new("eve-jobs", vec![0; 8 * MIB])]).await?,
            Kind::Headers => {
                fill(fixture, 200, vec![PublishMessage::new("eve-jobs", "").header("h", "x".repeat(62_000)); 10])
                    .await?
            }
            Kind::Filters => fill(fixture, 50, vec![PublishMessage::new("eve-jobs", ""); 1000]).await?,
            _ => {}
        }
        Ok(())
    }

    /// Starts the attack. It runs until the returned tasks are dropped.
    pub async fn begin(self, fixture: &Fixture, times: usize) -> anyhow::Result<JoinSet<()>> {
        let mut tasks = JoinSet::new();
        let eve = RawClient::connect(&fixture.follower, Some(login("eve", PASSWORD))).await?;
        // Log in before attacking, because the node rejects most requests while it is still verifying the password. The
        // TLS handshake attack sends no requests, so it does not need to log in.
        if self != Kind::Handshakes {
            eve.send("/dwell.v1.Queues/ListQueues", framed(&v1::ListQueuesRequest::default()), false).await?;
        }
        match self {
            Kind::Routing => {
                let message = v1::PublishMessage {
                    exchange: "eve-topic".to_owned(),
                    routing_key: vec!["a"; 127].join("."),
                    message: Some(v1::Message::default()),
                    ..v1::PublishMessage::default()
                };
                publish_on(&mut tasks, &eve, 8 * times, vec![message; 60]);
            }
            Kind::FanOut | Kind::FanOutAtTheLimit => {
                let message = v1::PublishMessage {
                    exchange: "eve-all".to_owned(),
                    message: Some(v1::Message::default()),
                    ..v1::PublishMessage::default()
                };
                let messages = if self == Kind::FanOut { 10 } else { 5 };
                publish_on(&mut tasks, &eve, 8 * times, vec![message; messages]);
            }
            Kind::Health => {
                let anonymous = RawClient::connect(&fixture.follower, None).await?;
                // This encodes to the same bytes as a health check with a very long service name.
                let request = v1::DeleteNamespaceRequest { name: "x".repeat(4 * MIB - 100) };
                hold(&mut tasks, &anonymous, 400 * times, "/grpc.health.v1.Health/Check", &request, 64);
            }
            Kind::Unfinished => {
                let message = v1::Message { body: vec![0; 15 * MIB].into(), ..v1::Message::default() };
                let message = v1::PublishMessage {
                    routing_key: "eve-jobs".to_owned(),
                    message: Some(message),
                    ..Default::default()
                };
                let request = v1::PublishRequest { messages: vec![message; 2], ..Default::default() };
                hold(&mut tasks, &eve, 20 * times, "/dwell.v1.Messages/Publish", &request, 64);
            }
            Kind::UnreadPages => {
                let request = v1::BrowseMessagesRequest {
                    queue: "eve-jobs".to_owned(),
                    state: v1::MessageState::Ready.into(),
                    with_bodies: true,
                    ..Default::default()
                };
                hold(&mut tasks, &eve, 400 * times, "/dwell.v1.Inventory/BrowseMessages", &request, 0);
            }
            Kind::SlowConsumers => {
                for _ in 0..12 * times {
                    consume(&mut tasks, &eve, 1, 100, 30_000);
                }
            }
            Kind::Silence => {
                let ports =
                    fixture.cluster.nodes().iter().flat_map(|node| [node.client_address(), node.http_address()]);
                ports.cycle().take(1100 * times).for_each(|address| hold_open(&mut tasks, silent(address)));
            }
            Kind::Handshakes => {
                let ports =
                    fixture.cluster.nodes().iter().flat_map(|node| [node.client_address(), node.peer_address()]);
                ports.cycle().take(600 * times).for_each(|address| hold_open(&mut tasks, stall_handshake(address)));
            }
            Kind::UnreadConfirms => {
                // A publish without messages is always rejected. The leader stops reading requests once a
                // few thousand unread responses are queued.
                let producer = v1::ProducerSequence { producer_id: "x".repeat(200), ..Default::default() };
                let publish = v1::PublishRequest { messages: Vec::new(), producer: Some(producer) };
                let request =
                    v1::PublishStreamRequest { request_id: 1, publish: Some(publish), follows_refusal: false };
                let requests = bytes::Bytes::from(framed(&request).repeat(40_000));
                for _ in 0..10 * times {
                    let eve = RawClient::connect(&fixture.follower, Some(login("eve", PASSWORD))).await?;
                    let requests = requests.clone();
                    hold_open(&mut tasks, async move {
                        (eve.send("/dwell.v1.Messages/PublishStream", requests, true).await, eve)
                    });
                }
            }
            Kind::Passwords => {
                for number in 0..40 * times {
                    let guesser =
                        RawClient::connect(&fixture.follower, Some(login(&format!("user-{number}"), "a guess")))
                            .await?;
                    repeat(
                        &mut tasks,
                        &guesser,
                        (1, ATTEMPT_INTERVAL),
                        "/dwell.v1.Queues/ListQueues",
                        &v1::ListQueuesRequest::default(),
                    );
                }
            }
            Kind::LargeReceives => {
                let request =
                    v1::ReceiveRequest { queue: "eve-jobs".to_owned(), messages_max: 1000, ..Default::default() };
                hold(&mut tasks, &eve, times, "/dwell.v1.Messages/Receive", &request, 0);
            }
            Kind::LongNames => {
                let request = v1::DeclareScheduleRequest { schedule: "x".repeat(30_000_000), ..Default::default() };
                hold(&mut tasks, &eve, 12 * times, "/dwell.v1.Schedules/DeclareSchedule", &request, 0);
            }
            Kind::Headers => (0..times).for_each(|_| consume(&mut tasks, &eve, 1, 10_000, 30_000)),
            Kind::Schedules => {
                let definition =
                    ScheduleDefinition::every(Duration::from_millis(100)).message(PublishMessage::new("eve-jobs", ""));
                let declare = |number| fixture.eve.declare_schedule(format!("eve-{number}"), definition.clone());
                stream::iter(0..3000 * times).map(declare).buffer_unordered(1000).try_collect::<Vec<_>>().await?;
            }
            Kind::Flood => {
                let message = v1::PublishMessage { routing_key: "eve-jobs".to_owned(), ..Default::default() };
                publish_on(&mut tasks, &eve, 64 * times, vec![message; 1000]);
            }
            Kind::Filters => {
                let filter = v1::Filter { headers: [("no".into(), "such".into())].into(), ..Default::default() };
                let selection =
                    v1::Selection { queue: "eve-jobs".to_owned(), filter: Some(filter), ..Default::default() };
                let request = v1::RecallMatchingRequest { selection: Some(selection) };
                repeat(
                    &mut tasks,
                    &eve,
                    (64 * times, REPEAT_INTERVAL_MIN),
                    "/dwell.v1.Inventory/RecallMatching",
                    &request,
                );
            }
            Kind::Credit => {
                for _ in 0..10 * times {
                    consume(&mut tasks, &eve, 10, 10_000, 24 * 60 * 60 * 1000);
                }
            }
        }
        tokio::time::sleep(Duration::from_millis(500)).await;
        Ok(tasks)
    }
}

/// Publishes the same batch of messages repeatedly. `times` is the number of requests.
async fn fill(fixture: &Fixture, times: usize, messages: Vec<PublishMessage>) -> anyhow::Result<()> {
    for _ in 0..times {
        fixture.eve.publish(messages.clone()).await?;
    }
    Ok(())
}

/// Publishes `messages` in a loop from `concurrency` tasks.
fn publish_on(tasks: &mut JoinSet<()>, caller: &RawClient, concurrency: usize, messages: Vec<v1::PublishMessage>) {
    let request = v1::PublishRequest { messages, ..Default::default() };
    repeat(tasks, caller, (concurrency, REPEAT_INTERVAL_MIN), "/dwell.v1.Messages/Publish", &request);
}

/// Calls `method` in a loop from `concurrency` tasks. Each task sends at most one request per `interval`.
fn repeat(
    tasks: &mut JoinSet<()>,
    caller: &RawClient,
    (concurrency, interval): (usize, Duration),
    method: &'static str,
    request: &impl Message,
) {
    let request = framed(request);
    for _ in 0..concurrency {
        let caller = caller.clone();
        let request = request.clone();
        tasks.spawn(async move {
            loop {
                let call =
                    async { caller.send(method, request.clone(), false).await.ok()?.into_body().collect().await.ok() };
                tokio::join!(call, tokio::time::sleep(interval));
            }
        });
    }
}

/// Sends the given number of requests and never reads the responses. The last `missing_bytes` bytes of each request are
/// withheld.
fn hold(
    tasks: &mut JoinSet<()>,
    caller: &RawClient,
    calls: usize,
    method: &'static str,
    message: &impl Message,
    missing_bytes: usize,
) {
    let mut bytes = framed(message);
    bytes.truncate(bytes.len() - missing_bytes);
    for _ in 0..calls {
        let caller = caller.clone();
        let bytes = bytes.clone();
        hold_open(tasks, async move { caller.send(method, bytes, missing_bytes > 0).await });
    }
}

/// Spawns the `opening` future and holds on to its output (such as a connection) until the attack ends.
fn hold_open(tasks: &mut JoinSet<()>, opening: impl Future<Output: Send> + Send + 'static) {
    tasks.spawn(async move {
        let _opened = opening.await;
        std::future::pending::<()>().await;
    });
}

/// Opens a connection without sending anything.
async fn silent(address: String) -> anyhow::Result<TcpStream> {
    let socket = TcpSocket::new_v4()?;
    socket.bind((SOURCE, 0).into())?;
    Ok(socket.connect(address.parse()?).await?)
}

/// Sends only the first byte of a TLS handshake, and reconnects whenever the connection is closed.
async fn stall_handshake(address: String) {
    const HANDSHAKE: u8 = 0x16;
    loop {
        if let Ok(mut connection) = silent(address.clone()).await {
            let _ = connection.write_u8(HANDSHAKE).await;
            let _ = connection.read_to_end(&mut Vec::new()).await;
        }
        tokio::time::sleep(ATTEMPT_INTERVAL).await;
    }
}

/// Attaches the given number of consumers to one stream, and never reads from the stream.
fn consume(tasks: &mut JoinSet<()>, caller: &RawClient, consumers: u32, credit: u32, session_timeout_ms: i64) {
    let attach = v1::Attach { queue: "eve-jobs".to_owned(), credit, session_timeout_ms, ..Default::default() };
    let requests = (1..=consumers).map(|consumer| v1::ConsumeRequest {
        consumer,
        request: Some(v1::consume_request::Request::Attach(attach.clone())),
        started: None,
    });
    let caller = caller.clone();
    let requests = requests.flat_map(|request| framed(&request)).collect();
    hold_open(tasks, async move { caller.send("/dwell.v1.Messages/Consume", requests, true).await });
}
