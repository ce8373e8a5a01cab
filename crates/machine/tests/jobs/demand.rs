//! On-demand delivery, in which a consumer receives only the messages that it can start.

use dwell_machine::*;

use crate::jobs::fixture::{HOUR_MS, Node, job, rate};

fn timed(work_timeout_ms: u64, attempts: u32) -> QueueSettings {
    QueueSettings { work_timeout_ms, attempts_max: attempts, ..Default::default() }
}

fn backlog(settings: QueueSettings, count: usize) -> Node {
    let mut node = Node::new(settings);
    node.publish(vec![job("x"); count]);
    assert!(matches!(node.attach_on_demand(Vec::new()), Reply::Attached { on_demand: true, .. }));
    node
}

#[test]
fn the_work_timeout_does_not_run_while_a_job_waits() {
    let mut node = backlog(timed(3000, 2), 6);
    for run in 0..6 {
        node.demand(1);
        node.run_until(node.machine.now_ms() + 1800);
        node.ack(run);
    }
    let Totals { delivered, acknowledged, exhausted, .. } = node.view().totals;
    assert_eq!((delivered, acknowledged, exhausted), (6, 6, 0));
}

#[test]
fn a_stuck_worker_uses_no_attempts_of_other_jobs() {
    let mut node = backlog(timed(500, 3), 10);
    node.demand(1);
    node.run_until(HOUR_MS);
    assert_eq!((node.runs.len(), node.view().counts.ready), (1, 10));
    assert!(node.effects.iter().any(|it| matches!(it, Effect::Revoked { reason: RevokeReason::TimedOut, .. })));
}

/// After its process has been busy for 11 s, Celery 5.7.0 starts 12 prefetched tasks within 30 ms.
#[test]
fn the_rate_limit_holds_where_handlers_start() {
    let mut node = backlog(rate(2, 1000), 20);
    node.run_until(11_000);
    node.demand(1);
    node.demand(2);
    node.reopen();
    node.run_until(HOUR_MS);
    assert_eq!(node.times(), [11_000, 11_500, 12_000]);
}

#[test]
fn a_settings_change_switches_the_delivery_mode() {
    let group_rate_limit = rate(1, 1000).rate_limit;
    let all = QueueSettings {
        work_timeout_ms: 1000,
        concurrency_max: 5,
        group_rate_limit,
        group_concurrency_max: 2,
        ..rate(1, 1000)
    };
    for field in ["work_timeout_ms", "rate_limit", "concurrency_max", "group_rate_limit", "group_concurrency_max"] {
        let mut node = Node::plain();
        node.attach_on_demand(Vec::new());
        node.demand(5);
        for (settings, mode, runs) in [(all.clone(), true, 0), (QueueSettings::default(), false, 2)] {
            node.effects.clear();
            node.update(field, settings);
            assert!(
                matches!(node.effects[..], [Effect::FlowChanged { on_demand, .. }] if on_demand == mode),
                "{field}"
            );
            node.publish([job("x")]);
            assert_eq!(node.runs.len(), runs, "{field}");
        }
    }
}

#[test]
fn reattaching_resets_demand_and_requeues_unclaimed_leases_without_an_attempt() {
    let mut node = backlog(timed(3000, 2), 2);
    node.demand(5);
    node.apply(Command::DetachAll(DetachAll {}));
    node.attach_on_demand(vec![node.runs[0].lease]);
    node.apply(Command::Demand(Demand { consumer: 1, attachment: 99, count: 1 }));
    assert_eq!((node.runs.len(), node.view().counts.ready), (2, 1));
    node.demand(1);
    assert_eq!((node.runs[2].lease.sequence, node.runs[2].attempt), (2, 1));
}
