//! Tells a caller what fills the queue that has rejected its request.
//!
//! A reply names only the queue, because it is stored for the producer's retries and knows no permissions. The leader
//! adds the explanation from the queue's current state.

use std::collections::BTreeMap;

use dwell_consensus::group::Consistency;
use dwell_machine::{Counts, Fullness, LimitUse, Partition, QueueLimit};
use dwell_proto::v1::{self, ErrorReason};
use tonic::Status;

use crate::admission::units::format_bytes;
use crate::auth::Caller;
use crate::auth::requirements::viewed;
use crate::broker::error::RequestError;
use crate::broker::executor::Executor;

/// Returns whether a queue has rejected one of the messages.
pub fn any_rejected(results: &[v1::PublishResult]) -> bool {
    results.iter().any(|result| !result.rejected_by.is_empty())
}

/// Sets the explanation of each rejected message.
pub async fn explain_results(executor: &Executor, caller: &Caller, results: &mut [v1::PublishResult]) {
    let mut explanations = BTreeMap::new();
    for result in results.iter_mut().filter(|result| !result.rejected_by.is_empty()) {
        if !explanations.contains_key(&result.rejected_by) {
            explanations.insert(result.rejected_by.clone(), explain(executor, caller, &result.rejected_by).await);
        }
        result.explanation = explanations[&result.rejected_by].clone().unwrap_or_default();
    }
}

/// Replaces the text of an error that is due to a full queue. Other errors keep theirs.
pub async fn explained<T>(
    executor: &Executor,
    caller: &Caller,
    result: Result<T, RequestError>,
) -> Result<T, RequestError> {
    match result {
        Ok(value) => Ok(value),
        // Box this rarely used future, so that it does not enlarge that of every request.
        Err(error) => Err(Box::pin(explain_error(executor, caller, error)).await),
    }
}

async fn explain_error(executor: &Executor, caller: &Caller, error: RequestError) -> RequestError {
    if !matches!(error, RequestError::Refused(_) | RequestError::Status(_)) {
        return error;
    }
    let status = Status::from(error);
    let mut failure = v1::Failure::from(&status);
    if matches!(failure.reason(), ErrorReason::QueueFull | ErrorReason::NoRoomToRetry)
        && let Some(queue) = failure.get("queue")
        && let Some(explanation) = explain(executor, caller, queue).await
    {
        failure.message = explanation;
        return Status::from(failure).into();
    }
    status.into()
}

/// Describes a queue, unless the caller may not see its counts or it can no longer be read.
async fn explain(executor: &Executor, caller: &Caller, queue: &str) -> Option<String> {
    if !caller.meets(&viewed(queue)) {
        return None;
    }
    let name = queue.to_owned();
    let read = executor.group().read(Consistency::Stale, move |machine| (machine.fullness(&name), machine.partition()));
    let (fullness, partition) = read.await.ok()?;

    let description = describe(queue, fullness?)?;
    Some(match partition {
        Some(Partition { index, count }) => {
            format!("in partition {index}, which has 1/{count} of each limit, {description}")
        }
        None => description,
    })
}

fn describe(queue: &str, Fullness { counts, mut limits }: Fullness) -> Option<String> {
    // If no limit is reached, the request was too large for the remaining room, or the queue has shrunk since.
    let is_reached = |it: &LimitUse| it.used >= it.max;
    let state = if limits.iter().any(is_reached) {
        limits.retain(is_reached);
        "is full"
    } else {
        "had no room for the request"
    };
    let Counts { scheduled, ready, leased, retained, .. } = counts;
    let uses: Vec<_> = limits.iter().map(describe_use).collect();
    (!uses.is_empty()).then(|| {
        format!(
            "queue `{queue}` {state}: {scheduled} scheduled, {ready} ready, {leased} leased and {retained} retained \
             (dead letters); {}; {}",
            uses.join(", and "),
            remedies(counts, &limits).join(", or "),
        )
    })
}

fn describe_use(&LimitUse { limit, used, max }: &LimitUse) -> String {
    let [used_bytes, max_bytes] = [used, max].map(format_bytes);
    match limit {
        QueueLimit::Messages => format!("messages use {used} of {max} (`messages_max`)"),
        QueueLimit::ReadyMessages => format!("ready messages use {used} of {max} (`messages_max`)"),
        QueueLimit::Bytes => format!("messages use {used_bytes} of {max_bytes} (`bytes_max`)"),
        QueueLimit::ReadyBytes => format!("ready messages use {used_bytes} of {max_bytes} (`ready_bytes_max`)"),
        QueueLimit::DedupeIds => format!("deduplication IDs use {used} of {max}"),
    }
}

/// Returns a remedy for each kind of message that counts toward one of `limits`.
fn remedies(counts: Counts, limits: &[LimitUse]) -> Vec<&'static str> {
    let counts_all = limits.iter().any(|it| matches!(it.limit, QueueLimit::Messages | QueueLimit::Bytes));
    let has_setting = limits.iter().any(|it| it.limit != QueueLimit::DedupeIds);
    let remedies = [
        (counts_all && counts.scheduled > 0, "recall scheduled messages"),
        (has_setting && counts.ready > 0, "add consumers"),
        (counts_all && counts.leased > 0, "wait for the leased messages to finish"),
        (has_setting && counts.retained > 0, "repair the dead-letter target"),
        (has_setting, "raise the limit"),
        (limits.iter().any(|it| it.limit == QueueLimit::DedupeIds), "shorten `dedupe_window`"),
    ];
    remedies.into_iter().filter_map(|(applies, remedy)| applies.then_some(remedy)).collect()
}

#[cfg(test)]
mod tests {
    use super::*;

    const COUNTS: Counts = Counts { scheduled: 4, ready: 3, leased: 2, retained: 1, failed: 9, bytes: 0 };
    const SOME_BYTES: LimitUse = LimitUse { limit: QueueLimit::Bytes, used: 10, max: 20 };

    fn text(limits: &[LimitUse]) -> String {
        describe("q", Fullness { counts: COUNTS, limits: limits.to_vec() }).unwrap()
    }

    #[test]
    fn only_the_reached_limit_and_its_remedies_are_named() {
        assert_eq!(
            text(&[LimitUse { limit: QueueLimit::ReadyMessages, used: 4, max: 4 }, SOME_BYTES]),
            "queue `q` is full: 4 scheduled, 3 ready, 2 leased and 1 retained (dead letters); ready messages use 4 of 4 \
             (`messages_max`); add consumers, or repair the dead-letter target, or raise the limit"
        );
    }

    #[test]
    fn a_queue_with_some_room_names_every_limit() {
        let text = text(&[LimitUse { limit: QueueLimit::Messages, used: 10, max: 11 }, SOME_BYTES]);
        let parts = ["had no room", "10 of 11 (`messages_max`)", "(`bytes_max`)", "recall scheduled messages"];
        assert!(parts.iter().all(|part| text.contains(part)), "{text}");
    }
}
