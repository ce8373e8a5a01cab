//! The newest body runs last: once a replacement has started, no older job with its ID holds a lease.

use std::collections::BTreeMap;

use super::trace::{Checked, Trace, ensure};

pub fn check(trace: &Trace) -> Checked {
    let mut newest = BTreeMap::new();
    for step in &trace.steps {
        for start in step.starts.iter().filter(|it| trace.jobs[it.job].replaces_body()) {
            newest.insert(start.id, start.job.max(newest.get(start.id).copied().unwrap_or(0)));
        }
        let older = step.leased().find(|it| newest.get(it.id) > Some(&it.job));
        ensure!(step, older.is_none(), "{older:?} runs after or beside its replacement");
    }
    Ok(())
}
