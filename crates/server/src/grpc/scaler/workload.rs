//! Counts the waiting and leased messages that KEDA uses to decide how many workers to run.

use std::iter::Sum;
use std::ops::Add;

use dwell_machine::{Machine, QueueView, RateLimit, StoreError, StoreRead};

use crate::broker::validate::Scaling;

/// The number of messages that are waiting for a worker or being processed.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
pub struct Workload {
    /// The number of messages that are ready or will become due within the configured lead time, and that the queue's
    /// limits allow workers to start.
    pub waiting: u64,
    /// The number of messages that are leased to consumers.
    pub leased: u64,
    /// The number of messages that the queue's limits and groups exclude from `waiting`.
    pub blocked: u64,
}

impl Workload {
    /// Returns the current workload of a queue, or `None` if the queue does not exist.
    ///
    /// A paused queue delivers nothing, so its workload includes only leased messages. Retained dead letters never
    /// count, because no consumer can receive them.
    pub fn at_hand(machine: &Machine, queue: &str) -> Option<Workload> {
        machine.queue(queue).map(|view| Workload::new(&view, 0))
    }

    /// Returns the workload of a queue in which `due` more messages are about to become ready.
    fn new(view: &QueueView, due: u64) -> Workload {
        let leased = view.counts.leased;
        if view.settings.paused {
            return Workload { waiting: 0, leased, blocked: 0 };
        }
        let waiting = view.startable.saturating_add(due).min(starts_max(view)).max(view.startable);
        Workload { waiting, leased, blocked: view.counts.ready.saturating_add(due).saturating_sub(waiting) }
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
    ) -> Result<Option<Workload>, StoreError> {
        let Some(view) = machine.queue(queue) else { return Ok(None) };
        let forecast = machine.forecast(store, queue, now_ms, &[lead_time_ms])?;
        let due = forecast
            .into_iter()
            .flat_map(|forecast| forecast.due)
            .map(|due| due.messages.saturating_add(due.firings))
            .sum();
        Ok(Some(Workload::new(&view, due)))
    }

    /// Returns the value of the scaling metric.
    pub fn messages(&self, scaling: &Scaling) -> u64 {
        self.waiting.saturating_add(if scaling.counts_leased { self.leased } else { 0 })
    }

    /// Returns whether at least one worker should run. This is true if the message count exceeds the activation
    /// threshold. If `counts_leased` is set, it is also true while any message is being processed.
    ///
    /// Blocked messages count here. Otherwise, a limit below the threshold would leave any backlog without a worker.
    pub fn is_active(&self, scaling: &Scaling) -> bool {
        let is_held = scaling.counts_leased && self.leased > 0;
        is_held || self.messages(scaling).saturating_add(self.blocked) > scaling.activation_messages
    }
}

/// Returns the number of messages that a queue's limits allow additional workers to start together.
///
/// The forecast does not distinguish groups, so per-group limits are applied as if there were a single group.
fn starts_max(view: &QueueView) -> u64 {
    let settings = &view.settings;
    // The existing backlog will take the next tokens.
    if settings.rate_limit.or(settings.group_rate_limit).is_some() && view.counts.ready > view.startable {
        return view.startable;
    }
    let in_a_second = |limit: RateLimit| {
        (u64::from(limit.count) * 1000).div_ceil(limit.interval_ms.max(1)).max(u64::from(limit.burst))
    };
    let free_slots = |max: u32| (max > 0).then(|| u64::from(max).saturating_sub(view.counts.leased));
    let limits = [
        settings.rate_limit.map(in_a_second),
        settings.group_rate_limit.map(in_a_second),
        free_slots(settings.concurrency_max),
        free_slots(settings.group_concurrency_max),
    ];
    limits.into_iter().flatten().min().unwrap_or(u64::MAX)
}

impl Add for Workload {
    type Output = Workload;

    fn add(self, other: Workload) -> Workload {
        Workload {
            waiting: self.waiting.saturating_add(other.waiting),
            leased: self.leased.saturating_add(other.leased),
            blocked: self.blocked.saturating_add(other.blocked),
        }
    }
}

impl Sum for Workload {
    fn sum<I: Iterator<Item = Workload>>(workloads: I) -> Workload {
        workloads.fold(Workload::default(), Add::add)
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
            Workload::soon(&machine, &store, "q", now_ms, lead_time_ms).unwrap().map(|workload| workload.waiting)
        };
        assert_eq!(Workload::at_hand(&machine, "q"), Some(Workload { waiting: 2, leased: 1, blocked: 0 }));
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
        let workload = Workload { waiting: 0, leased: 1, blocked: 0 };
        assert_eq!(Workload::at_hand(&machine, "q"), Some(workload));
        assert_eq!(Workload::soon(&machine, &store, "q", NOW_MS, 3_600_000).unwrap(), Some(workload));
    }

    #[test]
    fn limits_cap_ready_and_upcoming_messages() {
        let (machine, _) = with_a_queue(false);
        let waiting = |settings, startable, due| {
            Workload::new(&QueueView { settings, startable, ..machine.queue("q").unwrap() }, due).waiting
        };
        let none = QueueSettings::default;
        let per_minute = |count, burst| Some(RateLimit { count, interval_ms: 60_000, burst });
        assert_eq!(waiting(none(), 1, 0), 1);
        assert_eq!(waiting(none(), 2, 1000), 1002);
        assert_eq!(waiting(QueueSettings { concurrency_max: 5, ..none() }, 2, 1000), 4, "one slot is in use");
        assert_eq!(waiting(QueueSettings { concurrency_max: 5, ..none() }, 2, 1), 3);
        assert_eq!(waiting(QueueSettings { group_concurrency_max: 5, ..none() }, 0, 1000), 4);
        assert_eq!(waiting(QueueSettings { rate_limit: per_minute(600, 1), ..none() }, 2, 1000), 10);
        assert_eq!(waiting(QueueSettings { rate_limit: per_minute(600, 1), ..none() }, 0, 1000), 0, "saturated");
        assert_eq!(waiting(QueueSettings { rate_limit: per_minute(1, 20), ..none() }, 2, 1000), 20);
        assert_eq!(waiting(QueueSettings { group_rate_limit: per_minute(1, 1), ..none() }, 2, 1000), 2);
    }

    #[test]
    fn a_limit_below_the_activation_threshold_does_not_strand_the_backlog() {
        let workload = Workload { waiting: 1, leased: 0, blocked: 1000 };
        assert!(workload.is_active(&scaling(10, true)));
        assert_eq!(workload.messages(&scaling(10, true)), 1);
    }

    #[test]
    fn a_missing_queue_has_no_workload() {
        let (machine, store) = with_a_queue(false);
        assert_eq!(Workload::at_hand(&machine, "r"), None);
        assert_eq!(Workload::soon(&machine, &store, "r", NOW_MS, 0).unwrap(), None);
    }

    #[test]
    fn the_metric_is_the_sum_and_leased_messages_can_be_left_out() {
        let workload = Workload { waiting: 7, leased: 2, blocked: 0 } + Workload { waiting: 1, leased: 3, blocked: 0 };
        assert_eq!(workload.messages(&scaling(0, true)), 13);
        assert_eq!(workload.messages(&scaling(0, false)), 8);
        let much = Workload { waiting: u64::MAX, leased: 1, blocked: 0 };
        assert_eq!((much + much).messages(&scaling(0, true)), u64::MAX);
    }

    #[test]
    fn workload_is_active_above_the_threshold_or_while_messages_are_leased() {
        let waiting = |waiting| Workload { waiting, leased: 0, blocked: 0 };
        assert!(!waiting(0).is_active(&scaling(0, true)));
        assert!(waiting(1).is_active(&scaling(0, true)));
        assert!(!waiting(3).is_active(&scaling(3, true)));
        assert!(waiting(4).is_active(&scaling(3, true)));
        let held = Workload { waiting: 0, leased: 1, blocked: 0 };
        assert!(held.is_active(&scaling(3, true)));
        assert!(!held.is_active(&scaling(0, false)));
    }
}
