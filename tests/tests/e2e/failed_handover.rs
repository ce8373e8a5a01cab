//! A leader resumes after a failed handover, even if no election is possible.

use std::convert::Infallible;
use std::task::{Context, Poll};

use dwell_client::{NamespaceSettings, PublishMessage, QueueSettings};
use dwell_tests::environment::{STEADY, TestCluster, until};
use futures::future::{Ready, ready};
use tokio::sync::mpsc;
use tonic::Status;
use tonic::body::Body;
use tonic::codegen::{Service, http};
use tonic::transport::Server;

/// A peer that appears fit to lead, but fails every other call. It reports requests to take over.
#[derive(Clone)]
struct FailingSuccessor(mpsc::UnboundedSender<()>);

impl Service<http::Request<Body>> for FailingSuccessor {
    type Response = http::Response<Body>;
    type Error = Infallible;
    type Future = Ready<Result<Self::Response, Infallible>>;

    fn poll_ready(&mut self, _: &mut Context<'_>) -> Poll<Result<(), Infallible>> {
        Poll::Ready(Ok(()))
    }

    fn call(&mut self, request: http::Request<Body>) -> Self::Future {
        if request.uri().path().ends_with("/TransferLeader") {
            let _ = self.0.send(());
        }
        // A node that does not implement announcements counts as alive.
        ready(Ok(Status::unimplemented("").into_http()))
    }
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_namespace_with_two_live_voters_keeps_its_leader_if_the_successor_loses_its_replica() {
    let settings = [STEADY[0], STEADY[1], ("DWELL_BALANCE_LEADERS", "false"), ("DWELL_SNAPSHOT_LOG_ENTRIES_KEPT", "0")];
    // `default` keeps its quorum throughout.
    let cluster = TestCluster::start_nodes(5, &settings).await.unwrap();
    let system = cluster.client();
    system.create_namespace("shop", NamespaceSettings::default()).await.unwrap();
    let (shop, namespace) = (system.within("shop"), system.describe_namespace("shop").await.unwrap());
    let [leader, successor, third] = [0, 1, 2].map(|replica| cluster.node(namespace.node_ids[replica]).unwrap());
    for client in [&system, &shop] {
        until("the first replica leads", async || client.transfer_leader(Some(leader.id())).await.is_ok()).await;
    }
    third.kill().await.unwrap();
    shop.declare_queue("orders", QueueSettings::default()).await.unwrap();
    // Without its log, the successor cannot restore its state by itself.
    let address = successor.client_address();
    shop.make_snapshot(&address).await.unwrap();
    until("the log is purged", async || shop.cluster_status(&address).await.unwrap().purged_index > 0).await;
    shop.publish_one(PublishMessage::new("orders", "before")).await.unwrap();
    successor.kill().await.unwrap();

    let (asked, mut was_asked) = mpsc::unbounded_channel();
    let (stop, stopped) = tokio::sync::oneshot::channel::<()>();
    let address = successor.peer_address().parse().unwrap();
    let fake = tokio::spawn(
        Server::builder().serve_with_shutdown(address, FailingSuccessor(asked), async { drop(stopped.await) }),
    );
    tokio::select! {
        outcome = shop.transfer_leader(Some(successor.id())) => panic!("the successor was not asked: {outcome:?}"),
        asked = was_asked.recv() => asked.unwrap(),
    }
    drop(stop);
    fake.await.unwrap().unwrap();

    std::fs::remove_dir_all(successor.data_directory().join(format!("groups/{}", namespace.group_id))).unwrap();
    successor.start().unwrap();
    shop.publish_one(PublishMessage::new("orders", "after")).await.unwrap();
    assert_eq!(shop.queue_counts("orders").await.unwrap().ready, 2);
}
