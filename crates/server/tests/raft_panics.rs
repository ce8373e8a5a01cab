//! Tests that a node exits when its Raft task panics, so that a supervisor can restart the node.

use std::time::Duration;

use dwell_consensus::raft::handle::with_raft_state;
use dwell_server::{Config, Environment, Node, ServerError};

/// The time limit for the node to stop. The node normally needs less than a tenth of this time.
const DEADLINE: Duration = Duration::from_secs(30);

#[tokio::test(flavor = "multi_thread")]
async fn a_raft_panic_stops_the_node_and_reports_the_reason() {
    let directory = tempfile::tempdir().unwrap();
    let any_port = ([127, 0, 0, 1], 0).into();
    let config = Config {
        data_dir: directory.path().join("data"),
        client_address: any_port,
        peer_address: any_port,
        http_address: any_port,
        amqp_enabled: false,
        ..Config::default()
    };
    let node = Node::start(config, Environment::default()).await.unwrap();
    let group = node.group().clone();
    let serving = tokio::spawn(node.serve());
    // The closure runs on the Raft task, so that task panics.
    let _: Result<(), _> = with_raft_state(group.raft(), |_| panic!("no data to send")).await;
    let ended = tokio::time::timeout(DEADLINE, serving).await.unwrap().unwrap();
    let Err(ServerError::Stopped(reason)) = ended else { panic!("unexpected result: {ended:?}") };
    assert!(reason.contains("panicked"), "{reason}");
}
