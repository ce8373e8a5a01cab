//! Table and JSON output for the health, consumers and samples of queues.

use dwell_client::{Queue, QueueConsumer, QueueHealth, QueueRates, QueueSample, QueueStatus, WaitCause};
use dwell_http::resources;
use serde_json::{Value, json};

use crate::output::Listed;
use crate::output::render::value_name;
use crate::time::{format_duration_ms, format_time_ms};

/// Returns whether a queue is late, failing or paused.
pub fn is_unhealthy(queue: &Queue) -> bool {
    let status = queue.health.as_ref().map(QueueHealth::status);
    matches!(status, Some(QueueStatus::Late | QueueStatus::Failing | QueueStatus::Paused))
}

/// Formats a status with its cause, such as `late: no consumers`.
pub fn status_text(queue: &Queue) -> String {
    let Some(health) = &queue.health else { return String::new() };
    match (health.status(), health.cause()) {
        (QueueStatus::Waiting, WaitCause::SlowHandlers | WaitCause::SlowEndpoint) => "waiting".to_owned(),
        (status @ (QueueStatus::Late | QueueStatus::Waiting), cause) => {
            format!("{}: {}", value_name(status), value_name(cause).replace('_', " "))
        }
        (QueueStatus::Healthy, WaitCause::AwaitingExpiry) => "healthy: delay queue".to_owned(),
        (QueueStatus::Failing, _) => format!("failing: {}", failure_causes(queue, health)),
        (status, _) => value_name(status).to_owned(),
    }
}

fn failure_causes(queue: &Queue, health: &QueueHealth) -> String {
    let (counts, failures) = (queue.counts.unwrap_or_default(), health.recent_failures);
    let mut causes = Vec::new();
    causes.extend((failures > 0).then(|| format!("{failures}/{} attempts", health.recent_attempts)));
    causes.extend((counts.failed > 0).then(|| "failed messages".to_owned()));
    causes.extend((counts.retained > 0).then(|| "unroutable messages".to_owned()));
    // The server reports this cause only while a message waits, but it is the only one that has no count.
    if causes.is_empty() || health.cause() == WaitCause::PushStopped {
        causes.push("push stopped".to_owned());
    }
    causes.join(", ")
}

impl Listed<7> for QueueConsumer {
    const COLUMNS: [&str; 7] = ["worker", "address", "user", "state", "leases", "credit", "consumer"];
    const EMPTY: &str = "no consumers; clients that poll with `receive` are not listed";

    fn row(&self) -> [String; 7] {
        [
            self.worker.clone(),
            self.address.clone(),
            self.user.clone(),
            value_name(self.state()).to_owned(),
            self.leases.to_string(),
            self.credit.to_string(),
            self.consumer_id.clone(),
        ]
    }

    fn to_json(&self) -> Value {
        json!(resources::QueueConsumer::from(self.clone()))
    }
}

impl Listed<8> for QueueSample {
    const COLUMNS: [&str; 8] = ["time", "scheduled", "ready", "leased", "lateness", "published", "acked", "failed"];
    const EMPTY: &str = "no samples";

    fn row(&self) -> [String; 8] {
        let rate =
            |of: fn(QueueRates) -> f64| self.rates.map_or_else(|| "-".to_owned(), |it| format!("{:.2}/s", of(it)));
        [
            format_time_ms(self.at_ms),
            self.scheduled.to_string(),
            self.ready.to_string(),
            self.leased.to_string(),
            format_duration_ms(self.lateness_ms / 1000 * 1000),
            rate(|it| it.published),
            rate(|it| it.acknowledged),
            rate(|it| it.failed),
        ]
    }

    fn to_json(&self) -> Value {
        json!(resources::QueueSample::from(*self))
    }
}

#[cfg(test)]
mod tests {
    use dwell_client::QueueCounts;

    use super::*;

    #[test]
    fn a_failing_status_names_its_causes() {
        for (recent_failures, failed, retained, expected) in [
            (0, 1, 0, "failing: failed messages"),
            (2, 0, 1, "failing: 2/5 attempts, unroutable messages"),
            (0, 0, 0, "failing: push stopped"),
        ] {
            let status = QueueStatus::Failing.into();
            let health = Some(QueueHealth { status, recent_failures, recent_attempts: 5, ..Default::default() });
            let counts = Some(QueueCounts { failed, retained, ..Default::default() });
            assert_eq!(status_text(&Queue { health, counts, ..Default::default() }), expected);
        }
    }
}
