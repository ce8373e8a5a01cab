//! Tests that when a follower freezes, messages held by a consumer connected through that follower are reassigned.

use dwell_proto::v1::consume_request::Request;
use dwell_proto::v1::consume_response::Response;
use dwell_proto::v1::{Attach, Delivery, PublishMessage, QueueSettings, SettleAck};
use dwell_test_support::environment::{READY_TIMEOUT, TestCluster};
use dwell_test_support::raw::{RawClient, RawConsumer, message, to_lease};

const QUEUE: &str = "work";

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_resumed_follower_sends_no_reassigned_deliveries() {
    let cluster = TestCluster::start(&[]).await.unwrap();
    let leader = cluster.leader(READY_TIMEOUT).await.unwrap();
    let follower = cluster.node(leader % 3 + 1).unwrap();
    let mut at_leader = RawClient::connect(&cluster.node(leader).unwrap().client_address()).await.unwrap();
    at_leader.declare(QUEUE, QueueSettings::default()).await.unwrap();
    let attach = Attach { queue: QUEUE.into(), credit: 1, session_timeout_ms: 100, ..Default::default() };
    let mut at_follower = RawClient::connect(&follower.client_address()).await.unwrap();
    let mut first = at_follower.attach(attach.clone()).await.unwrap();

    follower.pause().unwrap();
    // The leader leases the first message to the only consumer and sends the delivery to the paused follower.
    let grouped = |body: &'static str| PublishMessage { group: "g".into(), ..message(QUEUE, body, None) };
    at_leader.publish(vec![grouped("1"), grouped("2")]).await.unwrap();
    assert_eq!(at_leader.counts(QUEUE).await.unwrap().leased, 1);
    let mut second = at_leader.attach(attach).await.unwrap();
    for expected in ["1", "2"] {
        let delivery = next_delivery(&mut second).await;
        assert_eq!(delivery.message.as_ref().unwrap().body, expected);
        if expected == "1" {
            let acknowledged = SettleAck { request_id: 1, leases: vec![to_lease(&delivery)] };
            // Do not wait for the response, because the next delivery may arrive first.
            second.send(Request::Ack(acknowledged)).await.unwrap();
        }
    }
    follower.resume().unwrap();
    let ended = loop {
        match first.next().await {
            Ok(Response::Deliveries(late)) => panic!("stale delivery after the group was reassigned: {late:?}"),
            Ok(_) => {}
            Err(status) => break status,
        }
    };
    println!("the stream ended: {ended}");
}

async fn next_delivery(consumer: &mut RawConsumer) -> Delivery {
    consumer.deliveries_within(READY_TIMEOUT).await.unwrap().remove(0)
}
