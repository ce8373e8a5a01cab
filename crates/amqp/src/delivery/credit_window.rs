//! The credit of a consumer.
//!
//! A client without a prefetch limit could stop reading, and deliveries would then pile up in the gateway. To prevent
//! this, a consumer's credit is limited to its unacknowledged deliveries plus a read-ahead window. The window shrinks
//! as messages get larger.
//!
//! A queue with a length limit or a short TTL drops the part of a burst that its consumers have no credit for. Such
//! consumers get *burst credit*, a large window that does not shrink. The delivery memory pool still limits how much
//! message content they buffer.

use super::consumer_budget::BurstCredit;

/// The API's limit on unacknowledged deliveries per consumer.
const CREDIT_MAX: u32 = 250_000;
/// The value of a prefetch limit that is not set.
pub const UNLIMITED: u32 = u32::MAX;
/// The maximum read-ahead window, in messages.
const AHEAD_MAX: usize = 256;
/// The minimum number of messages to read ahead, regardless of their size.
const AHEAD_MIN: usize = 2;
/// The target size of the read-ahead window, in bytes. It is converted to a message count using the size of the largest
/// message body seen so far.
const AHEAD_BYTES: usize = 4 * 1024 * 1024;
/// The initial size of the read-ahead window, in messages. The window grows by one message with each delivery.
const AHEAD_FIRST: usize = 16;

/// The flow control state of a consumer.
#[derive(Debug)]
pub struct CreditWindow {
    /// The consumer's prefetch limit, or 0 once the consumer has been stopped.
    prefetch: u32,
    /// The burst credit, which is the minimum size of the read-ahead window.
    burst: Option<BurstCredit>,
    /// The credit (limit on unacknowledged deliveries) that was most recently sent to the cluster.
    credit: u32,
    /// The number of deliveries that the client has not yet acked, nacked or rejected.
    unacked: u32,
    /// The number of deliveries so far.
    seen: usize,
    /// The size of the largest body so far, in bytes.
    largest: usize,
}

impl CreditWindow {
    /// Creates the flow control state from the per-consumer and per-channel prefetch limits.
    pub fn new(prefetch: u32, channel_limit: u32, burst: Option<BurstCredit>) -> CreditWindow {
        let prefetch = prefetch.min(CREDIT_MAX);
        let mut window = CreditWindow { prefetch, burst, credit: 0, unacked: 0, seen: 0, largest: 0 };
        window.credit = window.wanted(channel_limit);
        window
    }

    /// Returns the consumer's initial credit.
    pub fn credit(&self) -> u32 {
        self.credit
    }

    /// Returns the highest credit that the consumer can need.
    pub fn credit_max(&self, no_ack: bool) -> u32 {
        if no_ack { AHEAD_MAX.max(self.burst_credit()) as u32 } else { self.prefetch }
    }

    /// Returns the number of deliveries that the client has not settled.
    pub fn unacked(&self) -> u32 {
        self.unacked
    }

    /// Records a delivery with the given body size. With `no_ack`, the client will not settle it.
    pub fn sent(&mut self, bytes: usize, no_ack: bool) {
        self.seen += 1;
        self.largest = self.largest.max(bytes);
        self.unacked += u32::from(!no_ack);
    }

    /// Records that the client has settled a delivery.
    pub fn settled(&mut self) {
        self.unacked = self.unacked.saturating_sub(1);
    }

    /// Takes the credit away for good.
    pub fn stop(&mut self) {
        self.prefetch = 0;
        self.credit = 0;
    }

    /// Returns whether [`Self::stop`] has been called.
    pub fn is_stopped(&self) -> bool {
        self.prefetch == 0
    }

    fn burst_credit(&self) -> usize {
        self.burst.as_ref().map_or(0, |burst| burst.messages)
    }

    /// Returns the size of the read-ahead window, in messages.
    pub fn ahead(&self) -> u32 {
        let fitting = (AHEAD_BYTES / self.largest.max(1)).clamp(AHEAD_MIN, AHEAD_MAX);
        fitting.min(AHEAD_FIRST + self.seen).max(self.burst_credit()) as u32
    }

    fn wanted(&self, limit: u32) -> u32 {
        self.prefetch.min(limit).min(self.unacked + self.ahead())
    }

    /// Recomputes the consumer's credit and returns the new value. Returns `None` if the change is too small to be
    /// worth sending to the cluster.
    pub fn change(&mut self, limit: u32) -> Option<u32> {
        let wanted = self.wanted(limit);
        let left = self.credit.saturating_sub(self.unacked);
        let is_short = wanted > self.credit && left <= self.ahead() / 2;
        let is_too_much = self.credit > self.prefetch.min(limit) || left > 2 * self.ahead();
        (is_short || is_too_much).then(|| {
            self.credit = wanted;
            wanted
        })
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn credit_follows_a_large_backlog_in_both_directions() {
        let mut window = CreditWindow::new(UNLIMITED, UNLIMITED, None);
        window.seen = 200_000;
        window.unacked = 200_000;
        assert_eq!(window.change(UNLIMITED), Some(200_256));
        window.unacked = 0;
        assert_eq!(window.change(UNLIMITED), Some(256));
    }

    #[test]
    fn unlimited_prefetch_grows_for_small_messages() {
        let mut window = CreditWindow::new(UNLIMITED, UNLIMITED, None);
        assert_eq!(window.credit(), 16);
        window.seen = 16;
        window.largest = 1024;
        assert_eq!(window.change(UNLIMITED), Some(32), "credit should double after a full window");
        assert_eq!(window.change(UNLIMITED), None);
        window.seen = 1000;
        window.unacked = 600;
        assert_eq!(window.change(UNLIMITED), Some(856));
        window.unacked = 650;
        assert_eq!(window.change(UNLIMITED), None, "the remaining credit should be sufficient");
        assert_eq!(window.change(10), Some(10), "the channel limit should cap the credit");
        let mut window = CreditWindow {
            credit: 256,
            seen: 1000,
            largest: 16 * 1024 * 1024,
            ..CreditWindow::new(UNLIMITED, UNLIMITED, None)
        };
        assert_eq!(window.change(UNLIMITED), Some(2), "a large message should shrink the window");
    }

    #[test]
    fn raising_the_channel_prefetch_grants_credit() {
        let mut window = CreditWindow::new(UNLIMITED, 8, None);
        window.unacked = 8;
        window.seen = 8;
        assert_eq!((window.credit(), window.change(8), window.change(9)), (8, None, Some(9)));
    }

    #[test]
    fn credit_never_exceeds_the_prefetch_limit() {
        let mut window = CreditWindow::new(5, UNLIMITED, None);
        assert_eq!(window.credit(), 5);
        window.seen = 5;
        window.unacked = 5;
        assert_eq!(window.change(UNLIMITED), None);
    }
}
