//! The commands that change messages, and the meaning of an outcome for each.

use dwell_client::MutationOutcome;

/// A command that changes messages.
#[derive(Debug, Clone, Copy, PartialEq)]
pub enum Verb {
    Recall,
    Reschedule,
    Expire,
    Retry,
    Move,
}

impl Verb {
    /// Returns the name of the command.
    pub fn name(self) -> &'static str {
        match self {
            Verb::Recall => "recall",
            Verb::Reschedule => "reschedule",
            Verb::Expire => "expire",
            Verb::Retry => "retry",
            Verb::Move => "move",
        }
    }

    /// Returns the past participle that reports the change.
    pub fn done(self) -> &'static str {
        match self {
            Verb::Recall => "recalled",
            Verb::Reschedule => "rescheduled",
            Verb::Expire => "expired",
            Verb::Retry => "retried",
            Verb::Move => "moved",
        }
    }

    /// Returns `true` if the command has the option `--revoke`.
    pub fn can_revoke(self) -> bool {
        !matches!(self, Verb::Retry | Verb::Move)
    }

    /// Returns `true` if `outcome` means that the message has the requested change.
    pub fn is_applied(self, outcome: MutationOutcome) -> bool {
        match outcome {
            MutationOutcome::Done | MutationOutcome::Revoked => true,
            MutationOutcome::RetryCancelled | MutationOutcome::Failed => self == Verb::Recall,
            _ => false,
        }
    }

    /// Returns `true` if `outcome` means that the message is still stored, and was not changed.
    pub fn is_skipped(self, outcome: MutationOutcome) -> bool {
        match outcome {
            MutationOutcome::Leased | MutationOutcome::Held => true,
            MutationOutcome::Failed => self != Verb::Recall,
            MutationOutcome::Expired | MutationOutcome::Replaced => self == Verb::Retry,
            _ => false,
        }
    }

    /// Returns the description of an outcome.
    pub fn describe(self, outcome: MutationOutcome) -> &'static str {
        use MutationOutcome as Outcome;
        match (self, outcome) {
            (_, Outcome::Done) => self.done(),
            (Verb::Recall, Outcome::RetryCancelled) => "retry cancelled: removed, but a handler may have received it",
            (Verb::Recall, Outcome::Failed) => "removed, but it had already failed",
            (Verb::Retry, Outcome::Expired) => "skipped: its deadline has passed (publish it again)",
            (Verb::Retry, Outcome::Replaced) => "skipped: another message with the same ID takes its place",
            (Verb::Retry, Outcome::Leased) => "skipped: leased to a consumer",
            (Verb::Retry, Outcome::Held) => "not a failed job: a delayed exchange holds it",
            (Verb::Retry, Outcome::Unknown) => "not a failed job in this queue",
            (_, Outcome::Revoked) => "revoked: a consumer may have started to process it",
            (_, Outcome::RetryCancelled) => "already recalled, but a handler may have received it",
            (_, Outcome::Failed) => "skipped: it has failed (use `dwell retry` or `dwell recall`)",
            (_, Outcome::Held) => "skipped: a delayed exchange holds it",
            (_, Outcome::Replaced) => "already replaced by a newer message with the same ID",
            (_, Outcome::Routed) => "already routed (use --message-id in the queue that received it)",
            (_, Outcome::Leased) => "skipped: leased to a consumer (use --revoke to include it)",
            (_, Outcome::Gone) => "no longer in the queue (reason unknown)",
            (_, Outcome::Unknown | Outcome::Unspecified) => "not found in the queue or its recent history",
            (_, Outcome::Recalled) => "already recalled",
            (_, Outcome::Acknowledged) => "already acknowledged by a consumer",
            (_, Outcome::Expired) => "already expired",
            (_, Outcome::Discarded) => "already discarded (rejected, out of attempts or overflow)",
        }
    }
}
