//! The rate and concurrency limits of a whole queue.

use dwell_machine::*;

use crate::jobs::fixture::{HOUR_MS, Node, job, rate};

fn backlog(settings: QueueSettings, count: usize) -> Node {
    let mut node = Node::new(settings);
    node.publish(vec![job("x"); count]);
    node
}

fn concurrency(concurrency_max: u32) -> QueueSettings {
    QueueSettings { concurrency_max, ..Default::default() }
}

/// Returns the largest number of deliveries in any sliding second.
fn peak(node: &Node) -> usize {
    let times = node.times();
    (0..times.len()).map(|first| times[first..].partition_point(|at_ms| *at_ms < times[first] + 1000)).max().unwrap()
}

/// BullMQ 6.9.0 starts batches of 10, and up to 20 jobs in a sliding second. Celery 5.7.0 also spaces tasks evenly.
#[test]
fn a_backlog_is_spaced_evenly() {
    for (per_second, spacing_ms) in [(10, 100), (2, 500)] {
        let mut node = backlog(rate(per_second, 1000), 60);
        node.start_worker(100);
        node.run_until(HOUR_MS);
        assert_eq!(node.times(), (0..60).map(|number| number * spacing_ms).collect::<Vec<_>>());
    }
}

/// BullMQ 6.9.0 starts 19 jobs in 0.1 s under a limit of 10 per second.
#[test]
fn a_pause_allows_only_the_stated_burst() {
    for burst in [1, 5] {
        let rate_limit = Some(RateLimit { count: 10, interval_ms: 1000, burst });
        let mut node = backlog(QueueSettings { rate_limit, ..Default::default() }, 1);
        node.start_worker(100);
        node.run_until(900);
        node.publish(vec![job("x"); 30]);
        assert_eq!(node.runs.len(), 1 + burst as usize);
        node.run_until(HOUR_MS);
        assert_eq!((node.runs.len(), peak(&node)), (31, 9 + burst as usize));
    }
}

/// In BullMQ 6.9.0 each worker has its own limiter settings, so a second worker can multiply the rate or bypass it.
#[test]
fn all_consumers_and_retries_share_one_rate_limit() {
    let mut node = backlog(rate(10, 1000), 300);
    node.attach(1, 10);
    node.attach(2, 10);
    node.fail(0, 0);
    for at_ms in (0..6000).step_by(50) {
        node.run_until(at_ms);
        node.receive(100);
    }
    assert_eq!((node.runs.len(), peak(&node), node.runs[1].attempt), (60, 10, 2));
}

/// BullMQ 6.9.0 runs nine more jobs and then waits for the rest of the hour.
#[test]
fn a_raised_or_removed_rate_limit_applies_at_once() {
    let mut node = backlog(rate(1, HOUR_MS), 100);
    node.start_worker(100);
    node.update("rate_limit", rate(10, 1000));
    node.run_until(5000);
    assert_eq!((node.runs.len(), peak(&node)), (51, 10));
    node.update("rate_limit", QueueSettings::default());
    assert_eq!(node.runs.len(), 100);
}

/// Celery 5.7.0 reports success, but runs the remaining tasks at the old rate.
#[test]
fn a_lowered_rate_limit_covers_the_backlog() {
    let mut node = backlog(rate(2, 1000), 20);
    node.start_worker(100);
    node.run_until(1000);
    node.update("rate_limit", rate(1, 60_000));
    node.run_until(150_000);
    assert_eq!(node.times(), [0, 500, 1000, 61_000, 121_000]);
}

#[test]
fn a_hundred_thousand_due_messages_keep_the_rate_across_a_failover_without_polling() {
    let mut node = Node::new(rate(100, 1000));
    for _ in 0..100 {
        node.publish(vec![PublishMessage { due_at_ms: 1000, ..job("x") }; 1000]);
    }
    node.start_worker(1000);
    for (until_ms, lateness_ms) in [(1000, 0), (20_005, 0), (40_003, 3), (HOUR_MS, 15)] {
        node.lateness_ms = lateness_ms;
        node.run_until(until_ms);
        node.reopen();
        node.apply(Command::DetachAll(DetachAll {}));
        node.start_worker(1000);
    }
    assert_eq!(node.view().totals.acknowledged, 100_000);
    assert!(peak(&node) <= 100, "{} deliveries in one second", peak(&node));
    assert!(node.runs[99_999].at_ms <= 1_021_000, "the rate must be within 2 % of the limit");
    assert!(node.ticks <= 100_000, "{} ticks", node.ticks);
    assert_eq!(node.machine.next_wake_ms(), None);
}

#[test]
fn a_free_token_or_slot_wakes_a_receiver_once() {
    let wakes = |node: &mut Node| node.effects.drain(..).filter(|it| matches!(it, Effect::Wake { .. })).count();
    let mut node = backlog(QueueSettings { concurrency_max: 2, ..rate(1, 1000) }, 10);
    node.receive(10);
    node.effects.clear();
    node.run_until(60_000);
    assert_eq!((wakes(&mut node), node.ticks), (1, 1));
    node.receive(10);
    node.run_until(120_000);
    assert_eq!(wakes(&mut node), 0);
    node.ack(0);
    assert_eq!(wakes(&mut node), 1);
}

#[test]
fn setting_cluster_time_neither_adds_nor_removes_tokens() {
    for at_ms in [1000, 2 * HOUR_MS] {
        let mut node = backlog(rate(1, 1000), 2);
        node.run_until(HOUR_MS);
        node.start_worker(10);
        node.apply(Command::SetClusterTime(SetClusterTime { at_ms, expected_now_ms: HOUR_MS, expected_epoch: 0 }));
        node.run_until(3 * HOUR_MS);
        assert_eq!(node.times(), [HOUR_MS, at_ms + 1000]);
    }
}

#[test]
fn the_concurrency_limit_counts_the_leases_of_all_consumers() {
    let mut node = backlog(concurrency(3), 10);
    node.receive(1);
    node.attach(1, 1);
    node.attach(2, 10);
    assert_eq!(node.runs.len(), 3);
    node.update("concurrency_max", concurrency(2));
    node.ack(0);
    assert_eq!(node.runs.len(), 3);
    node.snooze(1, HOUR_MS);
    assert_eq!(node.runs.len(), 4);
    node.update("concurrency_max", concurrency(5));
    assert_eq!(node.view().counts.leased, 5);
}

#[test]
fn deliverable_excludes_messages_that_the_queue_limits_hold_back() {
    for (settings, expected) in
        [(concurrency(0), [100, 99, 99]), (concurrency(5), [5, 4, 5]), (rate(1, 1000), [1, 0, 1])]
    {
        let mut node = backlog(settings, 100);
        let idle = node.view().deliverable;
        node.receive(1);
        let busy = node.view().deliverable;
        node.ack(0);
        assert_eq!([idle, busy, node.view().deliverable], expected);
    }
    assert_eq!(Node::new(rate(1, 1000)).view().deliverable, 0);
}
