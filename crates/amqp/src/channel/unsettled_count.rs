//! Counts the unsettled deliveries of a connection. If the client crashes, any one of them may be the cause.

use std::sync::Arc;
use std::sync::atomic::{AtomicUsize, Ordering};

/// One channel's part of its connection's count.
///
/// Dropping it leaves the total unchanged, so that the channels of a lost connection can close in any order.
#[derive(Debug)]
pub struct UnsettledCount {
    connection: Arc<AtomicUsize>,
    channel: usize,
}

impl UnsettledCount {
    pub fn new(connection: Arc<AtomicUsize>) -> UnsettledCount {
        UnsettledCount { connection, channel: 0 }
    }

    /// Sets the number of unsettled deliveries on this channel.
    pub fn set(&mut self, count: usize) {
        if count != self.channel {
            // Atomic addition wraps, so this also subtracts.
            self.connection.fetch_add(count.wrapping_sub(self.channel), Ordering::Relaxed);
            self.channel = count;
        }
    }

    /// Adds a delivery that was still being sent when the connection was lost.
    pub fn add_interrupted(&self) {
        self.connection.fetch_add(1, Ordering::Relaxed);
    }

    /// Returns the number of unsettled deliveries on all channels.
    pub fn total(&self) -> usize {
        self.connection.load(Ordering::Relaxed)
    }
}
