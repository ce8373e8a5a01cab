//! Counts the waiting and leased messages that KEDA uses to decide how many workers to run.

use std::iter::Sum;
use std::ops::Add;

use dwell_machine::{Machine, StoreError, StoreRead};

use crate::broker::validate::Scaling;

/// The number of messages that are waiting for a worker or being processed.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
pub struct Demand {
    /// The number of messages that are ready or will become due within the configured lead time.
    pub waiting: u64,
    /// The number of messages that are leased to consumers.
    pub leased: u64,
}

impl Demand {
    /// Returns the current workload of a queue, or `None` if the queue does not exist.
    ///
    /// A paused queue delivers nothing, so its workload includes only leased messages. Retained dead letters never
    /// count, because no consumer can receive them.
    pub fn at_hand(machine: &Machine, queue: &str) -> Option<Demand> {
        let view = machine.queue(queue)?;
        let waiting = if view.settings.paused { 0 } else { view.counts.ready };
        Some(Demand { waiting, leased: view.counts.leased })
    }

    /// Returns the workload of a queue, including messages that will become due within the lead time. Reads a few
    /// hundred database records, regardless of the number of messages.
    ///
    /// Overdue messages are counted even if they are still marked as scheduled. This matters when there is no leader,
    /// because only a leader can mark them as ready.
    pub fn soon(
        machine: &Machine,
        store: &impl StoreRead,
        queue: &str,
        now_ms: u64,
        lead_time_ms: u64,
    ) -> Result<Option<Demand>, StoreError> {
        let (Some(view), Some(at_hand)) = (machine.queue(queue), Demand::at_hand(machine, queue)) else {
            return Ok(None);
        };
        if view.settings.paused {
            return Ok(Some(at_hand));
        }
        let forecast = machine.forecast(store, queue, now_ms, &[lead_time_ms])?;
        let due = forecast
            .into_iter()
            .flat_map(|forecast| forecast.due)
            .map(|due| due.messages.saturating_add(due.firings))
            .sum();
        Ok(Some(at_hand + Demand { waiting: due, leased: 0 }))
    }

    /// Returns the value of the scaling metric.
    pub fn messages(&self, scaling: &Scaling) -> u64 {
        self.waiting.saturating_add(if scaling.counts_leased { self.leased } else { 0 })
    }

    /// Returns whether at least one worker should run. This is true if the message count exceeds the activation
    /// threshold. If `counts_leased` is set, it is also true while any message is being processed.
    pub fn is_active(&self, scaling: &Scaling) -> bool {
        let is_held = scaling.counts_leased && self.leased > 0;
        is_held || self.messages(scaling) > scaling.activation_messages
    }
}

impl Add for Demand {
    type Output = Demand;

    fn add(self, other: Demand) -> Demand {
        Demand { waiting: self.waiting.saturating_add(other.waiting), leased: self.leased.saturating_add(other.leased) }
    }
}

impl Sum for Demand {
    fn sum<I: Iterator<Item = Demand>>(demands: I) -> Demand {
        demands.fold(Demand::default(), Add::add)
    }
}

#[cfg(test)]
mod tests {
    use dwell_machine::{Command, DeclareQueue, MemoryStore, QueueSettings, Receive};
    use dwell_proto::v1;

    use super::*;
    use crate::broker::validate::{Limits, publish, queue_settings};

    const NOW_MS: u64 = 1_800_000_000_000;
    const LIMITS: Limits = Limits { body_bytes_max: 1024 };

    fn scaling(activation_messages: u64, counts_leased: bool) -> Scaling {
        Scaling {
            queues: vec!["q".to_owned()],
            lead_time_ms: 0,
            messages_per_replica: 1,
            activation_messages,
            counts_leased,
        }
    }

    /// Creates a queue with two ready messages, one leased message, and three scheduled messages that are due at
    /// one-minute intervals.
    fn with_a_queue(paused: bool) -> (Machine, MemoryStore) {
        let mut store = MemoryStore::default();
        let mut machine = Machine::open(&store).unwrap();
        let message = |delay_ms| {
            let visible = Some(v1::timing::Visible::DelayMs(delay_ms));
            let timing = Some(v1::Timing { visible, ..Default::default() });
            v1::PublishMessage { routing_key: "q".to_owned(), timing, ..Default::default() }
        };
        let messages = [0, 0, 0, 60_000, 120_000, 180_000].map(message).into();
        let published = v1::PublishRequest { messages, ..Default::default() };
        let declared =
            |settings| Command::DeclareQueue(DeclareQueue { queue: "q".to_owned(), settings, ..Default::default() });
        let received = Receive { queue: "q".to_owned(), messages_max: 1, lease_timeout_ms: 0, bytes_max: 0 };
        let commands = vec![
            Command::adopt_current_format(),
            declared(queue_settings(None).unwrap()),
            Command::Publish(publish(published, &LIMITS, NOW_MS).unwrap()),
            Command::Receive(received),
        ];
        machine.apply(&mut store, NOW_MS, commands).unwrap();
        if paused {
            let settings = QueueSettings { paused: true, ..queue_settings(None).unwrap() };
            let update =
                dwell_machine::UpdateQueue { queue: "q".to_owned(), settings, fields: vec!["paused".to_owned()] };
            machine.apply(&mut store, NOW_MS, vec![Command::UpdateQueue(update)]).unwrap();
        }
        (machine, store)
    }

    #[test]
    fn messages_due_within_the_lead_time_count_as_ready() {
        let (machine, store) = with_a_queue(false);
        let soon = |now_ms, lead_time_ms| {
            Demand::soon(&machine, &store, "q", now_ms, lead_time_ms).unwrap().map(|demand| demand.waiting)
        };
        assert_eq!(Demand::at_hand(&machine, "q"), Some(Demand { waiting: 2, leased: 1 }));
        assert_eq!(soon(NOW_MS, 0), Some(2));
        assert_eq!(soon(NOW_MS, 59_999), Some(2));
        assert_eq!(soon(NOW_MS, 60_000), Some(3));
        assert_eq!(soon(NOW_MS, 150_000), Some(4));
        assert_eq!(soon(NOW_MS, 3_600_000), Some(5));
        // Overdue messages are counted even if there is no leader to mark them as ready.
        assert_eq!(soon(NOW_MS + 120_000, 0), Some(4));
    }

    #[test]
    fn a_paused_queue_counts_only_leased_messages() {
        let (machine, store) = with_a_queue(true);
        let demand = Demand { waiting: 0, leased: 1 };
        assert_eq!(Demand::at_hand(&machine, "q"), Some(demand));
        assert_eq!(Demand::soon(&machine, &store, "q", NOW_MS, 3_600_000).unwrap(), Some(demand));
    }

    #[test]
    fn a_missing_queue_has_no_demand() {
        let (machine, store) = with_a_queue(false);
        assert_eq!(Demand::at_hand(&machine, "r"), None);
        assert_eq!(Demand::soon(&machine, &store, "r", NOW_MS, 0).unwrap(), None);
    }

    #[test]
    fn the_metric_is_the_sum_and_leased_messages_can_be_left_out() {
        let demand = Demand { waiting: 7, leased: 2 } + Demand { waiting: 1, leased: 3 };
        assert_eq!(demand.messages(&scaling(0, true)), 13);
        assert_eq!(demand.messages(&scaling(0, false)), 8);
        let much = Demand { waiting: u64::MAX, leased: 1 };
        assert_eq!((much + much).messages(&scaling(0, true)), u64::MAX);
    }

    #[test]
    fn demand_is_active_above_the_threshold_or_while_messages_are_leased() {
        let waiting = |waiting| Demand { waiting, leased: 0 };
        assert!(!waiting(0).is_active(&scaling(0, true)));
        assert!(waiting(1).is_active(&scaling(0, true)));
        assert!(!waiting(3).is_active(&scaling(3, true)));
        assert!(waiting(4).is_active(&scaling(3, true)));
        let held = Demand { waiting: 0, leased: 1 };
        assert!(held.is_active(&scaling(3, true)));
        assert!(!held.is_active(&scaling(0, false)));
    }
}
