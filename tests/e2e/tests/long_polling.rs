//! Tests for requests that arrive while a `Receive` call is long polling or an `Attach` request is in progress.

use std::time::Duration;

use dwell_client::{Error, QueueSettings};
use dwell_proto::v1::consume_request::Request;
use dwell_proto::v1::consume_response::Response;
use dwell_proto::v1::messages_client::MessagesClient;
use dwell_proto::v1::{Attach, ReceiveRequest, SetCredit};
use dwell_test_support::environment::{TestCluster, leader_status, until};
use dwell_test_support::raw::{RawClient, message};
use futures::future::join_all;

/// Starts a `Receive` call on the empty queue `q`, and waits until the call begins long polling. The server first tries
/// twice to lease a message, so this function waits for two new log entries.
async fn waiting_receive(cluster: &TestCluster, wait: Duration) -> tokio::task::JoinHandle<Result<usize, Error>> {
    let client = cluster.client();
    let receiver = cluster.client();
    let before = leader_status(&client).await.applied_index;
    let receiving = tokio::spawn(async move { Ok(receiver.receive("q", 1, wait).await?.len()) });
    until("the call waits", async || leader_status(&client).await.applied_index >= before + 2).await;
    receiving
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn waiting_receives_fail_when_their_queue_is_deleted() {
    let cluster = TestCluster::start_nodes(1, &[]).await.unwrap();
    let client = cluster.client();
    let wait = Duration::from_secs(30);
    client.declare_queue("q", QueueSettings::default()).await.unwrap();
    let calls = [waiting_receive(&cluster, wait).await, waiting_receive(&cluster, wait).await];
    client.delete_queue("q", false, false).await.unwrap();
    for result in join_all(calls).await {
        assert!(matches!(result, Ok(Err(Error::NotFound(_)))), "{result:?}");
    }
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_waiting_receive_keeps_its_queue_from_becoming_idle() {
    const TTL: Duration = Duration::from_secs(3);
    let with_ttl = || QueueSettings::default().idle_ttl(TTL);
    // Cover two cases: the idle TTL is set before the `Receive` call starts, or while the call is waiting.
    join_all([with_ttl(), QueueSettings::default()].map(async |settings| {
        let cluster = TestCluster::start_nodes(1, &[]).await.unwrap();
        let client = cluster.client();
        client.declare_queue("q", settings).await.unwrap();
        let call = waiting_receive(&cluster, TTL * 3 / 2).await;
        client.update_queue("q", with_ttl()).await.unwrap();
        assert_eq!(call.await.unwrap().unwrap(), 0);
        client.queue_counts("q").await.unwrap();
        until("the queue expires", async || matches!(client.queue_counts("q").await, Err(Error::NotFound(_)))).await;
    }))
    .await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_waiting_receive_does_not_delay_shutdown() {
    // A leader without a successor ends the call in its handler, and a follower ends it in its forwarder.
    for nodes in [1, 3] {
        let cluster = TestCluster::start_nodes(nodes, &[("DWELL_SHUTDOWN_TIMEOUT_MS", "1h")]).await.unwrap();
        let client = cluster.client();
        client.declare_queue("q", QueueSettings::default()).await.unwrap();
        let leader = leader_status(&client).await;
        let node = cluster.nodes().iter().min_by_key(|node| node.id() == leader.node_id).unwrap();
        let mut messages = MessagesClient::connect(format!("http://{}", node.client_address())).await.unwrap();
        let request = ReceiveRequest { queue: "q".into(), messages_max: 1, wait_ms: 60_000, ..Default::default() };
        let call = tokio::spawn(async move { messages.receive(request).await });
        until("the call waits", async || leader_status(&client).await.applied_index >= leader.applied_index + 2).await;
        node.stop().await.unwrap();
        assert_eq!(call.await.unwrap().unwrap_err().code(), tonic::Code::Unavailable);
    }
}

#[tokio::test]
async fn credit_can_be_set_immediately_after_an_attach() {
    let cluster = TestCluster::start_nodes(1, &[]).await.unwrap();
    let mut raw = RawClient::connect(&cluster.client_addresses()[0]).await.unwrap();
    for queue in ["empty", "q"] {
        raw.declare(queue, Default::default()).await.unwrap();
    }
    raw.publish(vec![message("q", "body", None); 5]).await.unwrap();
    let attach = |queue: &str| Attach { queue: queue.into(), credit: 1, ..Default::default() };
    let mut stream = raw.attach(attach("empty")).await.unwrap();
    stream.send_as(2, Request::Attach(attach("q"))).await.unwrap();
    for credit in [2, 3] {
        stream.send_as(2, Request::Credit(SetCredit { credit, ..Default::default() })).await.unwrap();
    }
    assert!(matches!(stream.next().await.unwrap(), Response::Attached(_)));
    stream.take(3).await.unwrap();
    assert_eq!(raw.counts("q").await.unwrap().leased, 3);
}
