//! The task that serves one client connection.

mod blocked;

use std::collections::{HashMap, HashSet};
use std::future::ready;
use std::sync::Arc;
use std::sync::atomic::{AtomicUsize, Ordering};
use std::time::Duration;

use bytes::{Bytes, BytesMut};
use dwell_transport::Connection as Socket;
use futures::FutureExt as _;
use futures::future::join;
use tokio::sync::{OwnedSemaphorePermit, Semaphore, mpsc};
use tokio::task::JoinSet;
use tokio::time::{Instant, sleep_until, timeout};
use tokio_util::sync::CancellationToken;

use crate::body_pool::{BODY_TIMEOUT, Bodies, Owner, SMALL_BODY_BYTES};
use crate::channel::{Channel, ChannelContext, ChannelInput};
use crate::codec::{FrameKind, HEARTBEAT, Reply, read_frame};
use crate::connection::{Command, Connection, Credentials, Event};
use crate::error::{Code, Failure};
use crate::io::outbox::Outbox;
use crate::io::socket::{CHUNKS, HANDSHAKE_TIMEOUT, Heartbeat, Reader, write};
use crate::login::{Login, Peer};
use crate::metrics::Dropped;

/// How long a client may keep writing after either side has sent `connection.close`. If the socket were closed while
/// the client was still sending, the client might not be able to read the close reason.
const CLOSING_TIMEOUT: Duration = Duration::from_secs(30);
/// The closing timeout before login, during shutdown and after a framing error. It also limits the final flush.
const SHORT_CLOSING_TIMEOUT: Duration = Duration::from_secs(3);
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

/// A client connection that has sent a valid protocol header.
struct Session {
    peer: Peer,
    connection: Connection,
    events: Vec<Event>,
    socket: mpsc::Sender<Bytes>,
    heartbeat: Arc<Heartbeat>,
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

/// Serves a connection that has asked for AMQP 0-9-1, until either side closes it.
pub async fn serve(socket: Socket, peer: Peer) {
    let shared = peer.shared.clone();
    let stopping = peer.stopping.clone();
    let (reader, writer) = tokio::io::split(socket);
    let (sender, chunks) = mpsc::channel(CHUNKS);
    let heartbeat = Heartbeat::new(HEARTBEAT);
    let written_bytes = Arc::new(AtomicUsize::new(0));
    let writing = tokio::spawn(write(writer, chunks, heartbeat.clone(), written_bytes.clone(), stopping.clone()));
    let mechanisms = if peer.certificate.is_some() { MECHANISMS_WITH_CERTIFICATE } else { MECHANISMS };
    let (connection, first) = Connection::new(shared.server_properties.clone(), mechanisms, shared.body_bytes_max);
    let now = Instant::now();
    let mut session = Session {
        bodies: shared.bodies.connection(),
        needs_memory: None,
        body_deadline: now,
        peer,
        connection,
        events: vec![first],
        socket: sender,
        heartbeat,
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
        let token = self.peer.stopping.clone();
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
                    self.fail(0, &self.peer.shared.stop_reason());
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
        self.heartbeat.set_timeout_ms(0);
        self.send(0, &Reply::ConnectionClosed).await;
    }

    fn closing_timeout(&self) -> Duration {
        let is_short = self.login.is_none() || self.has_framing_error || self.peer.stopping.is_cancelled();
        if is_short { SHORT_CLOSING_TIMEOUT } else { CLOSING_TIMEOUT }
    }

    fn record_timeout(&self) {
        tracing::debug!(client = ?self.peer.address, "timed out waiting for data from an AMQP client");
        if self.closed_at.is_none() {
            self.peer.shared.metrics.dropped(if self.connection.is_open() {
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
        self.last_read_at + self.heartbeat.timeout().map_or(FOREVER, |timeout| timeout * 5 / 2)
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
        let stopping = self.peer.stopping.clone();
        tokio::select! {
            _ = stopping.run_until_cancelled(self.reserve(number)) => {}
            () = socket.closed() => return false,
        }
        self.last_read_at = Instant::now();
        true
    }

    fn fail(&mut self, number: u16, failure: &Failure) {
        tracing::debug!(
            client = ?self.peer.address,
            channel = number,
            code = failure.code as u16,
            reason = failure.reason,
            "closing an AMQP channel or connection"
        );
        self.peer.shared.metrics.closed(failure);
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
                    self.heartbeat.set_timeout_ms(u32::from(self.connection.terms().heartbeat_s) * 1000);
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
                unless_stopping(self.peer.stopping.clone(), Box::pin(self.log_in(credentials))).await;
            }
            Event::OpenVhost { vhost, namespace } => {
                unless_stopping(self.peer.stopping.clone(), Box::pin(self.enter(vhost, &namespace))).await;
            }
            Event::UpdateSecret(secret) => {
                unless_stopping(self.peer.stopping.clone(), Box::pin(self.renew(&secret))).await
            }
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
                self.peer.shared.metrics.dropped(Dropped::Unread);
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
        let answer = self.peer.log_in(credentials).await.map(|login| {
            self.peer.labels.set_client_name(self.connection.client_name());
            self.login = Some(login);
            self.opened = Instant::now();
        });
        self.connection.logged_in(answer, &mut self.events);
    }

    async fn enter(&mut self, vhost: String, namespace: &str) {
        let Some(login) = &mut self.login else { return };
        let answer = self.peer.enter(login, vhost, namespace).await;
        let answer = answer.inspect_err(|failure| self.peer.shared.metrics.closed(failure));
        self.connection.entered(answer, &mut self.events);
    }

    async fn renew(&mut self, secret: &[u8]) {
        let Some(login) = &self.login else { return };
        let renewed = self.peer.renew(&login.account, secret).await;
        self.connection.renewed(renewed, &mut self.events);
    }

    fn open_channel(&mut self, number: u16) {
        // The state machine never opens a channel before login.
        let Some(login) = &self.login else { return };
        let context = ChannelContext {
            account: login.account.clone(),
            address: self.peer.address,
            terms: self.connection.terms().clone(),
            topology: login.topology.clone(),
            unsettled: self.unsettled.clone(),
            memory: self.peer.shared.memory.clone(),
            consumer_budget: self.peer.shared.consumer_budget.clone(),
            transaction_memory: self.peer.shared.transaction_memory.clone(),
            metrics: self.peer.shared.metrics.clone(),
            stopping: self.peer.stopping.clone(),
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
            () = self.peer.stopping.cancelled() => {}
        }
        // This input never reached the channel, so discard all later input for the channel too. Otherwise, a later
        // publish could be confirmed with the sequence number of a dropped publish.
        self.channels.remove(&number);
    }

    fn channel_ended(&mut self, number: u16, failure: Option<Failure>) {
        self.connection.channel_stopped(number);
        let is_awaited = self.closing_channels.remove(&number);
        let vhost = self.login.as_ref().map_or("/", Login::vhost);
        match failure.map(|failure| failure.in_vhost(vhost)) {
            // The client sent `channel.close` before the failure was reported. Report the failure anyway, because a
            // publish may have been lost.
            Some(failure) if is_awaited && !failure.code.closes_connection() => {
                self.peer.shared.metrics.closed(&failure);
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
        let ending = async { while self.channel_tasks.join_next().await.is_some() {} };
        if !self.peer.clean_up(self.login.as_mut(), ending).await {
            self.channel_tasks.shutdown().await;
        }
    }
}

/// Abandons a request to the cluster at shutdown. The client gets `connection.close` instead of a reply.
async fn unless_stopping(stopping: CancellationToken, request: impl Future<Output = ()>) {
    stopping.run_until_cancelled(request).await;
}
