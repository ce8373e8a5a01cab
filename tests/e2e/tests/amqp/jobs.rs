//! Dwell's AMQP extensions for jobs: replacing by ID, delivery limits, snoozing and revocation.

use dwell_client::{NewTime, QueueSettings};
use lapin::message::Delivery;
use lapin::options::{BasicNackOptions, BasicRecoverOptions, BasicRejectOptions};

use super::*;

/// A delay that never elapses during a test.
pub const HOUR: AMQPValue = AMQPValue::LongLongInt(3_600_000);

pub async fn start() -> (TestCluster, Connection, Channel) {
    let cluster = TestCluster::start_nodes(1, &[]).await.unwrap();
    let (connection, channel) = channel_of(&cluster.nodes()[0]).await;
    (cluster, connection, channel)
}

pub fn job(id: &str, headers: &[(&str, AMQPValue)]) -> BasicProperties {
    BasicProperties::default().with_message_id(id.into()).with_headers(table(headers))
}

pub async fn next(consumer: &mut lapin::Consumer) -> Delivery {
    tokio::time::timeout(READY_TIMEOUT, consumer.next()).await.unwrap().unwrap().unwrap()
}

async fn make_due(client: &Client, id: &str) {
    client.reschedule(Target::message_id("jobs", id), NewTime::delay(Duration::ZERO)).await.unwrap();
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_header_replaces_by_id_but_republished_headers_do_not() {
    let (cluster, _connection, channel) = start().await;
    let client = cluster.client();
    declare(&channel, "jobs", &[]).await;
    let headers = [("x-dwell-on-conflict", text("replace")), ("x-dwell-delay", HOUR), ("x-dwell-max-wait", HOUR)];
    for body in ["first", "second"] {
        assert!(publish(&channel, "jobs", body, job("a", &headers)).await);
    }
    assert_eq!(client.queue_counts("jobs").await.unwrap().scheduled, 1);
    make_due(&client, "a").await;
    let running = get_next(&channel, "jobs").await;
    assert_eq!(running.data, b"second");

    assert!(publish(&channel, "jobs", "third", job("a", &headers)).await);
    assert!(publish(&channel, "jobs", "second", running.properties.clone()).await);
    assert_eq!(client.queue_counts("jobs").await.unwrap().scheduled, 1, "the newest message should still wait");
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn an_invalid_header_closes_only_its_own_channel() {
    let (_cluster, connection, channel) = start().await;
    declare(&channel, "jobs", &[]).await;
    let other = connection.create_channel().await.unwrap();
    other.confirm_select(ConfirmSelectOptions::default()).await.unwrap();
    let invalid = async {
        let properties = job("", &[("x-dwell-on-conflict", text("replace"))]);
        other.basic_publish("".into(), "jobs".into(), BasicPublishOptions::default(), b"", properties).await?.await
    };
    let (refused, is_confirmed) = tokio::join!(invalid, publish(&channel, "jobs", "valid", job("a", &[])));
    assert!(refused.is_err() && is_confirmed);
    assert_eq!(drain_bodies(&channel, "jobs").await, ["valid"]);
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_rate_limit_applies_per_group_and_is_compared_on_redeclaration() {
    let (cluster, _connection, channel) = start().await;
    for rate in ["1/h", "1/60m"] {
        let arguments =
            [("x-dwell-group-rate-limit", text(rate)), ("x-dwell-group-concurrency", AMQPValue::LongInt(5))];
        declare(&channel, "jobs", &arguments).await;
    }
    for group in ["a", "a", "b"] {
        assert!(publish(&channel, "jobs", group, job("", &[("x-dwell-group", text(group))])).await);
    }
    let bodies: Vec<_> = take(&channel, "jobs", 2).await.into_iter().map(|delivery| delivery.data).collect();
    assert_eq!(bodies, [b"a", b"b"]);
    assert_eq!(cluster.client().queue_counts("jobs").await.unwrap().leased, 2);

    let refused = channel.queue_declare("jobs".into(), QueueDeclareOptions::durable(), table(&[])).await.unwrap_err();
    assert!(refused.to_string().contains("inequivalent arg 'x-dwell-group-rate-limit'"), "{refused}");
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_snoozing_consumer_uses_an_attempt_only_when_it_rejects() {
    let (cluster, _connection, channel) = start().await;
    let client = cluster.client();
    declare(&channel, "failed", &[]).await;
    declare_dead_lettering(&channel, "jobs", "failed", &[("x-delivery-limit", AMQPValue::LongInt(0))]).await;
    assert!(publish(&channel, "jobs", "work", job("a", &[])).await);
    let options = BasicConsumeOptions::default();
    let arguments = table(&[("x-dwell-snooze", HOUR)]);
    let mut consumer = channel.basic_consume("jobs".into(), "".into(), options, arguments).await.unwrap();
    for _ in 0..2 {
        next(&mut consumer).await.nack(BasicNackOptions { multiple: false, requeue: true }).await.unwrap();
        until("the message is snoozed", async || client.queue_counts("jobs").await.unwrap().scheduled == 1).await;
        make_due(&client, "a").await;
    }
    next(&mut consumer).await.reject(BasicRejectOptions { requeue: true }).await.unwrap();
    assert_eq!(get_next(&channel, "failed").await.data, b"work");
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_consumer_continues_after_a_new_limit_and_a_revocation() {
    let (cluster, _connection, channel) = start().await;
    let client = cluster.client();
    declare(&channel, "jobs", &[]).await;
    let mut consumer = consume(&channel, "jobs", BasicConsumeOptions::default()).await;
    client.update_queue("jobs", QueueSettings::default().concurrency_max(1)).await.unwrap();
    for id in ["a", "b"] {
        assert!(publish(&channel, "jobs", id, job(id, &[])).await);
    }
    assert_eq!(next(&mut consumer).await.data, b"a");
    client.recall(Target::message_id("jobs", "a").revoke()).await.unwrap();
    // This acknowledgement also covers the revoked delivery.
    next(&mut consumer).await.ack(BasicAckOptions { multiple: true }).await.unwrap();
    until("the other message is acknowledged", async || client.queue_counts("jobs").await.unwrap().leased == 0).await;
    assert_eq!(ready(&channel, "jobs").await.unwrap(), 0);
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_recall_reports_revoked_unless_the_client_itself_returned_the_message() {
    let (cluster, connection, channel) = start().await;
    for queue in ["nack", "recover", "close", "uncommitted", "timeout"] {
        let timeout = if queue == "timeout" { AMQPValue::LongInt(100) } else { HOUR };
        declare(&channel, queue, &[("x-consumer-timeout", timeout)]).await;
        assert!(publish(&channel, queue, "work", job("a", &[])).await);
        let worker = connection.create_channel().await.unwrap();
        let delivery = get_next(&worker, queue).await;
        if queue == "uncommitted" {
            worker.tx_select().await.unwrap();
            delivery.ack(BasicAckOptions::default()).await.unwrap();
        }
        match queue {
            "nack" => _ = delivery.nack(BasicNackOptions { multiple: false, requeue: true }).await.unwrap(),
            "recover" => worker.basic_recover(BasicRecoverOptions { requeue: true }).await.unwrap(),
            "close" | "uncommitted" => worker.close(200, "".into()).await.unwrap(),
            _ => {}
        }
        until("the message is requeued", async || ready(&channel, queue).await.unwrap() == 1).await;
        let recalled = cluster.client().recall(Target::message_id(queue, "a")).await.unwrap();
        let expected = if queue == "nack" { MutationOutcome::RetryCancelled } else { MutationOutcome::Revoked };
        assert_eq!(recalled.mutated[0].outcome, expected, "{queue}");
    }
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn only_the_message_that_ends_its_connection_runs_out_of_attempts() {
    let (cluster, _connection, channel) = start().await;
    declare(&channel, "failed", &[]).await;
    let arguments = [("x-queue-type", text("quorum")), ("x-delivery-limit", AMQPValue::LongInt(4))];
    declare_dead_lettering(&channel, "jobs", "failed", &arguments).await;
    for body in ["poison", "a", "b"] {
        assert!(publish(&channel, "jobs", body, BasicProperties::default()).await);
    }
    for (earlier, batch) in (0..).zip([3, 3, 3, 3, 1]) {
        let (connection, worker) = channel_of(&cluster.nodes()[0]).await;
        let mut consumer = consume(&worker, "jobs", BasicConsumeOptions::default()).await;
        for _ in 0..batch {
            let delivery = next(&mut consumer).await;
            assert_eq!(delivery.redelivered, earlier > 0);
            assert!(earlier == 0 || header_of(&delivery, "x-delivery-count") == AMQPValue::LongLongInt(earlier));
        }
        connection.close(200, "".into()).await.unwrap();
    }
    assert_eq!(drain_bodies(&channel, "failed").await, ["poison"]);
    assert_eq!(drain_bodies(&channel, "jobs").await, ["a", "b"]);
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_reject_uses_the_last_attempt_unless_it_belongs_to_a_cancel() {
    let (cluster, _connection, channel) = start().await;
    declare(&channel, "failed", &[]).await;
    let arguments = [("x-queue-type", text("quorum")), ("x-delivery-limit", AMQPValue::LongInt(0))];
    declare_dead_lettering(&channel, "jobs", "failed", &arguments).await;
    for body in ["running", "fails", "buffered", "in transit"] {
        assert!(publish(&channel, "jobs", body, BasicProperties::default()).await);
    }
    let (connection, worker) = channel_of(&cluster.nodes()[0]).await;
    let mut consumer = consume(&worker, "jobs", BasicConsumeOptions::default()).await;
    for _ in 0..4 {
        next(&mut consumer).await;
    }
    let reject = async |tag| worker.basic_reject(tag, BasicRejectOptions { requeue: true }).await.unwrap();
    reject(2).await;
    until("the failure is reported", async || ready(&channel, "failed").await.unwrap() == 1).await;
    // This is how pika closes.
    tokio::join!(biased; reject(3), worker.basic_cancel(consumer.tag(), Default::default())).1.unwrap();
    reject(4).await;
    connection.close(200, "".into()).await.unwrap();
    assert_eq!(drain_bodies(&channel, "failed").await, ["fails", "running"]);
    assert_eq!(drain_bodies(&channel, "jobs").await, ["buffered", "in transit"]);
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_handler_that_acknowledges_and_then_closes_does_not_fail_the_next_message() {
    let (_cluster, _connection, channel) = start().await;
    declare(&channel, "jobs", &[("x-queue-type", text("quorum")), ("x-delivery-limit", AMQPValue::LongInt(0))]).await;
    let mut consumer = consume(&channel, "jobs", BasicConsumeOptions::default()).await;
    assert!(publish(&channel, "jobs", "running", BasicProperties::default()).await);
    channel.basic_ack(next(&mut consumer).await.delivery_tag, Default::default()).await.unwrap();
    assert!(publish(&channel, "jobs", "buffered", BasicProperties::default()).await);
    let reject = channel.basic_reject(next(&mut consumer).await.delivery_tag, BasicRejectOptions { requeue: true });
    tokio::join!(biased; reject, channel.basic_cancel(consumer.tag(), Default::default())).1.unwrap();
    assert_eq!(get_next(&channel, "jobs").await.data, b"buffered");
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_message_on_another_channel_may_be_to_blame_for_a_lost_connection() {
    let (cluster, _connection, channel) = start().await;
    declare(&channel, "jobs", &[("x-delivery-limit", AMQPValue::LongInt(0))]).await;
    let (connection, first) = channel_of(&cluster.nodes()[0]).await;
    let second = connection.create_channel().await.unwrap();
    for (worker, body) in [(&first, "a"), (&second, "b")] {
        assert!(publish(&channel, "jobs", body, BasicProperties::default()).await);
        get_next(worker, "jobs").await;
    }
    connection.close(200, "".into()).await.unwrap();
    assert_eq!(drain_bodies(&channel, "jobs").await, ["a", "b"]);
}
