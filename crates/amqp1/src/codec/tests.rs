//! Tests of the wire format.

use bytes::BytesMut;
use proptest::prelude::*;

use super::descriptor::{FLOW, HEADER, UNKNOWN};
use super::encoder::Encoder;
use super::frame::{EMPTY_FRAME, FrameKind, read_frame, write_frame};
use super::performative::Performative;
use super::value::{Decoded, Value};

fn read(mut encoded: &[u8]) -> Decoded<Value<'_>> {
    let value = Value::read(&mut encoded);
    assert!(value.is_err() || encoded.is_empty(), "{encoded:?} is left");
    value
}

fn items(encoded: &[u8]) -> Decoded<Vec<Value<'_>>> {
    let (Value::List(items) | Value::Map(items) | Value::Array(items)) = read(encoded)? else { panic!("{encoded:?}") };
    items.values().collect()
}

#[test]
fn every_width_of_a_number_is_read() {
    for (encoded, expected) in [
        (&[0x43][..], Value::Unsigned(0)),
        (&[0x50, 0xff], Value::Unsigned(255)),
        (&[0x60, 0x01, 0x00], Value::Unsigned(256)),
        (&[0x80, 0xff, 0xff, 0xff, 0xff, 0xff, 0xff, 0xff, 0xff], Value::Unsigned(u64::MAX)),
        (&[0x55, 0xff], Value::Long(-1)),
        (&[0x61, 0x80, 0x00], Value::Int(-32768)),
        (&[0x71, 0x7f, 0xff, 0xff, 0xff], Value::Int(i32::MAX)),
        (&[0x72, 0x3f, 0xc0, 0x00, 0x00], Value::Float(1.5)),
        (&[0x83, 0, 0, 0x01, 0x31, 0x67, 0xad, 0xb8, 0xa1], Value::Timestamp(1_311_704_463_521)),
        (&[0x56, 0x01], Value::Bool(true)),
    ] {
        assert_eq!(read(encoded), Ok(expected));
    }
}

#[test]
fn a_descriptor_is_a_code_or_a_symbol() {
    for (encoded, expected) in [
        (&b"\x00\x53\x70\x45"[..], HEADER),
        (b"\x00\xa3\x10amqp:header:list\x45", HEADER),
        (b"\x00\xa3\x03own\x00\x53\x01\x45", UNKNOWN),
    ] {
        assert!(matches!(read(encoded), Ok(Value::Described(it)) if it.descriptor == expected), "{encoded:?}");
    }
}

#[test]
fn the_items_of_an_array_share_a_constructor() {
    assert_eq!(items(b"\xe0\x06\x02\xa3\x01a\x01b"), Ok(vec![Value::Symbol("a"), Value::Symbol("b")]));

    let mut encoded = BytesMut::new();
    Encoder::new(&mut encoded).maps(&[7, 300], |map, number| _ = map.symbol("count").uint(*number));
    let counts: Vec<_> = items(&encoded).unwrap().into_iter().map(|map| map.map().unwrap().get("count")).collect();
    assert_eq!(counts, [Ok(Value::Unsigned(7)), Ok(Value::Unsigned(300))]);
}

#[test]
fn a_count_or_size_that_the_input_cannot_hold_is_an_error() {
    for encoded in [&b"\xc0\x02\x09\x40"[..], b"\xc0\x09\x01\x40", b"\xc1\x02\x01\x40", b"\xe0\x02\x09\x40"] {
        assert!(items(encoded).is_err(), "{encoded:?}");
    }
}

#[test]
fn a_frame_is_refused_by_its_header_and_returned_once_complete() {
    let mut whole = BytesMut::from(EMPTY_FRAME);
    write_frame(&mut whole, (FrameKind::Amqp, 7), FLOW, |fields| _ = fields.null().uint(300), &[]);

    let mut buffer = BytesMut::from(&whole[..whole.len() - 1]);
    assert!(read_frame(&mut buffer, FrameKind::Amqp, 512).unwrap().unwrap().body.is_empty());
    assert!(read_frame(&mut buffer.clone(), FrameKind::Amqp, 16).is_err());
    assert!(read_frame(&mut buffer.clone(), FrameKind::Sasl, 512).is_err());
    assert!(read_frame(&mut buffer, FrameKind::Amqp, 512).unwrap().is_none());

    buffer.extend_from_slice(&whole[whole.len() - 1..]);
    let frame = read_frame(&mut buffer, FrameKind::Amqp, 512).unwrap().unwrap();
    assert_eq!(frame.channel, 7);
    assert!(matches!(Performative::read(&frame.body), Ok(Performative::Flow(flow)) if flow.incoming_window == 300));
}

proptest! {
    #[test]
    fn what_is_encoded_is_decoded(number: i64, count: u32, text in ".{0,300}", bytes: Vec<u8>) {
        let mut encoded = BytesMut::new();
        Encoder::new(&mut encoded).list(|list| _ = list.long(number).uint(count).string(&text).binary(&bytes).null());

        let expected =
            [Value::Long(number), Value::Unsigned(count.into()), Value::String(&text), Value::Binary(&bytes), Value::Null];
        prop_assert_eq!(items(&encoded), Ok(expected.to_vec()));
    }
}
