//! The audit log of a cluster. `tests/http/test_audit.py` covers the content of its records.

use dwell_client::{NewTime, Permission, ProducerSequence, PublishMessage, QueueSettings, SequencedRequest, Target};
use dwell_test_support::environment::{leader_status, until};
use dwell_test_support::login::known;
use lapin::{Connection, ConnectionProperties};

use super::users;

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn an_amqp_purge_through_a_follower_names_the_user_and_address() {
    let (cluster, _secret) = users::start().await;
    let admin = users::client(&cluster, "admin", users::PASSWORD);
    known(&admin).await;
    let permission = Permission { read: "jobs".into(), ..Permission::default() };
    admin.add_user("ada", Some("correct-horse".into()), false, permission, None).await.unwrap();
    admin.declare_queue("jobs", QueueSettings::default()).await.unwrap();
    admin.publish(vec![PublishMessage::new("jobs", "body")]).await.unwrap();

    let leader = leader_status(&admin).await.node_id;
    let follower = cluster.nodes().iter().find(|node| node.id() != leader).unwrap();
    let url = format!("amqp://ada:correct-horse@{}/%2f", follower.amqp_address());
    let connect = async || Connection::connect(&url, ConnectionProperties::default()).await;
    until("the follower knows the user", async || connect().await.is_ok()).await;
    let connection = connect().await.unwrap();
    let channel = connection.create_channel().await.unwrap();
    channel.queue_purge("jobs".into(), Default::default()).await.unwrap();
    channel.queue_delete("jobs".into(), Default::default()).await.unwrap_err();
    let channel = connection.create_channel().await.unwrap();
    assert!(channel.basic_consume("other".into(), "".into(), Default::default(), Default::default()).await.is_err());
    let channel = connection.create_channel().await.unwrap();
    let _confirm =
        channel.basic_publish("".into(), "jobs".into(), Default::default(), b"body", Default::default()).await;
    until("the denial closes the channel", async || !channel.status().connected()).await;

    let logs: String = cluster.nodes().iter().map(|node| std::fs::read_to_string(node.log_path()).unwrap()).collect();
    for [kind, detail] in [
        ["login", "password"],
        ["/RecallMatching", r#""count":1,"#],
        ["/DeleteQueue", "denied"],
        ["/Consume", "denied"],
        ["/PublishStream", "denied"],
    ] {
        let parts = [kind, detail, r#""user":"ada""#, r#""from":"127.0.0.1:"#];
        assert!(logs.lines().any(|line| parts.iter().all(|part| line.contains(part))), "{parts:?}: {logs}");
    }
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn each_request_in_a_batch_has_the_record_of_its_own_call() {
    let (cluster, _secret) = users::start().await;
    let admin = users::client(&cluster, "admin", users::PASSWORD);
    known(&admin).await;
    let permission = Permission { recall: "jobs".into(), ..Permission::default() };
    admin.add_user("ada", Some("correct-horse".into()), false, permission, None).await.unwrap();
    admin.declare_queue("jobs", QueueSettings::default()).await.unwrap();
    admin.publish(vec![PublishMessage::new("jobs", "body").message_id("a")]).await.unwrap();
    let ada = users::client(&cluster, "ada", "correct-horse");
    known(&ada).await;

    let requests = [
        SequencedRequest::Reschedule(Target::message_id("jobs", "a"), NewTime::due_at_ms(-1)),
        SequencedRequest::Recall(Target::message_id("other", "b")),
        SequencedRequest::Recall(Target::message_id("jobs", "a")),
    ];
    let numbers = (1..).map(|sequence| ProducerSequence { producer_id: "p".into(), sequence, ..Default::default() });
    ada.send_sequenced_mutations(numbers.zip(requests)).await.unwrap();

    let logs: String = cluster.nodes().iter().map(|node| std::fs::read_to_string(node.log_path()).unwrap()).collect();
    for parts in [
        [r#"/Reschedule""#, r#""message_id":"a""#, "InvalidArgument"],
        [r#"/Recall""#, r#""message_id":"b""#, "denied"],
        [r#"/Recall""#, r#""message_id":"a""#, r#""count":1,"#],
    ] {
        let is_record = |line: &&str| line.contains(r#""user":"ada""#) && parts.iter().all(|part| line.contains(part));
        assert_eq!(logs.lines().filter(is_record).count(), 1, "{parts:?}: {logs}");
    }
}
