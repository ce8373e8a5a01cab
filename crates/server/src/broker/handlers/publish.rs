//! Publishing and transactions.

mod stream;

use dwell_consensus::clock::ClusterClock;
use dwell_machine::{Command, ConflictResult, OriginalState, PublishMessage, PublishResult, Reply, RoutedCopy};
use dwell_proto::v1;
use tonic::Status;

use crate::admission::per_user_limits::PerUserLimits;
use crate::admission::watermarks::InFlight;
use crate::audit::CallAudit;
use crate::broker::context::{CallContext, scoped_to};
use crate::broker::convert::{MachineEnum as _, signed};
use crate::broker::error::RequestError;
use crate::broker::executor::{Executor, accepted};
use crate::broker::full_queue;
use crate::broker::handlers::deliveries::handle_of;
use crate::broker::quotas::WriteAdmission;
use crate::broker::resources::Resources;
use crate::broker::validate;
use crate::broker::validate::Limits;
use crate::lifecycle::shutdown::Shutdown;
use crate::namespaces::namespace::Namespace;
use crate::telemetry::metrics::PublishMetrics;
use crate::telemetry::traces::Traces;

/// The approximate memory overhead of an uncommitted message, excluding its body and headers. This can be far more than
/// the message's encoded size, which may be as small as ten bytes.
const MESSAGE_BYTES: usize = 512;

/// Handles publish and transaction requests.
#[derive(Clone)]
pub struct PublishHandler {
    executor: Executor,
    admission: WriteAdmission,
    namespace: Namespace,
    traces: Traces,
    published: PublishMetrics,
    limits: Limits,
    clock: ClusterClock,
    in_flight: PerUserLimits,
    stopping: Shutdown,
}

impl PublishHandler {
    pub fn new(resources: &Resources) -> Self {
        Self {
            executor: Executor::new(resources),
            admission: WriteAdmission::new(resources),
            namespace: resources.namespace.clone(),
            traces: resources.traces.clone(),
            published: resources.published.clone(),
            limits: resources.limits,
            clock: resources.clock.clone(),
            in_flight: resources.in_flight.clone(),
            stopping: resources.stopping.clone(),
        }
    }

    #[tracing::instrument(skip_all, fields(namespace = self.namespace.name(), messages = request.messages.len()))]
    pub async fn publish(
        &self,
        call: &CallContext,
        request: v1::PublishRequest,
    ) -> Result<v1::PublishResponse, RequestError> {
        let publishing = self.traces.start_publish(self.namespace.name(), &request.messages);
        let results = self.publish_messages(call, request).await.map_err(Status::from);
        if let Some(publishing) = publishing {
            publishing.answered(results.as_deref());
        }
        Ok(v1::PublishResponse { results: results? })
    }

    #[tracing::instrument(skip_all, fields(
        namespace = self.namespace.name(),
        queues = request.acks.len(),
        messages = request.messages.len(),
    ))]
    pub async fn transact(
        &self,
        call: &CallContext,
        request: v1::TransactRequest,
    ) -> Result<v1::TransactResponse, RequestError> {
        let publishing = self.traces.start_publish(self.namespace.name(), &request.messages);
        let results = self.transact_messages(call, request).await;
        if let Some(publishing) = publishing {
            publishing.answered(results.as_deref());
        }
        Ok(v1::TransactResponse { results: results? })
    }

    async fn publish_messages(
        &self,
        call: &CallContext,
        request: v1::PublishRequest,
    ) -> Result<Vec<v1::PublishResult>, RequestError> {
        let (command, routing_keys, in_flight) = self.publish_command(call, request, false).await?;
        self.throttle(in_flight.bytes).await;
        let reply = self.executor.commit(command).await?;
        let mut results = publish_results(&self.namespace, &routing_keys, reply, &self.published, call.caller.audit())?;
        if full_queue::any_rejected(&results) {
            // Box this rarely used future, so that it does not enlarge that of every publish.
            Box::pin(full_queue::explain_results(&self.executor, &call.caller, &mut results)).await;
        }
        Ok(results)
    }

    async fn transact_messages(
        &self,
        CallContext { caller, principal, .. }: &CallContext,
        request: v1::TransactRequest,
    ) -> Result<Vec<v1::PublishResult>, Status> {
        let now_ms = self.clock.now_ms();
        let mut command = validate::transact(request, &self.limits, now_ms).map_err(RequestError::from)?;
        command.publish.restrict_recall(|| caller.recall_pattern());
        self.admission.check_publish(principal, &command.acks, &command.publish, now_ms).await?;
        let admitted = self.admission.admit_transaction(size_of(&command.publish.messages));
        let in_flight = admitted.map_err(RequestError::from)?;
        let routing_keys = routing_keys(&command.publish.messages);
        let command = scoped_to(principal, Command::Transact(command).with_digest());
        let settling = self.traces.start_settlement(self.executor.group().group_id, &command);
        let reply = self.executor.commit(command).await;
        // Delay the response instead of the transaction, whose leases could expire in the meantime.
        self.throttle(in_flight.bytes).await;
        drop(in_flight);
        let results = reply
            .and_then(|reply| publish_results(&self.namespace, &routing_keys, reply, &self.published, caller.audit()));
        let results = full_queue::explained(&self.executor, caller, results).await.map_err(Status::from);
        if let Some(settling) = settling {
            // Report no lost leases. Transactions are atomic, so a lost lease would have failed the whole transaction.
            settling.answered(results.as_ref().map(|_| &[][..]));
        }
        results
    }

    /// Delays a unary call while compaction is behind. The caller must hold its [`InFlight`] reservation, which bounds
    /// the memory of waiting calls.
    async fn throttle(&self, bytes: usize) {
        if let Some(delay) = self.admission.throttle_delay(bytes) {
            tokio::time::sleep(delay).await;
        }
    }

    /// Validates a publish request and checks it against the resource limits. Returns the command, the routing keys
    /// needed to build the response, and a capacity reservation. Hold the reservation until the command is committed.
    async fn publish_command(
        &self,
        CallContext { caller, principal, .. }: &CallContext,
        request: v1::PublishRequest,
        is_pipelined: bool,
    ) -> Result<(Command, Vec<String>, InFlight), RequestError> {
        let now_ms = self.clock.now_ms();
        let mut command = validate::publish(request, &self.limits, now_ms)?;
        if let Some(producer) = &mut command.producer {
            producer.is_pipelined = is_pipelined;
        }
        command.restrict_recall(|| caller.recall_pattern());
        self.admission.check_publish(principal, &[], &command, now_ms).await?;
        let in_flight = self.admission.admit_bytes(size_of(&command.messages))?;
        let routing_keys = routing_keys(&command.messages);
        let command = scoped_to(principal, Command::Publish(command).with_digest());
        Ok((command, routing_keys, in_flight))
    }
}

fn size_of(messages: &[PublishMessage]) -> usize {
    let pattern_bytes = |message: &PublishMessage| message.recall_pattern.as_ref().map_or(0, String::len);
    let calendar_bytes = |message: &PublishMessage| message.calendar.as_ref().map_or(0, |timing| timing.texts_bytes());
    messages
        .iter()
        .map(|message| message.content.size() + pattern_bytes(message) + calendar_bytes(message) + MESSAGE_BYTES)
        .sum()
}

fn routing_keys(messages: &[PublishMessage]) -> Vec<String> {
    messages.iter().map(|message| message.routing_key.clone()).collect()
}

/// Converts the reply to a publish or transaction into per-message results, and counts and audits them.
fn publish_results(
    namespace: &Namespace,
    routing_keys: &[String],
    reply: Reply,
    metrics: &PublishMetrics,
    audit: &CallAudit,
) -> Result<Vec<v1::PublishResult>, RequestError> {
    let Reply::Published { results, due_times_ms, duplicate } = accepted(reply)? else {
        return Err(RequestError::UnexpectedReply);
    };
    let results = routing_keys.iter().zip(results).map(|(routing_key, result)| {
        let result = result_of(namespace, routing_key, result, duplicate);
        metrics.count(&result);
        result
    });
    let results = with_due_times(results.collect(), &due_times_ms);
    if !duplicate {
        audit.published(&results);
    }
    Ok(results)
}

/// Adds the due times that calendars have computed, if there are any.
pub(super) fn with_due_times(mut results: Vec<v1::PublishResult>, due_times_ms: &[u64]) -> Vec<v1::PublishResult> {
    for (result, due_ms) in results.iter_mut().zip(due_times_ms) {
        result.due_at_ms = signed(*due_ms);
    }
    results
}

/// Converts a publish result to its API form. If `repeated` is true, the command is a retry, and `result` comes from
/// the original attempt.
pub(super) fn result_of(
    namespace: &Namespace,
    routing_key: &str,
    result: PublishResult,
    repeated: bool,
) -> v1::PublishResult {
    match result {
        PublishResult::Stored { sequence } => v1::PublishResult {
            handle: Some(handle_of(namespace, routing_key, sequence)),
            duplicate: repeated,
            outcome: v1::PublishOutcome::Stored.into(),
            ..Default::default()
        },
        PublishResult::Routed(copies) => {
            let is_stored = copies.iter().any(|copy| copy.first.is_none());
            let outcome = if is_stored { v1::PublishOutcome::Stored } else { v1::PublishOutcome::Duplicate };
            let mut copies = copies.into_iter().map(|copy| copy_of(namespace, copy));
            let first = copies.next();
            v1::PublishResult {
                duplicate: repeated || first.as_ref().is_some_and(|first| first.duplicate),
                original_state: first.as_ref().map_or(0, |first| first.original_state),
                conflict: first.as_ref().and_then(|first| first.conflict),
                handle: first.and_then(|first| first.handle),
                outcome: outcome.into(),
                additional: copies.collect(),
                ..Default::default()
            }
        }
        PublishResult::Unroutable => {
            v1::PublishResult { outcome: v1::PublishOutcome::Unroutable.into(), ..Default::default() }
        }
        PublishResult::Rejected { queue } => {
            v1::PublishResult { outcome: v1::PublishOutcome::Rejected.into(), rejected_by: queue, ..Default::default() }
        }
    }
}

fn copy_of(namespace: &Namespace, copy: RoutedCopy) -> v1::PublishCopy {
    let original_state = copy.first.map(OriginalState::to_api).unwrap_or_default();
    v1::PublishCopy {
        handle: Some(handle_of(namespace, &copy.queue, copy.sequence)),
        duplicate: copy.first.is_some(),
        original_state: original_state.into(),
        conflict: copy.conflict.map(conflict_to_proto),
    }
}

fn conflict_to_proto(conflict: ConflictResult) -> v1::ConflictResult {
    let outcome = conflict.outcome().to_api();
    v1::ConflictResult { outcome: outcome.into(), due_at_ms: signed(conflict.due_at_ms), capped: conflict.capped }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn shop() -> Namespace {
        Namespace::new("shop", Default::default())
    }

    fn copy(queue: &str, sequence: u64, first: Option<OriginalState>) -> RoutedCopy {
        RoutedCopy { queue: queue.into(), sequence, first, conflict: None }
    }

    #[test]
    fn pending_messages_use_memory_even_without_a_body() {
        let mut message = PublishMessage::default();
        let empty = size_of(std::slice::from_ref(&message));
        assert!(empty >= size_of_val(&message));
        message.content.headers.insert("h".into(), "x".repeat(60_000));
        assert!(size_of(&[message]) > empty + 60_000);
    }

    #[test]
    fn a_stored_message_returns_its_handle() {
        let result = result_of(&shop(), "orders", PublishResult::Stored { sequence: 7 }, false);
        assert_eq!((result.outcome(), result.duplicate), (v1::PublishOutcome::Stored, false));
        assert_eq!(result.handle, Some(v1::Handle { namespace: "shop".into(), queue: "orders".into(), sequence: 7 }));
        assert!(result_of(&shop(), "orders", PublishResult::Stored { sequence: 7 }, true).duplicate);
    }

    #[test]
    fn a_routed_message_returns_its_first_and_additional_copies() {
        let copies = vec![copy("one", 7, None), copy("two", 3, Some(OriginalState::Leased))];
        let result = result_of(&shop(), "a.b", PublishResult::Routed(copies), false);
        assert_eq!((&result.handle, result.duplicate), (&Some(handle_of(&shop(), "one", 7)), false));
        let original_state = v1::OriginalState::Leased.into();
        assert_eq!(
            result.additional,
            [v1::PublishCopy {
                handle: Some(handle_of(&shop(), "two", 3)),
                duplicate: true,
                original_state,
                conflict: None
            }]
        );
        assert_eq!(
            (result.outcome(), result.original_state()),
            (v1::PublishOutcome::Stored, v1::OriginalState::Unspecified)
        );
    }

    #[test]
    fn a_duplicate_in_every_queue_reports_the_original_state() {
        let result =
            result_of(&shop(), "one", PublishResult::Routed(vec![copy("one", 3, Some(OriginalState::Gone))]), false);
        assert_eq!((&result.handle, result.duplicate), (&Some(handle_of(&shop(), "one", 3)), true));
        assert_eq!(
            (result.outcome(), result.original_state()),
            (v1::PublishOutcome::Duplicate, v1::OriginalState::Gone)
        );
        assert_eq!(result.additional, []);
        let copies = vec![copy("one", 3, Some(OriginalState::Ready)), copy("two", 4, Some(OriginalState::Scheduled))];
        assert_eq!(
            result_of(&shop(), "a", PublishResult::Routed(copies), true).outcome(),
            v1::PublishOutcome::Duplicate
        );
        let copies = vec![copy("one", 3, Some(OriginalState::Ready)), copy("two", 4, None)];
        let result = result_of(&shop(), "a", PublishResult::Routed(copies), false);
        assert_eq!((result.outcome(), result.duplicate), (v1::PublishOutcome::Stored, true));
    }

    #[test]
    fn an_unstored_message_has_a_reason_and_no_handle() {
        let result = result_of(&shop(), "a.b", PublishResult::Unroutable, true);
        assert_eq!((result.outcome(), result.handle), (v1::PublishOutcome::Unroutable, None));
        let result = result_of(&shop(), "a.b", PublishResult::Rejected { queue: "full".into() }, false);
        assert_eq!((result.outcome(), result.handle), (v1::PublishOutcome::Rejected, None));
        assert_eq!(result.rejected_by, "full");
    }
}
