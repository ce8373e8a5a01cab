//! The connection state machine. It turns frames into replies and commands, and does no I/O.
//!
//! It enforces the order of methods, tracks open channels and reassembles content.

pub(crate) mod server_properties;
mod sasl;

use std::collections::hash_map::Entry;
use std::collections::{HashMap, HashSet};

use bytes::{Bytes, BytesMut};
use dwell_client::DEFAULT_NAMESPACE;

pub use self::sasl::{Credentials, parse as parse_sasl};
use crate::auth::vhost::{self, namespace_of};
use crate::codec::{Frame, FrameKind, Method, MethodError, MethodId, Properties, Reply, Table, Value};
use crate::error::{Code, Failure};

/// The maximum number of channels per connection, offered in `connection.tune`.
pub const CHANNELS_MAX: u16 = 2047;
/// The maximum frame size that the server proposes in `connection.tune`, in bytes.
pub const FRAME_BYTES_MAX: u32 = 128 * 1024;
/// The smallest `frame_max` that a client may negotiate. It is also the frame size limit until then.
const FRAME_BYTES_MIN: u32 = 4096;
/// The additional space for credentials in `connection.start-ok`, because a token can exceed [`FRAME_BYTES_MIN`].
const CREDENTIALS_BYTES_MAX: u32 = 12 * 1024;
const HEARTBEAT_S: u16 = 60;
/// The maximum total size of partially received message bodies per connection, as declared in their content headers.
const PARTIAL_BYTES_MAX: u64 = 64 * 1024 * 1024;
/// The hard limit on the body size declared in a content header. Exceeding it closes the connection. If a body is
/// within this limit but larger than the configured maximum, the gateway reads and discards the body, and closes only
/// the channel.
const ANNOUNCED_BYTES_MAX: u64 = 512 * 1024 * 1024;

/// The negotiated limits and the client's capabilities.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Negotiated {
    /// The maximum frame size in either direction, in bytes.
    pub frame_bytes_max: u32,
    /// The maximum number of open channels.
    pub channels_max: u16,
    /// The heartbeat interval in seconds, or 0 if heartbeats are disabled.
    pub heartbeat_s: u16,
    /// Whether the client accepts a server-initiated `basic.cancel`.
    pub supports_cancel_notify: bool,
    /// Whether the client expects `connection.close` when authentication fails.
    pub supports_auth_failure_close: bool,
    /// Whether the client accepts `connection.blocked` notifications.
    pub supports_blocked: bool,
}

/// The properties and body of a published message.
#[derive(Debug, Clone, PartialEq)]
pub struct Content {
    /// The properties from the content header.
    pub properties: Properties,
    /// The message body.
    pub body: Bytes,
}

/// An AMQP method for a channel to execute, along with any message content.
#[derive(Debug, Clone, PartialEq)]
pub struct Command {
    /// The method's ID, for error replies.
    pub id: MethodId,
    /// The decoded method.
    pub method: Method,
    /// The message, if the method is `basic.publish`.
    pub content: Option<Box<Content>>,
}

/// An action that the state machine requires its caller to perform.
#[derive(Debug, Clone, PartialEq)]
pub enum Event {
    /// Send a method to the client on the given channel.
    Send(u16, Reply),
    /// Verify the credentials and pass the result to [`Connection::logged_in`].
    LogIn(Credentials),
    /// Authorize access to a virtual host other than `/` and pass the result to [`Connection::entered`].
    #[allow(missing_docs, reason = "the field names are self-explanatory")]
    OpenVhost { vhost: String, namespace: String },
    /// The client sent a new password or token. The caller must verify it and pass the result to
    /// [`Connection::renewed`].
    UpdateSecret(Bytes),
    /// Start the channel with this number.
    OpenChannel(u16),
    /// Execute a command on the given channel.
    Execute(u16, Command),
    /// Close a channel at the client's request: requeue its deliveries, then send `channel.close-ok`.
    CloseChannel(u16),
    /// Stop a channel because of an error, then call [`Connection::fail`].
    Stop(u16, Failure),
    /// Close the connection at the client's request: stop all channels, then send `connection.close-ok`.
    CloseConnection,
    /// Close the socket. No more frames are expected.
    Closed,
}

/// The protocol state of a connection after the protocol header has been received.
#[derive(Debug)]
pub struct Connection {
    stage: Stage,
    terms: Negotiated,
    client_name: String,
    channels: HashMap<u16, Channel>,
    /// The channels that the client has closed, but that have not stopped yet. Their frames are discarded.
    stopping_channels: HashSet<u16>,
    /// The maximum size of a message body.
    body_bytes_max: u64,
    /// The total declared size of all partially received message bodies.
    partial_bytes: u64,
}

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
enum Stage {
    Starting,
    LoggingIn,
    Tuning,
    Opening,
    /// The connection is waiting for authorization to open the virtual host. The method ID is kept in case an error
    /// reply is needed.
    OpeningVhost(MethodId),
    Open,
    /// The server has sent `connection.close` and is waiting for `connection.close-ok`.
    Closing,
    Closed,
}

#[derive(Debug)]
enum Channel {
    Open(Option<Box<PartialContent>>),
    /// The server has sent `channel.close` and discards frames until it receives `channel.close-ok`.
    Closing,
}

/// A partially received message.
#[derive(Debug)]
struct PartialContent {
    id: MethodId,
    method: Method,
    /// The properties and body size, once the content header has arrived.
    header: Option<(Properties, u64)>,
    /// The message body, if it arrived in a single frame. This is a slice of the read buffer.
    body: Bytes,
    /// The bytes received so far, if the body spans several frames.
    parts: BytesMut,
    received: u64,
}

impl Connection {
    /// Creates a connection. Also returns the initial event, which sends `connection.start`.
    pub fn new(server: Table, mechanisms: &'static str, body_bytes_max: u64) -> (Connection, Event) {
        let terms = Negotiated {
            frame_bytes_max: FRAME_BYTES_MAX,
            channels_max: CHANNELS_MAX,
            heartbeat_s: HEARTBEAT_S,
            supports_cancel_notify: false,
            supports_auth_failure_close: false,
            supports_blocked: false,
        };
        let channels = HashMap::new();
        let stopping_channels = HashSet::new();
        let connection = Connection {
            stage: Stage::Starting,
            terms,
            client_name: String::new(),
            channels,
            stopping_channels,
            body_bytes_max,
            partial_bytes: 0,
        };
        (connection, Event::Send(0, Reply::Start { server, mechanisms }))
    }

    /// Returns the negotiated limits and client capabilities.
    pub fn terms(&self) -> &Negotiated {
        &self.terms
    }

    /// Returns the name that the client gave the connection, or else that of its library. It may be empty.
    pub fn client_name(&self) -> &str {
        &self.client_name
    }

    /// Returns the size limit for the next frame from the client.
    pub fn incoming_frame_bytes_max(&self) -> usize {
        let bytes = match self.stage {
            Stage::Starting => FRAME_BYTES_MIN + CREDENTIALS_BYTES_MAX,
            Stage::LoggingIn | Stage::Tuning => FRAME_BYTES_MIN,
            _ => self.terms.frame_bytes_max,
        };
        bytes as usize
    }

    /// Records that a channel has stopped. If the client closed it, further frames are errors until it is reopened.
    pub fn channel_stopped(&mut self, channel: u16) {
        self.stopping_channels.remove(&channel);
    }

    /// Returns true if the handshake is complete and neither side has closed the connection.
    pub fn is_open(&self) -> bool {
        self.stage == Stage::Open
    }

    /// Returns the declared size of the partially received message body on `channel`, or 0 if no body is being
    /// buffered.
    pub fn incomplete_body_bytes(&self, channel: u16) -> usize {
        match self.channels.get(&channel) {
            Some(Channel::Open(Some(partial))) => partial.buffered_bytes(self.body_bytes_max) as usize,
            _ => 0,
        }
    }

    /// Processes a frame and appends the resulting actions to `events`.
    pub fn take(&mut self, frame: Frame, events: &mut Vec<Event>) {
        let taken = match (self.stage, frame.channel) {
            (Stage::Closed, _) => Ok(()),
            (Stage::Closing, _) => {
                self.handle_frame_while_closing(frame, events);
                Ok(())
            }
            (_, 0) => self.handle_connection_frame(frame, events),
            (Stage::Open, _) => self.handle_channel_frame(frame, events),
            _ => Err(Failure::new(Code::ChannelError, "the connection is not open yet")),
        };
        if let Err(failure) = taken {
            self.fail(0, &failure, events);
        }
    }

    /// Continues the handshake if authentication succeeded, and closes the connection otherwise.
    pub fn logged_in(&mut self, answer: Result<(), Failure>, events: &mut Vec<Event>) {
        match answer {
            Ok(()) => {
                self.stage = Stage::Tuning;
                let Negotiated { channels_max: channel_max, frame_bytes_max: frame_max, heartbeat_s, .. } = self.terms;
                events.push(Event::Send(0, Reply::Tune { channel_max, frame_max, heartbeat_s }));
            }
            Err(failure) if self.terms.supports_auth_failure_close => self.close(&failure, events),
            Err(_) => {
                self.stage = Stage::Closed;
                events.push(Event::Closed);
            }
        }
    }

    /// Completes the handshake if access to the virtual host was granted, and closes the connection otherwise.
    pub fn entered(&mut self, answer: Result<(), Failure>, events: &mut Vec<Event>) {
        // If the client sent more frames without waiting for `connection.open-ok`, the connection may already be
        // closing.
        let Stage::OpeningVhost(id) = self.stage else { return };
        match answer {
            Ok(()) => {
                self.stage = Stage::Open;
                events.push(Event::Send(0, Reply::ConnectionOpened));
            }
            Err(failure) => self.close(&failure.caused_by(id), events),
        }
    }

    /// Confirms `connection.update-secret` if the new secret was accepted, and closes the connection otherwise.
    pub fn renewed(&mut self, answer: Result<(), Failure>, events: &mut Vec<Event>) {
        match answer {
            Ok(()) => events.push(Event::Send(0, Reply::SecretUpdated)),
            Err(failure) => self.fail(0, &failure, events),
        }
    }

    /// Closes the channel or the whole connection, depending on the failure's reply code.
    pub fn fail(&mut self, channel: u16, failure: &Failure, events: &mut Vec<Event>) {
        if matches!(self.stage, Stage::Closing | Stage::Closed) {
            return;
        }
        if channel == 0 || failure.code.closes_connection() {
            return self.close(failure, events);
        }
        // The client may have closed the channel in the meantime.
        if let Some(state @ Channel::Open(_)) = self.channels.get_mut(&channel) {
            if let Channel::Open(Some(partial)) = std::mem::replace(state, Channel::Closing) {
                self.partial_bytes -= partial.buffered_bytes(self.body_bytes_max);
            }
            events.push(Event::Send(channel, Reply::CloseChannel(failure.closed())));
        }
    }

    fn close(&mut self, failure: &Failure, events: &mut Vec<Event>) {
        self.stage = Stage::Closing;
        self.channels.clear();
        events.push(Event::Send(0, Reply::CloseConnection(failure.closed())));
    }

    fn handle_frame_while_closing(&mut self, frame: Frame, events: &mut Vec<Event>) {
        if frame.channel != 0 || frame.kind != FrameKind::Method {
            return;
        }
        match Method::read(frame.payload) {
            Ok((_, Method::CloseConnectionOk)) => {}
            Ok((_, Method::CloseConnection { .. })) => events.push(Event::Send(0, Reply::ConnectionClosed)),
            _ => return,
        }
        self.stage = Stage::Closed;
        events.push(Event::Closed);
    }

    fn handle_connection_frame(&mut self, frame: Frame, events: &mut Vec<Event>) -> Result<(), Failure> {
        match frame.kind {
            FrameKind::Heartbeat => return Ok(()),
            FrameKind::Method => {}
            FrameKind::Header | FrameKind::Body => {
                return Err(Failure::new(Code::UnexpectedFrame, "content frames are not allowed on channel 0"));
            }
        }
        let frame_bytes = frame.payload.len();
        let (id, method) = Method::read(frame.payload).map_err(method_error)?;
        match (self.stage, method) {
            (_, Method::CloseConnection { .. }) => {
                self.stage = Stage::Closed;
                self.channels.clear();
                events.push(Event::CloseConnection);
            }
            (Stage::Starting, Method::StartOk { client, mechanism, response }) => {
                let bytes = frame_bytes - response.len();
                if bytes > FRAME_BYTES_MIN as usize {
                    let reason = format!(
                        "connection.start-ok has {bytes} bytes besides the credentials, but the limit is \
                         {FRAME_BYTES_MIN}; send fewer client properties"
                    );
                    return Err(Failure::new(Code::FrameError, reason).caused_by(id));
                }
                self.read_capabilities(&client);
                self.read_client_name(&client);
                let credentials = sasl::parse(&mechanism, response).map_err(|failure| failure.caused_by(id))?;
                self.stage = Stage::LoggingIn;
                events.push(Event::LogIn(credentials));
            }
            (Stage::Tuning, Method::TuneOk { channel_max, frame_max, heartbeat_s }) => {
                self.tune(channel_max, frame_max, heartbeat_s).map_err(|failure| failure.caused_by(id))?;
            }
            (Stage::Opening, Method::OpenConnection { vhost }) => {
                self.stage = Stage::OpeningVhost(id);
                match namespace_of(&vhost).map(str::to_owned) {
                    Some(namespace) if namespace == DEFAULT_NAMESPACE => self.entered(Ok(()), events),
                    Some(namespace) => events.push(Event::OpenVhost { vhost, namespace }),
                    None => self.entered(Err(vhost::not_found(&vhost)), events),
                }
            }
            (Stage::Open, Method::UpdateSecret { secret }) => events.push(Event::UpdateSecret(secret)),
            _ => {
                let reason = format!("unexpected method {id} on channel 0");
                return Err(Failure::new(Code::ChannelError, reason).caused_by(id));
            }
        }
        Ok(())
    }

    /// Reads the capabilities from the client properties.
    fn read_capabilities(&mut self, client: &Table) {
        let Some(Value::Table(capabilities)) = client.get("capabilities") else { return };
        let has = |name| capabilities.get(name) == Some(Value::Bool(true));
        self.terms.supports_cancel_notify = has("consumer_cancel_notify");
        self.terms.supports_auth_failure_close = has("authentication_failure_close");
        self.terms.supports_blocked = has("connection.blocked");
    }

    /// Reads the client's name from the client properties.
    fn read_client_name(&mut self, client: &Table) {
        let text = |property: &str| client.get(property)?.as_text().filter(|name| !name.is_empty());
        self.client_name = text("connection_name").or_else(|| text("product")).unwrap_or_default();
    }

    /// Applies the client's limits from `connection.tune-ok`. They must not exceed the limits that the server proposed.
    /// If the client sends 0 for the channel or frame limit, the server's limit is used.
    fn tune(&mut self, channels_max: u16, frame_bytes_max: u32, heartbeat_s: u16) -> Result<(), Failure> {
        let channels_max = if channels_max == 0 { CHANNELS_MAX } else { channels_max };
        let frame_bytes_max = if frame_bytes_max == 0 { FRAME_BYTES_MAX } else { frame_bytes_max };
        if channels_max > CHANNELS_MAX || !(FRAME_BYTES_MIN..=FRAME_BYTES_MAX).contains(&frame_bytes_max) {
            let reason = format!(
                "channel_max must be at most {CHANNELS_MAX} (got {channels_max}) and frame_max must be between \
                 {FRAME_BYTES_MIN} and {FRAME_BYTES_MAX} (got {frame_bytes_max})"
            );
            return Err(Failure::new(Code::NotAllowed, reason));
        }
        self.terms = Negotiated { frame_bytes_max, channels_max, heartbeat_s, ..self.terms.clone() };
        self.stage = Stage::Opening;
        Ok(())
    }

    fn handle_channel_frame(&mut self, frame: Frame, events: &mut Vec<Event>) -> Result<(), Failure> {
        let number = frame.channel;
        match frame.kind {
            FrameKind::Method => self.handle_channel_method(number, frame.payload, events),
            FrameKind::Header | FrameKind::Body => {
                let partial = match self.channels.get_mut(&number) {
                    Some(Channel::Closing) => return Ok(()),
                    None if self.stopping_channels.contains(&number) => return Ok(()),
                    Some(Channel::Open(partial @ Some(_))) => partial,
                    _ => return Err(Failure::new(Code::UnexpectedFrame, "content frame without a preceding publish")),
                };
                let Some(content) = partial else { return Ok(()) };
                let before = content.buffered_bytes(self.body_bytes_max);
                content.add(frame.kind, frame.payload, self.body_bytes_max)?;
                self.partial_bytes += content.buffered_bytes(self.body_bytes_max) - before;
                if self.partial_bytes > PARTIAL_BYTES_MAX.max(self.body_bytes_max) {
                    let reason = format!(
                        "incomplete message bodies exceed {} MiB; publish on fewer channels at a time",
                        PARTIAL_BYTES_MAX.max(self.body_bytes_max) >> 20
                    );
                    return Err(Failure::new(Code::ResourceError, reason));
                }
                if content.is_complete()
                    && let Some(whole) = partial.take()
                {
                    self.partial_bytes -= whole.buffered_bytes(self.body_bytes_max);
                    events.push(whole.event(number, self.body_bytes_max));
                }
                Ok(())
            }
            FrameKind::Heartbeat => Err(Failure::new(Code::UnexpectedFrame, "heartbeats must be sent on channel 0")),
        }
    }

    fn handle_channel_method(&mut self, number: u16, payload: Bytes, events: &mut Vec<Event>) -> Result<(), Failure> {
        let open = self.channels.len();
        let mut channel = match self.channels.entry(number) {
            Entry::Occupied(channel) => channel,
            Entry::Vacant(place) => {
                let (id, method) = Method::read(payload).map_err(method_error)?;
                return match method {
                    Method::OpenChannel if open < self.terms.channels_max.into() => {
                        place.insert(Channel::Open(None));
                        events.push(Event::OpenChannel(number));
                        Ok(())
                    }
                    Method::OpenChannel => {
                        let reason =
                            format!("number of channels opened ({open}) has reached the negotiated channel_max");
                        Err(Failure::new(Code::NotAllowed, reason).caused_by(id))
                    }
                    // Ignore a late `channel.close-ok`. It can arrive if both sides closed the channel at the same
                    // time.
                    Method::CloseChannelOk => Ok(()),
                    _ if self.stopping_channels.contains(&number) => Ok(()),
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
                return Err(Failure::new(Code::UnexpectedFrame, "expected a content frame, got a method frame"));
            }
            Channel::Open(partial) => {
                let (id, method) = Method::read(payload).map_err(method_error)?;
                match method {
                    Method::CloseChannel { .. } => {
                        channel.remove();
                        self.stopping_channels.insert(number);
                        events.push(Event::CloseChannel(number));
                    }
                    Method::OpenChannel => {
                        let reason = "second 'channel.open' seen";
                        return Err(Failure::new(Code::ChannelError, reason).caused_by(id));
                    }
                    method if method.has_content() => *partial = Some(Box::new(PartialContent::new(id, method))),
                    method => events.push(Event::Execute(number, Command { id, method, content: None })),
                }
            }
        }
        Ok(())
    }
}

impl PartialContent {
    fn new(id: MethodId, method: Method) -> PartialContent {
        PartialContent { id, method, header: None, body: Bytes::new(), parts: BytesMut::new(), received: 0 }
    }

    /// Returns the body size from the content header. Returns 0 if the header has not arrived or the body is too large
    /// to buffer.
    fn buffered_bytes(&self, body_bytes_max: u64) -> u64 {
        self.header.as_ref().map_or(0, |(_, size)| if *size > body_bytes_max { 0 } else { *size })
    }

    fn is_complete(&self) -> bool {
        self.header.as_ref().is_some_and(|(_, size)| self.received == *size)
    }

    /// Adds a content header frame or a body frame to the message. If the body is too large, its bytes are counted but
    /// not kept.
    fn add(&mut self, kind: FrameKind, payload: Bytes, body_bytes_max: u64) -> Result<(), Failure> {
        match (kind, &self.header) {
            (FrameKind::Header, None) => {
                let header = ContentHeader::read(payload)?;
                if header.class != self.id.class {
                    return Err(Failure::new(
                        Code::UnexpectedFrame,
                        "content header class does not match the method class",
                    ));
                }
                if header.size > ANNOUNCED_BYTES_MAX.max(body_bytes_max) {
                    return Err(Failure::new(
                        Code::FrameError,
                        format!("body size of {} bytes exceeds the limit of {body_bytes_max} bytes", header.size),
                    ));
                }
                self.header = Some((header.properties, header.size));
                Ok(())
            }
            (FrameKind::Body, Some((_, size))) => {
                self.received += payload.len() as u64;
                if self.received > *size {
                    return Err(Failure::new(Code::FrameError, "body exceeds the size declared in the content header"));
                }
                if payload.len() as u64 == *size {
                    self.body = payload;
                } else if *size <= body_bytes_max {
                    self.parts.extend_from_slice(&payload);
                }
                Ok(())
            }
            _ => Err(Failure::new(Code::UnexpectedFrame, "expected one content header followed by body frames")),
        }
    }

    fn event(self, channel: u16, body_bytes_max: u64) -> Event {
        let (properties, size) = self.header.unwrap_or_default();
        if size > body_bytes_max {
            let reason = format!("message size {size} is larger than configured max size {body_bytes_max}");
            return Event::Stop(channel, Failure::precondition(reason).caused_by(self.id));
        }
        let body = if self.parts.is_empty() { self.body } else { self.parts.freeze() };
        let content = Content { properties, body };
        Event::Execute(channel, Command { id: self.id, method: self.method, content: Some(Box::new(content)) })
    }
}

/// The decoded payload of a content header frame.
struct ContentHeader {
    class: u16,
    size: u64,
    properties: Properties,
}

impl ContentHeader {
    fn read(mut payload: Bytes) -> Result<ContentHeader, Failure> {
        use bytes::Buf as _;
        let short = |_| Failure::new(Code::FrameError, "content header is truncated");
        let class = payload.try_get_u16().map_err(short)?;
        let _weight = payload.try_get_u16().map_err(short)?;
        let size = payload.try_get_u64().map_err(short)?;
        Ok(ContentHeader { class, size, properties: Properties::read(payload)? })
    }
}

fn method_error(error: MethodError) -> Failure {
    match error {
        MethodError::Unknown(id) => {
            Failure::new(Code::CommandInvalid, format!("unknown client method {id}")).caused_by(id)
        }
        MethodError::Malformed(id, error) => Failure::from(error).caused_by(id),
    }
}

#[cfg(test)]
mod tests;
