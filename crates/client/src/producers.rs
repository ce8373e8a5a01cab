//! Numbers under which calls are done once, however often they are sent.

use std::time::Duration;

use dwell_proto::v1;
use parking_lot::Mutex;
use tokio::time::Instant;

use crate::options::random_id;

/// A producer that is not used for so long is not used again: the server forgets it after 24 h.
const PRODUCER_IDLE_MAX: Duration = Duration::from_secs(12 * 60 * 60);
/// Producers that are kept for the next calls.
const PRODUCERS_MAX: usize = 64;

/// Producers of a client's transactions and revisions. Each numbers its own, one after the other, so that there are as many
/// as calls are under way at a time.
#[derive(Debug, Default)]
pub(crate) struct Producers {
    idle: Mutex<Vec<(v1::ProducerSequence, Instant)>>,
}

impl Producers {
    /// The producer with its last sequence.
    pub(crate) fn take(&self, now: Instant) -> v1::ProducerSequence {
        let mut idle = self.idle.lock();
        // The one used last is at the end.
        match idle.pop() {
            Some((producer, since)) if now.duration_since(since) < PRODUCER_IDLE_MAX => producer,
            Some(_) => {
                idle.clear();
                v1::ProducerSequence { producer_id: random_id(), ..Default::default() }
            }
            None => v1::ProducerSequence { producer_id: random_id(), ..Default::default() },
        }
    }

    /// After anything but an answer it is not certain whether the number is used: such a producer is not to be given back.
    pub(crate) fn give_back(&self, producer: v1::ProducerSequence, now: Instant) {
        let mut idle = self.idle.lock();
        if idle.len() < PRODUCERS_MAX {
            idle.push((producer, now));
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn concurrent_calls_have_a_producer_each_and_later_ones_use_them_again() {
        let producers = Producers::default();
        let now = Instant::now();
        let (mut first, second) = (producers.take(now), producers.take(now));
        assert_ne!(first.producer_id, second.producer_id);
        first.sequence = 1;
        producers.give_back(first.clone(), now);
        assert_eq!(producers.take(now), first);
        producers.give_back(second, now);
        producers.give_back(first.clone(), now);
        let later = producers.take(now + PRODUCER_IDLE_MAX);
        assert_eq!(later.sequence, 0, "the server may have forgotten the others");
        assert!(producers.idle.lock().is_empty());
    }
}
