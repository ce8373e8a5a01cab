//! How a stream of consumers ends.

use std::time::Duration;

use dwell_proto::v1;
use dwell_proto::v1::consume_request::Request;
use dwell_proto::v1::consume_response::Response;
use futures::StreamExt;
use futures::stream::BoxStream;
use tokio::sync::mpsc;
use tokio_stream::wrappers::ReceiverStream;
use tonic::{Code, Status, Streaming};

use crate::cluster::{Client, client_of_a_follower, message};

/// Nothing here takes longer, unless it hangs.
const PATIENCE: Duration = Duration::from_secs(30);

fn attach(consumer: u32, queue: &str, consumer_id: &str) -> v1::ConsumeRequest {
    let attach = v1::Attach { queue: queue.into(), consumer_id: consumer_id.into(), credit: 10, ..Default::default() };
    v1::ConsumeRequest { request: Some(Request::Attach(attach)), consumer, begun: None }
}

async fn open(client: &mut Client, requests: BoxStream<'static, v1::ConsumeRequest>) -> Streaming<v1::ConsumeResponse> {
    client.messages.consume(requests).await.unwrap().into_inner()
}

/// Requests that do not end.
fn without_end(requests: Vec<v1::ConsumeRequest>) -> BoxStream<'static, v1::ConsumeRequest> {
    futures::stream::iter(requests).chain(futures::stream::pending()).boxed()
}

async fn next(responses: &mut Streaming<v1::ConsumeResponse>) -> Result<Option<v1::ConsumeResponse>, Status> {
    tokio::time::timeout(PATIENCE, responses.message()).await.expect("a response, or the end of the stream")
}

/// The next one that is no heartbeat.
pub async fn response(responses: &mut Streaming<v1::ConsumeResponse>) -> (u32, Response) {
    let said = async {
        loop {
            let v1::ConsumeResponse { consumer, response, .. } = next(responses).await.unwrap().expect("a response");
            if !matches!(response, Some(Response::Heartbeat(_))) {
                return (consumer, response.unwrap());
            }
        }
    };
    tokio::time::timeout(PATIENCE, said).await.expect("more than heartbeats")
}

/// What consumers ended with, and the stream in the end.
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

    let mut responses = open(&mut client, without_end(vec![attach(1, "jbos", "")])).await;
    let not_found = Code::NotFound as i32;
    assert_eq!(ends(&mut responses).await, (vec![(1, Some(not_found))], Code::NotFound));

    let mut without_credit = attach(1, "q", "");
    if let Some(Request::Attach(attach)) = &mut without_credit.request {
        attach.credit = 0;
    }
    let mut responses = open(&mut client, without_end(vec![without_credit])).await;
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
    assert!(matches!(delivered, (1, Response::Deliveries(_))), "the other goes on: {delivered:?}");
    let delete = v1::DeleteQueueRequest { queue: "q".into(), ..Default::default() };
    client.queues.delete_queue(delete).await.unwrap();
    assert_eq!(ends(&mut responses).await, (vec![(1, Some(not_found))], Code::NotFound));
}

#[tokio::test(flavor = "multi_thread")]
async fn a_stream_whose_consumers_were_closed_stays_for_others() {
    let (_cluster, mut client) = client_of_a_follower().await;
    client.declare("q", v1::QueueSettings::default()).await;
    let (requests, receiver) = mpsc::channel(8);
    let mut responses = open(&mut client, ReceiverStream::new(receiver).boxed()).await;
    let close = Request::Close(v1::CloseConsumer {});
    for request in
        [attach(1, "q", ""), v1::ConsumeRequest { request: Some(close), consumer: 1, begun: None }, attach(2, "q", "")]
    {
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
async fn a_half_close_ends_the_consumers_in_order() {
    let (_cluster, mut client) = client_of_a_follower().await;
    client.declare("q", v1::QueueSettings::default()).await;
    client.publish(vec![message("q", "a"), message("q", "b"), message("q", "c")]).await.unwrap();

    // As whoever gives an iterator of one request away.
    let mut responses = open(&mut client, futures::stream::iter([attach(1, "q", "")]).boxed()).await;
    assert!(matches!(response(&mut responses).await, (1, Response::Attached(_))));
    assert_eq!(ends(&mut responses).await, (vec![(1, None)], Code::Ok));
    let counts = client.describe("q").await.counts.unwrap();
    assert_eq!((counts.ready, counts.leased), (3, 0), "nothing is leased to nobody");

    // With messages in its hands.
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

    // It is told, all the same, that there is no such queue.
    let mut responses = open(&mut client, futures::stream::iter([attach(1, "jbos", "")]).boxed()).await;
    assert_eq!(ends(&mut responses).await, (vec![(1, Some(Code::NotFound as i32))], Code::NotFound));
}

#[tokio::test(flavor = "multi_thread")]
async fn a_cancelled_stream_leaves_the_leases_with_its_consumers() {
    let (_cluster, mut client) = client_of_a_follower().await;
    client.declare("q", v1::QueueSettings::default()).await;
    client.publish(vec![message("q", "a")]).await.unwrap();
    let mut responses = open(&mut client, without_end(vec![attach(1, "q", "steady")])).await;
    while !matches!(response(&mut responses).await, (1, Response::Deliveries(_))) {}
    drop(responses);
    let mut responses = open(&mut client, without_end(vec![attach(1, "q", "steady")])).await;
    let (_, first) = response(&mut responses).await;
    assert!(matches!(&first, Response::Attached(attached) if attached.resumed), "{first:?}");
    let counts = client.describe("q").await.counts.unwrap();
    assert_eq!((counts.ready, counts.leased), (0, 1));
}
