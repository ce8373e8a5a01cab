//! Decodes the AMQP methods that clients send.

use std::fmt;

use bytes::Bytes;

use super::reader::{Malformed, Reader};
use super::table::Table;

/// The numeric class and method IDs of an AMQP method.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Default)]
pub struct MethodId {
    /// The class ID, or 0 if no method applies.
    pub class: u16,
    /// The method ID within the class, or 0 if no method applies.
    pub method: u16,
}

/// A method sent by a client. Reserved fields are omitted.
#[derive(Debug, Clone, PartialEq)]
#[allow(missing_docs, reason = "documented in the AMQP specification")]
pub enum Method {
    StartOk {
        client: Table,
        mechanism: String,
        response: Bytes,
    },
    TuneOk {
        channel_max: u16,
        frame_max: u32,
        heartbeat_s: u16,
    },
    OpenConnection {
        vhost: String,
    },
    CloseConnection {
        code: u16,
        text: String,
    },
    CloseConnectionOk,
    UpdateSecret {
        secret: Bytes,
    },
    OpenChannel,
    Flow {
        active: bool,
    },
    FlowOk,
    CloseChannel {
        code: u16,
        text: String,
    },
    CloseChannelOk,
    RequestAccess,
    DeclareExchange {
        exchange: String,
        kind: String,
        passive: bool,
        durable: bool,
        auto_delete: bool,
        internal: bool,
        no_wait: bool,
        arguments: Table,
    },
    DeleteExchange {
        exchange: String,
        if_unused: bool,
        no_wait: bool,
    },
    BindExchange {
        destination: String,
        source: String,
        routing_key: String,
        no_wait: bool,
        arguments: Table,
    },
    UnbindExchange {
        destination: String,
        source: String,
        routing_key: String,
        no_wait: bool,
        arguments: Table,
    },
    DeclareQueue {
        queue: String,
        passive: bool,
        durable: bool,
        exclusive: bool,
        auto_delete: bool,
        no_wait: bool,
        arguments: Table,
    },
    BindQueue {
        queue: String,
        exchange: String,
        routing_key: String,
        no_wait: bool,
        arguments: Table,
    },
    UnbindQueue {
        queue: String,
        exchange: String,
        routing_key: String,
        arguments: Table,
    },
    PurgeQueue {
        queue: String,
        no_wait: bool,
    },
    DeleteQueue {
        queue: String,
        if_unused: bool,
        if_empty: bool,
        no_wait: bool,
    },
    Qos {
        prefetch_bytes: u32,
        prefetch_count: u16,
        global: bool,
    },
    Consume {
        queue: String,
        tag: String,
        no_ack: bool,
        exclusive: bool,
        no_wait: bool,
        arguments: Table,
    },
    Cancel {
        tag: String,
        no_wait: bool,
    },
    CancelOk,
    Publish {
        exchange: String,
        routing_key: String,
        mandatory: bool,
        immediate: bool,
    },
    Get {
        queue: String,
        no_ack: bool,
    },
    Ack {
        tag: u64,
        multiple: bool,
    },
    Reject {
        tag: u64,
        requeue: bool,
    },
    Nack {
        tag: u64,
        multiple: bool,
        requeue: bool,
    },
    Recover {
        requeue: bool,
        answered: bool,
    },
    SelectConfirms {
        no_wait: bool,
    },
    SelectTransactions,
    Commit,
    RollBack,
}

/// An error from decoding a method frame.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum MethodError {
    /// The method does not exist, or clients may not send it.
    Unknown(MethodId),
    /// The method's fields could not be decoded.
    Malformed(MethodId, Malformed),
}

impl Method {
    /// Reads the payload of a method frame.
    pub fn read(payload: Bytes) -> Result<(MethodId, Method), MethodError> {
        let mut reader = Reader::new(payload);
        let malformed = |id| move |error| MethodError::Malformed(id, error);
        let class = reader.short().map_err(malformed(MethodId::default()))?;
        let method = reader.short().map_err(malformed(MethodId::default()))?;
        let id = MethodId { class, method };
        match fields(id, &mut reader).map_err(malformed(id))? {
            Some(method) => Ok((id, method)),
            None => Err(MethodError::Unknown(id)),
        }
    }

    /// Returns true if this method must wait for all earlier commands to complete. That applies to methods that change
    /// routing, report message counts or may requeue messages.
    pub fn is_barrier(&self) -> bool {
        matches!(
            self,
            Method::DeclareExchange { .. }
                | Method::DeleteExchange { .. }
                | Method::BindExchange { .. }
                | Method::UnbindExchange { .. }
                | Method::DeclareQueue { .. }
                | Method::BindQueue { .. }
                | Method::UnbindQueue { .. }
                | Method::PurgeQueue { .. }
                | Method::DeleteQueue { .. }
                | Method::Get { .. }
                | Method::Consume { .. }
                | Method::Recover { .. }
                | Method::Cancel { .. }
                | Method::SelectConfirms { .. }
                | Method::SelectTransactions
        )
    }

    /// Returns true if a content header and body follow the method.
    pub fn has_content(&self) -> bool {
        matches!(self, Method::Publish { .. })
    }
}

/// Returns the flag at bit position `place`.
fn bit(bits: u8, place: u8) -> bool {
    bits >> place & 1 == 1
}

fn fields(id: MethodId, from: &mut Reader) -> Result<Option<Method>, Malformed> {
    Ok(Some(match (id.class, id.method) {
        (10, 11) => {
            let client = Table::read(from)?;
            let mechanism = from.short_text()?;
            let response = from.long_bytes()?;
            from.short_bytes()?;
            Method::StartOk { client, mechanism, response }
        }
        (10, 31) => Method::TuneOk { channel_max: from.short()?, frame_max: from.long()?, heartbeat_s: from.short()? },
        (10, 40) => Method::OpenConnection { vhost: from.short_text()? },
        (10, 50) => Method::CloseConnection { code: from.short()?, text: from.short_text()? },
        (10, 51) => Method::CloseConnectionOk,
        (10, 70) => Method::UpdateSecret { secret: from.long_bytes()? },
        (20, 10) => Method::OpenChannel,
        (20, 20) => Method::Flow { active: bit(from.octet()?, 0) },
        (20, 21) => Method::FlowOk,
        (20, 40) => Method::CloseChannel { code: from.short()?, text: from.short_text()? },
        (20, 41) => Method::CloseChannelOk,
        (30, 10) => Method::RequestAccess,
        (40, _) => return exchange(id.method, from),
        (50, _) => return queue(id.method, from),
        (60, _) => return basic(id.method, from),
        (85, 10) => Method::SelectConfirms { no_wait: bit(from.octet()?, 0) },
        (90, 10) => Method::SelectTransactions,
        (90, 20) => Method::Commit,
        (90, 30) => Method::RollBack,
        _ => return Ok(None),
    }))
}

/// Decodes an `exchange.*` method. These methods start with a reserved field, as do the `queue.*` methods.
fn exchange(method: u16, from: &mut Reader) -> Result<Option<Method>, Malformed> {
    from.short()?;
    Ok(Some(match method {
        10 => {
            let exchange = from.short_text()?;
            let kind = from.short_text()?;
            let bits = from.octet()?;
            let [passive, durable, auto_delete, internal, no_wait] = [0, 1, 2, 3, 4].map(|place| bit(bits, place));
            Method::DeclareExchange {
                exchange,
                kind,
                passive,
                durable,
                auto_delete,
                internal,
                no_wait,
                arguments: Table::read(from)?,
            }
        }
        20 => {
            let exchange = from.short_text()?;
            let bits = from.octet()?;
            Method::DeleteExchange { exchange, if_unused: bit(bits, 0), no_wait: bit(bits, 1) }
        }
        30 | 40 => {
            let destination = from.short_text()?;
            let source = from.short_text()?;
            let routing_key = from.short_text()?;
            let no_wait = bit(from.octet()?, 0);
            let arguments = Table::read(from)?;
            match method {
                30 => Method::BindExchange { destination, source, routing_key, no_wait, arguments },
                _ => Method::UnbindExchange { destination, source, routing_key, no_wait, arguments },
            }
        }
        _ => return Ok(None),
    }))
}

fn queue(method: u16, from: &mut Reader) -> Result<Option<Method>, Malformed> {
    from.short()?;
    let queue = from.short_text()?;
    Ok(Some(match method {
        10 => {
            let bits = from.octet()?;
            let [passive, durable, exclusive, auto_delete, no_wait] = [0, 1, 2, 3, 4].map(|place| bit(bits, place));
            Method::DeclareQueue {
                queue,
                passive,
                durable,
                exclusive,
                auto_delete,
                no_wait,
                arguments: Table::read(from)?,
            }
        }
        20 => {
            let exchange = from.short_text()?;
            let routing_key = from.short_text()?;
            let no_wait = bit(from.octet()?, 0);
            Method::BindQueue { queue, exchange, routing_key, no_wait, arguments: Table::read(from)? }
        }
        50 => {
            let exchange = from.short_text()?;
            let routing_key = from.short_text()?;
            Method::UnbindQueue { queue, exchange, routing_key, arguments: Table::read(from)? }
        }
        30 => Method::PurgeQueue { queue, no_wait: bit(from.octet()?, 0) },
        40 => {
            let bits = from.octet()?;
            Method::DeleteQueue { queue, if_unused: bit(bits, 0), if_empty: bit(bits, 1), no_wait: bit(bits, 2) }
        }
        _ => return Ok(None),
    }))
}

fn basic(method: u16, from: &mut Reader) -> Result<Option<Method>, Malformed> {
    Ok(Some(match method {
        10 => {
            let prefetch_bytes = from.long()?;
            let prefetch_count = from.short()?;
            Method::Qos { prefetch_bytes, prefetch_count, global: bit(from.octet()?, 0) }
        }
        20 => {
            from.short()?;
            let queue = from.short_text()?;
            let tag = from.short_text()?;
            let bits = from.octet()?;
            // Ignore bit 0, the `no-local` flag, as RabbitMQ does.
            let no_ack = bit(bits, 1);
            let exclusive = bit(bits, 2);
            let no_wait = bit(bits, 3);
            Method::Consume { queue, tag, no_ack, exclusive, no_wait, arguments: Table::read(from)? }
        }
        30 => Method::Cancel { tag: from.short_text()?, no_wait: bit(from.octet()?, 0) },
        31 => Method::CancelOk,
        40 => {
            from.short()?;
            let exchange = from.short_text()?;
            let routing_key = from.short_text()?;
            let bits = from.octet()?;
            Method::Publish { exchange, routing_key, mandatory: bit(bits, 0), immediate: bit(bits, 1) }
        }
        70 => {
            from.short()?;
            Method::Get { queue: from.short_text()?, no_ack: bit(from.octet()?, 0) }
        }
        80 => Method::Ack { tag: from.long_long()?, multiple: bit(from.octet()?, 0) },
        90 => Method::Reject { tag: from.long_long()?, requeue: bit(from.octet()?, 0) },
        100 | 110 => Method::Recover { requeue: bit(from.octet()?, 0), answered: method == 110 },
        120 => {
            let tag = from.long_long()?;
            let bits = from.octet()?;
            Method::Nack { tag, multiple: bit(bits, 0), requeue: bit(bits, 1) }
        }
        _ => return Ok(None),
    }))
}

impl fmt::Display for MethodId {
    fn fmt(&self, formatter: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(formatter, "{}.{}", self.class, self.method)
    }
}
