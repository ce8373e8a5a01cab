//! The errors that refuse a whole request, and the rows that cause them.

use dwell_client::{Error, ErrorReason};

use crate::row::Row;

/// A kind of error for which the relay abandons a request, instead of reconnecting and repeating it.
pub(crate) enum Refusal {
    /// Other rows of the request may succeed on their own.
    SomeRows,
    /// The namespace has reached a quota or a watermark.
    NoRoom,
    /// An earlier relay abandoned the request, for a reason that no longer applies.
    AlreadySkipped,
}

impl Refusal {
    pub fn of(error: &Error) -> Option<Refusal> {
        match error.reason()? {
            ErrorReason::InvalidField
            | ErrorReason::InvalidRequest
            | ErrorReason::BatchTooLarge
            | ErrorReason::RequestTooLarge
            | ErrorReason::QueueNotFound
            | ErrorReason::QueueFull
            | ErrorReason::QueueOwned
            | ErrorReason::ExchangeNotFound
            | ErrorReason::ExchangeInternal
            | ErrorReason::PermissionDenied => Some(Refusal::SomeRows),
            ErrorReason::LimitReached | ErrorReason::OutOfSpace => Some(Refusal::NoRoom),
            ErrorReason::SequenceReused => Some(Refusal::AlreadySkipped),
            _ => None,
        }
    }
}

/// Returns the IDs of the `sent` rows that are known to cause `error`, and of the `unsent` publishes that would also.
pub(crate) fn culprits(error: &Error, sent: &[&Row], unsent: &[&Row]) -> Vec<i64> {
    let alone = sent.first().filter(|_| sent.len() == 1);
    let known = alone.or_else(|| sent.get(invalid_index(error)?));
    let named = |key: &str| error.failure().and_then(|failure| failure.metadata.get(key));
    let shares_cause = |row: &Row| match error.reason() {
        Some(ErrorReason::QueueNotFound) => row.queue.is_some() && row.queue.as_ref() == named("queue"),
        Some(ErrorReason::ExchangeNotFound) => row.exchange.is_some() && row.exchange.as_ref() == named("exchange"),
        // A replacement needs further permissions, which depend on the queues that it reaches.
        Some(ErrorReason::PermissionDenied) => {
            alone.is_some_and(|denied| denied.on_conflict.is_none() && denied.destination() == row.destination())
        }
        _ => false,
    };
    let rows = sent.iter().chain(unsent);
    rows.filter(|row| known.is_some_and(|known| known.id == row.id) || shares_cause(row)).map(|row| row.id).collect()
}

/// Returns the index in the path of an invalid field, such as `messages[7].group`.
fn invalid_index(error: &Error) -> Option<usize> {
    let path = &error.failure()?.field_violations.first()?.field;
    path.strip_prefix("messages[")?.split_once(']')?.0.parse().ok()
}

#[cfg(test)]
mod tests {
    use dwell_proto::v1::Failure;

    use super::*;

    #[test]
    fn one_refusal_identifies_as_many_rows_as_it_can() {
        let rows =
            [(0, "a"), (1, "b"), (2, "a")].map(|(id, queue)| Row { id, queue: Some(queue.into()), ..Row::default() });
        let rows = rows.each_ref();
        let blamed = |error: &Error, sent: usize| culprits(error, &rows[..sent], &rows[sent..]);
        let invalid = Error::InvalidArgument(Failure::invalid_field("messages[1].group", "is too long"));
        assert_eq!(blamed(&invalid, 3), [1]);
        let missing = Error::NotFound(Failure::new(ErrorReason::QueueNotFound, "no").with("queue", "a"));
        assert_eq!(blamed(&missing, 2), [0, 2]);
        let denied = Error::PermissionDenied(Failure::new(ErrorReason::PermissionDenied, "no"));
        assert!(blamed(&denied, 2).is_empty());
        assert_eq!(blamed(&denied, 1), [0, 2]);
    }
}
