//! Bounds on memory and time.

use std::time::Duration;

use dwell_amqp1::codec::descriptor::*;
use dwell_client::{PublishMessage, QueueSettings};
use dwell_test_support::environment::until;

use crate::fixture::{BODY_BYTES_MAX, Fixture, QUEUE};
use crate::raw_client::Message;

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
