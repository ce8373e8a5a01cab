//! The autoscaling metric equals the number of jobs that could run within its lead time.

use super::trace::{Checked, Measurement, Trace, ensure};

pub fn check(trace: &Trace) -> Checked {
    for step in &trace.steps {
        let Some(measured @ Measurement { lead_time_ms, workload, started }) = step.measurement else { continue };
        // If a rate limit has unused tokens, the metric asks for enough growth to exceed an autoscaler's tolerance.
        let is_paced = lead_time_ms == 0 && step.view.settings.rate_limit.is_some();
        let most = if is_paced && started > 0 { started.max(workload.leased / 4) } else { started };
        ensure!(step, workload.waiting <= most, "the metric is too high: {measured:?}");
        ensure!(step, workload.waiting >= started, "the metric is too low: {measured:?}");
    }
    Ok(())
}
