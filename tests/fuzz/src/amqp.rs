//! Fuzzes AMQP sessions: the server must respond or close the connection.

use bytes::{Bytes, BytesMut};
use dwell_amqp::codec::{Properties, Table, TableWriter, read_frame};
use dwell_amqp::connection::{Connection, Event};

use crate::target::Target;

const BODY_BYTES_MAX: u64 = 1000;

/// Encodes an AMQP frame.
fn frame(kind: u8, channel: u8, payload: &[u8]) -> Vec<u8> {
    let length = (payload.len() as u32).to_be_bytes();
    [&[kind, 0, channel], &length[..], payload, &[0xCE]].concat()
}

fn method(channel: u8, class: u8, method: u8, fields: &[&[u8]]) -> Vec<u8> {
    frame(1, channel, &[&[0, class, 0, method], &fields.concat()[..]].concat())
}

pub fn target() -> Target {
    let mut headers = TableWriter::default();
    headers.integer("x-delay", 500);
    headers.texts("list", ["a", "b"]);
    let properties = Properties { headers: Some(headers.finish()), priority: Some(1), ..Properties::default() };
    let mut written = BytesMut::new();
    properties.write(&mut written);
    let frames = [
        method(0, 10, 11, &[&[0; 4], b"\x05PLAIN", b"\0\0\0\x04\0a\0b", b"\x05en_US"]),
        method(0, 10, 31, &[&[0; 8]]),
        method(0, 10, 40, &[b"\x01/\0\0"]),
        method(1, 20, 10, &[b"\0"]),
        method(1, 50, 10, &[b"\0\0\x01q\x02\0\0\0\0"]),
        method(1, 60, 40, &[b"\0\0\0\x01q\0"]),
        frame(2, 1, &[&[0, 60, 0, 0, 0, 0, 0, 0, 0, 0, 0, 4], &written[..]].concat()),
        frame(3, 1, b"body"),
        method(1, 60, 80, &[&[0, 0, 0, 0, 0, 0, 0, 1, 1]]),
        method(1, 20, 40, &[&[0, 200, 0, 0, 0, 0, 0]]),
    ];
    Target { samples: vec![Bytes::from(frames.concat())], protobuf_offset: None, read }
}

fn read(input: &[u8]) {
    let (mut connection, _) = Connection::new(Table::default(), "PLAIN", BODY_BYTES_MAX);
    let mut buffer = BytesMut::from(input);
    let mut events = Vec::new();
    while let Ok(Some(frame)) = read_frame(&mut buffer, connection.terms().frame_bytes_max as usize) {
        connection.take(frame, &mut events);
        let is_known = events.iter().any(|event| matches!(event, Event::LogIn(_)));
        events.clear();
        if is_known {
            connection.logged_in(Ok(()), &mut events);
        }
    }
}
