//! Shows that each check can fail, by falsifying the trace of a correct run.

use dwell_machine::*;

use super::scenario::{Job, Kind, Op, Scenario, Verdict};
use super::trace::{Promise, Step, Trace};
use super::{
    attempts, counts, fairness, group_order, history, limits, max_wait, never_early, never_lost, newest_body, progress,
    recall, scaling, simulation,
};

/// Runs jobs on a worker with one handler.
fn run(settings: QueueSettings, jobs: &[Job], then: &[Op]) -> Trace {
    let history = Some(HistorySettings { all_messages: true, ..Default::default() });
    let settings = QueueSettings { history, lease_timeout_ms: 60_000, ..settings };
    let ops = jobs.iter().map(|job| Op::Publish(*job, 1)).chain(then.iter().cloned()).collect();
    simulation::run(&Scenario { settings, workers: vec![(Kind::Receive, 1)], ops, partition: None })
}

/// Acknowledges three jobs of one group, and then one of another.
fn backlog() -> Trace {
    let jobs = ["a", "a", "a", "b"].map(|group| Job { group, ..Job::default() });
    run(QueueSettings::default(), &jobs, &vec![Op::Finish(0, Verdict::Ack); 4])
}

#[track_caller]
fn assert_detects(check: Promise, mut trace: Trace, falsify: impl FnOnce(&mut Trace)) {
    check(&trace).unwrap();
    falsify(&mut trace);
    assert!(check(&trace).is_err());
}

fn each_step(falsify: impl Fn(&mut Step)) -> impl FnOnce(&mut Trace) {
    |trace| trace.steps.iter_mut().for_each(falsify)
}

#[test]
fn a_broker_that_ignores_a_setting_is_detected() {
    let rate = Some(RateLimit { count: 1, interval_ms: 1000, burst: 1 });
    assert_detects(limits::check, backlog(), each_step(|it| it.view.settings.rate_limit = rate));
    assert_detects(limits::check, backlog(), each_step(|it| it.view.settings.group_rate_limit = rate));
    assert_detects(limits::check, backlog(), each_step(|it| it.view.settings.messages_max = 3));
    assert_detects(fairness::check, backlog(), each_step(|it| it.view.settings.round_robin = true));
    assert_detects(never_early::check, backlog(), |it| it.jobs[1].delay_ms = 1);
    let paused = run(QueueSettings { paused: true, ..Default::default() }, &[Job::default()], &[]);
    assert_detects(progress::check, paused, each_step(|it| it.view.settings.paused = false));
    assert_detects(limits::check, backlog(), each_step(|it| it.is_closed = true));
    let closed = run(QueueSettings { paused_until_ms: 60_000, ..Default::default() }, &[Job::default()], &[]);
    assert_detects(progress::check, closed, each_step(|it| it.is_closed = false));
}

#[test]
fn a_broker_that_drops_or_blames_a_job_is_detected() {
    let failed = Some(FailedSettings { discard: true, ..Default::default() });
    let settings = QueueSettings { failed, attempts_max: 1, ..Default::default() };
    let trace = run(settings, &[Job::default()], &[Op::Finish(0, Verdict::Fail(0))]);
    assert_detects(never_lost::check, trace.clone(), each_step(|it| it.view.settings.failed = None));
    assert_detects(attempts::check, trace.clone(), each_step(|it| it.view.settings.attempts_max = 2));
    assert_detects(attempts::check, trace, each_step(|it| it.victims = [1].into()));
}

#[test]
fn a_broker_that_reorders_or_postpones_jobs_is_detected() {
    assert_detects(
        group_order::check,
        backlog(),
        each_step(|it| it.messages.iter_mut().filter(|it| it.job == 2).for_each(|it| it.due_ms -= 1)),
    );
    let job = Job { id: "x", action: Some(ConflictAction::Replace), ..Job::default() };
    let updates = run(QueueSettings::default(), &[job, job], &[Op::Finish(0, Verdict::Ack)]);
    assert_detects(newest_body::check, updates, |it| it.steps.reverse());
    let job = Job { delay_ms: 100, ..job };
    let debounced = run(QueueSettings::default(), &[job], &[Op::Wait(50), Op::Publish(job, 1)]);
    assert_detects(max_wait::check, debounced, |it| it.jobs[1].max_wait_ms = 149);
}

#[test]
fn a_broker_that_misreports_is_detected() {
    let queue = super::scenario::QUEUE.into();
    let mutation = Some(Mutation::Recall(Recall {}));
    let command = Command::MutateMatching(MutateMatching { queue, mutation, revoke: true, ..Default::default() });
    let trace = run(QueueSettings::default(), &[Job::default()], &[Op::Send(Box::new(command))]);
    let understate = |step: &mut Step| {
        if let Reply::MutatedMatching { counts, .. } = &mut step.reply {
            **counts = BulkCounts::default();
        }
    };
    assert_detects(recall::check, trace.clone(), each_step(understate));
    assert_detects(counts::check, trace.clone(), each_step(understate));
    assert_detects(history::check, trace, |it| it.history.values_mut().for_each(|events| drop(events.pop())));
    let trace = run(QueueSettings::default(), &[Job::default(); 3], &[Op::Measure(100)]);
    for waiting in [1, 3] {
        let misreport = each_step(|it| it.measurement.iter_mut().for_each(|it| it.workload.waiting = waiting));
        assert_detects(scaling::check, trace.clone(), misreport);
    }
}
