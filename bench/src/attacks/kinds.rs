//! The attacks. All that they ask for is valid, and each was seen to take a cluster, or a node, away from all others.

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

use super::caller::{Caller, SOURCE, framed, login};
use super::{PASSWORD, Scene};

const MIB: usize = 1024 * 1024;
/// Queues that get all that comes to one exchange.
const WIDTH: usize = 1000;
/// What is refused at once is not asked for again at once: the processors are the nodes', too.
const REPEAT_INTERVAL_MIN: Duration = Duration::from_millis(20);
/// Between two guesses of a password, or two tries to connect.
const KNOCK_INTERVAL: Duration = Duration::from_millis(250);

/// What is done to the others.
#[derive(Debug, Clone, Copy, PartialEq, Eq, ValueEnum)]
pub enum Kind {
    /// Messages whose queues take long to find
    Routing,
    /// Questions about health, without a login, whose last bytes never come
    Health,
    /// Consumers at a follower who read nothing
    SlowConsumers,
    /// Credit for all messages that there may be
    Credit,
    /// Pages of messages that nobody reads
    UnreadPages,
    /// Publishes whose last bytes never come
    Unfinished,
    /// Messages to a thousand queues each
    FanOut,
    /// The same, with no more of them in a request than are stored
    FanOutAtTheLimit,
    /// Connections to the ports for clients and for HTTP on which nothing is said
    Silence,
    /// Connections to the ports for clients and for peers on which TLS never gets beyond its first byte, made anew when they are closed
    Handshakes,
    /// Streams of publishes at a follower whose confirms are not read
    UnreadConfirms,
    /// Wrong passwords, 160 a second
    Passwords,
    /// Calls for a thousand large messages each, whose answers nobody reads
    LargeReceives,
    /// Declarations with names of 30 MB
    LongNames,
    /// Messages that are all headers, for a consumer who reads nothing
    Headers,
    /// Schedules that fire ten times a second
    Schedules,
    /// Ordinary publishes, as many as can be
    Flood,
    /// Recalls by a filter that nothing in a long queue matches
    Filters,
}

impl fmt::Display for Kind {
    fn fmt(&self, formatter: &mut fmt::Formatter<'_>) -> fmt::Result {
        let name = self.to_possible_value().map(|value| value.get_name().replace('-', " "));
        formatter.write_str(&name.unwrap_or_default())
    }
}

impl Kind {
    /// Declares what the attack needs.
    pub async fn prepare(self, scene: &Scene) -> anyhow::Result<()> {
        let eve = &scene.eve;
        eve.declare_queue("eve-jobs", QueueSettings::default()).await?;
        match self {
            Kind::Routing => {
                eve.declare_exchange("eve-topic", ExchangeSettings::new(v1::ExchangeKind::Topic)).await?;
                // After the first word any number of them match a key of equal words, at many places at once.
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
                fill(scene, 100, vec![PublishMessage::new("eve-jobs", vec![0; 200_000])]).await?
            }
            Kind::LargeReceives => fill(scene, 16, vec![PublishMessage::new("eve-jobs", vec![0; 8 * MIB])]).await?,
            Kind::Headers => {
                fill(scene, 200, vec![PublishMessage::new("eve-jobs", "").header("h", "x".repeat(62_000)); 10]).await?
            }
            Kind::Filters => fill(scene, 50, vec![PublishMessage::new("eve-jobs", ""); 1000]).await?,
            _ => {}
        }
        Ok(())
    }

    /// Goes on until what it returns is dropped.
    pub async fn begin(self, scene: &Scene, times: usize) -> anyhow::Result<JoinSet<()>> {
        let mut harm = JoinSet::new();
        let eve = Caller::connect(&scene.follower, Some(login("eve", PASSWORD))).await?;
        // Or most of her first calls would be refused while her password is verified, and do no harm. Where there is TLS she makes none.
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
                publish_on(&mut harm, &eve, 8 * times, vec![message; 60]);
            }
            Kind::FanOut | Kind::FanOutAtTheLimit => {
                let message = v1::PublishMessage {
                    exchange: "eve-all".to_owned(),
                    message: Some(v1::Message::default()),
                    ..v1::PublishMessage::default()
                };
                let messages = if self == Kind::FanOut { 10 } else { 5 };
                publish_on(&mut harm, &eve, 8 * times, vec![message; messages]);
            }
            Kind::Health => {
                let nobody = Caller::connect(&scene.follower, None).await?;
                // A text of the service's name, that long.
                let question = v1::DeleteQueueRequest { namespace: "x".repeat(4 * MIB - 100), ..Default::default() };
                hold(&mut harm, &nobody, 400 * times, "/grpc.health.v1.Health/Check", &question, 64);
            }
            Kind::Unfinished => {
                let message = v1::Message { body: vec![0; 15 * MIB].into(), ..v1::Message::default() };
                let message = v1::PublishMessage {
                    routing_key: "eve-jobs".to_owned(),
                    message: Some(message),
                    ..Default::default()
                };
                let request = v1::PublishRequest { messages: vec![message; 2], ..Default::default() };
                hold(&mut harm, &eve, 20 * times, "/dwell.v1.Messages/Publish", &request, 64);
            }
            Kind::UnreadPages => {
                let request = v1::BrowseMessagesRequest {
                    queue: "eve-jobs".to_owned(),
                    state: v1::MessageState::Ready.into(),
                    with_bodies: true,
                    ..Default::default()
                };
                hold(&mut harm, &eve, 400 * times, "/dwell.v1.Inventory/BrowseMessages", &request, 0);
            }
            Kind::SlowConsumers => {
                for _ in 0..12 * times {
                    consume(&mut harm, &eve, 1, 100, 30_000);
                }
            }
            Kind::Silence => {
                let ports = scene.cluster.nodes().iter().flat_map(|node| [node.client_address(), node.http_address()]);
                ports.cycle().take(1100 * times).for_each(|address| keep(&mut harm, silent(address)));
            }
            Kind::Handshakes => {
                let ports = scene.cluster.nodes().iter().flat_map(|node| [node.client_address(), node.peer_address()]);
                ports.cycle().take(600 * times).for_each(|address| keep(&mut harm, hesitate(address)));
            }
            Kind::UnreadConfirms => {
                // Each is refused, and the leader reads no more once some thousand of its answers wait.
                let publish = v1::PublishRequest { namespace: "x".repeat(200), ..Default::default() };
                let request = v1::PublishStreamRequest { request_id: 1, publish: Some(publish) };
                let requests = bytes::Bytes::from(framed(&request).repeat(40_000));
                for _ in 0..10 * times {
                    let (eve, requests) =
                        (Caller::connect(&scene.follower, Some(login("eve", PASSWORD))).await?, requests.clone());
                    keep(&mut harm, async move {
                        (eve.send("/dwell.v1.Messages/PublishStream", requests, true).await, eve)
                    });
                }
            }
            Kind::Passwords => {
                for number in 0..40 * times {
                    let guesser =
                        Caller::connect(&scene.follower, Some(login(&format!("user-{number}"), "a guess"))).await?;
                    repeat(
                        &mut harm,
                        &guesser,
                        (1, KNOCK_INTERVAL),
                        "/dwell.v1.Queues/ListQueues",
                        &v1::ListQueuesRequest::default(),
                    );
                }
            }
            Kind::LargeReceives => {
                let request =
                    v1::ReceiveRequest { queue: "eve-jobs".to_owned(), messages_max: 1000, ..Default::default() };
                hold(&mut harm, &eve, times, "/dwell.v1.Messages/Receive", &request, 0);
            }
            Kind::LongNames => {
                let request = v1::DeclareScheduleRequest { schedule: "x".repeat(30_000_000), ..Default::default() };
                hold(&mut harm, &eve, 12 * times, "/dwell.v1.Schedules/DeclareSchedule", &request, 0);
            }
            Kind::Headers => (0..times).for_each(|_| consume(&mut harm, &eve, 1, 10_000, 30_000)),
            Kind::Schedules => {
                let definition =
                    ScheduleDefinition::every(Duration::from_millis(100)).message(PublishMessage::new("eve-jobs", ""));
                let declare = |number| scene.eve.declare_schedule(format!("eve-{number}"), definition.clone());
                stream::iter(0..3000 * times).map(declare).buffer_unordered(1000).try_collect::<Vec<_>>().await?;
            }
            Kind::Flood => {
                let message = v1::PublishMessage { routing_key: "eve-jobs".to_owned(), ..Default::default() };
                publish_on(&mut harm, &eve, 64 * times, vec![message; 1000]);
            }
            Kind::Filters => {
                let filter = v1::Filter { headers: [("no".into(), "such".into())].into(), ..Default::default() };
                let selection =
                    v1::Selection { queue: "eve-jobs".to_owned(), filter: Some(filter), ..Default::default() };
                let request = v1::RecallMatchingRequest { selection: Some(selection), ..Default::default() };
                repeat(
                    &mut harm,
                    &eve,
                    (64 * times, REPEAT_INTERVAL_MIN),
                    "/dwell.v1.Inventory/RecallMatching",
                    &request,
                );
            }
            Kind::Credit => {
                for _ in 0..10 * times {
                    consume(&mut harm, &eve, 10, 10_000, 24 * 60 * 60 * 1000);
                }
            }
        }
        tokio::time::sleep(Duration::from_millis(500)).await;
        Ok(harm)
    }
}

/// Publishes these so many times.
async fn fill(scene: &Scene, times: usize, messages: Vec<PublishMessage>) -> anyhow::Result<()> {
    for _ in 0..times {
        scene.eve.publish(messages.clone()).await?;
    }
    Ok(())
}

/// So many publishes at a time, again and again.
fn publish_on(harm: &mut JoinSet<()>, caller: &Caller, at_once: usize, messages: Vec<v1::PublishMessage>) {
    let request = v1::PublishRequest { messages, ..Default::default() };
    repeat(harm, caller, (at_once, REPEAT_INTERVAL_MIN), "/dwell.v1.Messages/Publish", &request);
}

/// So many calls at a time, again and again, and each no more often than once in the interval.
fn repeat(
    harm: &mut JoinSet<()>,
    caller: &Caller,
    (at_once, interval): (usize, Duration),
    method: &'static str,
    request: &impl Message,
) {
    let request = framed(request);
    for _ in 0..at_once {
        let (caller, request) = (caller.clone(), request.clone());
        harm.spawn(async move {
            loop {
                let call =
                    async { caller.send(method, request.clone(), false).await.ok()?.into_body().collect().await.ok() };
                tokio::join!(call, tokio::time::sleep(interval));
            }
        });
    }
}

/// So many calls whose answers are not read, or of which so many bytes never come.
fn hold(
    harm: &mut JoinSet<()>,
    caller: &Caller,
    calls: usize,
    method: &'static str,
    message: &impl Message,
    lacking: usize,
) {
    let mut bytes = framed(message);
    bytes.truncate(bytes.len() - lacking);
    for _ in 0..calls {
        let (caller, bytes) = (caller.clone(), bytes.clone());
        keep(harm, async move { caller.send(method, bytes, lacking > 0).await });
    }
}

/// Keeps what comes of it until the end.
fn keep(harm: &mut JoinSet<()>, opening: impl Future<Output: Send> + Send + 'static) {
    harm.spawn(async move {
        let _opened = opening.await;
        std::future::pending::<()>().await;
    });
}

/// A connection on which nothing is said.
async fn silent(address: String) -> anyhow::Result<TcpStream> {
    let socket = TcpSocket::new_v4()?;
    socket.bind((SOURCE, 0).into())?;
    Ok(socket.connect(address.parse()?).await?)
}

/// One on which a handshake is begun and no more, and another one whenever it is closed.
async fn hesitate(address: String) {
    const HANDSHAKE: u8 = 0x16;
    loop {
        if let Ok(mut connection) = silent(address.clone()).await {
            let _ = connection.write_u8(HANDSHAKE).await;
            let _ = connection.read_to_end(&mut Vec::new()).await;
        }
        tokio::time::sleep(KNOCK_INTERVAL).await;
    }
}

/// A stream of so many consumers, which is not read.
fn consume(harm: &mut JoinSet<()>, caller: &Caller, consumers: u32, credit: u32, session_timeout_ms: i64) {
    let attach = v1::Attach { queue: "eve-jobs".to_owned(), credit, session_timeout_ms, ..Default::default() };
    let requests = (1..=consumers).map(|consumer| v1::ConsumeRequest {
        consumer,
        request: Some(v1::consume_request::Request::Attach(attach.clone())),
        begun: None,
    });
    let (caller, requests) = (caller.clone(), requests.flat_map(|request| framed(&request)).collect());
    keep(harm, async move { caller.send("/dwell.v1.Messages/Consume", requests, true).await });
}
