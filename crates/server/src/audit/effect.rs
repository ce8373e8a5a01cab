//! Determines what a call changed or returned.

use std::any::Any;
use std::collections::BTreeMap;

use dwell_proto::v1;
use dwell_proto::v1::MutationOutcome::{Done, Failed, Replaced, RetryCancelled, Revoked};

/// The effect of a call.
#[derive(Clone, Copy, Default)]
pub struct Effect {
    /// Whether the call changed or returned anything.
    pub is_significant: bool,
    /// The number of messages that the call changed, or of results that it returned, if that is known.
    pub count: Option<u64>,
}

impl Effect {
    /// Returns the effect of a call that changed or returned `count` items.
    pub fn counted(count: u64) -> Effect {
        Effect { is_significant: count > 0, count: Some(count) }
    }

    /// Returns the effect of a call of the class `Content` or `Traffic`, whose request named `leases` leases.
    pub fn of_messages(response: &dyn Any, leases: usize) -> Effect {
        fn count<M: 'static>(response: &dyn Any, of: impl FnOnce(&M) -> usize) -> Option<usize> {
            response.downcast_ref().map(of)
        }
        let counts = [
            count(response, |it: &v1::BrowseMessagesResponse| it.messages.len()),
            count(response, |it: &v1::ExportMessagesResponse| it.messages.len()),
            count(response, |it: &v1::GetMessageResponse| 1 + it.additional.len()),
            count(response, |it: &v1::GetHistoryResponse| it.events.len()),
            count(response, |it: &v1::GetJobHistoryResponse| it.stages.iter().map(|it| it.events.len()).sum()),
            count(response, |it: &v1::ListFinishedJobsResponse| it.jobs.len()),
            count(response, |it: &v1::ListSchedulesResponse| it.schedules.len()),
            count(response, |_: &v1::DescribeScheduleResponse| 1),
            count(response, |it: &v1::PublishResponse| it.results.len()),
            count(response, |it: &v1::TransactResponse| leases + it.results.len()),
            count(response, |it: &v1::ReceiveResponse| it.deliveries.len()),
            count(response, |it: &v1::AckResponse| leases.saturating_sub(it.lost.len())),
            count(response, |it: &v1::NackResponse| leases.saturating_sub(it.lost.len())),
            count(response, |it: &v1::ExtendResponse| leases.saturating_sub(it.lost.len())),
        ];
        let count = counts.into_iter().flatten().next();
        count.map_or(Effect { is_significant: true, count: None }, |count| Effect::counted(count as u64))
    }

    /// Returns the effect that the response to a change reports. Unless it says otherwise, the call changed something.
    pub fn of_change(response: &dyn Any, is_recall: bool) -> Effect {
        if let Some(it) = response.downcast_ref::<v1::MutationResponse>() {
            let outcomes = || it.mutated.iter().filter(|_| !it.duplicate).map(v1::MutationResult::outcome);
            let count = outcomes()
                .filter(|outcome| {
                    matches!(outcome, Done | Revoked) || is_recall && matches!(outcome, RetryCancelled | Failed)
                })
                .count() as u64;
            // This outcome reports either an earlier ending, or a change by this call.
            let is_significant = count > 0 || outcomes().any(|outcome| outcome == Replaced);
            return Effect { is_significant, count: Some(count) };
        }
        // Many clients repeat their declarations for each connection, or even for each message.
        let is_repeated =
            response.downcast_ref().is_some_and(|it: &v1::DeclareQueueResponse| !it.created && !it.updated)
                || response.downcast_ref().is_some_and(|it: &v1::DeclareCalendarResponse| !it.created && !it.updated)
                || response.downcast_ref().is_some_and(|it: &v1::DeclareExchangeResponse| !it.created)
                || response.downcast_ref().is_some_and(|it: &v1::BindResponse| !it.created)
                || response.downcast_ref().is_some_and(|it: &v1::UnbindResponse| !it.existed);
        Effect {
            is_significant: !is_repeated,
            count: response.downcast_ref().map(|it: &v1::DeleteQueueResponse| it.messages),
        }
    }
}

/// Returns the number of leases that a request settles or extends.
pub fn leases_of(request: &dyn Any) -> usize {
    let counts = [
        request.downcast_ref().map(|it: &v1::AckRequest| it.leases.len()),
        request.downcast_ref().map(|it: &v1::NackRequest| it.leases.len()),
        request.downcast_ref().map(|it: &v1::ExtendRequest| it.leases.len()),
        request.downcast_ref().map(|it: &v1::TransactRequest| it.acks.iter().map(|it| it.leases.len()).sum()),
    ];
    counts.into_iter().flatten().sum()
}

/// Returns the sequence numbers of the messages that a publish rescheduled or put in the place of others, by queue.
pub fn replacements(results: &[v1::PublishResult]) -> BTreeMap<&str, Vec<u64>> {
    let mut by_queue = BTreeMap::<&str, Vec<u64>>::new();
    for result in results {
        let additional = result.additional.iter().map(|copy| (&copy.handle, &copy.conflict));
        for copy in std::iter::once((&result.handle, &result.conflict)).chain(additional) {
            if let (Some(handle), Some(conflict)) = copy
                && matches!(conflict.outcome(), v1::ConflictOutcome::Replaced | v1::ConflictOutcome::Rescheduled)
            {
                by_queue.entry(handle.queue.as_str()).or_default().push(handle.sequence);
            }
        }
    }
    by_queue
}
