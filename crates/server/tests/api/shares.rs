//! That nobody takes a node away from the others.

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

use crate::cluster::{Cluster, channel_from, client_of_a_follower, connect, follower, message, start};
use crate::consuming::response;

/// Nothing here takes longer, unless it hangs.
const PATIENCE: Duration = Duration::from_secs(30);

fn loopback(last: u8) -> IpAddr {
    IpAddr::from([127, 0, 0, last])
}

#[tokio::test(flavor = "multi_thread")]
async fn clients_that_read_nothing_hold_up_nobody_who_calls_the_same_follower() {
    const BODY_BYTES: usize = 256 * 1024;
    let (cluster, addresses) = start(|config| config);
    let address = follower(&addresses, None).await;
    let mut client = connect(address);
    client.declare("large", v1::QueueSettings::default()).await;
    // More than what nodes used to send each other unread, for all clients together.
    for _ in 0..20 {
        client.publish(vec![message("large", vec![0; BODY_BYTES]); 8]).await.unwrap();
    }
    let mut unread = Vec::new();
    for consumer in 1..=16 {
        let attach = v1::Attach { queue: "large".into(), credit: 10, ..Default::default() };
        let request = v1::ConsumeRequest { request: Some(Request::Attach(attach)), consumer, begun: None };
        let requests = futures::stream::iter([request]).chain(futures::stream::pending());
        // Each over a connection of its own, which is none of the node's business to keep free.
        let mut responses = connect(address).messages.consume(requests).await.unwrap().into_inner();
        assert!(matches!(response(&mut responses).await.1, Response::Attached(_)));
        unread.push(responses);
    }
    let is_leased = async {
        while client.describe("large").await.counts.unwrap().ready > 0 {
            tokio::time::sleep(Duration::from_millis(20)).await;
        }
    };
    tokio::time::timeout(PATIENCE, is_leased).await.expect("others are answered");
    drop((unread, cluster));
}

#[tokio::test(flavor = "multi_thread")]
async fn requests_without_room_are_refused_and_stand_in_nobodys_way() {
    const CALLS: usize = 20;
    // Then there is room for four of the largest, and for two of one user.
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
        let answer = tokio::time::timeout(PATIENCE, calls.next()).await.expect("it is answered").unwrap().unwrap();
        let status = tonic::Status::from_header_map(answer.headers()).unwrap();
        assert_eq!(status.code(), Code::ResourceExhausted, "{status}");
    }
    client.declare("jobs", v1::QueueSettings::default()).await;
}

#[tokio::test(flavor = "multi_thread")]
async fn what_needs_no_body_may_not_be_long() {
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
async fn calls_that_need_no_login_are_bounded_for_each_address_and_take_no_room_of_other_calls() {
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
    tokio::time::timeout(PATIENCE, has_room).await.expect("calls that have ended take none");
}

#[tokio::test(flavor = "multi_thread")]
async fn connections_of_one_address_leave_places_for_others() {
    const PLACES: usize = 12;
    let (_cluster, addresses) = start(|config| dwell_server::Config { connections_max: PLACES, ..config });
    let address = follower(&addresses, None).await;
    let mut held = Vec::new();
    for _ in 0..2 * PLACES {
        let socket = TcpSocket::new_v4().unwrap();
        socket.bind((loopback(2), 0).into()).unwrap();
        held.push(socket.connect(address).await.unwrap());
    }
    // Those without a place are closed; the others may say something still.
    let ended = held.iter_mut().map(|stream| async { stream.read(&mut [0]).await }).collect::<FuturesUnordered<_>>();
    let refused = ended.take(PLACES).collect::<Vec<_>>();
    tokio::time::timeout(PATIENCE, refused).await.expect("half of them found no place");
    let mut other = HealthClient::new(channel_from(loopback(3), address));
    assert!(other.check(HealthCheckRequest::default()).await.is_ok());
}

#[tokio::test(flavor = "multi_thread")]
async fn who_logs_in_does_not_wait_behind_a_flood_of_wrong_passwords() {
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
    assert_eq!(flood.next().await.unwrap().unwrap_err(), Code::Unauthenticated, "it is under way");
    // A wrong one as well: a right one may be remembered.
    let mut newcomer = std::pin::pin!(call(3, login("admin", "mistyped")));
    let answer = loop {
        tokio::select! {
            answer = &mut newcomer => break answer,
            Some(_) = flood.next() => {}
        }
    };
    assert_eq!(answer.unwrap_err(), Code::Unauthenticated);
    assert!(flood.len() > FLOOD / 2, "{} of {FLOOD} were before him", FLOOD - flood.len());
}

#[tokio::test(flavor = "multi_thread")]
async fn a_stream_of_messages_with_further_keys_does_not_wait_for_itself() {
    const REQUESTS: u64 = 1000;
    let (_cluster, mut client) = client_of_a_follower().await;
    for queue in ["one", "two"] {
        client.declare(queue, v1::QueueSettings::default()).await;
    }
    client.remembers_outcomes("one").await;
    let requests = (1..=REQUESTS).map(|request_id| {
        let messages = vec![v1::PublishMessage { further_routing_keys: vec!["two".into()], ..message("one", "both") }];
        v1::PublishStreamRequest { request_id, publish: Some(v1::PublishRequest { messages, ..Default::default() }) }
    });
    let confirms = client.messages.publish_stream(futures::stream::iter(requests)).await.unwrap().into_inner();
    tokio::time::timeout(PATIENCE, confirms.count()).await.expect("all are answered");
    assert_eq!(client.describe("two").await.counts.unwrap().ready, REQUESTS);
}

#[tokio::test(flavor = "multi_thread")]
async fn who_publishes_does_not_wait_behind_all_that_another_one_has_sent() {
    const REQUESTS: u64 = 200;
    const MESSAGES: u64 = 1000;
    let (_cluster, addresses) = start(|config| config);
    let address = follower(&addresses, None).await;
    let mut client = connect(address);
    client.declare("jobs", v1::QueueSettings::default()).await;
    // The confirms are not decoded, which would keep the client as busy.
    let messages = vec![message("jobs", ""); MESSAGES as usize];
    let mut confirms = flood(channel_from(loopback(2), address), messages, REQUESTS).await;
    assert!(confirms.frame().await.unwrap().unwrap().is_data());
    tokio::spawn(confirms.collect());
    // One after the other, and each behind all that waits, two or three would come in between.
    for in_between in 0..7 {
        let stored = client.publish(vec![message("jobs", "mine")]).await.unwrap().remove(0);
        assert!(stored.handle.unwrap().sequence < REQUESTS * MESSAGES, "{in_between} came in between");
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn a_flood_of_refused_requests_is_answered_in_full_and_at_a_pace() {
    const REQUESTS: u64 = 40;
    let (_cluster, client) = client_of_a_follower().await;
    // Too many, and each counts for 10 us: a tenth of a second for a request, of which ten are told at once.
    let messages = vec![v1::PublishMessage::default(); 10_000];
    let begun = std::time::Instant::now();
    let answers = flood(client.channel, messages, REQUESTS).await;
    let decoder = RequestCodec::<v1::PublishStreamRequest, v1::PublishStreamResponse>::default().decoder();
    let answers = tonic::Streaming::new_response(decoder, answers, http::StatusCode::OK, None, None);
    let answered = answers.map(|answer| answer.unwrap().request_id).collect::<Vec<_>>();
    let answered = tokio::time::timeout(PATIENCE, answered).await.expect("all are answered");
    assert_eq!(answered, (0..REQUESTS).collect::<Vec<_>>());
    assert!(begun.elapsed() > Duration::from_millis(2800), "no machine is quicker than the pace");
}

/// Sends the same messages in so many requests of one stream, and returns what is answered. They are encoded once: a client that is busy
/// with that for seconds answers no ping, and is given up.
async fn flood(
    channel: tonic::transport::Channel,
    messages: Vec<v1::PublishMessage>,
    requests: u64,
) -> tonic::body::Body {
    let publish = Some(v1::PublishRequest { messages, ..Default::default() });
    let publish = v1::PublishStreamRequest { request_id: 0, publish }.encode_to_vec();
    let framed = |request_id| {
        let id = v1::PublishStreamRequest { request_id, publish: None }.encode_to_vec();
        [&[0][..], &u32::try_from(id.len() + publish.len()).unwrap().to_be_bytes(), &id, &publish].concat()
    };
    let body = bytes::Bytes::from((0..requests).map(framed).collect::<Vec<_>>().concat());
    let call = http::Request::post("/dwell.v1.Messages/PublishStream").header("content-type", "application/grpc");
    channel.oneshot(call.body(tonic::body::Body::new(Full::new(body))).unwrap()).await.unwrap().into_body()
}

/// A cluster that has a leader, and how that one and a follower are configured.
async fn leader_and_follower() -> (Cluster, [dwell_server::Config; 2]) {
    let configs = std::cell::RefCell::new(Vec::new());
    let (cluster, addresses) = start(|config| {
        configs.borrow_mut().push(config.clone());
        config
    });
    let configs = configs.into_inner();
    let at = |address| configs.iter().find(|config| config.client_address == address).unwrap().clone();
    (cluster, [at(crate::cluster::leader(&addresses, None).await), at(follower(&addresses, None).await)])
}

#[tokio::test(flavor = "multi_thread")]
async fn calls_give_way_and_their_refusals_are_paced_whether_they_are_passed_on_or_not() {
    for is_passed_on in [false, true] {
        let (_cluster, [leader, follower]) = leader_and_follower().await;
        let mut client = connect(if is_passed_on { follower.client_address } else { leader.client_address });
        let is_slowed = async || {
            let (mut stream, mut metrics) = (TcpStream::connect(leader.http_address).await.unwrap(), String::new());
            stream.write_all(b"GET /metrics HTTP/1.0\r\n\r\n").await.unwrap();
            stream.read_to_string(&mut metrics).await.unwrap();
            let counts = metrics.lines().filter(|line| line.starts_with("dwell_calls_slowed_total{"));
            counts.filter(|line| !line.ends_with(" 0")).count() == 2
        };
        let flood = async {
            while !is_slowed().await {
                let refusal = client.publish(vec![v1::PublishMessage::default(); 100_000]).await.unwrap_err();
                assert_eq!(refusal.code(), Code::InvalidArgument, "{refusal}");
            }
        };
        tokio::time::timeout(PATIENCE, flood).await.expect("it is slowed down in both ways");
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn connections_that_say_nothing_are_closed_at_every_port() {
    let (_cluster, [node, _]) = leader_and_follower().await;
    let closed = [node.client_address, node.peer_address, node.http_address].map(async |address| {
        let mut stream = TcpStream::connect(address).await.unwrap();
        let closed = tokio::time::timeout(PATIENCE, stream.read_to_end(&mut Vec::new())).await;
        assert!(closed.is_ok(), "{address} keeps it");
    });
    futures::future::join_all(closed).await;
}
