//! Outcomes of published messages, and the features that are refused.

use dwell_amqp1::codec::descriptor::*;
use dwell_client::{ExchangeSettings, QueueSettings};
use dwell_test_support::environment::{READY_TIMEOUT, TestCluster};
use dwell_transport::{Tcp, Transport as _};
use lapin::options::{BasicGetOptions, BasicPublishOptions};
use lapin::{BasicProperties, Connection, ConnectionProperties};

use crate::fixture::{BODY_BYTES_MAX, Fixture, QUEUE};
use crate::raw_client::{Message, RawClient, encode, terminus};

#[tokio::test]
async fn a_link_without_a_target_rejects_a_bad_message_and_stays_open() {
    let fixture = Fixture::start(QueueSettings::default()).await;
    fixture.client.declare_exchange("empty", ExchangeSettings::fanout()).await.unwrap();
    let mut client = fixture.connect().await;
    let link = client.sender("").await;

    let large = vec![0; BODY_BYTES_MAX + 1];
    let huge = vec![0; 2 * BODY_BYTES_MAX];
    let to = |to| Message { to: Some(to), ..Message::default() };
    for (message, condition) in [
        (Message::default(), "amqp:invalid-field"),
        (to("/exchanges/empty"), "released"),
        (to("/exchanges/missing"), "amqp:not-found"),
        (to("/queues/missing"), "released"),
        (Message { properties: &[("x-delay", "soon")], ..to(QUEUE) }, "amqp:precondition-failed"),
        (Message { properties: &[("x-dwell-calendar", "missing")], ..to(QUEUE) }, "amqp:not-found"),
        (Message { body: &large, ..to(QUEUE) }, "amqp:link:message-size-exceeded"),
        (Message { body: &huge, ..to(QUEUE) }, "amqp:link:message-size-exceeded"),
    ] {
        assert_eq!(client.publish(link, &message.encode()).await.unwrap_err().0, condition);
    }

    client.publish(link, &Message { properties: &[("x-delay", "3600000")], ..to(QUEUE) }.encode()).await.unwrap();
    assert_eq!((fixture.counts().await.ready, fixture.counts().await.scheduled), (0, 1));
}

#[tokio::test]
async fn a_settled_message_is_stored_before_the_close_or_its_loss_is_reported() {
    let fixture = Fixture::start(QueueSettings::default()).await;
    let mut client = fixture.connect().await;
    let link = client.sender(QUEUE).await;
    for _ in 0..100 {
        client.transfer(link, true, &Message::default().encode()).await;
    }
    client.close().await.unwrap();
    assert_eq!(fixture.counts().await.ready, 100);

    let refused = Message { properties: &[("x-dwell-calendar", "missing")], ..Message::default() }.encode();
    let mut client = fixture.connect().await;
    let link = client.sender(QUEUE).await;
    client.transfer(link, true, &refused).await;
    assert_eq!(client.expect(DETACH).await.outcome(2).unwrap_err().0, "amqp:not-found");

    let link = client.sender(QUEUE).await;
    client.transfer(link, true, &refused).await;
    assert_eq!(client.close().await.unwrap_err().0, "amqp:not-found");
}

#[tokio::test]
async fn what_is_not_supported_is_refused_by_name() {
    let fixture = Fixture::start(QueueSettings::default()).await;
    let mut client = fixture.connect().await;
    let source = |mode: Option<&str>, filter: Option<&str>, capability: Option<&str>| {
        encode(|it| {
            it.descriptor(SOURCE).list(|fields| {
                fields.string(QUEUE).encoded(5, &[0x40; 5]).optional(mode, |it, mode| it.symbol(mode));
                fields.map(|map| filter.into_iter().for_each(|name| _ = map.symbol(name).string("")));
                fields.null().null().optional(capability, |it, capability| it.symbols(&[capability]));
            });
        })
    };

    for (is_receiver, node, name) in [
        (false, encode(|it| _ = it.descriptor(COORDINATOR).list(|_| {})), "transactions"),
        (true, source(None, Some("jms-selector"), None), "selectors"),
        (true, source(None, Some("rabbitmq:stream-offset-spec"), None), "streams"),
        (true, source(Some("copy"), None, None), "browsers"),
        (true, source(None, None, Some("topic")), "topics"),
        (false, terminus(TARGET, "$cbs"), "Service Bus"),
    ] {
        let (condition, description) = client.attach(is_receiver, false, &node).await.unwrap_err();
        assert!(condition == "amqp:not-implemented" && description.contains(name), "{name}: {description}");
    }

    for (is_receiver, node) in [(true, terminus(SOURCE, "missing")), (false, terminus(TARGET, "missing"))] {
        assert_eq!(client.attach(is_receiver, false, &node).await.unwrap_err().0, "amqp:not-found");
    }
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
#[ignore = "needs the `amqp1` feature: `make test-cluster`"]
async fn one_port_serves_both_versions_through_a_failover() {
    let cluster = TestCluster::start(&[]).await.unwrap();
    cluster.client().declare_queue(QUEUE, QueueSettings::default()).await.unwrap();
    let leader = cluster.leader(READY_TIMEOUT).await.unwrap();
    let node = |leads| cluster.nodes().iter().find(|node| (node.id() == leader) == leads).unwrap();
    let address = node(false).amqp_address();

    let mut client = RawClient::open(Tcp::default().connect(address.clone()).await.unwrap(), None, "").await.unwrap();
    let sender = client.sender(QUEUE).await;
    let receiver = client.receiver(QUEUE).await;
    let uri = format!("amqp://{address}/%2f");
    let connection = Connection::connect(&uri, ConnectionProperties::default()).await.unwrap();
    let channel = connection.create_channel().await.unwrap();

    let properties = BasicProperties::default();
    channel.basic_publish("".into(), QUEUE.into(), BasicPublishOptions::default(), b"old", properties).await.unwrap();
    client.grant(receiver, 1).await;
    let received = client.receive().await;
    assert_eq!(received.body(), b"old");

    node(true).kill().await.unwrap();
    client.settle(received.id, ACCEPTED, |_| {}).await;
    let message = Message { id: Some("7"), properties: &[("shop", "north")], body: b"new", ..Message::default() };
    client.publish(sender, &message.encode()).await.unwrap();
    client.close().await.unwrap();

    let got = channel.basic_get(QUEUE.into(), BasicGetOptions::default()).await.unwrap().unwrap();
    assert_eq!((got.data.as_slice(), got.message_count), (&b"new"[..], 0));
    assert_eq!(got.properties.message_id().as_ref().unwrap().as_str(), "7");
    assert!(got.properties.headers().as_ref().unwrap().contains_key("shop"));
}
