//! Mutation tests for the checkers. A model broker generates valid histories. The tests then inject violations, each of
//! which the corresponding checker must detect.

mod broker;
mod mutations;

use std::collections::BTreeSet;

use rand::SeedableRng;
use rand::rngs::StdRng;

use super::*;
use crate::history::{ClusterEvent, Event, Value};

const SEEDS: u64 = 40;

#[test]
fn a_valid_history_has_no_violations() {
    for seed in 0..SEEDS {
        let history = broker::history(seed);
        let report = check_all(&history);
        assert!(report.unchecked.is_empty(), "{:?}", report.unchecked);
        let reasons: Vec<String> = report.violations.iter().map(Violation::to_string).collect();
        assert!(reasons.is_empty(), "seed {seed}: {reasons:#?}");
    }
}

#[test]
fn histories_exercise_all_checkers() {
    let mut summary = Summary::default();
    for seed in 0..SEEDS {
        let one = check_all(&broker::history(seed)).summary;
        summary.redelivered += one.redelivered;
        summary.fired += one.fired;
        one.endings.iter().zip(&mut summary.endings).for_each(|(one, all)| *all += one);
        for (name, counts) in one.calls {
            let all = summary.calls.entry(name).or_default();
            counts.iter().zip(all).for_each(|(one, all)| *all += one);
        }
    }
    assert!(summary.redelivered > 100 && summary.fired > 100, "{summary:?}");
    assert!(summary.endings.iter().all(|count| *count > 100), "{summary:?}");
    for name in ["publish", "settle", "mutate", "transact"] {
        let unknown = summary.calls.get(name).map_or(0, |counts| counts[2]);
        assert!(unknown > 10, "{name}: {summary:?}");
    }
}

#[test]
fn each_injected_violation_is_found_by_its_checker() {
    let mut changed = BTreeSet::new();
    for seed in 0..SEEDS {
        let history = broker::history(seed);
        for (name, invariant, mutate) in mutations::ALL {
            let mut history = history.clone();
            if mutate(&mut history, &mut StdRng::seed_from_u64(seed)) {
                changed.insert(*name);
                let violations = check_all(&history).violations;
                let seen = violations.iter().any(|violation| violation.invariant == *invariant);
                assert!(seen, "seed {seed}: `{name}` was not detected; found {violations:?}");
            }
        }
    }
    let never: Vec<_> = mutations::ALL.iter().filter(|mutation| !changed.contains(mutation.0)).collect();
    assert!(
        never.is_empty(),
        "these mutations did not apply to any history: {:?}",
        never.iter().map(|mutation| mutation.0).collect::<Vec<_>>()
    );
    for invariant in Invariant::ALL {
        assert!(mutations::ALL.iter().filter(|mutation| mutation.1 == invariant).count() >= 2, "{invariant:?}");
    }
}

#[test]
fn a_stored_history_yields_the_same_report() {
    let history = broker::history(3);
    let mut written = Vec::new();
    history.write_json(&mut written).unwrap();
    assert_eq!(History::read_json(written.as_slice()).unwrap(), history);
}

#[test]
fn a_watermark_excuses_only_the_firings_that_are_skipped_during_it() {
    let skips = |history: &History| {
        let violations = check_all(history).violations;
        violations.iter().filter(|violation| violation.invariant == Invariant::Schedules).count()
    };
    let mut excused = 0;
    for seed in 0..SEEDS {
        let mut history = broker::history(seed);
        mutations::not_fired(&mut history, &mut StdRng::seed_from_u64(seed));
        let last = history.events.last().unwrap();
        let with_watermark_from = |from_ns| {
            let events = [(from_ns, true), (last.time_ns, false)].map(|(time_ns, is_reached)| Event {
                time_ns,
                value: Value::ClusterEvent(ClusterEvent::Watermark { is_reached }),
                ..last.clone()
            });
            History { events: [&history.events[..], &events].concat() }
        };
        let reported = skips(&history);
        assert_eq!(skips(&with_watermark_from(last.time_ns)), reported, "seed {seed}");
        excused += reported - skips(&with_watermark_from(0));
    }
    assert!(excused > 0);
}
