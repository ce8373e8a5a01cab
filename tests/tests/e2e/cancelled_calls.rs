//! A client that cancels calls as it goes keeps its connection, and the streams on it.

use dwell_proto::v1::{Attach, GetQueueCountsRequest, QueueSettings};
use dwell_tests::environment::{READY_TIMEOUT, STEADY, TestCluster};
use dwell_tests::raw::{RawClient, message};
use futures::stream::{FuturesUnordered, StreamExt as _};

const QUEUE: &str = "work";
/// As many as a program has under way whose deadline has passed for all of them.
const AT_ONCE: usize = 300;
const ROUNDS: usize = 50;

/// Begins calls, lets a few of them be answered, and cancels the others.
async fn cancel_many(client: &RawClient) {
    let calls: FuturesUnordered<_> = (0..AT_ONCE)
        .map(|_| {
            let mut messages = client.messages.clone();
            let request = GetQueueCountsRequest { queue: QUEUE.into(), ..Default::default() };
            async move { messages.get_queue_counts(request).await }
        })
        .collect();
    for answer in calls.take(3).collect::<Vec<_>>().await {
        answer.expect("a call that is not cancelled is answered");
    }
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn calls_that_are_cancelled_end_nothing_else_on_their_connection() {
    let cluster = TestCluster::start(&STEADY).await.unwrap();
    let leader = cluster.leader(READY_TIMEOUT).await.unwrap();
    // On the follower too: it passes calls on over one connection for all of its clients.
    for node in [leader, leader % 3 + 1] {
        let mut client = RawClient::connect(&cluster.node(node).unwrap().client_address()).await.unwrap();
        client.declare(QUEUE, QueueSettings::default()).await.unwrap();
        let attach = Attach { queue: QUEUE.into(), credit: 1, ..Default::default() };
        let mut consumer = client.attach(attach).await.unwrap();
        for _ in 0..ROUNDS {
            cancel_many(&client).await;
        }
        client.publish(vec![message(QUEUE, "after", None)]).await.unwrap();
        let delivered = consumer.take(1).await.expect("the stream goes on");
        let lease = dwell_tests::raw::lease_of(&delivered[0]);
        assert_eq!(consumer.ack(vec![lease]).await.unwrap().lost, []);
        consumer.close().await.unwrap();
    }
}
