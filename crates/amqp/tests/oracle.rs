//! Differential tests that compare the codec with the `amq-protocol` crate, which is generated from the AMQP
//! specification.

#![allow(clippy::unwrap_used, reason = "tests may panic")]

use amq_protocol::frame::{AMQPContentHeader, AMQPFrame, WriteContext, gen_frame, parse_frame};
use amq_protocol::protocol::{AMQPClass, BasicProperties, basic, channel, confirm, connection, exchange, queue, tx};
use amq_protocol::types::{AMQPValue, DecimalValue, FieldTable, generation::gen_field_table};
use bytes::{Bytes, BytesMut};
use dwell_amqp::codec::{
    Closed, Delivered, Method, MethodId, Properties, Reply, Table, TableWriter, Value, read_frame, write_content,
};
use proptest::prelude::*;

/// The size of the fields that precede the properties in a content header: class, weight and body size.
const CONTENT_HEAD_BYTES: usize = 12;

/// Encodes a frame with amq-protocol and returns its payload.
fn payload(frame: &AMQPFrame) -> Bytes {
    let written = gen_frame(frame)(WriteContext::from(Vec::new())).unwrap().write;
    read_frame(&mut BytesMut::from(&written[..]), usize::MAX).unwrap().unwrap().payload
}

fn their_frames(mut bytes: &[u8]) -> Vec<AMQPFrame> {
    let mut frames = Vec::new();
    while !bytes.is_empty() {
        let (rest, frame) = parse_frame(bytes).unwrap();
        frames.push(frame);
        bytes = rest;
    }
    frames
}

fn our_table(table: &FieldTable) -> Table {
    let written = gen_field_table(table)(WriteContext::from(Vec::new())).unwrap().write;
    Table::parse(Bytes::from(written).slice(4..)).unwrap()
}

/// Generates an amq-protocol value together with the value that Dwell's decoder should produce for it.
fn values() -> impl Strategy<Value = (AMQPValue, Value)> {
    let simple = prop_oneof![
        any::<bool>().prop_map(|it| (AMQPValue::Boolean(it), Value::Bool(it))),
        any::<i8>().prop_map(|it| (AMQPValue::ShortShortInt(it), Value::Integer(it.into()))),
        any::<u8>().prop_map(|it| (AMQPValue::ShortShortUInt(it), Value::Integer(it.into()))),
        any::<i16>().prop_map(|it| (AMQPValue::ShortInt(it), Value::Integer(it.into()))),
        any::<u16>().prop_map(|it| (AMQPValue::ShortUInt(it), Value::Integer(it.into()))),
        any::<i32>().prop_map(|it| (AMQPValue::LongInt(it), Value::Integer(it.into()))),
        any::<u32>().prop_map(|it| (AMQPValue::LongUInt(it), Value::Integer(it.into()))),
        any::<i64>().prop_map(|it| (AMQPValue::LongLongInt(it), Value::Integer(it))),
        (-1e9..1e9_f32).prop_map(|it| (AMQPValue::Float(it), Value::Float(it.into()))),
        (-1e99..1e99_f64).prop_map(|it| (AMQPValue::Double(it), Value::Float(it))),
        any::<(u8, u32)>().prop_map(|(scale, value)| {
            (AMQPValue::DecimalValue(DecimalValue { scale, value }), Value::Decimal(value.cast_signed(), scale))
        }),
        any::<Vec<u8>>().prop_map(|it| (AMQPValue::LongString(it.clone().into()), Value::Text(it.into()))),
        any::<Vec<u8>>().prop_map(|it| (AMQPValue::ByteArray(it.clone().into()), Value::Bytes(it.into()))),
        any::<u64>().prop_map(|it| (AMQPValue::Timestamp(it), Value::Timestamp(it))),
        Just((AMQPValue::Void, Value::Nothing)),
    ];
    simple.prop_recursive(3, 12, 4, |inner| {
        let list = prop::collection::vec(inner.clone(), 0..4).prop_map(|both| {
            let (theirs, ours): (Vec<_>, Vec<_>) = both.into_iter().unzip();
            (AMQPValue::FieldArray(theirs.into()), Value::List(ours))
        });
        let table = inner.prop_map(|(theirs, _)| {
            let table = to_table(theirs);
            (AMQPValue::FieldTable(table.clone()), Value::Table(our_table(&table)))
        });
        prop_oneof![list, table]
    })
}

fn to_table(value: AMQPValue) -> FieldTable {
    let mut table = FieldTable::default();
    table.insert("it".into(), value);
    table
}

fn properties() -> impl Strategy<Value = BasicProperties> {
    (any::<[bool; 14]>(), "[a-z]{0,9}", any::<(u8, u64)>(), values()).prop_map(
        |(has, text, (octet, time), (value, _))| {
            let text = |name: &str| format!("{name}{text}").into();
            let setters: [&dyn Fn(BasicProperties) -> BasicProperties; 14] = [
                &|it| it.with_content_type(text("content type")),
                &|it| it.with_content_encoding(text("content encoding")),
                &|it| it.with_headers(to_table(value.clone())),
                &|it| it.with_delivery_mode(octet),
                &|it| it.with_priority(!octet),
                &|it| it.with_correlation_id(text("correlation id")),
                &|it| it.with_reply_to(text("reply to")),
                &|it| it.with_expiration(text("expiration")),
                &|it| it.with_message_id(text("message id")),
                &|it| it.with_timestamp(time),
                &|it| it.with_type(text("type")),
                &|it| it.with_user_id(text("user id")),
                &|it| it.with_app_id(text("app id")),
                &|it| it.with_cluster_id(text("cluster id")),
            ];
            setters.iter().zip(has).filter(|(_, has)| *has).fold(BasicProperties::default(), |it, (set, _)| set(it))
        },
    )
}

proptest! {
    #[test]
    fn values_round_trip_through_amq_protocol((theirs, ours) in values()) {
        prop_assert_eq!(our_table(&to_table(theirs)).get("it"), Some(ours.clone()));
        let mut server = TableWriter::default();
        server.value("it", &ours);
        let mut written = BytesMut::new();
        Reply::Start { server: server.finish(), mechanisms: "PLAIN" }.write(&mut written, 0);
        let AMQPFrame::Method(_, AMQPClass::Connection(connection::AMQPMethod::Start(start))) = &their_frames(&written)[0] else {
            panic!("expected connection.start")
        };
        prop_assert_eq!(our_table(&start.server_properties).get("it"), Some(ours));
    }

    #[test]
    fn content_round_trips_through_amq_protocol(properties in properties(), body in prop::collection::vec(any::<u8>(), 0..10_000)) {
        let header = AMQPContentHeader { class_id: 60, body_size: body.len() as u64, properties: properties.clone() };
        let header = AMQPFrame::Header(7, header);
        let ours = Properties::read(payload(&header).slice(CONTENT_HEAD_BYTES..)).unwrap();
        let texts = [
            (&ours.content_type, properties.content_type()),
            (&ours.correlation_id, properties.correlation_id()),
            (&ours.reply_to, properties.reply_to()),
            (&ours.expiration, properties.expiration()),
            (&ours.message_id, properties.message_id()),
            (&ours.user_id, properties.user_id()),
        ];
        for (ours, theirs) in texts {
            prop_assert_eq!(ours.as_deref(), theirs.as_ref().map(|text| text.as_str().as_bytes()));
        }
        prop_assert_eq!((ours.priority, ours.timestamp), (*properties.priority(), *properties.timestamp()));
        let mut written = BytesMut::new();
        write_content(&mut written, 7, &ours, &body, 4096);
        let parts = body.chunks(4096 - 8).map(|part| AMQPFrame::Body(7, part.to_vec()));
        prop_assert_eq!(their_frames(&written), std::iter::once(header).chain(parts).collect::<Vec<_>>());
    }

    #[test]
    fn method_decoding_matches_amq_protocol(bits: [bool; 5], number: u64, (value, _) in values()) {
        for (theirs, ours) in methods(bits, number, &to_table(value)) {
            let id = MethodId { class: theirs.get_amqp_class_id(), method: theirs.get_amqp_method_id() };
            let channel = if matches!(theirs, AMQPClass::Connection(_)) { 0 } else { 1 };
            prop_assert_eq!(Method::read(payload(&AMQPFrame::Method(channel, theirs))), Ok((id, ours)));
        }
    }

    #[test]
    fn reply_encoding_matches_amq_protocol(bit: bool, number: u64) {
        for (ours, theirs) in replies(bit, number) {
            let mut written = BytesMut::new();
            ours.write(&mut written, 3);
            prop_assert_eq!(their_frames(&written), [AMQPFrame::Method(3, theirs)]);
        }
    }
}

/// Builds an amq-protocol method from `Class module::Name { fields }`. Omitted fields take their defaults.
macro_rules! theirs {
    ($class:ident $module:ident :: $name:ident { $($field:ident : $value:expr),* }) => {{
        #[allow(clippy::needless_update, clippy::useless_conversion)]
        let method = $module::$name { $($field: $value.into(),)* ..Default::default() };
        AMQPClass::$class($module::AMQPMethod::$name(method))
    }};
}

/// Builds a Dwell `Method` or `Reply`, converting each field with `into`.
macro_rules! ours {
    ($kind:ident :: $name:ident { $($field:ident : $value:expr),* }) => {{
        #[allow(clippy::useless_conversion)]
        let it = $kind::$name { $($field: $value.into()),* };
        it
    }};
}

#[rustfmt::skip]
#[allow(clippy::too_many_lines, reason = "a table of test cases")]
fn methods([a, b, c, d, e]: [bool; 5], number: u64, arguments: &FieldTable) -> Vec<(AMQPClass, Method)> {
    let long = (number >> 16) as u32;
    let short = number as u16;
    let their = || arguments.clone();
    let our = || our_table(arguments);
    vec![
        (theirs!(Connection connection::StartOk { client_properties: their(), mechanism: "m", response: "r", locale: "l" }),
            ours!(Method::StartOk { client: our(), mechanism: "m", response: "r" })),
        (theirs!(Connection connection::TuneOk { channel_max: short, frame_max: long, heartbeat: !short }),
            ours!(Method::TuneOk { channel_max: short, frame_max: long, heartbeat_s: !short })),
        (theirs!(Connection connection::Open { virtual_host: "v" }), ours!(Method::OpenConnection { vhost: "v" })),
        (theirs!(Connection connection::Close { reply_code: short, reply_text: "t" }), ours!(Method::CloseConnection { code: short, text: "t" })),
        (theirs!(Connection connection::CloseOk {}), Method::CloseConnectionOk),
        (theirs!(Connection connection::UpdateSecret { new_secret: "s", reason: "r" }), ours!(Method::UpdateSecret { secret: "s" })),
        (theirs!(Channel channel::Open {}), Method::OpenChannel),
        (theirs!(Channel channel::Flow { active: a }), Method::Flow { active: a }),
        (theirs!(Channel channel::FlowOk { active: a }), Method::FlowOk),
        (theirs!(Channel channel::Close { reply_code: short, reply_text: "t" }), ours!(Method::CloseChannel { code: short, text: "t" })),
        (theirs!(Channel channel::CloseOk {}), Method::CloseChannelOk),
        (theirs!(Exchange exchange::Declare { exchange: "x", kind: "k", passive: a, durable: b, auto_delete: c, internal: d, nowait: e, arguments: their() }),
            ours!(Method::DeclareExchange { exchange: "x", kind: "k", passive: a, durable: b, auto_delete: c, internal: d, no_wait: e, arguments: our() })),
        (theirs!(Exchange exchange::Delete { exchange: "x", if_unused: a, nowait: b }), ours!(Method::DeleteExchange { exchange: "x", if_unused: a, no_wait: b })),
        (theirs!(Exchange exchange::Bind { destination: "d", source: "s", routing_key: "k", nowait: a, arguments: their() }),
            ours!(Method::BindExchange { destination: "d", source: "s", routing_key: "k", no_wait: a, arguments: our() })),
        (theirs!(Exchange exchange::Unbind { destination: "d", source: "s", routing_key: "k", nowait: a, arguments: their() }),
            ours!(Method::UnbindExchange { destination: "d", source: "s", routing_key: "k", no_wait: a, arguments: our() })),
        (theirs!(Queue queue::Declare { queue: "q", passive: a, durable: b, exclusive: c, auto_delete: d, nowait: e, arguments: their() }),
            ours!(Method::DeclareQueue { queue: "q", passive: a, durable: b, exclusive: c, auto_delete: d, no_wait: e, arguments: our() })),
        (theirs!(Queue queue::Bind { queue: "q", exchange: "x", routing_key: "k", nowait: a, arguments: their() }),
            ours!(Method::BindQueue { queue: "q", exchange: "x", routing_key: "k", no_wait: a, arguments: our() })),
        (theirs!(Queue queue::Unbind { queue: "q", exchange: "x", routing_key: "k", arguments: their() }),
            ours!(Method::UnbindQueue { queue: "q", exchange: "x", routing_key: "k", arguments: our() })),
        (theirs!(Queue queue::Purge { queue: "q", nowait: a }), ours!(Method::PurgeQueue { queue: "q", no_wait: a })),
        (theirs!(Queue queue::Delete { queue: "q", if_unused: a, if_empty: b, nowait: c }), ours!(Method::DeleteQueue { queue: "q", if_unused: a, if_empty: b, no_wait: c })),
        (theirs!(Basic basic::Qos { prefetch_count: short, global: a }), Method::Qos { prefetch_bytes: 0, prefetch_count: short, global: a }),
        (theirs!(Basic basic::Consume { queue: "q", consumer_tag: "t", no_local: a, no_ack: b, exclusive: c, nowait: d, arguments: their() }),
            ours!(Method::Consume { queue: "q", tag: "t", no_ack: b, exclusive: c, no_wait: d, arguments: our() })),
        (theirs!(Basic basic::Cancel { consumer_tag: "t", nowait: a }), ours!(Method::Cancel { tag: "t", no_wait: a })),
        (theirs!(Basic basic::CancelOk { consumer_tag: "t" }), Method::CancelOk),
        (theirs!(Basic basic::Publish { exchange: "x", routing_key: "k", mandatory: a, immediate: b }),
            ours!(Method::Publish { exchange: "x", routing_key: "k", mandatory: a, immediate: b })),
        (theirs!(Basic basic::Get { queue: "q", no_ack: a }), ours!(Method::Get { queue: "q", no_ack: a })),
        (theirs!(Basic basic::Ack { delivery_tag: number, multiple: a }), Method::Ack { tag: number, multiple: a }),
        (theirs!(Basic basic::Reject { delivery_tag: number, requeue: a }), Method::Reject { tag: number, requeue: a }),
        (theirs!(Basic basic::Nack { delivery_tag: number, multiple: a, requeue: b }), Method::Nack { tag: number, multiple: a, requeue: b }),
        (theirs!(Basic basic::Recover { requeue: a }), Method::Recover { requeue: a, answered: true }),
        (theirs!(Basic basic::RecoverAsync { requeue: a }), Method::Recover { requeue: a, answered: false }),
        (theirs!(Confirm confirm::Select { nowait: a }), Method::SelectConfirms { no_wait: a }),
        (theirs!(Tx tx::Select {}), Method::SelectTransactions),
        (theirs!(Tx tx::Commit {}), Method::Commit),
        (theirs!(Tx tx::Rollback {}), Method::RollBack),
    ]
}

#[rustfmt::skip]
fn replies(bit: bool, number: u64) -> Vec<(Reply, AMQPClass)> {
    let long = (number >> 16) as u32;
    let short = number as u16;
    let closed = || Closed { code: short, text: "t".into(), cause: MethodId { class: 60, method: 40 } };
    let delivered = || Delivered { tag: number, redelivered: bit, exchange: "x".into(), routing_key: "k".into() };
    vec![
        (Reply::Tune { channel_max: short, frame_max: long, heartbeat_s: !short }, theirs!(Connection connection::Tune { channel_max: short, frame_max: long, heartbeat: !short })),
        (Reply::ConnectionOpened, theirs!(Connection connection::OpenOk {})),
        (Reply::CloseConnection(closed()), theirs!(Connection connection::Close { reply_code: short, reply_text: "t", class_id: 60_u16, method_id: 40_u16 })),
        (Reply::ConnectionClosed, theirs!(Connection connection::CloseOk {})),
        (ours!(Reply::Blocked { reason: "r" }), theirs!(Connection connection::Blocked { reason: "r" })),
        (Reply::Unblocked, theirs!(Connection connection::Unblocked {})),
        (Reply::SecretUpdated, theirs!(Connection connection::UpdateSecretOk {})),
        (Reply::ChannelOpened, theirs!(Channel channel::OpenOk {})),
        (Reply::FlowSet { active: bit }, theirs!(Channel channel::FlowOk { active: bit })),
        (Reply::CloseChannel(closed()), theirs!(Channel channel::Close { reply_code: short, reply_text: "t", class_id: 60_u16, method_id: 40_u16 })),
        (Reply::ChannelClosed, theirs!(Channel channel::CloseOk {})),
        (Reply::ExchangeDeclared, theirs!(Exchange exchange::DeclareOk {})),
        (Reply::ExchangeDeleted, theirs!(Exchange exchange::DeleteOk {})),
        (Reply::ExchangeBound, theirs!(Exchange exchange::BindOk {})),
        (Reply::ExchangeUnbound, theirs!(Exchange exchange::UnbindOk {})),
        (ours!(Reply::QueueDeclared { queue: "q", messages: long, consumers: !long }), theirs!(Queue queue::DeclareOk { queue: "q", message_count: long, consumer_count: !long })),
        (Reply::QueueBound, theirs!(Queue queue::BindOk {})),
        (Reply::QueueUnbound, theirs!(Queue queue::UnbindOk {})),
        (Reply::QueuePurged { messages: long }, theirs!(Queue queue::PurgeOk { message_count: long })),
        (Reply::QueueDeleted { messages: long }, theirs!(Queue queue::DeleteOk { message_count: long })),
        (Reply::QosSet, theirs!(Basic basic::QosOk {})),
        (ours!(Reply::Consuming { tag: "t" }), theirs!(Basic basic::ConsumeOk { consumer_tag: "t" })),
        (ours!(Reply::Cancelled { tag: "t" }), theirs!(Basic basic::CancelOk { consumer_tag: "t" })),
        (ours!(Reply::Cancel { tag: "t" }), theirs!(Basic basic::Cancel { consumer_tag: "t", nowait: true })),
        (ours!(Reply::Returned { code: short, text: "t", exchange: "x", routing_key: "k" }),
            theirs!(Basic basic::Return { reply_code: short, reply_text: "t", exchange: "x", routing_key: "k" })),
        (ours!(Reply::Deliver { consumer: "t", delivered: delivered() }),
            theirs!(Basic basic::Deliver { consumer_tag: "t", delivery_tag: number, redelivered: bit, exchange: "x", routing_key: "k" })),
        (Reply::Got { delivered: delivered(), messages: long },
            theirs!(Basic basic::GetOk { delivery_tag: number, redelivered: bit, exchange: "x", routing_key: "k", message_count: long })),
        (Reply::GotNothing, theirs!(Basic basic::GetEmpty {})),
        (Reply::Recovered, theirs!(Basic basic::RecoverOk {})),
        (Reply::Ack { tag: number, multiple: bit }, theirs!(Basic basic::Ack { delivery_tag: number, multiple: bit })),
        (Reply::Nack { tag: number, multiple: bit }, theirs!(Basic basic::Nack { delivery_tag: number, multiple: bit })),
        (Reply::ConfirmsSelected, theirs!(Confirm confirm::SelectOk {})),
        (Reply::TransactionsSelected, theirs!(Tx tx::SelectOk {})),
        (Reply::Committed, theirs!(Tx tx::CommitOk {})),
        (Reply::RolledBack, theirs!(Tx tx::RollbackOk {})),
    ]
}
