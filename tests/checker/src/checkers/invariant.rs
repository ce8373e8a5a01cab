//! The invariants and their violations.

use std::fmt;

use serde::Serialize;

/// A guarantee that the checkers verify.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Serialize)]
#[serde(rename_all = "kebab-case")]
pub enum Invariant {
    /// Invariant 1: no confirmed message is lost.
    Loss,
    /// Invariant 2: no message is delivered before it is due.
    Early,
    /// Invariant 3: every due message is delivered once all faults are healed.
    Late,
    /// Invariant 4: the reported result of a recall, reschedule or expiry is accurate.
    Recall,
    /// Invariant 5: in each queue, a message reaches at most one final state, such as acknowledged or recalled.
    Endings,
    /// Invariant 6: a retried or duplicate publish is stored only once.
    StoredOnce,
    /// Invariant 7: a message has at most one lease at a time, and cannot be acknowledged with a stale lease.
    Leases,
    /// Invariant 8: deliveries respect ordering groups and priorities.
    Order,
    /// Invariant 9: a schedule fires once for each due time.
    Schedules,
    /// Invariant 10: fan-out, dead-lettering and transactions are atomic.
    Atomic,
    /// Invariant 11: replicas have the same state at the same log index.
    Digests,
    /// Invariant 12: cluster time matches real time while a majority of the clocks are correct. Otherwise, it drifts at
    /// a bounded rate.
    Clock,
}

impl Invariant {
    /// All invariants, in numerical order.
    pub const ALL: [Invariant; 12] = [
        Invariant::Loss,
        Invariant::Early,
        Invariant::Late,
        Invariant::Recall,
        Invariant::Endings,
        Invariant::StoredOnce,
        Invariant::Leases,
        Invariant::Order,
        Invariant::Schedules,
        Invariant::Atomic,
        Invariant::Digests,
        Invariant::Clock,
    ];

    /// Returns the number of the invariant, starting at 1.
    pub fn number(self) -> usize {
        self as usize + 1
    }

    /// Returns a one-line description of the invariant.
    pub fn promise(self) -> &'static str {
        match self {
            Invariant::Loss => "no confirmed message is lost",
            Invariant::Early => "nothing is delivered before it is due",
            Invariant::Late => "all due messages are delivered after the last fault",
            Invariant::Recall => "recall results are accurate",
            Invariant::Endings => "each copy has only one final state",
            Invariant::StoredOnce => "duplicate publishes are stored once",
            Invariant::Leases => "leases are exclusive and stale leases cannot acknowledge",
            Invariant::Order => "deliveries respect ordering groups and priorities",
            Invariant::Schedules => "schedules fire once per due time",
            Invariant::Atomic => "fan-out, dead-lettering and transactions are atomic",
            Invariant::Digests => "replicas agree",
            Invariant::Clock => "cluster time follows the majority of the clocks",
        }
    }
}

/// A violation of an invariant.
#[derive(Debug, Clone, PartialEq, Eq, Serialize)]
pub struct Violation {
    /// The invariant that was violated.
    pub invariant: Invariant,
    /// The test-assigned IDs of the affected messages.
    pub messages: Vec<u64>,
    /// The history indexes of the conflicting events, if known.
    pub events: Vec<u64>,
    /// A description of the violation, including the relevant times.
    pub reason: String,
}

impl fmt::Display for Violation {
    fn fmt(&self, formatter: &mut fmt::Formatter<'_>) -> fmt::Result {
        let Violation { invariant, messages, events, reason } = self;
        write!(formatter, "{} {}: {reason}", invariant.number(), invariant.promise())?;
        write!(formatter, " (messages {messages:x?}, events {events:?})")
    }
}

/// Formats a timestamp as seconds since the start of the run. Returns "never" for `u64::MAX`.
pub(super) fn seconds(at_ns: u64) -> String {
    if at_ns == u64::MAX { "never".to_owned() } else { format!("{:.3} s", at_ns as f64 / 1e9) }
}
