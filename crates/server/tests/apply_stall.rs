//! Tests that a stalled state machine in the `default` namespace does not block other namespaces.

use std::net::{Ipv4Addr, SocketAddr};

use dwell_consensus::raft::state_machine::StateMachine;
use dwell_server::{Config, Environment, Node};
use tokio::sync::oneshot;

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn the_catalog_lease_is_renewed_while_the_leader_cannot_apply() {
    let directory = tempfile::tempdir().unwrap();
    let any = SocketAddr::from((Ipv4Addr::LOCALHOST, 0));
    let config = Config {
        data_dir: directory.path().into(),
        client_address: any,
        peer_address: any,
        amqp_enabled: false,
        ..Config::default()
    };
    let node = Node::start(config, Environment::default()).await.unwrap();
    let lease = node.group().start_catalog_lease(Box::new(|| Box::pin(async {})));
    let guard = loop {
        if let Ok(guard) = lease.holder().acquire().await {
            break guard;
        }
    };

    let (raft, (report_stall, stalled)) = (node.group().raft().clone(), oneshot::channel());
    tokio::spawn(async move {
        let stall = raft.with_state_machine(|_: &mut StateMachine| {
            report_stall.send(()).unwrap();
            Box::pin(std::future::pending::<()>())
        });
        stall.await
    });
    stalled.await.unwrap();

    // Wait for the lease on the namespace catalog to be renewed twice. The first renewal may have been granted before
    // the state machine stalled.
    for _ in 0..2 {
        tokio::time::sleep_until(guard.check().unwrap()).await;
    }
    guard.check().unwrap();
}
