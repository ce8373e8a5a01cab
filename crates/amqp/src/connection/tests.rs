//! Tests of the connection state machine.

use proptest::prelude::*;

use super::*;
use crate::codec::TableWriter;

const BODY_BYTES_MAX: u64 = 100;

/// A simulated client that feeds frames to a connection.
struct Client(Connection);

/// Builds a method frame from its IDs and encoded fields.
fn method(channel: u16, class: u16, method: u16, fields: &[u8]) -> Frame {
    let payload = [&class.to_be_bytes()[..], &method.to_be_bytes(), fields].concat();
    Frame { kind: FrameKind::Method, channel, payload: payload.into() }
}

fn header(channel: u16, body_bytes: u64) -> Frame {
    let payload = [&[0, 60, 0, 0][..], &body_bytes.to_be_bytes(), &[0, 0]].concat();
    Frame { kind: FrameKind::Header, channel, payload: payload.into() }
}

fn body(channel: u16, part: &'static [u8]) -> Frame {
    Frame { kind: FrameKind::Body, channel, payload: Bytes::from_static(part) }
}

fn short(text: &str) -> Vec<u8> {
    [&[text.len() as u8], text.as_bytes()].concat()
}

fn long(bytes: &[u8]) -> Vec<u8> {
    [&(bytes.len() as u32).to_be_bytes(), bytes].concat()
}

/// Builds a `basic.publish` frame for exchange `x` with routing key `k`.
fn publish(channel: u16) -> Frame {
    method(channel, 60, 40, &[&[0, 0][..], &short("x"), &short("k"), &[0]].concat())
}

fn start_ok(mechanism: &str, response: &[u8]) -> Frame {
    let fields = [long(b""), short(mechanism), long(response), short("en_US")].concat();
    method(0, 10, 11, &fields)
}

fn open_connection(vhost: &str) -> Frame {
    method(0, 10, 40, &[short(vhost), short(""), vec![0]].concat())
}

fn open(channel: u16) -> Frame {
    method(channel, 20, 10, &short(""))
}

const NO_TERMS: [u8; 8] = [0; 8];

impl Client {
    fn greeted() -> Client {
        Client(Connection::new(Table::default(), "PLAIN", BODY_BYTES_MAX).0)
    }

    /// Returns a client that has completed the handshake and opened `channels`.
    fn with(channels: &[u16]) -> Client {
        let mut client = Client::greeted();
        client.send([start_ok("PLAIN", b"\0ada\0secret")]);
        let mut events = Vec::new();
        client.0.logged_in(Ok(()), &mut events);
        client.send([method(0, 10, 31, &NO_TERMS), open_connection("/")]);
        client.send(channels.iter().copied().map(open));
        client
    }

    fn send(&mut self, frames: impl IntoIterator<Item = Frame>) -> Vec<Event> {
        let mut events = Vec::new();
        frames.into_iter().for_each(|frame| self.0.take(frame, &mut events));
        events
    }

    /// Sends `frame` and returns the reply code if the server closes the connection.
    fn is_closed_for(&mut self, frame: Frame) -> Option<u16> {
        match &self.send([frame])[..] {
            [Event::Send(0, Reply::CloseConnection(closed))] => Some(closed.code),
            _ => None,
        }
    }
}

#[test]
fn a_client_is_named_after_its_connection_or_else_its_product() {
    let property = |name: &str, value: &str| [short(name), b"S".to_vec(), long(value.as_bytes())].concat();
    for (properties, expected) in [
        (Vec::new(), ""),
        (property("product", "Pika"), "Pika"),
        ([property("product", "Pika"), property("connection_name", "mailer")].concat(), "mailer"),
    ] {
        let fields = [long(&properties), short("PLAIN"), long(b"\0ada\0secret"), short("en_US")].concat();
        let mut client = Client::greeted();
        client.send([method(0, 10, 11, &fields)]);
        assert_eq!(client.0.client_name(), expected);
    }
}

#[test]
fn client_logs_in_negotiates_limits_and_opens_a_channel() {
    let mut client = Client::greeted();
    let credentials = Credentials::Password { user: "ada".into(), password: "secret".into() };
    assert_eq!(client.send([start_ok("PLAIN", b"\0ada\0secret")]), [Event::LogIn(credentials)]);
    let mut events = Vec::new();
    client.0.logged_in(Ok(()), &mut events);
    assert!(matches!(events[..], [Event::Send(0, Reply::Tune { channel_max: 2047, frame_max: 131_072, .. })]));
    let terms = [&100_u16.to_be_bytes()[..], &8192_u32.to_be_bytes(), &30_u16.to_be_bytes()].concat();
    assert_eq!(client.send([method(0, 10, 31, &terms)]), []);
    let Negotiated { channels_max, frame_bytes_max, heartbeat_s, .. } = *client.0.terms();
    assert_eq!((channels_max, frame_bytes_max, heartbeat_s), (100, 8192, 30));
    assert_eq!(client.send([open_connection("/")]), [Event::Send(0, Reply::ConnectionOpened)]);
    assert_eq!(client.send([open(7)]), [Event::OpenChannel(7)]);
}

#[test]
fn a_vhost_opens_after_authorization() {
    let opening = |vhost| {
        let mut client = Client::greeted();
        client.send([start_ok("PLAIN", b"\0ada\0secret")]);
        client.0.logged_in(Ok(()), &mut Vec::new());
        let events = client.send([method(0, 10, 31, &NO_TERMS), open_connection(vhost)]);
        (client, events)
    };
    let (mut client, mut events) = opening("/shop");
    assert!(!client.0.is_open());
    client.0.entered(Ok(()), &mut events);
    let enter = Event::OpenVhost { vhost: "/shop".into(), namespace: "shop".into() };
    assert_eq!(events, [enter, Event::Send(0, Reply::ConnectionOpened)]);

    let (mut hasty, _) = opening("shop");
    assert_eq!(hasty.is_closed_for(open(1)), Some(504));
    hasty.0.entered(Ok(()), &mut events);
    assert!(!hasty.0.is_open());

    let (_, events) = opening("a/b");
    let [Event::Send(0, Reply::CloseConnection(closed))] = &events[..] else { panic!("{events:?}") };
    assert_eq!((closed.code, &*closed.text), (530, "NOT_ALLOWED - vhost a/b not found"));
}

#[test]
fn amqplain_credentials_are_parsed() {
    let mut table = TableWriter::default();
    table.text("LOGIN", "ada");
    table.text("PASSWORD", "secret");
    let mut bytes = BytesMut::new();
    Properties { headers: Some(table.finish()), ..Properties::default() }.write(&mut bytes);
    // Skip the 6 bytes of property flags and table length that precede the entries.
    let expected = Credentials::Password { user: "ada".into(), password: "secret".into() };
    assert_eq!(sasl::parse("AMQPLAIN", bytes.freeze().slice(6..)), Ok(expected));
    assert!(sasl::parse("PLAIN", "secret".into()).is_err());
    assert_eq!(sasl::parse("GSSAPI", "".into()).unwrap_err().code, Code::CommandInvalid);
}

#[test]
fn login_failure_is_reported_if_the_client_supports_it() {
    let refused = || Err(Failure::access_refused("Login was refused"));
    let mut client = Client::greeted();
    client.send([start_ok("PLAIN", b"\0ada\0wrong")]);
    let mut events = Vec::new();
    client.0.logged_in(refused(), &mut events);
    assert_eq!(events, [Event::Closed]);

    let mut capabilities = TableWriter::default();
    capabilities.flag("authentication_failure_close", true);
    let mut properties = TableWriter::default();
    properties.table("capabilities", capabilities);
    let mut client = Client::greeted();
    client.0.read_capabilities(&properties.finish());
    let mut events = Vec::new();
    client.0.logged_in(refused(), &mut events);
    assert!(matches!(&events[..], [Event::Send(0, Reply::CloseConnection(closed))] if closed.code == 403));
}

#[test]
fn message_is_reassembled_from_its_frames() {
    let mut client = Client::with(&[1]);
    assert_eq!(client.send([publish(1), header(1, 5), body(1, b"he")]), []);
    let [Event::Execute(1, command)] = &client.send([body(1, b"llo")])[..] else {
        panic!("expected a complete message")
    };
    assert_eq!(command.content.as_ref().unwrap().body, "hello");
    assert!(
        matches!(&client.send([publish(1), header(1, 0)])[..], [Event::Execute(1, _)]),
        "an empty body has no frame"
    );
}

#[test]
fn an_oversized_body_closes_only_its_channel() {
    let mut client = Client::with(&[1, 2]);
    const PART: &[u8] = &[0; 60];
    let events = client.send([publish(1), header(1, 120), body(1, PART), body(1, PART)]);
    let [Event::Stop(1, failure)] = &events[..] else { panic!("{events:?}") };
    assert_eq!(failure.reason, "message size 120 is larger than configured max size 100");
    assert_eq!(client.0.partial_bytes, 0);
}

#[test]
fn frames_on_a_closing_channel_are_dropped() {
    let mut client = Client::with(&[1]);
    let mut events = Vec::new();
    client.0.fail(1, &Failure::new(Code::NotFound, "no exchange"), &mut events);
    assert!(matches!(&events[..], [Event::Send(1, Reply::CloseChannel(closed))] if closed.code == 404));
    assert_eq!(client.send([publish(1), header(1, 5), body(1, b"hello")]), []);
    assert_eq!(client.send([method(1, 20, 41, &[]), open(1)]), [Event::OpenChannel(1)], "the channel should reopen");
}

#[test]
fn simultaneous_channel_close_is_handled() {
    let close = |channel| method(channel, 20, 40, &[&[0, 200][..], &short("bye"), &[0; 4]].concat());
    let mut client = Client::with(&[1]);
    let mut events = Vec::new();
    client.0.fail(1, &Failure::new(Code::NotFound, "no exchange"), &mut events);
    assert_eq!(client.send([close(1)]), [Event::Send(1, Reply::ChannelClosed)]);
    assert_eq!(client.send([method(1, 20, 41, &[])]), [], "a late close-ok should be ignored");
    assert_eq!(client.send([open(1), close(1)]), [Event::OpenChannel(1), Event::CloseChannel(1)]);
}

#[test]
fn frames_after_a_channel_close_are_dropped_until_the_channel_stops() {
    let mut client = Client::with(&[1]);
    let close = method(1, 20, 40, &[0, 200, 0, 0, 0, 0, 0]);
    assert_eq!(client.send([close, publish(1), header(1, 5), body(1, b"hello")]), [Event::CloseChannel(1)]);
    client.0.channel_stopped(1);
    assert_eq!(client.is_closed_for(publish(1)), Some(504));
}

#[test]
fn only_credentials_may_exceed_the_minimum_frame_size_during_the_handshake() {
    let properties = [short("name"), vec![b'S'], long(&[b'x'; 4096])].concat();
    let fields = [long(&properties), short("PLAIN"), long(b"\0ada\0secret"), short("en_US")].concat();
    assert_eq!(Client::greeted().is_closed_for(method(0, 10, 11, &fields)), Some(501));

    let mut client = Client::greeted();
    let login = start_ok("PLAIN", &[&b"\0ada\0"[..], &[b'x'; 8192]].concat());
    assert!(login.payload.len() <= client.0.incoming_frame_bytes_max());
    assert!(matches!(client.send([login])[..], [Event::LogIn(_)]));
    assert_eq!(client.0.incoming_frame_bytes_max(), 4096);
}

#[test]
fn each_protocol_violation_has_its_reply_code() {
    let of = |channels: &[u16], frames: Vec<Frame>, last: Frame| {
        let mut client = Client::with(channels);
        client.send(frames);
        client.is_closed_for(last)
    };
    assert_eq!(of(&[], vec![], publish(1)), Some(504), "on a channel that is not open");
    assert_eq!(of(&[1], vec![], open(1)), Some(504), "opened twice");
    assert_eq!(of(&[1], vec![], header(1, 5)), Some(505), "content without a method");
    assert_eq!(of(&[1], vec![publish(1)], publish(1)), Some(505), "a method without its content");
    assert_eq!(of(&[1], vec![publish(1), header(1, 2)], body(1, b"hello")), Some(501), "body longer than announced");
    assert_eq!(of(&[1], vec![], method(1, 60, 99, &[])), Some(503), "no such method");
    assert_eq!(of(&[1], vec![], method(1, 60, 80, &[0])), Some(501), "truncated method");
    assert_eq!(Client::greeted().is_closed_for(open(1)), Some(504), "channel opened before login");
}

#[test]
fn a_closing_connection_accepts_only_close_methods() {
    let mut client = Client::with(&[1]);
    assert_eq!(client.is_closed_for(open(1)), Some(504));
    assert_eq!(client.send([publish(1), header(1, 0), open(2)]), []);
    assert_eq!(client.send([method(0, 10, 51, &[])]), [Event::Closed]);
}

#[test]
fn negotiated_channel_limit_is_enforced() {
    let mut client = Client::with(&(1..=CHANNELS_MAX).collect::<Vec<_>>());
    assert_eq!(client.is_closed_for(open(60_000)), Some(530));
}

fn frames() -> impl Strategy<Value = Vec<(u8, u16, Vec<u8>)>> {
    let methods =
        prop::sample::select(vec![(10, 11), (10, 31), (10, 40), (20, 10), (20, 40), (50, 10), (60, 40), (60, 80)]);
    let method =
        (methods, prop::collection::vec(any::<u8>(), 0..30)).prop_map(|((class, method), fields): ((u16, u16), _)| {
            [&class.to_be_bytes()[..], &method.to_be_bytes(), &fields].concat()
        });
    let payload = prop_oneof![3 => method, 1 => prop::collection::vec(any::<u8>(), 0..40)];
    prop::collection::vec((0_u8..4, 0_u16..3, payload), 0..40)
}

proptest! {
    #[test]
    fn arbitrary_frames_never_work_without_a_login_or_close_silently(frames in frames(), is_open in any::<bool>()) {
        let mut client = if is_open { Client::with(&[1]) } else { Client::greeted() };
        let kinds = [FrameKind::Method, FrameKind::Header, FrameKind::Body, FrameKind::Heartbeat];
        for (kind, channel, payload) in frames {
            let before = client.0.stage;
            let events = client.send([Frame { kind: kinds[usize::from(kind)], channel, payload: payload.into() }]);

            let does_work = events.iter().any(|event| matches!(event, Event::OpenChannel(_) | Event::Execute(..)));
            prop_assert!(!does_work || (is_open && before == Stage::Open), "{:?} in {:?}", events, before);
            prop_assert!(before != Stage::Closed || events.is_empty(), "{:?} after the close", events);

            let after = client.0.stage;
            let has_ended = after != before && matches!(after, Stage::Closing | Stage::Closed);
            let reports_end = events.iter().any(|event| {
                matches!(event, Event::Send(0, Reply::CloseConnection(_)) | Event::CloseConnection | Event::Closed)
            });
            prop_assert_eq!(has_ended, reports_end, "{:?} from {:?} to {:?}", events, before, after);
        }
    }
}
