//! RabbitMQ's management requests.

use bytes::Bytes;
use dwell_amqp1::codec::descriptor::*;
use dwell_amqp1::codec::encoder::Encoder;
use dwell_amqp1::codec::value::Value;
use dwell_client::{PublishMessage, QueueSettings};

use crate::fixture::{Fixture, QUEUE};
use crate::raw_client::{Message, RawClient, Received, encode, terminus};

struct Management {
    client: RawClient,
    sender: u32,
}

impl Management {
    async fn open(fixture: &Fixture) -> Management {
        let mut client = fixture.connect().await;
        let sender = client.sender("/management").await;
        let (receiver, _) = client.attach(true, true, &terminus(SOURCE, "/management")).await.unwrap();
        client.grant(receiver, 100).await;
        Management { client, sender }
    }

    /// Sends a request with a map, and returns the status and the reply.
    async fn request(&mut self, method: &str, path: &str, entries: impl FnOnce(&mut Encoder<'_>)) -> (u16, Received) {
        let head = Message { id: Some("1"), to: Some(path), subject: Some(method), ..Message::default() }.head();
        let request: Bytes = encode(|it| _ = it.encoded(2, &head).descriptor(AMQP_VALUE).map(entries));
        self.client.transfer(self.sender, true, &request).await;

        let reply = self.client.receive().await;
        (reply.field(PROPERTIES, 3).as_text().unwrap().parse().unwrap(), reply)
    }
}

#[tokio::test]
async fn a_queue_is_declared_once_and_each_mistake_has_its_status() {
    let fixture = Fixture::start(QueueSettings::default()).await;
    let mut management = Management::open(&fixture).await;
    for (method, path, kind, expected) in [
        ("GET", "/queues/a%2Fb", "", 404),
        ("PUT", "/queues/a%2Fb", "stream", 400),
        ("PUT", "/queues/a%2Fb", "quorum", 201),
        ("PUT", "/queues/a%2Fb", "quorum", 200),
        ("PUT", "/queues/a%2Fb", "classic", 409),
        ("DELETE", "/queues/a%2Fb", "", 200),
        ("POST", "/queues/a%2Fb", "", 400),
    ] {
        let arguments =
            |map: &mut Encoder<'_>| _ = map.string("arguments").map(|it| _ = it.string("x-queue-type").string(kind));
        assert_eq!(management.request(method, path, arguments).await.0, expected, "{method} {kind}");
    }

    fixture.fill(2).await;
    let (_, purged) = management.request("DELETE", "/queues/orders/messages", |_| {}).await;
    assert_eq!(purged.section(AMQP_VALUE).map().unwrap().get("message_count"), Ok(Value::Unsigned(2)));
}

#[tokio::test]
async fn a_binding_with_arguments_is_removed_at_the_location_that_is_listed() {
    let fixture = Fixture::start(QueueSettings::default()).await;
    let mut management = Management::open(&fixture).await;
    assert_eq!(management.request("PUT", "/exchanges/x", |map| _ = map.string("type").string("headers")).await.0, 204);
    let binding = |map: &mut Encoder<'_>| {
        map.string("source").string("x").string("destination_queue").string(QUEUE).string("binding_key").string("a b");
        map.string("arguments").map(|it| _ = it.string("x-match").string("any").string("shop").int(4));
    };
    assert_eq!(management.request("POST", "/bindings", binding).await.0, 204);

    management.request("DELETE", "/bindings/src=x;dstq=orders;key=a%20b;args=", |_| {}).await;
    let (_, listed) = management.request("GET", "/bindings?src=x&dstq=orders&key=a+b", |_| {}).await;
    let Value::List(mut bindings) = listed.section(AMQP_VALUE) else { panic!("{listed:?}") };
    let binding = bindings.field().unwrap().map().unwrap();
    assert_eq!(binding.get("arguments").unwrap().map().unwrap().get("x-match"), Ok(Value::String("any")));

    let location = binding.get("location").unwrap().as_text().unwrap();
    assert_eq!(management.request("DELETE", location, |_| {}).await.0, 204);
    assert_eq!(fixture.client.list_bindings("x").await.unwrap(), []);
}

#[tokio::test]
async fn a_consumer_timeout_detaches_the_link_and_uses_an_attempt() {
    let fixture = Fixture::start(QueueSettings::default()).await;
    let arguments =
        |map: &mut Encoder<'_>| _ = map.string("arguments").map(|it| _ = it.string("x-consumer-timeout").uint(100));
    assert_eq!(Management::open(&fixture).await.request("PUT", "/queues/slow", arguments).await.0, 201);
    fixture.client.publish_one(PublishMessage::new("slow", "")).await.unwrap();

    let mut client = fixture.connect().await;
    for failures in [0, 1] {
        let link = client.receiver("slow").await;
        client.grant(link, 1).await;
        assert_eq!(client.receive().await.delivery_count(), Value::Unsigned(failures));
        assert_eq!(client.expect(DETACH).await.outcome(2).unwrap_err().0, "amqp:precondition-failed");
    }
}
