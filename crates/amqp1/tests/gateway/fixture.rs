//! A cluster with a gateway in the test's process.

use dwell_amqp::{Backend, Gateway, GatewayOptions, PublishLimits};
use dwell_client::{Client, PublishMessage, QueueCounts, QueueSettings};
use dwell_pools::DeliveryMemory;
use dwell_test_support::environment::{TestCluster, until};
use dwell_transport::Connection as Socket;
use futures::StreamExt as _;
use futures::channel::mpsc;
use tokio_util::sync::CancellationToken;

use crate::raw_client::RawClient;

pub const QUEUE: &str = "orders";
pub const BODY_BYTES_MAX: usize = 2 << 20;

pub struct Fixture {
    pub cluster: TestCluster,
    pub client: Client,
    pub memory: DeliveryMemory,
    pub stopping: CancellationToken,
    sockets: mpsc::UnboundedSender<Socket>,
}

impl Fixture {
    /// Starts one node with [`QUEUE`].
    pub async fn start(settings: QueueSettings) -> Fixture {
        let fixture = Fixture::of(TestCluster::start_nodes(1, &[]).await.unwrap());
        fixture.client.declare_queue(QUEUE, settings).await.unwrap();
        fixture
    }

    /// Starts a gateway whose pools are smaller than the largest message.
    pub fn of(cluster: TestCluster) -> Fixture {
        let memory = DeliveryMemory::new(1 << 20, 1 << 20);
        let options = GatewayOptions {
            body_bytes_max: BODY_BYTES_MAX,
            identity: Default::default(),
            accepts_certificates: false,
            memory: memory.clone(),
            serve_amqp1: Some(dwell_amqp1::serve),
        };
        let stopping = CancellationToken::new();
        let gateway = Gateway::new(options, &prometheus::Registry::new(), stopping.clone()).unwrap();
        let gateway = gateway.with_publish_limits(PublishLimits { body_bytes: 1 << 20, transaction_bytes: 1 << 20 });

        let (sockets, incoming) = mpsc::unbounded();
        let backend = Backend::Grpc { addresses: cluster.client_addresses(), options: Box::default() };
        tokio::spawn(gateway.serve(incoming.map(Ok).boxed(), backend));
        Fixture { client: cluster.client(), cluster, memory, stopping, sockets }
    }

    pub fn socket(&self) -> Socket {
        let (ours, theirs) = tokio::io::duplex(1 << 16);
        assert!(self.sockets.unbounded_send(Socket::new(theirs)).is_ok());
        Socket::new(ours)
    }

    pub async fn connect(&self) -> RawClient {
        RawClient::open(self.socket(), None, "localhost").await.unwrap()
    }

    /// Connects, and attaches a receiver of [`QUEUE`].
    pub async fn consumer(&self, credit: u32) -> (RawClient, u32) {
        let mut client = self.connect().await;
        let link = client.receiver(QUEUE).await;
        client.grant(link, credit).await;
        (client, link)
    }

    /// Publishes messages to [`QUEUE`] whose bodies count from 0.
    pub async fn fill(&self, count: usize) {
        let messages: Vec<_> = (0..count).map(|number| PublishMessage::new(QUEUE, number.to_string())).collect();
        for batch in messages.chunks(1000) {
            self.client.publish(batch.to_vec()).await.unwrap();
        }
    }

    pub async fn counts(&self) -> QueueCounts {
        self.client.describe_queue(QUEUE).await.unwrap().counts.unwrap()
    }

    /// Waits until [`QUEUE`] has these numbers of ready, scheduled and leased messages.
    pub async fn until_counts(&self, expected: (u64, u64, u64)) {
        until(&format!("the counts are {expected:?}"), async || {
            let QueueCounts { ready, scheduled, leased, .. } = self.counts().await;
            (ready, scheduled, leased) == expected
        })
        .await;
    }
}
