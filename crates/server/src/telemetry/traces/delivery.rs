//! Creates the "delay" and "delivery" tracing spans when a sampled message is delivered.

use std::time::SystemTime;

use dwell_consensus::types::GroupId;
use dwell_proto::v1;
use opentelemetry::KeyValue;
use opentelemetry::trace::SpanContext;

use super::leases::Leased;
use super::span::{Operation, Span, dwell_attribute, integer, message_id, sampled, time};
use super::tracer::{Tracer, Traces};

impl Traces {
    /// Returns true if traces are exported.
    pub fn is_enabled(&self) -> bool {
        self.0.is_some()
    }

    /// Records tracing spans for a delivery, if the message is sampled. Applies to both streaming and polling
    /// consumers.
    pub fn delivered(&self, group: GroupId, delivery: &v1::Delivery) {
        let Some(tracer) = &self.0 else { return };
        if let Some(message) = &delivery.message
            && let Some(parent) = sampled(&message.headers)
        {
            tracer.delivered(group, parent, delivery);
        }
    }
}

impl Tracer {
    fn delivered(&self, group: GroupId, parent: SpanContext, delivery: &v1::Delivery) {
        let now = SystemTime::now();
        let handle = delivery.handle.clone().unwrap_or_default();
        let ready = time(delivery.due_at_ms);
        // The same delivery can be sent twice: when a consumer reconnects, the server resends any deliveries that the
        // consumer does not report having received.
        let is_repeated = self.leases.lock().get(group, delivery.token).is_some();
        let is_first = delivery.attempt == 1 && !is_repeated;
        let attempt = i64::from(delivery.attempt);
        // Do not record a delay span for a dead letter, because its age includes the time that it spent in its original
        // queue.
        let was_delayed = delivery.due_at_ms > delivery.published_at_ms && delivery.deaths.is_empty();
        if is_first && was_delayed {
            self.exporter.export(Span {
                parent: parent.clone(),
                operation: Operation::Delay,
                namespace: handle.namespace.clone(),
                destination: handle.queue.clone(),
                started: time(delivery.published_at_ms),
                ended: ready,
                attributes: vec![message_id(&handle)],
                links: Vec::new(),
                error: None,
            });
        }
        let mut attributes = vec![message_id(&handle), dwell_attribute("attempt", attempt)];
        if let Some(message) = &delivery.message {
            attributes.push(KeyValue::new("messaging.message.body.size", integer(message.body.len())));
        }
        if is_first {
            let late = now.duration_since(ready).unwrap_or_default();
            attributes.push(dwell_attribute("lateness_ms", integer(late.as_millis())));
        }
        if !delivery.deaths.is_empty() {
            attributes.push(dwell_attribute("deaths", integer(delivery.deaths.len())));
        }
        let span = self.exporter.export(Span {
            parent: parent.clone(),
            operation: Operation::Deliver,
            namespace: handle.namespace.clone(),
            destination: handle.queue.clone(),
            // For a redelivery, the wait time is unknown, so the span has zero duration.
            started: if is_first { ready.min(now) } else { now },
            ended: now,
            attributes,
            links: vec![parent.clone()],
            error: None,
        });
        if let Some(span) = span {
            let leased = Leased { message: parent, delivery: span, handle, attempt };
            self.leases.lock().insert(group, delivery.token, leased);
        }
    }
}
