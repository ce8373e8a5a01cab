//! Tests for closing AMQP channels and connections.

use amq_protocol::frame::{AMQPContentHeader, AMQPFrame};
use amq_protocol::protocol::{AMQPClass, basic, channel, connection};
use dwell_amqp::{Backend, Gateway, GatewayOptions};
use dwell_transport::{Connection as Socket, Tcp, Transport as _};

use super::raw_client::{RawAmqpClient, method};
use super::*;

async fn guest(socket: Socket) -> RawAmqpClient {
    RawAmqpClient::open(socket, "PLAIN", "\0guest\0guest").await.unwrap()
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn closing_a_channel_reports_a_failed_publish() {
    let cluster = TestCluster::start_nodes(1, &[]).await.unwrap();
    let mut client = guest(Tcp::default().connect(cluster.nodes()[0].amqp_address()).await.unwrap()).await;
    let publish = basic::Publish { exchange: "nowhere".into(), ..Default::default() };
    let frames = [
        method(AMQPClass::Basic(basic::AMQPMethod::Publish(publish))),
        AMQPFrame::Header(1, AMQPContentHeader { class_id: 60, body_size: 0, properties: Default::default() }),
        method(AMQPClass::Channel(channel::AMQPMethod::Close(Default::default()))),
    ];
    let reply = client.request(&frames).await;
    assert!(reply.contains("NOT_FOUND"), "{reply}");
    let reply = client.read_frame().await;
    assert!(reply.contains("CloseOk"), "{reply}");
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_client_can_keep_writing_after_either_side_closes_the_connection() {
    let cluster = TestCluster::start_nodes(1, &[]).await.unwrap();
    let close = AMQPFrame::Method(0, AMQPClass::Connection(connection::AMQPMethod::Close(Default::default())));
    let violation = method(AMQPClass::Channel(channel::AMQPMethod::Open(channel::Open {})));
    for (frame, expected) in [(close, "CloseOk"), (violation, "CHANNEL_ERROR")] {
        let mut client = guest(Tcp::default().connect(cluster.nodes()[0].amqp_address()).await.unwrap()).await;
        client.send(&[frame]).await;
        // Write more than the socket buffers can hold.
        for _ in 0..512 {
            client.send(&[AMQPFrame::Body(1, vec![0; 60_000])]).await;
        }
        let reply = client.read_frame().await;
        assert!(reply.contains(expected), "{reply}");
    }
}

fn gateway_options() -> GatewayOptions {
    let memory = dwell_pools::DeliveryMemory::new(1 << 20, 1 << 20);
    GatewayOptions {
        body_bytes_max: 1024,
        identity: Default::default(),
        accepts_certificates: false,
        memory,
        serve_amqp1: None,
    }
}

/// Runs `gateway` in this process so that a test can fast-forward its clock. Returns a function that connects to it.
fn serve(gateway: Gateway, cluster: &TestCluster) -> impl Fn() -> Socket + use<> {
    let (sockets, incoming) = futures::channel::mpsc::unbounded::<Socket>();
    let behind = Backend::Grpc { addresses: cluster.client_addresses(), options: Box::default() };
    tokio::spawn(gateway.serve(incoming.map(Ok).boxed(), behind));
    move || {
        let (ours, theirs) = tokio::io::duplex(1 << 16);
        assert!(sockets.unbounded_send(Socket::new(theirs)).is_ok());
        Socket::new(ours)
    }
}

#[tokio::test]
async fn each_removal_of_the_node_closes_its_connections() {
    let cluster = TestCluster::start_nodes(1, &[]).await.unwrap();
    let (removal, is_removed) = tokio::sync::watch::channel(false);
    let gateway = Gateway::new(gateway_options(), &Default::default(), Default::default()).unwrap();
    let connect = serve(gateway.with_removal(is_removed), &cluster);
    for _ in 0..2 {
        let mut client = guest(connect()).await;
        removal.send_replace(true);
        let reply = client.read_frame().await;
        assert!(reply.contains("320") && reply.contains("removed"), "{reply}");
        removal.send_replace(false);
    }
}

#[tokio::test]
async fn a_consumer_connection_is_closed_after_30_seconds_without_a_leader() {
    let cluster = TestCluster::start_nodes(1, &[]).await.unwrap();
    cluster.client().declare_queue("work", Default::default()).await.unwrap();
    let gateway = Gateway::new(gateway_options(), &Default::default(), Default::default()).unwrap();
    let mut client = guest(serve(gateway, &cluster)()).await;
    let consume = basic::Consume { queue: "work".into(), ..Default::default() };
    let reply = client.request(&[method(AMQPClass::Basic(basic::AMQPMethod::Consume(consume)))]).await;
    assert!(reply.contains("ConsumeOk"), "{reply}");

    let alive = tokio::time::Instant::now();
    cluster.kill_all().await.unwrap();
    tokio::time::pause();
    let reply = tokio::time::timeout(Duration::from_secs(40), client.read_frame()).await.unwrap();
    assert!(reply.contains("320") && reply.contains("CONNECTION_FORCED"), "{reply}");
    assert!(alive.elapsed() > Duration::from_secs(29), "after {:?}", alive.elapsed());
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn shutdown_requeues_unacked_deliveries() {
    let cluster = TestCluster::start(&[LONG_SHUTDOWN_TIMEOUT]).await.unwrap();
    for leads in [false, true] {
        let leader = cluster.leader(READY_TIMEOUT).await.unwrap();
        let node = cluster.nodes().iter().find(|node| (node.id() == leader) == leads).unwrap();
        let (_connection, channel) = channel_of(node).await;
        let queue = format!("held-at-{}", node.id());
        declare(&channel, &queue, &[]).await;
        assert!(publish(&channel, &queue, "order", BasicProperties::default()).await);
        let mut consumer = consume(&channel, &queue, BasicConsumeOptions::default()).await;
        let _held = consumer.next().await.unwrap().unwrap();

        stop_gracefully(node).await;
        let (_connection, other) = channel_of(cluster.node(node.id() % 3 + 1).unwrap()).await;
        assert_eq!(ready(&other, &queue).await.unwrap(), 1);
        let error = consumer.next().await.unwrap().unwrap_err().to_string();
        assert!(error.contains("shutdown"), "{error}");
        node.start().unwrap();
        cluster.wait_ready(READY_TIMEOUT).await.unwrap();
    }
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_stalled_client_does_not_block_shutdown() {
    // Use far more data than the socket buffers can hold.
    const MESSAGES: u32 = 48;
    let cluster = TestCluster::start(&[LONG_SHUTDOWN_TIMEOUT]).await.unwrap();
    let node = cluster.node(1).unwrap();
    let (_connection, other) = channel_of(cluster.node(2).unwrap()).await;
    declare(&other, "large", &[]).await;
    for _ in 0..MESSAGES {
        assert!(publish(&other, "large", &"x".repeat(1 << 20), BasicProperties::default()).await);
    }
    let mut client = guest(Tcp::default().connect(node.amqp_address()).await.unwrap()).await;
    let consume = basic::Consume { queue: "large".into(), ..Default::default() };
    client.request(&[method(AMQPClass::Basic(basic::AMQPMethod::Consume(consume)))]).await;
    let mut before = 0;
    until("backpressure stops the deliveries", async || {
        let (_, metrics) = node.http_get("/metrics").await.unwrap();
        let delivered = metrics.lines().find_map(|line| line.strip_prefix("dwell_amqp_delivered_total "));
        let delivered: u32 = delivered.unwrap().parse().unwrap();
        delivered >= 8 && std::mem::replace(&mut before, delivered) == delivered
    })
    .await;

    stop_gracefully(node).await;
    assert_eq!(ready(&other, "large").await.unwrap(), MESSAGES);
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn shutdown_closes_a_connection_whose_deliveries_cannot_be_requeued() {
    // The node exits before the cleanup timeout of a connection expires.
    let cluster = TestCluster::start(&[("DWELL_SHUTDOWN_TIMEOUT_MS", "9000")]).await.unwrap();
    let follower = cluster.node(cluster.leader(READY_TIMEOUT).await.unwrap() % 3 + 1).unwrap();
    let (_connection, channel) = channel_of(follower).await;
    declare(&channel, "work", &[]).await;
    assert!(publish(&channel, "work", "order", BasicProperties::default()).await);
    let mut consumer = consume(&channel, "work", BasicConsumeOptions::default()).await;
    let _held = consumer.next().await.unwrap().unwrap();

    for other in cluster.nodes().iter().filter(|node| node.id() != follower.id()) {
        other.kill().await.unwrap();
    }
    follower.stop().await.unwrap();
    let error = consumer.next().await.unwrap().unwrap_err().to_string();
    assert!(error.contains("shutdown"), "{error}");
}
