//! Acts of administration are written down, and only counted when their user has had many lately: anybody with a login can fail as often
//! as he likes, or declare his own queue again and again, and the log may lie on the disk of the data.

use std::collections::HashMap;
use std::sync::Arc;
use std::time::Duration;

use dwell_proto::DEFAULT_NAMESPACE;
use parking_lot::Mutex;
use serde_json::{Value, json};
use tokio::time::Instant;
use tonic::Code;

/// Lines of one user in such a time: about what has failed, and about what was done. What an administrator gets done always has one.
const FAILED_LINES_MAX: u64 = 100;
const DONE_LINES_MAX: u64 = 1000;
const INTERVAL: Duration = Duration::from_secs(60);

/// What users have tried lately.
#[derive(Default)]
pub struct Audit {
    failed: Lately,
    done: Lately,
}

/// By user: since when, and how often.
#[derive(Default)]
struct Lately(Mutex<HashMap<Arc<str>, (Instant, u64)>>);

/// Who did what.
pub struct Deed<'a> {
    pub user: &'a Arc<str>,
    pub is_administrator: bool,
    pub from: &'a str,
    /// Of the service that answered.
    pub namespace: &'a str,
    pub method: &'a str,
    pub on: &'a [String],
    pub outcome: Code,
}

impl Audit {
    /// One line of JSON, whatever the log's own format is.
    pub fn write_down(&self, deed: &Deed<'_>) {
        if let Some(line) = self.line_of(deed) {
            tracing::info!(target: "dwell::audit", "{line}");
        }
    }

    fn line_of(&self, deed: &Deed<'_>) -> Option<Value> {
        let Deed { user, is_administrator, from, namespace, method, on, outcome } = *deed;
        let (field, left_out) = match outcome {
            Code::Ok if is_administrator => ("acts_left_out", 0),
            Code::Ok => ("acts_left_out", self.done.note(user, DONE_LINES_MAX)?),
            _ => ("failures_left_out", self.failed.note(user, FAILED_LINES_MAX)?),
        };
        let outcome = format!("{outcome:?}");
        let mut line = json!({ "user": **user, "from": from, "method": method, "on": on, "outcome": outcome });
        if namespace != DEFAULT_NAMESPACE {
            line["namespace"] = namespace.into();
        }
        if left_out > 0 {
            line[field] = left_out.into();
        }
        Some(line)
    }
}

impl Lately {
    /// None if it gets no line; otherwise how many had none before it.
    fn note(&self, user: &Arc<str>, lines_max: u64) -> Option<u64> {
        let mut lately = self.0.lock();
        let (since, times) = lately.entry(user.clone()).or_insert_with(|| (Instant::now(), 0));
        let mut left_out = 0;
        if since.elapsed() >= INTERVAL {
            left_out = times.saturating_sub(lines_max);
            (*since, *times) = (Instant::now(), 0);
        }
        *times += 1;
        (*times <= lines_max).then_some(left_out)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[tokio::test(start_paused = true)]
    async fn a_user_has_so_many_lines_a_minute_and_what_an_administrator_does_always_has_one() {
        let audit = Audit::default();
        let line = |user: &str, outcome| {
            let is_administrator = user == "root";
            audit.line_of(&Deed {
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
