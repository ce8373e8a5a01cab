//! Tests that a client's connection and streams stay open when the client cancels many requests.

use dwell_proto::v1::{Attach, GetQueueCountsRequest, QueueSettings};
use dwell_test_support::environment::{READY_TIMEOUT, STEADY, TestCluster};
use dwell_test_support::logs::assert_clean_logs;
use dwell_test_support::raw::{RawClient, message};
use futures::stream::{FuturesUnordered, StreamExt as _};

const QUEUE: &str = "work";
/// The number of concurrent requests per round. This models an application whose in-flight requests all time out
/// together.
const CONCURRENT_CALLS: usize = 300;
/// Enough rounds to cancel four times as many calls as the 1,024 resets that h2 allows by default.
const ROUNDS: usize = 15;

/// Sends many requests, waits for a few responses and cancels the remaining requests.
async fn cancel_many(client: &RawClient) {
    let calls: FuturesUnordered<_> = (0..CONCURRENT_CALLS)
        .map(|_| {
            let mut messages = client.messages.clone();
            let request = GetQueueCountsRequest { queue: QUEUE.into() };
            async move { messages.get_queue_counts(request).await }
        })
        .collect();
    for answer in calls.take(3).collect::<Vec<_>>().await {
        answer.expect("a call that is not cancelled should succeed");
    }
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn cancelled_calls_do_not_affect_other_calls_on_the_connection() {
    let cluster = TestCluster::start(&STEADY).await.unwrap();
    let leader = cluster.leader(READY_TIMEOUT).await.unwrap();
    // Test a follower too, because it forwards all client requests to the leader over a single connection.
    for node in [leader, leader % 3 + 1] {
        let mut client = RawClient::connect(&cluster.node(node).unwrap().client_address()).await.unwrap();
        client.declare(QUEUE, QueueSettings::default()).await.unwrap();
        let attach = Attach { queue: QUEUE.into(), credit: 1, ..Default::default() };
        let mut consumer = client.attach(attach).await.unwrap();
        for _ in 0..ROUNDS {
            cancel_many(&client).await;
        }
        client.publish(vec![message(QUEUE, "after", None)]).await.unwrap();
        let delivered = consumer.take(1).await.expect("the stream should stay open");
        let lease = dwell_test_support::raw::to_lease(&delivered[0]);
        assert_eq!(consumer.ack(vec![lease]).await.unwrap().lost, []);
        consumer.close().await.unwrap();
    }

    assert_clean_logs(&cluster);
}
