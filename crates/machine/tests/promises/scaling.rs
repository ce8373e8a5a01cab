//! The autoscaling metric equals the number of jobs that could run within its lead time.

use dwell_machine::MessageState;

use super::trace::{Checked, Measurement, Message, Place, Trace, ensure};

pub fn check(trace: &Trace) -> Checked {
    for step in &trace.steps {
        let Some(measured @ Measurement { lead_time_ms, workload, started }) = step.measurement else { continue };
        let settings = &step.view.settings;
        // A rate spreads starts out, so they need fewer workers. If it has unused tokens, the metric asks for growth.
        let is_spread = lead_time_ms > 0 && settings.rate_limit.or(settings.group_rate_limit).is_some();
        let most = if settings.rate_limit.is_some() { started.max(workload.leased / 4) } else { started };
        let slack = unpredicted_conflicts(trace, &step.messages);
        ensure!(step, workload.waiting <= most + slack, "the metric is too high: {measured:?}");
        ensure!(step, workload.waiting + slack >= started || is_spread, "the metric is too low: {measured:?}");
        ensure!(step, workload.leased == step.leased().count() as u64, "leases are miscounted: {measured:?}");
    }
    Ok(())
}

/// Counts the jobs that the metric may misjudge, because of a future conflict with a job from the exchange that has
/// another group or was rescheduled in the queue.
fn unpredicted_conflicts(trace: &Trace, messages: &[Message]) -> u64 {
    let is_arriving =
        |it: &&Message| trace.jobs[it.job].via_exchange && it.state == MessageState::Scheduled && !it.id.is_empty();
    let conflicts = |job: &&Message| {
        messages
            .iter()
            .filter(is_arriving)
            .any(|it| it.id == job.id && (it.place == Place::Queue || it.group != job.group))
    };
    messages.iter().filter(conflicts).count() as u64
}
