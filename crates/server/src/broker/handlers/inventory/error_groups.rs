//! Groups messages by error in steps, between which the state machine applies log entries.

use std::time::Duration;

use dwell_consensus::group::Consistency;
use dwell_machine::{ErrorGroup, ErrorScan, Refusal};
use dwell_proto::api::MessageStream;
use dwell_proto::v1;
use tokio::sync::mpsc;
use tokio::time::Instant;
use tokio_stream::wrappers::ReceiverStream;
use tonic::Status;

use crate::admission::principal::{fairness_key, on_behalf_of};
use crate::admission::search_pacer::SearchPacer;
use crate::auth::Caller;
use crate::auth::Requirement::{Browse, List};
use crate::broker::context::CallContext;
use crate::broker::convert::signed;
use crate::broker::error::RequestError;
use crate::broker::executor::Executor;
use crate::broker::handlers::deliveries::last_failure_to_proto;
use crate::broker::validate;

const PROGRESS_INTERVAL: Duration = Duration::from_millis(500);

type Responses = mpsc::Sender<Result<v1::ListErrorGroupsResponse, Status>>;

pub(super) async fn start(
    executor: &Executor,
    pacer: SearchPacer,
    call: &CallContext,
    request: v1::ListErrorGroupsRequest,
) -> Result<MessageStream<v1::ListErrorGroupsResponse>, RequestError> {
    let scan = validate::error_scan(&request)?;
    let slot = pacer.admit(call.principal.clone())?;
    let queue = request.queue.clone();
    // Only this read needs the requested consistency. The steps see the same state or a later one.
    let exists = executor.group().read(call.consistency(), move |it| queue.is_empty() || it.queue(&queue).is_some());
    if !exists.await? {
        return Err(Refusal::QueueNotFound { queue: request.queue }.into());
    }
    let (responses, receiver) = mpsc::channel(1);
    let reader = executor.clone();
    let caller = call.caller.clone();
    executor.group().spawn_serving(on_behalf_of(fairness_key(), async move {
        let last = tokio::select! {
            last = run(&reader, pacer, &caller, scan, &responses) => last,
            () = responses.closed() => return,
        };
        // Sending fails only if the client has disconnected.
        let _ = responses.send(last.map_err(Status::from)).await;
        drop(slot);
    }));
    Ok(MessageStream::new(ReceiverStream::new(receiver)))
}

/// Runs a scan to its end, and returns the last response.
async fn run(
    executor: &Executor,
    pacer: SearchPacer,
    caller: &Caller,
    mut scan: ErrorScan,
    responses: &Responses,
) -> Result<v1::ListErrorGroupsResponse, RequestError> {
    let mut reported = Instant::now();
    loop {
        let turn = pacer.turn().await;
        let caller = caller.clone();
        let before = scan.examined;
        let reads = executor.group().reads();
        let step = reads.read_rows(Consistency::Stale, move |machine, store| {
            let done = caller.with_permissions(|meets| {
                turn.run(|| scan.step(machine, store, |it| meets(&List(it)), |it| meets(&Browse(it))))
            });
            done.map(|done| (done, scan))
        });
        let (done, advanced) = step.await??;
        scan = advanced;
        pacer.count_examined(scan.examined - before);
        let ErrorScan { examined, ungrouped, queues_skipped, may_be_incomplete, .. } = scan;
        let progress = v1::ListErrorGroupsResponse {
            done,
            groups: Vec::new(),
            examined,
            ungrouped,
            queues_skipped,
            may_be_incomplete,
        };
        if done {
            let groups = scan.into_groups().into_iter().map(group_to_proto).collect();
            return Ok(v1::ListErrorGroupsResponse { groups, ..progress });
        }
        // A client that has not read the previous report does not need this one.
        if reported.elapsed() >= PROGRESS_INTERVAL && responses.try_send(Ok(progress)).is_ok() {
            reported = Instant::now();
        }
    }
}

fn group_to_proto(group: ErrorGroup) -> v1::ErrorGroup {
    let ErrorGroup { queue, pattern, messages, first_at_ms, latest, latest_sequence } = group;
    let latest = Some(last_failure_to_proto(latest));
    v1::ErrorGroup { queue, pattern, messages, first_at_ms: signed(first_at_ms), latest, latest_sequence }
}
