//! A virtual host with partitions.

use dwell_client::NamespaceSettings;
use dwell_partitions::partition_of_key;
use dwell_test_support::environment::TestCluster;

use super::vhosts::{GUEST, open};
use super::{declare, ready, take};
use crate::partitions::{QUEUE, hosts, keyed, shop};

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_consumer_starts_while_a_partition_is_unavailable() {
    start_without(2).await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_consumer_starts_while_the_partition_that_decides_the_topology_is_unavailable() {
    start_without(0).await;
}

async fn start_without(partition: usize) {
    let cluster = TestCluster::start(&[]).await.unwrap();
    let shop = shop(&cluster.client(), NamespaceSettings::default().replicas(1)).await;
    let hosts = hosts(&cluster).await;
    let (_connection, channel) = open(hosts[1], GUEST, "shop").await.unwrap();
    declare(&channel, "tasks", &[]).await;

    let id = (0..).find(|id: &usize| partition_of_key(&id.to_string(), 3) == 1).unwrap();
    shop.publish_one(keyed(id)).await.unwrap();
    hosts[partition].kill().await.unwrap();

    let (_connection, channel) = open(hosts[1], GUEST, "shop").await.unwrap();
    declare(&channel, "tasks", &[]).await;
    assert_eq!(ready(&channel, "tasks").await.unwrap(), 1, "the queue is not known to be empty");
    assert_eq!(take(&channel, QUEUE, 1).await[0].data, id.to_string().as_bytes());
}
