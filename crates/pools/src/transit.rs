//! Tracks deliveries from the time that they are queued until they are written to the client's connection.
//!
//! On a slow link, this can take longer than a lease lasts. Such leases are extended, and a delivery that the client
//! cannot have received uses no attempt.

use std::collections::VecDeque;
use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};
use std::time::Duration;

use bytes::Bytes;
use tokio::sync::Notify;
use tokio::time::Instant;

use crate::delivery::guarded;

/// The interval at which the leases of a response in transit are extended.
pub const EXTEND_INTERVAL: Duration = Duration::from_millis(400);
/// The size of the pieces in which progress is measured. Smaller pieces would need more system calls.
const PIECE_BYTES: usize = 256 * 1024;
/// The time in transit after which leases are extended.
const DELAYED_AFTER: Duration = Duration::from_millis(200);
/// The time in which the client must read another [`PIECE_BYTES`]. Otherwise, its leases are left to expire.
const STALLED_AFTER: Duration = Duration::from_secs(10);
/// The time in transit after which a disconnect is blamed on the link. An earlier one may be the client's reaction to
/// the size of the message, such as running out of memory, which must use an attempt or it would repeat forever.
const SLOW_AFTER: Duration = Duration::from_secs(1);

/// The number of delivery bytes of one call that have reached each stage.
#[derive(Debug, Default)]
pub struct Progress {
    queued: AtomicU64,
    /// The bytes that the front end has taken. The client cannot have received any others.
    taken: AtomicU64,
    /// The bytes that the front end has written or discarded.
    written: AtomicU64,
    on_written: Notify,
}

/// A guard that counts a piece as written when the front end drops it.
struct Piece(Arc<Progress>, u64);

impl Drop for Piece {
    fn drop(&mut self) {
        self.0.written.fetch_add(self.1, Ordering::Relaxed);
        self.0.on_written.notify_one();
    }
}

impl Progress {
    /// Records that `bytes` more wait for the front end.
    pub fn queue(&self, bytes: usize) {
        self.queued.fetch_add(bytes as u64, Ordering::Relaxed);
    }

    /// Waits until a piece has been written since the previous call. Cancel safe.
    pub async fn written(&self) {
        self.on_written.notified().await;
    }

    /// Removes the next piece from `data`, for the front end to write.
    pub fn take(self: &Arc<Self>, data: &mut Bytes) -> Bytes {
        let piece = if data.len() > PIECE_BYTES { data.split_to(PIECE_BYTES) } else { std::mem::take(data) };
        let bytes = piece.len() as u64;
        self.taken.fetch_add(bytes, Ordering::Relaxed);
        guarded(piece, Piece(self.clone(), bytes))
    }
}

/// The deliveries of one call that have not been written yet, oldest first.
pub struct Transit<T> {
    progress: Arc<Progress>,
    entries: VecDeque<Entry<T>>,
    /// The number of whole multiples of [`PIECE_BYTES`] that have been written.
    pieces: u64,
    /// The time at which `pieces` last grew, or at which the client last had nothing to read.
    progress_at: Instant,
}

struct Entry<T> {
    delivery: T,
    since: Instant,
    /// The position in the output by which the delivery is complete, or `None` until all of it has been queued.
    end: Option<u64>,
}

impl<T> Entry<T> {
    fn is_within(&self, bytes: u64) -> bool {
        self.end.is_some_and(|end| end <= bytes)
    }
}

impl<T> Transit<T> {
    /// Creates an empty list for the call that reports to `progress`.
    pub fn new(progress: Arc<Progress>) -> Transit<T> {
        Transit { progress, entries: VecDeque::new(), pieces: 0, progress_at: Instant::now() }
    }

    /// Adds a delivery that is about to be queued.
    pub fn push(&mut self, delivery: T) {
        self.forget_written();
        let since = Instant::now();
        if self.entries.is_empty() {
            self.progress_at = since;
        }
        self.entries.push_back(Entry { delivery, since, end: None });
    }

    /// Records that all deliveries that were added have been queued.
    pub fn queued(&mut self) {
        let end = Some(self.progress.queued.load(Ordering::Relaxed));
        self.entries.iter_mut().rev().take_while(|entry| entry.end.is_none()).for_each(|entry| entry.end = end);
        self.forget_written();
    }

    /// Drops the deliveries that have been written.
    pub fn forget_written(&mut self) {
        let written = self.progress.written.load(Ordering::Relaxed);
        let pieces = written / PIECE_BYTES as u64;
        if pieces > self.pieces {
            self.pieces = pieces;
            self.progress_at = Instant::now();
        }
        while self.entries.pop_front_if(|entry| entry.is_within(written)).is_some() {}
    }

    /// Returns whether the client is still reading, but too slowly to have received every delivery.
    pub fn is_delayed(&mut self) -> bool {
        self.forget_written();
        let is_late = self.entries.front().is_some_and(|entry| entry.since.elapsed() >= DELAYED_AFTER);
        is_late && self.progress_at.elapsed() < STALLED_AFTER
    }

    /// Returns whether every delivery had been written at the last check.
    pub fn is_empty(&self) -> bool {
        self.entries.is_empty()
    }

    /// Returns the deliveries that had not been written at the last check.
    pub fn iter(&self) -> impl Iterator<Item = &T> {
        self.entries.iter().map(|entry| &entry.delivery)
    }

    /// Returns the deliveries that the client cannot have received.
    pub fn unsent(&self) -> impl Iterator<Item = &T> {
        self.untaken().map(|entry| &entry.delivery)
    }

    /// Returns whether a disconnect now would interrupt a slow transfer.
    pub fn is_slow(&self) -> bool {
        self.untaken().next().is_some_and(|entry| entry.since.elapsed() >= SLOW_AFTER)
    }

    fn untaken(&self) -> impl Iterator<Item = &Entry<T>> {
        let taken = self.progress.taken.load(Ordering::Relaxed);
        self.entries.iter().filter(move |entry| !entry.is_within(taken))
    }
}

#[cfg(test)]
mod tests {
    use tokio::time::advance;

    use super::*;

    /// Returns the transit of one delivery of two pieces.
    fn queued() -> (Transit<()>, Arc<Progress>, Bytes) {
        let progress = Arc::new(Progress::default());
        let data = Bytes::from(vec![0; PIECE_BYTES + 1]);
        let mut transit = Transit::new(progress.clone());
        transit.push(());
        progress.queue(data.len());
        transit.queued();
        (transit, progress, data)
    }

    #[tokio::test(start_paused = true)]
    async fn a_delivery_is_delayed_until_it_is_written_unless_the_client_stops_reading() {
        let (mut transit, progress, mut data) = queued();
        assert!(!transit.is_delayed());
        advance(DELAYED_AFTER).await;
        assert!(transit.is_delayed());
        advance(STALLED_AFTER).await;
        assert!(!transit.is_delayed());
        drop(progress.take(&mut data.split_to(1)));
        assert!(!transit.is_delayed(), "a trickle is not progress");
        drop(progress.take(&mut data.split_to(PIECE_BYTES - 1)));
        let last = progress.take(&mut data);
        assert!(transit.is_delayed());
        drop(last);
        assert!(!transit.is_delayed() && transit.is_empty());
    }

    #[tokio::test(start_paused = true)]
    async fn only_a_long_and_incomplete_transfer_excuses_a_disconnect() {
        let (transit, progress, mut data) = queued();
        drop(progress.take(&mut data));
        assert!(!transit.is_slow());
        advance(SLOW_AFTER).await;
        assert!(transit.is_slow());
        let _unwritten = progress.take(&mut data);
        assert!(!transit.is_slow() && transit.unsent().next().is_none());
    }
}
