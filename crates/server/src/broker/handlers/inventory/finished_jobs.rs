//! Lists the jobs that have left a queue.

use dwell_consensus::group::Consistency;
use dwell_machine::{FinishedJob, FinishedScan, HistoryPosition, Refusal};
use dwell_proto::v1;

use super::history::event_to_proto;
use crate::broker::convert::signed;
use crate::broker::error::RequestError;
use crate::broker::executor::{Executor, ReadPermit};
use crate::broker::page::invalid_token;
use crate::broker::validate;

/// Returns one page. Each step takes its own read permit, so that a large history blocks neither the log nor other reads.
pub(super) async fn list(
    executor: &Executor,
    permit: ReadPermit<'_>,
    request: &v1::ListFinishedJobsRequest,
) -> Result<v1::ListFinishedJobsResponse, RequestError> {
    validate::name("queue", &request.queue)?;
    let outcomes = validate::job_outcomes(&request.outcomes)?;
    let limit = validate::page_size(request.page_size)?;
    let before = match request.page_token.as_str() {
        "" => None,
        token => Some(parse_token(token).ok_or_else(invalid_token)?),
    };
    let mut scan = step(permit, FinishedScan::new(outcomes, before, limit), request.queue.clone()).await?;
    while !scan.is_done() {
        // Later steps read older events, which this replica had already applied at the first step.
        scan = step(executor.read_permit(Consistency::Stale).await?, scan, request.queue.clone()).await?;
    }
    let FinishedScan { jobs, next, coverage, .. } = scan;
    Ok(v1::ListFinishedJobsResponse {
        jobs: jobs.into_iter().map(job_to_proto).collect(),
        next_page_token: next.map(|next| format!("{}.{}", next.page, next.event)).unwrap_or_default(),
        enabled: coverage.enabled,
        all_messages: coverage.all_messages,
        complete: coverage.complete,
        since_ms: signed(coverage.since_ms),
    })
}

async fn step(permit: ReadPermit<'_>, scan: FinishedScan, queue: String) -> Result<FinishedScan, RequestError> {
    let advanced = permit.read(move |machine, store| -> Result<FinishedScan, RequestError> {
        let advanced = scan.step(machine, store, &queue)?;
        Ok(advanced.ok_or(Refusal::QueueNotFound { queue })?)
    });
    advanced.await?
}

fn parse_token(token: &str) -> Option<HistoryPosition> {
    let (page, event) = token.split_once('.')?;
    Some(HistoryPosition { page: page.parse().ok()?, event: event.parse().ok()? })
}

fn job_to_proto(FinishedJob { ending, message_id, attempts, last_error }: FinishedJob) -> v1::FinishedJob {
    let message_id_trimmed = ending.message_id_hash != 0 && message_id.is_empty();
    v1::FinishedJob { ending: Some(event_to_proto(ending)), message_id, message_id_trimmed, attempts, last_error }
}
