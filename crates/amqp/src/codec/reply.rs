//! Encodes the AMQP methods that the server sends.

use bytes::{BufMut, BytesMut};

use super::frame::{FrameKind, write_frame};
use super::method::MethodId;
use super::table::{Table, put_long_bytes, put_short_bytes};

/// A method sent by the server. `Cancel` is a server-initiated `basic.cancel`, and `Cancelled` is `basic.cancel-ok`.
#[derive(Debug, Clone, PartialEq)]
#[allow(missing_docs, reason = "documented in the AMQP specification")]
pub enum Reply {
    Start { server: Table, mechanisms: &'static str },
    Tune { channel_max: u16, frame_max: u32, heartbeat_s: u16 },
    ConnectionOpened,
    CloseConnection(Closed),
    ConnectionClosed,
    Blocked { reason: String },
    Unblocked,
    SecretUpdated,
    ChannelOpened,
    FlowSet { active: bool },
    CloseChannel(Closed),
    ChannelClosed,
    AccessGranted,
    ExchangeDeclared,
    ExchangeDeleted,
    ExchangeBound,
    ExchangeUnbound,
    QueueDeclared { queue: String, messages: u32, consumers: u32 },
    QueueBound,
    QueueUnbound,
    QueuePurged { messages: u32 },
    QueueDeleted { messages: u32 },
    QosSet,
    Consuming { tag: String },
    Cancelled { tag: String },
    Cancel { tag: String },
    Returned { code: u16, text: &'static str, exchange: String, routing_key: String },
    Deliver { consumer: String, delivered: Delivered },
    Got { delivered: Delivered, messages: u32 },
    GotNothing,
    Recovered,
    Ack { tag: u64, multiple: bool },
    Nack { tag: u64, multiple: bool },
    ConfirmsSelected,
    TransactionsSelected,
    Committed,
    RolledBack,
}

/// The fields of a `channel.close` or `connection.close` sent by the server.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Closed {
    /// The reply code.
    pub code: u16,
    /// The human-readable reply text, truncated to 255 bytes on the wire.
    pub text: String,
    /// The method that caused the channel or connection to close. The class ID and method ID are 0 if no method was
    /// responsible.
    pub cause: MethodId,
}

/// The fields shared by `basic.deliver` and `basic.get-ok`.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Delivered {
    /// The delivery tag, which is unique within the channel.
    pub tag: u64,
    /// Whether the message may have been delivered before.
    pub redelivered: bool,
    /// The exchange that the message was published to. Empty for the default exchange.
    pub exchange: String,
    /// The routing key that the message was published with.
    pub routing_key: String,
}

impl Reply {
    /// Writes the method's frame.
    pub fn write(&self, into: &mut BytesMut, channel: u16) {
        write_frame(into, FrameKind::Method, channel, |into| {
            let (class, method) = self.id();
            into.put_u16(class);
            into.put_u16(method);
            self.write_fields(into);
        });
    }

    fn id(&self) -> (u16, u16) {
        match self {
            Reply::Start { .. } => (10, 10),
            Reply::Tune { .. } => (10, 30),
            Reply::ConnectionOpened => (10, 41),
            Reply::CloseConnection(_) => (10, 50),
            Reply::ConnectionClosed => (10, 51),
            Reply::Blocked { .. } => (10, 60),
            Reply::Unblocked => (10, 61),
            Reply::SecretUpdated => (10, 71),
            Reply::ChannelOpened => (20, 11),
            Reply::FlowSet { .. } => (20, 21),
            Reply::CloseChannel(_) => (20, 40),
            Reply::ChannelClosed => (20, 41),
            Reply::AccessGranted => (30, 11),
            Reply::ExchangeDeclared => (40, 11),
            Reply::ExchangeDeleted => (40, 21),
            Reply::ExchangeBound => (40, 31),
            Reply::ExchangeUnbound => (40, 51),
            Reply::QueueDeclared { .. } => (50, 11),
            Reply::QueueBound => (50, 21),
            Reply::QueuePurged { .. } => (50, 31),
            Reply::QueueDeleted { .. } => (50, 41),
            Reply::QueueUnbound => (50, 51),
            Reply::QosSet => (60, 11),
            Reply::Consuming { .. } => (60, 21),
            Reply::Cancel { .. } => (60, 30),
            Reply::Cancelled { .. } => (60, 31),
            Reply::Returned { .. } => (60, 50),
            Reply::Deliver { .. } => (60, 60),
            Reply::Got { .. } => (60, 71),
            Reply::GotNothing => (60, 72),
            Reply::Ack { .. } => (60, 80),
            Reply::Recovered => (60, 111),
            Reply::Nack { .. } => (60, 120),
            Reply::ConfirmsSelected => (85, 11),
            Reply::TransactionsSelected => (90, 11),
            Reply::Committed => (90, 21),
            Reply::RolledBack => (90, 31),
        }
    }

    fn write_fields(&self, into: &mut BytesMut) {
        match self {
            Reply::Start { server, mechanisms } => {
                into.put_slice(&[0, 9]);
                server.write(into);
                put_long_bytes(into, mechanisms.as_bytes());
                put_long_bytes(into, b"en_US");
            }
            Reply::Tune { channel_max, frame_max, heartbeat_s } => {
                into.put_u16(*channel_max);
                into.put_u32(*frame_max);
                into.put_u16(*heartbeat_s);
            }
            // These methods have a single reserved field.
            Reply::ConnectionOpened | Reply::GotNothing => put_short_bytes(into, b""),
            Reply::ChannelOpened => put_long_bytes(into, b""),
            Reply::AccessGranted => into.put_u16(1),
            Reply::CloseConnection(closed) | Reply::CloseChannel(closed) => {
                into.put_u16(closed.code);
                put_short_bytes(into, &closed.text.as_bytes()[..closed.text.floor_char_boundary(255)]);
                into.put_u16(closed.cause.class);
                into.put_u16(closed.cause.method);
            }
            Reply::Blocked { reason } => put_short_bytes(into, reason.as_bytes()),
            Reply::FlowSet { active } => into.put_u8((*active).into()),
            Reply::QueueDeclared { queue, messages, consumers } => {
                put_short_bytes(into, queue.as_bytes());
                into.put_u32(*messages);
                into.put_u32(*consumers);
            }
            Reply::QueuePurged { messages } | Reply::QueueDeleted { messages } => into.put_u32(*messages),
            Reply::Consuming { tag } | Reply::Cancelled { tag } => put_short_bytes(into, tag.as_bytes()),
            Reply::Cancel { tag } => {
                put_short_bytes(into, tag.as_bytes());
                // Set `no-wait`, because the server expects no reply.
                into.put_u8(1);
            }
            Reply::Returned { code, text, exchange, routing_key } => {
                into.put_u16(*code);
                for text in [text, exchange.as_str(), routing_key] {
                    put_short_bytes(into, text.as_bytes());
                }
            }
            Reply::Deliver { consumer, delivered } => {
                put_short_bytes(into, consumer.as_bytes());
                delivered.write(into);
            }
            Reply::Got { delivered, messages } => {
                delivered.write(into);
                into.put_u32(*messages);
            }
            Reply::Ack { tag, multiple } | Reply::Nack { tag, multiple } => {
                into.put_u64(*tag);
                into.put_u8((*multiple).into());
            }
            Reply::ConnectionClosed
            | Reply::Unblocked
            | Reply::SecretUpdated
            | Reply::ChannelClosed
            | Reply::ExchangeDeclared
            | Reply::ExchangeDeleted
            | Reply::ExchangeBound
            | Reply::ExchangeUnbound
            | Reply::QueueBound
            | Reply::QueueUnbound
            | Reply::QosSet
            | Reply::Recovered
            | Reply::ConfirmsSelected
            | Reply::TransactionsSelected
            | Reply::Committed
            | Reply::RolledBack => {}
        }
    }
}

impl Delivered {
    fn write(&self, into: &mut BytesMut) {
        into.put_u64(self.tag);
        into.put_u8(self.redelivered.into());
        put_short_bytes(into, self.exchange.as_bytes());
        put_short_bytes(into, self.routing_key.as_bytes());
    }
}
