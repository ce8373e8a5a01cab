//! Computes a timeline in steps, between which the state machine applies log entries.

use dwell_consensus::group::Consistency;
use dwell_machine::{Refusal, Timeline};
use dwell_proto::v1;

use crate::auth::Requirement;
use crate::broker::context::CallContext;
use crate::broker::convert::signed;
use crate::broker::error::RequestError;
use crate::broker::executor::Executor;
use crate::broker::handlers::queues::counts_to_proto;
use crate::broker::validate;

pub(super) async fn read(
    executor: &Executor,
    call: &CallContext,
    request: v1::GetTimelineRequest,
    now_ms: u64,
) -> Result<v1::GetTimelineResponse, RequestError> {
    let mut scan = validate::timeline(&request, now_ms)?;
    let queue = request.queue.clone();
    // Only this read needs the requested consistency. The steps see the same state or a later one.
    let exists = executor.group().read(call.consistency(), move |it| queue.is_empty() || it.queue(&queue).is_some());
    if !exists.await? {
        return Err(Refusal::QueueNotFound { queue: request.queue }.into());
    }
    loop {
        let caller = call.caller.clone();
        let step = executor.read_permit(Consistency::Stale).await.read(move |machine, store| {
            let step = caller.with_permissions(|meets| scan.step(machine, store, |it| meets(&Requirement::List(it))));
            step.map(|timeline| (timeline, scan))
        });
        scan = match step.await?? {
            (Some(timeline), _) => return Ok(to_proto(timeline, now_ms)),
            (None, scan) => scan,
        };
    }
}

fn to_proto(timeline: Timeline, now_ms: u64) -> v1::GetTimelineResponse {
    let buckets = timeline.buckets.iter().map(|it| v1::TimelineBucket { messages: it.messages, firings: it.firings });
    v1::GetTimelineResponse {
        now_ms: signed(now_ms),
        from_ms: signed(timeline.from_ms),
        bucket_ms: signed(timeline.bucket_ms),
        buckets: buckets.collect(),
        queues: timeline.queues.into_iter().map(|(name, messages)| v1::TimelineQueue { name, messages }).collect(),
        counts: Some(counts_to_proto(timeline.counts)),
        messages_estimated: timeline.messages_estimated,
        firings_estimated: timeline.firings_estimated,
        truncated: timeline.truncated,
    }
}
