//! The audit log of administrative operations. Entries are rate limited per user, so that the log cannot quickly fill a
//! disk that also holds the node's data.

use std::collections::HashMap;
use std::sync::Arc;
use std::time::Duration;

use dwell_proto::DEFAULT_NAMESPACE;
use parking_lot::Mutex;
use serde_json::{Value, json};
use tokio::time::Instant;
use tonic::Code;

/// The maximum number of failed operations logged per user in each interval. Successful operations have a separate
/// limit, which does not apply to administrators.
const FAILED_LINES_MAX: u64 = 100;
const DONE_LINES_MAX: u64 = 1000;
const INTERVAL: Duration = Duration::from_secs(60);

/// The audit log, with its per-user rate limits.
#[derive(Default)]
pub struct Audit {
    failed: EventCounts,
    done: EventCounts,
}

/// For each user, the start of the current rate limit interval and the number of events in that interval.
#[derive(Default)]
struct EventCounts(Mutex<HashMap<Arc<str>, (Instant, u64)>>);

/// An administrative operation and its outcome.
pub struct AuditEvent<'a> {
    pub user: &'a Arc<str>,
    pub is_administrator: bool,
    pub from: &'a str,
    /// The namespace in which the operation was performed.
    pub namespace: &'a str,
    pub method: &'a str,
    pub on: &'a [String],
    pub outcome: Code,
}

impl Audit {
    /// Logs an event as one line of JSON, regardless of the configured log format.
    pub fn record(&self, event: &AuditEvent<'_>) {
        if let Some(line) = self.format_event(event) {
            tracing::info!(target: "dwell::audit", "{line}");
        }
    }

    fn format_event(&self, event: &AuditEvent<'_>) -> Option<Value> {
        let AuditEvent { user, is_administrator, from, namespace, method, on, outcome } = *event;
        let (field, omitted) = match outcome {
            Code::Ok if is_administrator => ("acts_left_out", 0),
            Code::Ok => ("acts_left_out", self.done.record(user, DONE_LINES_MAX)?),
            _ => ("failures_left_out", self.failed.record(user, FAILED_LINES_MAX)?),
        };
        let outcome = format!("{outcome:?}");
        let mut line = json!({ "user": **user, "from": from, "method": method, "on": on, "outcome": outcome });
        if namespace != DEFAULT_NAMESPACE {
            line["namespace"] = namespace.into();
        }
        if omitted > 0 {
            line[field] = omitted.into();
        }
        Some(line)
    }
}

impl EventCounts {
    /// Counts an event against the user's rate limit. Returns `None` if the event must not be logged. Otherwise,
    /// returns the number of events suppressed since the last logged event.
    fn record(&self, user: &Arc<str>, lines_max: u64) -> Option<u64> {
        let mut counts = self.0.lock();
        let (since, times) = counts.entry(user.clone()).or_insert_with(|| (Instant::now(), 0));
        let mut omitted = 0;
        if since.elapsed() >= INTERVAL {
            omitted = times.saturating_sub(lines_max);
            (*since, *times) = (Instant::now(), 0);
        }
        *times += 1;
        (*times <= lines_max).then_some(omitted)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[tokio::test(start_paused = true)]
    async fn audit_lines_are_rate_limited_except_for_administrators() {
        let audit = Audit::default();
        let line = |user: &str, outcome| {
            let is_administrator = user == "root";
            audit.format_event(&AuditEvent {
                user: &user.into(),
                is_administrator,
                from: "10.0.0.7:1",
                namespace: "shop",
                method: "/m",
                on: &[],
                outcome,
            })
        };
        assert_eq!((0..1000).filter_map(|_| line("eve", Code::PermissionDenied)).count(), 100);
        assert!(line("eve", Code::Ok).is_some() && line("ann", Code::PermissionDenied).is_some());
        assert_eq!(["eve", "root"].map(|user| (0..1500).filter_map(|_| line(user, Code::Ok)).count()), [999, 1500]);
        assert_eq!(line("root", Code::Ok).unwrap()["namespace"], "shop");
        tokio::time::advance(INTERVAL).await;
        assert_eq!(line("eve", Code::Ok).unwrap()["acts_left_out"], 501);
        assert_eq!(line("eve", Code::NotFound).unwrap()["failures_left_out"], 900);
        assert_eq!(line("eve", Code::NotFound).unwrap().get("failures_left_out"), None);
    }
}
