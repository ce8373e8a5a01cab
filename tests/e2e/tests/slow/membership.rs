//! Tests membership changes under load. A cluster grows from three nodes to five and shrinks back to three, while
//! leaders crash or leave.

use std::collections::BTreeSet;
use std::time::Duration;

use dwell_checker::load::Load;
use dwell_client::{Client, QueueSettings};
use dwell_test_support::environment::{
    READY_TIMEOUT, STEADY, STEADY_SILENCE_MAX, TestCluster, assert_equal_digests, leader_status, until,
};
use tokio::time::Instant;

const QUEUE: &str = "members";
const CATCH_UP_TIMEOUT: Duration = Duration::from_secs(60);

async fn add(cluster: &TestCluster, client: &Client, id: u64) -> bool {
    let node = cluster.node(id).unwrap();
    client.add_member(id, node.peer_address(), node.client_address(), CATCH_UP_TIMEOUT).await.unwrap()
}

/// Starts a new node, adds it to the cluster, and returns its ID.
async fn grow(cluster: &mut TestCluster, client: &Client) -> u64 {
    let id = cluster.add_node().unwrap();
    cluster.node(id).unwrap().start().unwrap();
    assert!(add(cluster, client, id).await);
    println!("node {id} is a member");
    id
}

/// Waits until all members agree on the leader and report that the cluster consists of exactly `voters`, with no
/// learners. Returns the leader's ID.
async fn settled(client: &Client, voters: &[u64]) -> u64 {
    let deadline = Instant::now() + READY_TIMEOUT;
    let wanted: BTreeSet<u64> = voters.iter().copied().collect();
    loop {
        let mut views = Vec::new();
        if let Ok(status) = client.leader_status().await {
            for member in &status.members {
                views.push(client.cluster_status(&member.client_address).await.ok());
            }
        }
        let leaders: BTreeSet<Option<u64>> =
            views.iter().map(|view| view.as_ref().and_then(|view| view.leader_id)).collect();
        let are_settled = views.iter().flatten().all(|view| {
            view.members.iter().all(|member| member.voter)
                && view.members.iter().map(|member| member.node_id).collect::<BTreeSet<u64>>() == wanted
        });
        if let (1, Some(Some(leader)), true) =
            (leaders.len(), leaders.first(), are_settled && views.len() == voters.len())
        {
            return *leader;
        }
        assert!(Instant::now() < deadline, "the voters should be {wanted:?}: {views:?}");
        tokio::time::sleep(Duration::from_millis(50)).await;
    }
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_cluster_grows_and_shrinks_under_load_and_loses_nothing() {
    let mut cluster = TestCluster::start(&STEADY).await.unwrap();
    let client = cluster.client();
    let load = Load { rate: 125, ..Load::default() }.start(&client).await.unwrap();

    let fourth = grow(&mut cluster, &client).await;
    assert!(!add(&cluster, &client, fourth).await, "the node should already be a member");
    let leader = settled(&client, &[1, 2, 3, 4]).await;
    // Kill the leader while the fifth node is being added.
    let fifth = cluster.add_node().unwrap();
    cluster.node(fifth).unwrap().start().unwrap();
    let (added, killed) = tokio::join!(add(&cluster, &client, fifth), async {
        tokio::time::sleep(Duration::from_millis(30)).await;
        load.fault(cluster.node(leader).unwrap().kill()).await
    });
    killed.unwrap();
    println!("node {fifth} is a member after leader {leader} was killed (add_member returned {added})");
    cluster.node(leader).unwrap().start().unwrap();
    settled(&client, &[1, 2, 3, 4, 5]).await;
    assert_equal_digests(&client, 5).await;

    // Remove the leader but leave its process running.
    let leaving = settled(&client, &[1, 2, 3, 4, 5]).await;
    assert!(load.fault(client.remove_member(leaving)).await.unwrap());
    assert!(!client.remove_member(leaving).await.unwrap(), "the node should already be removed");
    let mut voters: Vec<u64> = (1..=5).filter(|id| *id != leaving).collect();
    let leader = settled(&client, &voters).await;
    assert_ne!(leader, leaving);
    println!("leader {leaving} was removed; the new leader is node {leader}");

    // Remove a dead follower, then restart it.
    let dead = *voters.iter().find(|id| **id != leader).unwrap();
    load.fault(cluster.node(dead).unwrap().kill()).await.unwrap();
    assert!(client.remove_member(dead).await.unwrap());
    voters.retain(|id| *id != dead);
    let term = leader_status(&client).await.term;
    cluster.node(dead).unwrap().start().unwrap();
    tokio::time::sleep(STEADY_SILENCE_MAX).await;
    let address = cluster.node(voters[0]).unwrap().client_address();
    let status = client.cluster_status(&address).await.unwrap();
    assert_eq!((status.term, status.leader_id), (term, Some(leader)), "a removed node must not trigger an election");

    load.finish().await.unwrap();
    assert_equal_digests(&client, 3).await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_removed_node_says_so_even_if_it_was_down_at_the_time() {
    let cluster = TestCluster::start(&STEADY).await.unwrap();
    let client = cluster.client();
    let is_recorded = async || leader_status(&client).await.members.iter().all(|member| member.holds_data);
    until("every member is known to hold data", is_recorded).await;
    let stopped = settled(&client, &[1, 2, 3]).await % 3 + 1;
    let running = stopped % 3 + 1;
    cluster.node(stopped).unwrap().kill().await.unwrap();
    for id in [stopped, running] {
        until("the member is removed", async || client.remove_member(id).await.is_ok()).await;
    }
    cluster.node(stopped).unwrap().start().unwrap();
    for id in [stopped, running] {
        let node = cluster.node(id).unwrap();
        let says_so = |(code, text): (u16, String)| code == 503 && text.starts_with("this node was removed");
        until("/readyz reports the removal", async || node.http_get("/readyz").await.is_ok_and(says_so)).await;
    }
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn leadership_transfers_and_invalid_changes_are_refused() {
    let mut cluster = TestCluster::start(&STEADY).await.unwrap();
    let client = cluster.client();
    let leader = settled(&client, &[1, 2, 3]).await;
    let other = leader % 3 + 1;
    assert_eq!(client.transfer_leader(Some(other)).await.unwrap(), other);
    assert_eq!(settled(&client, &[1, 2, 3]).await, other);
    let next = client.transfer_leader(None).await.unwrap();
    assert_ne!(next, other);
    client.declare_queue(QUEUE, QueueSettings::default()).await.unwrap();

    // A stopped node cannot catch up, so it remains a non-voting learner. The operator can either remove the node or
    // start it and repeat the add command.
    let absent = cluster.add_node().unwrap();
    let node = cluster.node(absent).unwrap();
    let added = client.add_member(absent, node.peer_address(), node.client_address(), Duration::from_millis(300)).await;
    assert!(added.unwrap_err().to_string().contains("did not catch up"));
    let error = client.transfer_leader(Some(absent)).await.unwrap_err();
    assert!(error.to_string().contains("is not a voter"), "{error}");
    node.start().unwrap();
    assert!(add(&cluster, &client, absent).await, "a retry should finish adding the node");
    settled(&client, &[1, 2, 3, 4]).await;
    assert_equal_digests(&client, 4).await;

    // Kill two of the four nodes, one at a time. The cluster must reject any membership change that would leave it
    // without a quorum of running voters.
    let leader = settled(&client, &[1, 2, 3, 4]).await;
    let dead: Vec<u64> = (1..=4).filter(|id| *id != leader).take(2).collect();
    cluster.node(dead[0]).unwrap().kill().await.unwrap();
    let digest = client.digest().await.unwrap();
    assert!(!digest.is_equal());
    assert_eq!(digest.nodes.iter().filter(|node| node.result.is_err()).count(), 1);
    assert!(client.remove_member(dead[0]).await.unwrap());
    cluster.node(dead[1]).unwrap().kill().await.unwrap();
    let last = (1..=4).find(|id| *id != leader && !dead.contains(id)).unwrap();
    // Wait until the leader notices that the dead node has stopped responding.
    tokio::time::sleep(STEADY_SILENCE_MAX).await;
    let error = client.remove_member(last).await.unwrap_err();
    assert!(error.to_string().contains("no quorum"), "{error}");
    assert!(client.remove_member(dead[1]).await.unwrap());
    let leader = settled(&client, &[leader, last]).await;
    assert!(client.remove_member(leader).await.unwrap(), "the leader of two nodes should be removable");
    let alone = if leader == last { (1..=4).find(|id| *id != leader && !dead.contains(id)).unwrap() } else { last };
    assert_eq!(settled(&client, &[alone]).await, alone);
    let error = client.remove_member(alone).await.unwrap_err();
    assert!(error.to_string().contains("last voter"), "{error}");
    assert_equal_digests(&client, 1).await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn leadership_is_not_transferred_to_a_node_that_just_froze() {
    let cluster = TestCluster::start(&STEADY).await.unwrap();
    let client = Client::connect(cluster.client_addresses()).unwrap();
    let leader = settled(&client, &[1, 2, 3]).await;
    let term = leader_status(&client).await.term;
    let frozen = leader % 3 + 1;
    cluster.node(frozen).unwrap().pause().unwrap();
    let refused = client.transfer_leader(Some(frozen)).await.unwrap_err();
    let status = leader_status(&client).await;
    assert_eq!((status.term, status.leader_id), (term, Some(leader)), "the leader or term changed: {refused}");
    cluster.node(frozen).unwrap().resume().unwrap();
    settled(&client, &[1, 2, 3]).await;
}
