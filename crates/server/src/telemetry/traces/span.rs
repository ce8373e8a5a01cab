//! Spans that follow the OpenTelemetry semantic conventions for messaging:
//! <https://opentelemetry.io/docs/specs/semconv/messaging/messaging-spans/>.

use std::collections::BTreeMap;
use std::time::{Duration, SystemTime, UNIX_EPOCH};

use dwell_proto::trace_context::{TRACEPARENT, TRACESTATE, TraceParent};
use dwell_proto::v1;
use opentelemetry::trace::{Link, SpanContext, SpanId, SpanKind, Status, TraceFlags, TraceId};
use opentelemetry::{InstrumentationScope, KeyValue, Value};
use opentelemetry_sdk::trace::{SpanData, SpanEvents, SpanLinks};

/// The maximum length of a span attribute value, which matches the length limit for queue names. Longer values are
/// truncated, because they can come from requests that have not been validated.
const TEXT_CHARACTERS_MAX: usize = 255;
/// The maximum size of a `tracestate` header that is copied to spans. W3C Trace Context expects implementations to
/// propagate headers of up to this size.
const TRACESTATE_BYTES_MAX: usize = 512;

/// The message operation that a span describes.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum Operation {
    Publish,
    Delay,
    Deliver,
    Ack,
    Nack,
    Reject,
}

impl Operation {
    fn name(self) -> &'static str {
        match self {
            Operation::Publish => "publish",
            Operation::Delay => "delay",
            Operation::Deliver => "deliver",
            Operation::Ack => "ack",
            Operation::Nack => "nack",
            Operation::Reject => "reject",
        }
    }

    /// Returns the value of the `messaging.operation.type` attribute. OpenTelemetry defines no value for delay spans.
    fn kind(self) -> Option<&'static str> {
        match self {
            Operation::Publish => Some("send"),
            Operation::Delay => None,
            Operation::Deliver => Some("receive"),
            Operation::Ack | Operation::Nack | Operation::Reject => Some("settle"),
        }
    }

    fn span_kind(self) -> SpanKind {
        // All operations except a delay are initiated by a client.
        if self == Operation::Delay { SpanKind::Internal } else { SpanKind::Server }
    }
}

/// A finished span.
#[derive(Debug)]
pub(super) struct Span {
    /// The span in which the message was published.
    pub parent: SpanContext,
    pub operation: Operation,
    pub namespace: String,
    /// The name of the destination queue or exchange.
    pub destination: String,
    pub started: SystemTime,
    pub ended: SystemTime,
    pub attributes: Vec<KeyValue>,
    pub links: Vec<SpanContext>,
    /// The error type and description, if the operation failed.
    pub error: Option<(&'static str, String)>,
}

impl Span {
    /// Converts the span to the SDK's representation and assigns it a random span ID.
    pub fn into_data(self) -> SpanData {
        let Span { parent, operation, namespace, destination, started, ended, mut attributes, links, error } = self;
        let name = format!("{} {destination}", operation.name());
        attributes.push(KeyValue::new("messaging.system", "dwell"));
        attributes.push(KeyValue::new("messaging.operation.name", operation.name()));
        attributes.extend(operation.kind().map(|kind| KeyValue::new("messaging.operation.type", kind)));
        attributes.push(KeyValue::new("messaging.destination.name", destination));
        attributes.push(dwell_attribute("namespace", namespace));
        attributes.extend(error.iter().map(|(kind, _)| KeyValue::new("error.type", *kind)));
        let status = error.map_or(Status::Unset, |(_, description)| Status::error(description));
        let id = SpanId::from(rand::random_range(1..=u64::MAX));
        let state = parent.trace_state().clone();
        let mut span_links = SpanLinks::default();
        span_links.links = links.into_iter().map(Link::with_context).collect();
        SpanData {
            span_context: SpanContext::new(parent.trace_id(), id, TraceFlags::SAMPLED, false, state),
            parent_span_id: parent.span_id(),
            parent_span_is_remote: true,
            span_kind: operation.span_kind(),
            name: name.into(),
            start_time: started,
            end_time: ended.max(started),
            attributes,
            dropped_attributes_count: 0,
            events: SpanEvents::default(),
            links: span_links,
            status,
            instrumentation_scope: InstrumentationScope::builder("dwell-server")
                .with_version(env!("CARGO_PKG_VERSION"))
                .build(),
        }
    }
}

/// Extracts the trace context from a message's headers. Returns `None` if it is missing, malformed or not sampled.
pub(super) fn sampled(headers: &BTreeMap<String, String>) -> Option<SpanContext> {
    let parent = TraceParent::parse(headers.get(TRACEPARENT)?)?;
    if !parent.is_sampled() {
        return None;
    }
    let state = headers.get(TRACESTATE).filter(|state| state.len() <= TRACESTATE_BYTES_MAX);
    let state = state.and_then(|state| state.parse().ok()).unwrap_or_default();
    let trace_id = TraceId::from(parent.trace_id);
    let span_id = SpanId::from(parent.span_id);
    Some(SpanContext::new(trace_id, span_id, TraceFlags::SAMPLED, true, state))
}

/// Truncates `text` to the maximum length of a span attribute.
pub(super) fn truncate(text: &str) -> String {
    text.chars().take(TEXT_CHARACTERS_MAX).collect()
}

/// Creates a Dwell-specific span attribute.
pub(super) fn dwell_attribute(key: &'static str, value: impl Into<Value>) -> KeyValue {
    KeyValue::new(format!("messaging.dwell.{key}"), value)
}

/// Returns the span attribute for the message ID. Its value is the message handle, in the format that the CLI prints.
pub(super) fn message_id(handle: &v1::Handle) -> KeyValue {
    KeyValue::new("messaging.message.id", format!("{}/{}/{}", handle.namespace, handle.queue, handle.sequence))
}

/// Converts a number to an `i64` attribute value, saturating on overflow.
pub(super) fn integer(number: impl TryInto<i64>) -> i64 {
    number.try_into().unwrap_or(i64::MAX)
}

/// Converts an API timestamp in Unix milliseconds to a system time.
pub(super) fn time(ms: i64) -> SystemTime {
    UNIX_EPOCH + Duration::from_millis(u64::try_from(ms).unwrap_or(0))
}

/// Returns the error type and description for a failed request.
pub(super) fn refusal(status: &tonic::Status) -> (&'static str, String) {
    (code_name(status.code()), truncate(status.message()))
}

/// Returns the canonical name of a gRPC status code.
fn code_name(code: tonic::Code) -> &'static str {
    match code {
        tonic::Code::Ok => "OK",
        tonic::Code::Cancelled => "CANCELLED",
        tonic::Code::Unknown => "UNKNOWN",
        tonic::Code::InvalidArgument => "INVALID_ARGUMENT",
        tonic::Code::DeadlineExceeded => "DEADLINE_EXCEEDED",
        tonic::Code::NotFound => "NOT_FOUND",
        tonic::Code::AlreadyExists => "ALREADY_EXISTS",
        tonic::Code::PermissionDenied => "PERMISSION_DENIED",
        tonic::Code::ResourceExhausted => "RESOURCE_EXHAUSTED",
        tonic::Code::FailedPrecondition => "FAILED_PRECONDITION",
        tonic::Code::Aborted => "ABORTED",
        tonic::Code::OutOfRange => "OUT_OF_RANGE",
        tonic::Code::Unimplemented => "UNIMPLEMENTED",
        tonic::Code::Internal => "INTERNAL",
        tonic::Code::Unavailable => "UNAVAILABLE",
        tonic::Code::DataLoss => "DATA_LOSS",
        tonic::Code::Unauthenticated => "UNAUTHENTICATED",
    }
}

/// Returns the error type and description for a request that was interrupted before its outcome was known.
pub(super) fn outcome_unknown() -> (&'static str, String) {
    ("unknown", "the call ended before its outcome was known".to_owned())
}
