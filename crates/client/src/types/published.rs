//! The results of publishing.

use dwell_proto::v1;

/// A successfully published message.
#[derive(Debug, Clone, PartialEq)]
#[non_exhaustive]
pub struct Published {
    /// The handle that identifies the stored message. If the message was routed to several queues, this refers to the
    /// copy in the first queue.
    pub handle: v1::Handle,
    /// Whether the message was already stored, in which case `handle` refers to the original.
    ///
    /// If `original_state` is set, the original is an earlier message with the same `dedupe_id`. Otherwise, an earlier
    /// attempt to send this request stored the message, but the response was lost.
    pub duplicate: bool,
    /// The state of the earlier message with the same `dedupe_id`. Set only if this message was skipped as a duplicate.
    pub original_state: Option<v1::OriginalState>,
    /// The result of [`on_conflict`](crate::PublishMessage::on_conflict) in the first queue, if that option was set.
    pub conflict: Option<v1::ConflictResult>,
    /// The due time that the message's [`calendar`](crate::PublishMessage::calendar) resulted in, in milliseconds since
    /// the Unix epoch. A duplicate has that of its original.
    pub due_at_ms: Option<i64>,
    /// One entry for each additional queue that the message was routed to.
    pub additional: Vec<StoredCopy>,
}

/// A copy of a published message in an additional queue.
#[derive(Debug, Clone, PartialEq)]
#[non_exhaustive]
pub struct StoredCopy {
    /// The handle that identifies the message in this queue.
    pub handle: v1::Handle,
    /// Whether the queue had already stored a message with the same `dedupe_id`. If so, `handle` refers to the
    /// original.
    pub duplicate: bool,
    /// The state of the original message, if this is a duplicate.
    pub original_state: Option<v1::OriginalState>,
    /// The result of [`on_conflict`](crate::PublishMessage::on_conflict) in this queue, if that option was set.
    pub conflict: Option<v1::ConflictResult>,
}

/// The outcome of one message in an accepted request.
#[derive(Debug, Clone, PartialEq)]
#[must_use = "the message might not have been stored"]
pub enum PublishOutcome {
    /// The message was stored, possibly during an earlier attempt to send the same request.
    Stored(Published),
    /// The message was skipped because every destination queue had already stored one with the same `dedupe_id`. A
    /// caller that is retrying after a lost response can treat this as success.
    Duplicate(Published),
    /// The message was not routed to any queue and was not stored.
    Unroutable,
    /// A destination queue is full, so the message was not stored in any queue.
    Rejected {
        /// The queue that is full.
        queue: String,
        /// What fills the queue, its limit and the remedy. Empty if the user may not see the queue.
        explanation: String,
    },
}

impl PublishOutcome {
    /// Returns `true` if the message was stored or is a duplicate of a stored message.
    pub fn is_stored(&self) -> bool {
        matches!(self, PublishOutcome::Stored(_) | PublishOutcome::Duplicate(_))
    }
}

impl From<v1::PublishResult> for PublishOutcome {
    fn from(result: v1::PublishResult) -> PublishOutcome {
        match (result.outcome(), result.handle) {
            (v1::PublishOutcome::Rejected, _) => {
                PublishOutcome::Rejected { queue: result.rejected_by, explanation: result.explanation }
            }
            // The server returns a handle for every stored message, so treat a result without a handle as unroutable.
            (v1::PublishOutcome::Unroutable, _) | (_, None) => PublishOutcome::Unroutable,
            (outcome, Some(handle)) => {
                let original_state = decode_original_state(result.original_state);
                let additional = result.additional.into_iter().map(StoredCopy::from).collect();
                let duplicate = result.duplicate;
                let conflict = result.conflict;
                let due_at_ms = Some(result.due_at_ms).filter(|at_ms| *at_ms != 0);
                let published = Published { handle, duplicate, original_state, conflict, due_at_ms, additional };
                match outcome {
                    v1::PublishOutcome::Duplicate => PublishOutcome::Duplicate(published),
                    _ => PublishOutcome::Stored(published),
                }
            }
        }
    }
}

impl From<v1::PublishCopy> for StoredCopy {
    fn from(copy: v1::PublishCopy) -> StoredCopy {
        let original_state = decode_original_state(copy.original_state);
        StoredCopy {
            handle: copy.handle.unwrap_or_default(),
            duplicate: copy.duplicate,
            original_state,
            conflict: copy.conflict,
        }
    }
}

/// Decodes the `original_state` field of a publish result. Returns `None` if the message was not deduplicated by
/// `dedupe_id`.
fn decode_original_state(original_state: i32) -> Option<v1::OriginalState> {
    v1::OriginalState::try_from(original_state).ok().filter(|state| *state != v1::OriginalState::Unspecified)
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::types::error::{Error, all_stored};

    fn stored(sequence: u64) -> PublishOutcome {
        let handle = v1::Handle { sequence, ..Default::default() };
        PublishOutcome::from(v1::PublishResult {
            handle: Some(handle),
            outcome: v1::PublishOutcome::Stored.into(),
            ..Default::default()
        })
    }

    fn rejected() -> PublishOutcome {
        PublishOutcome::from(v1::PublishResult {
            outcome: v1::PublishOutcome::Rejected.into(),
            rejected_by: "full".into(),
            ..Default::default()
        })
    }

    #[test]
    fn duplicate_is_a_distinct_outcome_that_counts_as_stored() {
        let outcome = PublishOutcome::from(v1::PublishResult {
            handle: Some(v1::Handle { sequence: 7, ..Default::default() }),
            outcome: v1::PublishOutcome::Duplicate.into(),
            duplicate: true,
            original_state: v1::OriginalState::Leased.into(),
            ..Default::default()
        });
        let PublishOutcome::Duplicate(first) = outcome.clone() else { panic!("{outcome:?}") };
        assert_eq!((first.handle.sequence, first.original_state), (7, Some(v1::OriginalState::Leased)));
        assert_eq!(all_stored(vec![outcome, stored(8)]).unwrap().len(), 2);
    }

    #[test]
    fn single_unstored_message_returns_its_specific_error() {
        assert!(matches!(all_stored(vec![rejected()]), Err(Error::Rejected { queue, .. }) if queue == "full"));
        let unroutable = PublishOutcome::from(v1::PublishResult {
            outcome: v1::PublishOutcome::Unroutable.into(),
            ..Default::default()
        });
        assert!(matches!(all_stored(vec![unroutable]), Err(Error::Unroutable(_))));
    }

    #[test]
    fn a_partly_stored_batch_reports_each_outcome() {
        let Err(Error::NotAllStored { outcomes }) = all_stored(vec![stored(1), rejected()]) else {
            panic!("expected `NotAllStored`")
        };
        assert!(outcomes[0].is_stored() && !outcomes[1].is_stored());
        assert_eq!(all_stored(vec![stored(1), stored(2)]).unwrap().len(), 2);
    }

    #[test]
    fn result_without_a_handle_is_not_stored() {
        let stored = v1::PublishOutcome::Stored.into();
        let outcome = PublishOutcome::from(v1::PublishResult { outcome: stored, ..Default::default() });
        assert!(!outcome.is_stored());
    }
}
