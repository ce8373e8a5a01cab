//! Reports how far a restore has read the data of each namespace.

use std::sync::{Arc, Mutex};
use std::time::{Duration, Instant};

use bytes::Bytes;
use futures::stream::BoxStream;
use futures::{StreamExt as _, TryStreamExt as _};

use crate::error::Result;
use crate::group_plan::GroupPlan;

/// Wraps the streams of [`GroupPlan`]s, and describes their progress as they are read. Cheap to clone.
#[derive(Clone)]
pub struct RestoreProgress {
    interval: Duration,
    reported_at: Arc<Mutex<Instant>>,
    report: Arc<dyn Fn(&str) + Send + Sync>,
}

impl RestoreProgress {
    /// Calls `report` with a line of text, at most once per `interval`.
    pub fn new(interval: Duration, report: impl Fn(&str) + Send + Sync + 'static) -> RestoreProgress {
        RestoreProgress { interval, reported_at: Arc::new(Mutex::new(Instant::now())), report: Arc::new(report) }
    }

    /// Returns [`GroupPlan::chunks`].
    pub fn chunks(&self, plan: &GroupPlan) -> BoxStream<'static, Result<Bytes>> {
        let mut count = self.clone().counter(plan.base.namespace.clone(), format!("{} chunks", plan.base.chunks.len()));
        plan.chunks().inspect_ok(move |_| count(1)).boxed()
    }

    /// Returns [`GroupPlan::entries`].
    pub fn entries(&self, plan: &GroupPlan) -> BoxStream<'static, Result<Vec<Bytes>>> {
        let bound = if plan.until_ms.is_some() { "at most " } else { "" };
        let total = format!("{bound}{} log entries", plan.last_index.saturating_sub(plan.base.position.index));
        let mut count = self.clone().counter(plan.base.namespace.clone(), total);
        plan.entries().inspect_ok(move |entries| count(entries.len())).boxed()
    }

    fn counter(self, namespace: String, total: String) -> impl FnMut(usize) + Send + 'static {
        let mut read = 0_usize;
        move |more: usize| {
            read += more;
            let Ok(mut reported_at) = self.reported_at.lock() else { return };
            if reported_at.elapsed() >= self.interval {
                *reported_at = Instant::now();
                (self.report)(&format!("namespace {namespace}: read {read} of {total}"));
            }
        }
    }
}
