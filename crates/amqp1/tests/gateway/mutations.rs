//! Recalls and reschedules.

use dwell_amqp1::codec::descriptor::*;
use dwell_amqp1::codec::value::Value;
use dwell_client::QueueSettings;

use crate::fixture::{Fixture, QUEUE};
use crate::raw_client::{Message, encode};

const RECALL: &str = "/exchanges/amq.dwell.recall/orders";
const RESCHEDULE: &str = "/exchanges/amq.dwell.reschedule/orders";

fn reminder(id: &str) -> Message<'_> {
    let properties = &[("x-delay", "3600000"), ("shop", "north")];
    Message { id: Some(id), to: Some(QUEUE), properties, ..Message::default() }
}

fn request<'a>(to: &'a str, properties: &'a [(&'a str, &'a str)]) -> Message<'a> {
    Message { to: Some(to), properties, ..Message::default() }
}

#[tokio::test]
async fn a_request_without_a_reply_is_accepted_only_if_it_had_its_effect() {
    let fixture = Fixture::start(QueueSettings::default()).await;
    let (mut client, _) = fixture.consumer(1).await;
    let link = client.sender("").await;
    for id in ["a", "b", "c"] {
        client.publish(link, &reminder(id).encode()).await.unwrap();
    }

    client
        .publish(link, &request(RESCHEDULE, &[("x_dwell_message_id", "a"), ("x_dwell_delay", "0")]).encode())
        .await
        .unwrap();
    client.receive().await;
    for (properties, expected) in [
        (&[("x-dwell-message-id", "a")][..], Some("leased")),
        (&[("x-dwell-message-id", "z")], Some("unknown")),
        (&[("x-dwell-message-id", "b")], None),
        (&[("x-dwell-message-id", "b")], None),
        (&[("x-dwell-match-shop", "south")], Some("unknown")),
        (&[("x-dwell-match-shop", "north")], Some("leased")),
        (&[], Some("error")),
    ] {
        let outcome = client.publish(link, &request(RECALL, properties).encode()).await;
        let word = outcome.as_ref().err().and_then(|(_, description)| description.split(':').next());
        assert_eq!(word, expected, "{properties:?}");
    }
    fixture.until_counts((0, 0, 1)).await;
}

#[tokio::test]
async fn a_reply_goes_to_a_dynamic_source_or_to_a_queue() {
    let fixture = Fixture::start(QueueSettings::default()).await;
    fixture.client.declare_queue("replies", QueueSettings::default()).await.unwrap();
    let mut client = fixture.connect().await;
    let link = client.sender("").await;
    client.publish(link, &reminder("a").encode()).await.unwrap();

    let dynamic = encode(|it| _ = it.descriptor(SOURCE).list(|it| _ = it.encoded(4, &[0x40; 4]).boolean(true)));
    let (direct, answer) = client.attach(true, true, &dynamic).await.unwrap();
    let Value::Described(source) = answer.field(5) else { panic!("{answer:?}") };
    let queued = client.receiver("replies").await;

    let address = source.fields().unwrap().text().unwrap();
    for (receiver, reply_to, outcome) in [(direct, address, "done"), (queued, Some("/queues/replies"), "recalled")] {
        client.grant(receiver, 1).await;
        let recall = Message { id: Some("request-1"), reply_to, ..request(RECALL, &[("x-dwell-message-id", "a")]) };
        client.publish(link, &recall.encode()).await.unwrap();

        let reply = client.receive().await;
        assert_eq!(reply.body(), outcome.as_bytes());
        assert_eq!(reply.field(PROPERTIES, 5), Value::String("request-1"));
    }
}

#[tokio::test]
async fn a_recall_affects_the_publishes_before_it_and_none_after_it() {
    let fixture = Fixture::start(QueueSettings::default()).await;
    let mut client = fixture.connect().await;
    let link = client.sender("").await;
    let by_id = request(RECALL, &[("x-dwell-message-id", "a")]);
    let by_header = request(RECALL, &[("x-dwell-match-shop", "north")]);

    for recall in [by_id, by_header] {
        for _ in 0..20 {
            client.transfer(link, false, &reminder("a").encode()).await;
            client.transfer(link, false, &recall.encode()).await;
        }
        client.publish(link, &reminder("a").encode()).await.unwrap();
        assert_eq!(fixture.counts().await.scheduled, 1);
    }
}
