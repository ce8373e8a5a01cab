//! One connection of a client, from its greeting to its end.

use std::collections::{HashMap, HashSet};
use std::future::ready;
use std::net::SocketAddr;
use std::sync::Arc;
use std::sync::atomic::{AtomicU16, Ordering};
use std::time::Duration;

use bytes::{Bytes, BytesMut};
use dwell_client::Error;
use dwell_flow::DeliveryMemory;
use dwell_transport::{CertificateName, Connection as Socket};
use tokio::sync::{OwnedSemaphorePermit, Semaphore, mpsc};
use tokio::task::JoinSet;
use tokio::time::{Instant, sleep_until, timeout};
use tokio_util::sync::CancellationToken;

use crate::account::{Account, Accounts};
use crate::blocked;
use crate::channel::{Channel, Surroundings, Work};
use crate::codec::{Reply, Table, read_frame};
use crate::connection::{Command, Connection, Event, Proof};
use crate::exclusive::ExclusiveQueues;
use crate::failure::{Code, Failure};
use crate::metrics::{Counted, Dropped, Metrics};
use crate::outbox::Outbox;
use crate::socket::{CHUNKS, Reader, is_greeted, write};
use crate::vhost::{Seat, Seats};

/// From the first byte to an open connection.
const HANDSHAKE_TIMEOUT: Duration = Duration::from_secs(10);
/// For how long it is waited for a client to hear that its connection is closed: who closes the socket before the client has said
/// all loses it the reason.
const CLOSING_TIMEOUT: Duration = Duration::from_secs(3);
/// For how long channels may take to give back what their client had.
const LEAVING_TIMEOUT: Duration = Duration::from_secs(10);
/// Commands that wait for their channel; past them the client is not read.
const COMMANDS: usize = 256;
/// The same of their bodies, of all channels together.
const WAITING_KIB: usize = 64 * 1024;
/// For how long a client may read nothing of what a connection has to say.
const READING_TIMEOUT: Duration = Duration::from_secs(60);
/// What a client may prove itself with; and one whose certificate is taken.
const MECHANISMS: &str = "PLAIN AMQPLAIN";
const MECHANISMS_WITH_CERTIFICATE: &str = "PLAIN AMQPLAIN EXTERNAL";

/// What all connections have in common.
pub struct Shared {
    /// Users that have logged in.
    pub accounts: Accounts,
    /// The connections of each namespace.
    pub seats: Seats,
    /// What clients are told first.
    pub server_properties: Table,
    /// Larger bodies are refused.
    pub body_bytes_max: u64,
    /// Who has shown a certificate may log in by it.
    pub takes_certificates: bool,
    /// The memory for messages on their way to clients.
    pub memory: DeliveryMemory,
    /// What is counted.
    pub metrics: Metrics,
    /// Cancelled when the process is to stop.
    pub stopping: CancellationToken,
}

/// A client that has greeted.
struct Session {
    shared: Arc<Shared>,
    from: Option<SocketAddr>,
    /// That it may log in by.
    certificate: Option<CertificateName>,
    connection: Connection,
    events: Vec<Event>,
    socket: mpsc::Sender<Bytes>,
    heartbeat_s: Arc<AtomicU16>,
    login: Option<Login>,
    channels: HashMap<u16, mpsc::Sender<Work>>,
    /// Closed by the client, who is to be told when they have ended.
    leaving: HashSet<u16>,
    /// Answer their number, and why they are to be closed.
    working: JoinSet<(u16, Option<Failure>)>,
    /// What tells the client when it is blocked, once it has published.
    telling: JoinSet<Option<()>>,
    last_heard: Instant,
    /// When it came, or logged in.
    opened: Instant,
    /// When this side closed the connection.
    closed_at: Option<Instant>,
    /// Of the bodies that wait for their channels, in KiB.
    room: Arc<Semaphore>,
}

struct Login {
    account: Arc<Account>,
    exclusive: ExclusiveQueues,
    /// None in `/`.
    entered: Option<Entered>,
    _counted: Counted,
}

/// What a connection has of another virtual host.
struct Entered {
    /// As the client calls it.
    vhost: String,
    /// Given up before the client hears that its connection is closed: it may open the next one at once.
    seat: Option<Seat>,
    /// That it has logged in to, by which further connections find the one of the namespace.
    _first_account: Arc<Account>,
}

/// Serves a client until one side leaves.
pub async fn serve(mut socket: Socket, shared: Arc<Shared>) {
    let from = socket.remote().address;
    let certificate = socket.remote().certificate.clone().filter(|_| shared.takes_certificates);
    let greeting = timeout(HANDSHAKE_TIMEOUT, is_greeted(&mut socket));
    match shared.stopping.run_until_cancelled(greeting).await {
        Some(Ok(true)) => {}
        Some(Ok(false)) => return shared.metrics.dropped(Dropped::Greeting),
        Some(Err(_)) => return shared.metrics.dropped(Dropped::Handshake),
        None => return,
    }
    let (reader, writer) = tokio::io::split(socket);
    let (sender, chunks) = mpsc::channel(CHUNKS);
    let heartbeat_s = Arc::new(AtomicU16::new(0));
    let writing = tokio::spawn(write(writer, chunks, heartbeat_s.clone(), shared.stopping.clone()));
    let mechanisms = if certificate.is_some() { MECHANISMS_WITH_CERTIFICATE } else { MECHANISMS };
    let (connection, first) = Connection::new(shared.server_properties.clone(), mechanisms, shared.body_bytes_max);
    let now = Instant::now();
    let mut session = Session {
        shared,
        from,
        certificate,
        connection,
        events: vec![first],
        socket: sender,
        heartbeat_s,
        login: None,
        channels: HashMap::new(),
        leaving: HashSet::new(),
        working: JoinSet::new(),
        telling: JoinSet::new(),
        last_heard: now,
        opened: now,
        closed_at: None,
        room: Arc::new(Semaphore::new(WAITING_KIB)),
    };
    let (abort, is_told) = (writing.abort_handle(), session.run(Reader::new(reader)).await);
    drop(session);
    // A client that is gone, or does not read, is not waited for.
    if !is_told || timeout(CLOSING_TIMEOUT, writing).await.is_err() {
        abort.abort();
    }
}

impl Session {
    /// True if the client is to hear what was said last.
    ///
    /// What is seldom done is boxed, here and below: each connection has room for all that is not.
    async fn run(&mut self, mut reader: Reader) -> bool {
        let shared = self.shared.clone();
        let mut stopping = std::pin::pin!(shared.stopping.cancelled());
        let mut silence = std::pin::pin!(sleep_until(self.patience()));
        let mut is_stopping = false;
        let is_told = loop {
            if !self.settle_events().await {
                break true;
            }
            // Where it is later than it was, as after each reading, that is found when the timer fires.
            if self.patience() < silence.deadline() {
                silence.as_mut().reset(self.patience());
            }
            tokio::select! {
                Some(Ok((number, failure))) = self.working.join_next() => self.channel_ended(number, failure),
                () = &mut stopping, if !is_stopping => {
                    is_stopping = true;
                    let reason = "broker forced connection closure with reason 'shutdown'";
                    self.fail(0, &Failure::new(Code::ConnectionForced, reason));
                }
                () = &mut silence => {
                    if self.patience() <= Instant::now() {
                        self.note_silence();
                        break false;
                    }
                    silence.as_mut().reset(self.patience());
                }
                is_open = reader.read() => {
                    if !is_open {
                        break false;
                    }
                    self.last_heard = Instant::now();
                    self.take_frames(&mut reader.buffer);
                }
            }
        };
        Box::pin(self.end_channels()).await;
        is_told
    }

    fn note_silence(&self) {
        tracing::debug!(client = ?self.from, "a client of AMQP has been silent for too long");
        if self.closed_at.is_none() {
            self.shared.metrics.dropped(if self.connection.is_open() {
                Dropped::Heartbeat
            } else {
                Dropped::Handshake
            });
        }
    }

    /// Until when the client is to say something.
    fn patience(&self) -> Instant {
        const FOREVER: Duration = Duration::from_secs(365 * 24 * 60 * 60);
        if let Some(closed_at) = self.closed_at {
            return closed_at + CLOSING_TIMEOUT;
        }
        if !self.connection.is_open() {
            return self.opened + HANDSHAKE_TIMEOUT;
        }
        match self.heartbeat_s.load(Ordering::Relaxed) {
            0 => self.last_heard + FOREVER,
            heartbeat_s => self.last_heard + Duration::from_secs(heartbeat_s.into()) * 5 / 2,
        }
    }

    fn take_frames(&mut self, buffer: &mut BytesMut) {
        loop {
            // A client that has not heard yet what was agreed sends no larger frames either.
            match read_frame(buffer, self.connection.terms().frame_bytes_max as usize) {
                Ok(Some(frame)) => self.connection.take(frame, &mut self.events),
                Ok(None) => break,
                Err(error) => {
                    // What follows is no frame: it is read to its end, and not looked at.
                    buffer.clear();
                    self.fail(0, &error.into());
                    break;
                }
            }
        }
    }

    fn fail(&mut self, number: u16, failure: &Failure) {
        tracing::debug!(client = ?self.from, channel = number, code = failure.code as u16, reason = failure.reason, "closed");
        self.shared.metrics.closed(failure);
        self.connection.fail(number, failure, &mut self.events);
    }

    /// Does what is to be done. False if nothing more is to come.
    async fn settle_events(&mut self) -> bool {
        // The first of them may bring others, which come after those that are there.
        while !self.events.is_empty() {
            for event in std::mem::take(&mut self.events) {
                if !self.settle(event).await {
                    return false;
                }
            }
            // What the client said meanwhile was not heard.
            self.last_heard = Instant::now();
        }
        true
    }

    async fn settle(&mut self, event: Event) -> bool {
        match event {
            Event::Send(number, reply) => {
                if matches!(reply, Reply::ConnectionOpened) {
                    self.heartbeat_s.store(self.connection.terms().heartbeat_s, Ordering::Relaxed);
                }
                if matches!(reply, Reply::CloseConnection(_)) {
                    // What the client had is others', and its names are free, when it hears of it.
                    Box::pin(self.end_channels()).await;
                    self.closed_at = Some(Instant::now());
                }
                return self.send(number, &reply).await;
            }
            Event::LogIn(proof) => Box::pin(self.log_in(proof)).await,
            Event::Enter { vhost, namespace } => Box::pin(self.enter(vhost, &namespace)).await,
            Event::Renew(secret) => Box::pin(self.renew(&secret)).await,
            Event::Begin(number) => self.begin(number),
            Event::Do(number, command) => self.pass_on(number, command).await,
            Event::Stop(number, failure) => self.tell(number, ready(Work::Stop(failure))).await,
            Event::End(number) => {
                self.leaving.insert(number);
                self.tell(number, ready(Work::End)).await;
                self.channels.remove(&number);
            }
            Event::Leave => {
                Box::pin(self.end_channels()).await;
                self.send(0, &Reply::ConnectionClosed).await;
                return false;
            }
            Event::Over => return false,
        }
        true
    }

    async fn send(&self, number: u16, reply: &Reply) -> bool {
        let mut outbox = Outbox::new(number, self.connection.terms().frame_bytes_max, self.socket.clone());
        outbox.write(reply);
        // A client that neither reads nor is heard is gone.
        let flushed = timeout(READING_TIMEOUT, outbox.flush()).await;
        if flushed.is_err() {
            self.shared.metrics.dropped(Dropped::Unread);
        }
        matches!(flushed, Ok(Ok(())))
    }

    /// Hands a command to its channel, once that has room for it.
    async fn pass_on(&mut self, number: u16, command: Command) {
        let bytes = command.content.as_ref().map(|content| content.body.len());
        if bytes.is_some() && self.telling.is_empty() && self.connection.terms().knows_blocked {
            self.begin_telling();
        }
        let room = self.room(bytes.unwrap_or_default());
        self.tell(number, async { Work::Do(command, room.await) }).await;
    }

    fn begin_telling(&mut self) {
        let Some(login) = &self.login else { return };
        let outbox = Outbox::new(0, self.connection.terms().frame_bytes_max, self.socket.clone());
        let gauge = self.shared.metrics.blocked.clone();
        self.telling.spawn(blocked::tell(login.account.publisher.held_back(), outbox, gauge));
    }

    /// Waits until a body of so many bytes may wait for its channel.
    fn room(&self, bytes: usize) -> impl Future<Output = Option<OwnedSemaphorePermit>> + use<> {
        let kib = u32::try_from(bytes.div_ceil(1024)).unwrap_or(u32::MAX).min(WAITING_KIB as u32);
        // Small ones are bounded by their number.
        let room = (kib > 4).then(|| self.room.clone());
        async move { room?.acquire_many_owned(kib).await.ok() }
    }

    async fn log_in(&mut self, proof: Proof) {
        let accounts = &self.shared.accounts;
        let account = match (proof, self.certificate.clone()) {
            (Proof::Password { user, password }, _) => accounts.log_in(user, password, self.from).await,
            (Proof::Certificate, Some(certificate)) => accounts.log_in_by_certificate(certificate, self.from).await,
            (Proof::Certificate, None) => Err(Error::Unauthenticated("there is no certificate".to_owned())),
        };
        let answer = match account {
            Ok(account) => {
                let exclusive = ExclusiveQueues::new(account.client.clone());
                let _counted = Counted::new(&self.shared.metrics.connections);
                self.login = Some(Login { account, exclusive, entered: None, _counted });
                self.opened = Instant::now();
                Ok(())
            }
            // The node writes down who is refused.
            Err(Error::Unauthenticated(_) | Error::PermissionDenied(_)) => {
                Err(Failure::new(Code::AccessRefused, "Login was refused"))
            }
            Err(error) => {
                Err(Failure::new(Code::ConnectionForced, format!("nobody can log in at the moment: {error}")))
            }
        };
        self.connection.logged_in(answer, &mut self.events);
    }

    async fn enter(&mut self, vhost: String, namespace: &str) {
        let Some(login) = &mut self.login else { return };
        let account = login.account.within(namespace);
        let seat = self.shared.seats.enter(&account.client, &account.user, &vhost).await;
        let answer = seat.inspect_err(|failure| self.shared.metrics.closed(failure)).map(|seat| {
            login.exclusive = ExclusiveQueues::new(account.client.clone());
            let _first_account = std::mem::replace(&mut login.account, account);
            login.entered = Some(Entered { vhost, seat: Some(seat), _first_account });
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

    fn begin(&mut self, number: u16) {
        // Nobody opens a channel before.
        let Some(login) = &self.login else { return };
        let around = Surroundings {
            account: login.account.clone(),
            terms: self.connection.terms().clone(),
            exclusive: login.exclusive.clone(),
            memory: self.shared.memory.clone(),
            metrics: self.shared.metrics.clone(),
            stopping: self.shared.stopping.clone(),
        };
        let (sender, work) = mpsc::channel(COMMANDS);
        let outbox = Outbox::new(number, around.terms.frame_bytes_max, self.socket.clone());
        let counted = Counted::new(&self.shared.metrics.channels);
        let channel = Box::new(Channel::new(around, outbox));
        self.working.spawn(async move {
            let _counted = counted;
            (number, channel.run(work).await)
        });
        self.channels.insert(number, sender);
    }

    /// A channel that has ended says why by itself.
    /// Waits until a channel has taken its work. While publishes are refused that may be for ever.
    async fn tell(&mut self, number: u16, work: impl Future<Output = Work>) {
        let Some(channel) = self.channels.get(&number) else { return };
        tokio::select! {
            biased;
            _ = async { channel.send(work.await).await } => return,
            () = self.socket.closed() => {}
            () = self.shared.stopping.cancelled() => {}
        }
        // Nothing that comes behind it is to be done, and confirmed under its number.
        self.channels.remove(&number);
    }

    fn channel_ended(&mut self, number: u16, failure: Option<Failure>) {
        let is_awaited = self.leaving.remove(&number);
        let entered = self.login.as_ref().and_then(|login| login.entered.as_ref());
        let vhost = entered.map_or("/", |entered| &entered.vhost);
        match failure.map(|failure| failure.in_vhost(vhost)) {
            // The client has closed it before it heard of the failure. It is told all the same: a publish may be lost.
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

    /// Lets the channels give back what their client had.
    async fn end_channels(&mut self) {
        self.channels.clear();
        self.telling.shutdown().await;
        let ending = async { while self.working.join_next().await.is_some() {} };
        if timeout(LEAVING_TIMEOUT, ending).await.is_err() {
            tracing::warn!(client = ?self.from, "messages of an AMQP client are left to its session timeout");
            self.working.shutdown().await;
        }
        if let Some(login) = &mut self.login {
            login.entered.iter_mut().for_each(|entered| entered.seat = None);
            // Those that are left go after their keepers' session timeout.
            let _ = timeout(LEAVING_TIMEOUT, login.exclusive.delete()).await;
        }
    }
}
