//! The task that serves one client connection.

mod blocked;

use std::collections::{HashMap, HashSet};
use std::future::ready;
use std::net::SocketAddr;
use std::sync::Arc;
use std::sync::atomic::{AtomicU16, AtomicUsize, Ordering};
use std::time::Duration;

use bytes::{Bytes, BytesMut};
use dwell_client::{DEFAULT_NAMESPACE, Error};
use dwell_pools::DeliveryMemory;
use dwell_transport::{CertificateName, Connection as Socket, ConnectionLabels, LogThrottle};
use futures::FutureExt as _;
use futures::future::join;
use tokio::sync::{OwnedSemaphorePermit, Semaphore, mpsc, watch};
use tokio::task::JoinSet;
use tokio::time::{Instant, sleep_until, timeout};
use tokio_util::sync::CancellationToken;

use crate::auth::account::{Account, Accounts};
use crate::auth::vhost::{VhostConnections, VhostPermit};
use crate::body_pool::{BODY_TIMEOUT, Bodies, BodyPool, Owner, SMALL_BODY_BYTES};
use crate::channel::transaction::TransactionMemory;
use crate::channel::{Channel, ChannelContext, ChannelInput};
use crate::codec::{FrameKind, Reply, Table, read_frame};
use crate::connection::{Command, Connection, Credentials, Event};
use crate::delivery::consumer_budget::ConsumerBudget;
use crate::error::{Code, Failure};
use crate::io::outbox::Outbox;
use crate::io::shutdown::cleanup_cutoff;
use crate::io::socket::{CHUNKS, Reader, read_protocol_header, write};
use crate::metrics::{Dropped, Metrics};
use crate::topology::exclusive_queues::ExclusiveQueues;

/// The timeout for each handshake phase: sending the protocol header, authenticating and opening the connection.
const HANDSHAKE_TIMEOUT: Duration = Duration::from_secs(10);
/// How long a client may keep writing after either side has sent `connection.close`. If the socket were closed while
/// the client was still sending, the client might not be able to read the close reason.
const CLOSING_TIMEOUT: Duration = Duration::from_secs(30);
/// The closing timeout before login, during shutdown and after a framing error. It also limits the final flush.
const SHORT_CLOSING_TIMEOUT: Duration = Duration::from_secs(3);
/// The time allowed for channels to requeue their unacknowledged deliveries when a connection closes.
const CLEANUP_TIMEOUT: Duration = Duration::from_secs(10);
/// The capacity of each channel's command queue. The gateway stops reading from the socket while any command queue is
/// full.
const COMMANDS: usize = 256;
/// The maximum total size of the message bodies in a connection's command queues, in KiB.
const WAITING_KIB: usize = 64 * 1024;
/// The write timeout. The connection is dropped if a write blocks and the client reads nothing for this long.
const WRITE_TIMEOUT: Duration = Duration::from_secs(60);
/// The SASL mechanisms offered to clients that cannot authenticate with a certificate.
const MECHANISMS: &str = "PLAIN AMQPLAIN";
const MECHANISMS_WITH_CERTIFICATE: &str = "PLAIN AMQPLAIN EXTERNAL";

/// The state shared by all connections of a gateway.
pub struct Shared {
    /// The accounts of authenticated users.
    pub accounts: Accounts,
    /// The number of open connections per namespace.
    pub vhost_connections: VhostConnections,
    /// The server properties sent in `connection.start`.
    pub server_properties: Table,
    /// The maximum size of a message body.
    pub body_bytes_max: u64,
    /// Whether clients may authenticate with a TLS certificate.
    pub accepts_certificates: bool,
    /// The memory pool for outgoing deliveries.
    pub memory: DeliveryMemory,
    /// The memory pool for the bodies of published messages.
    pub bodies: BodyPool,
    /// The memory pool for messages in uncommitted transactions.
    pub transaction_memory: TransactionMemory,
    /// The limits that all consumers share.
    pub consumer_budget: ConsumerBudget,
    /// The throttle for warnings about AMQP 1.0 clients.
    pub version_warnings: LogThrottle,
    /// The gateway's metrics.
    pub metrics: Metrics,
    /// Whether the gateway's node has been removed from the cluster.
    pub is_removed: watch::Receiver<bool>,
}

/// A client connection that has sent a valid protocol header.
struct Session {
    shared: Arc<Shared>,
    /// The token that is cancelled when shutdown begins or the node is removed.
    stopping: CancellationToken,
    from: Option<SocketAddr>,
    labels: ConnectionLabels,
    /// The identity in the client's certificate, if certificate authentication is enabled.
    certificate: Option<CertificateName>,
    connection: Connection,
    events: Vec<Event>,
    socket: mpsc::Sender<Bytes>,
    heartbeat_s: Arc<AtomicU16>,
    written_bytes: Arc<AtomicUsize>,
    /// The number of unsettled deliveries on all channels.
    unsettled: Arc<AtomicUsize>,
    login: Option<Login>,
    channels: HashMap<u16, mpsc::Sender<ChannelInput>>,
    /// The channels for which the server has received `channel.close` but has not yet sent `channel.close-ok`.
    closing_channels: HashSet<u16>,
    /// The channel tasks. Each returns its channel number and the failure to report, if any.
    channel_tasks: JoinSet<(u16, Option<Failure>)>,
    /// The task that sends `connection.blocked` notifications. It is spawned on the first publish.
    blocked_notifier: JoinSet<Option<()>>,
    last_read_at: Instant,
    /// The start of the current handshake phase. It is reset after authentication.
    opened: Instant,
    /// The time at which the server sent `connection.close`.
    closed_at: Option<Instant>,
    /// Whether the client has sent `connection.close` and awaits the reply.
    is_close_requested: bool,
    /// Whether a framing error has made the rest of the input unreadable.
    has_framing_error: bool,
    /// A semaphore that limits the total size of the message bodies in the command queues. Each permit represents 1
    /// KiB.
    capacity: Arc<Semaphore>,
    bodies: Bodies,
    /// The channel that is waiting to reserve memory for an incoming message body. Frame parsing pauses until the
    /// memory is available.
    needs_memory: Option<u16>,
    /// The deadline for the next frame of a partially received message body.
    body_deadline: Instant,
}

struct Login {
    account: Arc<Account>,
    exclusive: ExclusiveQueues,
    /// The open virtual host, or `None` for `/`.
    entered: Option<OpenVhost>,
}

/// The state of a connection that has opened a virtual host other than `/`.
struct OpenVhost {
    /// The virtual host name as the client sent it.
    vhost: String,
    /// The permit that counts this connection toward the virtual host's connection limit. The gateway releases it
    /// before telling the client that the connection has closed. This lets the client reconnect immediately.
    permit: Option<VhostPermit>,
    /// The account created at login, before the virtual host was selected. It is kept alive because later connections
    /// go through it to find and reuse the user's account for this namespace.
    _first_account: Arc<Account>,
}

/// Serves a connection until either side closes it.
pub async fn serve(mut socket: Socket, shared: Arc<Shared>, stopping: CancellationToken) {
    let from = socket.remote().address;
    let labels = socket.remote().labels.clone();
    let certificate = socket.remote().certificate.clone().filter(|_| shared.accepts_certificates);
    let greeting = timeout(HANDSHAKE_TIMEOUT, read_protocol_header(&mut socket, &shared.version_warnings));
    match stopping.run_until_cancelled(greeting).await {
        Some(Ok(true)) => {}
        Some(Ok(false)) => return shared.metrics.dropped(Dropped::Greeting),
        Some(Err(_)) => return shared.metrics.dropped(Dropped::Handshake),
        None => return,
    }
    let (reader, writer) = tokio::io::split(socket);
    let (sender, chunks) = mpsc::channel(CHUNKS);
    let heartbeat_s = Arc::new(AtomicU16::new(0));
    let written_bytes = Arc::new(AtomicUsize::new(0));
    let writing = tokio::spawn(write(writer, chunks, heartbeat_s.clone(), written_bytes.clone(), stopping.clone()));
    let mechanisms = if certificate.is_some() { MECHANISMS_WITH_CERTIFICATE } else { MECHANISMS };
    let (connection, first) = Connection::new(shared.server_properties.clone(), mechanisms, shared.body_bytes_max);
    let now = Instant::now();
    let mut session = Session {
        bodies: shared.bodies.connection(),
        needs_memory: None,
        body_deadline: now,
        shared,
        stopping,
        from,
        labels,
        certificate,
        connection,
        events: vec![first],
        socket: sender,
        heartbeat_s,
        written_bytes,
        unsettled: Arc::default(),
        login: None,
        channels: HashMap::new(),
        closing_channels: HashSet::new(),
        channel_tasks: JoinSet::new(),
        blocked_notifier: JoinSet::new(),
        last_read_at: now,
        opened: now,
        closed_at: None,
        is_close_requested: false,
        has_framing_error: false,
        capacity: Arc::new(Semaphore::new(WAITING_KIB)),
    };
    let mut reader = Reader::new(reader);
    let stopping = session.stopping.clone();
    let abort = writing.abort_handle();
    let should_flush = session.run(&mut reader).await;
    drop(session);
    // Do not keep waiting for a client that has disconnected or stopped reading.
    if should_flush {
        let limit = SHORT_CLOSING_TIMEOUT;
        let _ = Box::pin(join(timeout(limit, writing), reader.drain(limit, &stopping))).await;
    }
    abort.abort();
}

impl Session {
    /// Runs the connection until it closes. Returns true if the pending output should still be flushed.
    ///
    /// Futures on cold paths are boxed throughout this module, to keep each connection's task small.
    async fn run(&mut self, reader: &mut Reader) -> bool {
        let token = self.stopping.clone();
        let mut stopping = std::pin::pin!(token.cancelled());
        let mut idle = std::pin::pin!(sleep_until(self.read_deadline()));
        let mut is_stopping = false;
        let should_flush = loop {
            let paused = (!self.bodies.is_empty()).then(Instant::now);
            if !self.handle_events().await {
                break true;
            }
            // Extend the client's deadline by the time that the server was not reading.
            self.body_deadline += paused.map_or(Duration::ZERO, |paused| paused.elapsed());
            if let Some(number) = self.needs_memory.take() {
                if !Box::pin(self.wait_for_memory(number)).await {
                    break false;
                }
                self.handle_frames(&mut reader.buffer);
                continue;
            }
            // Reset the timer only if the deadline moved earlier. Every read postpones the deadline, and rechecking the
            // deadline when the timer fires is cheaper than resetting the timer on every read.
            if self.read_deadline() < idle.deadline() {
                idle.as_mut().reset(self.read_deadline());
            }
            tokio::select! {
                Some(Ok((number, failure))) = self.channel_tasks.join_next() => self.channel_ended(number, failure),
                () = &mut stopping, if !is_stopping => {
                    is_stopping = true;
                    let reason = if *self.shared.is_removed.borrow() {
                        "this node was removed from the cluster; connect to another node"
                    } else {
                        "broker forced connection closure with reason 'shutdown'"
                    };
                    self.fail(0, &Failure::new(Code::ConnectionForced, reason));
                }
                () = &mut idle => {
                    if self.read_deadline() <= Instant::now() {
                        self.record_timeout();
                        break false;
                    }
                    idle.as_mut().reset(self.read_deadline());
                }
                () = async { Box::pin(sleep_until(self.body_deadline)).await }, if !self.bodies.is_empty() => {
                    let reason = format!("timed out after {BODY_TIMEOUT:?} waiting for the rest of a message body");
                    self.fail(0, &Failure::new(Code::ResourceError, reason));
                }
                is_open = reader.read() => {
                    if !is_open {
                        break false;
                    }
                    self.last_read_at = Instant::now();
                    self.handle_frames(&mut reader.buffer);
                }
            }
        };
        if self.is_close_requested {
            // Keep both directions open until the client disconnects, because some clients fail their queued writes as
            // soon as they read the end of the stream.
            let limit = self.closing_timeout();
            Box::pin(join(self.confirm_close(), reader.drain(limit, &token))).await;
        } else {
            Box::pin(self.end_channels()).await;
        }
        should_flush
    }

    /// Releases the connection's resources and sends `connection.close-ok`.
    async fn confirm_close(&mut self) {
        self.end_channels().await;
        self.login = None;
        self.heartbeat_s.store(0, Ordering::Relaxed);
        self.send(0, &Reply::ConnectionClosed).await;
    }

    fn closing_timeout(&self) -> Duration {
        let is_short = self.login.is_none() || self.has_framing_error || self.stopping.is_cancelled();
        if is_short { SHORT_CLOSING_TIMEOUT } else { CLOSING_TIMEOUT }
    }

    fn record_timeout(&self) {
        tracing::debug!(client = ?self.from, "timed out waiting for data from an AMQP client");
        if self.closed_at.is_none() {
            self.shared.metrics.dropped(if self.connection.is_open() {
                Dropped::Heartbeat
            } else {
                Dropped::Handshake
            });
        }
    }

    /// Returns the deadline for the client's next frame.
    fn read_deadline(&self) -> Instant {
        const FOREVER: Duration = Duration::from_secs(365 * 24 * 60 * 60);
        if let Some(closed_at) = self.closed_at {
            return closed_at + self.closing_timeout();
        }
        if !self.connection.is_open() {
            return self.opened + HANDSHAKE_TIMEOUT;
        }
        match self.heartbeat_s.load(Ordering::Relaxed) {
            0 => self.last_read_at + FOREVER,
            heartbeat_s => self.last_read_at + Duration::from_secs(heartbeat_s.into()) * 5 / 2,
        }
    }

    fn handle_frames(&mut self, buffer: &mut BytesMut) {
        while self.needs_memory.is_none() {
            match read_frame(buffer, self.connection.incoming_frame_bytes_max()) {
                Ok(Some(frame)) => {
                    let number = frame.channel;
                    let kind = frame.kind;
                    self.connection.take(frame, &mut self.events);
                    self.account_for(number, kind);
                }
                Ok(None) => break,
                Err(error) => {
                    // After a framing error, there is no way to tell where the next frame starts, so discard the
                    // remaining input.
                    buffer.clear();
                    self.has_framing_error = true;
                    self.fail(0, &error.into());
                    break;
                }
            }
        }
    }

    /// Updates the memory reservation for a channel's incoming message body after a frame has been received.
    fn account_for(&mut self, number: u16, kind: FrameKind) {
        match kind {
            FrameKind::Header => self.needs_memory = self.reserve(number).now_or_never().is_none().then_some(number),
            FrameKind::Body if !self.bodies.is_empty() => {
                self.body_deadline = self.last_read_at + BODY_TIMEOUT;
                if self.connection.incomplete_body_bytes(number) == 0
                    && let Some(Event::Execute(_, Command { content: Some(content), .. })) = self.events.last_mut()
                {
                    self.bodies.complete(number, &mut content.body);
                }
            }
            _ => {}
        }
    }

    async fn reserve(&mut self, number: u16) {
        let bytes = self.connection.incomplete_body_bytes(number);
        let Some(Login { account, .. }) = self.login.as_ref().filter(|_| bytes > SMALL_BODY_BYTES) else { return };
        let owner = Owner::new((account.client.namespace().to_owned(), account.user.clone()));
        self.bodies.reserve(owner, number, bytes).await;
        self.body_deadline = Instant::now() + BODY_TIMEOUT;
    }

    /// Waits until memory has been reserved for the message body that is arriving on a channel, or until shutdown
    /// begins. Returns `false` if the client has disconnected.
    async fn wait_for_memory(&mut self, number: u16) -> bool {
        self.start_blocked_notifier();
        let socket = self.socket.clone();
        let stopping = self.stopping.clone();
        tokio::select! {
            _ = stopping.run_until_cancelled(self.reserve(number)) => {}
            () = socket.closed() => return false,
        }
        self.last_read_at = Instant::now();
        true
    }

    fn fail(&mut self, number: u16, failure: &Failure) {
        tracing::debug!(
            client = ?self.from,
            channel = number,
            code = failure.code as u16,
            reason = failure.reason,
            "closing an AMQP channel or connection"
        );
        self.shared.metrics.closed(failure);
        self.connection.fail(number, failure, &mut self.events);
        self.bodies.retain(|channel| self.connection.incomplete_body_bytes(channel) > 0);
    }

    /// Handles the pending events. Returns false once the connection is closed.
    async fn handle_events(&mut self) -> bool {
        // Handling an event can produce more events, which are handled after the current batch.
        while !self.events.is_empty() {
            for event in std::mem::take(&mut self.events) {
                if !self.handle_event(event).await {
                    return false;
                }
            }
            // Restart the heartbeat timeout, because the socket was not read while the events were handled.
            self.last_read_at = Instant::now();
        }
        true
    }

    async fn handle_event(&mut self, event: Event) -> bool {
        match event {
            Event::Send(number, reply) => {
                if matches!(reply, Reply::ConnectionOpened) {
                    self.heartbeat_s.store(self.connection.terms().heartbeat_s, Ordering::Relaxed);
                }
                if matches!(reply, Reply::CloseConnection(_)) {
                    // Requeue unacknowledged deliveries and delete exclusive queues before the client learns that the
                    // connection is closed.
                    Box::pin(self.end_channels()).await;
                    self.closed_at = Some(Instant::now());
                }
                return self.send(number, &reply).await;
            }
            Event::LogIn(credentials) => {
                unless_stopping(self.stopping.clone(), Box::pin(self.log_in(credentials))).await;
            }
            Event::OpenVhost { vhost, namespace } => {
                unless_stopping(self.stopping.clone(), Box::pin(self.enter(vhost, &namespace))).await;
            }
            Event::UpdateSecret(secret) => unless_stopping(self.stopping.clone(), Box::pin(self.renew(&secret))).await,
            Event::OpenChannel(number) => self.open_channel(number),
            Event::Execute(number, command) => self.forward(number, command).await,
            Event::Stop(number, failure) => self.send_to_channel(number, ready(ChannelInput::Stop(failure))).await,
            Event::CloseChannel(number) => {
                self.closing_channels.insert(number);
                self.send_to_channel(number, ready(ChannelInput::Close)).await;
                self.channels.remove(&number);
            }
            Event::CloseConnection => {
                self.is_close_requested = true;
                return false;
            }
            Event::Closed => return false,
        }
        true
    }

    async fn send(&self, number: u16, reply: &Reply) -> bool {
        let mut outbox = Outbox::new(number, self.connection.terms().frame_bytes_max, self.socket.clone());
        outbox.write(reply);
        // This write needs its own timeout, because heartbeats are not checked while it blocks.
        loop {
            let written_bytes = self.written_bytes.load(Ordering::Relaxed);
            if let Ok(flushed) = timeout(WRITE_TIMEOUT, outbox.flush()).await {
                return flushed.is_ok();
            }
            if self.written_bytes.load(Ordering::Relaxed) == written_bytes {
                self.shared.metrics.dropped(Dropped::Unread);
                return false;
            }
        }
    }

    /// Forwards a command to the channel's task, waiting if the task's command queue is full.
    async fn forward(&mut self, number: u16, command: Command) {
        let bytes = command.content.as_ref().map(|content| content.body.len());
        if bytes.is_some() {
            self.start_blocked_notifier();
        }
        let capacity = self.capacity(bytes.unwrap_or_default());
        self.send_to_channel(number, async { ChannelInput::Execute(command, capacity.await) }).await;
    }

    fn start_blocked_notifier(&mut self) {
        if !self.blocked_notifier.is_empty() || !self.connection.terms().supports_blocked {
            return;
        }
        let Some(login) = &self.login else { return };
        let outbox = Outbox::new(0, self.connection.terms().frame_bytes_max, self.socket.clone());
        self.blocked_notifier.spawn(blocked::notify(login.account.publisher.backpressure(), outbox));
    }

    /// Reserves space in the command queues for a message body of the given size, waiting if necessary.
    fn capacity(&self, bytes: usize) -> impl Future<Output = Option<OwnedSemaphorePermit>> + use<> {
        let kib = u32::try_from(bytes.div_ceil(1024)).unwrap_or(u32::MAX).min(WAITING_KIB as u32);
        // Small bodies need no permit, because the bounded command queue already limits the memory that they use.
        let capacity = (kib > 4).then(|| self.capacity.clone());
        async move { capacity?.acquire_many_owned(kib).await.ok() }
    }

    async fn log_in(&mut self, credentials: Credentials) {
        let accounts = &self.shared.accounts;
        let account = match (credentials, self.certificate.clone()) {
            (Credentials::Password { user, password }, _) => accounts.log_in(user, password, self.from).await,
            (Credentials::Certificate, Some(certificate)) => {
                accounts.log_in_by_certificate(certificate, self.from).await
            }
            (Credentials::Certificate, None) => Err(Error::Unauthenticated("no client certificate".into())),
        };
        let answer = match account {
            Ok(account) => {
                let exclusive = ExclusiveQueues::new(account.client_for(self.from));
                self.labels.set_client_name(self.connection.client_name());
                self.labels.set_user(&account.user);
                // Only other virtual hosts are opened through `enter`.
                self.labels.set_namespace(DEFAULT_NAMESPACE);
                self.login = Some(Login { account, exclusive, entered: None });
                self.opened = Instant::now();
                Ok(())
            }
            // Do not log the failed login here, because the node has already logged it.
            Err(Error::Unauthenticated(_) | Error::PermissionDenied(_)) => {
                Err(Failure::access_refused("Login was refused"))
            }
            Err(error) => {
                Err(Failure::new(Code::ConnectionForced, format!("authentication is temporarily unavailable: {error}")))
            }
        };
        self.connection.logged_in(answer, &mut self.events);
    }

    async fn enter(&mut self, vhost: String, namespace: &str) {
        let Some(login) = &mut self.login else { return };
        let account = login.account.within(namespace);
        let permit = self.shared.vhost_connections.enter(&account.client_for(self.from), &account.user, &vhost).await;
        let answer = permit.inspect_err(|failure| self.shared.metrics.closed(failure)).map(|permit| {
            login.exclusive = ExclusiveQueues::new(account.client_for(self.from));
            let _first_account = std::mem::replace(&mut login.account, account);
            self.labels.set_namespace(namespace);
            login.entered = Some(OpenVhost { vhost, permit: Some(permit), _first_account });
        });
        self.connection.entered(answer, &mut self.events);
    }

    async fn renew(&mut self, secret: &[u8]) {
        let Some(login) = &self.login else { return };
        let secret = String::from_utf8_lossy(secret);
        let renewed = self.shared.accounts.renew(&login.account, &secret, self.from).await;
        let refused = "New secret was refused by one of the backends";
        self.connection.renewed(renewed.map_err(|_| Failure::new(Code::NotAllowed, refused)), &mut self.events);
    }

    fn open_channel(&mut self, number: u16) {
        // The state machine never opens a channel before login.
        let Some(login) = &self.login else { return };
        let context = ChannelContext {
            account: login.account.clone(),
            address: self.from,
            terms: self.connection.terms().clone(),
            exclusive: login.exclusive.clone(),
            unsettled: self.unsettled.clone(),
            memory: self.shared.memory.clone(),
            consumer_budget: self.shared.consumer_budget.clone(),
            transaction_memory: self.shared.transaction_memory.clone(),
            metrics: self.shared.metrics.clone(),
            stopping: self.stopping.clone(),
        };
        let (sender, work) = mpsc::channel(COMMANDS);
        let outbox = Outbox::new(number, context.terms.frame_bytes_max, self.socket.clone());
        let channel = Box::new(Channel::new(context, outbox));
        self.channel_tasks.spawn(async move { (number, channel.run(work).await) });
        self.channels.insert(number, sender);
    }

    /// Sends input to a channel's task. May wait indefinitely while publishing is blocked. Ignores send errors, because
    /// a channel task that has stopped reports its own failure.
    async fn send_to_channel(&mut self, number: u16, work: impl Future<Output = ChannelInput>) {
        let Some(channel) = self.channels.get(&number) else { return };
        tokio::select! {
            biased;
            _ = async { channel.send(work.await).await } => return,
            () = self.socket.closed() => {}
            () = self.stopping.cancelled() => {}
        }
        // This input never reached the channel, so discard all later input for the channel too. Otherwise, a later
        // publish could be confirmed with the sequence number of a dropped publish.
        self.channels.remove(&number);
    }

    fn channel_ended(&mut self, number: u16, failure: Option<Failure>) {
        self.connection.channel_stopped(number);
        let is_awaited = self.closing_channels.remove(&number);
        let entered = self.login.as_ref().and_then(|login| login.entered.as_ref());
        let vhost = entered.map_or("/", |entered| &entered.vhost);
        match failure.map(|failure| failure.in_vhost(vhost)) {
            // The client sent `channel.close` before the failure was reported. Report the failure anyway, because a
            // publish may have been lost.
            Some(failure) if is_awaited && !failure.code.closes_connection() => {
                self.shared.metrics.closed(&failure);
                let replies = [Reply::CloseChannel(failure.closed()), Reply::ChannelClosed];
                self.events.extend(replies.map(|reply| Event::Send(number, reply)));
            }
            Some(failure) => {
                self.channels.remove(&number);
                self.fail(number, &failure);
            }
            None => {}
        }
    }

    /// Stops all channels, waits for them to requeue their deliveries, and deletes the connection's exclusive queues.
    async fn end_channels(&mut self) {
        self.channels.clear();
        self.bodies.retain(|_| false);
        self.blocked_notifier.shutdown().await;
        let cutoff = cleanup_cutoff(self.stopping.clone(), self.shared.is_removed.clone()).boxed().shared();
        let ending = async { while self.channel_tasks.join_next().await.is_some() {} };
        if !clean_up(ending, cutoff.clone()).await {
            tracing::warn!(
                client = self.from.map(tracing::field::display),
                "timed out requeuing an AMQP client's messages; they will be redelivered after the session timeout"
            );
            self.channel_tasks.shutdown().await;
        }
        if let Some(login) = &mut self.login {
            login.entered.iter_mut().for_each(|entered| entered.permit = None);
            // The cluster deletes any remaining queues when their owner's session times out.
            clean_up(login.exclusive.delete(), cutoff).await;
        }
    }
}

/// Abandons a request to the cluster at shutdown. The client gets `connection.close` instead of a reply.
async fn unless_stopping(stopping: CancellationToken, request: impl Future<Output = ()>) {
    stopping.run_until_cancelled(request).await;
}

/// Runs `step` until [`CLEANUP_TIMEOUT`] or `cutoff`, whichever comes first. Returns whether it finished.
async fn clean_up(step: impl Future<Output = ()>, cutoff: impl Future<Output = ()>) -> bool {
    tokio::select! {
        biased;
        finished = timeout(CLEANUP_TIMEOUT, step) => finished.is_ok(),
        () = cutoff => false,
    }
}
