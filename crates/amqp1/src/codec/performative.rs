//! The performatives that clients send, with the fields that the gateway reads.
#![allow(missing_docs, reason = "the fields have the names that the AMQP specification documents")]

use super::descriptor::{
    ACCEPTED, ATTACH, BEGIN, CLOSE, DETACH, DISPOSITION, END, FLOW, MODIFIED, OPEN, RECEIVED, REJECTED, RELEASED,
    SASL_INIT, TRANSACTIONAL_STATE, TRANSFER,
};
use super::terminus::Terminus;
use super::value::{Decoded, Described, Items, Malformed, Value};

/// The value of `snd-settle-mode` with which every delivery is sent settled.
pub const SENDS_SETTLED: u8 = 1;
/// The default value of `snd-settle-mode`.
const SENDS_MIXED: u8 = 2;

#[derive(Debug)]
pub enum Performative<'a> {
    SaslInit(SaslInit<'a>),
    Open(Open<'a>),
    Begin(Begin),
    Attach(Box<Attach<'a>>),
    Flow(Flow),
    Transfer(Transfer<'a>),
    Disposition(Disposition<'a>),
    Detach(Detach),
    End,
    Close,
}

pub struct SaslInit<'a> {
    pub mechanism: &'a str,
    pub initial_response: &'a [u8],
}

#[derive(Debug)]
pub struct Open<'a> {
    pub container_id: &'a str,
    pub hostname: &'a str,
    pub max_frame_size: u32,
    pub idle_time_out_ms: u32,
    pub properties: Items<'a>,
}

#[derive(Debug, Clone, Copy)]
pub struct Begin {
    pub next_outgoing_id: u32,
    pub incoming_window: u32,
}

#[derive(Debug)]
pub struct Attach<'a> {
    pub name: &'a str,
    pub handle: u32,
    /// The client's role.
    pub is_receiver: bool,
    pub snd_settle_mode: u8,
    pub rcv_settle_mode: u8,
    pub source: Terminus<'a>,
    pub target: Terminus<'a>,
    pub initial_delivery_count: u32,
    /// The limit, or 0 if there is none.
    pub max_message_size: u64,
    pub properties: Items<'a>,
}

#[derive(Debug, Clone, Copy)]
pub struct Flow {
    /// This is unset until the client has received `begin`.
    pub next_incoming_id: Option<u32>,
    pub incoming_window: u32,
    pub handle: Option<u32>,
    /// From a receiver, this is unset until it has received `attach`.
    pub delivery_count: Option<u32>,
    pub link_credit: Option<u32>,
    pub drain: bool,
    pub echo: bool,
}

#[derive(Debug)]
pub struct Transfer<'a> {
    pub handle: u32,
    pub delivery_id: Option<u32>,
    pub message_format: u32,
    pub settled: bool,
    pub more: bool,
    pub state: State<'a>,
    pub aborted: bool,
    pub payload: &'a [u8],
}

#[derive(Debug)]
pub struct Disposition<'a> {
    /// The client's role.
    pub is_receiver: bool,
    pub first: u32,
    pub last: u32,
    pub settled: bool,
    pub state: State<'a>,
}

#[derive(Debug, Clone, Copy)]
pub struct Detach {
    pub handle: u32,
    pub closed: bool,
}

/// The state of a delivery.
#[derive(Debug, Clone, Copy)]
pub enum State<'a> {
    /// No state, or one that is not an outcome.
    Undecided,
    Accepted,
    Rejected,
    Released,
    Modified {
        delivery_failed: bool,
        undeliverable_here: bool,
        message_annotations: Items<'a>,
    },
    Transactional,
}

impl std::fmt::Debug for SaslInit<'_> {
    fn fmt(&self, formatter: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        formatter.debug_struct("SaslInit").field("mechanism", &self.mechanism).finish_non_exhaustive()
    }
}

impl<'a> Performative<'a> {
    /// Decodes the body of a frame that is not empty.
    ///
    /// # Errors
    ///
    /// Fails if the performative is unknown, or if a field that is read is malformed, or mandatory and missing.
    pub fn read(mut body: &'a [u8]) -> Decoded<Performative<'a>> {
        let unknown = Malformed("a frame has an unknown performative");
        let Value::Described(described) = Value::read(&mut body)? else { return Err(unknown) };
        let fields = &mut described.fields()?;
        Ok(match described.descriptor {
            SASL_INIT => Performative::SaslInit(read_sasl_init(fields)?),
            OPEN => Performative::Open(read_open(fields)?),
            BEGIN => Performative::Begin(read_begin(fields)?),
            ATTACH => Performative::Attach(Box::new(read_attach(fields)?)),
            FLOW => Performative::Flow(read_flow(fields)?),
            TRANSFER => Performative::Transfer(read_transfer(fields, body)?),
            DISPOSITION => Performative::Disposition(read_disposition(fields)?),
            DETACH => Performative::Detach(Detach { handle: required(fields.unsigned()?)?, closed: fields.flag()? }),
            END => Performative::End,
            CLOSE => Performative::Close,
            _ => return Err(unknown),
        })
    }
}

fn required<T>(field: Option<T>) -> Decoded<T> {
    field.ok_or(Malformed("a mandatory field is missing"))
}

fn read_sasl_init<'a>(fields: &mut Items<'a>) -> Decoded<SaslInit<'a>> {
    Ok(SaslInit { mechanism: required(fields.text()?)?, initial_response: fields.binary()?.unwrap_or_default() })
}

fn read_open<'a>(fields: &mut Items<'a>) -> Decoded<Open<'a>> {
    let container_id = fields.text()?.unwrap_or_default();
    let hostname = fields.text()?.unwrap_or_default();
    let max_frame_size = fields.unsigned()?.unwrap_or(u32::MAX);
    // channel-max
    fields.skip(1)?;
    let idle_time_out_ms = fields.unsigned()?.unwrap_or(0);
    // The locales and the capabilities.
    fields.skip(4)?;
    Ok(Open { container_id, hostname, max_frame_size, idle_time_out_ms, properties: fields.field()?.map()? })
}

fn read_begin(fields: &mut Items<'_>) -> Decoded<Begin> {
    // remote-channel
    fields.skip(1)?;
    Ok(Begin { next_outgoing_id: required(fields.unsigned()?)?, incoming_window: required(fields.unsigned()?)? })
}

fn read_attach<'a>(fields: &mut Items<'a>) -> Decoded<Attach<'a>> {
    let name = required(fields.text()?)?;
    let handle = required(fields.unsigned()?)?;
    let is_receiver = fields.flag()?;
    let snd_settle_mode = fields.unsigned()?.unwrap_or(SENDS_MIXED);
    let rcv_settle_mode = fields.unsigned()?.unwrap_or(0);
    let source = Terminus::read(fields)?;
    let target = Terminus::read(fields)?;
    // unsettled and incomplete-unsettled
    fields.skip(2)?;
    let initial_delivery_count = fields.unsigned()?.unwrap_or(0);
    let max_message_size = fields.unsigned()?.unwrap_or(0);
    // The capabilities.
    fields.skip(2)?;
    let properties = fields.field()?.map()?;

    Ok(Attach {
        name,
        handle,
        is_receiver,
        snd_settle_mode,
        rcv_settle_mode,
        source,
        target,
        initial_delivery_count,
        max_message_size,
        properties,
    })
}

fn read_flow(fields: &mut Items<'_>) -> Decoded<Flow> {
    let next_incoming_id = fields.unsigned()?;
    let incoming_window = required(fields.unsigned()?)?;
    // next-outgoing-id and outgoing-window
    fields.skip(2)?;
    let handle = fields.unsigned()?;
    let delivery_count = fields.unsigned()?;
    let link_credit = fields.unsigned()?;
    // available
    fields.skip(1)?;
    let drain = fields.flag()?;
    Ok(Flow { next_incoming_id, incoming_window, handle, delivery_count, link_credit, drain, echo: fields.flag()? })
}

fn read_transfer<'a>(fields: &mut Items<'a>, payload: &'a [u8]) -> Decoded<Transfer<'a>> {
    let handle = required(fields.unsigned()?)?;
    let delivery_id = fields.unsigned()?;
    // delivery-tag
    fields.skip(1)?;
    let message_format = fields.unsigned()?.unwrap_or(0);
    let settled = fields.flag()?;
    let more = fields.flag()?;
    // rcv-settle-mode
    fields.skip(1)?;
    let state = read_state(fields.described()?)?;
    // resume
    fields.skip(1)?;
    Ok(Transfer { handle, delivery_id, message_format, settled, more, state, aborted: fields.flag()?, payload })
}

fn read_disposition<'a>(fields: &mut Items<'a>) -> Decoded<Disposition<'a>> {
    let is_receiver = fields.flag()?;
    let first = required(fields.unsigned()?)?;
    let last = fields.unsigned()?.unwrap_or(first);
    let settled = fields.flag()?;
    Ok(Disposition { is_receiver, first, last, settled, state: read_state(fields.described()?)? })
}

fn read_state(state: Option<Described<'_>>) -> Decoded<State<'_>> {
    let Some(state) = state else { return Ok(State::Undecided) };
    Ok(match state.descriptor {
        RECEIVED => State::Undecided,
        ACCEPTED => State::Accepted,
        REJECTED => State::Rejected,
        RELEASED => State::Released,
        MODIFIED => {
            let mut fields = state.fields()?;
            State::Modified {
                delivery_failed: fields.flag()?,
                undeliverable_here: fields.flag()?,
                message_annotations: fields.field()?.map()?,
            }
        }
        TRANSACTIONAL_STATE => State::Transactional,
        _ => return Err(Malformed("a delivery has an unknown state")),
    })
}
