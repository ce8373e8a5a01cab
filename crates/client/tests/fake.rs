//! A fake Dwell node. Tests control its streaming RPCs directly, and other RPCs return scripted responses.

pub mod consume;

use std::collections::VecDeque;
use std::sync::Arc;
use std::time::Duration;

use dwell_client::ClientOptions;
use dwell_proto::v1::cluster_server::{Cluster, ClusterServer};
use dwell_proto::v1::inventory_server::{Inventory, InventoryServer};
use dwell_proto::v1::messages_server::{Messages, MessagesServer};
use dwell_proto::v1::queues_server::{Queues, QueuesServer};
use dwell_proto::v1::schedules_server::{Schedules, SchedulesServer};
use dwell_proto::{metadata, v1};
use futures::stream::BoxStream;
use futures::{Stream, StreamExt};
use parking_lot::Mutex;
use tokio::net::TcpListener;
use tokio::runtime::Runtime;
use tokio::sync::mpsc;
use tokio_stream::wrappers::{ReceiverStream, TcpListenerStream};
use tonic::{Request, Response, Status, Streaming};

/// The server side of a stream that a client opened.
pub struct Session<Q, R> {
    pub requests: Streaming<Q>,
    responses: mpsc::Sender<Result<R, Status>>,
}

impl<Q, R> Session<Q, R> {
    /// Waits for the next request.
    pub async fn request(&mut self) -> Q {
        self.requests.message().await.expect("the stream should be open").expect("a request should arrive")
    }

    pub async fn respond(&self, response: R) {
        assert!(self.try_respond(response).await, "the client closed the stream");
    }

    /// Sends a response. Returns `false` if the client has closed the stream.
    pub async fn try_respond(&self, response: R) -> bool {
        self.responses.send(Ok(response)).await.is_ok()
    }

    /// Ends the stream with `status`, unless the client has already closed it.
    pub async fn fail(self, status: Status) {
        let _ = self.responses.send(Err(status)).await;
    }
}

impl ConsumeSession {
    /// Waits for the next request and asserts that it is an `Attach`. Returns the request along with the number that
    /// identifies the consumer on this stream.
    pub async fn attach(&mut self) -> (u32, v1::Attach) {
        let request = self.request().await;
        match request.request {
            Some(v1::consume_request::Request::Attach(attach)) => (request.consumer, attach),
            other => panic!("not an attach: {other:?}"),
        }
    }
}

pub type PublishSession = Session<v1::PublishStreamRequest, v1::PublishStreamResponse>;
pub type ConsumeSession = Session<v1::ConsumeRequest, v1::ConsumeResponse>;

/// A `MutateBatch` request, and the sender of its response.
pub type BatchCall = (v1::MutateBatchRequest, tokio::sync::oneshot::Sender<Result<v1::MutateBatchResponse, Status>>);

/// The node's scripted responses and recorded requests.
#[derive(Default)]
pub struct Script {
    /// The leader hint to send with every response.
    pub leader: Option<String>,
    /// The cluster ID to send with every response. `DeclareQueue`, `PublishStream` and `GetClusterStatus` reject calls
    /// that name any other cluster.
    pub cluster: Option<&'static str>,
    /// The number of upcoming calls that will fail with `UNAVAILABLE`. Each error carries `retry_after_ms` as its
    /// retry-after hint.
    pub unavailable: usize,
    pub retry_after_ms: Option<u64>,
    /// The response to `GetClusterStatus`.
    pub status: Option<v1::GetClusterStatusResponse>,
    /// The names of the queues that were declared on this node.
    pub declared: Vec<String>,
    /// The consistency level that each read request specified in its metadata.
    pub consistencies: Vec<Option<String>>,
    /// The namespace in the metadata of each `ListQueues` call.
    pub namespaces: Vec<Option<String>>,
    /// The leases that each `Ack` call acknowledged.
    pub acknowledged: Vec<Vec<v1::Lease>>,
    /// The scripted responses to `Ack` calls. When this list is empty, every ack succeeds.
    pub ack_answers: VecDeque<Result<Vec<v1::Lease>, Status>>,
    /// The recorded `Nack` requests.
    pub returned: Vec<v1::NackRequest>,
    /// The recorded `UpdateQueue` requests.
    pub updates: Vec<v1::UpdateQueueRequest>,
    /// The recorded `Transact` requests. When `transact_answers` is empty, every request succeeds.
    pub transactions: Vec<v1::TransactRequest>,
    pub transact_answers: VecDeque<Status>,
    /// The recorded `Recall` requests. When `recall_answers` is empty, the node responds that no messages were found.
    pub recalls: Vec<v1::RecallRequest>,
    pub recall_answers: VecDeque<Result<Vec<v1::MutationResult>, Status>>,
    /// The receiver of `MutateBatch` calls, which answers them.
    pub batches: Option<mpsc::Sender<BatchCall>>,
    /// The recorded `RecallMatching` and `BrowseMessages` requests.
    pub recalls_matching: Vec<v1::RecallMatchingRequest>,
    pub browses: Vec<v1::BrowseMessagesRequest>,
    /// The progress reports that `RecallMatching` returns.
    pub steps: Vec<Result<v1::MutationProgress, Status>>,
    /// The number of `TriggerSchedule` calls.
    pub triggered: usize,
}

#[derive(Clone)]
struct Service {
    script: Arc<Mutex<Script>>,
    published: mpsc::Sender<PublishSession>,
    consumed: mpsc::Sender<ConsumeSession>,
}

/// A running node.
pub struct FakeNode {
    pub address: String,
    pub script: Arc<Mutex<Script>>,
    pub published: mpsc::Receiver<PublishSession>,
    pub consumed: mpsc::Receiver<ConsumeSession>,
    runtime: Option<Runtime>,
}

impl FakeNode {
    pub async fn start() -> FakeNode {
        let runtime = tokio::runtime::Builder::new_multi_thread().worker_threads(1).enable_all().build().unwrap();
        let listener = std::net::TcpListener::bind("127.0.0.1:0").unwrap();
        listener.set_nonblocking(true).unwrap();
        let address = listener.local_addr().unwrap().to_string();
        let (publish_sender, published) = mpsc::channel(16);
        let (consume_sender, consumed) = mpsc::channel(16);
        let script: Arc<Mutex<Script>> = Arc::default();
        let service = Service { script: script.clone(), published: publish_sender, consumed: consume_sender };
        runtime.spawn(async move {
            let incoming = TcpListenerStream::new(TcpListener::from_std(listener).unwrap());
            tonic::transport::Server::builder()
                .add_service(MessagesServer::new(service.clone()))
                .add_service(QueuesServer::new(service.clone()))
                .add_service(InventoryServer::new(service.clone()))
                .add_service(SchedulesServer::new(service.clone()))
                .add_service(ClusterServer::new(service))
                .serve_with_incoming(incoming)
                .await
        });
        FakeNode { address, script, published, consumed, runtime: Some(runtime) }
    }

    /// Waits for the next publish stream.
    pub async fn publish_session(&mut self) -> PublishSession {
        self.published.recv().await.expect("a publish stream")
    }

    /// Waits for the next consume stream and its first `Attach` request. Asserts that the request is for consumer
    /// number 1.
    pub async fn consume_session(&mut self) -> (ConsumeSession, v1::Attach) {
        let mut session = self.consumed.recv().await.expect("a consume stream");
        let (number, attach) = session.attach().await;
        assert_eq!(number, 1);
        (session, attach)
    }

    /// Drops all connections to simulate a killed process.
    pub fn kill(&mut self) {
        if let Some(runtime) = self.runtime.take() {
            runtime.shutdown_background();
        }
    }
}

impl Drop for FakeNode {
    fn drop(&mut self) {
        self.kill();
    }
}

impl Service {
    fn check(&self) -> Result<(), Status> {
        let mut script = self.script.lock();
        if script.unavailable == 0 {
            return Ok(());
        }
        script.unavailable -= 1;
        let mut status = Status::unavailable("there is no leader");
        if let Some(hint) = script.retry_after_ms {
            status.metadata_mut().insert(metadata::RETRY_AFTER_MS, hint.into());
        }
        Err(status)
    }

    fn check_cluster<T>(&self, request: &Request<T>) -> Result<(), Status> {
        let own = self.script.lock().cluster;
        match request.metadata().get(metadata::CLUSTER) {
            Some(meant) if meant.to_str().ok() != own => Err(Status::unavailable("another cluster")),
            _ => Ok(()),
        }
    }

    fn respond<T>(&self, message: T) -> Result<Response<T>, Status> {
        let mut response = Response::new(message);
        if let Some(leader) = &self.script.lock().leader {
            response.metadata_mut().insert(metadata::LEADER, leader.parse().unwrap());
        }
        if let Some(cluster) = self.script.lock().cluster {
            response.metadata_mut().insert(metadata::CLUSTER, cluster.parse().unwrap());
        }
        Ok(response)
    }

    fn record_consistency<T>(&self, request: &Request<T>) {
        let value = request.metadata().get(metadata::CONSISTENCY).map(|value| value.to_str().unwrap().to_owned());
        self.script.lock().consistencies.push(value);
    }

    async fn stream<Q: Send + 'static, R: Send + 'static>(
        &self,
        requests: Streaming<Q>,
        sessions: &mpsc::Sender<Session<Q, R>>,
    ) -> Result<Response<BoxStream<'static, Result<R, Status>>>, Status> {
        self.check()?;
        let (responses, receiver) = mpsc::channel(64);
        sessions.send(Session { requests, responses }).await.map_err(|_| Status::internal("the test is over"))?;
        self.respond(ReceiverStream::new(receiver).boxed())
    }
}

type Responses<T> = std::pin::Pin<Box<dyn Stream<Item = Result<T, Status>> + Send>>;

#[tonic::async_trait]
impl Messages for Service {
    async fn publish_stream(
        &self,
        request: Request<Streaming<v1::PublishStreamRequest>>,
    ) -> Result<Response<Responses<v1::PublishStreamResponse>>, Status> {
        self.check_cluster(&request)?;
        self.stream(request.into_inner(), &self.published).await
    }

    async fn consume(
        &self,
        request: Request<Streaming<v1::ConsumeRequest>>,
    ) -> Result<Response<Responses<v1::ConsumeResponse>>, Status> {
        self.stream(request.into_inner(), &self.consumed).await
    }

    async fn ack(&self, request: Request<v1::AckRequest>) -> Result<Response<v1::AckResponse>, Status> {
        let answer = {
            let mut script = self.script.lock();
            script.acknowledged.push(request.into_inner().leases);
            script.ack_answers.pop_front().unwrap_or(Ok(Vec::new()))
        };
        self.respond(v1::AckResponse { lost: answer? })
    }

    async fn get_queue_counts(
        &self,
        request: Request<v1::GetQueueCountsRequest>,
    ) -> Result<Response<v1::GetQueueCountsResponse>, Status> {
        self.record_consistency(&request);
        self.respond(v1::GetQueueCountsResponse::default())
    }

    async fn receive(&self, _: Request<v1::ReceiveRequest>) -> Result<Response<v1::ReceiveResponse>, Status> {
        self.check()?;
        self.respond(v1::ReceiveResponse { deliveries: vec![delivery(1, 1)] })
    }

    async fn nack(&self, request: Request<v1::NackRequest>) -> Result<Response<v1::NackResponse>, Status> {
        self.script.lock().returned.push(request.into_inner());
        self.respond(v1::NackResponse::default())
    }

    async fn transact(&self, request: Request<v1::TransactRequest>) -> Result<Response<v1::TransactResponse>, Status> {
        let request = request.into_inner();
        let results = request.messages.iter().map(|_| stored(1, false)).collect();
        let answer = {
            let mut script = self.script.lock();
            script.transactions.push(request);
            script.transact_answers.pop_front()
        };
        match answer {
            Some(status) => Err(status),
            None => self.respond(v1::TransactResponse { results }),
        }
    }
}

#[tonic::async_trait]
impl Queues for Service {
    async fn declare_queue(
        &self,
        request: Request<v1::DeclareQueueRequest>,
    ) -> Result<Response<v1::DeclareQueueResponse>, Status> {
        self.check()?;
        self.check_cluster(&request)?;
        self.script.lock().declared.push(request.into_inner().queue);
        self.respond(v1::DeclareQueueResponse { created: true, ..Default::default() })
    }

    async fn update_queue(
        &self,
        request: Request<v1::UpdateQueueRequest>,
    ) -> Result<Response<v1::UpdateQueueResponse>, Status> {
        self.script.lock().updates.push(request.into_inner());
        self.respond(v1::UpdateQueueResponse::default())
    }

    async fn delete_queue(
        &self,
        request: Request<v1::DeleteQueueRequest>,
    ) -> Result<Response<v1::DeleteQueueResponse>, Status> {
        self.check()?;
        Err(Status::not_found(format!("queue `{}` does not exist", request.into_inner().queue)))
    }

    /// Returns queue `a` on the first page and `b` on the second.
    async fn list_queues(
        &self,
        request: Request<v1::ListQueuesRequest>,
    ) -> Result<Response<v1::ListQueuesResponse>, Status> {
        self.record_consistency(&request);
        let named = request.metadata().get(metadata::NAMESPACE).map(|value| value.to_str().unwrap().to_owned());
        self.script.lock().namespaces.push(named);
        let (name, next) = if request.get_ref().page_token.is_empty() { ("a", "more") } else { ("b", "") };
        let queue = v1::Queue { name: name.into(), settings: Some(v1::QueueSettings::default()), ..Default::default() };
        self.respond(v1::ListQueuesResponse { queues: vec![queue], next_page_token: next.into() })
    }

    async fn list_consumers(
        &self,
        _: Request<v1::ListConsumersRequest>,
    ) -> Result<Response<v1::ListConsumersResponse>, Status> {
        self.respond(Default::default())
    }

    async fn list_delay_queues(
        &self,
        _: Request<v1::ListDelayQueuesRequest>,
    ) -> Result<Response<v1::ListDelayQueuesResponse>, Status> {
        self.respond(Default::default())
    }

    async fn get_queue_samples(
        &self,
        _: Request<v1::GetQueueSamplesRequest>,
    ) -> Result<Response<v1::GetQueueSamplesResponse>, Status> {
        self.respond(Default::default())
    }

    async fn describe_queue(
        &self,
        _: Request<v1::DescribeQueueRequest>,
    ) -> Result<Response<v1::DescribeQueueResponse>, Status> {
        self.respond(v1::DescribeQueueResponse::default())
    }
}

fn stored_message(sequence: u64) -> v1::StoredMessage {
    v1::StoredMessage { handle: Some(v1::Handle { sequence, ..Default::default() }), ..Default::default() }
}

#[tonic::async_trait]
impl Inventory for Service {
    async fn recall(&self, request: Request<v1::RecallRequest>) -> Result<Response<v1::MutationResponse>, Status> {
        let answer = {
            let mut script = self.script.lock();
            script.recalls.push(request.into_inner());
            script.recall_answers.pop_front().unwrap_or(Ok(Vec::new()))
        };
        self.respond(v1::MutationResponse { mutated: answer?, has_more: false, ..Default::default() })
    }

    async fn recall_matching(
        &self,
        request: Request<v1::RecallMatchingRequest>,
    ) -> Result<Response<Responses<v1::MutationProgress>>, Status> {
        self.check()?;
        self.script.lock().recalls_matching.push(request.into_inner());
        let steps = std::mem::take(&mut self.script.lock().steps);
        self.respond(futures::stream::iter(steps).boxed())
    }

    async fn mutate_batch(
        &self,
        request: Request<v1::MutateBatchRequest>,
    ) -> Result<Response<v1::MutateBatchResponse>, Status> {
        let batches = self.script.lock().batches.clone().unwrap();
        let (answer, answered) = tokio::sync::oneshot::channel();
        batches.send((request.into_inner(), answer)).await.unwrap();
        self.respond(answered.await.unwrap()?)
    }

    /// Returns messages 1 and 2 on the first page and 3 on the second.
    async fn browse_messages(
        &self,
        request: Request<v1::BrowseMessagesRequest>,
    ) -> Result<Response<v1::BrowseMessagesResponse>, Status> {
        self.record_consistency(&request);
        self.script.lock().browses.push(request.get_ref().clone());
        let (sequences, next) = match request.get_ref().page_token.as_ref() {
            b"" => (vec![1, 2], "more"),
            _ => (vec![3], ""),
        };
        let messages = sequences.into_iter().map(stored_message).collect();
        self.respond(v1::BrowseMessagesResponse { messages, next_page_token: next.into() })
    }

    /// For the message ID `m`, returns three messages split across two pages.
    async fn get_message(
        &self,
        request: Request<v1::GetMessageRequest>,
    ) -> Result<Response<v1::GetMessageResponse>, Status> {
        let request = request.into_inner();
        let (message, additional, has_more) = match (&request.message_id[..], request.after) {
            ("m", 0) => (Some(stored_message(1)), vec![stored_message(2)], true),
            ("m", 2) => (Some(stored_message(3)), Vec::new(), false),
            _ => return Err(Status::not_found("there is no such message")),
        };
        self.respond(v1::GetMessageResponse { message, additional, has_more })
    }
}

#[tonic::async_trait]
impl Schedules for Service {
    async fn trigger_schedule(
        &self,
        _: Request<v1::TriggerScheduleRequest>,
    ) -> Result<Response<v1::TriggerScheduleResponse>, Status> {
        self.script.lock().triggered += 1;
        self.check()?;
        self.respond(v1::TriggerScheduleResponse::default())
    }
}

#[tonic::async_trait]
impl Cluster for Service {
    async fn get_cluster_status(
        &self,
        request: Request<v1::GetClusterStatusRequest>,
    ) -> Result<Response<v1::GetClusterStatusResponse>, Status> {
        self.check_cluster(&request)?;
        match self.script.lock().status.clone() {
            Some(status) => Ok(Response::new(status)),
            None => Err(Status::unimplemented("not implemented by the fake node")),
        }
    }
}

/// Returns an address with no listener.
pub fn dead_address() -> String {
    format!("127.0.0.1:{}", dwell_local_cluster::free_ports(1).unwrap()[0])
}

/// Builds a delivery from queue `q`.
pub fn delivery(sequence: u64, token: u64) -> v1::Delivery {
    v1::Delivery {
        handle: Some(v1::Handle { namespace: "default".into(), queue: "q".into(), sequence }),
        token,
        message: Some(v1::Message { body: sequence.to_string().into(), ..Default::default() }),
        lease_deadline_ms: i64::MAX,
        requeued_count: 0,
        ..Default::default()
    }
}

/// Builds the publish result for a stored message.
pub fn stored(sequence: u64, duplicate: bool) -> v1::PublishResult {
    let handle = v1::Handle { sequence, ..Default::default() };
    let outcome = v1::PublishOutcome::Stored.into();
    v1::PublishResult { handle: Some(handle), duplicate, outcome, ..Default::default() }
}

/// Builds a cluster status with the given leader and members.
pub fn cluster_status(leader: u64, members: &[(u64, &str)]) -> v1::GetClusterStatusResponse {
    let member = |&(node_id, address): &(u64, &str)| v1::Member {
        node_id,
        client_address: address.into(),
        voter: true,
        ..Default::default()
    };
    let members = members.iter().map(member).collect();
    v1::GetClusterStatusResponse { leader_id: Some(leader), members, ..Default::default() }
}

/// Returns client options with long timeouts, so that a slow test machine does not cause an unintended failover.
pub fn long_timeouts() -> ClientOptions {
    let max_wait = Duration::from_secs(60);
    ClientOptions::default().connect_timeout(max_wait).attempt_timeout(max_wait).heartbeat_timeout(max_wait)
}
