//! Tests for AMQP queues and exchanges, including exclusive queues.

use dwell_client::{Binding, Error, ErrorReason, Filter, Selection};
use lapin::options::BasicCancelOptions;

use super::*;

async fn declare_exclusive(channel: &Channel, queue: &str) -> lapin::Result<lapin::Queue> {
    channel.queue_declare(queue.into(), QueueDeclareOptions::exclusive(), FieldTable::default()).await
}

fn assert_refused<T>(answer: lapin::Result<T>, reason: &str) {
    let refused = answer.err().expect(reason).to_string();
    assert!(refused.contains(reason), "{refused}");
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn an_exclusive_queue_is_locked_on_every_node_and_deleted_on_disconnect() {
    let cluster = TestCluster::start(&[]).await.unwrap();
    let (owner, channel) = channel_of(&cluster.nodes()[0]).await;
    let (other, _) = channel_of(&cluster.nodes()[1]).await;
    let again = async || other.create_channel().await.unwrap();
    declare_exclusive(&channel, "mine").await.unwrap();
    declare_exclusive(&owner.create_channel().await.unwrap(), "mine").await.unwrap();
    assert_refused(declare_exclusive(&again().await, "mine").await, "RESOURCE_LOCKED");
    assert_refused(ready(&again().await, "mine").await, "RESOURCE_LOCKED");
    assert_refused(again().await.basic_get("mine".into(), BasicGetOptions::default()).await, "RESOURCE_LOCKED");
    assert_refused(again().await.queue_delete("mine".into(), QueueDeleteOptions::default()).await, "RESOURCE_LOCKED");
    owner.close(200, "".into()).await.unwrap();
    assert_refused(ready(&again().await, "mine").await, "NOT_FOUND");
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_gateway_crash_requeues_deliveries_and_deletes_exclusive_queues() {
    let cluster = TestCluster::start(&[]).await.unwrap();
    let leader = cluster.leader(READY_TIMEOUT).await.unwrap();
    let doomed = cluster.node(leader % 3 + 1).unwrap();
    let (_lost, channel) = channel_of(doomed).await;
    declare(&channel, "work", &[]).await;
    declare_exclusive(&channel, "mine").await.unwrap();
    for queue in ["work", "mine"] {
        assert!(publish(&channel, queue, "held", BasicProperties::default()).await);
    }
    let mut holder = consume(&channel, "work", BasicConsumeOptions::default()).await;
    assert!(!holder.next().await.unwrap().unwrap().redelivered);
    let (_connection, channel) = channel_of(cluster.node(leader).unwrap()).await;

    doomed.kill().await.unwrap();
    let killed = std::time::Instant::now();
    assert!(take(&channel, "work", 1).await[0].redelivered);
    println!("the message was redelivered after {:?}", killed.elapsed());
    // The client can reconnect to another node and reuse the name of its exclusive queue.
    assert_eq!(declare_exclusive(&channel, "mine").await.unwrap().message_count(), 0);
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn inequivalent_and_internal_errors_match_rabbitmq() {
    let cluster = TestCluster::start_nodes(1, &[]).await.unwrap();
    let (connection, channel) = channel_of(&cluster.nodes()[0]).await;
    let again = async || connection.create_channel().await.unwrap();
    declare(&channel, "short", &[("x-message-ttl", AMQPValue::LongInt(1000))]).await;
    declare(&channel, "short", &[("x-message-ttl", AMQPValue::LongLongInt(1000))]).await;
    assert_refused(
        again().await.queue_declare("short".into(), QueueDeclareOptions::durable(), FieldTable::default()).await,
        "inequivalent arg 'x-message-ttl' for queue 'short' in vhost '/': received none but current is",
    );

    let exchange = async |internal| {
        let options = ExchangeDeclareOptions { internal, ..ExchangeDeclareOptions::default() };
        again().await.exchange_declare("inner".into(), ExchangeKind::Fanout, options, FieldTable::default()).await
    };
    exchange(true).await.unwrap();
    assert_refused(exchange(false).await, "inequivalent arg 'internal' for exchange 'inner'");
    let options = BasicPublishOptions::default();
    let properties = BasicProperties::default();
    let confirm = channel.basic_publish("inner".into(), "".into(), options, b"", properties).await.unwrap();
    assert_refused(confirm.await, "cannot publish to internal exchange 'inner'");
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn headers_match_by_type_and_value() {
    let cluster = TestCluster::start_nodes(1, &[]).await.unwrap();
    let (_connection, channel) = channel_of(&cluster.nodes()[0]).await;
    let bound = [("number", AMQPValue::LongInt(1)), ("text", text("1")), ("any", AMQPValue::Void)];
    for (queue, value) in &bound {
        declare(&channel, queue, &[]).await;
        bind(&channel, queue, "amq.headers", "", &[("size", value.clone())]).await;
    }
    for value in [AMQPValue::ShortInt(1), AMQPValue::LongLongInt(1), text("1"), AMQPValue::Boolean(true)] {
        let properties = BasicProperties::default().with_headers(table(&[("size", value)]));
        assert!(publish_to(&channel, "amq.headers", "", "", properties).await);
    }
    for ((queue, _), messages) in bound.iter().zip([2, 1, 4]) {
        assert_eq!(ready(&channel, queue).await.unwrap(), messages, "{queue}");
    }
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn cancelling_a_no_ack_consumer_redelivers_nothing() {
    let cluster = TestCluster::start_nodes(1, &[]).await.unwrap();
    let (_connection, channel) = channel_of(&cluster.nodes()[0]).await;
    declare(&channel, "news", &[]).await;
    for _ in 0..20 {
        assert!(publish(&channel, "news", "", BasicProperties::default()).await);
        let options = BasicConsumeOptions { no_ack: true, ..BasicConsumeOptions::default() };
        let mut consumer = consume(&channel, "news", options).await;
        assert!(!consumer.next().await.unwrap().unwrap().redelivered);
        channel.basic_cancel(consumer.tag(), BasicCancelOptions::default()).await.unwrap();
    }
    assert_eq!(ready(&channel, "news").await.unwrap(), 0);
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_cancelled_consumer_yields_and_can_ack_after_failover() {
    let cluster = TestCluster::start(&[]).await.unwrap();
    let (_connection, channel) = follower_channel(&cluster).await;
    declare(&channel, "single", &[("x-single-active-consumer", AMQPValue::Boolean(true))]).await;
    declare(&channel, "exclusive", &[]).await;
    let mut held = Vec::new();
    let mut staying = Vec::new();
    for queue in ["single", "exclusive"] {
        let options = BasicConsumeOptions { exclusive: queue == "exclusive", ..BasicConsumeOptions::default() };
        let mut first = consume(&channel, queue, options).await;
        assert!(publish(&channel, queue, "first", BasicProperties::default()).await);
        held.push(first.next().await.unwrap().unwrap());
        channel.basic_cancel(first.tag(), BasicCancelOptions::default()).await.unwrap();
        let mut second = consume(&channel, queue, options).await;
        assert!(publish(&channel, queue, "second", BasicProperties::default()).await);
        let delivery = second.next().await.unwrap().unwrap();
        assert_eq!(delivery.data, b"second");
        held.push(delivery);
        staying.push(second);
    }
    cluster.node(cluster.leader(READY_TIMEOUT).await.unwrap()).unwrap().kill().await.unwrap();
    for delivery in held {
        delivery.ack(BasicAckOptions::default()).await.unwrap();
    }
    for queue in ["single", "exclusive"] {
        let is_done =
            async || cluster.client().queue_counts(queue).await.is_ok_and(|counts| counts.ready + counts.leased == 0);
        until("all messages are acknowledged", is_done).await;
    }
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_transaction_commits_despite_an_invalid_destination() {
    let cluster = TestCluster::start_nodes(1, &[]).await.unwrap();
    let (connection, _) = channel_of(&cluster.nodes()[0]).await;
    let channel = connection.create_channel().await.unwrap();
    declare(&channel, "work", &[]).await;
    channel.tx_select().await.unwrap();
    for key in ["", "work"] {
        channel.basic_publish("".into(), key.into(), Default::default(), b"", Default::default()).await.unwrap();
    }
    channel.tx_commit().await.unwrap();
    assert_eq!(ready(&channel, "work").await.unwrap(), 1);
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn dead_letter_routing_uses_rabbitmq_reason_names() {
    let cluster = TestCluster::start_nodes(1, &[]).await.unwrap();
    let (_connection, channel) = channel_of(&cluster.nodes()[0]).await;
    declare(&channel, "surplus", &[]).await;
    let reason = [("x-match", text("all-with-x")), ("x-first-death-reason", text("maxlen"))];
    bind(&channel, "surplus", "amq.headers", "", &reason).await;
    declare(
        &channel,
        "short",
        &[("x-max-length", AMQPValue::LongInt(1)), ("x-dead-letter-exchange", text("amq.headers"))],
    )
    .await;
    for body in ["first", "second"] {
        assert!(publish(&channel, "short", body, BasicProperties::default()).await);
    }
    assert_eq!(take(&channel, "surplus", 1).await[0].data, b"first");
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn an_expired_gateway_leaves_a_recreated_queue_alone() {
    let cluster = TestCluster::start(&[]).await.unwrap();
    let leader = cluster.node(cluster.leader(READY_TIMEOUT).await.unwrap()).unwrap();
    let frozen = cluster.node(leader.id() % 3 + 1).unwrap();
    let (owner, channel) = channel_of(frozen).await;
    let queues = ["consumed", "kept", "auto-delete"];
    for queue in ["consumed", "kept", "redeclared"] {
        declare_exclusive(&channel, queue).await.unwrap();
    }
    let auto_delete = QueueDeclareOptions { auto_delete: true, ..QueueDeclareOptions::durable() };
    channel.queue_declare("auto-delete".into(), auto_delete, table(&[])).await.unwrap();
    let options = BasicConsumeOptions::default();
    let consumers = [consume(&channel, "consumed", options).await, consume(&channel, "auto-delete", options).await];

    frozen.pause().unwrap();
    let client = Client::connect([leader.client_address()]).unwrap();
    until("the exclusive queues are deleted", async || {
        client.list_queues("").await.is_ok_and(|queues| queues.is_empty())
    })
    .await;
    for queue in queues {
        client.declare_queue(queue, Default::default()).await.unwrap();
        client.publish_one(PublishMessage::new(queue, "somebody else's")).await.unwrap();
    }
    frozen.resume().unwrap();

    for mut consumer in consumers {
        let next = tokio::time::timeout(READY_TIMEOUT, consumer.next()).await.unwrap();
        assert!(next.is_none(), "the consumer should be cancelled: {next:?}");
    }
    declare_exclusive(&channel, "unrelated").await.unwrap();
    let again = async || owner.create_channel().await.unwrap();
    let name = || ShortString::from("kept");
    channel.queue_delete(name(), Default::default()).await.unwrap();
    assert_refused(again().await.basic_consume(name(), "".into(), options, table(&[])).await, "NOT_FOUND");
    assert_refused(again().await.basic_get(name(), Default::default()).await, "NOT_FOUND");
    assert_refused(again().await.queue_purge(name(), Default::default()).await, "NOT_FOUND");
    let bound = again().await.queue_bind(name(), "amq.fanout".into(), "".into(), Default::default(), table(&[])).await;
    assert_refused(bound, "NOT_FOUND");
    declare(&channel, "redeclared", &[]).await;
    assert_eq!(ready(&channel, "redeclared").await.unwrap(), 0);
    owner.close(200, "".into()).await.unwrap();
    for queue in queues {
        assert_eq!(client.queue_counts(queue).await.unwrap().ready, 1, "{queue}");
    }
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn late_pinned_calls_leave_a_recreated_queue_alone() {
    let cluster = TestCluster::start_nodes(1, &[]).await.unwrap();
    let (_connection, channel) = channel_of(&cluster.nodes()[0]).await;
    let client = cluster.client();
    declare(&channel, "q", &[]).await;
    let old = client.describe_queue("q").await.unwrap();
    let late = client.pinned_to_queue(old.id);
    late.delete_queue("q", false, false).await.unwrap();
    declare(&channel, "q", &[]).await;
    bind(&channel, "q", "amq.fanout", "", &[]).await;

    let purge = async {
        late.recall_matching(Selection::matching("q", Filter::new().state(MessageState::Ready))).await?.finish().await
    };
    let errors = [
        client.own_queue(&old, Duration::from_secs(10)).await.err(),
        late.consume("q", ConsumeOptions::default()).await.err(),
        late.receive("q", 1, Duration::ZERO).await.err(),
        late.bind(Binding::to_queue("amq.fanout", "q")).await.err(),
        late.unbind(Binding::to_queue("amq.fanout", "q")).await.err(),
        late.recall(Target::message_id("q", "id")).await.err(),
        purge.await.err(),
        late.delete_queue("q", false, false).await.err(),
    ];
    assert_eq!(errors.map(|error| error.as_ref().and_then(Error::reason)), [Some(ErrorReason::QueueNotFound); 8]);
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn an_exclusive_queue_and_its_consumer_survive_failover() {
    let cluster = TestCluster::start(&[]).await.unwrap();
    let (owner, channel) = follower_channel(&cluster).await;
    declare_exclusive(&channel, "mine").await.unwrap();
    let mut consumer = consume(&channel, "mine", BasicConsumeOptions::default()).await;
    cluster.node(cluster.leader(READY_TIMEOUT).await.unwrap()).unwrap().kill().await.unwrap();
    assert!(publish(&channel, "mine", "after", BasicProperties::default()).await);
    assert_eq!(consumer.next().await.unwrap().unwrap().data, b"after");
    owner.close(200, "".into()).await.unwrap();
    assert_eq!(cluster.client().list_queues("").await.unwrap(), []);
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_direct_reply_queue_is_private_and_deleted_with_its_consumer() {
    const REPLIES: &str = "amq.rabbitmq.reply-to";
    let cluster = TestCluster::start_nodes(1, &[]).await.unwrap();
    let (_asking, channel) = channel_of(&cluster.nodes()[0]).await;
    let (other, answering) = channel_of(&cluster.nodes()[0]).await;
    let again = async || other.create_channel().await.unwrap();
    declare(&channel, "requests", &[]).await;
    let no_ack = BasicConsumeOptions { no_ack: true, ..BasicConsumeOptions::default() };
    let request = || BasicProperties::default().with_reply_to(REPLIES.into());
    let call = async || {
        let replies = consume(&channel, REPLIES, no_ack).await;
        assert!(publish(&channel, "requests", "?", request()).await);
        let got = answering.basic_get("requests".into(), BasicGetOptions { no_ack: true }).await.unwrap().unwrap();
        (replies, got.properties.reply_to().clone().unwrap())
    };

    let (mut replies, queue) = call().await;
    let name = || queue.clone();
    assert_refused(again().await.basic_consume(name(), "".into(), no_ack, table(&[])).await, "ACCESS_REFUSED");
    assert_refused(again().await.basic_get(name(), Default::default()).await, "ACCESS_REFUSED");
    assert_refused(again().await.queue_purge(name(), Default::default()).await, "ACCESS_REFUSED");
    assert_refused(again().await.queue_delete(name(), Default::default()).await, "ACCESS_REFUSED");
    let bound = again().await.queue_bind(name(), "amq.fanout".into(), "".into(), Default::default(), table(&[])).await;
    assert_refused(bound, "ACCESS_REFUSED");
    assert!(publish(&answering, queue.as_str(), "!", BasicProperties::default()).await);
    assert_eq!(replies.next().await.unwrap().unwrap().data, b"!");
    channel.basic_cancel(replies.tag(), BasicCancelOptions::default()).await.unwrap();
    assert_refused(ready(&again().await, queue.as_str()).await, "NOT_FOUND");

    // The channel can start another reply consumer. Deleting the reply queue cancels that consumer.
    let (mut replies, queue) = call().await;
    cluster.client().delete_queue(queue.as_str(), false, false).await.unwrap();
    assert!(replies.next().await.is_none());
    let confirm = channel.basic_publish("".into(), "requests".into(), Default::default(), b"?", request()).await;
    assert_refused(confirm.unwrap().await, "fast reply consumer does not exist");
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_consistent_hash_exchange_sends_equal_properties_to_one_queue() {
    let cluster = TestCluster::start_nodes(1, &[]).await.unwrap();
    let (_connection, channel) = channel_of(&cluster.nodes()[0]).await;
    let kind = ExchangeKind::Custom("x-consistent-hash".into());
    let arguments = table(&[("hash-property", text("timestamp"))]);
    channel.exchange_declare("shards".into(), kind, Default::default(), arguments).await.unwrap();
    for queue in ["a", "b"] {
        declare(&channel, queue, &[]).await;
        bind(&channel, queue, "shards", "1", &[]).await;
    }
    let publish_all = async |key: &str| {
        for timestamp in 0..40 {
            let properties = BasicProperties::default().with_delivery_mode(2).with_timestamp(timestamp);
            assert!(publish_to(&channel, "shards", key, "", properties).await);
        }
        [ready(&channel, "a").await.unwrap(), ready(&channel, "b").await.unwrap()]
    };
    let [a, b] = publish_all("first").await;
    assert!(a > 0 && b > 0 && a + b == 40, "{a}, {b}");
    assert_eq!(publish_all("second").await, [2 * a, 2 * b]);
    let bound = channel.queue_bind("a".into(), "shards".into(), "#".into(), Default::default(), table(&[])).await;
    assert_refused(bound, "PRECONDITION_FAILED");
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn all_arguments_identify_a_binding_but_only_headers_exchanges_validate_them() {
    let cluster = TestCluster::start_nodes(1, &[]).await.unwrap();
    let (_connection, channel) = channel_of(&cluster.nodes()[0]).await;
    let client = cluster.client();
    let arguments = |number| [("x-match", AMQPValue::LongInt(number))];
    declare(&channel, "q", &[]).await;
    for number in [1, 2, 3, 3] {
        bind(&channel, "q", "amq.direct", "", &arguments(number)).await;
    }
    channel.queue_unbind("q".into(), "amq.direct".into(), "".into(), table(&arguments(1))).await.unwrap();
    assert_eq!(client.list_bindings("amq.direct").await.unwrap().len(), 2);

    // A binding without a digest of its arguments matches all variants.
    let native = dwell_client::Binding::to_queue("amq.direct", "q");
    assert!(client.unbind(native.clone()).await.unwrap());
    assert!(client.bind(native).await.unwrap().created);
    channel.queue_unbind("q".into(), "amq.direct".into(), "".into(), table(&[])).await.unwrap();
    assert!(client.list_bindings("amq.direct").await.unwrap().is_empty());

    let invalid = table(&arguments(23));
    let bound = channel.queue_bind("q".into(), "amq.match".into(), "".into(), Default::default(), invalid).await;
    assert_refused(bound, "Invalid x-match field type");
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn publishing_fails_as_soon_as_another_client_deletes_the_exchange() {
    let cluster = TestCluster::start_nodes(1, &[]).await.unwrap();
    let (_connection, channel) = channel_of(&cluster.nodes()[0]).await;
    channel.exchange_declare("e".into(), ExchangeKind::Direct, Default::default(), table(&[])).await.unwrap();
    assert!(publish_to(&channel, "e", "", "", BasicProperties::default()).await);
    cluster.client().delete_exchange("e", false).await.unwrap();
    let publishing = channel.basic_publish("e".into(), "".into(), Default::default(), b"", Default::default());
    assert_refused(async { publishing.await?.await }.await, "NOT_FOUND");
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_client_still_starts_after_a_versioned_declaration_has_changed_its_queue() {
    let cluster = TestCluster::start_nodes(1, &[]).await.unwrap();
    let (_connection, channel) = channel_of(&cluster.nodes()[0]).await;
    let client = cluster.client();
    declare(&channel, "q", &[]).await;
    client.declare_queue("q", dwell_client::QueueSettings::default().attempts_max(5).version(1)).await.unwrap();
    declare(&channel, "q", &[]).await;
    assert_eq!(client.describe_queue("q").await.unwrap().settings.unwrap().attempts_max, 5);
}
