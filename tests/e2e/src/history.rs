//! Records the events that producers and consumers observe, and checks them against the delivery guarantees.
//!
//! Every client writes to a [`Recorder`] during a test. [`History::check`] then verifies the history, treating the
//! servers as a black box. Unless noted otherwise, times are in microseconds since the Unix epoch, from the host clock
//! that clients and servers share.

use std::collections::BTreeMap;
use std::fmt;
use std::ops::Range;
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};
use std::time::Duration;

use crate::report::{Distribution, milliseconds};
use dwell_test_support::environment::now_us;

/// The grace period for deliveries that were still in a socket buffer when the server was killed. If the host stalled,
/// the checker adds the duration of the stall.
const RECEIVED_AFTER_KILL_US: u64 = 100_000;
/// How long redeliveries are tolerated after an acknowledgement is confirmed, since the client may already have
/// buffered one. If the host stalls, the checker extends this period by the length of the stall. A redelivery after
/// this period means that the server lost the acknowledgement.
const ACKNOWLEDGED_GRACE_US: u64 = 1_000_000;
/// The maximum amount by which a server-reported due time may lag behind the host's clock. A newly joined node
/// estimates cluster time conservatively, so its estimate lags by the network delay of its clock samples. This
/// tolerance does not apply to the check for early delivery.
const CLUSTER_TIME_LAG_MS: u64 = 50;

/// The delivery time that a producer requested.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Due {
    /// A delay in milliseconds, counted from when the message is stored.
    AfterMs(u64),
    /// An absolute time, in milliseconds since the Unix epoch.
    AtMs(u64),
}

/// A message as observed by its producer.
#[derive(Debug, Clone)]
pub struct Published {
    /// The requested delivery time.
    pub due: Due,
    /// The time just before the message was passed to the client.
    pub sent_at_us: u64,
    /// The time at which the publish was confirmed. If `None`, the message may or may not have been stored.
    pub confirmed_at_us: Option<u64>,
}

/// A delivery as observed by its consumer.
#[derive(Debug, Clone)]
pub struct Delivered {
    /// The message ID.
    pub id: u64,
    /// The index of the consumer that received the message.
    pub consumer: usize,
    /// The time at which the message was received.
    pub received_at_us: u64,
    /// The time at which the message became ready, as reported by the server.
    pub ready_at_ms: u64,
    /// The number of earlier deliveries, as reported by the server.
    pub delivery_count: u32,
    /// The time at which the acknowledgement was confirmed, or `None` if it never was.
    pub acknowledged_at_us: Option<u64>,
}

/// All events recorded during a test.
#[derive(Debug, Clone, Default)]
pub struct History {
    /// The published messages, by ID.
    pub published: BTreeMap<u64, Published>,
    /// The deliveries, in the order they were received.
    pub delivered: Vec<Delivered>,
    /// The times at which servers were killed.
    pub kills_us: Vec<u64>,
    /// The longest scheduling delay that any consumer experienced. A delivery may have waited this long before being
    /// read.
    pub woke_late_us: u64,
}

/// A handle for recording a history. Clones share the same history.
#[derive(Debug, Clone, Default)]
pub struct Recorder {
    history: Arc<Mutex<History>>,
}

/// The index of a delivery in the recorded history.
#[derive(Debug, Clone, Copy)]
pub struct DeliveryIndex(usize);

impl Recorder {
    fn lock(&self) -> MutexGuard<'_, History> {
        // Ignore poisoning, because a panic does not invalidate the events that are already recorded.
        self.history.lock().unwrap_or_else(PoisonError::into_inner)
    }

    /// Records a publish. Call this before passing the message to the client.
    pub fn sent(&self, id: u64, due: Due) {
        let published = Published { due, sent_at_us: now_us(), confirmed_at_us: None };
        self.lock().published.insert(id, published);
    }

    /// Records that a publish was confirmed.
    pub fn confirmed(&self, id: u64) {
        let now = now_us();
        if let Some(published) = self.lock().published.get_mut(&id) {
            published.confirmed_at_us = Some(now);
        }
    }

    /// Records a delivery and returns its index.
    pub fn received(&self, delivered: Delivered) -> DeliveryIndex {
        let mut history = self.lock();
        history.delivered.push(delivered);
        DeliveryIndex(history.delivered.len() - 1)
    }

    /// Records that the acknowledgement of a delivery was confirmed.
    pub fn acknowledged(&self, delivery: DeliveryIndex) {
        let now = now_us();
        if let Some(delivered) = self.lock().delivered.get_mut(delivery.0) {
            delivered.acknowledged_at_us = Some(now);
        }
    }

    /// Records that a server is being killed, and returns the current time. Call this just before killing the server.
    pub fn killed(&self) -> u64 {
        let now = now_us();
        self.lock().kills_us.push(now);
        now
    }

    /// Records how much later than scheduled a consumer task woke up.
    pub fn woke_late(&self, by: Duration) {
        let mut history = self.lock();
        history.woke_late_us = history.woke_late_us.max(u64::try_from(by.as_micros()).unwrap_or(u64::MAX));
    }

    /// Returns the number of confirmed messages and the number of deliveries.
    pub fn progress(&self) -> (usize, usize) {
        let history = self.lock();
        let confirmed = history.published.values().filter(|published| published.confirmed_at_us.is_some()).count();
        (confirmed, history.delivered.len())
    }

    /// Returns the IDs of confirmed messages that have not been delivered yet.
    pub fn missing(&self) -> Vec<u64> {
        self.lock().missing()
    }

    /// Returns a copy of the history so far.
    pub fn history(&self) -> History {
        self.lock().clone()
    }
}

impl History {
    /// Returns the IDs of confirmed messages that were never delivered.
    pub fn missing(&self) -> Vec<u64> {
        let received: std::collections::BTreeSet<u64> = self.delivered.iter().map(|delivered| delivered.id).collect();
        let confirmed = self.published.iter().filter(|(_, published)| published.confirmed_at_us.is_some());
        confirmed.map(|(id, _)| *id).filter(|id| !received.contains(id)).collect()
    }

    /// Checks the history for violations. Messages that were due within the `unmeasured` time ranges are excluded from
    /// [`Verdict::lateness`], but are still checked.
    pub fn check(&self, unmeasured: &[Range<u64>]) -> Verdict {
        let mut verdict = Verdict {
            sent: self.published.len(),
            confirmed: self.published.values().filter(|published| published.confirmed_at_us.is_some()).count(),
            confirm_latency: self.confirm_latency(),
            deliveries: self.delivered.len(),
            longest_confirm_gap_us: self.longest_confirm_gap_us(),
            ..Verdict::default()
        };
        verdict.violations.extend(self.missing().into_iter().map(Violation::Lost));
        let mut lateness = Vec::with_capacity(self.delivered.len());
        let began_us = self.published.values().map(|published| published.sent_at_us).min().unwrap_or(0);
        for (id, deliveries) in self.deliveries_by_message() {
            let Some(published) = self.published.get(&id) else {
                verdict.violations.push(Violation::NeverSent(id));
                continue;
            };
            verdict.violations.extend(deliveries.iter().filter_map(|delivered| early(published, delivered)));
            let first = deliveries[0];
            verdict.violations.extend(wrong_due(published, first));
            let due_us = first.ready_at_ms * 1000;
            if !unmeasured.iter().any(|span| span.contains(&due_us)) {
                let late_us = first.received_at_us.saturating_sub(due_us);
                lateness.push(late_us);
                let second = due_us.saturating_sub(began_us) / 1_000_000;
                let worst = verdict.worst_lateness_by_second.entry(second).or_default();
                *worst = late_us.max(*worst);
            }
            self.check_duplicates(&deliveries, &mut verdict);
        }
        verdict.lateness = Distribution::new(lateness);
        verdict
    }

    /// Groups the deliveries by message ID. Each group is non-empty and sorted by the time of receipt.
    fn deliveries_by_message(&self) -> BTreeMap<u64, Vec<&Delivered>> {
        let mut by_message: BTreeMap<u64, Vec<&Delivered>> = BTreeMap::new();
        for delivered in &self.delivered {
            by_message.entry(delivered.id).or_default().push(delivered);
        }
        for deliveries in by_message.values_mut() {
            deliveries.sort_by_key(|delivered| delivered.received_at_us);
        }
        by_message
    }

    fn check_duplicates(&self, deliveries: &[&Delivered], verdict: &mut Verdict) {
        for pair in deliveries.windows(2) {
            if self.may_repeat(pair[0], pair[1]) {
                verdict.allowed_duplicates += 1;
            } else {
                let id = pair[1].id;
                verdict.violations.push(Violation::Duplicate { id, at_us: pair[1].received_at_us });
            }
        }
    }

    /// Returns `true` if a server was killed before the first delivery was acknowledged, in which case a redelivery is
    /// allowed.
    fn may_repeat(&self, first: &Delivered, second: &Delivered) -> bool {
        let acknowledged = first.acknowledged_at_us.unwrap_or(u64::MAX);
        let undone = second.received_at_us > acknowledged.saturating_add(ACKNOWLEDGED_GRACE_US + self.woke_late_us);
        let explained = self.kills_us.iter().any(|kill| {
            let leased = first.received_at_us <= kill + RECEIVED_AFTER_KILL_US + self.woke_late_us;
            leased && acknowledged > *kill && second.received_at_us > *kill
        });
        explained && !undone
    }

    fn confirm_latency(&self) -> Distribution {
        let latency = |published: &Published| Some(published.confirmed_at_us?.saturating_sub(published.sent_at_us));
        Distribution::new(self.published.values().filter_map(latency).collect())
    }

    /// Returns the longest interval between two consecutive publish confirmations.
    fn longest_confirm_gap_us(&self) -> u64 {
        let mut confirms: Vec<u64> =
            self.published.values().filter_map(|published| published.confirmed_at_us).collect();
        confirms.sort_unstable();
        confirms.windows(2).map(|pair| pair[1] - pair[0]).max().unwrap_or(0)
    }
}

/// Returns a violation if the message was delivered before the requested time.
fn early(published: &Published, delivered: &Delivered) -> Option<Violation> {
    let due_us = match published.due {
        Due::AtMs(at_ms) => at_ms * 1000,
        // The delay starts when the message is stored, which cannot be earlier than the send time. Round the send time
        // down, because the server's clock has millisecond resolution.
        Due::AfterMs(delay_ms) => (published.sent_at_us / 1000 + delay_ms) * 1000,
    };
    let early_us = due_us.checked_sub(delivered.received_at_us).filter(|early| *early > 0)?;
    Some(Violation::Early { id: delivered.id, by_us: early_us })
}

/// Returns a violation if the due time reported by the server differs from the one that the producer requested. This
/// matters because lateness is measured from the reported time.
fn wrong_due(published: &Published, delivered: &Delivered) -> Option<Violation> {
    let stored_from_ms = (published.sent_at_us / 1000).saturating_sub(CLUSTER_TIME_LAG_MS);
    let stored_to_ms = published.confirmed_at_us.map(|confirmed| confirmed.div_ceil(1000));
    let possible = match published.due {
        Due::AfterMs(delay_ms) => {
            stored_from_ms + delay_ms..=stored_to_ms.map_or(u64::MAX, |stored_ms| stored_ms + delay_ms)
        }
        Due::AtMs(at_ms) => at_ms.max(stored_from_ms)..=stored_to_ms.map_or(u64::MAX, |stored_ms| at_ms.max(stored_ms)),
    };
    let ready_at_ms = delivered.ready_at_ms;
    // For a due time in the past, the server may report either the requested time or the time it stored the message.
    let as_asked = matches!(published.due, Due::AtMs(at_ms) if at_ms == ready_at_ms);
    (!possible.contains(&ready_at_ms) && !as_asked).then_some(Violation::WrongDue { id: delivered.id, ready_at_ms })
}

/// A violation of a delivery guarantee.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum Violation {
    /// A message was confirmed but never delivered.
    Lost(u64),
    /// A message was delivered but never published.
    NeverSent(u64),
    /// A message was delivered before it was due.
    Early {
        /// The message ID.
        id: u64,
        /// How early the message was delivered, in microseconds.
        by_us: u64,
    },
    /// The server reported a due time that does not match the request.
    WrongDue {
        /// The message ID.
        id: u64,
        /// The due time that the server reported.
        ready_at_ms: u64,
    },
    /// A message was redelivered, although no server was killed while the message was awaiting acknowledgement.
    Duplicate {
        /// The message ID.
        id: u64,
        /// The time of the redelivery.
        at_us: u64,
    },
}

/// The result of checking a history.
#[derive(Debug, Clone, Default)]
pub struct Verdict {
    /// The number of messages sent.
    pub sent: usize,
    /// The number of messages confirmed.
    pub confirmed: usize,
    /// The time from sending a message until the server confirms it.
    pub confirm_latency: Distribution,
    /// The number of deliveries, including redeliveries.
    pub deliveries: usize,
    /// The number of legitimate redeliveries caused by killing a server.
    pub allowed_duplicates: usize,
    /// The delay between each message's due time and its first delivery.
    pub lateness: Distribution,
    /// The maximum delivery lateness in each one-second interval since the first publish. Messages are assigned to
    /// intervals by their due time.
    pub worst_lateness_by_second: BTreeMap<u64, u64>,
    /// The longest interval between two consecutive publish confirmations.
    pub longest_confirm_gap_us: u64,
    /// All violations found.
    pub violations: Vec<Violation>,
}

impl fmt::Display for Verdict {
    fn fmt(&self, formatter: &mut fmt::Formatter<'_>) -> fmt::Result {
        writeln!(formatter, "sent                 {}", self.sent)?;
        writeln!(formatter, "confirmed            {}", self.confirmed)?;
        writeln!(formatter, "confirm latency      {}", self.confirm_latency)?;
        writeln!(formatter, "deliveries           {}", self.deliveries)?;
        writeln!(formatter, "allowed duplicates   {}", self.allowed_duplicates)?;
        writeln!(formatter, "lateness             {}", self.lateness)?;
        let worst = self.worst_lateness_by_second.iter().map(|(second, us)| format!("{second}:{}", us / 1000));
        writeln!(formatter, "worst by second, ms  {}", worst.collect::<Vec<_>>().join(" "))?;
        writeln!(formatter, "longest confirm gap  {}", milliseconds(self.longest_confirm_gap_us))?;
        write!(formatter, "violations           {}", self.violations.len())?;
        for violation in self.violations.iter().take(20) {
            write!(formatter, "\n  {violation:?}")?;
        }
        Ok(())
    }
}

#[cfg(test)]
mod tests;
