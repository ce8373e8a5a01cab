//! The checkers of the jobs workload.

#[cfg(test)]
mod tests;

use std::collections::{BTreeMap, BTreeSet};

use anyhow::{Context as _, bail, ensure};
use dwell_client::{HistoryEvent, HistoryEventKind as Kind};

use super::observations::{Limit, Observations, Rule, Run};

/// Returns a description of the first violation that each checker finds.
pub fn check(observed: &Observations) -> Vec<String> {
    let all: Vec<HistoryEvent> = observed.histories.values().flatten().cloned().collect();
    let mut results = vec![lifecycles(&all), confirms_agree(observed, &all), runs_agree(&observed.runs, &all)];
    for (id, events) in &observed.histories {
        let result = match observed.rule {
            Rule::Replace => newest_runs_last_and_alone(events),
            Rule::Limits { group, .. } => within_limit(events, group),
            Rule::SkipOverlap => runs_do_not_overlap(events),
        };
        results.push(result.with_context(|| format!("ID {id}")));
    }
    if let Rule::Limits { queue: Some(queue), .. } = observed.rule {
        results.push(within_limit(&all, queue).context("whole queue"));
    }
    results.into_iter().filter_map(Result::err).map(|error| format!("{}: {error:#}", observed.rule.queue())).collect()
}

fn uses_attempt(kind: Kind) -> bool {
    matches!(kind, Kind::Failed | Kind::TimedOut | Kind::ConsumerLost)
}

fn ends_lease(kind: Kind) -> bool {
    uses_attempt(kind) || matches!(kind, Kind::Snoozed | Kind::Returned | Kind::Acknowledged)
}

/// The state of a message, according to its history.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
enum State {
    Unpublished,
    Waiting { due_at_ms: i64 },
    Leased,
    Ended,
}

/// Checks that each message goes from publish to end by valid steps, and that only failures use up attempts.
fn lifecycles(events: &[HistoryEvent]) -> anyhow::Result<()> {
    let mut messages = BTreeMap::new();
    for event in events {
        let (state, attempt) = messages.entry(event.sequence).or_insert((State::Unpublished, 1_u32));
        let waiting = State::Waiting { due_at_ms: event.due_at_ms };
        *state = match (*state, event.kind()) {
            (State::Unpublished, Kind::Published) | (State::Waiting { .. }, Kind::Rescheduled) => waiting,
            (State::Waiting { due_at_ms }, Kind::Delivered) => {
                ensure!(event.at_ms >= due_at_ms, "delivered before its due time {due_at_ms}: {event:?}");
                ensure!(event.attempt == *attempt, "expected attempt {attempt}: {event:?}");
                State::Leased
            }
            (State::Waiting { .. }, Kind::Replaced) | (State::Leased, Kind::Acknowledged) => State::Ended,
            (State::Leased, kind) if ends_lease(kind) => waiting,
            (before, _) => bail!("invalid event in state {before:?}: {event:?}"),
        };
        *attempt += u32::from(uses_attempt(event.kind()));
    }
    for (sequence, (state, _)) in messages {
        ensure!(state == State::Ended, "message {sequence} left the queue without a final event");
    }
    Ok(())
}

/// Checks that each confirmed message is in the history and ran with the confirmed body.
fn confirms_agree(observed: &Observations, events: &[HistoryEvent]) -> anyhow::Result<()> {
    for confirm in &observed.confirms {
        ensure!(events.iter().any(|event| event.sequence == confirm.sequence), "publish not recorded: {confirm:?}");
        for run in observed.runs.iter().filter(|run| run.sequence == confirm.sequence) {
            ensure!(confirm.body.as_ref().is_none_or(|body| *body == run.body), "wrong body: {confirm:?}, {run:?}");
        }
    }
    Ok(())
}

/// Checks that the history has each run and confirmed settlement, and no settlement that a worker did not send.
fn runs_agree(runs: &[Run], events: &[HistoryEvent]) -> anyhow::Result<()> {
    let settles = |run: &Run, event: &HistoryEvent| {
        (event.sequence, event.kind(), &event.error) == (run.sequence, run.settlement, &run.reason)
            && (event.kind() == Kind::Acknowledged || event.attempt == run.attempt)
    };
    for run in runs {
        let delivery = (run.sequence, Kind::Delivered, run.attempt);
        let recorded = events.iter().filter(|event| (event.sequence, event.kind(), event.attempt) == delivery).count();
        let seen = runs.iter().filter(|other| (other.sequence, other.attempt) == (run.sequence, run.attempt)).count();
        ensure!(recorded >= seen, "delivery not recorded: {run:?}");
        ensure!(
            !run.is_confirmed || events.iter().any(|event| settles(run, event)),
            "settlement not recorded: {run:?}"
        );
    }
    for event in events {
        // The client library also returns and nacks deliveries, but gives no reason.
        let needs_worker = matches!(event.kind(), Kind::Acknowledged | Kind::Snoozed) || !event.error.is_empty();
        ensure!(!needs_worker || runs.iter().any(|run| settles(run, event)), "no worker sent {event:?}");
    }
    Ok(())
}

fn newest_runs_last_and_alone(events: &[HistoryEvent]) -> anyhow::Result<()> {
    let mut stored = BTreeSet::<u64>::new();
    let mut newest = None;
    let mut leased = None;
    let mut acknowledged = None;
    for event in events {
        let sequence = Some(event.sequence);
        match event.kind() {
            Kind::Published => {
                ensure!(stored.iter().all(|old| Some(*old) == leased), "two messages are waiting after {event:?}");
                stored.insert(event.sequence);
                newest = sequence;
            }
            Kind::Delivered => {
                ensure!(leased.is_none(), "two messages are running after {event:?}");
                ensure!(sequence == newest, "an outdated message started: {event:?}");
                leased = sequence;
            }
            Kind::Acknowledged => {
                stored.remove(&event.sequence);
                leased = None;
                acknowledged = sequence;
            }
            Kind::Replaced => {
                stored.remove(&event.sequence);
            }
            kind if ends_lease(kind) => leased = None,
            _ => {}
        }
    }
    ensure!(acknowledged == newest, "the newest message, {newest:?}, did not run last");
    Ok(())
}

fn within_limit(events: &[HistoryEvent], limit: Limit) -> anyhow::Result<()> {
    let times = |is_wanted: fn(Kind) -> bool| {
        let mut times: Vec<i64> = events.iter().filter(|it| is_wanted(it.kind())).map(|it| it.at_ms).collect();
        times.sort_unstable();
        times
    };
    let starts = times(|kind| kind == Kind::Delivered);
    let ends = times(ends_lease);
    for window in starts.windows((limit.count + limit.burst) as usize) {
        let span_ms = window[window.len() - 1] - window[0];
        ensure!(span_ms >= i64::from(limit.interval_ms), "rate limit exceeded by deliveries at {window:?}: {limit:?}");
    }
    // Once all slots are taken, each further delivery needs one more lease to have ended.
    for (start_ms, end_ms) in starts.iter().skip(limit.concurrency as usize).zip(&ends) {
        ensure!(start_ms >= end_ms, "concurrency limit exceeded at {start_ms}: {limit:?}");
    }
    Ok(())
}

fn runs_do_not_overlap(events: &[HistoryEvent]) -> anyhow::Result<()> {
    for (before, event) in events.iter().zip(events.iter().skip(1)) {
        let overlaps = event.kind() == Kind::Published && before.kind() != Kind::Acknowledged;
        ensure!(!overlaps, "the schedule fired while message {} was unfinished: {event:?}", before.sequence);
    }
    Ok(())
}
