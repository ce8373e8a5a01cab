//! No limit is exceeded. A lowered limit applies to what happens after the change.

use std::collections::BTreeMap;

use dwell_machine::{ConflictOutcome, MessageState, RateLimit};

use super::trace::{Checked, Step, Trace, ensure};

pub fn check(trace: &Trace) -> Checked {
    let mut starts_ms = Vec::new();
    let mut group_starts_ms = BTreeMap::<_, Vec<u64>>::new();
    for (before, step) in trace.transitions() {
        let old = &before.view.settings;
        let settings = &step.view.settings;
        starts_ms.retain(|_| old.rate_limit == settings.rate_limit);
        group_starts_ms.retain(|_, _| old.group_rate_limit == settings.group_rate_limit);
        for start in &step.starts {
            ensure!(step, !settings.paused && !start.is_expired(step.now_ms), "{start:?} is paused or expired");
            ensure!(step, !step.is_closed, "{start:?} has started while the queue is closed");
            ensure!(
                step,
                !(1..step.leased().count()).contains(&(settings.concurrency_max as usize)),
                "too many leases"
            );
            let in_group = step.leased().filter(|it| it.shares_group(start)).count() as u32;
            ensure!(step, in_group <= settings.group_concurrency_max.max(1), "too many leases beside {start:?}");
            check_rate(step, settings.rate_limit, &mut starts_ms)?;
            if !start.group.is_empty() {
                check_rate(step, settings.group_rate_limit, group_starts_ms.entry(start.group).or_default())?;
            }
        }
        // Only a publisher can be refused. Retries, dead letters and messages that become due must not be lost.
        let adds = step
            .conflict()
            .is_none_or(|it| matches!(it.1.outcome(), ConflictOutcome::Inserted | ConflictOutcome::Successor));
        if step.published.is_some() && adds {
            check_length(before, step)?;
        }
        let retention_ms = settings.failed.unwrap_or_default().effective_retention_ms();
        let stale = step.in_state(MessageState::Failed).find(|it| it.due_ms + retention_ms < step.now_ms);
        ensure!(step, !step.is_settled || stale.is_none(), "{stale:?} is kept for too long");
    }
    Ok(())
}

fn check_rate(step: &Step, limit: Option<RateLimit>, starts_ms: &mut Vec<u64>) -> Checked {
    let Some(limit) = limit else { return Ok(()) };
    starts_ms.push(step.now_ms);
    starts_ms.retain(|at_ms| at_ms + limit.interval_ms > step.now_ms);
    ensure!(step, (starts_ms.len() as u32) < limit.count + limit.burst, "starts at {starts_ms:?} exceed {limit:?}");
    Ok(())
}

fn check_length(before: &Step, step: &Step) -> Checked {
    let settings = &step.view.settings;
    let body_bytes = size_of::<u64>() as u64;
    let usage = |at: &Step| {
        let counts = at.view.counts;
        let all = counts.scheduled + counts.ready + counts.leased;
        [if settings.limits_ready { counts.ready } else { all }, all * body_bytes, counts.ready * body_bytes]
    };
    // An AMQP queue stores a message first, and can then trim only ready ones.
    let bytes_max = if settings.amqp.is_some() { 0 } else { settings.bytes_max };
    let limits = [settings.messages_max, bytes_max, settings.ready_bytes_max];
    for ((limit, old), new) in limits.into_iter().zip(usage(before)).zip(usage(step)) {
        ensure!(step, limit == 0 || new <= limit.max(old), "the queue has grown to {new}, beyond {limit}");
    }
    Ok(())
}
