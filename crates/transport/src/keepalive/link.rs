//! Client-side failure detection: silence timeouts and in-transit data, shared by all of a client's connections.

use std::sync::Arc;
use std::time::Duration;

use parking_lot::Mutex;
use tokio::time::Instant;

use super::acks::AckScanner;
use super::traffic::{TICK, TRANSIT_MAX, Traffic, transit_time};

/// A node that responds this soon after a timeout was not dead, so the timeout was too short for the link.
const MISTAKE_WINDOW: Duration = Duration::from_secs(10);
/// The factor by which each such mistake raises the timeout during transfers.
const TIMEOUT_FACTOR: u32 = 4;
/// The time after which a raised timeout is reset if no silence has needed it. A 16 MiB message crosses the slowest
/// link in less, so a reset cannot interrupt each of its retries.
const RESET_AFTER: Duration = Duration::from_secs(300);
/// The time for which the link stays busy after data has arrived at either end. It covers the gaps that retransmissions
/// cause, and the time that a node needs to store a large message.
const BUSY_GRACE: Duration = Duration::from_secs(5);

/// A client's link to the nodes. It closes silent connections, and knows whether a slow transfer may be delaying
/// responses. Clones share their state.
#[derive(Debug, Clone)]
pub struct Link {
    timeout: Duration,
    timeout_max: Duration,
    state: Arc<Mutex<State>>,
}

#[derive(Debug)]
struct State {
    busy_until: Instant,
    /// The number of bytes that the open connections have written, and that may not have arrived.
    unconfirmed: u64,
    /// The timeout while the link is busy.
    busy_timeout: Duration,
    /// The last time at which a connection had been silent for the initial timeout.
    silent_at: Instant,
    /// The address and time of the last timeout during a transfer.
    suspect: Option<(String, Instant)>,
}

/// One connection's handle to its [`Link`].
///
/// The library pings when no response data arrives, and has one ping in flight. Each acknowledgement therefore confirms
/// everything that was written before the previous one arrived.
pub(super) struct LinkUser {
    link: Link,
    address: String,
    acks: AckScanner,
    /// Whether an acknowledgement has arrived since the last tick.
    has_ack: bool,
    /// The unconfirmed bytes that were written before the tick of the latest acknowledgement, and since then.
    before_ack: u64,
    since_ack: u64,
}

impl Link {
    /// Creates a link whose connections may be silent for `timeout`. If that proves too short during transfers, it
    /// grows up to `timeout_max` for them.
    pub fn new(timeout: Duration, timeout_max: Duration) -> Link {
        let now = Instant::now();
        let state = State { busy_until: now, unconfirmed: 0, busy_timeout: timeout, silent_at: now, suspect: None };
        Link { timeout, timeout_max: timeout_max.max(timeout), state: Arc::new(Mutex::new(state)) }
    }

    /// Returns whether data may still be in transit, so that a late response is no sign of a failure.
    pub fn is_busy(&self) -> bool {
        Instant::now() < self.state.lock().busy_until
    }

    /// Waits for `duration`, and then for as long as the link [is busy](Self::is_busy).
    pub async fn patience(&self, duration: Duration) {
        tokio::time::sleep(duration).await;
        while self.is_busy() {
            tokio::time::sleep(TICK).await;
        }
    }
}

impl LinkUser {
    pub(super) fn new(link: Link, address: String) -> LinkUser {
        LinkUser { link, address, acks: AckScanner::new(0), has_ack: false, before_ack: 0, since_ack: 0 }
    }

    /// Scans input for the acknowledgements of pings.
    pub(super) fn received(&mut self, input: &[u8]) {
        self.acks.scan(input, |_| self.has_ack = true);
    }

    /// Records the connection's traffic, and returns whether the node still counts as alive.
    pub(super) fn tick(&mut self, traffic: Traffic, silence: Duration) -> bool {
        let now = Instant::now();
        let mut state = self.link.state.lock();
        if std::mem::take(&mut self.has_ack) {
            state.unconfirmed -= self.before_ack;
            self.before_ack = self.since_ack;
            self.since_ack = 0;
            state.busy_until = state.busy_until.min(now + BUSY_GRACE + transit_time(state.unconfirmed));
        }
        self.since_ack += traffic.written;
        state.unconfirmed += traffic.written;
        if traffic.is_transfer() {
            let uploaded = (state.busy_until.max(now) + transit_time(traffic.written)).min(now + TRANSIT_MAX);
            let downloaded = (state.busy_until.max(now) + transit_time(traffic.read)).min(now + BUSY_GRACE);
            state.busy_until = uploaded.max(downloaded);
        }
        if silence >= self.link.timeout {
            state.silent_at = now;
        } else if now - state.silent_at >= RESET_AFTER {
            state.busy_timeout = self.link.timeout;
        }
        if traffic.read > 0
            && let Some((_, since)) = state.suspect.take_if(|(address, _)| *address == self.address)
            && now - since < MISTAKE_WINDOW
        {
            state.busy_timeout = (state.busy_timeout * TIMEOUT_FACTOR).min(self.link.timeout_max);
        }
        let is_busy = now < state.busy_until;
        let is_alive = silence < if is_busy { state.busy_timeout } else { self.link.timeout };
        if !is_alive && is_busy {
            state.suspect = Some((self.address.clone(), now));
        }
        is_alive
    }
}

impl Drop for LinkUser {
    fn drop(&mut self) {
        self.link.state.lock().unconfirmed -= self.before_ack + self.since_ack;
    }
}
