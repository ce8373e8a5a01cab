//! Acts of administration are written down. Those that fail are only counted when their user has had many lately: anybody with a login can
//! fail as often as he likes, and the log may lie on the disk of the data.

use std::collections::HashMap;
use std::sync::Arc;
use std::time::Duration;

use parking_lot::Mutex;
use serde_json::{Value, json};
use tokio::time::Instant;
use tonic::Code;

/// Lines about what has failed, of one user in such a time.
const FAILED_LINES_MAX: u64 = 100;
const INTERVAL: Duration = Duration::from_secs(60);

/// What has failed lately, by user: since when, and how often.
#[derive(Default)]
pub struct Audit(Mutex<HashMap<Arc<str>, (Instant, u64)>>);

/// Who did what.
pub struct Deed<'a> {
    pub user: &'a Arc<str>,
    pub from: &'a str,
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
        let Deed { user, from, method, on, outcome } = *deed;
        let left_out = if outcome == Code::Ok { 0 } else { self.note_failure(user)? };
        let outcome = format!("{outcome:?}");
        let mut line = json!({ "user": **user, "from": from, "method": method, "on": on, "outcome": outcome });
        if left_out > 0 {
            line["failures_left_out"] = left_out.into();
        }
        Some(line)
    }

    /// None if it gets no line; otherwise how many had none before it.
    fn note_failure(&self, user: &Arc<str>) -> Option<u64> {
        let mut failed = self.0.lock();
        let (since, times) = failed.entry(user.clone()).or_insert_with(|| (Instant::now(), 0));
        let mut left_out = 0;
        if since.elapsed() >= INTERVAL {
            left_out = times.saturating_sub(FAILED_LINES_MAX);
            (*since, *times) = (Instant::now(), 0);
        }
        *times += 1;
        (*times <= FAILED_LINES_MAX).then_some(left_out)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[tokio::test(start_paused = true)]
    async fn who_fails_again_and_again_has_so_many_lines_a_minute_and_what_is_done_always_has_one() {
        let audit = Audit::default();
        let line = |user: &str, outcome| {
            audit.line_of(&Deed { user: &user.into(), from: "10.0.0.7:1", method: "/m", on: &[], outcome })
        };
        assert_eq!((0..1000).filter_map(|_| line("eve", Code::PermissionDenied)).count(), 100);
        assert!(line("eve", Code::Ok).is_some() && line("ann", Code::PermissionDenied).is_some());
        tokio::time::advance(INTERVAL).await;
        assert_eq!(line("eve", Code::NotFound).unwrap()["failures_left_out"], 900);
        assert_eq!(line("eve", Code::NotFound).unwrap().get("failures_left_out"), None);
    }
}
