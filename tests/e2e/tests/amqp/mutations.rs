//! Recalls and reschedules through the reserved exchanges.

use lapin::message::Delivery;
use lapin::options::BasicRejectOptions;

use super::jobs::{HOUR, job, next, start};
use super::*;

pub const RECALL: &str = "amq.dwell.recall";
const RESCHEDULE: &str = "amq.dwell.reschedule";
const DIRECT_REPLY_TO: &str = "amq.rabbitmq.reply-to";

/// A client that sends requests with direct reply-to.
pub struct Requester {
    channel: Channel,
    replies: lapin::Consumer,
}

impl Requester {
    pub async fn new(channel: &Channel) -> Requester {
        let replies =
            consume(channel, DIRECT_REPLY_TO, BasicConsumeOptions { no_ack: true, ..Default::default() }).await;
        Requester { channel: channel.clone(), replies }
    }

    /// Returns the outcome, followed by the number of messages that are done or by the error code.
    pub async fn ask(&mut self, exchange: &str, queue: &str, headers: &[(&str, AMQPValue)]) -> String {
        let properties = job("", headers).with_reply_to(DIRECT_REPLY_TO.into()).with_correlation_id("c".into());
        let is_ack = publish_to(&self.channel, exchange, queue, "", properties).await;
        let reply = next(&mut self.replies).await;
        assert_eq!(reply.properties.correlation_id(), &Some(ShortString::from("c")));
        summary(&reply, if is_ack { "x-dwell-done" } else { "x-dwell-error-code" })
    }
}

fn summary(reply: &Delivery, header: &str) -> String {
    let AMQPValue::LongLongInt(number) = header_of(reply, header) else { panic!("{header} is not an integer") };
    format!("{} {number}", String::from_utf8_lossy(&reply.data))
}

pub fn id(id: &str) -> (&'static str, AMQPValue) {
    ("x-dwell-message-id", text(id))
}

/// Publishes without waiting for the confirm.
async fn send(channel: &Channel, exchange: &str, properties: BasicProperties) {
    let options = BasicPublishOptions::default();
    let _confirm = channel.basic_publish(exchange.into(), "jobs".into(), options, b"", properties).await.unwrap();
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_request_reports_what_became_of_the_message() {
    let (cluster, _connection, channel) = start().await;
    declare(&channel, "jobs", &[]).await;
    let mut requester = Requester::new(&channel).await;
    assert_eq!(requester.ask(RECALL, "jobs", &[id("a")]).await, "unknown 0");
    assert_eq!(requester.ask(RECALL, "missing", &[id("a")]).await, "error 404");
    assert_eq!(requester.ask(RECALL, "jobs", &[id("")]).await, "error 406");

    send(&channel, "", job("a", &[("x-dwell-delay", HOUR)])).await;
    assert_eq!(requester.ask(RESCHEDULE, "jobs", &[id("a"), ("x-dwell-delay", text("0"))]).await, "done 1");
    let prefetched = take(&channel, "jobs", 1).await;
    assert_eq!(requester.ask(RECALL, "jobs", &[id("a")]).await, "leased 0");
    prefetched[0].ack(BasicAckOptions::default()).await.unwrap();
    assert_eq!(requester.ask(RECALL, "jobs", &[id("a")]).await, "acknowledged 0");

    send(&channel, "", job("b", &[])).await;
    take(&channel, "jobs", 1).await;
    let revoke = ("x-dwell-revoke", AMQPValue::Boolean(true));
    assert_eq!(requester.ask(RECALL, "jobs", &[id("b"), revoke]).await, "revoked 0");

    for (name, requeue, expected) in [("c", true, "retry_cancelled 0"), ("d", false, "failed 0")] {
        cluster.client().declare_queue(name, dwell_client::QueueSettings::default()).await.unwrap();
        assert!(publish(&channel, name, "", job(name, &[])).await);
        channel
            .basic_get(name.into(), BasicGetOptions::default())
            .await
            .unwrap()
            .unwrap()
            .reject(BasicRejectOptions { requeue })
            .await
            .unwrap();
        assert_eq!(requester.ask(RECALL, name, &[id(name)]).await, expected);
    }
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_request_finds_messages_in_a_delayed_exchange_and_replies_to_a_queue() {
    let (_cluster, _connection, channel) = start().await;
    declare(&channel, "jobs", &[]).await;
    declare(&channel, "replies", &[]).await;
    let kind = ExchangeKind::Custom("x-delayed-message".into());
    let arguments = table(&[("x-delayed-type", text("direct"))]);
    channel.exchange_declare("later".into(), kind, ExchangeDeclareOptions::default(), arguments).await.unwrap();
    bind(&channel, "jobs", "later", "jobs", &[]).await;
    for (name, customer) in [("a", 7), ("b", 7), ("c", 8)] {
        send(&channel, "later", job(name, &[("x-delay", HOUR), ("customer", AMQPValue::LongInt(customer))])).await;
    }
    let customer = ("x-dwell-match", AMQPValue::FieldTable(table(&[("customer", AMQPValue::LongInt(7))])));
    for (exchange, headers, expected) in [
        (RESCHEDULE, vec![customer.clone(), ("x-dwell-delay", HOUR)], "done 2"),
        (RECALL, vec![customer.clone()], "done 2"),
        (RECALL, vec![id("c")], "done 1"),
    ] {
        send(&channel, exchange, job("", &headers).with_reply_to("replies".into())).await;
        assert_eq!(summary(&get_next(&channel, "replies").await, "x-dwell-done"), expected);
    }

    declare(&channel, "audit", &[]).await;
    bind(&channel, "audit", "later", "jobs", &[]).await;
    send(&channel, "later", job("d", &[("x-delay", HOUR), ("customer", AMQPValue::LongInt(7))])).await;
    for selector in [id("d"), customer] {
        send(&channel, RECALL, job("", &[selector]).with_reply_to("replies".into())).await;
        let reply = get_next(&channel, "replies").await;
        assert_eq!(summary(&reply, "x-dwell-held"), "held 1");
        assert_eq!(header_of(&reply, "x-dwell-holding-queue"), text("later@delayed"));
    }
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_request_in_a_transaction_runs_only_if_it_is_committed_alone() {
    let (_cluster, connection, channel) = start().await;
    declare(&channel, "jobs", &[]).await;
    for name in ["rolled back", "committed", "mixed"] {
        assert!(publish(&channel, "jobs", name, job(name, &[])).await);
    }
    let transacted = connection.create_channel().await.unwrap();
    transacted.tx_select().await.unwrap();
    send(&transacted, RECALL, job("", &[id("rolled back")])).await;
    transacted.tx_rollback().await.unwrap();
    send(&transacted, RECALL, job("", &[id("committed")])).await;
    transacted.tx_commit().await.unwrap();
    send(&transacted, RECALL, job("", &[id("mixed")])).await;
    send(&transacted, "", job("new", &[])).await;
    assert!(transacted.tx_commit().await.is_err());
    assert_eq!(drain_bodies(&channel, "jobs").await, ["rolled back", "mixed"]);
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_recall_does_not_overtake_publishes_during_a_failover() {
    let cluster = TestCluster::start(&[]).await.unwrap();
    let (_connection, channel) = follower_channel(&cluster).await;
    declare(&channel, "jobs", &[]).await;
    let mut requester = Requester::new(&channel).await;
    let leader = cluster.leader(READY_TIMEOUT).await.unwrap();
    cluster.node(leader).unwrap().kill().await.unwrap();
    // One call to the cluster recalls at most 1,000 messages.
    for _ in 0..1001 {
        send(&channel, "", job("a", &[("x-dwell-delay", HOUR)])).await;
    }
    assert_eq!(requester.ask(RECALL, "jobs", &[id("a")]).await, "done 1001");
    assert_eq!(requester.ask(RECALL, "jobs", &[id("a")]).await, "recalled 0");
}
