//! Holds requests for state digests until the replica reaches the requested log index.

use std::collections::BTreeMap;

use dwell_machine::StateDigest;
use dwell_metrics::RegistryExt;
use dwell_storage::state::{Digester, StateStore};
use prometheus::{Histogram, Registry};
use tokio::sync::oneshot;

use crate::raft::error::{AHEAD_MAX, DigestError, WAITING_MAX};
use crate::runtime::blocking;

/// A handle to a requested state digest.
pub struct PendingDigest {
    /// The log index at which the digest is computed.
    pub(crate) index: u64,
    /// A signal that fires when the state machine reaches `index`. It yields an error if the digest will not be
    /// computed.
    pub(crate) begun: oneshot::Receiver<()>,
    /// The channel that delivers the result.
    pub(crate) answer: oneshot::Receiver<Result<StateDigest, DigestError>>,
}

/// The channels used to notify a caller that is waiting for a state digest.
struct Waiting {
    begun: oneshot::Sender<()>,
    answer: oneshot::Sender<Result<StateDigest, DigestError>>,
}

/// The pending digest requests, keyed by log index.
pub(super) struct Digests {
    waiting: BTreeMap<u64, Vec<Waiting>>,
    seconds: Histogram,
}

/// A signal that the digest task has obtained a consistent view of the state store, so later writes cannot affect the
/// digest.
pub(super) type Begun = oneshot::Receiver<()>;

impl Digests {
    pub fn register(registry: &Registry) -> Result<Digests, prometheus::Error> {
        let seconds = registry.histogram(
            "dwell_state_digest_seconds",
            "Time in seconds to hash the entire state of a replica, as requested by `dwell cluster digest`.",
            prometheus::exponential_buckets(0.001, 4.0, 10)?,
        )?;
        Ok(Digests { waiting: BTreeMap::new(), seconds })
    }

    /// Returns the lowest log index for which a digest was requested. The state machine must pause at that index to
    /// start the digest.
    pub fn next_index(&self) -> Option<u64> {
        self.waiting.first_key_value().map(|(index, _)| *index)
    }

    /// Requests a digest as of `index`, which defaults to the next entry. `applied` is the last applied index.
    pub fn request(&mut self, index: Option<u64>, applied: u64) -> Result<PendingDigest, DigestError> {
        let index = index.unwrap_or(applied + 1);
        if index < applied {
            return Err(DigestError::Passed { index, applied });
        }
        if index - applied > AHEAD_MAX {
            return Err(DigestError::TooFarAhead { index, applied });
        }
        self.waiting.retain(|_, waiting| {
            waiting.retain(|waiting| !waiting.answer.is_closed());
            !waiting.is_empty()
        });
        if self.waiting.values().map(Vec::len).sum::<usize>() >= WAITING_MAX {
            return Err(DigestError::TooManyWaiting);
        }
        let (begun, begun_receiver) = oneshot::channel();
        let (answer, answer_receiver) = oneshot::channel();
        self.waiting.entry(index).or_default().push(Waiting { begun, answer });
        Ok(PendingDigest { index, begun: begun_receiver, answer: answer_receiver })
    }

    /// Starts computing a digest if one was requested for log index `applied`, which was just written to `store`. The
    /// caller must not write to the store again until the returned signal resolves.
    pub fn reached(&mut self, applied: u64, store: &StateStore) -> Option<Begun> {
        if self.next_index().is_none_or(|index| index > applied) {
            return None;
        }
        let later = self.waiting.split_off(&(applied + 1));
        let mut reached = std::mem::replace(&mut self.waiting, later);
        let wanted = reached.remove(&applied);
        // These requests cannot be served, because the replica skipped the requested log indexes when it installed a
        // snapshot.
        for (index, waiting) in reached {
            for waiting in waiting {
                let _ = waiting.answer.send(Err(DigestError::Passed { index, applied }));
            }
        }
        wanted.map(|waiting| begin(applied, waiting, store.digester(), self.seconds.clone()))
    }
}

/// Computes the digest on a blocking thread, and sends it to all waiting callers.
fn begin(index: u64, waiting: Vec<Waiting>, digester: Digester, seconds: Histogram) -> Begun {
    let (begun, begun_receiver) = oneshot::channel();
    let hash = move || {
        let _span = tracing::info_span!("state_digest", index).entered();
        let timer = seconds.start_timer();
        let (begun_senders, answers): (Vec<_>, Vec<_>) =
            waiting.into_iter().map(|waiting| (waiting.begun, waiting.answer)).unzip();
        let notify = || {
            // Sending fails only if a caller has stopped waiting.
            std::iter::once(begun).chain(begun_senders).for_each(|begun| {
                let _ = begun.send(());
            });
        };
        let is_wanted = || answers.iter().any(|answer| !answer.is_closed());
        let digest = match digester.digest(notify, is_wanted) {
            Ok(Some(digest)) => Ok(digest),
            Ok(None) => {
                timer.stop_and_discard();
                return;
            }
            Err(error) => Err(DigestError::Unreadable(error.to_string())),
        };
        let elapsed = timer.stop_and_record();
        match &digest {
            Ok(digest) => tracing::info!(%digest, rows = digest.rows, bytes = digest.bytes, elapsed, "state digest"),
            Err(error) => tracing::error!(%error, "failed to compute the state digest"),
        }
        for answer in answers {
            let _ = answer.send(digest.clone());
        }
    };
    // If the runtime is shutting down, the task is dropped, which closes the callers' channels.
    tokio::spawn(blocking::offload(hash));
    begun_receiver
}

#[cfg(test)]
mod tests {
    use bytes::Bytes;
    use dwell_machine::{Store, Table};
    use dwell_storage::state::{StateOptions, StateResources};

    use super::*;

    fn digests() -> Digests {
        Digests::register(&Registry::new()).unwrap()
    }

    fn store(directory: &tempfile::TempDir) -> StateStore {
        StateStore::open(directory.path(), &StateResources::new(StateOptions::default()).unwrap()).unwrap()
    }

    #[tokio::test]
    async fn all_waiters_get_the_digest_of_their_index() {
        let directory = tempfile::tempdir().unwrap();
        let mut digests = digests();
        let mut store = store(&directory);
        let pending = [digests.request(Some(7), 5), digests.request(Some(7), 5), digests.request(None, 5)];
        let [first, second, next] = pending.map(Result::unwrap);
        assert_eq!((next.index, digests.next_index()), (6, Some(6)));
        assert!(digests.reached(5, &store).is_none());

        let of_nothing = dwell_machine::MemoryStore::default().digest();
        digests.reached(6, &store).unwrap().await.unwrap();
        assert_eq!(next.answer.await.unwrap().unwrap(), of_nothing);
        store.put(Table::Queues, b"key", Bytes::from_static(b"value"));
        store.commit(b"7").unwrap();
        digests.reached(7, &store).unwrap().await.unwrap();
        store.put(Table::Queues, b"key", Bytes::from_static(b"later"));
        store.commit(b"8").unwrap();
        first.begun.await.unwrap();
        let digest = first.answer.await.unwrap().unwrap();
        assert_eq!((digest.rows, digest.bytes), (1, 8));
        assert_eq!(second.answer.await.unwrap().unwrap(), digest);
        assert_ne!(digest, of_nothing);
        assert_eq!(digests.next_index(), None);
    }

    #[tokio::test]
    async fn an_index_that_was_passed_or_skipped_by_a_snapshot_is_rejected() {
        let directory = tempfile::tempdir().unwrap();
        let mut digests = digests();
        let store = store(&directory);
        assert!(matches!(digests.request(Some(4), 5), Err(DigestError::Passed { index: 4, applied: 5 })));
        let now = digests.request(Some(5), 5).unwrap();
        digests.reached(5, &store).unwrap().await.unwrap();
        assert!(now.answer.await.unwrap().is_ok());
        let pending = digests.request(Some(6), 5).unwrap();
        assert!(digests.reached(9, &store).is_none());
        assert!(pending.begun.await.is_err());
        assert_eq!(pending.answer.await.unwrap(), Err(DigestError::Passed { index: 6, applied: 9 }));
    }

    #[test]
    fn the_waiter_limit_ignores_cancelled_requests() {
        let mut digests = digests();
        assert!(matches!(digests.request(Some(AHEAD_MAX + 1), 0), Err(DigestError::TooFarAhead { .. })));
        let mut waiting: Vec<_> = (0..WAITING_MAX).map(|_| digests.request(Some(1), 0).unwrap()).collect();
        assert!(matches!(digests.request(Some(2), 0), Err(DigestError::TooManyWaiting)));
        waiting.pop();
        assert!(digests.request(Some(2), 0).is_ok());
    }
}
