//! Table and JSON output for the health, consumers and samples of queues.

use dwell_client::{Queue, QueueConsumer, QueueRates, QueueSample, QueueStatus, WaitCause};
use dwell_http::resources;
use serde_json::{Value, json};

use crate::output::Listed;
use crate::output::render::value_name;
use crate::time::{format_duration_ms, format_time_ms};

/// Returns a key that sorts the most harmful status first, or `None` if the queue needs no attention.
pub fn harm_rank(queue: &Queue) -> Option<u8> {
    queue.health.as_ref()?.status().harm_rank()
}

/// Formats a status with its cause, such as `late: no consumers`, or with its end.
pub fn status_text(queue: &Queue) -> String {
    let Some(health) = &queue.health else { return String::new() };
    let status = value_name(health.status());
    match (health.status(), health.cause()) {
        (QueueStatus::Healthy, WaitCause::AwaitingExpiry) => "healthy: delay queue".to_owned(),
        (QueueStatus::Paused | QueueStatus::Closed, _) if health.opens_at_ms != 0 => {
            format!("{status} until {}", format_time_ms(health.opens_at_ms))
        }
        (QueueStatus::Waiting, WaitCause::SlowHandlers | WaitCause::SlowEndpoint)
        | (QueueStatus::Paused | QueueStatus::Closed, _)
        | (_, WaitCause::Unspecified) => status.to_owned(),
        (_, cause) => format!("{status}: {}", value_name(cause).replace('_', " ")),
    }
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
    use dwell_client::QueueHealth;

    use super::*;

    #[test]
    fn a_status_names_its_cause_unless_that_adds_nothing() {
        for (status, cause, expected) in [
            (QueueStatus::Stalled, WaitCause::StillRunning, "stalled: still running"),
            (QueueStatus::Failing, WaitCause::FailedMessages, "failing: failed messages"),
            (QueueStatus::Paused, WaitCause::Paused, "paused"),
            (QueueStatus::Waiting, WaitCause::NoConsumers, "waiting: no consumers"),
            (QueueStatus::Waiting, WaitCause::SlowHandlers, "waiting"),
            (QueueStatus::Healthy, WaitCause::Unspecified, "healthy"),
        ] {
            let health = Some(QueueHealth { status: status.into(), cause: cause.into(), ..Default::default() });
            assert_eq!(status_text(&Queue { health, ..Default::default() }), expected);
        }
    }

    #[test]
    fn a_closed_queue_says_when_it_opens() {
        let status = QueueStatus::Closed.into();
        let health = Some(QueueHealth { status, opens_at_ms: 1_796_140_800_000, ..Default::default() });
        assert_eq!(status_text(&Queue { health, ..Default::default() }), "closed until 2026-12-01T16:00:00.000Z");
    }
}
