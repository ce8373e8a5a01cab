//! Tests how consumer streams block and end.

use std::time::Duration;

use dwell_proto::v1;
use dwell_proto::v1::consume_request::Request;
use dwell_proto::v1::consume_response::Response;
use futures::StreamExt;
use futures::stream::BoxStream;
use tokio::sync::mpsc;
use tokio_stream::wrappers::ReceiverStream;
use tonic::{Code, Status, Streaming};

use crate::api::cluster::{Client, client_of_a_follower, message};

/// The timeout for detecting a hung operation.
const TIMEOUT: Duration = Duration::from_secs(30);

fn attach(consumer: u32, queue: &str, consumer_id: &str) -> v1::ConsumeRequest {
    let attach = v1::Attach { queue: queue.into(), consumer_id: consumer_id.into(), credit: 10, ..Default::default() };
    v1::ConsumeRequest { request: Some(Request::Attach(attach)), consumer, started: None }
}

async fn open(client: &mut Client, requests: BoxStream<'static, v1::ConsumeRequest>) -> Streaming<v1::ConsumeResponse> {
    client.messages.consume(requests).await.unwrap().into_inner()
}

/// Returns a stream that yields `requests` and then stays open.
fn kept_open(requests: Vec<v1::ConsumeRequest>) -> BoxStream<'static, v1::ConsumeRequest> {
    futures::stream::iter(requests).chain(futures::stream::pending()).boxed()
}

async fn next(responses: &mut Streaming<v1::ConsumeResponse>) -> Result<Option<v1::ConsumeResponse>, Status> {
    tokio::time::timeout(TIMEOUT, responses.message()).await.expect("the stream should respond or end")
}

/// Returns the next non-heartbeat response, along with the number that identifies its consumer on the stream.
pub async fn response(responses: &mut Streaming<v1::ConsumeResponse>) -> (u32, Response) {
    let first = async {
        loop {
            let v1::ConsumeResponse { consumer, response, .. } =
                next(responses).await.unwrap().expect("the stream is open");
            if !matches!(response, Some(Response::Heartbeat(_))) {
                return (consumer, response.unwrap());
            }
        }
    };
    tokio::time::timeout(TIMEOUT, first).await.expect("a response other than a heartbeat should arrive")
}

/// Reads the stream until it closes. Returns a `(consumer number, failure code)` pair for each terminated consumer,
/// along with the stream's final status.
async fn ends(responses: &mut Streaming<v1::ConsumeResponse>) -> (Vec<(u32, Option<i32>)>, Code) {
    let mut ended = Vec::new();
    loop {
        match next(responses).await {
            Ok(Some(v1::ConsumeResponse { consumer, response: Some(Response::Ended(end)) })) => {
                ended.push((consumer, end.failure.map(|failure| failure.code)));
            }
            Ok(Some(_)) => {}
            Ok(None) => return (ended, Code::Ok),
            Err(status) => return (ended, status.code()),
        }
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn a_stream_ends_with_the_failure_of_its_last_consumer() {
    let (_cluster, mut client) = client_of_a_follower().await;
    client.declare("q", v1::QueueSettings::default()).await;

    let mut responses = open(&mut client, kept_open(vec![attach(1, "jbos", "")])).await;
    let not_found = Code::NotFound as i32;
    assert_eq!(ends(&mut responses).await, (vec![(1, Some(not_found))], Code::NotFound));

    let mut without_credit = attach(1, "q", "");
    if let Some(Request::Attach(attach)) = &mut without_credit.request {
        attach.credit = 0;
    }
    let mut responses = open(&mut client, kept_open(vec![without_credit])).await;
    assert_eq!(ends(&mut responses).await.1, Code::InvalidArgument);

    let (requests, receiver) = mpsc::channel(8);
    let mut responses = open(&mut client, ReceiverStream::new(receiver).boxed()).await;
    requests.send(attach(1, "q", "")).await.unwrap();
    assert!(matches!(response(&mut responses).await, (1, Response::Attached(_))));
    requests.send(attach(2, "jbos", "")).await.unwrap();
    let (number, ended) = response(&mut responses).await;
    assert!(matches!((number, &ended), (2, Response::Ended(end)) if end.failure.is_some()), "{ended:?}");
    client.publish(vec![message("q", "a")]).await.unwrap();
    let delivered = response(&mut responses).await;
    assert!(matches!(delivered, (1, Response::Deliveries(_))), "consumer 1 should keep receiving: {delivered:?}");
    let delete = v1::DeleteQueueRequest { queue: "q".into(), ..Default::default() };
    client.queues.delete_queue(delete).await.unwrap();
    assert_eq!(ends(&mut responses).await, (vec![(1, Some(not_found))], Code::NotFound));
}

#[tokio::test(flavor = "multi_thread")]
async fn a_stream_accepts_new_consumers_after_its_last_one_closes() {
    let (_cluster, mut client) = client_of_a_follower().await;
    client.declare("q", v1::QueueSettings::default()).await;
    let (requests, receiver) = mpsc::channel(8);
    let mut responses = open(&mut client, ReceiverStream::new(receiver).boxed()).await;
    let close = Request::Close(v1::CloseConsumer {});
    for request in [
        attach(1, "q", ""),
        v1::ConsumeRequest { request: Some(close), consumer: 1, started: None },
        attach(2, "q", ""),
    ] {
        requests.send(request).await.unwrap();
    }
    loop {
        match response(&mut responses).await {
            (1, Response::Attached(_)) => {}
            (1, Response::Ended(ended)) => assert_eq!(ended.failure, None),
            (2, Response::Attached(_)) => break,
            other => panic!("{other:?}"),
        }
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn a_half_close_ends_the_consumers_cleanly() {
    let (_cluster, mut client) = client_of_a_follower().await;
    client.declare("q", v1::QueueSettings::default()).await;
    client.publish(vec![message("q", "a"), message("q", "b"), message("q", "c")]).await.unwrap();

    // The request stream yields only one request, so the client half-closes the stream immediately.
    let mut responses = open(&mut client, futures::stream::iter([attach(1, "q", "")]).boxed()).await;
    assert!(matches!(response(&mut responses).await, (1, Response::Attached(_))));
    assert_eq!(ends(&mut responses).await, (vec![(1, None)], Code::Ok));
    let counts = client.describe("q").await.counts.unwrap();
    assert_eq!((counts.ready, counts.leased), (3, 0), "a closed consumer must not keep leases");

    // Half-close the stream while the consumer still holds leases.
    let (requests, receiver) = mpsc::channel(8);
    let mut responses = open(&mut client, ReceiverStream::new(receiver).boxed()).await;
    requests.send(attach(1, "q", "")).await.unwrap();
    let mut held = 0;
    while held < 3 {
        if let (1, Response::Deliveries(deliveries)) = response(&mut responses).await {
            held += deliveries.deliveries.len();
        }
    }
    drop(requests);
    assert_eq!(ends(&mut responses).await, (vec![(1, None)], Code::Ok));
    let counts = client.describe("q").await.counts.unwrap();
    assert_eq!((counts.ready, counts.leased), (3, 0));

    // The server must report a missing queue even if the client has half-closed the stream.
    let mut responses = open(&mut client, futures::stream::iter([attach(1, "jbos", "")]).boxed()).await;
    assert_eq!(ends(&mut responses).await, (vec![(1, Some(Code::NotFound as i32))], Code::NotFound));
}

#[tokio::test(flavor = "multi_thread")]
async fn consumers_keep_their_leases_when_the_stream_is_cancelled() {
    let (_cluster, mut client) = client_of_a_follower().await;
    client.declare("q", v1::QueueSettings::default()).await;
    client.publish(vec![message("q", "a")]).await.unwrap();
    let mut responses = open(&mut client, kept_open(vec![attach(1, "q", "steady")])).await;
    while !matches!(response(&mut responses).await, (1, Response::Deliveries(_))) {}
    drop(responses);
    let mut responses = open(&mut client, kept_open(vec![attach(1, "q", "steady")])).await;
    let (_, first) = response(&mut responses).await;
    assert!(matches!(&first, Response::Attached(attached) if attached.resumed), "{first:?}");
    let counts = client.describe("q").await.counts.unwrap();
    assert_eq!((counts.ready, counts.leased), (0, 1));
}

#[tokio::test(flavor = "multi_thread")]
async fn an_ack_does_not_wait_for_the_client_to_read_other_deliveries() {
    let (_cluster, mut client) = client_of_a_follower().await;
    client.declare("q", v1::QueueSettings::default()).await;
    client.publish(vec![message("q", "small")]).await.unwrap();
    client.publish(vec![message("q", vec![0; 1 << 20]); 9]).await.unwrap();
    let (requests, receiver) = mpsc::channel(8);
    let mut responses = open(&mut client, ReceiverStream::new(receiver).boxed()).await;
    requests.send(attach(1, "q", "")).await.unwrap();
    assert!(matches!(response(&mut responses).await, (1, Response::Attached(_))));
    let (_, Response::Deliveries(first)) = response(&mut responses).await else { panic!("expected a delivery") };
    let small = &first.deliveries[0];
    let leases = vec![v1::Lease { sequence: small.handle.as_ref().unwrap().sequence, token: small.token }];
    let ack = Some(Request::Ack(v1::SettleAck { request_id: 1, leases }));
    requests.send(v1::ConsumeRequest { request: ack, consumer: 1, started: None }).await.unwrap();
    // Poll instead of waiting for `Settled`, which is behind the deliveries.
    let is_acknowledged = async {
        while client.describe("q").await.counts.unwrap().leased > 9 {
            tokio::time::sleep(Duration::from_millis(20)).await;
        }
    };
    tokio::time::timeout(TIMEOUT, is_acknowledged).await.expect("the ack should be applied");
}

#[tokio::test(flavor = "multi_thread")]
async fn every_request_in_a_long_burst_is_answered() {
    let (_cluster, mut client) = client_of_a_follower().await;
    let ack = |request_id| {
        let request = Some(Request::Ack(v1::SettleAck { request_id, ..Default::default() }));
        v1::ConsumeRequest { request, ..Default::default() }
    };
    let request_ids = 1..=3000;

    let mut responses = open(&mut client, kept_open(request_ids.clone().map(ack).collect())).await;
    for request_id in request_ids {
        let (_, answer) = response(&mut responses).await;
        assert!(matches!(&answer, Response::Settled(settled) if settled.request_id == request_id), "{answer:?}");
    }
}
