//! Bounds on memory and time.

use std::time::Duration;

use dwell_amqp1::codec::descriptor::*;
use dwell_client::{NamespaceSettings, PublishMessage, QueueSettings, Transaction};
use dwell_test_support::environment::{READY_TIMEOUT, until};
use futures::future::join_all;
use tokio::time::timeout;

use crate::fixture::{BODY_BYTES_MAX, Fixture, QUEUE};
use crate::raw_client::{Message, RawClient};

#[tokio::test]
async fn clients_that_stop_reading_hold_up_no_other() {
    let fixture = Fixture::start(QueueSettings::default()).await;
    let mut stalled = Vec::new();
    for bytes in [20_000, 100_000, BODY_BYTES_MAX] {
        let queue = format!("stalled-{bytes}");
        fixture.client.declare_queue(&queue, QueueSettings::default()).await.unwrap();
        let mut client = fixture.connect().await;
        let link = client.receiver(&queue).await;
        client.grant(link, 1_000_000).await;
        stalled.push(client);

        let messages = vec![PublishMessage::new(&queue, vec![0; bytes]); (8 << 20) / bytes];
        fixture.client.publish(messages).await.unwrap();
    }
    until("a delivery has waited for memory", async || fixture.memory.throttled() > 0).await;

    let (mut client, _) = fixture.consumer(10).await;
    let link = client.sender(QUEUE).await;
    for bytes in [10, 100_000, BODY_BYTES_MAX] {
        let body: Vec<u8> = (0..bytes).map(|index| (index % 251) as u8).collect();
        let message = Message { body: &body, ..Message::default() }.encode();
        client.publish(link, &message).await.unwrap();
        assert!(client.receive().await.message.ends_with(&message));
    }

    drop(stalled);
    until("all memory is free", async || fixture.memory.used_bytes() == 0).await;
}

#[tokio::test]
async fn publishers_that_together_exceed_the_pool_take_turns() {
    let fixture = Fixture::start(QueueSettings::default()).await;
    let publish = async |bytes| {
        let message = Message { body: &vec![1; bytes], ..Message::default() }.encode();
        let mut client = fixture.connect().await;
        let link = client.sender(QUEUE).await;
        for _ in 0..30 {
            client.transfer(link, false, &message).await;
        }
        client.publish(link, &message).await.unwrap();
    };

    let publishers = [30_000, 30_000, 60_000, 60_000, 200_000, 200_000].map(publish);
    timeout(READY_TIMEOUT, join_all(publishers)).await.unwrap();
    fixture.until_counts((6 * 31, 0, 0)).await;
}

#[tokio::test]
async fn publishes_that_wait_at_a_quota_do_not_hold_up_the_settlement_that_clears_it() {
    let fixture = Fixture::start(QueueSettings::default()).await;
    fixture.client.create_namespace("shop", NamespaceSettings::default().messages_max(1)).await.unwrap();
    let shop = fixture.client.with_namespace("shop");
    shop.declare_queue(QUEUE, QueueSettings::default()).await.unwrap();
    let publish_one = || shop.transact(Transaction::new().publish(PublishMessage::new(QUEUE, "")));
    until("the quota applies", async || publish_one().await.is_err()).await;

    let mut client = RawClient::open(fixture.socket(), None, "vhost:shop").await.unwrap();
    let receiver = client.receiver(QUEUE).await;
    let sender = client.sender(QUEUE).await;
    client.grant(receiver, 1).await;
    let received = client.receive().await;

    let message = Message { body: &[1; 100_000], ..Message::default() }.encode();
    let sending = async {
        for _ in 0..50 {
            client.transfer(sender, false, &message).await;
        }
        client.settle(received.id, ACCEPTED, |_| {}).await;
    };
    timeout(READY_TIMEOUT, sending).await.unwrap();
    assert_eq!(client.expect(DISPOSITION).await.outcome(4).unwrap_err().0, "amqp:resource-limit-exceeded");
    until("it is settled", async || shop.describe_queue(QUEUE).await.unwrap().counts.unwrap().leased == 0).await;
}

#[tokio::test]
async fn credit_changes_behind_thousands_of_settlements() {
    const COUNT: u32 = 10_000;
    let fixture = Fixture::start(QueueSettings::default()).await;
    fixture.fill(COUNT as usize).await;
    let (mut client, link) = fixture.consumer(COUNT).await;
    for _ in 0..COUNT {
        client.receive().await;
    }

    let settling = async {
        for id in 0..COUNT {
            client.settle(id, REJECTED, |_| {}).await;
            client.grant(link, id % 2).await;
        }
    };
    timeout(READY_TIMEOUT, settling).await.unwrap();
    fixture.until_counts((0, 0, 0)).await;
}

#[tokio::test]
async fn the_replies_that_wait_for_credit_are_limited_per_connection() {
    let fixture = Fixture::start(QueueSettings::default()).await;
    let mut client = fixture.connect().await;
    let link = client.sender("/management").await;
    client.receiver("/management").await;
    let request = |id| Message { id: Some(id), to: Some("/queues/orders"), subject: Some("GET"), ..Message::default() };

    let long_id = "x".repeat(1000);
    let (_, description) = client.publish(link, &request(&long_id).encode()).await.unwrap_err();
    assert!(description.contains("255 bytes"), "{description}");

    // A reply goes to the latest of the links with its name.
    for _ in 0..4 {
        client.receiver("/management").await;
        for _ in 0..300 {
            client.publish(link, &request(&long_id[..255]).encode()).await.unwrap();
        }
    }
    assert_eq!(client.expect(DETACH).await.outcome(2).unwrap_err().0, "amqp:resource-limit-exceeded");
}

#[tokio::test]
async fn interleaved_messages_that_exceed_the_pool_are_stored_up_to_a_limit() {
    let fixture = Fixture::start(QueueSettings::default()).await;
    let message = Message { body: &vec![1; 1_500_000], ..Message::default() }.encode();
    let mut client = fixture.connect().await;
    let links = [client.sender(QUEUE).await, client.sender(QUEUE).await];

    let mut payloads = message.chunks(16_000);
    while let Some(payload) = payloads.next() {
        for link in links {
            client.transfer_frame((link, link), false, payloads.len() > 0, payload).await;
        }
    }
    fixture.until_counts((2, 0, 0)).await;

    for id in 2..7 {
        let link = client.sender(QUEUE).await;
        for payload in message.chunks(16_000) {
            client.transfer_frame((link, id), false, true, payload).await;
        }
    }
    assert_eq!(client.expect(CLOSE).await.outcome(0).unwrap_err().0, "amqp:resource-limit-exceeded");
}

#[tokio::test]
async fn an_unfinished_message_detaches_its_link_and_silence_ends_the_connection() {
    let fixture = Fixture::start(QueueSettings::default()).await;
    let mut client = fixture.connect().await;
    let link = client.sender(QUEUE).await;
    client.transfer_frame((link, 0), false, true, b"\0").await;

    tokio::time::pause();
    assert_eq!(client.expect(DETACH).await.outcome(2).unwrap_err().0, "amqp:resource-limit-exceeded");
    let (condition, description) = client.expect(CLOSE).await.outcome(0).unwrap_err();
    assert!(condition == "amqp:resource-limit-exceeded" && description.contains("60s"), "{description}");
}

#[tokio::test]
async fn a_delivery_that_is_not_settled_in_time_is_taken_back() {
    let fixture = Fixture::start(QueueSettings::default().work_timeout(Duration::from_millis(200))).await;
    fixture.fill(1).await;
    let (mut client, link) = fixture.consumer(1).await;
    client.receive().await;
    fixture.until_counts((1, 0, 0)).await;

    // The cluster no longer counts that lease, which must not turn into credit.
    fixture.fill(2).await;
    assert_eq!(client.drain(link, 1).await.len(), 1);
}

#[tokio::test]
async fn a_frame_that_breaks_the_protocol_closes_the_connection_with_the_reason() {
    let fixture = Fixture::start(QueueSettings::default()).await;
    for (descriptor, condition) in
        [(DETACH, "amqp:session:unattached-handle"), (OPEN, "amqp:decode-error"), (DATA, "amqp:decode-error")]
    {
        let mut client = fixture.connect().await;
        client.send(descriptor, |fields| _ = fields.uint(9)).await;
        assert_eq!(client.expect(CLOSE).await.outcome(0).unwrap_err().0, condition);
    }
}
