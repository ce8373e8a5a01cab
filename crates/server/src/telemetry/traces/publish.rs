//! Publish spans: one for each sampled message, from the arrival of the request to its confirmation.

use std::sync::Arc;
use std::time::SystemTime;

use dwell_machine::limits::PUBLISH_MESSAGES_MAX;
use dwell_proto::v1;
use dwell_proto::v1::timing::Visible;
use opentelemetry::KeyValue;
use opentelemetry::trace::SpanContext;
use tonic::Status;

use super::span::{Operation, Span, dwell_attribute, integer, message_id, outcome_unknown, refusal, sampled, truncate};
use super::tracer::{Tracer, Traces};

/// The in-progress trace spans of a publish request. If this value is dropped before the request completes, the spans
/// record an unknown outcome.
pub struct PublishSpans {
    tracer: Arc<Tracer>,
    namespace: String,
    started: SystemTime,
    messages: Vec<Sampled>,
}

struct Sampled {
    /// The index of the message in the request.
    position: usize,
    parent: SpanContext,
    destination: String,
    attributes: Vec<KeyValue>,
}

/// The error type and description, if the publish failed.
type Problem = Option<(&'static str, String)>;

impl Traces {
    /// Starts spans for any messages in the request that are sampled for tracing.
    pub fn start_publish(&self, namespace: &str, messages: &[v1::PublishMessage]) -> Option<Box<PublishSpans>> {
        let tracer = self.0.as_ref()?;
        // The request has not been validated yet, so limit the number of messages examined. Validation later rejects
        // requests that exceed this limit.
        let messages = messages.iter().take(PUBLISH_MESSAGES_MAX).enumerate();
        let sampled = messages.filter_map(|(position, message)| Sampled::new(position, message));
        let messages: Vec<Sampled> = sampled.collect();
        if messages.is_empty() {
            return None;
        }
        Some(Box::new(PublishSpans {
            tracer: tracer.clone(),
            namespace: namespace.to_owned(),
            started: SystemTime::now(),
            messages,
        }))
    }
}

impl PublishSpans {
    /// Ends the spans with the per-message results, or with the error that failed the whole request.
    pub fn answered(mut self, answer: Result<&[v1::PublishResult], &Status>) {
        self.finish(|message| match answer {
            Ok(results) => results.get(message.position).map_or((Vec::new(), Some(outcome_unknown())), outcome),
            Err(status) => (Vec::new(), Some(refusal(status))),
        });
    }

    fn finish(&mut self, outcome: impl Fn(&Sampled) -> (Vec<KeyValue>, Problem)) {
        let ended = SystemTime::now();
        for message in std::mem::take(&mut self.messages) {
            let (more, error) = outcome(&message);
            let Sampled { parent, destination, mut attributes, .. } = message;
            attributes.extend(more);
            self.tracer.exporter.export(Span {
                parent,
                operation: Operation::Publish,
                namespace: self.namespace.clone(),
                destination,
                started: self.started,
                ended,
                attributes,
                links: Vec::new(),
                error,
            });
        }
    }
}

impl Drop for PublishSpans {
    fn drop(&mut self) {
        self.finish(|_| (Vec::new(), Some(outcome_unknown())));
    }
}

impl Sampled {
    fn new(position: usize, message: &v1::PublishMessage) -> Option<Sampled> {
        let content = message.message.as_ref()?;
        let parent = sampled(&content.headers)?;
        let mut attributes = vec![KeyValue::new("messaging.message.body.size", integer(content.body.len()))];
        if !content.correlation_id.is_empty() {
            attributes.push(KeyValue::new("messaging.message.conversation_id", truncate(&content.correlation_id)));
        }
        let destination = if message.exchange.is_empty() {
            truncate(&message.routing_key)
        } else {
            attributes.push(dwell_attribute("destination.routing_key", truncate(&message.routing_key)));
            truncate(&message.exchange)
        };
        match message.timing.as_ref().and_then(|timing| timing.visible) {
            Some(Visible::DelayMs(delay)) => attributes.push(dwell_attribute("delay_ms", delay)),
            Some(Visible::DueAtMs(at)) => attributes.push(dwell_attribute("due_at_ms", at)),
            None => {}
        }
        Some(Sampled { position, parent, destination, attributes })
    }
}

/// Returns the span attributes for a publish result, and an error if the message was unroutable or rejected.
fn outcome(result: &v1::PublishResult) -> (Vec<KeyValue>, Problem) {
    let (word, error) = match result.outcome() {
        v1::PublishOutcome::Unroutable => ("unroutable", Some("the message matched no queue".to_owned())),
        v1::PublishOutcome::Rejected => ("rejected", Some(format!("the queue `{}` is full", result.rejected_by))),
        v1::PublishOutcome::Duplicate => ("duplicate", None),
        v1::PublishOutcome::Stored | v1::PublishOutcome::Unspecified if result.duplicate => ("duplicate", None),
        v1::PublishOutcome::Stored | v1::PublishOutcome::Unspecified => ("stored", None),
    };
    let mut attributes = vec![dwell_attribute("outcome", word)];
    attributes.extend(result.handle.as_ref().map(message_id));
    if !result.additional.is_empty() {
        attributes.push(dwell_attribute("copies", integer(1 + result.additional.len())));
    }
    (attributes, error.map(|error| (word, error)))
}
