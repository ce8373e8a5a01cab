//! An in-process cluster of three nodes, and client helpers.

use std::collections::BTreeSet;
use std::net::{IpAddr, Ipv4Addr, SocketAddr};
use std::sync::Arc;
use std::time::{Duration, Instant};

use dwell_proto::v1;
use dwell_proto::v1::cluster_client::ClusterClient;
use dwell_proto::v1::exchanges_client::ExchangesClient;
use dwell_proto::v1::inventory_client::InventoryClient;
use dwell_proto::v1::messages_client::MessagesClient;
use dwell_proto::v1::queues_client::QueuesClient;
use dwell_proto::v1::schedules_client::SchedulesClient;
use dwell_server::{Config, Extensions, Member, Pusher};
use tokio::runtime::{Builder, Runtime};
use tonic::transport::{Channel, Endpoint};

pub const START_TIMEOUT: Duration = Duration::from_secs(30);

/// A running cluster. Dropping it stops the nodes.
pub struct Cluster {
    /// The runtime that the nodes run on. `None` only during `drop`.
    runtime: Option<Runtime>,
    /// The data directory. It must outlive the nodes so that their databases can flush at shutdown. A failed flush
    /// blocks the flushes of other tests for several seconds.
    _directory: tempfile::TempDir,
}

impl Drop for Cluster {
    fn drop(&mut self) {
        if let Some(runtime) = self.runtime.take() {
            // Shut down the runtime on a separate thread, because blocking is not allowed in an async context.
            let ended = std::thread::spawn(move || runtime.shutdown_timeout(START_TIMEOUT)).join();
            assert!(ended.is_ok() || std::thread::panicking());
        }
    }
}

/// The gRPC service clients for one node, usually a follower.
#[derive(Clone)]
pub struct Client {
    pub messages: MessagesClient<Channel>,
    pub queues: QueuesClient<Channel>,
    pub exchanges: ExchangesClient<Channel>,
    pub inventory: InventoryClient<Channel>,
    pub schedules: SchedulesClient<Channel>,
    /// The underlying gRPC channel, for creating clients of other services.
    pub channel: Channel,
}

/// Starts a cluster and connects to a follower, so that requests are forwarded to the leader.
pub async fn client_of_a_follower() -> (Cluster, Client) {
    let (cluster, addresses) = start(|config| config);
    let client = connect(follower(&addresses, None).await);
    (cluster, client)
}

/// Like [`client_of_a_follower`], but also declares the queue `q`.
pub async fn client_with_queue(settings: v1::QueueSettings) -> (Cluster, Client) {
    let (cluster, mut client) = client_of_a_follower().await;
    client.declare("q", settings).await;
    (cluster, client)
}

/// Starts a cluster, applying `configure` to each node's configuration. Returns the cluster and its client addresses.
pub fn start(configure: impl Fn(Config) -> Config) -> (Cluster, Vec<SocketAddr>) {
    start_with(None, configure)
}

/// Like [`start`], but gives every node `pusher`.
pub fn start_with(
    pusher: Option<&Arc<dyn Pusher>>,
    configure: impl Fn(Config) -> Config,
) -> (Cluster, Vec<SocketAddr>) {
    let directory = tempfile::tempdir().unwrap();
    let addresses: Vec<[SocketAddr; 3]> = (0..3).map(|_| free_addresses()).collect();
    let members = addresses.iter().zip(1..).map(|([client, peer, _], node_id)| Member {
        node_id,
        peer_address: peer.to_string(),
        client_address: client.to_string(),
    });
    let members: Vec<Member> = members.collect();
    let runtime = Builder::new_multi_thread().worker_threads(2).enable_all().build().unwrap();
    for ([client, peer, http], node_id) in addresses.iter().zip(1..) {
        let config = Config {
            node_id,
            data_dir: directory.path().join(node_id.to_string()),
            client_address: *client,
            peer_address: *peer,
            http_address: *http,
            members: members.clone(),
            state_memory_bytes: 32 << 20,
            // Long timeouts prevent spurious elections on a busy machine. These tests do not cover elections.
            election_timeout_ms_min: 10_000,
            election_timeout_ms_max: 11_000,
            amqp_enabled: false,
            api_enabled: false,
            ..Config::default()
        };
        let config = configure(config);
        let extensions = Extensions { pusher: pusher.cloned(), ..Extensions::default() };
        runtime.spawn(async move { dwell_server::run(config, extensions).await.unwrap() });
    }
    let cluster = Cluster { runtime: Some(runtime), _directory: directory };
    (cluster, addresses.iter().map(|[client, ..]| *client).collect())
}

fn free_addresses() -> [SocketAddr; 3] {
    let ports: [u16; 3] = dwell_local_cluster::free_ports(3).unwrap().try_into().unwrap();
    ports.map(|port| (Ipv4Addr::LOCALHOST, port).into())
}

/// Waits until all nodes agree on the leader, and returns the address of a follower.
pub async fn follower(addresses: &[SocketAddr], authorization: Option<&str>) -> SocketAddr {
    let leader = leader(addresses, authorization).await;
    *addresses.iter().cycle().skip_while(|address| **address != leader).nth(1).unwrap()
}

/// Waits until all nodes agree on the leader, and returns its address.
pub async fn leader(addresses: &[SocketAddr], authorization: Option<&str>) -> SocketAddr {
    let deadline = Instant::now() + START_TIMEOUT;
    while Instant::now() < deadline {
        let mut leaders = BTreeSet::new();
        for address in addresses {
            let mut request = tonic::Request::new(v1::GetClusterStatusRequest {});
            if let Some(authorization) = authorization {
                request.metadata_mut().insert("authorization", authorization.parse().unwrap());
            }
            let status = ClusterClient::new(channel(*address)).get_cluster_status(request).await;
            leaders.insert(status.ok().and_then(|status| status.into_inner().leader_id));
        }
        if let (1, Some(Some(leader))) = (leaders.len(), leaders.first()) {
            return addresses[*leader as usize - 1];
        }
        tokio::time::sleep(Duration::from_millis(50)).await;
    }
    panic!("the nodes did not agree on a leader");
}

pub fn channel(address: SocketAddr) -> Channel {
    channel_from(Ipv4Addr::LOCALHOST.into(), address)
}

/// Returns a channel that connects to `address` from the local address `source`.
pub fn channel_from(source: IpAddr, address: SocketAddr) -> Channel {
    Endpoint::from_shared(format!("http://{address}")).unwrap().local_address(Some(source)).connect_lazy()
}

/// Connects to one node.
pub fn connect(address: SocketAddr) -> Client {
    let channel = channel(address);
    Client {
        messages: MessagesClient::new(channel.clone()),
        queues: QueuesClient::new(channel.clone()),
        exchanges: ExchangesClient::new(channel.clone()),
        inventory: InventoryClient::new(channel.clone()),
        schedules: SchedulesClient::new(channel.clone()),
        channel,
    }
}

impl Client {
    pub async fn declare(&mut self, queue: &str, settings: v1::QueueSettings) {
        let request = v1::DeclareQueueRequest { queue: queue.into(), settings: Some(settings), ..Default::default() };
        self.queues.declare_queue(request).await.unwrap();
    }

    pub async fn publish(
        &mut self,
        messages: Vec<v1::PublishMessage>,
    ) -> Result<Vec<v1::PublishResult>, tonic::Status> {
        let request = v1::PublishRequest { messages, ..Default::default() };
        Ok(self.messages.publish(request).await?.into_inner().results)
    }

    /// Receives up to `messages_max` messages. Waits if none are ready.
    pub async fn receive(&mut self, queue: &str, messages_max: u32) -> Vec<v1::Delivery> {
        let request = v1::ReceiveRequest { queue: queue.into(), messages_max, wait_ms: 25_000, ..Default::default() };
        self.messages.receive(request).await.unwrap().into_inner().deliveries
    }

    pub async fn ack(&mut self, queue: &str, delivery: &v1::Delivery) {
        let request = v1::AckRequest { queue: queue.into(), leases: vec![lease_of(delivery)] };
        assert_eq!(self.messages.ack(request).await.unwrap().into_inner().lost, []);
    }

    pub async fn describe(&mut self, queue: &str) -> v1::Queue {
        let request = v1::DescribeQueueRequest { queue: queue.into(), ..Default::default() };
        self.queues.describe_queue(request).await.unwrap().into_inner().queue.unwrap()
    }
}

/// Returns a message addressed to `queue`.
pub fn message(queue: &str, body: impl Into<bytes::Bytes>) -> v1::PublishMessage {
    v1::PublishMessage {
        routing_key: queue.into(),
        message: Some(v1::Message { body: body.into(), ..Default::default() }),
        ..Default::default()
    }
}

pub fn delayed(queue: &str, delay_ms: i64) -> v1::PublishMessage {
    let timing = v1::Timing { visible: Some(v1::timing::Visible::DelayMs(delay_ms)), ..Default::default() };
    v1::PublishMessage { timing: Some(timing), ..message(queue, "delayed") }
}

/// Returns a message with the ID `m` for the queue `q`, to be published with the given conflict action.
pub fn upsert(action: v1::ConflictAction, body: &'static str, delay_ms: i64) -> v1::PublishMessage {
    v1::PublishMessage {
        message: Some(v1::Message { message_id: "m".into(), body: body.into(), ..Default::default() }),
        on_conflict: Some(v1::OnConflict { action: action.into(), max_wait_ms: 0 }),
        ..delayed("q", delay_ms)
    }
}

pub fn lease_of(delivery: &v1::Delivery) -> v1::Lease {
    v1::Lease { sequence: delivery.handle.as_ref().unwrap().sequence, token: delivery.token }
}

pub fn bodies_of(deliveries: &[v1::Delivery]) -> Vec<&[u8]> {
    deliveries.iter().map(|delivery| &delivery.message.as_ref().unwrap().body[..]).collect()
}

pub fn batch_of(requests: impl IntoIterator<Item = v1::batched_mutation::Request>) -> v1::MutateBatchRequest {
    let mutations = requests.into_iter().map(|request| v1::BatchedMutation { request: Some(request) });
    v1::MutateBatchRequest { mutations: mutations.collect() }
}
