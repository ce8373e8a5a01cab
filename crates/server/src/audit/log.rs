//! Writes audit records, and summarizes those that exceed a rate limit.

use std::collections::BTreeMap;
use std::sync::{Arc, Weak};
use std::time::Duration;

use parking_lot::Mutex;
use prometheus::IntCounterVec;
use serde::Serialize;
use serde_json::{Value, json};

use super::summary::Summary;

/// The interval at which summaries are written and the rate limits are reset.
const INTERVAL: Duration = Duration::from_secs(60);
/// The number of pending summaries at which they are written early, to bound memory.
const SUMMARIES_MAX: usize = 1024;

/// A rate limit. Each user has one of each kind for each method, so that a flood displaces only records of its own
/// kind and method.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub enum Limit {
    Changes,
    Targeted,
    Replacements,
    Reads,
    Logins,
    Denials,
    NoEffect,
}

impl Limit {
    /// Returns the number of records per interval.
    fn records_max(self) -> u64 {
        match self {
            Limit::Changes => 10_000,
            Limit::Targeted | Limit::Reads | Limit::Logins => 1000,
            Limit::Replacements | Limit::Denials | Limit::NoEffect => 100,
        }
    }
}

/// The fields that a summary keeps.
#[derive(Default, PartialEq, Eq, PartialOrd, Ord, Serialize)]
pub struct Subject {
    pub event: &'static str,
    pub user: String,
    pub method: Option<&'static str>,
    pub outcome: Option<String>,
    pub namespace: Option<String>,
    pub queue: Option<String>,
}

/// The audit log of a node.
pub struct AuditLog {
    interval: Mutex<Interval>,
    records: IntCounterVec,
    sink: Box<dyn Fn(Value) + Send + Sync>,
}

#[derive(Default)]
struct Interval {
    used: BTreeMap<(String, &'static str, Limit), u64>,
    summaries: BTreeMap<Subject, Summary>,
}

impl AuditLog {
    /// Creates the log, and starts the task that writes its summaries.
    pub fn start(records: IntCounterVec) -> Arc<AuditLog> {
        // The enclosing span may hold unchecked client input.
        AuditLog::with_sink(records, |record| tracing::info!(target: "dwell::audit", parent: None, "{record}"))
    }

    fn with_sink(records: IntCounterVec, sink: impl Fn(Value) + Send + Sync + 'static) -> Arc<AuditLog> {
        let log = Arc::new(AuditLog { interval: Mutex::default(), records, sink: Box::new(sink) });
        tokio::spawn(end_intervals(Arc::downgrade(&log)));
        log
    }

    /// Writes a record with the fields of `subject` and `details`. Beyond `limit`, the record is added to a
    /// summary instead.
    pub(super) fn record(&self, limit: Limit, subject: Subject, details: Value) {
        let mut interval = self.interval.lock();
        if interval.admit(&subject, limit) {
            drop(interval);
            self.records.with_label_values(&["full"]).inc();
            return self.write(&subject, details);
        }
        self.records.with_label_values(&["summarized"]).inc();
        interval.summaries.entry(subject).or_default().add(&details);
        if interval.summaries.len() >= SUMMARIES_MAX {
            drop(interval);
            self.flush();
        }
    }

    /// Writes the pending summaries.
    pub fn flush(&self) {
        let summaries = std::mem::take(&mut self.interval.lock().summaries);
        for (subject, summary) in summaries {
            self.write(&subject, json!(summary));
        }
    }

    fn write(&self, subject: &Subject, details: Value) {
        let (Value::Object(mut record), Value::Object(details)) = (json!(subject), details) else { return };
        record.extend(details);
        record.retain(|_, value| !value.is_null() && value.as_str() != Some(""));
        (self.sink)(Value::Object(record));
    }

    /// Returns a log, and a function that takes the records that it has written.
    #[cfg(test)]
    pub(super) fn in_memory() -> (Arc<AuditLog>, impl Fn() -> Vec<Value>) {
        let (sender, written) = std::sync::mpsc::channel();
        let records = IntCounterVec::new(prometheus::Opts::new("records", "Records."), &["form"]).unwrap();
        (AuditLog::with_sink(records, move |record| drop(sender.send(record))), move || written.try_iter().collect())
    }
}

impl Interval {
    fn admit(&mut self, subject: &Subject, limit: Limit) -> bool {
        let key = (subject.user.clone(), subject.method.unwrap_or(subject.event), limit);
        let used = self.used.entry(key).or_default();
        *used += 1;
        *used <= limit.records_max()
    }
}

async fn end_intervals(log: Weak<AuditLog>) {
    loop {
        tokio::time::sleep(INTERVAL).await;
        let Some(log) = log.upgrade() else { return };
        log.interval.lock().used.clear();
        log.flush();
    }
}
