//! Invalid publish requests, sent as unary calls and on a stream.

use dwell_proto::v1::publish_stream_response::Outcome;
use dwell_proto::v1::timing::Visible;
use dwell_proto::v1::{
    Message, ProducerSequence, PublishMessage, PublishRequest, PublishStreamRequest, QueueSettings, Timing,
};
use dwell_test_support::environment::now_ms;
use dwell_test_support::raw::{RawClient, message};
use tonic::Code;

use super::checks::{Checks, wrong_names};
use super::queue_names::{UNKNOWN, UNTOUCHED};

const MIB: usize = 1024 * 1024;
const TEN_YEARS_MS: i64 = 10 * 365 * 24 * 60 * 60 * 1000;
const HOUR_MS: i64 = 60 * 60 * 1000;

/// An invalid request, with a description and the expected error.
struct InvalidRequest {
    what: String,
    request: PublishRequest,
    code: Code,
    names: &'static str,
}

pub async fn check(checks: &mut Checks, client: &mut RawClient) {
    let mut wrong: Vec<InvalidRequest> = Vec::new();
    wrong.extend(wrong_batches());
    wrong.extend(wrong_messages());
    wrong.extend(wrong_times());
    wrong.extend(wrong_producers());
    for wrong in &wrong {
        let result = client.messages.publish(wrong.request.clone()).await;
        checks.refused(&format!("publish, {}", wrong.what), result, wrong.code, wrong.names);
    }
    over_the_stream(checks, client, &wrong).await;
    too_large(checks, client).await;
    sequences(checks, client).await;
}

fn one(message: PublishMessage) -> PublishRequest {
    PublishRequest { messages: vec![message], ..Default::default() }
}

fn invalid(what: impl Into<String>, request: PublishRequest, names: &'static str) -> InvalidRequest {
    InvalidRequest { what: what.into(), request, code: Code::InvalidArgument, names }
}

fn good() -> PublishMessage {
    message(UNTOUCHED, "x", None)
}

fn wrong_batches() -> Vec<InvalidRequest> {
    let mut wrong: Vec<InvalidRequest> = wrong_names()
        .into_iter()
        .map(|(what, queue)| (what, PublishMessage { routing_key: queue, ..good() }))
        .map(|(what, message)| invalid(format!("queue name: {what}"), one(message), "routing_key"))
        .collect();
    wrong.push(invalid("no messages", PublishRequest::default(), "messages"));
    wrong.push(invalid(
        "1001 messages",
        PublishRequest { messages: vec![good(); 1001], ..Default::default() },
        "messages",
    ));
    let unknown = |messages| PublishRequest { messages, ..Default::default() };
    let not_found =
        |what: &str, request| InvalidRequest { what: what.into(), request, code: Code::NotFound, names: UNKNOWN };
    wrong.push(not_found("unknown queue", unknown(vec![message(UNKNOWN, "x", None)])));
    wrong.push(not_found("one unknown queue of two", unknown(vec![good(), message(UNKNOWN, "x", None)])));
    let one_bad = vec![good(), message(UNTOUCHED, "x", Some(-1)), good()];
    wrong.push(invalid("one invalid message of three", unknown(one_bad), "delay_ms"));
    wrong
}

fn wrong_messages() -> Vec<InvalidRequest> {
    let with = |message: Message| one(PublishMessage { message: Some(message), ..good() });
    let long = "x".repeat(256);
    let headers =
        |headers: Vec<(String, String)>| with(Message { headers: headers.into_iter().collect(), ..Default::default() });
    let many = (0..257).map(|number| (number.to_string(), String::new())).collect();
    vec![
        invalid("priority 256", with(Message { priority: 256, ..Default::default() }), "priority"),
        invalid("priority of 32 bits", with(Message { priority: u32::MAX, ..Default::default() }), "priority"),
        invalid(
            "long content type",
            with(Message { content_type: long.clone(), ..Default::default() }),
            "content_type",
        ),
        invalid(
            "long correlation ID",
            with(Message { correlation_id: long.clone(), ..Default::default() }),
            "correlation_id",
        ),
        invalid("long reply-to", with(Message { reply_to: long.clone(), ..Default::default() }), "reply_to"),
        invalid("long message ID", with(Message { message_id: long.clone(), ..Default::default() }), "message_id"),
        invalid("257 headers", headers(many), "headers"),
        invalid("empty header key", headers(vec![(String::new(), "x".to_owned())]), "headers"),
        invalid("long header key", headers(vec![(long, "x".to_owned())]), "headers"),
        invalid("65 KiB of headers", headers(vec![("k".to_owned(), "x".repeat(65 * 1024))]), "headers"),
    ]
}

fn wrong_times() -> Vec<InvalidRequest> {
    let now = i64::try_from(now_ms()).unwrap();
    let timed = |timing| one(PublishMessage { timing: Some(timing), ..good() });
    let mut wrong = Vec::new();
    for delay in [-1, -HOUR_MS, TEN_YEARS_MS + 1, i64::MIN, i64::MAX] {
        let timing = Timing { visible: Some(Visible::DelayMs(delay)), ..Default::default() };
        wrong.push(invalid(format!("delay of {delay} ms"), timed(timing), "delay_ms"));
    }
    // Passing seconds instead of milliseconds is a common mistake.
    let far = [now / 1000, 1, now - TEN_YEARS_MS - HOUR_MS, now + TEN_YEARS_MS + HOUR_MS, -1, i64::MIN, i64::MAX];
    for at in far {
        let timing = Timing { visible: Some(Visible::DueAtMs(at)), ..Default::default() };
        wrong.push(invalid(format!("due at {at}"), timed(timing), "due_at_ms"));
        let timing = Timing { expires_at_ms: Some(at), ..Default::default() };
        wrong.push(invalid(format!("expires at {at}"), timed(timing), "expires_at_ms"));
    }
    for ttl in [0, -1, TEN_YEARS_MS + 1, i64::MIN, i64::MAX] {
        let timing = Timing { ttl_ms: Some(ttl), ..Default::default() };
        wrong.push(invalid(format!("time to live of {ttl} ms"), timed(timing), "ttl_ms"));
    }
    wrong
}

fn wrong_producers() -> Vec<InvalidRequest> {
    let by = |producer_id: &str, sequence| PublishRequest {
        producer: Some(ProducerSequence { producer_id: producer_id.to_owned(), sequence, ..Default::default() }),
        ..one(good())
    };
    vec![
        invalid("empty producer ID", by("", 1), "producer_id"),
        invalid("producer ID of 300 characters", by(&"p".repeat(300), 1), "producer_id"),
        invalid("sequence 0", by("p", 0), "sequence"),
        InvalidRequest {
            what: "a gap before the first sequence".to_owned(),
            request: by("gap", 5),
            code: Code::FailedPrecondition,
            names: "gap",
        },
    ]
}

/// Checks that a stream rejects each invalid request in order, stays open, and then confirms a valid request.
async fn over_the_stream(checks: &mut Checks, client: &mut RawClient, wrong: &[InvalidRequest]) {
    client.declare("streamed", QueueSettings::default()).await.unwrap();
    let mut requests: Vec<PublishRequest> = wrong.iter().map(|wrong| wrong.request.clone()).collect();
    requests.push(one(message("streamed", "good", None)));
    let numbered = (0..).zip(requests).map(|(request_id, publish)| PublishStreamRequest {
        request_id,
        publish: Some(publish),
        follows_refusal: false,
    });
    let numbered: Vec<_> = numbered.collect();
    let mut confirms = client.messages.publish_stream(tokio_stream::iter(numbered)).await.unwrap().into_inner();
    for (request_id, wrong) in (0..).zip(wrong) {
        let what = format!("publish stream, {}", wrong.what);
        let confirm = confirms.message().await.unwrap().expect("every request should get a response");
        checks.equal(&what, confirm.request_id, request_id);
        let failure = match confirm.outcome {
            Some(Outcome::Refused(failure)) => Some(failure),
            _ => None,
        };
        checks.refused_within(&what, failure, wrong.code, wrong.names);
    }
    let last = confirms.message().await.unwrap().expect("the stream should stay open");
    checks.equal("a valid request after the invalid ones", matches!(last.outcome, Some(Outcome::Confirmed(_))), true);
}

/// Checks the size limits for message bodies and requests. The server may reject an oversized request before reading
/// all of it.
async fn too_large(checks: &mut Checks, client: &mut RawClient) {
    let body = |bytes: usize| message(UNTOUCHED, vec![0; bytes], None);
    let result = client.publish(vec![body(16 * MIB + 1)]).await;
    checks.refused("publish, body of 16 MiB + 1 byte", result, Code::InvalidArgument, "body");
    let result = client.publish(vec![body(12 * MIB), body(12 * MIB), body(12 * MIB)]).await;
    checks.refused("publish, request of 36 MiB", result, Code::OutOfRange, "");
    client.declare("large", QueueSettings::default()).await.unwrap();
    let largest = client.publish(vec![message("large", vec![0; 16 * MIB], None)]).await;
    checks.equal("publish, body of 16 MiB", largest.map(|results| results.len()).ok(), Some(1));
}

async fn sequences(checks: &mut Checks, client: &mut RawClient) {
    let queue = "sequenced";
    client.declare(queue, QueueSettings::default()).await.unwrap();
    let producer_id = format!("producer of {}", checks.target);
    let numbered = |sequence| PublishRequest {
        messages: vec![message(queue, "x", None)],
        producer: Some(ProducerSequence { producer_id: producer_id.clone(), sequence, ..Default::default() }),
    };
    let mut last = Vec::new();
    for sequence in 1..=300 {
        last = client.messages.publish(numbered(sequence)).await.unwrap().into_inner().results;
    }
    let before = client.counts(queue).await.unwrap();
    let again = client.messages.publish(numbered(300)).await.unwrap().into_inner().results;
    checks.equal("a repeated sequence is a duplicate", (last[0].duplicate, again[0].duplicate), (false, true));
    checks.equal("a duplicate returns the original handle", again[0].handle.clone(), last[0].handle.clone());
    let result = client.messages.publish(numbered(302)).await;
    checks.refused("publish, a gap in the sequence", result, Code::FailedPrecondition, &producer_id);
    let result = client.messages.publish(numbered(1)).await;
    checks.refused("publish, a sequence too old to retry", result, Code::FailedPrecondition, &producer_id);
    checks.equal("duplicate and rejected requests store nothing", client.counts(queue).await.unwrap(), before);
}
