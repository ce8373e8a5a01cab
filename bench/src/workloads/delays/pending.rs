//! The backlog of scheduled messages.

use dwell_load::{Due, Produce, Until};

use crate::assignment::Assignment;
use crate::systems::Cluster;
use crate::workloads::defaults::{BODIES, WINDOW, load};
use crate::workloads::measure::{Measurement, measure};
use crate::workloads::units::short;

/// The body size in all delayed-message workloads.
pub(super) const BODY_BYTES: usize = BODIES[0];

pub(super) const HOUR_MS: u64 = 3_600_000;

/// The shortest delay in the backlog. It is long enough that no backlog message becomes due during a measurement.
pub(super) const PENDING_FROM_MS: u64 = 6 * HOUR_MS;

/// The length of the period over which `Spread::Uniform` distributes due times.
pub(super) const UNIFORM_SPAN_MS: u64 = 24 * HOUR_MS;

/// The range of due times for `Spread::Bunched`.
const BUNCHED_SPAN_MS: u64 = 1000;

/// The distribution of the due times of pending messages.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Spread {
    /// Random due times within 24 hours.
    Uniform,
    /// All messages become due within the same second.
    Bunched,
}

/// A backlog of scheduled messages that do not become due during the measurement.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct Pending {
    /// The number of messages.
    pub messages: u64,
    /// The distribution of the messages' due times.
    pub spread: Spread,
}

impl Pending {
    /// An empty backlog.
    pub const NONE: Pending = Pending { messages: 0, spread: Spread::Uniform };

    pub(super) fn name(self) -> String {
        let spread = match self.spread {
            Spread::Uniform => "uniform",
            Spread::Bunched => "bunched",
        };
        format!("{} pending, {spread}", short(self.messages))
    }

    pub(super) fn due(self) -> Due {
        match self.spread {
            // With random due times, new messages are inserted between existing messages instead of being appended.
            Spread::Uniform => Due::After { ms_min: PENDING_FROM_MS, ms_max: PENDING_FROM_MS + UNIFORM_SPAN_MS },
            Spread::Bunched => Due::Within { from_ms: PENDING_FROM_MS, span_ms: BUNCHED_SPAN_MS, shuffled: false },
        }
    }

    pub(super) fn assignment(self, cluster: &Cluster) -> Assignment {
        load(cluster, 1, produce(Until::Messages(self.messages), None, self.due()), None)
    }

    /// Schedules the messages as fast as the cluster confirms them.
    pub(super) async fn schedule(self, cluster: &Cluster) -> anyhow::Result<Measurement> {
        let scheduled = measure(cluster, &self.assignment(cluster)).await?;
        anyhow::ensure!(scheduled.report.failed == 0, "{} publishes failed", scheduled.report.failed);
        Ok(scheduled)
    }
}

pub(super) fn produce(until: Until, rate: Option<f64>, due: Due) -> Produce {
    let (producers, in_flight) = WINDOW;
    Produce { producers, in_flight, body_bytes: BODY_BYTES, until, rate, due: Some(due) }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn pending_messages_are_due_hours_later_for_every_spread() {
        for spread in [Spread::Uniform, Spread::Bunched] {
            let earliest = match (Pending { messages: 1, spread }).due() {
                Due::After { ms_min, .. } => ms_min,
                Due::Within { from_ms, .. } => from_ms,
            };
            assert!(earliest >= 6 * HOUR_MS);
        }
        let pending = Pending { messages: 10_000_000, spread: Spread::Bunched };
        assert_eq!(pending.name(), "10m pending, bunched");
    }
}
