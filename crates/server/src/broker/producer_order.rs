//! Puts the concurrent calls of a durable producer in sequence order before they are proposed.
//!
//! This only saves retries. The state machine enforces the order by rejecting a gap.

use std::collections::{BTreeMap, HashMap};
use std::sync::Arc;
use std::time::Duration;

use parking_lot::Mutex;
use tokio::sync::oneshot;

/// The longest time for which a call waits for an earlier request that is absent, and may have been rejected or lost.
const WAIT_MAX: Duration = Duration::from_millis(500);

/// A replica's durable producers that have calls in flight, by ID. The limits on calls bound its size.
#[derive(Clone, Default)]
pub struct ProducerOrder(Arc<Mutex<HashMap<String, Calls>>>);

#[derive(Default)]
struct Calls {
    /// The number of calls in flight with each sequence number.
    entered: BTreeMap<u64, usize>,
    /// The sequence number up to which all requests are known to have been proposed.
    proposed: u64,
    /// The waiting calls, by the number of their predecessor. Dropping a sender wakes its call.
    waiting: BTreeMap<u64, oneshot::Sender<()>>,
}

/// One call's registration in a [`ProducerOrder`].
pub struct OrderedCall<'a> {
    order: &'a ProducerOrder,
    producer_id: &'a str,
    sequence: u64,
    previous: u64,
}

impl ProducerOrder {
    /// Registers a call. Keep the result until the call has been applied.
    pub fn enter<'a>(&'a self, producer_id: &'a str, sequence: u64) -> OrderedCall<'a> {
        *self.0.lock().entry(producer_id.to_owned()).or_default().entered.entry(sequence).or_default() += 1;
        OrderedCall { order: self, producer_id, sequence, previous: sequence.saturating_sub(1) }
    }
}

impl OrderedCall<'_> {
    /// Returns the sequence number up to which all requests are known to have been proposed.
    pub fn proposed(&self) -> u64 {
        self.with_calls(|calls| calls.proposed).unwrap_or_default()
    }

    /// Waits for the previous request to be proposed, and returns whether it was. The wait continues beyond
    /// [`WAIT_MAX`] only while the next request to be proposed is present, for example because it waits for the disk.
    pub async fn wait(&self) -> bool {
        let (wake, mut woken) = oneshot::channel();
        self.with_calls(move |calls| {
            if calls.proposed < self.previous {
                calls.waiting.insert(self.previous, wake);
            }
        });

        while tokio::time::timeout(WAIT_MAX, &mut woken).await.is_err() {
            let has_next = self.with_calls(|calls| calls.entered.contains_key(&calls.proposed.saturating_add(1)));
            if has_next != Some(true) {
                break;
            }
        }
        self.proposed() >= self.previous
    }

    /// Records that all requests up to `sequence` have been proposed.
    pub fn advance(&self, sequence: u64) {
        self.with_calls(|calls| {
            calls.proposed = calls.proposed.max(sequence);
            calls.waiting = calls.waiting.split_off(&sequence.saturating_add(1));
        });
    }

    fn with_calls<T>(&self, run: impl FnOnce(&mut Calls) -> T) -> Option<T> {
        self.order.0.lock().get_mut(self.producer_id).map(run)
    }
}

impl Drop for OrderedCall<'_> {
    fn drop(&mut self) {
        let mut producers = self.order.0.lock();
        let Some(calls) = producers.get_mut(self.producer_id) else { return };
        if let Some(count) = calls.entered.get_mut(&self.sequence) {
            *count -= 1;
            if *count == 0 {
                calls.entered.remove(&self.sequence);
            }
        }

        if calls.entered.is_empty() {
            producers.remove(self.producer_id);
        } else if calls.waiting.get(&self.previous).is_some_and(oneshot::Sender::is_closed) {
            calls.waiting.remove(&self.previous);
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[tokio::test(start_paused = true)]
    async fn calls_proceed_in_order_and_a_gap_times_out() {
        let order = &ProducerOrder::default();
        let proceeded = &Mutex::new(Vec::new());
        let calls = [5, 3, 2, 1].map(|sequence| async move {
            let call = order.enter("p", sequence);
            let is_next = call.wait().await;
            proceeded.lock().push((sequence, is_next));
            call.advance(sequence);
        });
        futures::future::join_all(calls).await;
        assert_eq!(*proceeded.lock(), [(1, true), (2, true), (3, true), (5, false)]);
        assert!(order.0.lock().is_empty());
    }

    #[tokio::test(start_paused = true)]
    async fn calls_wait_for_a_slow_predecessor_until_it_is_proposed_or_cancelled() {
        for is_proposed in [true, false] {
            let order = &ProducerOrder::default();
            let slow = async {
                let call = order.enter("p", 1);
                tokio::time::sleep(10 * WAIT_MAX).await;
                if is_proposed {
                    call.advance(1);
                }
            };
            let later = |sequence| async move {
                let call = order.enter("p", sequence);
                let is_next = call.wait().await;
                if is_next {
                    call.advance(sequence);
                }
                is_next
            };
            assert_eq!(tokio::join!(slow, later(3), later(2)), ((), is_proposed, is_proposed));
        }
    }
}
