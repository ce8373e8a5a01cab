//! Options for clients, publishers and consumers.

use std::path::PathBuf;
use std::sync::Arc;
use std::time::Duration;

use dwell_pools::Flow;
use dwell_transport::{Tcp, Tls, TlsFiles, Transport};

use crate::config::login::{Login, Token};
use crate::types::error::Error;

/// The minimum heartbeat timeout: twice the server's heartbeat interval.
const SILENCE_TIMEOUT_MIN: Duration = Duration::from_secs(2);
/// The maximum heartbeat timeout. It is effectively infinite, but small enough to add to an `Instant` without overflow.
const SILENCE_TIMEOUT_MAX: Duration = Duration::from_secs(365 * 86_400);

/// Options for a [`Client`](crate::Client).
#[derive(Debug, Clone)]
#[non_exhaustive]
pub struct ClientOptions {
    /// The namespace to operate on. Defaults to `default`.
    pub namespace: String,
    /// The maximum total time to spend retrying a call or a publish, or opening a consumer. Defaults to 30 seconds.
    pub retry_deadline: Duration,
    /// The time to wait for a connection before trying another node. Defaults to 500 ms.
    pub connect_timeout: Duration,
    /// The time to wait for a response before trying another node. Defaults to 5 seconds. While data may be in transit
    /// on a slow link, only `retry_deadline` applies.
    pub attempt_timeout: Duration,
    /// How long the client waits for data on a stream before it considers the node unresponsive and tries another node.
    ///
    /// A connection on which no bytes arrive is closed after half this time, so a slow transfer does not count as
    /// silence. Increase the timeout if hosts can pause for several seconds. The default is 2 seconds. Smaller values
    /// are raised to 2 seconds, because an idle node sends only one heartbeat per second.
    pub heartbeat_timeout: Duration,
    /// Whether to connect directly to the leader. Defaults to `true`.
    ///
    /// The client connects in the background. If that takes more than a twentieth of `connect_timeout`, or has failed
    /// recently, calls go through another node until it succeeds. The advertised addresses may thus be unreachable.
    pub follow_leader: bool,
    /// Whether to try the addresses in order, and stay with the first cluster that answers. Defaults to `false`.
    ///
    /// By default, the client trusts any cluster at the addresses that it was given, so it follows a restore. A pinned
    /// client treats the nodes of other clusters as unavailable. Use it for a task that spans several calls.
    pub pin_cluster: bool,
    /// The credentials to authenticate with. Defaults to `None`. No credentials are needed if authentication is
    /// disabled or if the client authenticates with a certificate (see [`ClientOptions::tls`]).
    pub login: Option<Login>,
    /// Whether to allow sending credentials to remote hosts without TLS. Doing so exposes the credentials to
    /// eavesdroppers. Defaults to `false`.
    pub login_without_tls: bool,
    /// The transport used to connect to nodes. Defaults to TCP.
    pub transport: Arc<dyn Transport>,
    /// The maximum size of a received message, in bytes. Larger messages are still delivered, but their content is
    /// [omitted](crate::Delivery::omitted_bytes). Unlimited by default.
    pub message_bytes_max: Option<u64>,
}

impl Default for ClientOptions {
    fn default() -> ClientOptions {
        ClientOptions {
            namespace: dwell_proto::DEFAULT_NAMESPACE.to_owned(),
            retry_deadline: Duration::from_secs(30),
            connect_timeout: Duration::from_millis(500),
            attempt_timeout: Duration::from_secs(5),
            heartbeat_timeout: SILENCE_TIMEOUT_MIN,
            follow_leader: true,
            pin_cluster: false,
            login: None,
            login_without_tls: false,
            transport: Arc::new(Tcp::default()),
            message_bytes_max: None,
        }
    }
}

impl ClientOptions {
    /// Sets [`ClientOptions::namespace`].
    pub fn namespace(mut self, namespace: impl Into<String>) -> ClientOptions {
        self.namespace = namespace.into();
        self
    }

    /// Sets [`ClientOptions::retry_deadline`].
    pub fn retry_deadline(mut self, deadline: Duration) -> ClientOptions {
        self.retry_deadline = deadline;
        self
    }

    /// Sets [`ClientOptions::connect_timeout`].
    pub fn connect_timeout(mut self, timeout: Duration) -> ClientOptions {
        self.connect_timeout = timeout;
        self
    }

    /// Sets [`ClientOptions::attempt_timeout`].
    pub fn attempt_timeout(mut self, timeout: Duration) -> ClientOptions {
        self.attempt_timeout = timeout;
        self
    }

    /// Sets [`ClientOptions::heartbeat_timeout`].
    pub fn heartbeat_timeout(mut self, timeout: Duration) -> ClientOptions {
        self.heartbeat_timeout = timeout;
        self
    }

    /// Returns [`ClientOptions::heartbeat_timeout`], clamped to the supported range.
    pub(crate) fn silence_max(&self) -> Duration {
        self.heartbeat_timeout.clamp(SILENCE_TIMEOUT_MIN, SILENCE_TIMEOUT_MAX)
    }

    /// Sets [`ClientOptions::follow_leader`].
    pub fn follow_leader(mut self, follow: bool) -> ClientOptions {
        self.follow_leader = follow;
        self
    }

    /// Sets [`ClientOptions::pin_cluster`].
    pub fn pin_cluster(mut self, pin: bool) -> ClientOptions {
        self.pin_cluster = pin;
        self
    }

    /// Enables TLS.
    ///
    /// The client trusts the certificate authorities in `files`. If none are given, it uses the operating system's
    /// trust store. Include a client certificate if the nodes require one. The files are read again for each new
    /// connection, so a renewed certificate needs no restart.
    ///
    /// # Errors
    ///
    /// Returns [`Error::Tls`] if a file cannot be loaded. The error message includes the file name.
    pub fn tls(self, files: TlsFiles) -> Result<ClientOptions, Error> {
        let tls = Tls::open(files).map_err(|error| Error::Tls(error.to_string()))?;
        Ok(self.transport(tls.reload_on_connect()))
    }

    /// Sets [`ClientOptions::login`] to a user name and password.
    pub fn login(mut self, user: impl Into<String>, password: impl Into<String>) -> ClientOptions {
        self.login = Some(Login::Password { user: user.into(), password: password.into() });
        self
    }

    /// Sets [`ClientOptions::login_without_tls`].
    pub fn login_without_tls(mut self) -> ClientOptions {
        self.login_without_tls = true;
        self
    }

    /// Sets [`ClientOptions::login`] to a [`Login::TokenFile`].
    pub fn token_file(mut self, file: impl Into<PathBuf>) -> ClientOptions {
        self.login = Some(Login::TokenFile(file.into()));
        self
    }

    /// Sets [`ClientOptions::login`] to a [`Login::Token`].
    pub fn token(mut self, token: Token) -> ClientOptions {
        self.login = Some(Login::Token(token));
        self
    }

    /// Sets [`ClientOptions::transport`].
    pub fn transport(mut self, transport: impl Transport) -> ClientOptions {
        self.transport = Arc::new(transport);
        self
    }

    /// Sets [`ClientOptions::message_bytes_max`].
    pub fn message_bytes_max(mut self, bytes: u64) -> ClientOptions {
        self.message_bytes_max = Some(bytes);
        self
    }

    /// Builds a gRPC request for receiving messages, and adds the `message_bytes_max` limit to its metadata.
    pub(crate) fn delivery_request<T>(&self, message: T) -> tonic::Request<T> {
        let mut request = tonic::Request::new(message);
        if let Some(bytes) = self.message_bytes_max {
            request.metadata_mut().insert(dwell_proto::metadata::MESSAGE_BYTES_MAX, bytes.into());
        }
        request
    }
}

/// The consistency level of reads.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Default)]
pub enum Consistency {
    /// Reads observe every write confirmed before the read started. Requires a leader.
    #[default]
    Linearizable,
    /// Reads return the contacted node's local state, which may be out of date. Works without a leader. Fails with
    /// [`Error::Incomplete`] if the node knows that it lacks data.
    Stale,
}

/// Options for a [`Publisher`](crate::Publisher).
#[derive(Debug, Clone, Default)]
#[non_exhaustive]
pub struct PublisherOptions {
    /// The producer ID, 1 to 200 bytes. Defaults to a random 128-bit ID.
    ///
    /// Publishers must not share an ID. The server rejects sequence numbers that another publisher has used, and after
    /// repeated conflicts the messages fail with [`Error::FailedPrecondition`](crate::Error::FailedPrecondition).
    pub producer_id: Option<String>,
    /// Whether publishes wait indefinitely while the cluster is out of capacity. If `false` (the default), they fail
    /// after [`ClientOptions::retry_deadline`]. If `true`, that deadline only applies once every clone of the publisher
    /// has been dropped.
    pub wait_for_capacity: bool,
}

impl PublisherOptions {
    /// Sets [`PublisherOptions::producer_id`].
    pub fn producer_id(mut self, producer_id: impl Into<String>) -> PublisherOptions {
        self.producer_id = Some(producer_id.into());
        self
    }

    /// Sets [`PublisherOptions::wait_for_capacity`].
    pub fn wait_for_capacity(mut self, waits: bool) -> PublisherOptions {
        self.wait_for_capacity = waits;
        self
    }
}

/// Options for a [`Consumer`](crate::Consumer).
#[derive(Debug, Clone)]
#[non_exhaustive]
pub struct ConsumeOptions {
    /// The consumer ID, 1 to 255 bytes. Another process can use it to resume the session. Defaults to a random 128-bit
    /// ID.
    pub consumer_id: Option<String>,
    /// The name in [`Client::list_consumers`](crate::Client::list_consumers), truncated to 255 bytes. Defaults to
    /// `host:pid`.
    pub worker: Option<String>,
    /// The maximum number of unacknowledged messages (the prefetch count), 1 to 10,000. Defaults to 100.
    pub credit: u32,
    /// The largest value that can be passed to [`Consumer::set_credit`](crate::Consumer::set_credit). Must not exceed
    /// 250,000. Defaults to the initial credit.
    ///
    /// Credit above 10,000 should cover only messages that the application has already received.
    pub credit_max: u32,
    /// How long a disconnected consumer has to reconnect before it loses its leases. The valid range is 100 ms to 24
    /// hours. If left at zero, the server's default of 30 seconds is used.
    pub session_timeout: Duration,
    /// The consumer's priority. A consumer receives messages only while all higher-priority consumers are unable to
    /// accept more. Ignored by queues with a single active consumer. Defaults to 0.
    pub priority: i32,
    /// Whether this must be the queue's only consumer. Defaults to `false`.
    ///
    /// Opening an exclusive consumer fails with [`Error::FailedPrecondition`](crate::Error::FailedPrecondition) if the
    /// queue already has a consumer. While the exclusive consumer exists, other consumers are rejected.
    pub exclusive: bool,
    /// Whether this session holds a [`QueueOwnership`](crate::QueueOwnership) instead of consuming messages.
    pub(crate) exclusive_owner: bool,
    /// The memory budget for buffered deliveries. Messages that exceed the budget are delivered with their content
    /// [omitted](crate::Delivery::omitted_bytes). By default, only the credit (prefetch count) limits the buffer.
    pub memory: Option<Flow>,
    /// Whether to prefetch even from a queue with a work timeout, a rate limit or a concurrency limit. Time in the
    /// buffer then counts against the work timeout, and handlers can start faster than the rate limit. Defaults to
    /// `false`.
    pub always_prefetch: bool,
    /// Whether to keep reconnecting for as long as the cluster is unreachable. If `false`, the consumer fails after
    /// [`ClientOptions::retry_deadline`]. Defaults to `true`.
    pub reconnect_forever: bool,
}

impl Default for ConsumeOptions {
    fn default() -> ConsumeOptions {
        ConsumeOptions {
            consumer_id: None,
            worker: None,
            credit: 100,
            credit_max: 0,
            session_timeout: Duration::ZERO,
            priority: 0,
            exclusive: false,
            exclusive_owner: false,
            memory: None,
            always_prefetch: false,
            reconnect_forever: true,
        }
    }
}

impl ConsumeOptions {
    /// Sets [`ConsumeOptions::consumer_id`].
    pub fn consumer_id(mut self, consumer_id: impl Into<String>) -> ConsumeOptions {
        self.consumer_id = Some(consumer_id.into());
        self
    }

    /// Sets [`ConsumeOptions::worker`].
    pub fn worker(mut self, name: impl Into<String>) -> ConsumeOptions {
        self.worker = Some(name.into());
        self
    }

    /// Sets [`ConsumeOptions::credit`].
    pub fn credit(mut self, credit: u32) -> ConsumeOptions {
        self.credit = credit;
        self
    }

    /// Sets [`ConsumeOptions::credit_max`].
    pub fn credit_max(mut self, credit: u32) -> ConsumeOptions {
        self.credit_max = credit;
        self
    }

    /// Sets [`ConsumeOptions::session_timeout`].
    pub fn session_timeout(mut self, timeout: Duration) -> ConsumeOptions {
        self.session_timeout = timeout;
        self
    }

    /// Sets [`ConsumeOptions::priority`].
    pub fn priority(mut self, priority: i32) -> ConsumeOptions {
        self.priority = priority;
        self
    }

    /// Sets [`ConsumeOptions::exclusive`].
    pub fn exclusive(mut self, exclusive: bool) -> ConsumeOptions {
        self.exclusive = exclusive;
        self
    }

    /// Sets [`ConsumeOptions::always_prefetch`].
    pub fn always_prefetch(mut self, always_prefetch: bool) -> ConsumeOptions {
        self.always_prefetch = always_prefetch;
        self
    }

    /// Sets [`ConsumeOptions::reconnect_forever`].
    pub fn reconnect_forever(mut self, reconnect_forever: bool) -> ConsumeOptions {
        self.reconnect_forever = reconnect_forever;
        self
    }

    /// Sets [`ConsumeOptions::memory`].
    pub fn memory(mut self, flow: Flow) -> ConsumeOptions {
        self.memory = Some(flow);
        self
    }
}

/// Returns a unique ID: 128 random bits as 32 hexadecimal digits.
pub(crate) fn random_id() -> String {
    format!("{:032x}", rand::random::<u128>())
}
