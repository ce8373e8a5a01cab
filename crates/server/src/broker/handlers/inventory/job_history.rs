//! Follows a job through the queues that it was dead-lettered or moved to.

use std::collections::BTreeSet;

use dwell_consensus::group::Consistency;
use dwell_machine::limits::HISTORY_EVENTS_MAX;
use dwell_machine::{HistoryEvent, HistoryEventKind, HistoryLink, Lookup, Refusal};
use dwell_proto::failure_limits::STACK_TRACES_BYTES_MAX;
use dwell_proto::v1::{self, HistoryGap};

use super::history::{self, event_to_proto, read_page};
use crate::auth::Requirement;
use crate::broker::context::CallContext;
use crate::broker::convert::MachineEnum as _;
use crate::broker::error::RequestError;
use crate::broker::executor::Executor;
use crate::broker::handlers::deliveries::{handle_of, last_failure_to_proto};
use crate::broker::validate;
use crate::namespaces::namespace::Namespace;

const STAGES_MAX: usize = 100;

/// Finds the requested message. Returns `None` if neither the queue nor its history has the message ID.
pub(super) async fn find_start(
    executor: &Executor,
    request: &v1::GetHistoryRequest,
) -> Result<Option<HistoryLink>, RequestError> {
    validate::history_subject(request)?;
    let queue = request.queue.clone();
    if !executor.group().read(Consistency::Stale, move |it| it.queue(&queue).is_some()).await? {
        return Err(Refusal::QueueNotFound { queue: request.queue.clone() }.into());
    }
    let sequence = if request.sequence == 0 { newest_with_id(executor, request).await? } else { request.sequence };
    Ok((sequence != 0).then(|| HistoryLink { sequence, queue: Some(request.queue.clone()) }))
}

/// Returns the highest sequence number that the history or the queue has for a message ID, or 0.
async fn newest_with_id(executor: &Executor, request: &v1::GetHistoryRequest) -> Result<u64, RequestError> {
    let recorded = history::read(executor, executor.read_permit(Consistency::Stale).await?, request).await?;
    let mut newest = recorded.events.into_iter().map(|event| event.sequence).max().unwrap_or(0);
    loop {
        let v1::GetHistoryRequest { queue, message_id, .. } = request.clone();
        executor.prefetch(Lookup::messages_by_id(&queue, &message_id, newest)).await;
        let permit = executor.read_permit(Consistency::Stale).await?;
        let found =
            permit.read(move |machine, store| machine.messages_by_id(store, &queue, &message_id, newest)).await??;
        match found.and_then(|found| Some((found.messages.last()?.sequence, found.has_more))) {
            Some((last, true)) => newest = last,
            last => return Ok(last.map_or(newest, |(last, _)| last)),
        }
    }
}

/// Reads the stage at `start`, then the later ones, and then the earlier ones from newest to oldest.
pub(super) async fn read(
    executor: &Executor,
    call: &CallContext,
    namespace: &Namespace,
    start: HistoryLink,
) -> Result<v1::GetJobHistoryResponse, RequestError> {
    let mut walk =
        Walk { executor, start: start.sequence, pending: [start].into(), events: 0, trace_bytes: 0, truncated: false };
    let mut stages = Vec::new();
    while stages.len() < STAGES_MAX
        && walk.events < HISTORY_EVENTS_MAX
        && let Some(HistoryLink { sequence, queue }) = walk.pending.pop_last()
    {
        let Some(queue) = queue else {
            stages.push((sequence, unavailable(HistoryGap::QueueDeleted)));
            continue;
        };
        // A queue that the user may not browse can still lead to one that they may.
        let stage = walk.visit(&queue, sequence).await?;
        let stage =
            if call.caller.meets(&Requirement::Browse(&queue)) { stage } else { unavailable(HistoryGap::Denied) };
        let handle = call.caller.meets(&Requirement::List(&queue)).then(|| handle_of(namespace, &queue, sequence));
        stages.push((sequence, v1::JobStage { handle, ..stage }));
    }
    stages.sort_by_key(|(sequence, _)| *sequence);
    let stages = stages.into_iter().map(|(_, stage)| stage).collect();
    Ok(v1::GetJobHistoryResponse { stages, truncated: walk.truncated || !walk.pending.is_empty() })
}

fn unavailable(gap: HistoryGap) -> v1::JobStage {
    v1::JobStage { gap: gap.into(), ..Default::default() }
}

/// The stages that remain to be read, and the size of those that have been.
struct Walk<'a> {
    executor: &'a Executor,
    /// The sequence number of the requested message.
    start: u64,
    pending: BTreeSet<HistoryLink>,
    events: usize,
    trace_bytes: usize,
    truncated: bool,
}

impl Walk<'_> {
    async fn visit(&mut self, queue: &str, sequence: u64) -> Result<v1::JobStage, RequestError> {
        // Read the queue before the history, so that a message that is missing from the queue has its ending recorded.
        let (mut stage, published_at_ms) = self.read_stored(queue.to_owned(), sequence).await?;
        let request = v1::GetHistoryRequest { queue: queue.to_owned(), sequence, message_id: String::new() };
        let mut before = None;
        loop {
            let page = read_page(self.executor.read_permit(Consistency::Stale).await?, request.clone(), before).await?;
            let has_start = page.events.iter().any(|event| event.kind() == HistoryEventKind::Published);
            self.follow(sequence, page.links);
            stage.events.extend(page.events.into_iter().filter_map(|event| self.admit(event)));
            before = page.next;
            if has_start || before.is_none() {
                let is_covered = has_start || page.complete || published_at_ms > page.since_ms;
                stage.set_gap(match (page.enabled, is_covered) {
                    (false, _) => HistoryGap::Disabled,
                    (true, false) => HistoryGap::Trimmed,
                    (true, true) => HistoryGap::Unspecified,
                });
                stage.events.reverse();
                return Ok(stage);
            }
        }
    }

    /// Returns a stage without events, and the time at which the message was stored, or 0 if it is gone.
    async fn read_stored(&mut self, queue: String, sequence: u64) -> Result<(v1::JobStage, u64), RequestError> {
        self.executor.prefetch(Lookup::message(&queue, sequence)).await;
        let stored = self.executor.read_permit(Consistency::Stale).await?.read(move |machine, store| {
            let view = machine.message(store, &queue, sequence)?;
            let from = view.as_ref().and_then(|view| view.record.moved_from.as_ref());
            Ok::<_, RequestError>((from.map(|from| machine.history_link(from.queue, from.sequence)), view))
        });
        let (link, Some(view)) = stored.await?? else { return Ok(Default::default()) };
        self.follow(sequence, link);
        let state = view.state.to_api().into();
        let last_failure = view.last_failure.map(last_failure_to_proto);
        Ok((v1::JobStage { state, last_failure, ..Default::default() }, view.record.published_at_ms))
    }

    /// Adds the links of a stage that lead away from the start. The others lead back, or to other copies of the job.
    fn follow(&mut self, sequence: u64, links: impl IntoIterator<Item = HistoryLink>) {
        let start = self.start;
        let leads_away = |link: &HistoryLink| sequence == start || link.sequence.cmp(&sequence) == sequence.cmp(&start);
        self.pending.extend(links.into_iter().filter(leads_away));
        while self.pending.len() > STAGES_MAX {
            self.pending.pop_last();
            self.truncated = true;
        }
    }

    /// Converts an event, as far as it fits in the response.
    fn admit(&mut self, mut event: HistoryEvent) -> Option<v1::HistoryEvent> {
        self.events += 1;
        self.trace_bytes += event.stack_trace.len();
        if self.trace_bytes > STACK_TRACES_BYTES_MAX {
            event.stack_trace = String::new();
            self.truncated = true;
        }
        self.truncated |= self.events > HISTORY_EVENTS_MAX;
        (self.events <= HISTORY_EVENTS_MAX).then(|| event_to_proto(event))
    }
}
