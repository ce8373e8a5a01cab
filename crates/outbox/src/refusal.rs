//! The errors that refuse a whole request, and the rows that cause them.

use std::collections::{BTreeMap, BTreeSet};

use dwell_client::{Client, Error, ErrorReason, ProducerSequence, SequencedOutcome, SequencedRequest};
use futures::future::join_all;

use crate::requests::REQUEST_ROWS_MAX;
use crate::row::Row;

/// The number of concurrent requests in a search for culprits.
const CONCURRENCY: usize = 64;
/// The number of parts into which the search splits rows that include a culprit.
const SPLIT: usize = 32;

/// A kind of error for which the relay abandons a request, instead of reconnecting and repeating it.
pub(crate) enum Refusal {
    /// Other rows of the request may succeed on their own.
    SomeRows,
    /// Like [`Refusal::SomeRows`], but the cause is a permission, a queue or an exchange that an operator can add.
    Lacking,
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
            | ErrorReason::KeysDiffer
            | ErrorReason::BatchTooLarge
            | ErrorReason::RequestTooLarge
            | ErrorReason::QueueFull
            | ErrorReason::QueueOwned
            | ErrorReason::InDelayQueue
            // Waiting for a calendar would hold up the rows of the same destination that do not need it.
            | ErrorReason::CalendarNotFound
            | ErrorReason::ExchangeInternal => Some(Refusal::SomeRows),
            ErrorReason::PermissionDenied | ErrorReason::QueueNotFound | ErrorReason::ExchangeNotFound => {
                Some(Refusal::Lacking)
            }
            ErrorReason::LimitReached | ErrorReason::OutOfSpace => Some(Refusal::NoRoom),
            ErrorReason::SequenceReused => Some(Refusal::AlreadySkipped),
            _ => None,
        }
    }
}

/// A search for the publishes that Dwell refuses. An error names only one, and a batch for each would let many of them
/// hold up the outbox.
pub(crate) struct Culprits<'a> {
    pub client: &'a Client,
    /// The sequence number of the refused request, which is used up.
    pub refused: ProducerSequence,
    pub clock_offset_ms: i64,
}

impl Culprits<'_> {
    /// Returns the `rows` that are found to cause errors like `error`, as IDs with their own errors.
    pub async fn find(&self, error: &Error, rows: &[&Row]) -> Result<BTreeMap<i64, Error>, Error> {
        let named = |key: &str| error.failure().and_then(|failure| failure.metadata.get(key));
        Ok(match error.reason() {
            Some(
                ErrorReason::InvalidField
                | ErrorReason::InvalidRequest
                | ErrorReason::KeysDiffer
                | ErrorReason::CalendarNotFound
                | ErrorReason::PermissionDenied,
            ) => self.invalid_or_forbidden(rows).await?,
            Some(ErrorReason::QueueNotFound) => {
                let mut missing = self.missing_queues(rows).await;
                missing.extend(named("queue").map(|queue| (queue, error.clone())));
                rows.iter().filter_map(|row| Some((row.id, missing.get(row.queue.as_ref()?)?.clone()))).collect()
            }
            Some(ErrorReason::ExchangeNotFound) => {
                let rows =
                    rows.iter().filter(|row| row.exchange.is_some() && row.exchange.as_ref() == named("exchange"));
                rows.map(|row| (row.id, error.clone())).collect()
            }
            _ => BTreeMap::new(),
        })
    }

    async fn invalid_or_forbidden(&self, rows: &[&Row]) -> Result<BTreeMap<i64, Error>, Error> {
        let mut found = BTreeMap::new();
        let mut suspects = Vec::from_iter(rows.chunks(REQUEST_ROWS_MAX));
        while !suspects.is_empty() {
            let parts = suspects.split_off(suspects.len().saturating_sub(CONCURRENCY));
            let publish = |part: &[&Row]| part.iter().map(|row| row.to_message(self.clock_offset_ms)).collect();
            let requests = parts.iter().map(|part| SequencedRequest::Publish(publish(part)));
            let errors = join_all(requests.map(|request| dry_run(self.client, &self.refused, request))).await;
            for (part, error) in parts.into_iter().zip(errors) {
                match (part, error?) {
                    (_, None) => {}
                    ([row], Some(error)) => found.extend([(row.id, error)]),
                    (_, Some(_)) => suspects.extend(part.chunks(part.len().div_ceil(SPLIT))),
                }
            }
        }
        Ok(found)
    }

    /// Returns the queues of `rows` that are known not to exist, with their errors.
    async fn missing_queues<'a>(&self, rows: &[&'a Row]) -> BTreeMap<&'a String, Error> {
        let queues: BTreeSet<&String> = rows.iter().filter_map(|row| row.queue.as_ref()).collect();
        let mut missing = BTreeMap::new();
        for queues in Vec::from_iter(queues).chunks(CONCURRENCY) {
            let results = join_all(queues.iter().map(|queue| self.client.describe_queue(*queue))).await;
            for (queue, result) in queues.iter().zip(results) {
                let error = result.err().filter(|error| error.reason() == Some(ErrorReason::QueueNotFound));
                missing.extend(error.map(|error| (*queue, error)));
            }
        }
        missing
    }
}

/// Returns the error for which Dwell finds `request` invalid or forbidden, if any. It checks that first, and then ignores
/// the request, because the sequence number `used` is used up.
pub(crate) async fn dry_run(
    client: &Client,
    used: &ProducerSequence,
    request: SequencedRequest,
) -> Result<Option<Error>, Error> {
    // The producer never has this position, so the request has no effect even if a restore frees its number.
    let producer = ProducerSequence { previous_position: "dry run".into(), ..used.clone() };
    let error = match client.send_sequenced(producer, request).await {
        // The state machine refuses a message that cannot be pushed, or whose calendar gives it no due time.
        Ok(SequencedOutcome::Refused(error))
            if matches!(error.reason(), Some(ErrorReason::InvalidRequest | ErrorReason::CalendarNotFound)) =>
        {
            error
        }
        Ok(_) => return Ok(None),
        Err(error) => error,
    };
    match Refusal::of(&error) {
        Some(Refusal::SomeRows | Refusal::Lacking) => Ok(Some(error)),
        Some(Refusal::NoRoom | Refusal::AlreadySkipped) => Ok(None),
        None => Err(error),
    }
}
