//! The `Client` type and its queue and message operations. Other operations are implemented in submodules.

pub(crate) mod backup;
pub(crate) mod calendars;
pub(crate) mod cluster;
pub(crate) mod exchanges;
pub(crate) mod files;
pub(crate) mod incomplete_reads;
pub(crate) mod inventory;
pub(crate) mod exclusive_owner;
pub(crate) mod namespaces;
pub(crate) mod outboxes;
pub(crate) mod policies;
pub(crate) mod producers;
pub(crate) mod queue_health;
pub(crate) mod schedules;
pub(crate) mod erasure;
pub(crate) mod scrub;
pub(crate) mod sequenced;
pub(crate) mod time;
pub(crate) mod transaction;
pub(crate) mod users;
pub(crate) mod time_zones;

use std::net::SocketAddr;
use std::sync::Arc;
use std::time::Duration;

use dwell_proto::api::{Broker, Operation};
use dwell_proto::{metadata, v1};
use parking_lot::Mutex;
use tonic::metadata::MetadataValue;

use crate::client::exclusive_owner::QueueOwnership;
use crate::client::incomplete_reads::IncompleteReads;
use crate::client::inventory::MutationBatcher;
use crate::client::producers::Producers;
use crate::config::options::{ClientOptions, Consistency, ConsumeOptions, PublisherOptions};
use crate::connection::pool::Connections;
use crate::connection::retry::{Core, Policy};
use crate::connection::scope::Scope;
use crate::consumer::delivery::Delivery;
use crate::consumer::settlement::UnarySettler;
use crate::consumer::{Consumer, SharedStreams};
use crate::publisher::Publisher;
use crate::types::declared::Declared;
use crate::types::error::Error;
use crate::types::message::{PublishMessage, milliseconds};
use crate::types::published::Published;
use crate::types::settings::QueueSettings;

/// The page size for list requests.
pub(crate) const PAGE: u32 = 1000;

/// A client for one namespace of a Dwell cluster.
///
/// Cloning is cheap: clones share their connections and the discovered node addresses.
#[derive(Debug, Clone)]
pub struct Client {
    core: Arc<Core>,
    streams: Arc<SharedStreams>,
    producers: Arc<Producers>,
    /// The batcher of mutations. Only clients that add the same metadata to their calls share it.
    mutations: Arc<MutationBatcher>,
    /// The shared publisher, created by the first call to [`Client::publish`].
    publisher: Arc<Mutex<Option<Publisher>>>,
    consistency: Consistency,
    incomplete_reads: Option<IncompleteReads>,
}

impl Client {
    /// Creates a client from the addresses (`host:port`) of one or more nodes of a cluster.
    ///
    /// Connections are opened lazily, on first use.
    ///
    /// # Errors
    ///
    /// Returns [`Error::Address`] if `addresses` is empty or contains an invalid address.
    pub fn connect(addresses: impl IntoIterator<Item = impl Into<String>>) -> Result<Client, Error> {
        Client::connect_with(addresses, ClientOptions::default())
    }

    /// Like `connect`, but uses the given options.
    pub fn connect_with(
        addresses: impl IntoIterator<Item = impl Into<String>>,
        options: ClientOptions,
    ) -> Result<Client, Error> {
        let addresses: Vec<String> = addresses.into_iter().map(Into::into).collect();
        if addresses.is_empty() {
            return Err(Error::Address { address: String::new(), reason: "at least one address is required".into() });
        }
        let connections = Connections::new(&options, None)?;
        for address in &addresses {
            connections.endpoint(address)?;
            if address.starts_with("https://") && !options.transport.is_secure() {
                return Err(Error::Tls(format!(
                    "{address} uses https, but TLS is not enabled; enable it with `ClientOptions::tls`"
                )));
            }
        }
        Ok(Client::new(addresses, options, connections))
    }

    /// Creates a client that sends all calls to `broker`, which is responsible for reaching the leader.
    pub fn with_broker(broker: Arc<dyn Broker>, options: ClientOptions) -> Result<Client, Error> {
        let connections = Connections::new(&options, Some(broker))?;
        Ok(Client::new(vec!["this node".to_owned()], options.follow_leader(false), connections))
    }

    fn new(addresses: Vec<String>, options: ClientOptions, connections: Connections) -> Client {
        let core = Arc::new(Core::new(addresses, options, connections));
        Client {
            core,
            streams: Arc::default(),
            producers: Arc::default(),
            mutations: Arc::default(),
            publisher: Arc::default(),
            consistency: Consistency::default(),
            incomplete_reads: None,
        }
    }

    /// Returns a client for another namespace, with the same addresses, credentials and options.
    ///
    /// Each namespace has its own leader, so the new client opens its own connections. Reuse it instead of creating one
    /// per call. If the namespace does not exist, the first call fails.
    pub fn with_namespace(&self, namespace: impl Into<String>) -> Client {
        let options = self.core.options.clone().namespace(namespace);
        let scope = Scope::new(&options.namespace);
        if scope.name() == self.namespace() {
            return self.clone();
        }
        let client = Client::new(self.core.directory.given(), options, self.core.connections.within(scope));
        client.core.directory.inherit_cluster(&self.core.directory);
        Client { consistency: self.consistency, incomplete_reads: self.incomplete_reads.clone(), ..client }
    }

    /// Returns the namespace that this client operates on.
    pub fn namespace(&self) -> &str {
        self.core.scope.name()
    }

    /// Returns a clone of this client that reads with the given consistency.
    ///
    /// This affects the list, describe, count, get, browse and forecast methods.
    pub fn with_consistency(&self, consistency: Consistency) -> Client {
        Client { consistency, ..self.clone() }
    }

    /// Returns a client that uses the same connections, for a gateway that makes calls for its own client at `address`.
    ///
    /// If the gateway is among the server's `trusted_proxies`, the audit log shows that address. Consumers are shown with
    /// both addresses. For a publisher, use [`PublishMessage::client_address`].
    pub fn on_behalf_of(&self, address: SocketAddr) -> Client {
        Client { core: Arc::new(self.core.on_behalf_of(address)), mutations: Arc::default(), ..self.clone() }
    }

    /// Returns a client that uses the same connections, and treats a queue as missing unless it has this
    /// [ID](v1::Queue::id). A late call or a reconnecting consumer then cannot reach a new queue with the same name.
    ///
    /// This affects the consume, receive, bind, unbind, recall, reschedule, expire, retry and move methods, and the
    /// deletion of queues.
    pub fn pinned_to_queue(&self, queue_id: u64) -> Client {
        Client { core: Arc::new(self.core.pinned_to_queue(queue_id)), mutations: Arc::default(), ..self.clone() }
    }

    /// Returns a clone of this client whose stale reads return what an incomplete replica has, instead of failing with
    /// [`Error::Incomplete`]. Check `reads` afterward to learn whether that happened.
    pub fn allow_incomplete(&self, reads: &IncompleteReads) -> Client {
        Client { incomplete_reads: Some(reads.clone()), ..self.clone() }
    }

    /// Creates a queue, or does nothing if it already exists with the same settings.
    ///
    /// A higher [version](QueueSettings::version) than the queue's applies the settings that differ from the previous
    /// declaration. A lower version succeeds and changes nothing, so old and new instances of a service can run together.
    ///
    /// # Errors
    ///
    /// - [`Error::AlreadyExists`] if the queue exists with the same version and different settings.
    /// - [`Error::FailedPrecondition`] if an immutable setting differs.
    pub async fn declare_queue(&self, queue: impl Into<String>, settings: QueueSettings) -> Result<Declared, Error> {
        let declared_with = settings.declared_with.clone();
        let version = settings.version;
        let settings = Some(settings.into_proto().0);
        let message = v1::DeclareQueueRequest { queue: queue.into(), settings, declared_with, version };
        let v1::DeclareQueueResponse { created, warnings, updated, superseded, push_secret } =
            self.core.call(Policy::DECLARE, message).await.result?;
        let push_secret = (!push_secret.is_empty()).then_some(push_secret);
        Ok(Declared { created, warnings, updated, superseded, push_secret })
    }

    /// Updates a queue's settings. Any value that is not specified in `settings` is left unchanged.
    ///
    /// # Errors
    ///
    /// - [`Error::NotFound`] if the queue does not exist.
    /// - [`Error::FailedPrecondition`] on an attempt to change `priority_max` or `single_active_consumer`, which are
    ///   fixed at declaration.
    pub async fn update_queue(&self, queue: impl Into<String>, settings: QueueSettings) -> Result<Declared, Error> {
        let (settings, fields) = settings.into_proto();
        let message = v1::UpdateQueueRequest { queue: queue.into(), settings: Some(settings), fields };
        let v1::UpdateQueueResponse { warnings, push_secret } = self.core.call(Policy::WRITE, message).await.result?;
        let push_secret = (!push_secret.is_empty()).then_some(push_secret);
        Ok(Declared { updated: true, warnings, push_secret, ..Declared::default() })
    }

    /// Deletes a queue and its messages, and returns the number of messages deleted.
    ///
    /// # Errors
    ///
    /// - [`Error::NotFound`] if the queue does not exist.
    /// - [`Error::FailedPrecondition`] if `if_empty` or `if_unused` is set and the condition does not hold.
    /// - [`Error::Unknown`] if a response was lost and the queue no longer existed when the call was retried.
    pub async fn delete_queue(&self, queue: impl Into<String>, if_empty: bool, if_unused: bool) -> Result<u64, Error> {
        let queue = queue.into();
        self.delete_queue_if(v1::DeleteQueueRequest { queue, if_empty, if_unused, ..Default::default() }).await
    }

    /// Like `delete_queue`, but deletes the queue only if it has no ready or scheduled messages.
    ///
    /// Leased messages are deleted with the queue.
    pub async fn delete_queue_if_no_backlog(&self, queue: impl Into<String>, if_unused: bool) -> Result<u64, Error> {
        let queue = queue.into();
        let request = v1::DeleteQueueRequest { queue, if_unused, if_empty: true, ignore_leased: true };
        self.delete_queue_if(request).await
    }

    async fn delete_queue_if(&self, message: v1::DeleteQueueRequest) -> Result<u64, Error> {
        Ok(self.core.call(Policy::WRITE, message).await.deleted()?.messages)
    }

    /// Returns all queues whose names start with `prefix`, sorted by name.
    pub async fn list_queues(&self, prefix: impl Into<String>) -> Result<Vec<v1::Queue>, Error> {
        let prefix: String = prefix.into();
        let request = |page_token| v1::ListQueuesRequest {
            prefix: prefix.clone(),
            page_size: PAGE,
            page_token,
            ..Default::default()
        };
        self.read_pages(request, |page| (page.queues, page.next_page_token)).await
    }

    /// Returns a queue's settings, message counts and health.
    ///
    /// # Errors
    ///
    /// Returns [`Error::NotFound`] if the queue does not exist.
    pub async fn describe_queue(&self, queue: impl Into<String>) -> Result<v1::Queue, Error> {
        let message = v1::DescribeQueueRequest { queue: queue.into(), ..Default::default() };
        Ok(self.read(message).await?.queue.unwrap_or_default())
    }

    /// Like [`Self::describe_queue`], but succeeds while some partitions of the namespace are unavailable. The result
    /// names them in [`missing_partitions`](v1::Queue::missing_partitions).
    ///
    /// # Errors
    ///
    /// Returns [`Error::NotFound`] if the queue does not exist.
    pub async fn describe_queue_partially(&self, queue: impl Into<String>) -> Result<v1::Queue, Error> {
        let message = v1::DescribeQueueRequest { queue: queue.into(), renew: false, allow_partial: true };
        Ok(self.read(message).await?.queue.unwrap_or_default())
    }

    /// Restarts a queue's idle TTL, if it has one, and returns the queue as [`Self::describe_queue_partially`] does. Any
    /// permission on the queue suffices.
    ///
    /// # Errors
    ///
    /// Returns [`Error::NotFound`] if the queue does not exist.
    pub async fn renew_queue(&self, queue: impl Into<String>) -> Result<v1::Queue, Error> {
        let message = v1::DescribeQueueRequest { queue: queue.into(), renew: true, allow_partial: true };
        Ok(self.core.call(Policy::WRITE, message).await.result?.queue.unwrap_or_default())
    }

    /// Returns a queue, or `None` if it does not exist or the user has no permission on it.
    pub async fn find_queue(&self, queue: &str) -> Result<Option<v1::Queue>, Error> {
        let message = v1::ListQueuesRequest { prefix: queue.to_owned(), page_size: 1, ..Default::default() };
        // An exact match sorts before every other name with this prefix.
        Ok(self.read(message).await?.queues.into_iter().next().filter(|first| first.name == queue))
    }

    /// Returns the number of messages in a queue, by state.
    ///
    /// # Errors
    ///
    /// Returns [`Error::NotFound`] if the queue does not exist.
    pub async fn queue_counts(&self, queue: impl Into<String>) -> Result<v1::QueueCounts, Error> {
        let message = v1::GetQueueCountsRequest { queue: queue.into() };
        Ok(self.read(message).await?.counts.unwrap_or_default())
    }

    /// Returns the server's state for a producer, including the next expected sequence number and its position.
    ///
    /// This is useful when reusing a [`PublisherOptions::producer_id`].
    pub async fn producer(&self, producer_id: impl Into<String>) -> Result<v1::GetProducerResponse, Error> {
        let message = v1::GetProducerRequest { producer_id: producer_id.into() };
        self.read(message).await
    }

    /// Returns the user's durable producers, or those of all users for an administrator.
    pub async fn list_producers(&self) -> Result<Vec<v1::DurableProducer>, Error> {
        Ok(self.read(v1::ListProducersRequest {}).await?.producers)
    }

    /// Deletes a durable producer with its position and outcomes. Only an administrator can name its `user`.
    ///
    /// # Errors
    ///
    /// - [`Error::NotFound`] if there is no such durable producer.
    /// - [`Error::Unknown`] if a response was lost and the producer no longer existed when the call was retried.
    pub async fn delete_producer(&self, producer_id: impl Into<String>, user: Option<&str>) -> Result<(), Error> {
        let message = v1::DeleteProducerRequest { producer_id: producer_id.into(), user: user.map(str::to_owned) };
        self.core.call(Policy::WRITE, message).await.deleted().map(drop)
    }

    /// Creates a publisher with its own stream.
    ///
    /// # Panics
    ///
    /// Panics if called outside a Tokio runtime.
    pub fn publisher(&self, options: PublisherOptions) -> Publisher {
        Publisher::start(self.core.clone(), options)
    }

    /// Publishes 1 to 1000 messages in one request and waits for the confirm.
    ///
    /// Returns one result per message, in order. All callers share one [`Publisher`].
    ///
    /// # Errors
    ///
    /// Returns any error from [`Publisher::publish`] or its confirm. If only some messages were stored, returns
    /// [`Error::NotAllStored`] with the outcome of each.
    pub async fn publish(&self, messages: Vec<PublishMessage>) -> Result<Vec<Published>, Error> {
        let publisher = self.shared_publisher();
        publisher.publish(messages).await?.await
    }

    /// Publishes one message and waits until it is stored.
    ///
    /// Concurrent calls for the same queue or exchange are batched.
    ///
    /// # Errors
    ///
    /// - [`Error::Unroutable`] if the message was not routed to any queue.
    /// - [`Error::Rejected`] if a destination queue is full.
    /// - Any error from [`Publisher::publish`].
    pub async fn publish_one(&self, message: PublishMessage) -> Result<Published, Error> {
        let publisher = self.shared_publisher();
        publisher.publish_one(message).await
    }

    fn shared_publisher(&self) -> Publisher {
        let mut publisher = self.publisher.lock();
        match &*publisher {
            // Replace a closed publisher. A publisher closes when the Tokio runtime that runs its task shuts down.
            Some(publisher) if !publisher.is_closed() => publisher.clone(),
            _ => publisher.insert(self.publisher(PublisherOptions::default())).clone(),
        }
    }

    /// Opens a consumer on a queue, or resumes the session identified by [`ConsumeOptions::consumer_id`].
    ///
    /// # Errors
    ///
    /// Returns [`Error::NotFound`] if the queue does not exist.
    pub async fn consume(&self, queue: impl Into<String>, options: ConsumeOptions) -> Result<Consumer, Error> {
        Consumer::start(self.core.clone(), self.streams.clone(), queue.into(), options).await
    }

    /// Acquires exclusive ownership of a queue. The queue is deleted when ownership is released or lost.
    ///
    /// `session_timeout` is how long the queue is kept after the owner disconnects; see
    /// [`ConsumeOptions::session_timeout`].
    ///
    /// # Errors
    ///
    /// - [`Error::NotFound`] if the queue does not exist.
    /// - [`Error::AlreadyExists`] if the queue already has an owner.
    pub async fn own_queue(&self, queue: &v1::Queue, session_timeout: Duration) -> Result<QueueOwnership, Error> {
        QueueOwnership::start(&self.core, self.streams.clone(), queue, session_timeout).await
    }

    /// Leases up to `messages_max` (1 to 1000) ready messages.
    ///
    /// Waits up to `wait` (at most one minute) for the first message, and returns an empty list if none arrives. If a
    /// response is lost, its messages are requeued after the queue's lease timeout. A download that is making progress
    /// may outlast [`ClientOptions::retry_deadline`] by up to five minutes.
    pub async fn receive(
        &self,
        queue: impl Into<String>,
        messages_max: u32,
        wait: Duration,
    ) -> Result<Vec<Delivery>, Error> {
        let queue = queue.into();
        let message =
            v1::ReceiveRequest { queue: queue.clone(), messages_max, wait_ms: milliseconds(wait), lease_timeout_ms: 0 };
        let policy = Policy { server_wait: wait, ..Policy::RECEIVE };
        let outcome = self.core.call_with(policy, || self.core.options.delivery_request(message.clone()));
        let response = outcome.await.result?;
        let settler = UnarySettler::new(self.core.clone(), queue);
        Ok(response.deliveries.into_iter().map(|delivery| Delivery::received(delivery, settler.clone())).collect())
    }

    /// Returns the known node addresses: first the configured ones, then the discovered ones.
    pub fn addresses(&self) -> Vec<String> {
        self.core.directory.addresses()
    }

    /// Executes a read request at the consistency level configured for this client.
    async fn read<O: Operation + Clone>(&self, request: O) -> Result<O::Response, Error> {
        loop {
            let level = self.consistency_level();
            let request = request.clone();
            let result = self.core.call_with(Policy::READ, move || read_request(request.clone(), level)).await.result;
            match (result, &self.incomplete_reads) {
                (Err(Error::Incomplete(reason)), Some(reads)) if level == Some(metadata::CONSISTENCY_STALE) => {
                    reads.record(reason.message);
                }
                (result, _) => return result,
            }
        }
    }

    /// Reads all pages of a list. `request` asks for the page with a token, and `split` returns a page's items and the
    /// next token. The default token selects the first page, and ends the list.
    async fn read_pages<O: Operation + Clone, Item, Token: Default + PartialEq>(
        &self,
        request: impl Fn(Token) -> O,
        split: impl Fn(O::Response) -> (Vec<Item>, Token),
    ) -> Result<Vec<Item>, Error> {
        let mut found = Vec::new();
        let mut token = Token::default();
        loop {
            let (items, next) = split(self.read(request(token)).await?);
            found.extend(items);
            if next == Token::default() {
                return Ok(found);
            }
            token = next;
        }
    }

    /// Returns the value of the consistency header. Incomplete data is requested only once that is on record.
    fn consistency_level(&self) -> Option<&'static str> {
        let is_incomplete = self.incomplete_reads.as_ref().is_some_and(|reads| reads.reason().is_some());
        let level = if is_incomplete { metadata::CONSISTENCY_INCOMPLETE } else { metadata::CONSISTENCY_STALE };
        (self.consistency == Consistency::Stale).then_some(level)
    }
}

fn read_request<T>(message: T, level: Option<&'static str>) -> tonic::Request<T> {
    let mut request = tonic::Request::new(message);
    if let Some(level) = level {
        request.metadata_mut().insert(metadata::CONSISTENCY, MetadataValue::from_static(level));
    }
    request
}
