//! Tests nodes that are out of contact with the leader of `default`. They keep serving their own namespaces, and changes
//! to namespaces and users take that into account.

use dwell_client::{Client, Error, NamespaceSettings, Permission, PublishMessage, QueueSettings};
use dwell_local_cluster::LocalNode;
use dwell_proto::{metadata, v1};
use dwell_test_support::environment::{TestCluster, assert_equal_digests, leader_status, patient, until};
use dwell_test_support::login::known;
use dwell_test_support::raw::{RawClient, message};
use tonic::Request;

use super::users;
use crate::command_line::Shell;

const SHOP: &str = "shop";
const QUEUE: &str = "orders";

/// Creates the namespace with a single replica and returns the node that hosts it. That node is not the leader of the
/// `default` namespace.
async fn create<'a>(cluster: &'a TestCluster, client: &Client) -> &'a LocalNode {
    client.create_namespace(SHOP, NamespaceSettings::default().replicas(1)).await.unwrap();
    let host = client.describe_namespace(SHOP).await.unwrap().node_ids[0];
    client.transfer_leader_from(host).await.unwrap();
    cluster.node(host).unwrap()
}

fn in_shop<T>(message: T) -> Request<T> {
    let mut request = Request::new(message);
    request.metadata_mut().insert(metadata::NAMESPACE, SHOP.parse().unwrap());
    request
}

async fn is_ready_without_default(node: &LocalNode) -> bool {
    node.http_get("/readyz").await.is_ok_and(|(code, text)| code == 200 && text.contains("`default` is unavailable"))
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_namespace_keeps_serving_without_a_quorum_in_default() {
    let cluster = TestCluster::start(&[]).await.unwrap();
    let host = create(&cluster, &cluster.client()).await;
    cluster.client().with_namespace(SHOP).declare_queue(QUEUE, QueueSettings::default()).await.unwrap();
    let mut raw = RawClient::connect(&host.client_address()).await.unwrap();
    let (sender, requests) = futures::channel::mpsc::unbounded();
    let mut confirms = raw.messages.publish_stream(in_shop(requests)).await.unwrap().into_inner();

    for other in cluster.nodes().iter().filter(|node| node.id() != host.id()) {
        other.kill().await.unwrap();
    }
    until("the node is ready without `default`", async || is_ready_without_default(host).await).await;
    assert_eq!(host.http_get("/readyz/default").await.unwrap().0, 503);
    let publish = v1::PublishRequest { messages: vec![message(QUEUE, "kept", None)], ..Default::default() };
    sender
        .unbounded_send(v1::PublishStreamRequest { request_id: 1, publish: Some(publish), follows_refusal: false })
        .unwrap();
    let outcome = confirms.message().await.unwrap().unwrap().outcome;
    assert!(matches!(outcome, Some(v1::publish_stream_response::Outcome::Confirmed(_))), "{outcome:?}");
    let url = format!("amqp://guest:guest@{}/{SHOP}", host.amqp_address());
    lapin::Connection::connect(&url, lapin::ConnectionProperties::default()).await.unwrap();
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_restarted_node_is_reported_until_it_has_caught_up_in_default() {
    let cluster = TestCluster::start(&[]).await.unwrap();
    let client = cluster.client();
    let node = cluster.node(1).unwrap();
    let warnings = async || Some(client.cluster_status(&node.client_address()).await.ok()?.health?.warnings);
    let is_catching_up = |warning: &String| warning.starts_with("node 1 is still catching up");

    cluster.kill_all().await.unwrap();
    node.start().unwrap();
    until("the node is reported", async || warnings().await.is_some_and(|all| all.iter().any(is_catching_up))).await;

    for other in [2, 3] {
        cluster.node(other).unwrap().start().unwrap();
    }
    until("the cluster is healthy", async || warnings().await.is_some_and(|all| all.is_empty())).await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_namespace_with_trusted_clocks_serves_when_only_its_own_majority_has_rebooted() {
    let cluster = TestCluster::start_nodes(5, &[("DWELL_TRUST_CLOCK_AT_STARTUP", "true")]).await.unwrap();
    let shop = cluster.client().with_namespace(SHOP);
    cluster.client().create_namespace(SHOP, NamespaceSettings::default().replicas(3)).await.unwrap();
    shop.declare_queue(QUEUE, QueueSettings::default()).await.unwrap();
    assert_equal_digests(&shop, 3).await;
    let hosts = cluster.client().describe_namespace(SHOP).await.unwrap().node_ids;
    cluster.kill_all().await.unwrap();
    for host in hosts[..2].iter().map(|id| cluster.node(*id).unwrap()) {
        // As after a reboot, the clock checkpoint is of no use.
        std::fs::write(host.data_directory().join("CLOCK"), "").unwrap();
        host.start().unwrap();
    }
    shop.publish_one(PublishMessage::new(QUEUE, "due").delay(std::time::Duration::from_millis(10))).await.unwrap();
    until("the timer fires", async || shop.queue_counts(QUEUE).await.unwrap().ready == 1).await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_confirmed_revocation_survives_a_crash_and_the_other_nodes_are_named() {
    let (cluster, _secret) = users::start().await;
    let admin = users::client(&cluster, "admin", users::PASSWORD);
    known(&admin).await;
    let host = create(&cluster, &admin).await;
    let all = Permission { configure: ".*".into(), write: ".*".into(), read: ".*".into(), ..Default::default() };
    let shop = admin.with_namespace(SHOP);
    shop.add_user("ann", Some("old password".into()), false, all, None).await.unwrap();
    let leader = leader_status(&admin).await.node_id;
    let absent = cluster.nodes().iter().find(|node| ![leader, host.id()].contains(&node.id())).unwrap();
    absent.kill().await.unwrap();
    assert_eq!(admin.set_password("ann", "new password").await.unwrap(), [absent.id()]);

    cluster.kill_all().await.unwrap();
    host.start().unwrap();
    let connect = |node: &LocalNode, password: &str, options: dwell_client::ClientOptions| {
        let options = options.namespace(SHOP).follow_leader(false).login("ann", password);
        Client::connect_with([node.client_address()], options).unwrap()
    };
    let ann = connect(host, "new password", patient());
    ann.declare_queue(QUEUE, QueueSettings::default()).await.unwrap();
    let delay = std::time::Duration::from_millis(10);
    ann.publish_one(PublishMessage::new(QUEUE, "due").delay(delay)).await.unwrap();
    until("the timer fires", async || ann.queue_counts(QUEUE).await.unwrap().ready == 1).await;
    let once = patient().retry_deadline(std::time::Duration::ZERO);
    let refused = connect(host, "old password", once).list_queues("").await.unwrap_err().to_string();
    assert!(refused.contains("users may be out of date"), "{refused}");

    absent.start().unwrap();
    let refused = connect(absent, "old password", patient()).list_queues("").await.unwrap_err();
    assert!(matches!(refused, Error::Unauthenticated(_)), "{refused}");
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_namespace_is_not_deleted_while_an_unreachable_node_could_serve_it() {
    let cluster = TestCluster::start(&[]).await.unwrap();
    let client = cluster.client();
    let host = create(&cluster, &client).await;
    host.kill().await.unwrap();
    let refused = client.delete_namespace(SHOP).await.unwrap_err();
    let names_host = |text: &String| text.contains(&format!("nodes [{}]", host.id()));
    assert!(matches!(&refused, Error::FailedPrecondition(it) if names_host(&it.message)), "{refused}");
    assert!(!client.describe_namespace(SHOP).await.unwrap().deleting);

    let shell = Shell { servers: cluster.client_addresses() };
    let (code, _, error) = shell.run("user add ann --no-password").await;
    assert_eq!(code, Some(0), "{error}");
    let (code, _, error) = shell.run("user clear-permissions ann").await;
    assert!(code == Some(3) && error.contains(&format!("not confirmed it: {}", host.id())), "{code:?} {error}");

    let remove = format!("cluster remove {} --accept-loss", host.id());
    until("the node is removed", async || shell.run(&remove).await.0 == Some(0)).await;
    assert!(client.delete_namespace(SHOP).await.unwrap());
    // The removed node has not heard of the deletion, but learns from its former peers that it must not serve.
    host.start().unwrap();
    let is_removed = async || host.http_get("/readyz").await.is_ok_and(|(_, text)| text.contains("was removed"));
    until("the node knows that it was removed", is_removed).await;
    let mut raw = RawClient::connect(&host.client_address()).await.unwrap();
    let publish = v1::PublishRequest { messages: vec![message(QUEUE, "lost", None)], ..Default::default() };
    assert!(raw.messages.publish(in_shop(publish)).await.unwrap_err().message().contains("was removed"));
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_drain_names_the_node_that_blocks_it() {
    let cluster = TestCluster::start(&[]).await.unwrap();
    let host = create(&cluster, &cluster.client()).await;
    host.kill().await.unwrap();
    let shell = Shell { servers: cluster.client_addresses() };
    let id = host.id();
    shell.run_failing(&format!("cluster drain {id} --timeout 5s"), &format!("no response from node {id}")).await;
}
