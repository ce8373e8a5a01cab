//! Tests the CLI when it can reach only one node, as through `kubectl port-forward`.

use std::time::Duration;

use dwell_client::Client;
use dwell_test_support::environment::{STEADY, TestCluster, patient, until};

use crate::command_line::Shell;

/// Makes each node advertise an address on which nothing listens, and returns the addresses. Node 3 ends up as leader.
async fn advertise_dead_addresses(cluster: &TestCluster) -> Vec<String> {
    let client = Client::connect_with(cluster.client_addresses(), patient().follow_leader(false)).unwrap();
    let ports = dwell_local_cluster::free_ports(3).unwrap();
    let addresses: Vec<String> = ports.iter().map(|port| format!("127.0.0.1:{port}")).collect();
    for (node, address) in cluster.nodes().iter().zip(&addresses) {
        // Only the leader can change its address without leaving the cluster.
        until("the node advertises the address", async || {
            client.transfer_leader(Some(node.id())).await.is_ok()
                && client.add_member(node.id(), node.peer_address(), address, Duration::from_secs(30)).await.is_ok()
        })
        .await;
    }
    addresses
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn commands_work_through_a_follower_that_does_not_host_the_namespace() {
    let cluster = TestCluster::start(&STEADY).await.unwrap();
    let advertised = advertise_dead_addresses(&cluster).await;
    let shell = Shell { servers: cluster.client_addresses() };
    let host = shell.query("namespace create shop --replicas 1").await[0]["node_ids"][0].as_u64().unwrap();
    let seed = cluster.node(if host == 1 { 2 } else { 1 }).unwrap().client_address();
    let shell = Shell { servers: vec![seed.clone()] };
    shell.run_ok("queue declare orders --namespace shop").await;
    shell.run_ok("publish orders --body precious --namespace shop").await;

    let client = Client::connect_with([seed], patient()).unwrap();
    for (node_id, address) in (1_u64..).zip(&advertised) {
        assert_eq!(client.cluster_status(address).await.unwrap().node_id, node_id);
    }
    let stranger = format!("127.0.0.1:{}", dwell_local_cluster::free_ports(1).unwrap()[0]);
    let error = client.cluster_status(&stranger).await.unwrap_err();
    assert!(error.to_string().contains("no member has the client address"), "{error}");

    for namespace in ["default", "shop"] {
        for command in ["status", "cluster digest", "cluster snapshot", "cluster scrub"] {
            let printed = shell.run_ok(&format!("{command} --namespace {namespace}")).await;
            assert!(!printed.contains("unreachable"), "{printed}");
        }
    }
    let backup = cluster.directory().unwrap().join("backup");
    shell.run_ok(&format!("backup create --to {}", backup.display())).await;
    shell.run_ok(&format!("namespace restore copy --from {} --source shop", backup.display())).await;
    shell.run_ok("namespace resume copy").await;
    assert!(shell.run_ok("consume orders --count 1 --wait 0 --namespace copy").await.contains("precious"));
    shell.run_ok("bench --messages 20 --producers 1 --consumers 1 --namespace shop").await;
    shell.run_ok("cluster time").await;
    shell.run_ok("cluster transfer-leader").await;
}
