//! What a client is told when its channel or its connection ends.

use std::sync::Arc;

use amq_protocol::frame::{AMQPContentHeader, AMQPFrame};
use amq_protocol::protocol::{AMQPClass, basic, channel};
use dwell_amqp::{Cluster, Door, DoorOptions};
use dwell_transport::{Connection as Socket, Tcp, Transport as _};

use super::by_hand::{ByHand, method};
use super::*;

async fn guest(socket: Socket) -> ByHand {
    ByHand::open(socket, "PLAIN", "\0guest\0guest").await.unwrap()
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn who_closes_a_channel_behind_a_publish_that_fails_is_told_of_that() {
    let cluster = TestCluster::start_nodes(1, &[]).await.unwrap();
    let mut client = guest(Tcp::default().connect(cluster.nodes()[0].amqp_address()).await.unwrap()).await;
    let publish = basic::Publish { exchange: "nowhere".into(), ..Default::default() };
    let frames = [
        method(AMQPClass::Basic(basic::AMQPMethod::Publish(publish))),
        AMQPFrame::Header(1, AMQPContentHeader { class_id: 60, body_size: 0, properties: Default::default() }),
        method(AMQPClass::Channel(channel::AMQPMethod::Close(Default::default()))),
    ];
    let said = client.ask(&frames).await;
    assert!(said.contains("NOT_FOUND"), "{said}");
    let said = client.hear().await;
    assert!(said.contains("CloseOk"), "{said}");
}

/// The door is in this process, so that its time can be skipped.
#[tokio::test]
async fn a_consumers_connection_is_closed_when_no_leader_was_reached_for_half_a_minute() {
    let cluster = TestCluster::start_nodes(1, &[]).await.unwrap();
    cluster.client().declare_queue("work", Default::default()).await.unwrap();
    let memory = dwell_flow::DeliveryMemory::new(1 << 20, 1 << 20);
    let options = DoorOptions { body_bytes_max: 1024, identity: Default::default(), takes_certificates: false, memory };
    let door = Door::new(options, &Default::default(), Default::default()).unwrap();
    let (ours, theirs) = tokio::io::duplex(1 << 16);
    let behind = Cluster { addresses: cluster.client_addresses(), way: Arc::new(|_| ClientOptions::default()) };
    tokio::spawn(door.serve(futures::stream::iter([Ok(Socket::new(theirs))]).boxed(), behind));
    let mut client = guest(Socket::new(ours)).await;
    let consume = basic::Consume { queue: "work".into(), ..Default::default() };
    let said = client.ask(&[method(AMQPClass::Basic(basic::AMQPMethod::Consume(consume)))]).await;
    assert!(said.contains("ConsumeOk"), "{said}");

    let alive = tokio::time::Instant::now();
    cluster.kill_all().await.unwrap();
    tokio::time::pause();
    let said = tokio::time::timeout(Duration::from_secs(40), client.hear()).await.unwrap();
    assert!(said.contains("320") && said.contains("CONNECTION_FORCED"), "{said}");
    assert!(alive.elapsed() > Duration::from_secs(29), "after {:?}", alive.elapsed());
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_node_that_is_told_to_stop_gives_back_what_its_clients_hold_and_ends() {
    let cluster = TestCluster::start(&[PATIENT_STOP]).await.unwrap();
    for leads in [false, true] {
        let leader = cluster.leader(READY_TIMEOUT).await.unwrap();
        let node = cluster.nodes().iter().find(|node| (node.id() == leader) == leads).unwrap();
        let (_connection, channel) = channel_of(node).await;
        let queue = format!("held-at-{}", node.id());
        declare(&channel, &queue, &[]).await;
        assert!(publish(&channel, &queue, "order", BasicProperties::default()).await);
        let mut consumer = consume(&channel, &queue, BasicConsumeOptions::default()).await;
        let _held = consumer.next().await.unwrap().unwrap();

        stop_in_order(node).await;
        let (_connection, other) = channel_of(cluster.node(node.id() % 3 + 1).unwrap()).await;
        assert_eq!(ready(&other, &queue).await.unwrap(), 1);
        let told = consumer.next().await.unwrap().unwrap_err().to_string();
        assert!(told.contains("shutdown"), "{told}");
        node.start().unwrap();
        cluster.wait_ready(READY_TIMEOUT).await.unwrap();
    }
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_client_that_does_not_read_holds_no_stop_up() {
    // Far more than a socket takes.
    const MESSAGES: u32 = 48;
    let cluster = TestCluster::start(&[PATIENT_STOP]).await.unwrap();
    let (node, (_connection, other)) = (cluster.node(1).unwrap(), channel_of(cluster.node(2).unwrap()).await);
    declare(&other, "large", &[]).await;
    for _ in 0..MESSAGES {
        assert!(publish(&other, "large", &"x".repeat(1 << 20), BasicProperties::default()).await);
    }
    let mut client = guest(Tcp::default().connect(node.amqp_address()).await.unwrap()).await;
    let consume = basic::Consume { queue: "large".into(), ..Default::default() };
    client.ask(&[method(AMQPClass::Basic(basic::AMQPMethod::Consume(consume)))]).await;
    let mut before = 0;
    until("as many wait for the socket as may", async || {
        let (_, metrics) = node.http_get("/metrics").await.unwrap();
        let delivered = metrics.lines().find_map(|line| line.strip_prefix("dwell_amqp_delivered_total "));
        let delivered: u32 = delivered.unwrap().parse().unwrap();
        delivered >= 8 && std::mem::replace(&mut before, delivered) == delivered
    })
    .await;

    stop_in_order(node).await;
    assert_eq!(ready(&other, "large").await.unwrap(), MESSAGES);
}
