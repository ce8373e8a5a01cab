//! Shows that each check can fail, by falsifying the trace of a correct run.

use dwell_machine::{ConflictAction, FailedSettings, MessageState, MutationOutcome, QueueSettings};

use super::scenario::*;
use super::trace::{Event, Message, Promise, Receipt, Step, Trace};
use super::{
    bulk, deadlines, deduplication, failed_work, final_recall, held, imports, never_early, never_lost, outcomes,
    policies, schedules, simulation,
};

/// Runs operations after [`A`] and [`B`] have been declared, and [`A`] has been bound.
fn run(ops: &[Op]) -> Trace {
    let declare = |queue| Op::Declare(queue, Box::new(plain_settings()));
    simulation::run(&[&[declare(A), declare(B), Op::Bind(A)], ops].concat())
}

fn job(queue: Name, delay_ms: u64) -> Job {
    Job { queue, delay_ms, id: "m", is_tagged: true, ..Job::default() }
}

fn request(verb: Verb, target: Target) -> Op {
    Op::Request(Request { queue: A, verb, target, revoke: false, is_restricted: false })
}

/// Lets a job fail in [`A`], and continues with other operations.
fn fail_and(ops: &[Op]) -> Trace {
    run(&[&[Op::Publish(job(A, 0)), Op::Receive(A), Op::Finish(0, Verdict::Reject)], ops].concat())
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

fn answering(outcome: MutationOutcome) -> impl FnOnce(&mut Trace) {
    each_step(move |step| {
        if let Event::Mutated(_, outcomes) = &mut step.event {
            outcomes.iter_mut().for_each(|it| it.1 = outcome);
        }
    })
}

fn confirming(receipt: Receipt) -> impl FnOnce(&mut Trace) {
    each_step(move |step| {
        if let Event::Published(_, it) = &mut step.event {
            *it = receipt;
        }
    })
}

#[test]
fn a_broker_that_misreports_a_recall_is_detected() {
    let recall = request(Verb::Recall, Target::Id("m"));
    let shared = run(&[Op::Bind(B), Op::Publish(job(HOLDING, 1000)), recall.clone()]);
    assert_detects(final_recall::check, shared.clone(), answering(MutationOutcome::Done));
    assert_detects(held::check, shared.clone(), answering(MutationOutcome::Done));
    assert_detects(
        held::check,
        shared,
        each_step(|it| it.messages.iter_mut().for_each(|m| m.due_ms += it.index as u64)),
    );
    assert_detects(outcomes::check, fail_and(std::slice::from_ref(&recall)), answering(MutationOutcome::Done));
    let given_up = run(&[Op::Publish(job(A, 0)), Op::Receive(A), Op::Finish(0, Verdict::GiveUp), recall]);
    assert_detects(outcomes::check, given_up, answering(MutationOutcome::RetryCancelled));
}

#[test]
fn a_recall_that_overlooks_another_message_of_the_job_is_detected() {
    let replace = Op::Publish(Job { action: Some(ConflictAction::Replace), ..job(A, 2000) });
    let recall = request(Verb::Recall, Target::Handle(0));
    let held = run(&[Op::Publish(job(HOLDING, 1000)), replace.clone(), recall.clone()]);
    assert_detects(outcomes::check, held, answering(MutationOutcome::Done));
    let succeeded = run(&[Op::Publish(job(A, 0)), Op::Receive(A), replace, Op::Finish(0, Verdict::Ack), recall]);
    assert_detects(outcomes::check, succeeded, answering(MutationOutcome::Done));
}

#[test]
fn a_bulk_operation_that_misses_a_message_is_detected() {
    let trace = run(&[Op::Publish(job(A, 0)), Op::Receive(A), request(Verb::Recall, Target::Tagged)]);
    let understate = |step: &mut Step| {
        if let Event::BulkEnded { skipped } = &mut step.event {
            *skipped = Some(0);
        }
    };
    assert_detects(bulk::check, trace, each_step(understate));
}

#[test]
fn a_heavy_job_ends_a_batch() {
    let heavy = Op::Publish(Job { is_heavy: true, ..job(A, 0) });
    let trace = run(&[heavy, Op::Publish(job(A, 0)), request(Verb::Recall, Target::Tagged)]);
    assert_eq!(trace.steps.iter().filter(|it| matches!(it.event, Event::Batch { mutated: 1, .. })).count(), 2);
}

#[test]
fn a_broker_that_drops_or_revives_a_job_is_detected() {
    let shared = run(&[Op::Bind(B), Op::Publish(job(HOLDING, 1000))]);
    assert_detects(never_lost::check, shared, each_step(|it| it.messages.retain(|it| it.queue != B)));
    let failed = Some(FailedSettings { retention_ms: 2000, ..Default::default() });
    let limited = fail_and(&[Op::Declare(A, Box::new(QueueSettings { failed, ..plain_settings() }))]);
    let unset = each_step(|it| it.declared.queues.values_mut().for_each(|it| it.failed = None));
    assert_detects(failed_work::check, limited, unset);
    let revive = |it: &mut Message| it.state = MessageState::Ready;
    assert_detects(failed_work::check, fail_and(&[]), |it| {
        it.steps.last_mut().unwrap().messages.iter_mut().for_each(revive)
    });
}

#[test]
fn a_broker_that_ignores_a_time_or_an_option_is_detected() {
    let held = run(&[Op::Subscribe(A), Op::Publish(job(HOLDING, 1000))]);
    assert_detects(never_early::check, held, |it| it.jobs[0].job.delay_ms += 1);
    let retried = fail_and(&[Op::Wait(1000), request(Verb::Retry, Target::Id("m"))]);
    assert_detects(deadlines::check, retried, |it| it.jobs[0].job.expires_in_ms = 500);
    for mode in [Dedupe::Window, Dedupe::Unique] {
        let publish = Op::Publish(Job { dedupe: Some(mode), ..job(A, 0) });
        assert_detects(deduplication::check, run(&[publish.clone(), publish.clone()]), confirming(Receipt::Stored));
        assert_detects(deduplication::check, run(&[publish]), confirming(Receipt::Duplicate));
    }
    for policy in [Rules { message_ttl_ms: 500, ..Rules::default() }, Rules { messages_max: 1, ..Rules::default() }] {
        let trace = run(&[Op::Publish(job(A, 0)), Op::Publish(job(A, 0))]);
        assert_detects(policies::check, trace, each_step(|it| it.declared.policy = Some(policy)));
    }
}

#[test]
fn a_schedule_that_skips_or_repeats_a_firing_is_detected() {
    let trace = run(&[Op::Schedule(ScheduleChange::Declare(300))]);
    assert_detects(schedules::check, trace.clone(), each_step(|it| it.messages.retain(|it| it.job != 1)));
    assert_detects(schedules::check, trace, |it| it.jobs[1].at_ms = it.jobs[0].at_ms);
}

#[test]
fn an_import_that_restarts_a_ttl_is_detected() {
    let trace = run(&[Op::Publish(Job { ttl_ms: 500, ..job(A, 0) }), Op::Wait(100), Op::Transfer(A)]);
    let restart = |step: &mut Step| {
        if let Event::Transferred { imported, .. } = &mut step.event {
            imported[0].expires_ms += 100;
        }
    };
    assert_detects(imports::check, trace, each_step(restart));
}

#[test]
fn an_import_that_forgets_a_delivery_is_detected() {
    let trace = run(&[Op::Publish(job(A, 0)), Op::Receive(A), Op::Transfer(A)]);
    let forget = |step: &mut Step| {
        if let Event::Transferred { recalls, .. } = &mut step.event {
            recalls[0].1 = MutationOutcome::Done;
        }
    };
    assert_detects(imports::check, trace, each_step(forget));
}
