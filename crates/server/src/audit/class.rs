//! Decides which calls are recorded, and what they changed.

use std::any::Any;
use std::collections::BTreeMap;

use dwell_proto::v1;
use dwell_proto::v1::MutationOutcome::{Done, Failed, Replaced, RetryCancelled, Revoked};

/// The words with which the name of a read starts.
const READ_VERBS: [&str; 8] = ["Browse", "Describe", "Export", "Forecast", "Get", "List", "Preview", "Search"];

/// The treatment of an operation in the audit log. Denials are recorded in every class.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Class {
    /// Publishing and consuming, which are not recorded, except for [`replacements`].
    Traffic,
    /// Recorded only at the debug level.
    Read,
    /// A change to messages with given IDs or handles. Applications make these at a high rate.
    Targeted,
    /// Any other operation.
    Change,
}

impl Class {
    /// Returns the class of the operation with this gRPC path.
    pub fn of(path: &str) -> Class {
        match path.rsplit_once('/').unwrap_or_default() {
            ("/dwell.v1.Messages", method) if !matches!(method, "ListProducers" | "DeleteProducer") => Class::Traffic,
            (_, "Recall" | "Reschedule" | "ExpireNow" | "Retry") => Class::Targeted,
            (_, method) if READ_VERBS.iter().any(|verb| method.starts_with(verb)) => Class::Read,
            _ => Class::Change,
        }
    }
}

/// The effect of a call.
#[derive(Clone, Copy, Default)]
pub struct Effect {
    pub changed: bool,
    /// The number of messages that the call removed, moved or rescheduled, if its response tells.
    pub count: Option<u64>,
}

impl Effect {
    /// Returns the effect that a response reports. Unless it says otherwise, the call changed something.
    pub fn of(response: &dyn Any, is_recall: bool) -> Effect {
        if let Some(it) = response.downcast_ref::<v1::MutationResponse>() {
            let outcomes = || it.mutated.iter().filter(|_| !it.duplicate).map(v1::MutationResult::outcome);
            let count = outcomes()
                .filter(|outcome| {
                    matches!(outcome, Done | Revoked) || is_recall && matches!(outcome, RetryCancelled | Failed)
                })
                .count() as u64;
            // This outcome reports either an earlier ending, or a change by this call.
            let changed = count > 0 || outcomes().any(|outcome| outcome == Replaced);
            return Effect { changed, count: Some(count) };
        }
        // Many clients repeat their declarations for each connection, or even for each message.
        let is_repeated =
            response.downcast_ref().is_some_and(|it: &v1::DeclareQueueResponse| !it.created && !it.updated)
                || response.downcast_ref().is_some_and(|it: &v1::DeclareExchangeResponse| !it.created)
                || response.downcast_ref().is_some_and(|it: &v1::BindResponse| !it.created)
                || response.downcast_ref().is_some_and(|it: &v1::UnbindResponse| !it.existed);
        Effect { changed: !is_repeated, count: response.downcast_ref().map(|it: &v1::DeleteQueueResponse| it.messages) }
    }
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
