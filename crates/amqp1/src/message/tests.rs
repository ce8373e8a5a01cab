//! Tests of the conversion of messages.

use std::time::Duration;

use bytes::{Bytes, BytesMut};
use dwell_amqp::codec::Value as Field;
use dwell_amqp::common::{History, MATCH, MESSAGE_ID, now_ms, properties_with};
use dwell_client::{HeaderType, Message, PublishMessage};

use super::outbound::{self, Envelope};
use super::{Body, Sections, inbound, round_trip};
use crate::address::Address;
use crate::codec::descriptor::{
    AMQP_SEQUENCE, AMQP_VALUE, APPLICATION_PROPERTIES, DATA, FOOTER, HEADER, MESSAGE_ANNOTATIONS, PROPERTIES,
};
use crate::codec::encoder::Encoder;
use crate::codec::value::Value;
use crate::error::Error;

fn encode(write: impl FnOnce(&mut Encoder<'_>)) -> Bytes {
    let mut encoded = BytesMut::new();
    write(&mut Encoder::new(&mut encoded));
    encoded.freeze()
}

/// Encodes a message that has one entry in the map `section`.
fn with_entry(section: u64, name: &str, value: &[u8]) -> Bytes {
    encode(|it| _ = it.descriptor(section).map(|map| _ = map.symbol(name).encoded(1, value)))
}

fn publish(encoded: &Bytes) -> Result<PublishMessage, Error> {
    let address = Address::parse("orders")?;
    inbound::publication(encoded, &Sections::read(encoded)?, &address, "ada")
}

fn stored(encoded: &Bytes) -> Message {
    publish(encoded).unwrap().message().clone()
}

/// Returns whether the message has the timing that `set_timing` sets.
fn has_timing(encoded: &Bytes, set_timing: impl FnOnce(PublishMessage) -> PublishMessage) -> bool {
    let published = publish(encoded).unwrap();
    set_timing(published.clone()) == published
}

fn deliver(message: &Message) -> Bytes {
    let mut delivered = BytesMut::new();
    outbound::write(&mut delivered, message, &Envelope::default());
    delivered.freeze()
}

#[test]
fn the_bare_message_is_unchanged_and_its_body_is_stored_once() {
    let map = encode(|it| _ = it.descriptor(AMQP_VALUE).map(|map| _ = map.string("a").int(1)));
    let sequences = encode(|it| _ = it.descriptor(AMQP_SEQUENCE).list(|_| {}).descriptor(AMQP_SEQUENCE).list(|_| {}));
    for (body, expected) in [
        (Bytes::new(), &b""[..]),
        (encode(|it| _ = it.descriptor(AMQP_VALUE).null()), b""),
        (encode(|it| _ = it.descriptor(AMQP_VALUE).string("text")), b"text"),
        (
            encode(|it| {
                _ = it.descriptor(DATA).binary(b"a").descriptor(DATA).binary(b"").descriptor(DATA).binary(b"b")
            }),
            b"ab",
        ),
        // The long form of a short binary, with a symbolic descriptor.
        (Bytes::from_static(b"\x00\xa3\x10amqp:data:binary\xb0\x00\x00\x00\x01a"), b"a"),
        (map.clone(), &map),
        (sequences.clone(), &sequences),
    ] {
        let immutable = encode(|it| {
            it.descriptor(PROPERTIES).list(|fields| _ = fields.ulong(7).null().null().string("subject"));
            it.descriptor(APPLICATION_PROPERTIES).map(|map| _ = map.string("narrow").ushort(1));
            it.encoded(1, &body).descriptor(FOOTER).map(|map| _ = map.symbol("x-hash").binary(b"1"));
        });
        let header = encode(|it| _ = it.descriptor(HEADER).list(|fields| _ = fields.boolean(true)));
        let message: Bytes = [header, immutable.clone()].concat().into();

        assert_eq!(stored(&message).body, expected);
        assert_eq!(Sections::read(&round_trip(&message).unwrap()).unwrap().immutable, immutable);
    }
}

#[test]
fn narrow_compound_and_large_headers_cross_0_9_1_and_back() {
    let trace = "x".repeat(30_000);
    let message = stored(&encode(|it| {
        it.descriptor(MESSAGE_ANNOTATIONS).map(|map| _ = map.symbol("x-keys").strings(&["a"]));
        it.descriptor(APPLICATION_PROPERTIES).map(|map| {
            map.string("int").int(4).string("long").long(4).string("trace").string(&trace);
        });
        it.descriptor(AMQP_VALUE).map(|_| {});
    }));

    let properties = properties_with(&message, History { deaths: &[], delivery_count: None, delayed_ms: 0 });
    let headers = properties.headers.clone().unwrap();
    assert_eq!(headers.get("x-keys"), Some(Field::List(vec![Field::Text("a".into())])));
    assert_eq!(headers.get("trace"), Some(Field::Text(trace.into())));

    let mut republished = BytesMut::new();
    properties.write(&mut republished);
    let delivered = deliver(&Message { properties: republished.freeze(), ..Message::default() });
    let sections = Sections::read(&delivered).unwrap();
    assert_eq!(sections.application_properties.get("int"), Ok(Value::Int(4)));
    assert_eq!(sections.application_properties.get("long"), Ok(Value::Long(4)));
    assert_eq!(sections.message_annotations.get("x-basic-type"), Ok(Value::String("amqp-1.0")));
}

#[test]
fn other_protocols_receive_the_text_the_id_and_the_headers() {
    let message = stored(&encode(|it| {
        it.descriptor(MESSAGE_ANNOTATIONS).map(|map| _ = map.symbol("x-tenant").int(4).symbol("x-opt-jms-dest").int(0));
        it.descriptor(PROPERTIES).list(|fields| {
            fields.encoded(1, &[[0x98].as_slice(), &[0xab; 16]].concat()).null().null().null().string("/queues/a%20b");
        });
        it.descriptor(APPLICATION_PROPERTIES).map(|map| _ = map.string("paid").boolean(true));
        it.descriptor(AMQP_VALUE).string("grüße");
    }));
    assert_eq!(message.body, "grüße");
    assert_eq!(message.message_id, "abababab-abab-abab-abab-abababababab");
    assert_eq!((message.content_type.as_str(), message.reply_to.as_str()), ("text/plain; charset=utf-8", "a b"));
    assert_eq!(message.headers.keys().collect::<Vec<_>>(), ["paid", "x-tenant"]);

    let properties = properties_with(&message, History { deaths: &[], delivery_count: None, delayed_ms: 0 });
    assert_eq!(properties.message_id.unwrap(), message.message_id);
    assert_eq!(properties.headers.unwrap().get("x-tenant"), Some(Field::Integer(4)));
}

#[test]
fn a_message_from_another_protocol_has_its_headers_in_both_sections() {
    let message = PublishMessage::new("orders", "body").message_id("order-7").header("shop", "north");
    let delivered = deliver(message.typed_header("x-tenant", HeaderType::Integer, "4").message());

    let sections = Sections::read(&delivered).unwrap();
    assert!(matches!(&sections.body, Body::Data(parts) if parts == &[b"body"]));
    assert_eq!(sections.properties.message_id, Value::String("order-7"));
    assert_eq!(sections.application_properties.get("shop"), Ok(Value::String("north")));
    assert_eq!(sections.application_properties.get("x-tenant"), Ok(Value::Long(4)));
    assert_eq!(sections.message_annotations.get("x-tenant"), Ok(Value::Long(4)));
}

#[test]
fn stored_sections_that_do_not_fit_the_body_are_ignored() {
    let message = stored(&encode(|it| _ = it.descriptor(AMQP_VALUE).string("text")));
    let delivered = deliver(&Message { body: "replaced".into(), ..message });
    assert!(matches!(&Sections::read(&delivered).unwrap().body, Body::Data(parts) if parts == &[b"replaced"]));
}

#[test]
fn a_delay_of_any_type_applies_in_either_section() {
    let values = [
        encode(|it| _ = it.ushort(5000)),
        encode(|it| _ = it.ulong(5000)),
        encode(|it| _ = it.int(5000)),
        encode(|it| _ = it.double(4999.5)),
        encode(|it| _ = it.timestamp(5000)),
        encode(|it| _ = it.string("5000")),
        Bytes::from_static(&[0x74, 0x32, 0x80, 0x13, 0x88]),
    ];
    for section in [MESSAGE_ANNOTATIONS, APPLICATION_PROPERTIES] {
        for name in ["x-delay", "x-opt-delivery-delay", "x-dwell-delay", "x_dwell_delay", "x_delay"] {
            for value in &values {
                let message = with_entry(section, name, value);
                assert!(has_timing(&message, |it| it.delay(Duration::from_secs(5))), "{name}: {value:?}");
            }
        }

        let due_ms = now_ms() / 1000 * 1000 + 60_999;
        for name in ["x-opt-delivery-time", "x-opt-scheduled-enqueue-time", "x_dwell_due_at", "x_opt_delivery_time"] {
            for value in [encode(|it| _ = it.long(due_ms)), encode(|it| _ = it.timestamp(due_ms))] {
                assert!(has_timing(&with_entry(section, name, &value), |it| it.due_at_ms(due_ms)), "{name}");
            }
        }
    }
}

#[test]
fn the_latest_of_several_delays_applies_once() {
    let message = encode(|it| {
        it.descriptor(MESSAGE_ANNOTATIONS).map(|map| _ = map.symbol("x-delay").int(1000));
        it.descriptor(APPLICATION_PROPERTIES).map(|map| _ = map.string("x-delay").int(9000));
    });
    assert!(has_timing(&message, |it| it.delay(Duration::from_secs(9))));
    // A delayed exchange would apply a positive value again.
    assert!(stored(&message).headers["x-delay"].starts_with('-'));

    let delivered = round_trip(&message).unwrap();
    assert_eq!(Sections::read(&delivered).unwrap().message_annotations.get("x-delay"), Ok(Value::Null));
}

#[test]
fn a_condition_that_cannot_be_compared_exactly_is_refused() {
    let of = |name: &str, value: Bytes| {
        let request = with_entry(APPLICATION_PROPERTIES, name, &value);
        inbound::mutation_headers(&request, &Sections::read(&request).unwrap())
    };
    let long_name = "n".repeat(256);

    assert!(
        of(&format!("x-dwell-match-{}", &long_name[1..]), encode(|it| _ = it.int(1))).unwrap().get(MATCH).is_some()
    );
    assert!(of(&format!("x-dwell-match-{long_name}"), encode(|it| _ = it.int(1))).is_err());
    assert!(of("x-dwell-match-at", encode(|it| _ = it.timestamp(1001))).is_err());
    assert!(of(MATCH, encode(|it| _ = it.map(|map| _ = map.int(1).int(1)))).is_err());

    let large = |number| of("x-dwell-match-n", encode(|it| _ = it.ulong(number))).unwrap();
    assert_ne!(large(u64::MAX), large(u64::MAX - 1));

    for id in [encode(|it| _ = it.ulong(u64::MAX)), encode(|it| _ = it.binary(&[0xff, 1]))] {
        let message = stored(&encode(|it| _ = it.descriptor(PROPERTIES).list(|fields| _ = fields.encoded(1, &id))));
        assert_eq!(of(MESSAGE_ID, id).unwrap().get(MESSAGE_ID), Some(Field::Text(message.message_id.into())));
    }
}

#[test]
fn a_past_expiry_time_is_refused_unless_a_dead_letter_is_republished() {
    let expired = encode(|it| {
        it.descriptor(PROPERTIES).list(|fields| _ = fields.encoded(8, &[0x40; 8]).timestamp(now_ms() - 1000));
    });
    assert!(publish(&expired).unwrap_err().failure.reason.contains("absolute-expiry-time"));

    let deaths = with_entry(MESSAGE_ANNOTATIONS, "x-opt-deaths", &encode(|it| _ = it.list(|_| {})));
    let message = stored(&[deaths, expired].concat().into());
    assert_eq!(Sections::read(&deliver(&message)).unwrap().ttl_ms, None);
}

#[test]
fn a_delay_that_cannot_be_used_is_refused() {
    for (name, value) in [
        ("x-delay", encode(|it| _ = it.string("soon"))),
        ("x-delay", encode(|it| _ = it.ulong(u64::MAX))),
        ("x-delay", encode(|it| _ = it.double(f64::NAN))),
        ("x-delay", encode(|it| _ = it.timestamp(now_ms()))),
        ("x-opt-delivery-time", encode(|it| _ = it.boolean(true))),
        ("x-opt-delivery-time", encode(|it| _ = it.long(5000))),
        ("x-opt-delivery-time", encode(|it| _ = it.descriptor(1).timestamp(now_ms()))),
        ("x-dwell-dealy", encode(|it| _ = it.long(5000))),
    ] {
        let error = publish(&with_entry(APPLICATION_PROPERTIES, name, &value)).unwrap_err();
        assert!(error.failure.reason.contains(name), "{error:?}");
    }
}

#[test]
fn the_ttl_is_that_of_the_header_or_else_the_time_until_the_expiry() {
    let ttl_of = |ttl_ms: Option<u32>, expires_at_ms: i64| {
        let message = encode(|it| {
            it.descriptor(HEADER).list(|fields| _ = fields.null().null().optional(ttl_ms, Encoder::uint));
            it.descriptor(PROPERTIES).list(|fields| _ = fields.encoded(8, &[0x40; 8]).timestamp(expires_at_ms));
        });
        let history = History { deaths: &[], delivery_count: None, delayed_ms: 0 };
        let expiration = properties_with(&stored(&message), history).expiration;
        expiration.map(|text| String::from_utf8_lossy(&text).parse::<i64>().unwrap())
    };

    const SIXTY_DAYS_MS: i64 = 60 * 86_400_000;
    assert_eq!(ttl_of(Some(2000), 1), Some(2000));
    assert_eq!(ttl_of(Some(u32::MAX), 0), None);
    assert!(ttl_of(None, now_ms() + SIXTY_DAYS_MS).is_some_and(|ms| ms > u32::MAX.into() && ms <= SIXTY_DAYS_MS));
}

#[test]
fn a_message_beyond_a_limit_or_with_another_user_is_refused() {
    let nested =
        (0..17).fold(encode(|it| _ = it.null()), |inner, _| encode(|it| _ = it.list(|it| _ = it.encoded(1, &inner))));
    let long_id = encode(|it| _ = it.descriptor(PROPERTIES).list(|fields| _ = fields.string(&"i".repeat(256))));
    for (message, problem) in [
        (with_entry(MESSAGE_ANNOTATIONS, "x-nested", &nested), "16 levels"),
        (with_entry(FOOTER, "x-large", &encode(|it| _ = it.binary(&vec![0; 120 * 1024]))), "114688 bytes"),
        (long_id, "255 bytes"),
        (encode(|it| _ = it.descriptor(PROPERTIES).list(|fields| _ = fields.null().binary(b"eve"))), "'eve'"),
        (encode(|it| _ = it.descriptor(DATA).binary(b"").descriptor(PROPERTIES).list(|_| {})), "out of order"),
    ] {
        let error = publish(&message).unwrap_err();
        assert!(error.failure.reason.contains(problem), "{error:?}");
    }
}

/// Version 1.0.1 of RabbitMQ's Python client sends its management requests like this.
#[test]
fn a_missing_body_may_come_first() {
    let message =
        encode(|it| _ = it.descriptor(AMQP_VALUE).null().descriptor(PROPERTIES).list(|fields| _ = fields.string("7")));
    assert_eq!(stored(&message).message_id, "7");
}

#[test]
fn the_conditions_of_a_recall_can_be_application_properties() {
    let request = encode(|it| {
        it.descriptor(MESSAGE_ANNOTATIONS).map(|map| _ = map.symbol(MATCH).map(|map| _ = map.string("a").int(1)));
        it.descriptor(APPLICATION_PROPERTIES).map(|map| {
            map.string("x-dwell-match-b").int(2).string("x_dwell_match_shop_id").int(3);
            map.string("x_dwell_message_id").string("7");
        });
    });
    let headers = inbound::mutation_headers(&request, &Sections::read(&request).unwrap()).unwrap();

    let Some(Field::Table(conditions)) = headers.get(MATCH) else { panic!("{headers:?}") };
    assert_eq!(conditions.entries().map(|entry| entry.name).collect::<Vec<_>>(), ["a", "b", "shop_id"]);
    assert!(headers.get(MESSAGE_ID).is_some());
}
