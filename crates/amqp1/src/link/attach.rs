//! Opens the link that an `attach` asks for, or refuses it.

use dwell_amqp::QueueFlags;
use dwell_amqp::codec::Table;
use dwell_amqp::common::{Operation, UnackedDelivery, queue_not_found};
use dwell_client::Queue;
use tokio::time::Instant;

use super::incoming::{Destination, Incoming};
use super::outgoing::{Outgoing, Source};
use super::subscription::{Departure, Subscription};
use crate::address::{self, Address, MANAGEMENT};
use crate::codec::descriptor::{ATTACH, SOURCE, TARGET};
use crate::codec::encoder::Encoder;
use crate::codec::performative::Attach;
use crate::codec::terminus::Terminus;
use crate::codec::value::Value;
use crate::context::Context;
use crate::error::Error;
use crate::message::inbound::topics_unsupported;
use crate::output::Output;
use crate::requests::LinkId;

/// The length at which the name of a management link is cut.
const NAME_BYTES_MAX: usize = 255;

/// An attached link.
pub enum Link {
    Incoming(Box<Incoming>),
    Outgoing(Box<Outgoing>),
}

impl Link {
    /// Returns whether the gateway has detached the link, and is waiting for the client's answer.
    pub fn is_detaching(&self) -> bool {
        matches!(self, Link::Outgoing(link) if link.detach_deadline().is_some())
    }

    /// Returns the time by which the client must send the rest of a message, or answer a `detach`.
    pub fn deadline(&self) -> Option<Instant> {
        match self {
            Link::Incoming(link) => link.deadline(),
            Link::Outgoing(link) => link.detach_deadline(),
        }
    }

    /// Returns the link's `unsettled` messages to their queue, and deletes a queue that exists only for the link.
    pub async fn close(self, context: &Context, unsettled: Vec<UnackedDelivery>, departure: Departure) {
        match self {
            Link::Outgoing(link) => link.close(unsettled, departure).await,
            Link::Incoming(link) => {
                let Some(queue) = link.temporary_queue else { return };
                // If this fails, the queue is deleted with its connection.
                let _ = context.topology.delete_queue(queue, false, false).await;
            }
        }
    }
}

/// Opens a link, and answers the client.
///
/// # Errors
///
/// Fails, without an answer, if the link must be [refused](write_refusal).
pub async fn attach(context: &Context, id: LinkId, attach: &Attach<'_>, output: &mut Output) -> Result<Link, Error> {
    let node = if attach.is_receiver { &attach.source } else { &attach.target };
    check_supported(node)?;

    let (link, created_queue, message_bytes_max) = if attach.is_receiver {
        let link = open_outgoing(context, attach).await?;
        let created_queue = if let Source::Dynamic(queue) = &link.source { Some(queue.clone()) } else { None };
        (Link::Outgoing(Box::new(link)), created_queue, None)
    } else {
        let link = open_incoming(context, id, attach).await?;
        let created_queue = link.temporary_queue.clone();
        let message_bytes_max = link.message_bytes_max() as u64;
        (Link::Incoming(Box::new(link)), created_queue, Some(message_bytes_max))
    };

    let descriptor = if attach.is_receiver { SOURCE } else { TARGET };
    write_attach(output, id, attach, message_bytes_max, |fields| match &created_queue {
        Some(queue) => write_dynamic(fields, descriptor, queue),
        // A missing terminus would mean a refusal.
        None if node.encoded.is_empty() => _ = fields.descriptor(descriptor).list(|_| {}),
        None => _ = fields.encoded(1, node.encoded),
    });
    Ok(link)
}

/// Answers an `attach` without a terminus. A `detach` with the reason must follow.
pub fn write_refusal(id: LinkId, attach: &Attach<'_>, output: &mut Output) {
    write_attach(output, id, attach, None, |fields| _ = fields.null());
}

fn check_supported(node: &Terminus<'_>) -> Result<(), Error> {
    let is_stream = |(name, _): (Value<'_>, _)| name.as_text().is_some_and(|name| name.starts_with("rabbitmq:stream-"));
    if node.is_coordinator {
        Err(Error::transaction())
    } else if node.filters.entries().flatten().any(is_stream) {
        Err(Error::unsupported("streams", "consume from a queue, without stream options"))
    } else if !node.filters.is_empty() {
        Err(Error::unsupported("selectors and filters", "route with a headers exchange instead"))
    } else if node.is_browsing {
        Err(Error::unsupported("queue browsers", "use `dwell list`"))
    } else if node.capabilities.has_symbol("topic") || node.capabilities.has_symbol("temporary-topic") {
        Err(topics_unsupported())
    } else {
        Ok(())
    }
}

async fn open_incoming(context: &Context, id: LinkId, attach: &Attach<'_>) -> Result<Incoming, Error> {
    let topology = &context.topology;
    let mut temporary_queue = None;
    let destination = match attach.target.address {
        _ if attach.target.is_dynamic => {
            let flags = QueueFlags { durable: false, exclusive: true, auto_delete: false };
            let queue = topology.declare_queue(String::new(), flags, &Table::default()).await?.queue.name;
            temporary_queue = Some(queue.clone());
            Destination::Fixed(Address { exchange: String::new(), routing_key: queue })
        }
        None | Some("") => Destination::Anonymous,
        Some(MANAGEMENT) => Destination::Management(short_name(attach)),
        Some(address) => {
            let address = Address::parse(address)?;
            match address.queue() {
                Some(queue) => _ = topology.describe(queue).await?.ok_or_else(|| queue_not_found(queue))?,
                None if Operation::of_exchange(&address.exchange).is_some() => {}
                None => topology.require_exchange(&address.exchange).await?,
            }
            Destination::Fixed(address)
        }
    };

    let mut link = Incoming::new(id, destination, attach.initial_delivery_count, context);
    link.temporary_queue = temporary_queue;
    Ok(link)
}

async fn open_outgoing(context: &Context, attach: &Attach<'_>) -> Result<Outgoing, Error> {
    let priority = match attach.properties.get("rabbitmq:priority")? {
        Value::Int(priority) => Some(priority),
        Value::Long(priority) => i32::try_from(priority).ok(),
        Value::Unsigned(priority) => i32::try_from(priority).ok(),
        Value::Null => Some(0),
        _ => None,
    };
    let priority = priority.ok_or_else(|| Error::invalid("`rabbitmq:priority` must be a 32-bit integer"))?;

    let topology = &context.topology;
    let (queue, source) = match attach.source.address {
        _ if attach.source.is_dynamic => {
            let name = topology.declare_replies().await?;
            ((Queue { name: name.clone(), ..Queue::default() }, topology.client().clone()), Source::Dynamic(name))
        }
        Some(MANAGEMENT) => return Ok(Outgoing::new(attach, Source::Management(short_name(attach)), None)),
        address => {
            let address = Address::parse(address.unwrap_or_default())?;
            let not_a_queue = || Error::invalid("the source of a link must be a queue, such as /queues/QUEUE");
            (topology.consumable_queue(address.queue().ok_or_else(not_a_queue)?.to_owned()).await?, Source::Queue)
        }
    };

    Ok(Outgoing::new(attach, source, Some(Subscription::open(context, queue, attach.name, priority).await?)))
}

fn short_name(attach: &Attach<'_>) -> String {
    attach.name[..attach.name.floor_char_boundary(NAME_BYTES_MAX)].to_owned()
}

/// Answers an `attach`. `write_node` appends the terminus on the gateway's side, and the client's own is repeated.
fn write_attach(
    output: &mut Output,
    id: LinkId,
    attach: &Attach<'_>,
    message_bytes_max: Option<u64>,
    write_node: impl FnOnce(&mut Encoder<'_>),
) {
    let repeat = |fields: &mut Encoder<'_>, terminus: &Terminus<'_>| {
        fields.optional(Some(terminus.encoded).filter(|it| !it.is_empty()), |fields, it| fields.encoded(1, it));
    };
    output.write(id.channel, ATTACH, |fields| {
        fields.string(attach.name).uint(id.handle).boolean(!attach.is_receiver).ubyte(attach.snd_settle_mode);
        if attach.is_receiver {
            write_node(fields.ubyte(attach.rcv_settle_mode));
            repeat(fields, &attach.target);
        } else {
            // The gateway settles each delivery with its outcome.
            repeat(fields.ubyte(0), &attach.source);
            write_node(fields);
        }

        fields.null().boolean(false).optional(attach.is_receiver.then_some(0), Encoder::uint);
        fields.optional(message_bytes_max, Encoder::ulong);
    });
}

fn write_dynamic(fields: &mut Encoder<'_>, descriptor: u64, queue: &str) {
    fields.descriptor(descriptor).list(|terminus| {
        terminus.string(&address::of_queue(queue)).uint(0).symbol("link-detach").uint(0).boolean(true);
    });
}
