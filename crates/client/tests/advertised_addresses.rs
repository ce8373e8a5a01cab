//! Tests for advertised addresses that the client cannot connect to.

use std::io;
use std::net::SocketAddr;
use std::sync::Arc;
use std::time::Duration;

use crate::fake::consume::{attached, deliver, lease, next};
use crate::fake::{FakeNode, cluster_status, dead_address, delivery, long_timeouts};
use dwell_client::{Client, ConsumeOptions, QueueSettings};
use dwell_transport::{Connection, Incoming, Tcp, Transport};
use futures::future::BoxFuture;
use tokio_util::sync::CancellationToken;

/// A transport on which connection attempts to `blocked` hang until `opened` is cancelled.
#[derive(Debug, Clone)]
struct Firewall {
    blocked: String,
    opened: CancellationToken,
}

impl Transport for Firewall {
    fn connect(&self, authority: String) -> BoxFuture<'static, io::Result<Connection>> {
        let firewall = self.clone();
        Box::pin(async move {
            if authority == firewall.blocked {
                firewall.opened.cancelled().await;
            }
            Tcp::default().connect(authority).await
        })
    }

    fn listen(&self, address: SocketAddr) -> BoxFuture<'static, io::Result<Incoming>> {
        Tcp::default().listen(address)
    }
}

/// Returns a client that can only reach `follower`, and a token that makes `leader` reachable too.
fn behind_firewall(follower: &FakeNode, leader: &FakeNode) -> (Client, CancellationToken) {
    let mut status = cluster_status(2, &[(1, &follower.address), (2, &leader.address)]);
    for (node_id, node) in [(1, follower), (2, leader)] {
        status.node_id = node_id;
        node.script.lock().status = Some(status.clone());
        node.script.lock().leader = Some(leader.address.clone());
    }
    let opened = CancellationToken::new();
    // Without retries, a call fails if it waits for the blocked address.
    let mut options = long_timeouts().retry_deadline(Duration::ZERO);
    options.transport = Arc::new(Firewall { blocked: leader.address.clone(), opened: opened.clone() });
    (Client::connect_with([&follower.address], options).unwrap(), opened)
}

#[tokio::test]
async fn calls_and_streams_use_the_seed_until_the_leader_is_reachable() {
    let mut follower = FakeNode::start().await;
    let mut leader = FakeNode::start().await;
    let (client, opened) = behind_firewall(&follower, &leader);
    for queue in ["first", "second"] {
        client.declare_queue(queue, QueueSettings::default()).await.unwrap();
    }
    assert_eq!(follower.script.lock().declared, ["first", "second"]);
    let (consumer, session) = tokio::join!(client.consume("q", ConsumeOptions::default().credit(10)), async {
        let (session, _) = follower.consume_session().await;
        attached(&session, vec![]).await;
        session
    });
    let mut consumer = consumer.unwrap();
    deliver(&session, vec![delivery(1, 1)]).await;
    let _held = next(&mut consumer).await;

    opened.cancel();
    let (_session, attach) = leader.consume_session().await;
    assert_eq!(attach.holding, [lease(1, 1)]);
    client.declare_queue("third", QueueSettings::default()).await.unwrap();
    assert_eq!(leader.script.lock().declared, ["third"]);
}

#[tokio::test]
async fn the_node_that_answered_discovery_relays_calls_to_a_new_member() {
    let faulty = FakeNode::start().await;
    let relay = FakeNode::start().await;
    let mut status = cluster_status(1, &[(1, &relay.address), (2, &dead_address())]);
    status.cluster_id = "one".into();
    relay.script.lock().cluster = Some("one");
    relay.script.lock().status = Some(status);
    let addresses = [dead_address(), faulty.address.clone(), relay.address.clone()];
    let client = Client::connect_with(addresses, long_timeouts().pin_cluster(true)).unwrap();
    let members = client.discover().await.unwrap().members;
    assert!(!members[1].holds_data);
    client.member_status(&members[1]).await.unwrap();
}
