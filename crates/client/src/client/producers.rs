//! Producer IDs and sequence numbers that make unary calls idempotent.

use std::time::Duration;

use dwell_proto::v1::{self, ErrorReason};
use parking_lot::Mutex;
use tokio::time::Instant;

use crate::config::options::random_id;
use crate::types::error::Error;

/// The idle time after which the client no longer reuses a producer ID. The server expires idle IDs after 24 hours.
const PRODUCER_IDLE_MAX: Duration = Duration::from_secs(12 * 60 * 60);
/// The maximum number of idle producers in the pool.
const PRODUCERS_MAX: usize = 64;

/// A pool of producer IDs, which the server uses to deduplicate transactions and mutations. A producer ID can be used
/// by only one call at a time, so concurrent calls need separate IDs.
#[derive(Debug, Default)]
pub(crate) struct Producers {
    idle: Mutex<Vec<(v1::ProducerSequence, Instant)>>,
}

impl Producers {
    /// Takes a producer ID from the pool, or creates a new ID. The result includes the last sequence number used.
    pub(crate) fn take(&self, now: Instant) -> v1::ProducerSequence {
        let mut idle = self.idle.lock();
        // The pool is ordered by last use. If the most recently used producer has been idle too long, so have all the
        // others.
        match idle.pop() {
            Some((producer, since)) if now.duration_since(since) < PRODUCER_IDLE_MAX => producer,
            _ => {
                idle.clear();
                new_producer()
            }
        }
    }

    /// Returns a producer to the pool. Call this only after success, because a failed call may or may not have consumed
    /// the sequence number.
    pub(crate) fn release(&self, producer: v1::ProducerSequence, now: Instant) {
        let mut idle = self.idle.lock();
        if idle.len() < PRODUCERS_MAX {
            idle.push((producer, now));
        }
    }
}

/// Returns a producer ID that has not used any sequence number.
pub(crate) fn new_producer() -> v1::ProducerSequence {
    v1::ProducerSequence { producer_id: random_id(), ..Default::default() }
}

/// Returns whether the server has rejected a request's sequence number.
pub(crate) fn rejects_sequence(error: &Error) -> bool {
    use ErrorReason::{ProducerEnded, SequenceGap, SequenceReused, SequenceTooOld};
    matches!(error.reason(), Some(SequenceGap | SequenceTooOld | SequenceReused | ProducerEnded))
}

/// Returns the error to report for a mutation whose retry has failed with `error`.
///
/// Some errors, such as a denied permission, leave the sequence number unused. An earlier attempt may then have taken
/// effect, or may still do so.
pub(crate) fn failed_retry(error: Error) -> Error {
    let is_refusal = matches!(error, Error::NotFound(_) | Error::InvalidArgument(_) | Error::FailedPrecondition(_));
    let covers_every_attempt = is_refusal && !error.hides_earlier_attempt() && !rejects_sequence(&error);
    if covers_every_attempt || error.is_outcome_unknown() {
        return error;
    }
    error.after_uncertain_attempt()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn concurrent_calls_get_distinct_producers_that_are_reused() {
        let producers = Producers::default();
        let now = Instant::now();
        let mut first = producers.take(now);
        let second = producers.take(now);
        assert_ne!(first.producer_id, second.producer_id);
        first.sequence = 1;
        producers.release(first.clone(), now);
        assert_eq!(producers.take(now), first);
        producers.release(second, now);
        producers.release(first.clone(), now);
        let later = producers.take(now + PRODUCER_IDLE_MAX);
        assert_eq!(later.sequence, 0, "idle producers may have expired on the server");
        assert!(producers.idle.lock().is_empty());
    }
}
