//! Checks the promises that involve several queues: a delayed exchange whose bindings change, queues that are deleted
//! and declared again, bulk operations among other commands, failed jobs, deduplication, policies, schedules
//! and exports.

mod scenario;
mod trace;
mod broker;
mod requests;
mod transfer;
mod simulation;
mod removal;

mod bulk;
mod deadlines;
mod deduplication;
mod failed_work;
mod final_recall;
mod held;
mod imports;
mod never_early;
mod never_lost;
mod outcomes;
mod policies;
mod schedules;

mod falsified;

use proptest::prelude::*;

const PROMISES: [trace::Promise; 12] = [
    never_lost::check,
    never_early::check,
    deadlines::check,
    final_recall::check,
    outcomes::check,
    held::check,
    bulk::check,
    failed_work::check,
    deduplication::check,
    policies::check,
    schedules::check,
    imports::check,
];

proptest! {
    #![proptest_config(ProptestConfig { failure_persistence: None, ..ProptestConfig::default() })]

    #[test]
    fn every_promise_holds_across_queues(scenario in scenario::any_scenario()) {
        check(&scenario)?;
    }

    #[test]
    fn every_promise_holds_while_destinations_change(scenario in scenario::changing_destinations()) {
        check(&scenario)?;
    }

    #[test]
    fn every_promise_holds_among_failing_jobs(scenario in scenario::failing_jobs()) {
        check(&scenario)?;
    }

    #[test]
    fn every_promise_holds_for_an_exported_queue(scenario in scenario::exports()) {
        check(&scenario)?;
    }

    #[test]
    fn every_promise_holds_between_the_batches_of_a_bulk_operation(scenario in scenario::interleaved_batches()) {
        check(&scenario)?;
    }
}

fn check(scenario: &[scenario::Op]) -> Result<(), TestCaseError> {
    let trace = simulation::run(scenario);
    PROMISES
        .iter()
        .try_for_each(|check| check(&trace))
        .map_err(|violation| TestCaseError::fail(trace.explain(&violation)))
}
