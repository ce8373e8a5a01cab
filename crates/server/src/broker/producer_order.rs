//! Puts the concurrent calls of a durable producer in sequence order before they are proposed.
//!
//! This only saves retries. The state machine enforces the order by rejecting a gap.

use std::collections::{BTreeMap, HashMap};
use std::sync::Arc;
use std::time::Duration;

use parking_lot::Mutex;
use tokio::sync::oneshot;

/// The longest time for which a call waits for its predecessor, which may have been rejected or lost.
const WAIT_MAX: Duration = Duration::from_millis(500);

/// A replica's durable producers that have calls in flight, by ID. The limits on calls bound its size.
#[derive(Clone, Default)]
pub struct ProducerOrder(Arc<Mutex<HashMap<String, Calls>>>);

#[derive(Default)]
struct Calls {
    count: usize,
    /// The sequence number up to which all requests are known to have been proposed.
    proposed: u64,
    /// The waiting calls, by the number of their predecessor. Dropping a sender wakes its call.
    waiting: BTreeMap<u64, oneshot::Sender<()>>,
}

/// One call's registration in a [`ProducerOrder`].
pub struct OrderedCall<'a> {
    order: &'a ProducerOrder,
    producer_id: &'a str,
    previous: u64,
}

impl ProducerOrder {
    /// Registers a call. Keep the result until the call has been applied.
    pub fn enter<'a>(&'a self, producer_id: &'a str, sequence: u64) -> OrderedCall<'a> {
        self.0.lock().entry(producer_id.to_owned()).or_default().count += 1;
        OrderedCall { order: self, producer_id, previous: sequence.saturating_sub(1) }
    }
}

impl OrderedCall<'_> {
    /// Returns the sequence number up to which all requests are known to have been proposed.
    pub fn proposed(&self) -> u64 {
        self.with_calls(|calls| calls.proposed).unwrap_or_default()
    }

    /// Waits up to [`WAIT_MAX`] for the previous request to be proposed, and returns whether it was.
    pub async fn wait(&self) -> bool {
        let (wake, woken) = oneshot::channel();
        self.with_calls(move |calls| {
            if calls.proposed < self.previous {
                calls.waiting.insert(self.previous, wake);
            }
        });
        tokio::time::timeout(WAIT_MAX, woken).await.is_ok() && self.proposed() >= self.previous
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
        calls.count -= 1;
        if calls.count == 0 {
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
        let (order, proceeded) = (&ProducerOrder::default(), &Mutex::new(Vec::new()));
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
}
