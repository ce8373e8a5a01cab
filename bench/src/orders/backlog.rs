//! Decides which orders to publish and recall, so that the backlog keeps its size.

use std::cell::Cell;
use std::time::Duration;

use anyhow::ensure;
use dwell_client::{Client, Publisher, PublisherOptions};

use super::order::{Order, QUEUE};
use crate::workloads::Calls;

/// The number of orders in each request of a fill.
const FILL_BATCH: u64 = 500;
/// The number of concurrent requests of a fill.
const FILL_CONCURRENCY: usize = 8;
/// The inverse of the golden ratio. Steps of this fraction spread most evenly over a range.
const GOLDEN_FRACTION: f64 = 0.618_033_988_749_895;

/// The time for which clients wait. An overloaded server must show as latency, and not as errors or repeated requests.
pub const PATIENCE: Duration = Duration::from_secs(1800);

/// The state of a backlog of orders, which are numbered in publish order.
pub struct Backlog {
    size: u64,
    /// The distance between orders that are recalled in succession. It is coprime with `size`, so it reaches them all.
    stride: u64,
    published: Cell<u64>,
    recalled: Cell<u64>,
}

impl Backlog {
    /// Creates an empty backlog that is full with `size` orders.
    pub fn new(size: u64) -> Backlog {
        let mut stride = (size as f64 * GOLDEN_FRACTION) as u64;
        while greatest_common_divisor(stride, size) > 1 {
            stride += 1;
        }
        Backlog { size, stride, published: Cell::new(0), recalled: Cell::new(0) }
    }

    /// Returns the number of orders in the full backlog.
    pub fn size(&self) -> u64 {
        self.size
    }

    /// Returns the number of orders that are pending once all requests have completed.
    pub fn pending(&self) -> u64 {
        self.published.get() - self.recalled.get()
    }

    /// Returns a new order, which the caller must publish.
    pub fn next_to_publish(&self) -> Order {
        let number = self.published.get();
        self.published.set(number + 1);
        Order::new(number)
    }

    /// Returns a pending order, which the caller must recall.
    ///
    /// The orders of the first fill are shuffled, because neighbors in publish order share cached blocks. Their
    /// replacements follow, oldest first.
    pub fn next_to_recall(&self) -> Order {
        let turn = self.recalled.get();
        self.recalled.set(turn + 1);

        let shuffled = u128::from(turn) * u128::from(self.stride) % u128::from(self.size);
        Order::new(if turn < self.size { shuffled as u64 } else { turn })
    }

    /// Publishes orders at full speed until the backlog is full.
    pub async fn fill(&self, client: &Client) -> anyhow::Result<()> {
        let publisher = client.publisher(PublisherOptions::default());
        let batches = std::iter::from_fn(|| {
            let count = (self.size - self.pending()).min(FILL_BATCH);
            (count > 0).then(|| (0..count).map(|_| self.next_to_publish().in_backlog()).collect::<Vec<_>>())
        });
        let publish = async |batch| {
            publisher.publish(batch).await?.await?;
            anyhow::Ok(())
        };
        Calls::make(batches, FILL_CONCURRENCY, publish).await?;
        self.check(client).await
    }

    /// Publishes one new order, and waits for its confirm.
    pub async fn publish(&self, publisher: &Publisher) -> anyhow::Result<()> {
        publisher.publish_one(self.next_to_publish().in_backlog()).await?;
        Ok(())
    }

    /// Checks that the queue has the expected number of scheduled messages, and no ready ones.
    pub async fn check(&self, client: &Client) -> anyhow::Result<()> {
        let counts = client.queue_counts(QUEUE).await?;
        let expected = self.pending();
        ensure!(
            counts.scheduled == expected && counts.ready == 0,
            "expected {expected} scheduled messages and no ready ones, got {counts:?}"
        );
        Ok(())
    }
}

fn greatest_common_divisor(first: u64, second: u64) -> u64 {
    if second == 0 { first } else { greatest_common_divisor(second, first % second) }
}

#[cfg(test)]
mod tests {
    use std::collections::BTreeSet;

    use super::*;

    #[test]
    fn every_recall_finds_a_pending_order() {
        let backlog = Backlog::new(1000);
        let mut pending: BTreeSet<_> = (0..1000).map(|_| backlog.next_to_publish().id).collect();
        for _ in 0..3000 {
            assert!(pending.remove(&backlog.next_to_recall().id));
            pending.insert(backlog.next_to_publish().id);
        }
        assert_eq!(backlog.pending(), 1000);
    }

    #[test]
    fn consecutive_recalls_are_far_apart_in_publish_order() {
        for size in [200_000, 2_500_000, 10_000_000, 50_000_000] {
            let backlog = Backlog::new(size);
            let mut numbers: Vec<_> =
                (0..100).map(|_| Order::number_in(&backlog.next_to_recall().body).unwrap()).collect();
            numbers.sort_unstable();
            assert!(numbers.windows(2).all(|pair| pair[1] - pair[0] > size / 1000), "{size}: {numbers:?}");
        }
    }
}
