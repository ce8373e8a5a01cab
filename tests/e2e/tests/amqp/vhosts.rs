//! AMQP virtual hosts, which map to namespaces.

use dwell_client::{Client, ClientOptions, NamespaceSettings, Permission};
use dwell_local_cluster::LocalNode;
use dwell_test_support::environment::{READY_TIMEOUT, TestCluster};
use dwell_test_support::login::known;
use futures::StreamExt as _;
use lapin::options::{BasicConsumeOptions, ConfirmSelectOptions, QueueDeclareOptions};
use lapin::types::FieldTable;
use lapin::{BasicProperties, Channel, Connection, ConnectionProperties};

use super::jobs::job;
use super::mutations::{RECALL, id};
use super::{consume, declare, publish, publish_to, ready, take};

pub const GUEST: &str = "guest:guest";

pub async fn open(node: &LocalNode, user: &str, vhost: &str) -> lapin::Result<(Connection, Channel)> {
    let uri = format!("amqp://{user}@{}/{vhost}", node.amqp_address());
    let connection = Connection::connect(&uri, ConnectionProperties::default()).await?;
    let channel = connection.create_channel().await?;
    channel.confirm_select(ConfirmSelectOptions::default()).await?;
    Ok((connection, channel))
}

fn assert_refused<T>(outcome: lapin::Result<T>, reason: &str) {
    let error = outcome.err().unwrap().to_string();
    assert!(error.contains(reason), "{error}");
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_vhost_is_isolated_and_reachable_on_every_node_until_deleted() {
    let cluster = TestCluster::start(&[]).await.unwrap();
    let client = cluster.client();
    let nodes = cluster.nodes();
    // Use a single replica, so that two of the three AMQP gateways run on nodes that do not host the namespace.
    client.create_namespace("shop", NamespaceSettings::default().replicas(1)).await.unwrap();
    assert_refused(open(&nodes[0], GUEST, "mail").await, "NOT_ALLOWED - vhost mail not found");

    let (_connection, outside) = open(&nodes[0], GUEST, "%2f").await.unwrap();
    let exclusive = QueueDeclareOptions { exclusive: true, ..QueueDeclareOptions::default() };
    outside.queue_declare("orders".into(), exclusive, FieldTable::default()).await.unwrap();
    let mut inside = Vec::new();
    for (node, vhost) in nodes.iter().zip(["shop", "%2fshop", "shop"]) {
        let (connection, channel) = open(node, GUEST, vhost).await.unwrap();
        declare(&channel, "orders", &[]).await;
        assert!(publish(&channel, "orders", "one", BasicProperties::default()).await);
        inside.push((connection, channel));
    }
    assert_eq!(ready(&outside, "orders").await.unwrap(), 0);
    assert_eq!(client.with_namespace("shop").queue_counts("orders").await.unwrap().ready, 3);
    assert_eq!(take(&inside[0].1, "orders", 3).await.len(), 3);
    assert_refused(ready(&inside[1].1, "nothing").await, "no queue 'nothing' in vhost '/shop'");

    let mut consumer = consume(&inside[2].1, "orders", BasicConsumeOptions::default()).await;
    client.delete_namespace("shop").await.unwrap();
    let ended = tokio::time::timeout(READY_TIMEOUT, consumer.next()).await.unwrap().unwrap();
    assert_refused(ended, "CONNECTION_FORCED - there is no namespace `shop`");
    assert_eq!(ready(&outside, "orders").await.unwrap(), 0);
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn vhosts_enforce_permissions_and_connection_limits() {
    let secret = tempfile::tempdir().unwrap();
    let file = secret.path().join("password");
    std::fs::write(&file, "the first password").unwrap();
    let environment = [("DWELL_AUTHENTICATION", "true"), ("DWELL_INITIAL_PASSWORD_FILE", file.to_str().unwrap())];
    let cluster = TestCluster::start_nodes(1, &environment).await.unwrap();
    let options = ClientOptions::default().login("admin", "the first password");
    let admin = Client::connect_with(cluster.client_addresses(), options).unwrap();
    known(&admin).await;
    admin.create_namespace("shop", NamespaceSettings::default().connections_max(1)).await.unwrap();
    admin.create_namespace("mail", NamespaceSettings::default()).await.unwrap();
    let permission = Permission {
        configure: ".*".into(),
        write: ".*".into(),
        read: ".*".into(),
        recall: ".*".into(),
        ..Default::default()
    };
    admin.with_namespace("shop").add_user("ada", Some("herpassword".into()), false, permission, None).await.unwrap();

    let node = &cluster.nodes()[0];
    let ada = "ada:herpassword";
    assert_refused(open(node, ada, "mail").await, "NOT_ALLOWED - access to vhost 'mail' refused for user 'ada'");
    let (first, channel) = open(node, ada, "shop").await.unwrap();
    declare(&channel, "orders", &[]).await;
    assert_refused(open(node, ada, "%2fshop").await, "connection limit (1) is reached");
    first.close(200, "".into()).await.unwrap();
    open(node, ada, "shop").await.unwrap();
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn the_reply_to_a_recall_does_not_wait_at_a_quota() {
    let cluster = TestCluster::start_nodes(1, &[]).await.unwrap();
    cluster.client().create_namespace("shop", NamespaceSettings::default().messages_max(1)).await.unwrap();
    let (_connection, channel) = open(&cluster.nodes()[0], GUEST, "shop").await.unwrap();
    declare(&channel, "orders", &[]).await;
    let request = |reply_to: &str| job("", &[id("a")]).with_reply_to(reply_to.into());
    assert!(publish_to(&channel, RECALL, "orders", "", request("deleted")).await);
    // The replies themselves fill the quota, which takes effect after a moment.
    let send = async || {
        channel.basic_publish(RECALL.into(), "orders".into(), Default::default(), b"", request("orders")).await?.await
    };
    let first_error = async {
        loop {
            if let Err(error) = send().await {
                break error.to_string();
            }
        }
    };
    let error = tokio::time::timeout(READY_TIMEOUT, first_error).await.unwrap();
    assert!(error.contains("the outcome 'unknown'"), "{error}");
}
