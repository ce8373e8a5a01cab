//! Resource isolation between users.

use std::net::IpAddr;
use std::time::Duration;

use base64::Engine as _;
use base64::prelude::BASE64_STANDARD;
use dwell_proto::request::RequestCodec;
use dwell_proto::v1;
use dwell_proto::v1::consume_request::Request;
use dwell_proto::v1::consume_response::Response;
use futures::StreamExt as _;
use futures::stream::FuturesUnordered;
use http_body_util::{BodyExt as _, Full, StreamBody};
use prost::Message as _;
use tokio::io::{AsyncReadExt as _, AsyncWriteExt as _};
use tokio::net::{TcpSocket, TcpStream};
use tonic::Code;
use tonic::codec::Codec as _;
use tonic_health::pb::HealthCheckRequest;
use tonic_health::pb::health_client::HealthClient;
use tower::ServiceExt as _;

use crate::api::cluster::{Cluster, channel_from, client_of_a_follower, connect, follower, message, start};
use crate::api::consume::response;

/// The timeout for detecting a hung operation.
const TIMEOUT: Duration = Duration::from_secs(30);

fn loopback(last: u8) -> IpAddr {
    IpAddr::from([127, 0, 0, last])
}

#[tokio::test(flavor = "multi_thread")]
async fn stalled_clients_do_not_block_others_on_a_follower() {
    const BODY_BYTES: usize = 256 * 1024;
    let (cluster, addresses) = start(|config| config);
    let address = follower(&addresses, None).await;
    let mut client = connect(address);
    client.declare("large", v1::QueueSettings::default()).await;
    // Publish enough data to exhaust a flow-control window between the nodes. If all clients shared that window, they
    // would all stall.
    for _ in 0..20 {
        client.publish(vec![message("large", vec![0; BODY_BYTES]); 8]).await.unwrap();
    }
    let mut unread = Vec::new();
    for consumer in 1..=16 {
        let attach = v1::Attach { queue: "large".into(), credit: 10, ..Default::default() };
        let request = v1::ConsumeRequest { request: Some(Request::Attach(attach)), consumer, started: None };
        let requests = futures::stream::iter([request]).chain(futures::stream::pending());
        // Give each consumer its own connection, because a consumer that stops reading can stall the whole connection.
        let mut responses = connect(address).messages.consume(requests).await.unwrap().into_inner();
        assert!(matches!(response(&mut responses).await.1, Response::Attached(_)));
        unread.push(responses);
    }
    let is_leased = async {
        while client.describe("large").await.counts.unwrap().ready > 0 {
            tokio::time::sleep(Duration::from_millis(20)).await;
        }
    };
    tokio::time::timeout(TIMEOUT, is_leased).await.expect("other clients should still get responses");
    drop((unread, cluster));
}

#[tokio::test(flavor = "multi_thread")]
async fn requests_over_the_memory_limit_are_rejected_without_blocking_others() {
    const CALLS: usize = 20;
    // This limit allows four maximum-size requests in total, and two per user.
    let (_cluster, addresses) = start(|config| dwell_server::Config { memory_limit_bytes: 1 << 30, ..config });
    let beginning = bytes::Bytes::from([&[0][..], &(30_u32 << 20).to_be_bytes(), &vec![0; 1 << 20]].concat());
    let mut client = connect(follower(&addresses, None).await);
    let unfinished = |_| {
        let frames = futures::stream::iter([Ok::<_, tonic::Status>(http_body::Frame::data(beginning.clone()))]);
        let body = tonic::body::Body::new(StreamBody::new(frames.chain(futures::stream::pending())));
        let request = http::Request::post("/dwell.v1.Messages/Publish").header("content-type", "application/grpc");
        client.channel.clone().oneshot(request.body(body).unwrap())
    };
    let mut calls: FuturesUnordered<_> = (0..CALLS).map(unfinished).collect();
    for _ in 2..CALLS {
        let answer =
            tokio::time::timeout(TIMEOUT, calls.next()).await.expect("the call should be rejected").unwrap().unwrap();
        let status = tonic::Status::from_header_map(answer.headers()).unwrap();
        assert_eq!(status.code(), Code::ResourceExhausted, "{status}");
    }
    client.declare("jobs", v1::QueueSettings::default()).await;
}

#[tokio::test(flavor = "multi_thread")]
async fn requests_without_a_body_have_a_small_size_limit() {
    let (_cluster, mut client) = client_of_a_follower().await;
    let queue = "q".repeat(1_000_000);
    let declare = v1::DeclareQueueRequest { queue, ..Default::default() };
    assert_eq!(client.queues.declare_queue(declare).await.unwrap_err().code(), Code::OutOfRange);
    let mut health = HealthClient::new(client.channel.clone());
    let service = "s".repeat(10_000);
    assert_eq!(health.check(HealthCheckRequest { service }).await.unwrap_err().code(), Code::OutOfRange);
    assert!(health.check(HealthCheckRequest::default()).await.is_ok());
}

#[tokio::test(flavor = "multi_thread")]
async fn unauthenticated_calls_have_their_own_limit_per_address() {
    let (_cluster, addresses) = start(|config| config);
    let address = follower(&addresses, None).await;
    let mut stranger = HealthClient::new(channel_from(loopback(1), address));
    let mut watching = Vec::new();
    for _ in 0..512 {
        watching.push(stranger.watch(HealthCheckRequest::default()).await.unwrap());
    }
    assert_eq!(stranger.watch(HealthCheckRequest::default()).await.unwrap_err().code(), Code::ResourceExhausted);
    HealthClient::new(channel_from(loopback(2), address)).check(HealthCheckRequest::default()).await.unwrap();
    connect(address).declare("jobs", v1::QueueSettings::default()).await;
    drop(watching);
    let has_room = async { while stranger.check(HealthCheckRequest::default()).await.is_err() {} };
    tokio::time::timeout(TIMEOUT, has_room).await.expect("finished calls should not count toward the limit");
}

#[tokio::test(flavor = "multi_thread")]
async fn one_address_cannot_take_all_connection_slots() {
    const SLOTS: usize = 12;
    let (_cluster, addresses) = start(|config| dwell_server::Config { connections_max: SLOTS, ..config });
    let address = follower(&addresses, None).await;
    let mut held = Vec::new();
    for _ in 0..2 * SLOTS {
        let socket = TcpSocket::new_v4().unwrap();
        socket.bind((loopback(2), 0).into()).unwrap();
        held.push(socket.connect(address).await.unwrap());
    }
    // Connections over the limit are closed. The others stay open, waiting for the client to send data.
    let ended = held.iter_mut().map(|stream| async { stream.read(&mut [0]).await }).collect::<FuturesUnordered<_>>();
    let refused = ended.take(SLOTS).collect::<Vec<_>>();
    tokio::time::timeout(TIMEOUT, refused).await.expect("half of the connections should be closed");
    let mut other = HealthClient::new(channel_from(loopback(3), address));
    assert!(other.check(HealthCheckRequest::default()).await.is_ok());
}

#[tokio::test(flavor = "multi_thread")]
async fn a_flood_of_wrong_passwords_does_not_block_logins() {
    const FLOOD: usize = 100;
    let directory = tempfile::tempdir().unwrap();
    let file = directory.path().join("password");
    std::fs::write(&file, "the right password").unwrap();
    let (_cluster, addresses) = start(|config| dwell_server::Config {
        authentication: true,
        initial_password_file: Some(file.clone()),
        ..config
    });
    let login = |user: &str, password: &str| format!("Basic {}", BASE64_STANDARD.encode(format!("{user}:{password}")));
    let right = login("admin", "the right password");
    follower(&addresses, Some(&right)).await;
    let call = async |source: u8, authorization: String| {
        let mut request = tonic::Request::new(v1::GetClusterStatusRequest {});
        request.metadata_mut().insert("authorization", authorization.parse().unwrap());
        let channel = channel_from(loopback(source), addresses[0]);
        v1::cluster_client::ClusterClient::new(channel).get_cluster_status(request).await.map_err(|error| error.code())
    };
    let wrong = (0..FLOOD).map(|number| call(2, login(&format!("user-{number}"), "a wrong password")));
    let mut flood: FuturesUnordered<_> = wrong.collect();
    assert_eq!(flood.next().await.unwrap().unwrap_err(), Code::Unauthenticated, "the flood should have started");
    // This login also uses a wrong password, because a correct password could hit the cache and skip verification.
    let mut newcomer = std::pin::pin!(call(3, login("admin", "mistyped")));
    let answer = loop {
        tokio::select! {
            answer = &mut newcomer => break answer,
            Some(_) = flood.next() => {}
        }
    };
    assert_eq!(answer.unwrap_err(), Code::Unauthenticated);
    assert!(flood.len() > FLOOD / 2, "{} of {FLOOD} flood attempts were served first", FLOOD - flood.len());
}

#[tokio::test(flavor = "multi_thread")]
async fn a_publish_stream_with_additional_routing_keys_does_not_deadlock() {
    const REQUESTS: u64 = 1000;
    let (_cluster, mut client) = client_of_a_follower().await;
    for queue in ["one", "two"] {
        client.declare(queue, v1::QueueSettings::default()).await;
    }
    let requests = (1..=REQUESTS).map(|request_id| {
        let messages =
            vec![v1::PublishMessage { additional_routing_keys: vec!["two".into()], ..message("one", "both") }];
        v1::PublishStreamRequest {
            request_id,
            publish: Some(v1::PublishRequest { messages, ..Default::default() }),
            follows_refusal: false,
        }
    });
    let confirms = client.messages.publish_stream(futures::stream::iter(requests)).await.unwrap().into_inner();
    tokio::time::timeout(TIMEOUT, confirms.count()).await.expect("every request should get a response");
    assert_eq!(client.describe("two").await.counts.unwrap().ready, REQUESTS);
}

#[tokio::test(flavor = "multi_thread")]
async fn a_publisher_does_not_queue_behind_another_users_backlog() {
    const REQUESTS: u64 = 200;
    const MESSAGES: u64 = 1000;
    let (_cluster, addresses) = start(|config| config);
    let address = follower(&addresses, None).await;
    let mut client = connect(address);
    client.declare("jobs", v1::QueueSettings::default()).await;
    let first = client.publish(vec![message("jobs", "")]).await.unwrap().remove(0).handle.unwrap().sequence;
    // Do not decode the publish confirmations. Decoding would use as much CPU time on the client as the publishes use
    // on the server.
    let messages = vec![message("jobs", ""); MESSAGES as usize];
    let mut confirms = flood(channel_from(loopback(2), address), messages, REQUESTS).await;
    assert!(confirms.frame().await.unwrap().unwrap().is_data());
    tokio::spawn(confirms.collect());
    // These publishes must not wait behind the flooding client's backlog. If they did, only two or three would complete
    // before the flood ends.
    for in_between in 0..7 {
        let stored = client.publish(vec![message("jobs", "mine")]).await.unwrap().remove(0);
        assert!(
            stored.handle.unwrap().sequence - first < REQUESTS * MESSAGES,
            "only {in_between} publishes overtook the flood"
        );
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn a_flood_of_invalid_requests_is_rate_limited_and_gets_every_response() {
    const REQUESTS: u64 = 40;
    let (_cluster, client) = client_of_a_follower().await;
    // Each request is rejected for having too many messages. The rate limiter charges 10 us per message (100 ms per
    // request), so only the first ten rejections are returned without delay.
    let messages = vec![v1::PublishMessage::default(); 10_000];
    let started = std::time::Instant::now();
    let answers = flood(client.channel, messages, REQUESTS).await;
    let decoder = RequestCodec::<v1::PublishStreamRequest, v1::PublishStreamResponse>::default().decoder();
    let answers = tonic::Streaming::new_response(decoder, answers, http::StatusCode::OK, None, None);
    let answered = answers.map(|answer| answer.unwrap().request_id).collect::<Vec<_>>();
    let answered = tokio::time::timeout(TIMEOUT, answered).await.expect("every request should get a response");
    assert_eq!(answered, (0..REQUESTS).collect::<Vec<_>>());
    assert!(started.elapsed() > Duration::from_millis(2800), "rejections should be rate limited");
}

/// Floods a publish stream with `requests` copies of the same batch of messages, and returns the response body.
///
/// The batch is encoded only once. Otherwise, the client would spend seconds encoding, fail to answer pings, and be
/// disconnected.
async fn flood(
    channel: tonic::transport::Channel,
    messages: Vec<v1::PublishMessage>,
    requests: u64,
) -> tonic::body::Body {
    let publish = Some(v1::PublishRequest { messages, ..Default::default() });
    let publish = v1::PublishStreamRequest { request_id: 0, publish, follows_refusal: false }.encode_to_vec();
    let framed = |request_id| {
        let id = v1::PublishStreamRequest { request_id, publish: None, follows_refusal: false }.encode_to_vec();
        [&[0][..], &u32::try_from(id.len() + publish.len()).unwrap().to_be_bytes(), &id, &publish].concat()
    };
    let body = bytes::Bytes::from((0..requests).map(framed).collect::<Vec<_>>().concat());
    let call = http::Request::post("/dwell.v1.Messages/PublishStream").header("content-type", "application/grpc");
    channel.oneshot(call.body(tonic::body::Body::new(Full::new(body))).unwrap()).await.unwrap().into_body()
}

/// Starts a cluster and returns it along with the configurations of the leader and one follower.
async fn leader_and_follower() -> (Cluster, [dwell_server::Config; 2]) {
    let configs = std::cell::RefCell::new(Vec::new());
    let (cluster, addresses) = start(|config| {
        configs.borrow_mut().push(config.clone());
        config
    });
    let configs = configs.into_inner();
    let at = |address| configs.iter().find(|config| config.client_address == address).unwrap().clone();
    (cluster, [at(crate::api::cluster::leader(&addresses, None).await), at(follower(&addresses, None).await)])
}

#[tokio::test(flavor = "multi_thread")]
async fn direct_and_forwarded_calls_yield_and_rejections_are_paced() {
    for is_forwarded in [false, true] {
        let (_cluster, [leader, follower]) = leader_and_follower().await;
        let mut client = connect(if is_forwarded { follower.client_address } else { leader.client_address });
        let is_slowed = async || {
            let mut stream = TcpStream::connect(leader.http_address).await.unwrap();
            let mut metrics = String::new();
            stream.write_all(b"GET /metrics HTTP/1.0\r\n\r\n").await.unwrap();
            stream.read_to_string(&mut metrics).await.unwrap();
            let counts = metrics.lines().filter(|line| line.starts_with("dwell_calls_throttled_total{"));
            counts.filter(|line| !line.ends_with(" 0")).count() == 2
        };
        let flood = async {
            while !is_slowed().await {
                let refusal = client.publish(vec![v1::PublishMessage::default(); 100_000]).await.unwrap_err();
                assert_eq!(refusal.code(), Code::InvalidArgument, "{refusal}");
            }
        };
        tokio::time::timeout(TIMEOUT, flood).await.expect("both throttling counters should increase");
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn silent_connections_are_closed_at_every_port() {
    let (_cluster, [node, _]) = leader_and_follower().await;
    let closed = [node.client_address, node.peer_address, node.http_address].map(async |address| {
        let mut stream = TcpStream::connect(address).await.unwrap();
        let closed = tokio::time::timeout(TIMEOUT, stream.read_to_end(&mut Vec::new())).await;
        assert!(closed.is_ok(), "{address} kept the silent connection open");
    });
    futures::future::join_all(closed).await;
}
