//! Fuzzes the frames and the messages of AMQP 1.0. A message that is accepted must be accepted again when its consumer
//! republishes it, unless what the delivery adds exceeds a limit.

use bytes::{Bytes, BytesMut};
use dwell_amqp1::codec::descriptor::{
    AMQP_VALUE, APPLICATION_PROPERTIES, ATTACH, BEGIN, CLOSE, DETACH, DISPOSITION, FLOW, HEADER, MESSAGE_ANNOTATIONS,
    MODIFIED, OPEN, PROPERTIES, SASL_INIT, SOURCE, TARGET, TRANSFER,
};
use dwell_amqp1::codec::encoder::Encoder;
use dwell_amqp1::codec::frame::{FRAME_BYTES_MAX, FrameKind, SASL_HEADER, read_frame, write_frame};
use dwell_amqp1::codec::performative::Performative;
use dwell_amqp1::message::round_trip;

use crate::target::Target;

fn message() -> BytesMut {
    let mut message = BytesMut::new();
    let mut sections = Encoder::new(&mut message);
    sections.descriptor(HEADER).list(|fields| _ = fields.boolean(true).ubyte(4).uint(60_000));
    sections.descriptor(MESSAGE_ANNOTATIONS).map(|map| _ = map.symbol("x-cc").strings(&["a", "b"]));
    sections.descriptor(PROPERTIES).list(|fields| _ = fields.ulong(7).null().string("/queues/q"));
    sections.descriptor(APPLICATION_PROPERTIES).map(|map| _ = map.string("x-delay").long(1));
    sections.descriptor(AMQP_VALUE).string("body");
    message
}

/// Returns what a client sends to log in.
pub fn login() -> Bytes {
    let mut login = BytesMut::from(&SASL_HEADER[..]);
    let fields = |fields: &mut Encoder<'_>| _ = fields.symbol("PLAIN").binary(b"\0a\0b");
    write_frame(&mut login, (FrameKind::Sasl, 0), SASL_INIT, fields, &[]);
    login.freeze()
}

/// Returns the frames of a client that creates a temporary queue, and sends and receives a message.
pub fn frames() -> Bytes {
    let mut frames = BytesMut::new();
    let mut write = |descriptor, fields: &dyn Fn(&mut Encoder<'_>), payload: &[u8]| {
        write_frame(&mut frames, (FrameKind::Amqp, 0), descriptor, fields, payload);
    };
    let dynamic = |fields: &mut Encoder<'_>| _ = fields.null().null().null().null().boolean(true);
    let attach = |fields: &mut Encoder<'_>, handle, is_receiver| {
        fields.string("link").uint(handle).boolean(is_receiver).null().null();
        fields.descriptor(SOURCE).list(dynamic).descriptor(TARGET).list(dynamic);
    };

    write(OPEN, &|fields| _ = fields.string("fuzz").string("vhost:/").uint(512), &[]);
    write(BEGIN, &|fields| _ = fields.null().uint(0).uint(9).uint(9), &[]);
    write(ATTACH, &|fields| attach(fields, 0, false), &[]);
    write(ATTACH, &|fields| attach(fields, 1, true), &[]);
    write(FLOW, &|fields| [0, 9, 0, 9, 1, 0, 5].into_iter().for_each(|number| _ = fields.uint(number)), &[]);
    write(TRANSFER, &|fields| _ = fields.uint(0).uint(0).binary(b"").uint(0), &message());
    write(DISPOSITION, &|it| _ = it.boolean(true).uint(0).null().boolean(true).descriptor(MODIFIED).list(|_| {}), &[]);
    write(DETACH, &|fields| _ = fields.uint(1).boolean(true), &[]);
    write(CLOSE, &|_| {}, &[]);
    frames.freeze()
}

pub fn target() -> Target {
    Target { samples: vec![frames(), message().freeze()], protobuf_offset: None, read }
}

fn read(input: &[u8]) {
    convert(input);

    let mut buffer = BytesMut::from(input);
    while let Ok(Some(frame)) = read_frame(&mut buffer, FrameKind::Amqp, FRAME_BYTES_MAX) {
        if let Ok(Performative::Transfer(transfer)) = Performative::read(&frame.body) {
            convert(transfer.payload);
        }
    }
}

fn convert(message: &[u8]) {
    if let Some(delivered) = round_trip(&Bytes::copy_from_slice(message)) {
        assert!(round_trip(&delivered).is_some() || message.len() > FRAME_BYTES_MAX / 2);
    }
}
