//! Tests in which consumers request far more data than a node can hold in memory.

mod limited_cluster;
mod publishers;
mod deep;

use std::time::{Duration, Instant};

use amq_protocol::protocol::{AMQPClass, basic};
use bytes::Bytes;
use dwell_client::{
    Binding, Client, ConsumeOptions, ExchangeKind, ExchangeSettings, NamespaceSettings, PublishMessage, QueueSettings,
};
use dwell_local_cluster::LocalNode;
use dwell_proto::v1::Attach;
use dwell_test_support::environment::{READY_TIMEOUT, patient, until};
use dwell_test_support::raw::RawClient;
use dwell_transport::{Tcp, Transport as _};
use futures::StreamExt as _;
use futures::future::join_all;
use lapin::Connection;
use lapin::options::{BasicConsumeOptions, BasicGetOptions};

use self::limited_cluster::LimitedCluster;
use crate::amqp::raw_client::{RawAmqpClient, SHUT, method};

const MIB: usize = 1 << 20;
const LIMIT_BYTES: u64 = 512 << 20;
const PREFETCH: u16 = 100;

#[derive(Debug, Clone, Copy)]
enum Method {
    Grpc,
    GrpcReceive,
    Amqp,
    AmqpNoAck,
    AmqpGet,
}

/// A gRPC or AMQP connection used by a consumer.
enum Link {
    Grpc(Client),
    Amqp(Box<Connection>),
}

impl Method {
    async fn connect(self, node: &LocalNode) -> Link {
        if matches!(self, Method::Grpc | Method::GrpcReceive) {
            let options = patient().follow_leader(false).connect_timeout(READY_TIMEOUT).attempt_timeout(READY_TIMEOUT);
            let options = options.retry_deadline(10 * READY_TIMEOUT);
            let client = Client::connect_with([node.client_address()], options).unwrap();
            client.check_login().await.unwrap();
            return Link::Grpc(client);
        }
        // Use a small frame size, because the `lapin` client's buffers grow in proportion to it.
        let uri = format!("amqp://guest:guest@{}/%2f?frame_max=16384", node.amqp_address());
        Link::Amqp(Box::new(Connection::connect(&uri, Default::default()).await.unwrap()))
    }
}

/// A fanout exchange with one queue for each consumer.
struct Fixture {
    limited: LimitedCluster,
    client: Client,
    leader: u64,
    queues: Vec<String>,
    bodies: Vec<Bytes>,
}

impl Fixture {
    async fn start(consumers: usize, sizes: &[usize]) -> Fixture {
        let limited = LimitedCluster::start(LIMIT_BYTES).await.unwrap();
        let client = Client::connect_with(limited.cluster.client_addresses(), patient()).unwrap();
        client.create_namespace("other", NamespaceSettings::default()).await.unwrap();
        client.with_namespace("other").declare_queue("q", QueueSettings::default()).await.unwrap();
        client.declare_exchange("all", ExchangeSettings::new(ExchangeKind::Fanout)).await.unwrap();
        let queues: Vec<_> = (0..consumers).map(|number| format!("q{number}")).collect();
        join_all(queues.iter().map(async |queue| {
            client.declare_queue(queue, QueueSettings::default().lease_timeout(10 * READY_TIMEOUT)).await.unwrap();
            client.bind(Binding::to_queue("all", queue)).await.unwrap();
        }))
        .await;
        let body =
            |(number, size): (usize, &usize)| Bytes::from(format!("{number:06}|").repeat(size / 7 + 1)).slice(..*size);
        let leader = limited.cluster.leader(READY_TIMEOUT).await.unwrap();
        Fixture { limited, client, leader, queues, bodies: sizes.iter().enumerate().map(body).collect() }
    }

    fn leader_and_follower(&self) -> [&LocalNode; 2] {
        [self.leader, self.leader % 3 + 1].map(|id| self.limited.cluster.node(id).unwrap())
    }

    async fn publish(&self) {
        for body in &self.bodies {
            self.client.publish(vec![PublishMessage::new("key", body.clone()).exchange("all")]).await.unwrap();
        }
    }

    /// Fills all queues and consumes them concurrently. Repeats this for each of `methods`, first through the leader
    /// and then through a follower.
    async fn drain(&self, methods: &[Method]) {
        for &method in methods {
            for (node, role) in self.leader_and_follower().into_iter().zip(["leader", "follower"]) {
                self.publish().await;
                let links: Vec<_> =
                    futures::stream::iter(&self.queues).map(|_| method.connect(node)).buffered(16).collect().await;
                let started = Instant::now();
                let mut pauses = Vec::new();
                let publishing = async {
                    let other = self.client.with_namespace("other");
                    loop {
                        let sent = Instant::now();
                        other.publish(vec![PublishMessage::new("q", "small")]).await.unwrap();
                        pauses.push(sent.elapsed());
                        self.limited.assert_within_limit();
                        tokio::time::sleep(Duration::from_millis(100)).await;
                    }
                };
                tokio::select! {
                    _ = join_all(self.queues.iter().zip(links).map(|(queue, link)| self.consume(method, link, queue))) => {}
                    () = publishing => {}
                }
                let longest = pauses.iter().max().expect("the publisher in the other namespace should make progress");
                let elapsed = started.elapsed();
                let peaks = self.limited.assert_within_limit();
                let count = pauses.len();
                eprintln!(
                    "{method:?} at the {role}: {elapsed:.1?}, peaks {peaks:?} MiB, {count} publishes within {longest:.1?}"
                );
            }
        }
        self.assert_memory_is_released().await;
    }

    /// Consumes a queue, and checks the content and order of the messages.
    async fn consume(&self, method: Method, link: Link, queue: &str) {
        match link {
            Link::Grpc(client) if matches!(method, Method::Grpc) => {
                let options = ConsumeOptions::default().credit(PREFETCH.into());
                let mut consumer = client.consume(queue, options).await.unwrap();
                let acks = consumer.by_ref().take(self.bodies.len()).enumerate().for_each_concurrent(
                    None,
                    async |(number, next)| {
                        let mut delivery = next.unwrap();
                        assert!(std::mem::take(&mut delivery.message).body == self.bodies[number]);
                        delivery.ack().await.unwrap();
                    },
                );
                acks.await;
                consumer.close().await.unwrap();
            }
            Link::Grpc(client) => {
                for body in &self.bodies {
                    let delivery = client.receive(queue, 1, Duration::ZERO).await.unwrap().remove(0);
                    assert!(delivery.message.body == body);
                    delivery.ack().await.unwrap();
                }
            }
            Link::Amqp(connection) => self.consume_amqp(method, &connection, queue).await,
        }
        let described = self.client.describe_queue(queue).await.unwrap();
        let counts = described.counts.unwrap();
        let totals = described.totals;
        // The totals distinguish a lost lease from a duplicate publish.
        assert_eq!((counts.ready, counts.leased), (0, 0), "{queue} after {method:?}: {totals:?}");
    }

    async fn consume_amqp(&self, method: Method, connection: &Connection, queue: &str) {
        let channel = connection.create_channel().await.unwrap();
        channel.basic_qos(PREFETCH, Default::default()).await.unwrap();
        let options = BasicConsumeOptions { no_ack: matches!(method, Method::AmqpNoAck), ..Default::default() };
        let mut consumer = match method {
            Method::AmqpGet => None,
            _ => Some(channel.basic_consume(queue.into(), "".into(), options, Default::default()).await.unwrap()),
        };
        for body in &self.bodies {
            let delivery = match &mut consumer {
                Some(consumer) => consumer.next().await.unwrap().unwrap(),
                None => channel.basic_get(queue.into(), BasicGetOptions::default()).await.unwrap().unwrap().delivery,
            };
            assert!(delivery.data == *body && !delivery.redelivered);
            assert_eq!((delivery.exchange.as_str(), delivery.routing_key.as_str()), ("all", "key"));
            if !options.no_ack {
                delivery.ack(Default::default()).await.unwrap();
            }
        }
        channel.close(200, "".into()).await.unwrap();
        connection.close(200, "".into()).await.unwrap();
    }

    async fn assert_memory_is_released(&self) {
        for node in self.limited.cluster.nodes() {
            let is_zero =
                async || node.http_get("/metrics").await.unwrap().1.contains("\ndwell_delivery_memory_bytes 0\n");
            until("all delivery memory is released", is_zero).await;
        }
    }
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn the_largest_messages_are_delivered_in_order_with_small_ones_by_every_method() {
    let methods = [Method::Grpc, Method::GrpcReceive, Method::AmqpNoAck, Method::AmqpGet];
    Fixture::start(8, &[100, 16 * MIB, 0, 100_000]).await.drain(&methods).await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn stalled_consumers_do_not_starve_others_and_can_resume() {
    let fixture = Fixture::start(122, &[&[MIB; 8][..], &[100_000; 8], &[20_000; 8]].concat()).await;
    let (healthy, stalled) = fixture.queues.split_at(2);
    let mut grpc = Vec::new();
    let mut amqp = Vec::new();
    for (queues, node) in stalled.chunks(2).zip(fixture.leader_and_follower().into_iter().cycle()) {
        let mut raw = RawClient::connect_with_window(&node.client_address(), Some(1 << 16)).await.unwrap();
        let attach = Attach { queue: queues[0].clone(), credit: PREFETCH.into(), ..Default::default() };
        grpc.push(raw.attach(attach).await.unwrap());
        let socket = Tcp::default().connect(node.amqp_address()).await.unwrap();
        let mut client = RawAmqpClient::open(socket, "PLAIN", "\0guest\0guest").await.unwrap();
        let consume = basic::Consume { queue: queues[1].as_str().into(), ..Default::default() };
        client.request(&[method(AMQPClass::Basic(basic::AMQPMethod::Consume(consume)))]).await;
        amqp.push(client);
    }
    fixture.publish().await;
    let [leader, follower] = fixture.leader_and_follower();
    fixture.consume(Method::Grpc, Method::Grpc.connect(follower).await, &healthy[0]).await;
    fixture.consume(Method::Amqp, Method::Amqp.connect(leader).await, &healthy[1]).await;
    let other = fixture.client.with_namespace("other");
    other.publish(vec![PublishMessage::new("q", vec![0; 16 * MIB])]).await.unwrap();
    assert_eq!(other.receive("q", 1, Duration::ZERO).await.unwrap().len(), 1);
    let (_, metrics) = leader.http_get("/metrics").await.unwrap();
    assert!(!metrics.contains("\ndwell_deliveries_throttled_total 0\n"), "deliveries should be throttled");

    // Resume only the last four consumers, which are spread across both nodes. Disconnect all other consumers.
    for (mut consumer, mut client) in grpc.into_iter().zip(amqp).rev().take(4) {
        let deliveries = consumer.take(fixture.bodies.len()).await.unwrap();
        assert!(deliveries.into_iter().map(|delivery| delivery.message.unwrap().body).eq(&fixture.bodies));
        let mut delivered = 0;
        while delivered < fixture.bodies.len() {
            let frame = client.read_frame().await;
            assert!(frame != SHUT && !frame.contains("Close"), "{frame}");
            delivered += usize::from(frame.contains("Deliver("));
        }
    }
    eprintln!("peaks {:?} MiB", fixture.limited.assert_within_limit());
    fixture.assert_memory_is_released().await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_limit_that_is_too_small_is_refused_at_start() {
    let error = LimitedCluster::start(256 << 20).await.err().expect("startup should fail").to_string();
    assert!(error.contains("the memory limit is 256 MiB, but this configuration needs at least 375 MiB"), "{error}");
}
