//! Queues and exchanges, and whose they are.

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
async fn an_exclusive_queue_is_locked_on_every_node_and_goes_with_its_connection() {
    let cluster = TestCluster::start(&[]).await.unwrap();
    let (owner, channel) = channel_of(&cluster.nodes()[0]).await;
    let (other, _) = channel_of(&cluster.nodes()[1]).await;
    let anew = async || other.create_channel().await.unwrap();
    declare_exclusive(&channel, "mine").await.unwrap();
    declare_exclusive(&owner.create_channel().await.unwrap(), "mine").await.unwrap();
    assert_refused(declare_exclusive(&anew().await, "mine").await, "RESOURCE_LOCKED");
    assert_refused(ready(&anew().await, "mine").await, "RESOURCE_LOCKED");
    assert_refused(anew().await.basic_get("mine".into(), BasicGetOptions::default()).await, "RESOURCE_LOCKED");
    assert_refused(anew().await.queue_delete("mine".into(), QueueDeleteOptions::default()).await, "RESOURCE_LOCKED");
    owner.close(200, "".into()).await.unwrap();
    assert_refused(ready(&anew().await, "mine").await, "NOT_FOUND");
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn when_a_door_dies_its_consumers_messages_come_back_and_its_exclusive_queues_go() {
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
    println!("the message was back after {:?}", killed.elapsed());
    // Its client comes back by another node, and is not told that the name is taken.
    assert_eq!(declare_exclusive(&channel, "mine").await.unwrap().message_count(), 0);
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn what_is_declared_otherwise_or_internal_is_refused_in_rabbitmqs_words() {
    let cluster = TestCluster::start_nodes(1, &[]).await.unwrap();
    let (connection, channel) = channel_of(&cluster.nodes()[0]).await;
    let anew = async || connection.create_channel().await.unwrap();
    declare(&channel, "short", &[("x-message-ttl", AMQPValue::LongInt(1000))]).await;
    declare(&channel, "short", &[("x-message-ttl", AMQPValue::LongLongInt(1000))]).await;
    assert_refused(
        anew().await.queue_declare("short".into(), QueueDeclareOptions::durable(), FieldTable::default()).await,
        "inequivalent arg 'x-message-ttl' for queue 'short' in vhost '/': received none but current is",
    );

    let exchange = async |internal| {
        let options = ExchangeDeclareOptions { internal, ..ExchangeDeclareOptions::default() };
        anew().await.exchange_declare("inner".into(), ExchangeKind::Fanout, options, FieldTable::default()).await
    };
    exchange(true).await.unwrap();
    assert_refused(exchange(false).await, "inequivalent arg 'internal' for exchange 'inner'");
    let (options, properties) = (BasicPublishOptions::default(), BasicProperties::default());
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
async fn what_a_consumer_without_acknowledgements_has_got_does_not_come_again_when_it_is_cancelled() {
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
async fn a_cancelled_consumer_makes_way_and_can_still_acknowledge_when_the_leader_has_died() {
    let cluster = TestCluster::start(&[]).await.unwrap();
    let (_connection, channel) = channel_of_a_follower(&cluster).await;
    declare(&channel, "single", &[("x-single-active-consumer", AMQPValue::Boolean(true))]).await;
    declare(&channel, "exclusive", &[]).await;
    let (mut held, mut staying) = (Vec::new(), Vec::new());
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
        until("all are acknowledged", is_done).await;
    }
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_transaction_is_committed_though_a_message_of_it_goes_to_no_name() {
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
async fn dead_letters_are_routed_by_rabbitmqs_names_of_their_reasons() {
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
async fn a_door_that_was_away_for_too_long_leaves_a_new_queue_of_the_same_name_alone() {
    let cluster = TestCluster::start(&[]).await.unwrap();
    let leader = cluster.node(cluster.leader(READY_TIMEOUT).await.unwrap()).unwrap();
    let frozen = cluster.node(leader.id() % 3 + 1).unwrap();
    let (owner, channel) = channel_of(frozen).await;
    let queues = ["consumed", "kept"];
    for queue in queues {
        declare_exclusive(&channel, queue).await.unwrap();
    }
    let mut consumer = consume(&channel, "consumed", BasicConsumeOptions::default()).await;

    frozen.pause().unwrap();
    let client = Client::connect([leader.client_address()]).unwrap();
    until("the queues go", async || client.list_queues("").await.is_ok_and(|queues| queues.is_empty())).await;
    for queue in queues {
        client.declare_queue(queue, Default::default()).await.unwrap();
        client.publish_one(PublishMessage::new(queue, "somebody else's")).await.unwrap();
    }
    frozen.resume().unwrap();

    let next = tokio::time::timeout(READY_TIMEOUT, consumer.next()).await.unwrap();
    assert!(next.is_none(), "its consumer is not cancelled: {next:?}");
    owner.close(200, "".into()).await.unwrap();
    for queue in queues {
        assert_eq!(client.queue_counts(queue).await.unwrap().ready, 1, "{queue}");
    }
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn an_exclusive_queue_and_its_consumer_outlive_the_leader() {
    let cluster = TestCluster::start(&[]).await.unwrap();
    let (owner, channel) = channel_of_a_follower(&cluster).await;
    declare_exclusive(&channel, "mine").await.unwrap();
    let mut consumer = consume(&channel, "mine", BasicConsumeOptions::default()).await;
    cluster.node(cluster.leader(READY_TIMEOUT).await.unwrap()).unwrap().kill().await.unwrap();
    assert!(publish(&channel, "mine", "after", BasicProperties::default()).await);
    assert_eq!(consumer.next().await.unwrap().unwrap().data, b"after");
    owner.close(200, "".into()).await.unwrap();
    assert_eq!(cluster.client().list_queues("").await.unwrap(), []);
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn direct_replies_are_for_their_consumer_alone_and_end_with_it() {
    const REPLIES: &str = "amq.rabbitmq.reply-to";
    let cluster = TestCluster::start_nodes(1, &[]).await.unwrap();
    let (_asking, channel) = channel_of(&cluster.nodes()[0]).await;
    let (other, answering) = channel_of(&cluster.nodes()[0]).await;
    let anew = async || other.create_channel().await.unwrap();
    declare(&channel, "requests", &[]).await;
    let no_ack = BasicConsumeOptions { no_ack: true, ..BasicConsumeOptions::default() };
    let request = || BasicProperties::default().with_reply_to(REPLIES.into());
    let ask = async || {
        let replies = consume(&channel, REPLIES, no_ack).await;
        assert!(publish(&channel, "requests", "?", request()).await);
        let got = answering.basic_get("requests".into(), BasicGetOptions { no_ack: true }).await.unwrap().unwrap();
        (replies, got.properties.reply_to().clone().unwrap())
    };

    let (mut replies, queue) = ask().await;
    let name = || queue.clone();
    assert_refused(anew().await.basic_consume(name(), "".into(), no_ack, table(&[])).await, "ACCESS_REFUSED");
    assert_refused(anew().await.basic_get(name(), Default::default()).await, "ACCESS_REFUSED");
    assert_refused(anew().await.queue_purge(name(), Default::default()).await, "ACCESS_REFUSED");
    assert_refused(anew().await.queue_delete(name(), Default::default()).await, "ACCESS_REFUSED");
    let bound = anew().await.queue_bind(name(), "amq.fanout".into(), "".into(), Default::default(), table(&[])).await;
    assert_refused(bound, "ACCESS_REFUSED");
    assert!(publish(&answering, queue.as_str(), "!", BasicProperties::default()).await);
    assert_eq!(replies.next().await.unwrap().unwrap().data, b"!");
    channel.basic_cancel(replies.tag(), BasicCancelOptions::default()).await.unwrap();
    assert_refused(ready(&anew().await, queue.as_str()).await, "NOT_FOUND");

    // The channel may have another one, which the cluster ends.
    let (mut replies, queue) = ask().await;
    cluster.client().delete_queue(queue.as_str(), false, false).await.unwrap();
    assert!(replies.next().await.is_none());
    let confirm = channel.basic_publish("".into(), "requests".into(), Default::default(), b"?", request()).await;
    assert_refused(confirm.unwrap().await, "fast reply consumer does not exist");
}
