//! Tests in which publishers send far more data than a node's memory limit allows it to hold.

use std::time::Duration;

use amq_protocol::frame::{AMQPContentHeader, AMQPFrame};
use amq_protocol::protocol::{AMQPClass, basic};
use bytes::Bytes;
use dwell_client::{PublishMessage, PublisherOptions};
use dwell_local_cluster::LocalNode;
use dwell_transport::{Tcp, Transport as _};
use futures::StreamExt as _;
use futures::future::join_all;

use super::{Fixture, Link, MIB, Method};
use crate::amqp::raw_client::{RawAmqpClient, method};

const PUBLISHERS: usize = 400;
const FRAME_BYTES: usize = 32 * 1024;

async fn connect_amqp(node: &LocalNode) -> RawAmqpClient {
    let socket = Tcp::default().connect(node.amqp_address()).await.unwrap();
    RawAmqpClient::open(socket, "PLAIN", "\0guest\0guest").await.unwrap()
}

/// Starts an AMQP publish with a declared body size of `bytes`, and sends the first `sent` bytes of the body.
async fn publish_amqp(client: &mut RawAmqpClient, bytes: usize, sent: usize) {
    let publish = basic::Publish { routing_key: "q0".into(), ..Default::default() };
    let header = AMQPContentHeader { class_id: 60, body_size: bytes as u64, properties: Default::default() };
    client.send(&[method(AMQPClass::Basic(basic::AMQPMethod::Publish(publish))), AMQPFrame::Header(1, header)]).await;
    for _ in 0..sent / FRAME_BYTES {
        client.send(&[AMQPFrame::Body(1, vec![7; FRAME_BYTES])]).await;
    }
}

/// The node that the publishers connect to.
pub(super) enum Role {
    Leader,
    Follower,
}

/// Opens many connections and publishes 1 MiB on each, leaving them all open.
pub(super) async fn many_publishers(method: Method, role: Role) {
    let fixture = Fixture::start(1, &[]).await;
    let [leader, follower] = fixture.leader_and_follower();
    let node = match role {
        Role::Leader => leader,
        Role::Follower => follower,
    };
    let body = Bytes::from(vec![7; MIB]);
    let links: Vec<_> = futures::stream::iter(0..PUBLISHERS).map(|_| method.connect(node)).buffered(16).collect().await;
    let publishing = join_all(links.iter().map(async |link| match link {
        Link::Grpc(client) => {
            let publisher = client.publisher(PublisherOptions::default());
            publisher.publish_one(PublishMessage::new("q0", body.clone())).await.unwrap();
            Some(publisher)
        }
        Link::Amqp(connection) => {
            let channel = connection.create_channel().await.unwrap();
            channel.confirm_select(Default::default()).await.unwrap();
            let sent = channel.basic_publish("".into(), "q0".into(), Default::default(), &body, Default::default());
            assert!(sent.await.unwrap().await.unwrap().is_ack());
            None
        }
    }));
    let mut publishing = std::pin::pin!(publishing);
    while tokio::time::timeout(Duration::from_millis(100), &mut publishing).await.is_err() {
        fixture.limited.assert_within_limit();
    }
    assert_eq!(fixture.client.queue_counts("q0").await.unwrap().ready, PUBLISHERS as u64);
    eprintln!("{method:?} at node {}: peaks {:?} MiB", node.id(), fixture.limited.assert_within_limit());
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn many_grpc_publishers_stay_within_the_limit_of_a_follower() {
    many_publishers(Method::Grpc, Role::Follower).await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn many_amqp_publishers_stay_within_the_limit_of_a_leader() {
    many_publishers(Method::Amqp, Role::Leader).await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn incomplete_amqp_bodies_stay_within_the_limit_and_are_released() {
    let fixture = Fixture::start(1, &[]).await;
    let [leader, _] = fixture.leader_and_follower();
    let mut clients = join_all((0..80).map(|_| connect_amqp(leader))).await;
    // Backpressure prevents most of these publishes from finishing.
    let sending = join_all(clients.iter_mut().map(|client| publish_amqp(client, 16 * MIB, 15 * MIB)));
    let _ = tokio::time::timeout(Duration::from_secs(3), sending).await;
    fixture.client.publish(vec![PublishMessage::new("q0", vec![7; MIB])]).await.unwrap();
    drop(clients);
    let mut client = connect_amqp(leader).await;
    publish_amqp(&mut client, 16 * MIB, 16 * MIB).await;
    super::until("the message is stored", async || fixture.client.queue_counts("q0").await.unwrap().ready == 2).await;
    eprintln!("peaks {:?} MiB", fixture.limited.assert_within_limit());
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn open_amqp_transactions_stay_within_the_limit_and_are_released() {
    let fixture = Fixture::start(1, &[]).await;
    let Link::Amqp(connection) = Method::Amqp.connect(fixture.leader_and_follower()[0]).await else { unreachable!() };
    let body = vec![7; MIB];
    let begin = async |messages| {
        let channel = connection.create_channel().await?;
        for _ in 0..messages {
            // Waiting for the reply to `tx.select` also ensures that the previous publish has been processed.
            channel.tx_select().await?;
            channel.basic_publish("".into(), "q0".into(), Default::default(), &body, Default::default()).await?;
        }
        channel.tx_select().await.map(|()| channel)
    };
    let small = begin(1).await.unwrap();
    let mut large = Vec::new();
    for _ in 0..25 {
        large.push(begin(25).await);
        fixture.limited.assert_within_limit();
    }
    assert!(large.iter().all(Result::is_err));
    small.tx_commit().await.unwrap();
    for _ in 0..5 {
        begin(3).await.unwrap().tx_commit().await.unwrap();
    }
    assert_eq!(fixture.client.queue_counts("q0").await.unwrap().ready, 16);
}
