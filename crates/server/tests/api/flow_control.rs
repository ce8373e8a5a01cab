//! Tests of on-demand delivery, revocation notices, and long polls on queues with limits.

use dwell_proto::v1;
use dwell_proto::v1::consume_request::Request;
use dwell_proto::v1::consume_response::Response;
use tokio::sync::mpsc;
use tokio_stream::wrappers::ReceiverStream;
use tonic::{Code, Streaming};

use crate::api::cluster::{Client, client_with_queue, lease_of, message};
use crate::api::consume::response;

/// A consumer of the queue `q` that supports on-demand mode.
struct Consumer {
    requests: mpsc::Sender<v1::ConsumeRequest>,
    responses: Streaming<v1::ConsumeResponse>,
}

impl Consumer {
    /// Attaches in on-demand mode, and asks for one message without waiting for the response.
    async fn attach(client: &mut Client) -> Consumer {
        let (requests, receiver) = mpsc::channel(8);
        let responses = client.messages.consume(ReceiverStream::new(receiver)).await.unwrap().into_inner();
        let mut consumer = Consumer { requests, responses };
        let attach = v1::Attach { queue: "q".into(), credit: 10, supports_demand: true, ..Default::default() };
        consumer.send(Request::Attach(attach)).await;
        consumer.send(Request::Demand(v1::Demand { count: 1 })).await;
        let first = consumer.next().await;
        assert!(matches!(&first, Response::Attached(attached) if attached.on_demand), "{first:?}");
        consumer
    }

    async fn send(&self, request: Request) {
        self.requests.send(v1::ConsumeRequest { request: Some(request), ..Default::default() }).await.unwrap();
    }

    async fn next(&mut self) -> Response {
        response(&mut self.responses).await.1
    }

    async fn delivery(&mut self) -> v1::Delivery {
        match self.next().await {
            Response::Deliveries(mut batch) if batch.deliveries.len() == 1 => batch.deliveries.remove(0),
            other => panic!("expected one delivery: {other:?}"),
        }
    }
}

fn limited(concurrency_max: u32) -> v1::QueueSettings {
    v1::QueueSettings { concurrency_max, ..Default::default() }
}

fn revoked(delivery: &v1::Delivery, reason: v1::RevokeReason) -> Response {
    Response::Revoked(v1::Revoked { leases: vec![lease_of(delivery)], reason: reason.into() })
}

#[tokio::test(flavor = "multi_thread")]
async fn a_consumer_gets_only_what_it_demands_until_the_limit_is_removed() {
    let (_cluster, mut client) = client_with_queue(limited(2)).await;
    client.publish(vec![message("q", "a"); 3]).await.unwrap();
    let mut consumer = Consumer::attach(&mut client).await;
    consumer.delivery().await;
    let queue = client.describe("q").await;
    assert_eq!((queue.counts.unwrap().leased, queue.deliverable), (1, 1));
    consumer.send(Request::Demand(v1::Demand { count: 1 })).await;
    consumer.delivery().await;

    let fields = vec!["concurrency_max".into()];
    let update = v1::UpdateQueueRequest { queue: "q".into(), fields, ..Default::default() };
    client.queues.update_queue(update).await.unwrap();
    assert_eq!(consumer.next().await, Response::FlowChanged(v1::FlowChanged { on_demand: false }));
    consumer.delivery().await;

    consumer.send(Request::Demand(v1::Demand { count: 0 })).await;
    let Response::Ended(ended) = consumer.next().await else { panic!("invalid demand should end the consumer") };
    assert_eq!(ended.failure.unwrap().code, Code::InvalidArgument as i32);
}

#[tokio::test(flavor = "multi_thread")]
async fn a_revoking_recall_is_reported_to_the_caller_and_the_consumer() {
    let (_cluster, mut client) = client_with_queue(limited(2)).await;
    client.publish(vec![message("q", "a"); 2]).await.unwrap();
    let mut consumer = Consumer::attach(&mut client).await;
    let delivery = consumer.delivery().await;
    let selection = Some(v1::Selection { queue: "q".into(), all: true, revoke: true, ..Default::default() });
    let recall = v1::RecallMatchingRequest { selection };
    let mut reports = client.inventory.recall_matching(recall).await.unwrap().into_inner();
    let mut progress = v1::MutationProgress::default();
    while !progress.done {
        progress = reports.message().await.unwrap().unwrap();
    }
    assert_eq!((progress.mutated, progress.revoked), (2, 1));
    assert_eq!(consumer.next().await, revoked(&delivery, v1::RevokeReason::Recalled));
    assert_eq!(client.describe("q").await.totals.unwrap().revoked, 1);
}

#[tokio::test(flavor = "multi_thread")]
async fn a_work_timeout_is_reported_and_does_not_restore_demand() {
    let (_cluster, mut client) = client_with_queue(v1::QueueSettings { work_timeout_ms: 100, ..limited(0) }).await;
    client.publish(vec![message("q", "a")]).await.unwrap();
    let mut consumer = Consumer::attach(&mut client).await;
    let delivery = consumer.delivery().await;
    assert_eq!(consumer.next().await, revoked(&delivery, v1::RevokeReason::TimedOut));
    assert_eq!(client.describe("q").await.totals.unwrap().delivered, 1);
}

#[tokio::test(flavor = "multi_thread")]
async fn long_polls_are_woken_by_free_slots_and_tokens() {
    let (_cluster, mut client) = client_with_queue(limited(1)).await;
    let rate_limit = Some(v1::RateLimit { count: 1, interval_ms: 100, burst: 0 });
    client.declare("rate", v1::QueueSettings { rate_limit, ..Default::default() }).await;
    client.declare("group-rate", v1::QueueSettings { group_rate_limit: rate_limit, ..Default::default() }).await;
    for (queue, group) in [("q", ""), ("rate", ""), ("group-rate", "g")] {
        client.publish(vec![v1::PublishMessage { group: group.into(), ..message(queue, "a") }; 3]).await.unwrap();
        let polls = std::iter::repeat_n(client.clone(), 3).map(|mut client| async move {
            let deliveries = client.receive(queue, 10).await;
            assert_eq!(deliveries.len(), 1, "{queue}");
            client.ack(queue, &deliveries[0]).await;
        });
        futures::future::join_all(polls).await;
    }
}
