//! The protocol's side of a connection, without a network: frames come in; replies to send, and commands to do, go out.
//!
//! It knows in which order things are said, which channels are open, and puts contents together. What a command does is the
//! affair of [`crate::channel`].

use std::collections::HashMap;
use std::collections::hash_map::Entry;

use bytes::{Bytes, BytesMut};
use dwell_client::DEFAULT_NAMESPACE;

use crate::codec::{Frame, FrameKind, Method, MethodError, MethodId, Properties, Reply, Table, Value};
use crate::failure::{Code, Failure};
use crate::vhost::{self, namespace_of};

/// What the server offers, and the most that it takes.
pub const CHANNELS_MAX: u16 = 2047;
/// The largest frame that the server offers, in bytes.
pub const FRAME_BYTES_MAX: u32 = 128 * 1024;
/// The smallest one that a client may insist on.
const FRAME_BYTES_MIN: u32 = 4096;
const HEARTBEAT_S: u16 = 60;
/// Bodies that come in parts: so many bytes of them may be awaited on all channels of a connection.
const AWAITED_BYTES_MAX: u64 = 64 * 1024 * 1024;
/// A body that is too large is read to its end, and its channel closed. One of more than this is not waited for.
const ANNOUNCED_BYTES_MAX: u64 = 512 * 1024 * 1024;

/// What a client is, and what it has agreed to.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Terms {
    /// The largest frame of either side, in bytes.
    pub frame_bytes_max: u32,
    /// Open channels at a time.
    pub channels_max: u16,
    /// How often either side gives a sign of life, in seconds; 0: never.
    pub heartbeat_s: u16,
    /// It understands that the server ends a consumer.
    pub knows_cancel: bool,
    /// It wants to be told that its login is refused.
    pub knows_refusals: bool,
    /// It wants to be told when its publishes wait.
    pub knows_blocked: bool,
}

/// Who a client says it is.
#[derive(Clone, PartialEq, Eq)]
pub enum Proof {
    /// By a name, and a password or a token.
    #[allow(missing_docs, reason = "the names say it")]
    Password { user: String, password: String },
    /// Whom its certificate names.
    Certificate,
}

impl std::fmt::Debug for Proof {
    fn fmt(&self, formatter: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        match self {
            Proof::Password { user, .. } => {
                formatter.debug_struct("Password").field("user", user).finish_non_exhaustive()
            }
            Proof::Certificate => formatter.write_str("Certificate"),
        }
    }
}

/// A message on its way in.
#[derive(Debug, Clone, PartialEq)]
pub struct Content {
    /// What stands beside the body.
    pub properties: Properties,
    /// The payload.
    pub body: Bytes,
}

/// One thing that a channel is asked to do.
#[derive(Debug, Clone, PartialEq)]
pub struct Command {
    /// The method's number, for refusals.
    pub id: MethodId,
    /// What is asked.
    pub method: Method,
    /// Of a publish.
    pub content: Option<Box<Content>>,
}

/// What is to happen next.
#[derive(Debug, Clone, PartialEq)]
pub enum Event {
    /// The client is to be told this, on a channel.
    Send(u16, Reply),
    /// It is to be found out whether this is a user: answered by [`Connection::logged_in`].
    LogIn(Proof),
    /// It is to be found out whether the user may open a virtual host other than `/`: answered by [`Connection::entered`].
    #[allow(missing_docs, reason = "the names say it")]
    Enter { vhost: String, namespace: String },
    /// A user who has logged in has another password, or token, from now on: answered by [`Connection::renewed`].
    Renew(Bytes),
    /// A channel begins.
    Begin(u16),
    /// A channel has something to do.
    Do(u16, Command),
    /// The client closes a channel: what it holds returns, and then the client is told.
    End(u16),
    /// Something is wrong with a channel: it is to stop, and [`Connection::fail`] to be told.
    Stop(u16, Failure),
    /// The client closes the connection: all channels end, and then the client is told.
    Leave,
    /// Nothing more is to come: the socket can be closed.
    Over,
}

/// A connection, from the first method on.
#[derive(Debug)]
pub struct Connection {
    stage: Stage,
    terms: Terms,
    channels: HashMap<u16, Channel>,
    /// Larger ones are refused.
    body_bytes_max: u64,
    /// Of the bodies that are not whole yet.
    awaited_bytes: u64,
}

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
enum Stage {
    Starting,
    LoggingIn,
    Tuning,
    Opening,
    /// By this method.
    Entering(MethodId),
    Open,
    /// This side has closed it, and waits for the client to have heard of it.
    Closing,
    Over,
}

#[derive(Debug)]
enum Channel {
    Open(Option<Box<Awaited>>),
    /// This side has closed it: what the client said before it heard of that is dropped.
    Closing,
}

/// A content that is not whole yet.
#[derive(Debug)]
struct Awaited {
    id: MethodId,
    method: Method,
    /// With the size of the body.
    header: Option<(Properties, u64)>,
    /// All of it, if it came in one frame: a slice of what was read.
    body: Bytes,
    /// The parts so far, if not.
    parts: BytesMut,
    received: u64,
}

impl Connection {
    /// A connection whose client has greeted; with what it is to be told first.
    pub fn new(server: Table, mechanisms: &'static str, body_bytes_max: u64) -> (Connection, Event) {
        let terms = Terms {
            frame_bytes_max: FRAME_BYTES_MAX,
            channels_max: CHANNELS_MAX,
            heartbeat_s: HEARTBEAT_S,
            knows_cancel: false,
            knows_refusals: false,
            knows_blocked: false,
        };
        let channels = HashMap::new();
        let connection = Connection { stage: Stage::Starting, terms, channels, body_bytes_max, awaited_bytes: 0 };
        (connection, Event::Send(0, Reply::Start { server, mechanisms }))
    }

    /// What was agreed.
    pub fn terms(&self) -> &Terms {
        &self.terms
    }

    /// True once the client may open channels, and until one side closes the connection.
    pub fn is_open(&self) -> bool {
        self.stage == Stage::Open
    }

    /// Takes a frame, and says what is to happen.
    pub fn take(&mut self, frame: Frame, events: &mut Vec<Event>) {
        let taken = match (self.stage, frame.channel) {
            (Stage::Over, _) => Ok(()),
            (Stage::Closing, _) => {
                self.take_while_closing(frame, events);
                Ok(())
            }
            (_, 0) => self.take_own(frame, events),
            (Stage::Open, _) => self.take_of_channel(frame, events),
            _ => Err(Failure::new(Code::ChannelError, "the connection is not open yet")),
        };
        if let Err(failure) = taken {
            self.fail(0, &failure, events);
        }
    }

    /// The proof was good, or why not.
    pub fn logged_in(&mut self, answer: Result<(), Failure>, events: &mut Vec<Event>) {
        match answer {
            Ok(()) => {
                self.stage = Stage::Tuning;
                let Terms { channels_max: channel_max, frame_bytes_max: frame_max, heartbeat_s, .. } = self.terms;
                events.push(Event::Send(0, Reply::Tune { channel_max, frame_max, heartbeat_s }));
            }
            Err(failure) if self.terms.knows_refusals => self.close(&failure, events),
            Err(_) => {
                self.stage = Stage::Over;
                events.push(Event::Over);
            }
        }
    }

    /// The user is in the virtual host, or why not.
    pub fn entered(&mut self, answer: Result<(), Failure>, events: &mut Vec<Event>) {
        // The client may have gone on without waiting.
        let Stage::Entering(id) = self.stage else { return };
        match answer {
            Ok(()) => {
                self.stage = Stage::Open;
                events.push(Event::Send(0, Reply::ConnectionOpened));
            }
            Err(failure) => self.close(&failure.caused_by(id), events),
        }
    }

    /// The new secret was taken, or why not.
    pub fn renewed(&mut self, answer: Result<(), Failure>, events: &mut Vec<Event>) {
        match answer {
            Ok(()) => events.push(Event::Send(0, Reply::SecretUpdated)),
            Err(failure) => self.fail(0, &failure, events),
        }
    }

    /// Closes a channel, or the connection, as the failure asks for.
    pub fn fail(&mut self, channel: u16, failure: &Failure, events: &mut Vec<Event>) {
        if matches!(self.stage, Stage::Closing | Stage::Over) {
            return;
        }
        if channel == 0 || failure.code.closes_connection() {
            return self.close(failure, events);
        }
        // The client may have closed it meanwhile.
        if let Some(state @ Channel::Open(_)) = self.channels.get_mut(&channel) {
            if let Channel::Open(Some(awaited)) = std::mem::replace(state, Channel::Closing) {
                self.awaited_bytes -= awaited.kept_bytes(self.body_bytes_max);
            }
            events.push(Event::Send(channel, Reply::CloseChannel(failure.closed())));
        }
    }

    fn close(&mut self, failure: &Failure, events: &mut Vec<Event>) {
        self.stage = Stage::Closing;
        self.channels.clear();
        events.push(Event::Send(0, Reply::CloseConnection(failure.closed())));
    }

    fn take_while_closing(&mut self, frame: Frame, events: &mut Vec<Event>) {
        if frame.channel != 0 || frame.kind != FrameKind::Method {
            return;
        }
        match Method::read(frame.payload) {
            Ok((_, Method::CloseConnectionOk)) => {}
            Ok((_, Method::CloseConnection { .. })) => events.push(Event::Send(0, Reply::ConnectionClosed)),
            _ => return,
        }
        self.stage = Stage::Over;
        events.push(Event::Over);
    }

    fn take_own(&mut self, frame: Frame, events: &mut Vec<Event>) -> Result<(), Failure> {
        match frame.kind {
            FrameKind::Heartbeat => return Ok(()),
            FrameKind::Method => {}
            FrameKind::Header | FrameKind::Body => {
                return Err(Failure::new(Code::UnexpectedFrame, "there is no content on channel 0"));
            }
        }
        let (id, method) = Method::read(frame.payload).map_err(unreadable)?;
        match (self.stage, method) {
            (_, Method::CloseConnection { .. }) => {
                self.stage = Stage::Over;
                self.channels.clear();
                events.push(Event::Leave);
            }
            (Stage::Starting, Method::StartOk { client, mechanism, response }) => {
                self.learn(&client);
                let proof = proof(&mechanism, response).map_err(|failure| failure.caused_by(id))?;
                self.stage = Stage::LoggingIn;
                events.push(Event::LogIn(proof));
            }
            (Stage::Tuning, Method::TuneOk { channel_max, frame_max, heartbeat_s }) => {
                self.tune(channel_max, frame_max, heartbeat_s).map_err(|failure| failure.caused_by(id))?;
            }
            (Stage::Opening, Method::OpenConnection { vhost }) => {
                self.stage = Stage::Entering(id);
                match namespace_of(&vhost).map(str::to_owned) {
                    Some(namespace) if namespace == DEFAULT_NAMESPACE => self.entered(Ok(()), events),
                    Some(namespace) => events.push(Event::Enter { vhost, namespace }),
                    None => self.entered(Err(vhost::not_found(&vhost)), events),
                }
            }
            (Stage::Open, Method::UpdateSecret { secret }) => events.push(Event::Renew(secret)),
            _ => {
                let reason = format!("method {id} is not expected here");
                return Err(Failure::new(Code::ChannelError, reason).caused_by(id));
            }
        }
        Ok(())
    }

    /// What a client says of itself.
    fn learn(&mut self, client: &Table) {
        let Some(Value::Table(capabilities)) = client.get("capabilities") else { return };
        let has = |name| capabilities.get(name) == Some(Value::Bool(true));
        self.terms.knows_cancel = has("consumer_cancel_notify");
        self.terms.knows_refusals = has("authentication_failure_close");
        self.terms.knows_blocked = has("connection.blocked");
    }

    /// Takes the client's terms if they are within the offer. 0 means as much as was offered.
    fn tune(&mut self, channels_max: u16, frame_bytes_max: u32, heartbeat_s: u16) -> Result<(), Failure> {
        let channels_max = if channels_max == 0 { CHANNELS_MAX } else { channels_max };
        let frame_bytes_max = if frame_bytes_max == 0 { FRAME_BYTES_MAX } else { frame_bytes_max };
        if channels_max > CHANNELS_MAX || !(FRAME_BYTES_MIN..=FRAME_BYTES_MAX).contains(&frame_bytes_max) {
            let reason = format!(
                "channel_max must be at most {CHANNELS_MAX}, not {channels_max}, and frame_max {FRAME_BYTES_MIN} to \
                 {FRAME_BYTES_MAX}, not {frame_bytes_max}"
            );
            return Err(Failure::new(Code::NotAllowed, reason));
        }
        self.terms = Terms { frame_bytes_max, channels_max, heartbeat_s, ..self.terms.clone() };
        self.stage = Stage::Opening;
        Ok(())
    }

    fn take_of_channel(&mut self, frame: Frame, events: &mut Vec<Event>) -> Result<(), Failure> {
        let number = frame.channel;
        match frame.kind {
            FrameKind::Method => self.take_method(number, frame.payload, events),
            FrameKind::Header | FrameKind::Body => {
                let awaited = match self.channels.get_mut(&number) {
                    Some(Channel::Closing) => return Ok(()),
                    Some(Channel::Open(awaited @ Some(_))) => awaited,
                    _ => return Err(Failure::new(Code::UnexpectedFrame, "a content came without its method")),
                };
                let Some(content) = awaited else { return Ok(()) };
                let before = content.kept_bytes(self.body_bytes_max);
                content.add(frame.kind, frame.payload, self.body_bytes_max)?;
                self.awaited_bytes += content.kept_bytes(self.body_bytes_max) - before;
                if self.awaited_bytes > AWAITED_BYTES_MAX.max(self.body_bytes_max) {
                    let reason = format!("over {AWAITED_BYTES_MAX} bytes of bodies are not whole yet");
                    return Err(Failure::new(Code::ResourceError, reason));
                }
                if content.is_whole()
                    && let Some(whole) = awaited.take()
                {
                    self.awaited_bytes -= whole.kept_bytes(self.body_bytes_max);
                    events.push(whole.event(number, self.body_bytes_max));
                }
                Ok(())
            }
            FrameKind::Heartbeat => Err(Failure::new(Code::UnexpectedFrame, "a heartbeat is of channel 0")),
        }
    }

    fn take_method(&mut self, number: u16, payload: Bytes, events: &mut Vec<Event>) -> Result<(), Failure> {
        let open = self.channels.len();
        let mut channel = match self.channels.entry(number) {
            Entry::Occupied(channel) => channel,
            Entry::Vacant(place) => {
                let (id, method) = Method::read(payload).map_err(unreadable)?;
                return match method {
                    Method::OpenChannel if open < self.terms.channels_max.into() => {
                        place.insert(Channel::Open(None));
                        events.push(Event::Begin(number));
                        Ok(())
                    }
                    Method::OpenChannel => {
                        let reason =
                            format!("number of channels opened ({open}) has reached the negotiated channel_max");
                        Err(Failure::new(Code::NotAllowed, reason).caused_by(id))
                    }
                    // The answer to a close that crossed the client's own.
                    Method::CloseChannelOk => Ok(()),
                    _ => Err(Failure::new(Code::ChannelError, "expected 'channel.open'").caused_by(id)),
                };
            }
        };
        match channel.get_mut() {
            Channel::Closing => {
                match Method::read(payload) {
                    Ok((_, Method::CloseChannelOk)) => {}
                    Ok((_, Method::CloseChannel { .. })) => events.push(Event::Send(number, Reply::ChannelClosed)),
                    _ => return Ok(()),
                }
                channel.remove();
            }
            Channel::Open(Some(_)) => {
                return Err(Failure::new(Code::UnexpectedFrame, "a method came before the content of the one before"));
            }
            Channel::Open(awaited) => {
                let (id, method) = Method::read(payload).map_err(unreadable)?;
                match method {
                    Method::CloseChannel { .. } => {
                        channel.remove();
                        events.push(Event::End(number));
                    }
                    Method::OpenChannel => {
                        let reason = "second 'channel.open' seen";
                        return Err(Failure::new(Code::ChannelError, reason).caused_by(id));
                    }
                    method if method.has_content() => *awaited = Some(Box::new(Awaited::new(id, method))),
                    method => events.push(Event::Do(number, Command { id, method, content: None })),
                }
            }
        }
        Ok(())
    }
}

impl Awaited {
    fn new(id: MethodId, method: Method) -> Awaited {
        Awaited { id, method, header: None, body: Bytes::new(), parts: BytesMut::new(), received: 0 }
    }

    /// What the body will take, once its size is known. One that is too large is not kept.
    fn kept_bytes(&self, body_bytes_max: u64) -> u64 {
        self.header.as_ref().map_or(0, |(_, size)| if *size > body_bytes_max { 0 } else { *size })
    }

    fn is_whole(&self) -> bool {
        self.header.as_ref().is_some_and(|(_, size)| self.received == *size)
    }

    /// What is larger than it may be is counted, and not kept.
    fn add(&mut self, kind: FrameKind, payload: Bytes, body_bytes_max: u64) -> Result<(), Failure> {
        match (kind, &self.header) {
            (FrameKind::Header, None) => {
                let header = ContentHeader::read(payload)?;
                if header.class != self.id.class {
                    return Err(Failure::new(Code::UnexpectedFrame, "a content header is of another class"));
                }
                if header.size > ANNOUNCED_BYTES_MAX.max(body_bytes_max) {
                    return Err(Failure::new(
                        Code::FrameError,
                        format!("a body of {} bytes is announced", header.size),
                    ));
                }
                self.header = Some((header.properties, header.size));
                Ok(())
            }
            (FrameKind::Body, Some((_, size))) => {
                self.received += payload.len() as u64;
                if self.received > *size {
                    return Err(Failure::new(Code::FrameError, "a body is longer than its header says"));
                }
                if payload.len() as u64 == *size {
                    self.body = payload;
                } else if *size <= body_bytes_max {
                    self.parts.extend_from_slice(&payload);
                }
                Ok(())
            }
            _ => Err(Failure::new(Code::UnexpectedFrame, "a content has one header, and then its body")),
        }
    }

    fn event(self, channel: u16, body_bytes_max: u64) -> Event {
        let (properties, size) = self.header.unwrap_or_default();
        if size > body_bytes_max {
            let reason = format!("message size {size} is larger than configured max size {body_bytes_max}");
            return Event::Stop(channel, Failure::new(Code::PreconditionFailed, reason).caused_by(self.id));
        }
        let body = if self.parts.is_empty() { self.body } else { self.parts.freeze() };
        let content = Content { properties, body };
        Event::Do(channel, Command { id: self.id, method: self.method, content: Some(Box::new(content)) })
    }
}

/// What stands before a body.
struct ContentHeader {
    class: u16,
    size: u64,
    properties: Properties,
}

impl ContentHeader {
    fn read(mut payload: Bytes) -> Result<ContentHeader, Failure> {
        use bytes::Buf as _;
        let short = |_| Failure::new(Code::FrameError, "a content header is too short");
        let class = payload.try_get_u16().map_err(short)?;
        let _weight = payload.try_get_u16().map_err(short)?;
        let size = payload.try_get_u64().map_err(short)?;
        Ok(ContentHeader { class, size, properties: Properties::read(payload)? })
    }
}

fn unreadable(error: MethodError) -> Failure {
    match error {
        MethodError::Unknown(id) => {
            Failure::new(Code::CommandInvalid, format!("there is no method {id} for a client")).caused_by(id)
        }
        MethodError::Malformed(id, error) => Failure::from(error).caused_by(id),
    }
}

/// What a client proves itself with. `PLAIN` is two texts with a zero before each; `AMQPLAIN` is a table; what `EXTERNAL` says is not looked at.
fn proof(mechanism: &str, response: Bytes) -> Result<Proof, Failure> {
    let malformed = || Failure::new(Code::SyntaxError, format!("the response is none of {mechanism}"));
    let text = |bytes: &[u8]| std::str::from_utf8(bytes).map(str::to_owned).map_err(|_| malformed());
    match mechanism {
        "PLAIN" => {
            let mut parts = response.splitn(3, |byte| *byte == 0);
            match (parts.next(), parts.next(), parts.next()) {
                (Some(_), Some(user), Some(password)) => {
                    Ok(Proof::Password { user: text(user)?, password: text(password)? })
                }
                _ => Err(malformed()),
            }
        }
        "AMQPLAIN" => {
            let table = Table::parse(response).map_err(|_| malformed())?;
            match (table.get("LOGIN"), table.get("PASSWORD")) {
                (Some(Value::Text(user)), Some(Value::Text(password))) => {
                    Ok(Proof::Password { user: text(&user)?, password: text(&password)? })
                }
                _ => Err(malformed()),
            }
        }
        "EXTERNAL" => Ok(Proof::Certificate),
        _ => Err(Failure::new(Code::CommandInvalid, format!("there is no mechanism {mechanism}"))),
    }
}

#[cfg(test)]
mod tests;
