//! Reads a message's history.

use dwell_consensus::group::Consistency;
use dwell_machine::limits::HISTORY_EVENTS_MAX;
use dwell_machine::{HistoryEvent, HistoryPage, Refusal};
use dwell_proto::failure_limits::STACK_TRACES_BYTES_MAX;
use dwell_proto::v1;

use crate::broker::convert::{MachineEnum as _, signed};
use crate::broker::error::RequestError;
use crate::broker::executor::{Executor, ReadPermit};
use crate::broker::validate;

/// Collects the newest events. Each page takes its own read permit, so that a search through a large history blocks
/// neither the log nor other users' reads.
pub(super) async fn read(
    executor: &Executor,
    permit: ReadPermit<'_>,
    request: &v1::GetHistoryRequest,
) -> Result<v1::GetHistoryResponse, RequestError> {
    let mut page = read_page(permit, request.clone(), None).await?;
    let mut events = std::mem::take(&mut page.events);
    drop_old_stack_traces(&mut events);
    while page.next.is_some() && events.len() <= HISTORY_EVENTS_MAX {
        // Later pages hold older events, which this replica had already applied when it read the first page.
        page = read_page(executor.read_permit(Consistency::Stale).await?, request.clone(), page.next).await?;
        events.append(&mut page.events);
        drop_old_stack_traces(&mut events);
    }
    Ok(v1::GetHistoryResponse {
        truncated: events.len() > HISTORY_EVENTS_MAX,
        events: events.into_iter().take(HISTORY_EVENTS_MAX).rev().map(event_to_proto).collect(),
        // Use the last page's coverage, because retention may have deleted events during the search.
        enabled: page.enabled,
        complete: page.complete,
        since_ms: signed(page.since_ms),
    })
}

/// Bounds the size of a response. `events` are ordered newest first.
fn drop_old_stack_traces(events: &mut [HistoryEvent]) {
    let mut bytes = 0;
    for event in events {
        bytes += event.stack_trace.len();
        if bytes > STACK_TRACES_BYTES_MAX {
            event.stack_trace = String::new();
        }
    }
}

pub(super) async fn read_page(
    permit: ReadPermit<'_>,
    request: v1::GetHistoryRequest,
    before: Option<u64>,
) -> Result<HistoryPage, RequestError> {
    let page = permit.read(move |machine, store| -> Result<HistoryPage, RequestError> {
        let page = machine.history(store, &request.queue, validate::history_subject(&request)?, before)?;
        Ok(page.ok_or(Refusal::QueueNotFound { queue: request.queue })?)
    });
    page.await?
}

pub(super) fn event_to_proto(event: HistoryEvent) -> v1::HistoryEvent {
    v1::HistoryEvent {
        kind: event.kind().to_api().into(),
        disposition: event.disposition,
        at_ms: signed(event.at_ms),
        sequence: event.sequence,
        attempt: event.attempt,
        due_at_ms: signed(event.due_at_ms),
        error: event.error,
        stack_trace: event.stack_trace,
        worker: event.worker,
        user: event.user,
    }
}
