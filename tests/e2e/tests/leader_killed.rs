//! Tests in which the leader is killed while delayed messages are being published and consumed.

use dwell_checker::load::Load;
use dwell_client::Client;
use dwell_test_support::environment::{READY_TIMEOUT, TestCluster};
use dwell_test_support::logs::{LogMark, assert_clean_logs, assert_clean_logs_since};

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn delayed_messages_survive_a_leader_crash() {
    let cluster = TestCluster::start(&[]).await.unwrap();
    let client = Client::connect(cluster.client_addresses()).unwrap();
    let load = Load { messages: 1_800, rate: 300, delay_ms_max: 5_000, ..Load::default() };
    let load = load.start_with(&client, &[&client; 4], &[&client; 4]).await.unwrap();

    load.wait_for_confirms(600).await;
    assert_clean_logs(&cluster);

    let leader = cluster.node(cluster.leader(READY_TIMEOUT).await.unwrap()).unwrap();
    load.fault(leader.kill()).await.unwrap();
    load.wait_for_confirms(600).await;
    leader.start().unwrap();
    cluster.wait_ready(READY_TIMEOUT).await.unwrap();

    let recovered = LogMark::now(&cluster);
    load.finish().await.unwrap();
    assert_clean_logs_since(&cluster, &recovered);
}
