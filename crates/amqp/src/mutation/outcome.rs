//! The outcome of a request, and the reply that reports it.

use bytes::Bytes;
use dwell_client::{Error, Mutation, MutationOutcome, MutationProgress};

use super::operation::Operation;
use crate::codec::{Properties, TableWriter};
use crate::connection::Content;
use crate::error::Failure;

/// The maximum length of the error in a reply, whose properties must fit in the smallest frame.
const ERROR_CHARS_MAX: usize = 512;

/// The results for the messages that a request has processed so far.
#[derive(Debug, Default)]
pub struct Tally {
    summary: MutationOutcome,
    done: u64,
    leased: u64,
    revoked: u64,
    retry_cancelled: u64,
    failed: u64,
    held: u64,
    /// The first holding queue in which a message was left unchanged.
    holding_queue: Option<String>,
}

impl Tally {
    /// Adds one page of a request by ID. The summary follows [`Mutation::outcome`].
    pub(super) fn add(&mut self, page: &Mutation) {
        use MutationOutcome::{Done, Failed, Gone, Held, Leased, RetryCancelled, Revoked, Unknown, Unspecified};
        let count = |outcome: MutationOutcome| page.mutated.iter().filter(|it| it.outcome == outcome).count() as u64;
        self.done += count(Done);
        self.leased += count(Leased);
        self.revoked += count(Revoked);
        self.retry_cancelled += count(RetryCancelled);
        self.failed += count(Failed);
        self.held += count(Held);
        self.holding_queue = self.holding_queue.take().or_else(|| page.holding_queue().map(str::to_owned));
        self.summary = match (self.summary, page.outcome()) {
            (Unspecified, later) | (_, later @ Leased) => later,
            (Leased | Held, _) | (_, Done | Unknown | Gone) => self.summary,
            (_, later) => later,
        };
    }

    /// Returns the outcome of a request that `error` ended at this point.
    pub(super) fn ended_by(self, error: Error) -> Outcome {
        if error.is_outcome_unknown() || self.done + self.revoked + self.retry_cancelled + self.failed > 0 {
            Outcome::Interrupted(error.into())
        } else {
            Outcome::Failed(error.into())
        }
    }
}

impl From<MutationProgress> for Tally {
    fn from(progress: MutationProgress) -> Tally {
        use MutationOutcome::{Done, Failed, Held, Leased, Replaced, RetryCancelled, Revoked, Unknown};
        let MutationProgress { leased, held, revoked, retries_cancelled: retry_cancelled, .. } = progress;
        let received = revoked + retry_cancelled + progress.failed_removed;
        let done = progress.mutated.saturating_sub(received) + progress.unchanged;
        let failed = progress.failed_removed + progress.failed;
        let by_precedence = [
            (Leased, leased),
            (Held, held),
            (Revoked, revoked),
            (RetryCancelled, retry_cancelled),
            (Failed, failed),
            (Replaced, progress.superseded),
            (Unknown, progress.skipped),
            (Done, done),
        ];
        let summary = by_precedence.into_iter().find(|(_, count)| *count > 0).map_or(Unknown, |(outcome, _)| outcome);
        let holding_queue = progress.holding_queues.into_iter().next();
        Tally { summary, done, leased, revoked, retry_cancelled, failed, held, holding_queue }
    }
}

/// The outcome of a request.
#[derive(Debug)]
pub enum Outcome {
    /// The request ran to its end.
    Completed(Tally),
    /// The request was refused, or could not reach the cluster.
    Failed(Failure),
    /// The request failed, but may have changed messages.
    Interrupted(Failure),
}

impl Outcome {
    /// Returns the word that identifies the outcome in replies.
    pub fn name(&self) -> String {
        match self {
            Outcome::Completed(tally) => {
                tally.summary.as_str_name().trim_start_matches("MUTATION_OUTCOME_").to_ascii_lowercase()
            }
            Outcome::Failed(_) => "error".to_owned(),
            Outcome::Interrupted(_) => "interrupted".to_owned(),
        }
    }

    /// Returns the reason that the request did not complete, if any.
    pub fn failure(&self) -> Option<&Failure> {
        match self {
            Outcome::Completed(_) => None,
            Outcome::Failed(failure) | Outcome::Interrupted(failure) => Some(failure),
        }
    }

    /// Returns whether the messages were all changed, now or by an earlier recall, before any consumer received them.
    pub fn is_done(&self, operation: Operation) -> bool {
        let Outcome::Completed(tally) = self else { return false };
        tally.summary == MutationOutcome::Done
            || tally.summary == MutationOutcome::Recalled && operation == Operation::Recall
    }

    /// Builds the reply to the request that has `correlation_id`.
    pub fn reply(&self, correlation_id: Option<Bytes>) -> Content {
        let mut headers = TableWriter::default();
        match self {
            Outcome::Completed(tally) => {
                headers.integer("x-dwell-done", tally.done.cast_signed());
                headers.integer("x-dwell-leased", tally.leased.cast_signed());
                headers.integer("x-dwell-revoked", tally.revoked.cast_signed());
                headers.integer("x-dwell-retry-cancelled", tally.retry_cancelled.cast_signed());
                headers.integer("x-dwell-failed", tally.failed.cast_signed());
                headers.integer("x-dwell-held", tally.held.cast_signed());
                if let Some(queue) = &tally.holding_queue {
                    headers.text("x-dwell-holding-queue", queue);
                }
            }
            Outcome::Failed(failure) | Outcome::Interrupted(failure) => {
                headers.text("x-dwell-error", &failure.reason.chars().take(ERROR_CHARS_MAX).collect::<String>());
                headers.integer("x-dwell-error-code", failure.code as i64);
            }
        }
        let content_type = Some(Bytes::from("text/plain"));
        let headers = Some(headers.finish());
        let properties = Properties { content_type, headers, correlation_id, ..Properties::default() };
        Content { properties, body: self.name().into() }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn tally([mutated, unchanged, revoked, leased]: [u64; 4]) -> Tally {
        MutationProgress { mutated, unchanged, revoked, leased, ..MutationProgress::default() }.into()
    }

    #[test]
    fn a_partial_result_is_never_done() {
        let counts = [[0, 0, 0, 0], [2, 0, 0, 0], [0, 1, 0, 0], [2, 0, 1, 0], [2, 0, 1, 1]];
        let names = counts.map(|counts| Outcome::Completed(tally(counts)).name());
        assert_eq!(names, ["unknown", "done", "done", "revoked", "leased"]);
    }

    #[test]
    fn a_held_or_received_message_is_never_done() {
        let two = || MutationProgress { mutated: 2, ..MutationProgress::default() };
        for (progress, name, done) in [
            (MutationProgress { held: 1, skipped: 1, revoked: 1, ..two() }, "held", 1),
            (MutationProgress { retries_cancelled: 1, ..two() }, "retry_cancelled", 1),
            (MutationProgress { failed_removed: 1, ..two() }, "failed", 1),
            (MutationProgress { failed: 1, skipped: 1, ..two() }, "failed", 2),
        ] {
            let tally = Tally::from(progress);
            assert_eq!(tally.done, done, "{name}");
            assert_eq!(Outcome::Completed(tally).name(), name);
        }
    }

    #[test]
    fn a_failure_after_a_possible_change_is_an_interruption() {
        let deleted = || Error::NotFound("no such queue".into());
        assert_eq!(tally([0, 0, 0, 1]).ended_by(deleted()).name(), "error");
        assert_eq!(tally([1, 0, 0, 0]).ended_by(deleted()).name(), "interrupted");
        assert_eq!(Tally::default().ended_by(Error::Unknown(String::new())).name(), "interrupted");
    }
}
