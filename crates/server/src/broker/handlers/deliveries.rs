//! Loads stored messages and builds the API representations of messages and deliveries.

use std::sync::Arc;

use dwell_consensus::group::Group;
use dwell_machine::{Death, Delivery, MessageRecord, MessageState, MessageView, read_delivered};
use dwell_pools::{DeliveryMemory, Flow};
use dwell_proto::v1;

use crate::admission::principal::Principal;
use crate::broker::convert::{MachineEnum as _, signed};
use crate::broker::error::RequestError;
use crate::broker::output::MessageLimit;
use crate::broker::resources::Resources;
use crate::namespaces::namespace::Namespace;
use crate::telemetry::traces::Traces;

/// A loader that reads messages from the state store and reserves memory for delivering them.
#[derive(Clone)]
pub struct DeliveryLoader {
    delivery_memory: DeliveryMemory,
    namespace: Namespace,
    traces: Traces,
    group: Group,
}

impl DeliveryLoader {
    pub fn new(resources: &Resources) -> Self {
        Self {
            delivery_memory: resources.delivery_memory.clone(),
            namespace: resources.namespace.clone(),
            traces: resources.traces.clone(),
            group: resources.group.clone(),
        }
    }

    /// Creates a handle for reserving delivery memory. Reservations are charged to `principal` within this namespace.
    pub fn flow(&self, principal: &Principal) -> Flow {
        self.delivery_memory.flow((self.namespace.name(), principal))
    }

    /// Reads the messages that the deliveries do not carry yet in one batch, which is faster than letting
    /// [`Self::delivery`] read each one. The caller must have reserved memory for them.
    pub(super) fn prefetch<'a>(
        &self,
        deliveries: impl IntoIterator<Item = &'a mut Delivery>,
        limit: MessageLimit,
    ) -> Result<(), RequestError> {
        let unread: Vec<_> = deliveries.into_iter().filter(|it| it.message.is_none() && !limit.omits(it)).collect();
        if unread.is_empty() {
            return Ok(());
        }
        let messages = read_delivered(&self.group.reader, unread.iter().map(|it| &**it))?;
        unread.into_iter().zip(messages).for_each(|(delivery, message)| delivery.message = message);
        Ok(())
    }

    /// Converts a delivery to its API representation and records the delivery in the message's trace.
    ///
    /// Returns `None` if the message no longer exists. In that case, the lease has timed out or was revoked, so the
    /// consumer does not need the delivery.
    pub(super) fn delivery(
        &self,
        queue: &str,
        delivery: Delivery,
        limit: MessageLimit,
    ) -> Result<Option<v1::Delivery>, RequestError> {
        if !limit.omits(&delivery) {
            return self.load_delivery(queue, delivery);
        }
        let lease = delivery_of(&self.namespace, queue, &delivery, MessageRecord::default());
        let lease = v1::Delivery { message: None, routing_key: String::new(), omitted_bytes: delivery.bytes, ..lease };
        if self.traces.is_enabled() {
            // Tracing requires loading the message, because the trace context is in its headers.
            self.load_delivery(queue, delivery)?;
        }
        Ok(Some(lease))
    }

    fn load_delivery(&self, queue: &str, mut delivery: Delivery) -> Result<Option<v1::Delivery>, RequestError> {
        let record = match delivery.message.take() {
            Some(record) => record,
            None => match read_delivered(&self.group.reader, [&delivery])?.pop().flatten() {
                Some(record) => record,
                None => return Ok(None),
            },
        };
        // Cloning a shared record does not copy the body.
        let delivery = delivery_of(&self.namespace, queue, &delivery, Arc::unwrap_or_clone(record));
        self.traces.delivered(self.group.group_id, &delivery);
        Ok(Some(delivery))
    }
}

fn delivery_of(namespace: &Namespace, queue: &str, delivery: &Delivery, record: MessageRecord) -> v1::Delivery {
    let parts = Parts::new(queue, record);
    v1::Delivery {
        handle: Some(handle_of(namespace, queue, delivery.sequence)),
        token: delivery.token,
        message: Some(parts.message),
        attempt: delivery.delivery_count.saturating_add(1),
        requeued_count: delivery.requeued,
        published_at_ms: parts.published_at_ms,
        due_at_ms: signed(delivery.due_at_ms),
        lease_deadline_ms: signed(delivery.deadline_ms),
        exchange: parts.exchange,
        routing_key: parts.routing_key,
        group: parts.group,
        deaths: parts.deaths,
        omitted_bytes: 0,
    }
}

/// Converts a stored message, including its current state, to its protobuf representation.
pub(super) fn stored_message_to_proto(namespace: &Namespace, queue: &str, view: MessageView) -> v1::StoredMessage {
    let parts = Parts::new(queue, view.record);
    v1::StoredMessage {
        handle: Some(handle_of(namespace, queue, view.sequence)),
        state: view.state.to_api().into(),
        message: Some(parts.message),
        body_bytes: view.body_bytes,
        attempt: view.delivery_count.saturating_add((view.state == MessageState::Leased).into()),
        published_at_ms: parts.published_at_ms,
        due_at_ms: signed(view.due_at_ms),
        expires_at_ms: signed(view.expires_at_ms),
        lease_deadline_ms: signed(view.lease_deadline_ms),
        consumer_id: view.consumer_id,
        last_failure: view.last_failure.map(last_failure_to_proto),
        exchange: parts.exchange,
        routing_key: parts.routing_key,
        group: parts.group,
        deaths: parts.deaths,
    }
}

pub(super) fn last_failure_to_proto(failure: dwell_machine::LastFailure) -> v1::LastFailure {
    v1::LastFailure {
        queue: failure.queue,
        reason: failure.reason.map(|reason| reason.to_api()).unwrap_or_default().into(),
        error: failure.error,
        worker: failure.worker,
        at_ms: signed(failure.at_ms),
        attempts: failure.attempts,
        error_group: format!("{:016x}", failure.error_group),
    }
}

/// Builds the `Handle` that identifies a message by its namespace, queue and sequence number.
pub(super) fn handle_of(namespace: &Namespace, queue: &str, sequence: u64) -> v1::Handle {
    v1::Handle { namespace: namespace.name().to_owned(), queue: queue.to_owned(), sequence }
}

/// The fields that deliveries and stored messages have in common.
struct Parts {
    message: v1::Message,
    published_at_ms: i64,
    exchange: String,
    routing_key: String,
    group: String,
    deaths: Vec<v1::Death>,
}

impl Parts {
    fn new(queue: &str, record: MessageRecord) -> Parts {
        // For the default exchange, the routing key equals the queue name and is not stored.
        let routing_key = record.routing_key_in(queue).to_owned();
        let content = record.content;
        Parts {
            message: v1::Message {
                body: content.body,
                headers: content.headers,
                content_type: content.content_type,
                correlation_id: content.correlation_id,
                reply_to: content.reply_to,
                message_id: content.message_id,
                properties: content.properties.into(),
                header_types: content.header_types,
                priority: record.priority,
            },
            published_at_ms: signed(record.published_at_ms),
            exchange: record.exchange,
            routing_key,
            group: record.group,
            deaths: record.deaths.into_iter().map(death_to_proto).collect(),
        }
    }
}

fn death_to_proto(death: Death) -> v1::Death {
    v1::Death {
        reason: death.reason().to_api().into(),
        queue: death.queue,
        exchange: death.exchange,
        routing_key: death.routing_key,
        had_additional_keys: death.had_additional_keys,
        count: death.count,
        first_at_ms: signed(death.first_at_ms),
        last_at_ms: signed(death.last_at_ms),
        error: death.error,
        stack_trace: death.stack_trace,
        worker: death.worker,
        moved: death.moved,
    }
}

/// Converts a consumer's lost leases to the API type.
pub(super) fn leases_of(leases: Vec<dwell_machine::Lease>) -> Vec<v1::Lease> {
    leases.into_iter().map(|lease| v1::Lease { sequence: lease.sequence, token: lease.token }).collect()
}

#[cfg(test)]
mod tests {
    use super::*;

    fn delivered(record: MessageRecord) -> v1::Delivery {
        let delivery = Delivery {
            queue: 1,
            sequence: 7,
            token: 3,
            delivery_count: 2,
            requeued: 0,
            key_due_ms: 0,
            due_at_ms: 5,
            deadline_ms: 6,
            bytes: 0,
            message: None,
        };
        delivery_of(&Namespace::default(), "orders", &delivery, record)
    }

    #[test]
    fn the_default_exchange_uses_the_queue_name_as_routing_key() {
        let delivery = delivered(MessageRecord::default());
        assert_eq!((&*delivery.exchange, &*delivery.routing_key), ("", "orders"));
        let record = MessageRecord { exchange: "logs".into(), routing_key: "a.b".into(), ..Default::default() };
        let delivery = delivered(record);
        assert_eq!((&*delivery.exchange, &*delivery.routing_key), ("logs", "a.b"));
    }

    #[test]
    fn a_dead_letter_is_delivered_with_its_deaths_and_its_group() {
        let death = Death {
            queue: "orders".into(),
            reason: dwell_machine::DeathReason::Exhausted.into(),
            exchange: "e".into(),
            routing_key: "k".into(),
            count: 3,
            first_at_ms: 10,
            last_at_ms: 20,
            ..Default::default()
        };
        let delivery = delivered(MessageRecord { group: "g".into(), deaths: vec![death], ..Default::default() });
        assert_eq!(delivery.group, "g");
        let shown = &delivery.deaths[0];
        assert_eq!(shown.reason(), v1::DeathReason::Exhausted);
        assert_eq!((&*shown.queue, &*shown.exchange, &*shown.routing_key), ("orders", "e", "k"));
        assert_eq!((shown.count, shown.first_at_ms, shown.last_at_ms), (3, 10, 20));
    }
}
