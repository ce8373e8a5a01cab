//! Tests that a leader resumes serving after a failed leadership transfer, even if no election is possible.

use std::convert::Infallible;
use std::sync::Arc;
use std::task::{Context, Poll};

use dwell_client::{NamespaceSettings, PublishMessage, QueueSettings};
use dwell_machine::COMMAND_FORMAT;
use dwell_proto::peer::AnnounceResponse;
use dwell_proto::request::RequestCodec;
use dwell_test_support::environment::{STEADY, TestCluster, until};
use dwell_transport::{Checksummed, Tcp, Transport as _};
use futures::future::{Ready, ready};
use tokio::sync::mpsc;
use tonic::Status;
use tonic::body::Body;
use tonic::codec::{Codec as _, EncodeBody};
use tonic::codegen::{Service, http};
use tonic::transport::Server;

/// A fake peer that claims to be ready to become leader, but fails all other requests. It notifies the test through a
/// channel when it receives a leadership transfer request.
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
        if request.uri().path().ends_with("/Announce") {
            let encoder = RequestCodec::<AnnounceResponse, AnnounceResponse>::default().encoder();
            let messages =
                futures::stream::iter([Ok(AnnounceResponse { command_format: COMMAND_FORMAT, ..Default::default() })]);
            let body = EncodeBody::new_server(encoder, messages, None, Default::default(), None);
            return ready(Ok(http::Response::new(Body::new(body))));
        }
        ready(Ok(Status::unimplemented("").into_http()))
    }
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_namespace_with_two_live_voters_keeps_its_leader_if_the_successor_loses_its_replica() {
    let settings = [STEADY[0], STEADY[1], ("DWELL_BALANCE_LEADERS", "false"), ("DWELL_SNAPSHOT_LOG_ENTRIES_KEPT", "0")];
    // Use five nodes, so that the `default` namespace keeps its quorum throughout the test.
    let cluster = TestCluster::start_nodes(5, &settings).await.unwrap();
    let system = cluster.client();
    system.create_namespace("shop", NamespaceSettings::default()).await.unwrap();
    let shop = system.with_namespace("shop");
    let namespace = system.describe_namespace("shop").await.unwrap();
    let [leader, successor, third] = [0, 1, 2].map(|replica| cluster.node(namespace.node_ids[replica]).unwrap());
    for client in [&system, &shop] {
        until("the first replica is the leader", async || client.transfer_leader(Some(leader.id())).await.is_ok())
            .await;
    }
    third.kill().await.unwrap();
    shop.declare_queue("orders", QueueSettings::default()).await.unwrap();
    // Purge the log of the intended new leader, so that it cannot rebuild its state store by replaying the log.
    let address = successor.client_address();
    shop.create_snapshot(&address).await.unwrap();
    until("the log is purged", async || shop.cluster_status(&address).await.unwrap().purged_index > 0).await;
    shop.publish_one(PublishMessage::new("orders", "before")).await.unwrap();
    successor.kill().await.unwrap();

    let (asked, mut was_asked) = mpsc::unbounded_channel();
    let (stop, stopped) = tokio::sync::oneshot::channel::<()>();
    let address = successor.peer_address().parse().unwrap();
    let incoming = Checksummed::new(Arc::new(Tcp::default()), || {}).listen(address).await.unwrap();
    let fake = tokio::spawn(
        Server::builder()
            .serve_with_incoming_shutdown(FailingSuccessor(asked), incoming, async { drop(stopped.await) }),
    );
    tokio::select! {
        outcome = shop.transfer_leader(None) => panic!("no transfer request arrived: {outcome:?}"),
        asked = was_asked.recv() => asked.unwrap(),
    }
    drop(stop);
    fake.await.unwrap().unwrap();

    std::fs::remove_dir_all(successor.data_directory().join(format!("groups/{}", namespace.group_id))).unwrap();
    successor.start().unwrap();
    shop.publish_one(PublishMessage::new("orders", "after")).await.unwrap();
    assert_eq!(shop.queue_counts("orders").await.unwrap().ready, 2);
}
