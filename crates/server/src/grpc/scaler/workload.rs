//! Turns a workload into the answers that KEDA uses to decide how many workers to run.

use dwell_machine::{Machine, Workload};

use crate::broker::validate::Scaling;

/// Returns the part of a queue's workload that is known without reading the store, or `None` if the queue does not
/// exist. It is meant for [`is_active`], and does not tell waiting jobs from blocked ones.
pub fn at_hand(machine: &Machine, queue: &str) -> Option<Workload> {
    let view = machine.queue(queue)?;
    let waiting = if view.is_open && !machine.is_paused() { view.counts.ready } else { 0 };
    Some(Workload { waiting, leased: view.counts.leased, blocked: 0 })
}

/// Returns the value of the scaling metric.
pub fn metric(workload: Workload, scaling: &Scaling) -> u64 {
    workload.waiting.saturating_add(if scaling.counts_leased { workload.leased } else { 0 })
}

/// Returns whether at least one worker should run. This is true if the message count exceeds the activation
/// threshold. If `counts_leased` is set, it is also true while any message is being processed.
///
/// Blocked messages count here. Otherwise, a limit below the threshold would leave any backlog without a worker.
pub fn is_active(workload: Workload, scaling: &Scaling) -> bool {
    let is_busy = scaling.counts_leased && workload.leased > 0;
    is_busy || metric(workload, scaling).saturating_add(workload.blocked) > scaling.activation_messages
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
            machine.workload(&store, "q", now_ms, lead_time_ms).unwrap().map(|workload| workload.waiting)
        };
        assert_eq!(at_hand(&machine, "q"), Some(Workload { waiting: 2, leased: 1, blocked: 0 }));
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
        assert_eq!(at_hand(&machine, "q"), Some(workload));
        assert_eq!(machine.workload(&store, "q", NOW_MS, 3_600_000).unwrap(), Some(workload));
    }

    #[test]
    fn a_limit_below_the_activation_threshold_does_not_strand_the_backlog() {
        let workload = Workload { waiting: 1, leased: 0, blocked: 1000 };
        assert!(is_active(workload, &scaling(10, true)));
        assert_eq!(metric(workload, &scaling(10, true)), 1);
    }

    #[test]
    fn a_missing_queue_has_no_workload() {
        let (machine, store) = with_a_queue(false);
        assert_eq!(at_hand(&machine, "r"), None);
        assert_eq!(machine.workload(&store, "r", NOW_MS, 0).unwrap(), None);
    }

    #[test]
    fn the_metric_is_the_sum_and_leased_messages_can_be_left_out() {
        let workload = Workload { waiting: 7, leased: 2, blocked: 0 } + Workload { waiting: 1, leased: 3, blocked: 0 };
        assert_eq!(metric(workload, &scaling(0, true)), 13);
        assert_eq!(metric(workload, &scaling(0, false)), 8);
        let much = Workload { waiting: u64::MAX, leased: 1, blocked: 0 };
        assert_eq!(metric(much + much, &scaling(0, true)), u64::MAX);
    }

    #[test]
    fn workload_is_active_above_the_threshold_or_while_messages_are_leased() {
        let waiting = |waiting| Workload { waiting, leased: 0, blocked: 0 };
        assert!(!is_active(waiting(0), &scaling(0, true)));
        assert!(is_active(waiting(1), &scaling(0, true)));
        assert!(!is_active(waiting(3), &scaling(3, true)));
        assert!(is_active(waiting(4), &scaling(3, true)));
        let held = Workload { waiting: 0, leased: 1, blocked: 0 };
        assert!(is_active(held, &scaling(3, true)));
        assert!(!is_active(held, &scaling(0, false)));
    }
}
