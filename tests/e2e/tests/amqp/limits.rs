//! Queue arguments at their limits: length, TTL, priority, delivery limit and queue lifetime.

use lapin::options::BasicRejectOptions;

use super::*;

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_stream_declaration_is_refused() {
    let cluster = TestCluster::start_nodes(1, &[]).await.unwrap();
    let (_connection, channel) = channel_of(&cluster.nodes()[0]).await;
    let arguments = table(&[("x-queue-type", text("stream"))]);
    let declared = channel.queue_declare("events".into(), QueueDeclareOptions::durable(), arguments).await;
    let reason = declared.unwrap_err().to_string();
    for term in ["PRECONDITION_FAILED", "stream", "quorum"] {
        assert!(reason.contains(term), "{reason}");
    }
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_very_large_delivery_limit_is_accepted() {
    let cluster = TestCluster::start_nodes(1, &[]).await.unwrap();
    let (_connection, channel) = channel_of(&cluster.nodes()[0]).await;
    for limit in [i64::from(i32::MAX), i64::from(u32::MAX), i64::MAX] {
        let queue = limit.to_string();
        let arguments = [("x-queue-type", text("quorum")), ("x-delivery-limit", AMQPValue::LongLongInt(limit))];
        declare(&channel, &queue, &arguments).await;
        assert!(publish(&channel, &queue, "", BasicProperties::default()).await);
        get_next(&channel, &queue).await.reject(BasicRejectOptions { requeue: true }).await.unwrap();
        assert!(get_next(&channel, &queue).await.redelivered);
    }
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn the_overflow_mode_decides_which_messages_are_confirmed_kept_and_dead_lettered() {
    let cluster = TestCluster::start_nodes(1, &[]).await.unwrap();
    let (_connection, channel) = channel_of(&cluster.nodes()[0]).await;
    declare(&channel, "surplus", &[]).await;
    // The last three columns list messages by their one-letter bodies.
    let cases = [
        ("x-max-length", 0, "drop-head", "ab", "", "ab"),
        ("x-max-length-bytes", 0, "drop-head", "ab", "", "ab"),
        ("x-max-length", 1, "drop-head", "ab", "b", "a"),
        ("x-max-length", 1, "reject-publish", "a", "a", ""),
        ("x-max-length", 1, "reject-publish-dlx", "a", "a", "b"),
    ];
    for (argument, limit, overflow, confirmed, kept, dead) in cases {
        let queue = format!("{argument}.{limit}.{overflow}");
        let arguments = [(argument, AMQPValue::LongInt(limit)), ("x-overflow", text(overflow))];
        declare_dead_lettering(&channel, &queue, "surplus", &arguments).await;
        for body in ["a", "b"] {
            let is_confirmed = publish(&channel, &queue, body, BasicProperties::default()).await;
            assert_eq!(is_confirmed, confirmed.contains(body), "{queue}: {body}");
        }
        for body in dead.bytes() {
            let letter = get_next(&channel, "surplus").await;
            assert_eq!(letter.data, [body], "{queue}");
            assert_eq!(header_of(&letter, "x-first-death-reason"), text("maxlen"), "{queue}");
        }
        assert_eq!(ready(&channel, "surplus").await.unwrap(), 0, "{queue}");
        assert_eq!(drain_bodies(&channel, &queue).await.concat(), kept, "{queue}");
    }
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_requeue_above_the_length_limit_drops_the_head() {
    let cluster = TestCluster::start_nodes(1, &[]).await.unwrap();
    let (_connection, channel) = channel_of(&cluster.nodes()[0]).await;
    declare(&channel, "short", &[("x-max-length", AMQPValue::LongInt(1))]).await;
    assert!(publish(&channel, "short", "first", BasicProperties::default()).await);
    let first = get_next(&channel, "short").await;
    assert!(publish(&channel, "short", "second", BasicProperties::default()).await);
    first.reject(BasicRejectOptions { requeue: true }).await.unwrap();
    assert_eq!(ready(&channel, "short").await.unwrap(), 1);
    assert_eq!(drain_bodies(&channel, "short").await, ["second"]);
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn priorities_require_x_max_priority() {
    let cluster = TestCluster::start_nodes(1, &[]).await.unwrap();
    let (_connection, channel) = channel_of(&cluster.nodes()[0]).await;
    let cases = [
        ("classic", ("x-queue-type", text("classic")), [0, 5]),
        ("quorum", ("x-queue-type", text("quorum")), [0, 5]),
        ("prioritized", ("x-max-priority", AMQPValue::LongInt(9)), [5, 0]),
    ];
    for (queue, argument, order) in cases {
        declare(&channel, queue, &[argument]).await;
        for priority in [0, 5] {
            assert!(publish(&channel, queue, "", BasicProperties::default().with_priority(priority)).await);
        }
        for priority in order {
            assert_eq!(*get_next(&channel, queue).await.properties.priority(), Some(priority), "{queue}");
        }
    }
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_zero_ttl_message_reaches_only_a_waiting_consumer() {
    let cluster = TestCluster::start_nodes(1, &[]).await.unwrap();
    let (_connection, channel) = channel_of(&cluster.nodes()[0]).await;
    declare(&channel, "expired", &[]).await;
    let cases = [
        ("per-queue", Some(("x-message-ttl", AMQPValue::LongInt(0))), BasicProperties::default()),
        ("per-message", None, BasicProperties::default().with_expiration("0".into())),
    ];
    for (queue, argument, properties) in cases {
        declare_dead_lettering(&channel, queue, "expired", argument.as_slice()).await;
        assert!(publish(&channel, queue, "missed", properties.clone()).await);
        assert!(drain_bodies(&channel, queue).await.is_empty(), "{queue}");
        assert_eq!(get_next(&channel, "expired").await.data, b"missed", "{queue}");

        let mut consumer = consume(&channel, queue, BasicConsumeOptions::default()).await;
        assert!(publish(&channel, queue, "awaited", properties).await);
        let delivery = tokio::time::timeout(READY_TIMEOUT, consumer.next()).await.expect(queue).unwrap().unwrap();
        assert_eq!(delivery.data, b"awaited", "{queue}");
    }
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn auto_delete_does_not_wait_for_unacknowledged_messages() {
    let cluster = TestCluster::start_nodes(1, &[]).await.unwrap();
    let (connection, channel) = channel_of(&cluster.nodes()[0]).await;
    let options = QueueDeclareOptions { auto_delete: true, ..QueueDeclareOptions::durable() };
    channel.queue_declare("temporary".into(), options, FieldTable::default()).await.unwrap();
    assert!(publish(&channel, "temporary", "", BasicProperties::default()).await);
    let held = take(&channel, "temporary", 1).await;
    let reason = ready(&connection.create_channel().await.unwrap(), "temporary").await.unwrap_err().to_string();
    assert!(reason.contains("NOT_FOUND"), "{reason}");

    // The late acknowledgement must not close the channel.
    held[0].ack(BasicAckOptions::default()).await.unwrap();
    declare(&channel, "temporary", &[]).await;
}
