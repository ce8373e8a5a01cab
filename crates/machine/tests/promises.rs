//! Checks the promises of the job features over random combinations of settings, consumers and operations.
//!
//! A simulation records a trace of what clients can observe, and each promise is a function of that trace. Unlike the
//! reference model, these functions do not predict what the state machine does, so they cannot share its mistakes.

mod calendar;
mod scenario;
mod trace;
mod broker;
mod simulation;
mod eligibility;

mod attempts;
mod counts;
mod fairness;
mod group_order;
mod history;
mod limits;
mod max_wait;
mod never_early;
mod never_lost;
mod newest_body;
mod progress;
mod recall;
mod scaling;

mod falsified;
mod namespace;

use proptest::prelude::*;

const PROMISES: [trace::Promise; 13] = [
    never_early::check,
    never_lost::check,
    recall::check,
    progress::check,
    fairness::check,
    limits::check,
    scaling::check,
    newest_body::check,
    max_wait::check,
    group_order::check,
    attempts::check,
    history::check,
    counts::check,
];

proptest! {
    // A saved seed changes its meaning with the generator. Turn each failure into a test in `jobs` instead.
    #![proptest_config(ProptestConfig { failure_persistence: None, ..ProptestConfig::default() })]

    #[test]
    fn every_promise_holds_in_every_combination(scenario in scenario::any_scenario()) {
        check(&scenario)?;
    }

    #[test]
    fn every_promise_holds_among_upcoming_conflicts(scenario in scenario::upcoming_conflicts()) {
        check(&scenario)?;
    }

    #[test]
    fn every_promise_holds_in_a_partition(scenario in scenario::in_a_partition()) {
        check(&scenario)?;
    }

    #[test]
    fn every_promise_holds_around_an_opening(scenario in scenario::around_an_opening()) {
        check(&scenario)?;
    }
}

fn check(scenario: &scenario::Scenario) -> Result<(), TestCaseError> {
    let trace = simulation::run(scenario);
    PROMISES
        .iter()
        .try_for_each(|check| check(&trace))
        .map_err(|violation| TestCaseError::fail(trace.explain(&violation)))
}
