//! The number of jobs that autoscalers are told about.

use dwell_machine::*;

use crate::jobs::fixture::{Node, QUEUE, job, member, rate, replacing};
use crate::jobs::held::{delayed, later};

const LEAD_MS: u64 = 180_000;

/// Returns the waiting, leased and blocked jobs.
fn workload(node: &Node) -> [u64; 3] {
    let it = node.machine.workload(&node.store, QUEUE, node.machine.now_ms(), LEAD_MS).unwrap().unwrap();
    [it.waiting, it.leased, it.blocked]
}

fn grouped(count: u64, groups: u64, delay_ms: u64) -> Vec<PublishMessage> {
    (0..count).map(|it| PublishMessage { group: (it % groups).to_string(), delay_ms, ..job("x") }).collect()
}

#[test]
fn the_workload_applies_group_limits_to_each_group() {
    for (group_concurrency_max, messages, expected) in [
        (50, [grouped(999, 1, 0), grouped(20, 20, 0)].concat(), 69),
        (2, grouped(500, 500, 60_000), 500),
        (0, [grouped(2, 2, 0), grouped(500, 5, 60_000)].concat(), 5),
        (0, grouped(6000, 5, 60_000), 5),
        (0, grouped(6000, 6000, 60_000), 6000),
    ] {
        let mut node = Node::new(QueueSettings { group_concurrency_max, ..Default::default() });
        let count = node.publish(messages).len() as u64;
        node.reopen();
        assert_eq!(workload(&node), [expected, 0, count - expected]);
    }
}

#[test]
fn the_workload_respects_rates_concurrency_and_pauses() {
    let group_rate_limit = rate(2, 1000).rate_limit;
    for (settings, expected) in [
        (rate(600, 60_000), [10, 1]),
        (QueueSettings { group_rate_limit, ..Default::default() }, [8, 4]),
        (QueueSettings { concurrency_max: 5, ..Default::default() }, [5, 5]),
        (QueueSettings { paused: true, ..Default::default() }, [0, 0]),
    ] {
        let mut node = Node::new(QueueSettings { group_concurrency_max: 100, ..settings });
        node.publish(grouped(100, 4, 1000));
        let upcoming = workload(&node)[0];
        node.run_until(1000);
        assert_eq!([upcoming, workload(&node)[0]], expected);
    }
}

#[test]
fn a_retry_occupies_its_group_until_it_is_within_the_lead_time() {
    let mut node = Node::plain();
    node.publish([member("a1"), member("a2")]);
    node.receive(1);
    node.fail(0, LEAD_MS + 1);
    assert_eq!(workload(&node), [0, 0, 1]);
    node.run_until(1);
    assert_eq!(workload(&node), [1, 0, 1]);
}

#[test]
fn the_workload_omits_successors_and_jobs_that_expire_first() {
    for exchange in ["", "later"] {
        let mut node = delayed(ExchangeKind::Fanout, &[QUEUE]);
        let soon = |message| PublishMessage { exchange: exchange.into(), ..later(message, 100) };
        node.publish(
            [job("x"), PublishMessage { expires_at_ms: 50, ..job("x") }, member("a1"), member("a2")].map(soon),
        );
        assert_eq!(workload(&node), [2, 0, 1]);
        node.publish([replacing("old", 0)]);
        node.receive(1);
        node.publish([soon(replacing("new", 0))]);
        assert_eq!(workload(&node)[..2], [2, 1]);
    }
}

#[test]
fn a_held_body_takes_the_due_time_even_of_a_job_that_expires_first() {
    for (action, expected) in [(ConflictAction::ReplaceBody, 0), (ConflictAction::Keep, 1)] {
        let mut node = delayed(ExchangeKind::Fanout, &[QUEUE]);
        let on_conflict = Some(OnConflict { action: action.into(), max_wait_ms: 0 });
        node.publish([PublishMessage { expires_at_ms: 2 * LEAD_MS, ..replacing("old", 3 * LEAD_MS) }]);
        node.publish([PublishMessage { on_conflict, ..later(replacing("new", 0), 100) }]);
        assert_eq!(workload(&node)[0], expected);
    }
}

#[test]
fn a_schedule_that_skips_overlaps_needs_one_worker() {
    let mut node = Node::plain();
    let recurrence = Recurrence { pattern: Some(Pattern::Interval(Interval { every_ms: 10_000, anchor_ms: 1 })) };
    let definition = ScheduleDefinition { recurrence, message: job("x"), skip_overlapping: true, ..Default::default() };
    node.apply(Command::DeclareSchedule(Box::new(DeclareSchedule {
        schedule: "s".into(),
        definition,
        ..Default::default()
    })));
    assert_eq!(workload(&node), [1, 0, 0]);
    node.run_until(1);
    assert_eq!(workload(&node), [1, 0, 0]);
    node.receive(1);
    assert_eq!(workload(&node), [0, 1, 0]);
}

#[test]
fn a_job_that_is_replaced_together_with_the_retry_before_it_needs_no_worker() {
    let mut node = delayed(ExchangeKind::Direct, &[QUEUE]);
    let grouped = PublishMessage { on_conflict: None, group: "g".into(), ..replacing("old", 0) };
    node.publish([grouped.clone(), grouped]);
    node.receive(1);
    node.fail(0, 60_000);
    node.publish([later(replacing("new", 0), 1000)]);
    assert_eq!(workload(&node), [1, 0, 0]);
}

#[test]
fn a_replacement_waits_for_a_job_that_an_earlier_replacement_has_unblocked() {
    let mut node = delayed(ExchangeKind::Direct, &[QUEUE]);
    node.publish([member("a1"), member("a2")]);
    node.receive(1);
    node.fail(0, 60_000);
    for (id, delay_ms) in [("a1", 1000), ("a2", 2000)] {
        let mut message = later(replacing("new", 0), delay_ms);
        message.content.message_id = id.into();
        node.publish([message]);
    }
    assert_eq!(workload(&node), [2, 0, 1]);
}

#[test]
fn a_held_member_of_a_group_waits_for_an_earlier_member_with_the_same_due_time() {
    let mut node = delayed(ExchangeKind::Fanout, &[QUEUE]);
    let first = PublishMessage { group: "a".into(), ..replacing("first", 100) };
    let second = PublishMessage { group: "a".into(), ..later(job("second"), 100) };
    let successor = later(replacing("successor", 0), 200);
    node.publish([first, second, successor]);
    assert_eq!(workload(&node), [1, 0, 2]);
}
