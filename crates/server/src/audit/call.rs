//! Collects the audit record of one call, and writes it when the call ends.

use std::collections::BTreeMap;
use std::net::SocketAddr;
use std::sync::Arc;

use dwell_proto::api::{MessageStream, Operation as _, Payload};
use dwell_proto::v1;
use futures::StreamExt as _;
use parking_lot::Mutex;
use prost::Name;
use serde_json::{Value, json};
use tonic::{Code, Status};

use super::class::Class;
use super::effect::{Effect, leases_of, replacements};
use super::fields;
use super::log::{AuditLog, Limit, Subject};

/// The number of queues that a record names. The counts of any others are added up under `…`.
const QUEUES_MAX: usize = 256;
/// The number of messages that the record of a publish names.
const SEQUENCES_MAX: usize = 100;

/// The user, address, namespace and method of a call.
#[derive(Clone)]
pub struct Origin {
    pub user: Arc<str>,
    /// The client's address, or empty if it is unknown.
    pub from: Arc<str>,
    /// Whether a person made the call in a console session.
    pub is_in_session: bool,
    pub namespace: Arc<str>,
    /// The operation's gRPC path.
    pub method: &'static str,
    pub class: Class,
}

/// The audit record of a call. Clones share it, and the default records nothing.
///
/// If the last clone is dropped before the call has an outcome, the call is recorded as cancelled.
#[derive(Clone, Default)]
pub struct CallAudit(Option<Arc<Call>>);

struct Call {
    log: Arc<AuditLog>,
    origin: Origin,
    pending: Mutex<Option<Record>>,
}

#[derive(Default)]
struct Record {
    arguments: Value,
    result: Value,
    effect: Effect,
    /// The number of leases that the request names.
    leases: usize,
    /// The number of messages that a bulk operation has changed in each queue.
    queues: BTreeMap<String, u64>,
    /// The sequence numbers that a bulk operation has selected by handle, by queue.
    handles: BTreeMap<String, Vec<u64>>,
}

impl CallAudit {
    pub fn new(log: Arc<AuditLog>, origin: Origin) -> CallAudit {
        CallAudit(Some(Arc::new(Call { log, origin, pending: Mutex::default() })))
    }

    /// Returns the record for one request on a stream, which a gateway may have sent for the clients at `addresses`.
    ///
    /// Anyone can claim to be a gateway, so the connection's address is kept. A node's own gateway has none.
    pub fn for_clients<'a>(&self, addresses: impl IntoIterator<Item = &'a str>) -> CallAudit {
        let mut addresses = addresses.into_iter();
        let Some(call) = &self.0 else { return self.clone() };
        let Some(first) = addresses.next().filter(|it| it.parse::<SocketAddr>().is_ok()) else { return self.clone() };
        let client = fields::text(if addresses.all(|it| it == first) { first } else { "several clients" });
        let from = if call.origin.from.is_empty() { client } else { format!("{client} via {}", call.origin.from) };
        CallAudit::new(call.log.clone(), Origin { from: from.into(), ..call.origin.clone() })
    }

    /// Notes the call's arguments, if it will have a record. Of a stream, only the first request is kept.
    pub fn begin<M: Name + 'static>(&self, request: &M, is_denied: bool) {
        if let Some(call) = self.0.as_ref().filter(|call| call.keeps_arguments(is_denied)) {
            call.pending.lock().get_or_insert_with(|| Record {
                arguments: fields::of(request),
                leases: leases_of(request),
                ..Record::default()
            });
        }
    }

    /// Records that the handler returned `response`. A bulk operation goes on, and must report its [`Self::progress`].
    /// So does a read that streams its results, which must be passed to [`Self::follow`].
    pub fn succeed<R: Payload>(&self, response: &R) {
        let Some(call) = self.0.as_ref().filter(|_| R::Message::NAME != v1::MutationProgress::NAME) else { return };
        if call.origin.class == Class::Content && response.as_message().is_none() {
            return;
        }
        let Some(mut record) = call.pending.lock().take() else { return };
        match call.origin.class {
            Class::Status => {}
            Class::Content | Class::Traffic => record.effect = Effect::of_messages(response, record.leases),
            Class::Targeted | Class::Change => {
                let reported = Effect::of_change(response, call.origin.method == v1::RecallRequest::PATH);
                record.effect = Effect { count: reported.count.or(record.effect.count), ..reported };
                record.result = response.as_message().map(fields::of).unwrap_or_default();
            }
        }
        call.write(&record, Some(Code::Ok), "");
    }

    /// Records that the call succeeded with the effect that was [counted](Self::counted).
    pub fn finish(&self) {
        let Some(call) = &self.0 else { return };
        let Some(record) = call.pending.lock().take() else { return };
        call.write(&record, Some(Code::Ok), "");
    }

    /// Notes that the call removed or returned `count` more messages, for a response that cannot tell.
    pub fn counted(&self, count: u64) {
        let Some(call) = &self.0 else { return };
        if let Some(Record { effect, .. }) = &mut *call.pending.lock() {
            *effect = Effect::counted(effect.count.unwrap_or(0) + count);
        }
    }

    /// Records a read when its stream ends or is dropped. `inspect` returns the number of results in a response, and
    /// whether it is the last one.
    pub fn follow<M: 'static>(
        &self,
        responses: MessageStream<M>,
        inspect: fn(&M) -> (usize, bool),
    ) -> MessageStream<M> {
        let audit = self.clone();
        MessageStream::new(responses.inspect(move |response| match response.as_ref().map(inspect) {
            Ok((count, is_last)) => {
                audit.counted(count as u64);
                if is_last {
                    audit.finish();
                }
            }
            Err(status) => audit.fail(status),
        }))
    }

    /// Notes the validated handles of a bulk operation, of which its arguments show only the first.
    pub fn selected(&self, handles: &BTreeMap<String, Vec<u64>>) {
        let Some(call) = &self.0 else { return };
        if let Some(record) = &mut *call.pending.lock() {
            record.handles.clone_from(handles);
        }
    }

    /// Notes that a batch of a bulk operation changed `count` messages in `queue`.
    pub fn changed(&self, queue: &str, count: u64) {
        let Some(call) = &self.0 else { return };
        if let Some(Record { queues, .. }) = &mut *call.pending.lock() {
            let name = if queues.len() < QUEUES_MAX || queues.contains_key(queue) { queue } else { "…" };
            *queues.entry(name.to_owned()).or_default() += count;
        }
    }

    /// Notes the totals of a bulk operation after a batch. The first batch that changes messages is recorded at once,
    /// so that a crash cannot hide the operation.
    pub fn progress(&self, progress: &v1::MutationProgress) {
        let Some(call) = &self.0 else { return };
        let Some(before) = call.pending.lock().take() else { return };
        let effect = Effect::counted(before.queues.values().sum());
        let record = Record { result: fields::of(progress), effect, ..before };
        if progress.done {
            return call.write(&record, Some(Code::Ok), "");
        }
        if record.effect.is_significant && !before.effect.is_significant {
            call.write(&record, None, "");
        }
        *call.pending.lock() = Some(record);
    }

    /// Records the messages that a publish replaced or rescheduled through `on_conflict`, in one record per queue.
    pub fn published(&self, results: &[v1::PublishResult]) {
        let Some(call) = &self.0 else { return };
        for (queue, sequences) in replacements(results) {
            let Origin { user, from, namespace, method, .. } = &call.origin;
            let subject = Subject {
                event: "replaced",
                user: user.to_string(),
                method: Some(*method),
                outcome: None,
                namespace: Some(namespace.to_string()),
                queue: Some(queue.to_owned()),
            };
            let first = &sequences[..sequences.len().min(SEQUENCES_MAX)];
            let details = json!({ "from": &**from, "count": sequences.len(), "sequences": first });
            call.log.record(Limit::Replacements, subject, details);
        }
    }

    /// Records a request to become the exclusive owner of `queue`, which is deleted when its owner leaves.
    pub fn own_queue(&self, queue: &str) {
        let Some(call) = &self.0 else { return };
        let arguments = json!({ "queue": queue, "exclusive_owner": true });
        call.write(&Record { arguments, ..Record::default() }, None, "");
    }

    /// Records that the call failed, or that one request on a publish or consume stream did.
    pub fn fail(&self, status: &Status) {
        let Some(call) = &self.0 else { return };
        let pending = call.pending.lock().take();
        if pending.is_some() || status.code() == Code::PermissionDenied {
            // A validation error can quote a value that is redacted in the arguments.
            let error = if status.code() == Code::InvalidArgument { "" } else { status.message() };
            call.write(&pending.unwrap_or_default(), Some(status.code()), error);
        }
    }
}

impl Call {
    fn keeps_arguments(&self, is_denied: bool) -> bool {
        match self.origin.class {
            Class::Traffic => self.origin.is_in_session,
            Class::Status => is_denied || tracing::enabled!(target: "dwell::audit", tracing::Level::DEBUG),
            Class::Content | Class::Targeted | Class::Change => true,
        }
    }

    /// Returns the rate limit for a record. The limits keep a user from quickly filling the disk with the log.
    fn limit(&self, effect: Effect, outcome: Option<Code>) -> Limit {
        use Code::{Cancelled, DeadlineExceeded, Internal, Unavailable, Unknown};
        let may_have_changed = effect.is_significant
            || matches!(outcome, Some(Cancelled | DeadlineExceeded | Internal | Unavailable | Unknown));
        match self.origin.class {
            _ if outcome.is_none() => Limit::Changes,
            Class::Change if may_have_changed => Limit::Changes,
            Class::Targeted if may_have_changed => Limit::Targeted,
            Class::Content | Class::Traffic if effect.is_significant => Limit::Reads,
            _ if outcome == Some(Code::PermissionDenied) => Limit::Denials,
            Class::Status => Limit::Reads,
            _ => Limit::NoEffect,
        }
    }

    /// Writes a record. A call that is still running has no `outcome`.
    fn write(&self, record: &Record, outcome: Option<Code>, error: &str) {
        let Record { arguments, result, effect, queues, handles, .. } = record;
        // Queues that are known to be unchanged are left out, so that invented names cannot inflate the log.
        let is_uncertain = outcome == Some(Code::Unavailable) || queues.len() > QUEUES_MAX;
        let handles: BTreeMap<_, _> =
            handles.iter().filter(|(queue, _)| is_uncertain || queues.contains_key(*queue)).collect();
        let Origin { user, from, is_in_session, namespace, method, .. } = &self.origin;
        // An operation on a namespace belongs to that namespace, whichever one the client has selected.
        let namespace = arguments["name"].as_str().filter(|_| method.ends_with("Namespace")).unwrap_or(namespace);
        let paths = ["/queue", "/target/queue", "/selection/queue", "/binding/queue"];
        let queue = paths.into_iter().find_map(|path| arguments.pointer(path)?.as_str());
        // Otherwise, a client could invent names to get a summary for each call.
        let names_exist = outcome == Some(Code::Ok);
        let subject = Subject {
            event: match outcome {
                None => "started",
                Some(Code::PermissionDenied) => "denied",
                Some(_) => "call",
            },
            user: user.to_string(),
            method: Some(*method),
            outcome: outcome.map(|code| format!("{code:?}")),
            namespace: names_exist.then(|| fields::text(namespace)),
            queue: queue.filter(|_| names_exist).map(str::to_owned),
        };
        let details = json!({
            "from": &**from, "namespace": fields::text(namespace), "queue": queue, "arguments": arguments,
            "count": effect.count, "queues": (!queues.is_empty()).then_some(queues), "result": result,
            "error": fields::text(error), "handles": (!handles.is_empty()).then_some(&handles),
            "session": is_in_session.then_some(true),
        });
        self.log.record(self.limit(*effect, outcome), subject, details);
    }
}

impl Drop for Call {
    fn drop(&mut self) {
        if let Some(record) = self.pending.get_mut().take() {
            self.write(&record, Some(Code::Cancelled), "");
        }
    }
}

#[cfg(test)]
mod tests {
    use std::time::Duration;

    use dwell_proto::api::Operation;
    use dwell_proto::v1::ErrorReason;

    use super::*;

    fn call<O: Operation + Name>(log: &Arc<AuditLog>, class: Class, request: O) -> CallAudit {
        let user = "eve".into();
        let from = "10.0.0.7:1".into();
        let namespace = "shop".into();
        let origin = Origin { user, from, is_in_session: false, namespace, method: O::PATH, class };
        let audit = CallAudit::new(log.clone(), origin);
        audit.begin(&request, false);
        audit
    }

    fn purge(log: &Arc<AuditLog>, batches: &[u64], done: bool) -> CallAudit {
        let selection = Some(v1::Selection { queue: "q".into(), all: true, ..Default::default() });
        let audit = call(log, Class::Change, v1::RecallMatchingRequest { selection });
        audit.succeed(&v1::MutationProgress::default().into_messages());
        for &count in batches {
            if count > 0 {
                audit.changed("q", count);
            }
            audit.progress(&v1::MutationProgress { done, ..Default::default() });
        }
        audit
    }

    fn outline(records: Vec<Value>) -> Value {
        records.iter().map(|it| json!([it["event"], it["outcome"], it["count"]])).collect()
    }

    #[tokio::test]
    async fn every_selected_handle_of_a_changed_queue_is_recorded() {
        let (log, written) = AuditLog::in_memory();
        let audit = purge(&log, &[], false);
        let sequences = Vec::from_iter(1..1000_u64);
        audit.selected(&[("q".to_owned(), sequences.clone()), ("invented".to_owned(), vec![1])].into());
        audit.changed("q", 999);
        audit.progress(&v1::MutationProgress { done: true, ..Default::default() });
        assert_eq!(written()[0]["handles"], json!({ "q": sequences }));
    }

    #[tokio::test]
    async fn a_claimed_address_never_hides_that_of_the_connection() {
        let (log, written) = AuditLog::in_memory();
        let stream = call(&log, Class::Traffic, v1::PublishRequest::default());
        for (addresses, from) in [
            (["192.0.2.1:9", "192.0.2.1:9"], "192.0.2.1:9 via 10.0.0.7:1"),
            (["192.0.2.1:9", "192.0.2.2:9"], "several clients via 10.0.0.7:1"),
            (["nonsense", ""], "10.0.0.7:1"),
        ] {
            stream.for_clients(addresses).fail(&ErrorReason::PermissionDenied.status("no"));
            assert_eq!(written()[0]["from"], from);
        }
    }

    #[tokio::test]
    async fn a_bulk_operation_is_recorded_with_its_count_however_it_ends() {
        let (log, written) = AuditLog::in_memory();
        purge(&log, &[5], true);
        assert_eq!(outline(written()), json!([["call", "Ok", 5]]));
        purge(&log, &[0, 3, 2], false);
        assert_eq!(outline(written()), json!([["started", null, 3], ["call", "Cancelled", 5]]));
        purge(&log, &[3, 2], false).fail(&ErrorReason::Unavailable.status("no leader"));
        assert_eq!(outline(written()), json!([["started", null, 3], ["call", "Unavailable", 5]]));
    }

    #[tokio::test]
    async fn a_streamed_read_is_recorded_with_its_count_however_it_ends() {
        let (log, written) = AuditLog::in_memory();
        let found = |done| Ok(v1::SearchProgress { messages: vec![Default::default(); 2], done, ..Default::default() });
        let failure = Err(ErrorReason::Unavailable.status("no leader"));
        for last in [found(true), found(false), failure] {
            let audit = call(&log, Class::Content, v1::SearchMessagesRequest::default());
            let responses = MessageStream::new(futures::stream::iter([found(false), last]));
            let responses = audit.follow(responses, |it| (it.messages.len(), it.done));
            audit.succeed(&responses);
            responses.count().await;
        }
        let expected = json!([["call", "Ok", 4], ["call", "Cancelled", 4], ["call", "Unavailable", 2]]);
        assert_eq!(outline(written()), expected);
    }

    #[tokio::test]
    async fn failed_and_empty_reads_do_not_displace_one_that_returns_messages() {
        let (log, written) = AuditLog::in_memory();
        let export = || call(&log, Class::Content, v1::ExportMessagesRequest::default());
        for _ in 0..1010 {
            export().succeed(&v1::ExportMessagesResponse::default());
            export().fail(&ErrorReason::PermissionDenied.status("no"));
            drop(export());
        }
        assert_eq!(written().len(), 100 + 100);
        export().succeed(&v1::ExportMessagesResponse { messages: vec![Default::default()], ..Default::default() });
        assert_eq!(outline(written()), json!([["call", "Ok", 1]]));
    }

    #[tokio::test]
    async fn traffic_is_recorded_only_if_it_is_denied() {
        let (log, written) = AuditLog::in_memory();
        call(&log, Class::Traffic, v1::PublishRequest::default()).succeed(&v1::PublishResponse::default());
        for reason in [ErrorReason::Unavailable, ErrorReason::PermissionDenied] {
            call(&log, Class::Traffic, v1::PublishRequest::default()).fail(&reason.status("no"));
        }
        assert_eq!(outline(written()), json!([["denied", "PermissionDenied", null]]));
    }

    #[tokio::test(start_paused = true)]
    async fn a_purge_beyond_the_limit_is_summarized_with_its_user_queue_and_count() {
        let (log, written) = AuditLog::in_memory();
        for _ in 0..10_002 {
            purge(&log, &[3], true);
        }
        assert_eq!(written().len(), 10_000);
        log.flush();
        let summaries: Value = written().iter().map(|it| json!([it["user"], it["queue"], it["count"]])).collect();
        assert_eq!(summaries, json!([["eve", "q", 6]]));
    }

    #[tokio::test(start_paused = true)]
    async fn a_flood_is_summarized_and_does_not_hide_a_purge() {
        let (log, written) = AuditLog::in_memory();
        let target = Some(v1::Target { queue: "q".into(), ..Default::default() });
        let recall = v1::RecallRequest { target, ..Default::default() };
        let mutated = vec![
            v1::MutationResult {
                handle: None,
                outcome: v1::MutationOutcome::Done.into(),
                holding_queue: String::new()
            };
            2
        ];
        let recalled = v1::MutationResponse { mutated, ..Default::default() };
        for _ in 0..1010 {
            call(&log, Class::Targeted, recall.clone()).succeed(&recalled);
            call(&log, Class::Targeted, recall.clone()).fail(&ErrorReason::PermissionDenied.status("no"));
            purge(&log, &[0], true);
        }
        assert_eq!(written().len(), 1000 + 100 + 100);
        purge(&log, &[50], true);
        assert_eq!(outline(written()), json!([["call", "Ok", 50]]));

        tokio::time::sleep(Duration::from_secs(61)).await;
        let summaries: Value = written().iter().map(|it| json!([it["summarized"], it["queue"], it["count"]])).collect();
        assert_eq!(summaries, json!([[10, "q", 20], [910, "q", 0], [910, null, null]]));
        call(&log, Class::Targeted, recall).succeed(&recalled);
        assert_eq!(written().len(), 1);
    }
}
