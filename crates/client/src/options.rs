//! What a caller may choose.

use std::path::PathBuf;
use std::sync::Arc;
use std::time::Duration;

use dwell_flow::Flow;
use dwell_transport::{Tcp, Tls, TlsFiles, Transport};

use crate::error::Error;
use crate::line::LocalServices;
use crate::login::{Login, Token};

/// Twice the time between a server's heartbeats.
const SILENCE_TIMEOUT_MIN: Duration = Duration::from_secs(2);
/// As good as for ever, and it can be added to a time.
const SILENCE_TIMEOUT_MAX: Duration = Duration::from_secs(365 * 86_400);

/// Options of a [`Client`](crate::Client).
#[derive(Debug, Clone)]
#[non_exhaustive]
pub struct ClientOptions {
    /// The namespace that the calls are for. Default: `default`.
    pub namespace: String,
    /// For how long a call, a publish, or a reconnection of a consumer is tried. Default: 30 s.
    pub retry_deadline: Duration,
    /// For how long one connection attempt may take before another node is tried. Default: 500 ms.
    pub connect_timeout: Duration,
    /// For how long one attempt may stay without an answer before another node is tried. Default: 5 s.
    pub attempt_timeout: Duration,
    /// For how long a node may say nothing on a stream before it is taken to be frozen or cut off, and another one is tried. A
    /// connection whose pings are not answered is given up in half that time. Raise it over slow lines, and where machines stand
    /// still for seconds. Less than the default, 2 s, counts as that: an idle node speaks once a second.
    pub silence_timeout: Duration,
    /// Go to the leader directly. Switch this off behind a load balancer, where the addresses that the nodes
    /// give for each other cannot be reached; the nodes then forward. Default: true.
    pub follow_leader: bool,
    /// How it proves whose the calls are. Default: not at all, which is enough where the nodes tell no users apart, or
    /// take the name in a certificate ([`ClientOptions::tls`]).
    pub login: Option<Login>,
    /// Send the login without TLS to other machines, too: whoever listens on the way reads it. Default: false.
    pub login_without_tls: bool,
    /// How the nodes are reached. Default: TCP.
    pub transport: Arc<dyn Transport>,
    /// Those of a node in this very process, which are called whatever the addresses are. Default: none.
    pub local_services: Option<LocalServices>,
    /// Messages of more bytes are [omitted](crate::Delivery::omitted_bytes) from their deliveries. Default: no limit.
    pub message_bytes_max: Option<u64>,
}

impl Default for ClientOptions {
    fn default() -> ClientOptions {
        ClientOptions {
            namespace: dwell_proto::DEFAULT_NAMESPACE.to_owned(),
            retry_deadline: Duration::from_secs(30),
            connect_timeout: Duration::from_millis(500),
            attempt_timeout: Duration::from_secs(5),
            silence_timeout: SILENCE_TIMEOUT_MIN,
            follow_leader: true,
            login: None,
            login_without_tls: false,
            transport: Arc::new(Tcp::default()),
            local_services: None,
            message_bytes_max: None,
        }
    }
}

impl ClientOptions {
    /// See [`ClientOptions::namespace`].
    pub fn namespace(mut self, namespace: impl Into<String>) -> ClientOptions {
        self.namespace = namespace.into();
        self
    }

    /// See [`ClientOptions::retry_deadline`].
    pub fn retry_deadline(mut self, deadline: Duration) -> ClientOptions {
        self.retry_deadline = deadline;
        self
    }

    /// See [`ClientOptions::connect_timeout`].
    pub fn connect_timeout(mut self, timeout: Duration) -> ClientOptions {
        self.connect_timeout = timeout;
        self
    }

    /// See [`ClientOptions::attempt_timeout`].
    pub fn attempt_timeout(mut self, timeout: Duration) -> ClientOptions {
        self.attempt_timeout = timeout;
        self
    }

    /// See [`ClientOptions::silence_timeout`].
    pub fn silence_timeout(mut self, timeout: Duration) -> ClientOptions {
        self.silence_timeout = timeout;
        self
    }

    /// [`ClientOptions::silence_timeout`], as it counts.
    pub(crate) fn silence_max(&self) -> Duration {
        self.silence_timeout.clamp(SILENCE_TIMEOUT_MIN, SILENCE_TIMEOUT_MAX)
    }

    /// See [`ClientOptions::follow_leader`].
    pub fn follow_leader(mut self, follow: bool) -> ClientOptions {
        self.follow_leader = follow;
        self
    }

    /// Reaches the nodes by TLS: trusting the authorities in `files`, or those that the operating system trusts, and with
    /// a certificate of its own if the nodes want one. Errors: [`Error::Tls`] names the file.
    pub fn tls(self, files: TlsFiles) -> Result<ClientOptions, Error> {
        let tls = Tls::open(files).map_err(|error| Error::Tls(error.to_string()))?;
        Ok(self.transport(tls))
    }

    /// See [`ClientOptions::login`].
    pub fn login(mut self, user: impl Into<String>, password: impl Into<String>) -> ClientOptions {
        self.login = Some(Login::Password { user: user.into(), password: password.into() });
        self
    }

    /// See [`ClientOptions::login_without_tls`].
    pub fn login_without_tls(mut self) -> ClientOptions {
        self.login_without_tls = true;
        self
    }

    /// See [`ClientOptions::login`] and [`Login::TokenFile`].
    pub fn token_file(mut self, file: impl Into<PathBuf>) -> ClientOptions {
        self.login = Some(Login::TokenFile(file.into()));
        self
    }

    /// See [`ClientOptions::login`] and [`Login::Token`].
    pub fn token(mut self, token: Token) -> ClientOptions {
        self.login = Some(Login::Token(token));
        self
    }

    /// See [`ClientOptions::transport`].
    pub fn transport(mut self, transport: impl Transport) -> ClientOptions {
        self.transport = Arc::new(transport);
        self
    }

    /// See [`ClientOptions::local_services`].
    pub fn local_services(mut self, services: LocalServices) -> ClientOptions {
        self.local_services = Some(services);
        self
    }

    /// Sets [`ClientOptions::message_bytes_max`].
    pub fn message_bytes_max(mut self, bytes: u64) -> ClientOptions {
        self.message_bytes_max = Some(bytes);
        self
    }

    /// Builds the request of a call that returns deliveries.
    pub(crate) fn delivery_request<T>(&self, message: T) -> tonic::Request<T> {
        let mut request = tonic::Request::new(message);
        if let Some(bytes) = self.message_bytes_max {
            request.metadata_mut().insert(dwell_proto::metadata::MESSAGE_BYTES_MAX, bytes.into());
        }
        request
    }
}

/// How recent the answer to a read must be.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Default)]
pub enum Consistency {
    /// Everything confirmed before the read is seen. Needs a leader.
    #[default]
    Linearizable,
    /// What the addressed node has applied so far. Works without a leader.
    Stale,
}

/// Options of a [`Publisher`](crate::Publisher).
#[derive(Debug, Clone, Default)]
#[non_exhaustive]
pub struct PublisherOptions {
    /// The producer's id, 1 to 200 bytes. It must be this publisher's alone: numbers that another one has used are
    /// refused, and a publisher that meets that too often gives its messages up
    /// ([`Error::FailedPrecondition`](crate::Error::FailedPrecondition)). Default: 128 random bits.
    pub producer_id: Option<String>,
    /// While the cluster refuses publishes because it is short of something, they wait for as long as that lasts, and some publisher is
    /// left. Default: false; they are given up after [`ClientOptions::retry_deadline`].
    pub waits_for_room: bool,
}

impl PublisherOptions {
    /// See [`PublisherOptions::producer_id`].
    pub fn producer_id(mut self, producer_id: impl Into<String>) -> PublisherOptions {
        self.producer_id = Some(producer_id.into());
        self
    }

    /// See [`PublisherOptions::waits_for_room`].
    pub fn waits_for_room(mut self, waits: bool) -> PublisherOptions {
        self.waits_for_room = waits;
        self
    }
}

/// Options of a [`Consumer`](crate::Consumer).
#[derive(Debug, Clone)]
#[non_exhaustive]
pub struct ConsumeOptions {
    /// The consumer's id, 1 to 255 bytes, by which another process may resume it. Default: 128 random bits.
    pub consumer_id: Option<String>,
    /// How many messages it may hold unacknowledged, 1 to 10000. Default: 100.
    pub credit: u32,
    /// How far [`Consumer::set_credit`](crate::Consumer::set_credit) may raise that, at most 10000. Default: not at all.
    pub credit_max: u32,
    /// How long its leases outlive a broken stream, 100 ms to 24 h; zero is the server's default, 30 s.
    /// Default: zero.
    pub session_timeout: Duration,
    /// While consumers of a higher priority can take more, this one gets nothing. Without meaning in a queue with a single active
    /// consumer. Default: 0.
    pub priority: i32,
    /// Refused, with [`Error::FailedPrecondition`](crate::Error::FailedPrecondition), if the queue has another consumer; and as long as
    /// this one lasts, others are. Default: false.
    pub exclusive: bool,
    /// It is a [`QueueKeeper`](crate::QueueKeeper).
    pub(crate) keeper: bool,
    /// The [id of a keeper](crate::QueueKeeper::id). It consumes only the queue that this one keeps, and ends with
    /// [`Error::NotFound`](crate::Error::NotFound) if it comes back to another one of that name. Default: none.
    pub kept_by: Option<String>,
    /// The memory for deliveries that the caller has not taken yet. Messages that do not fit are
    /// [omitted](crate::Delivery::omitted_bytes). Default: only the credit limits them.
    pub memory: Option<Flow>,
}

impl Default for ConsumeOptions {
    fn default() -> ConsumeOptions {
        ConsumeOptions {
            consumer_id: None,
            credit: 100,
            credit_max: 0,
            session_timeout: Duration::ZERO,
            priority: 0,
            exclusive: false,
            keeper: false,
            kept_by: None,
            memory: None,
        }
    }
}

impl ConsumeOptions {
    /// See [`ConsumeOptions::consumer_id`].
    pub fn consumer_id(mut self, consumer_id: impl Into<String>) -> ConsumeOptions {
        self.consumer_id = Some(consumer_id.into());
        self
    }

    /// See [`ConsumeOptions::credit`].
    pub fn credit(mut self, credit: u32) -> ConsumeOptions {
        self.credit = credit;
        self
    }

    /// See [`ConsumeOptions::credit_max`].
    pub fn credit_max(mut self, credit: u32) -> ConsumeOptions {
        self.credit_max = credit;
        self
    }

    /// See [`ConsumeOptions::session_timeout`].
    pub fn session_timeout(mut self, timeout: Duration) -> ConsumeOptions {
        self.session_timeout = timeout;
        self
    }

    /// See [`ConsumeOptions::priority`].
    pub fn priority(mut self, priority: i32) -> ConsumeOptions {
        self.priority = priority;
        self
    }

    /// See [`ConsumeOptions::exclusive`].
    pub fn exclusive(mut self, exclusive: bool) -> ConsumeOptions {
        self.exclusive = exclusive;
        self
    }

    /// See [`ConsumeOptions::kept_by`].
    pub fn kept_by(mut self, keeper_id: Option<String>) -> ConsumeOptions {
        self.kept_by = keeper_id;
        self
    }

    /// Sets [`ConsumeOptions::memory`].
    pub fn memory(mut self, flow: Flow) -> ConsumeOptions {
        self.memory = Some(flow);
        self
    }
}

/// 128 random bits as 32 hexadecimal digits: an id that no other client will choose.
pub(crate) fn random_id() -> String {
    format!("{:032x}", rand::random::<u128>())
}
