//! On-demand delivery: when to request a message, and when to return one that the application does not take.

use std::time::Duration;

use tokio::time::Instant;

/// The time that a delivery waits for the application before it is returned to the queue.
const HOLD: Duration = Duration::from_millis(50);
/// The upper bound of the extended wait for an application that polls at longer intervals.
const HOLD_MAX: Duration = Duration::from_secs(30);

/// The demand of a consumer in on-demand mode. A consumer has one reader, so it requests one message at a time.
#[derive(Debug, Default)]
pub(super) struct Demand {
    request: Request,
    /// The time at which buffered deliveries are returned to the queue.
    return_at: Option<Instant>,
    /// The arrival time of the last delivery, unless the application took it within [`HOLD`].
    unclaimed_since: Option<Instant>,
}

#[derive(Debug, Default, PartialEq)]
enum Request {
    #[default]
    Idle,
    Unsent,
    Sent,
}

impl Demand {
    /// Records that the application found the buffer empty. Returns `true` if that calls for a new request.
    pub(super) fn want(&mut self) -> bool {
        let is_new = self.request == Request::Idle;
        if is_new {
            self.request = Request::Unsent;
        }
        is_new
    }

    /// Returns `true` once for each request that must be sent.
    pub(super) fn take_request(&mut self) -> bool {
        let is_unsent = self.request == Request::Unsent;
        if is_unsent {
            self.request = Request::Sent;
        }
        is_unsent
    }

    /// Records the arrival of a delivery whose lease ends after `lease_left`.
    pub(super) fn delivered(&mut self, now: Instant, lease_left: Duration) {
        self.request = Request::Idle;
        // An application that polls without waiting would miss every delivery. After a miss, the time between two
        // deliveries is its polling interval, so keep this delivery until the next poll, if the lease allows it.
        let interval = self.unclaimed_since.replace(now).map_or(Duration::ZERO, |missed| now - missed);
        self.return_at = Some(now + (interval * 2).min(lease_left / 2).clamp(HOLD, HOLD_MAX));
    }

    /// Records that the application took a delivery.
    pub(super) fn claimed(&mut self, now: Instant) {
        // A late claim keeps the extended wait. Otherwise, periodic polling would miss every other delivery and waste
        // half of the queue's rate limit.
        self.unclaimed_since = self.unclaimed_since.filter(|&arrived| now > arrived + HOLD);
    }

    pub(super) fn return_at(&self) -> Option<Instant> {
        self.return_at
    }

    /// Returns `true` if the buffer must be returned now. A caller that `is_receiving` has been woken already and only
    /// needs time to run.
    pub(super) fn expire(&mut self, now: Instant, is_receiving: bool) -> bool {
        if self.return_at.is_none_or(|at| now < at) {
            return false;
        }
        self.return_at = is_receiving.then(|| now + HOLD);
        !is_receiving
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const SECOND: Duration = Duration::from_secs(1);

    #[test]
    fn repeated_polls_share_one_request() {
        let mut demand = Demand::default();
        assert!(!demand.take_request());
        assert!(demand.want() && demand.take_request());
        assert!(!demand.want() && !demand.take_request());
        demand.delivered(Instant::now(), Duration::MAX);
        assert!(!demand.take_request() && demand.want());
    }

    #[test]
    fn a_delivery_is_returned_only_if_no_caller_is_waiting() {
        let mut demand = Demand::default();
        let start = Instant::now();
        demand.delivered(start, Duration::MAX);
        assert!(!demand.expire(start, false));
        assert!(!demand.expire(start + HOLD, true));
        assert!(demand.expire(start + HOLD * 2, false));
    }

    #[test]
    fn after_a_miss_a_delivery_waits_for_the_next_poll_within_half_its_lease() {
        let mut demand = Demand::default();
        let start = Instant::now();
        demand.delivered(start, Duration::MAX);
        demand.delivered(start + SECOND, Duration::MAX);
        assert_eq!(demand.return_at(), Some(start + SECOND * 3));
        demand.claimed(start + SECOND * 2);
        demand.delivered(start + SECOND * 5, SECOND * 2);
        assert_eq!(demand.return_at(), Some(start + SECOND * 6));
        demand.claimed(start + SECOND * 5);
        demand.delivered(start + SECOND * 7, Duration::MAX);
        assert_eq!(demand.return_at(), Some(start + SECOND * 7 + HOLD));
    }
}
