//! Tests that a node never serves a deleted namespace. A node may serve a namespace only while it holds a lease on the
//! namespace catalog. The lease guarantees that the namespace still exists.

use std::time::Duration;

use dwell_client::{Client, Consistency, NamespaceSettings, PublishMessage, QueueSettings};
use dwell_local_cluster::LocalNode;
use dwell_proto::externalscaler::ScaledObjectRef;
use dwell_proto::externalscaler::external_scaler_client::ExternalScalerClient;
use dwell_proto::{metadata, v1};
use dwell_test_support::environment::{READY_TIMEOUT, TestCluster, patient, until};
use dwell_test_support::raw::{RawClient, message};
use tonic::{Code, Request};

use crate::command_line::Shell;

const SHOP: &str = "shop";
const QUEUE: &str = "orders";

/// Creates the namespace with a single replica and returns the node that hosts it. That node is not the leader of the
/// `default` namespace.
async fn create(cluster: &TestCluster) -> &LocalNode {
    let client = cluster.client();
    client.create_namespace(SHOP, NamespaceSettings::default().replicas(1)).await.unwrap();
    client.with_namespace(SHOP).declare_queue(QUEUE, QueueSettings::default()).await.unwrap();
    let host = client.describe_namespace(SHOP).await.unwrap().node_ids[0];
    client.transfer_leader_from(host).await.unwrap();
    cluster.node(host).unwrap()
}

/// Returns a client that connects only to `node` and does not retry.
fn client_of(node: &LocalNode) -> Client {
    let options = patient().namespace(SHOP).follow_leader(false).retry_deadline(Duration::ZERO);
    Client::connect_with([node.client_address()], options).unwrap()
}

fn in_shop<T>(message: T) -> Request<T> {
    let mut request = Request::new(message);
    request.metadata_mut().insert(metadata::NAMESPACE, SHOP.parse().unwrap());
    request
}

async fn publish(node: &LocalNode) -> Result<(), tonic::Status> {
    let mut raw = RawClient::connect(&node.client_address()).await.unwrap();
    let request = v1::PublishRequest { messages: vec![message(QUEUE, "order", None)], ..Default::default() };
    raw.messages.publish(in_shop(request)).await.map(drop)
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_restarted_node_does_not_serve_a_namespace_that_was_deleted_meanwhile() {
    let cluster = TestCluster::start(&[]).await.unwrap();
    let host = create(&cluster).await;
    host.stop().await.unwrap();
    assert!(cluster.client().delete_namespace(SHOP).await.unwrap());
    cluster.kill_all().await.unwrap();
    host.start().unwrap();

    let shop = client_of(host);
    let leads = async || shop.cluster_status(&host.client_address()).await.is_ok_and(|it| it.leader_id.is_some());
    until("the deleted replica runs", leads).await;
    let mut scaler = ExternalScalerClient::connect(format!("http://{}", host.client_address())).await.unwrap();
    let object = ScaledObjectRef {
        scaler_metadata: [("queue".into(), QUEUE.into()), ("messagesPerReplica".into(), "1".into())].into(),
        ..Default::default()
    };
    for refused in [
        publish(host).await.unwrap_err().to_string(),
        client_of(host).with_consistency(Consistency::Stale).list_queues("").await.unwrap_err().to_string(),
        scaler.is_active(in_shop(object)).await.unwrap_err().to_string(),
    ] {
        assert!(refused.contains("no catalog lease"), "{refused}");
    }

    cluster.start_all().unwrap();
    cluster.wait_ready(READY_TIMEOUT).await.unwrap();
    assert!(client_of(host).list_queues("").await.unwrap_err().is_namespace_not_found());
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_retried_deletion_still_waits_for_a_frozen_node() {
    let cluster = TestCluster::start(&[]).await.unwrap();
    let host = create(&cluster).await;
    let leader = cluster.node(cluster.leader(READY_TIMEOUT).await.unwrap()).unwrap();
    let admin = Client::connect_with([leader.client_address()], patient()).unwrap();
    publish(host).await.unwrap();
    host.pause().unwrap();
    // Build up a replication backlog, so that the log entry that deletes the namespace does not reach the paused node's
    // socket buffer.
    admin.declare_queue(QUEUE, QueueSettings::default()).await.unwrap();
    for _ in 0..100 {
        admin.publish_one(PublishMessage::new(QUEUE, "backlog")).await.unwrap();
    }
    tokio::select! {
        _ = admin.delete_namespace(SHOP) => {}
        () = until("the deletion is committed", async || admin.describe_namespace(SHOP).await.is_err()) => {}
    }
    assert!(!admin.delete_namespace(SHOP).await.unwrap());
    for node in cluster.nodes().iter().filter(|node| node.id() != host.id()) {
        node.kill().await.unwrap();
    }
    host.resume().unwrap();
    publish(host).await.unwrap_err();
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_stream_survives_an_election_in_default_and_ends_without_a_quorum() {
    let cluster = TestCluster::start(&[]).await.unwrap();
    let host = create(&cluster).await;
    let mut raw = RawClient::connect(&host.client_address()).await.unwrap();
    let (sender, requests) = futures::channel::mpsc::unbounded();
    let mut confirms = raw.messages.publish_stream(in_shop(requests)).await.unwrap().into_inner();

    cluster.node(cluster.leader(READY_TIMEOUT).await.unwrap()).unwrap().kill().await.unwrap();
    // Deleting a namespace blocks until every catalog lease granted by the old leader has expired.
    cluster.client().delete_namespace("other").await.unwrap();
    let publish = v1::PublishRequest { messages: vec![message(QUEUE, "kept", None)], ..Default::default() };
    sender.unbounded_send(v1::PublishStreamRequest { request_id: 1, publish: Some(publish) }).unwrap();
    let outcome = confirms.message().await.unwrap().unwrap().outcome;
    assert!(matches!(outcome, Some(v1::publish_stream_response::Outcome::Confirmed(_))), "{outcome:?}");

    cluster.nodes().iter().find(|node| node.is_running() && node.id() != host.id()).unwrap().kill().await.unwrap();
    let ended = tokio::time::timeout(READY_TIMEOUT, confirms.message()).await.unwrap().unwrap_err();
    assert!(ended.code() == Code::Unavailable && ended.message().contains("no catalog lease"), "{ended}");
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_drain_names_the_node_that_blocks_it() {
    let cluster = TestCluster::start(&[]).await.unwrap();
    let host = create(&cluster).await;
    host.kill().await.unwrap();
    let (shell, id) = (Shell { servers: cluster.client_addresses() }, host.id());
    shell.run_failing(&format!("cluster drain {id} --timeout 5s"), &format!("no response from node {id}")).await;
}
