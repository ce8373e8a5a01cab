//! Determines the due time that a reschedule gives its messages, which the response contains only with a calendar.
//!
//! The local clock is never used, because it can be far from cluster time. A failed lookup does not fail the command.

use std::fmt;
use std::time::Duration;

use dwell_client::{Client, MutationOutcome, MutationResult, NewTime};
use serde_json::{Value, json};

use crate::time::format_time_ms;

/// The due time that the command line asks for.
#[derive(Debug, Clone, Copy, PartialEq)]
pub enum Requested {
    Delay(Duration),
    /// Milliseconds since the Unix epoch.
    DueAt(i64),
}

impl From<Requested> for NewTime {
    fn from(requested: Requested) -> NewTime {
        match requested {
            Requested::Delay(delay) => NewTime::delay(delay),
            Requested::DueAt(at_ms) => NewTime::due_at_ms(at_ms),
        }
    }
}

impl Requested {
    /// Reads the due time of a message that was just rescheduled. Predicts it if the message has already left the
    /// queue, or the user may not read it.
    pub async fn read_back(self, client: &Client, changed: &MutationResult) -> Option<DueTime> {
        match client.get_message(&changed.handle).await {
            Ok(stored) => Some(DueTime::exact(stored.due_at_ms)),
            // This outcome also describes a message that an earlier recall removed.
            Err(_) if changed.outcome == MutationOutcome::Revoked => None,
            Err(_) => self.predict(client).await,
        }
    }

    /// Returns the due time that a reschedule at this moment results in, or `None` if cluster time is unknown.
    pub async fn predict(self, client: &Client) -> Option<DueTime> {
        self.applied_at(client.leader_status().await.ok()?.clock?.cluster_time_us? / 1000)
    }

    fn applied_at(self, now_ms: i64) -> Option<DueTime> {
        let at_ms = match self {
            Requested::Delay(delay) => now_ms.checked_add(delay.as_millis().try_into().ok()?)?,
            Requested::DueAt(at_ms) => at_ms.max(now_ms),
        };
        Some(DueTime { at_ms, is_estimated: self != Requested::DueAt(at_ms) })
    }
}

/// A new due time, in cluster time.
#[derive(Debug, Clone, Copy)]
pub struct DueTime {
    at_ms: i64,
    /// Whether the time was derived from a clock reading shortly before or after the change.
    is_estimated: bool,
}

impl DueTime {
    /// Creates a due time that the server has reported.
    pub fn exact(at_ms: i64) -> DueTime {
        DueTime { at_ms, is_estimated: false }
    }

    /// Adds the due time to both forms of a line of output.
    pub fn add_to(self, text: &mut String, value: &mut Value) {
        text.push_str(&format!(", {self}"));
        value["due_at_ms"] = json!(self.at_ms);
        value["due_at_estimated"] = json!(self.is_estimated);
    }
}

impl fmt::Display for DueTime {
    fn fmt(&self, formatter: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(formatter, "due {}{}", if self.is_estimated { "about " } else { "" }, format_time_ms(self.at_ms))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_prediction_that_depends_on_the_clock_is_marked() {
        let text = |requested: Requested| requested.applied_at(5000).unwrap().to_string();
        assert_eq!(text(Requested::DueAt(9000)), "due 1970-01-01T00:00:09.000Z");
        assert_eq!(text(Requested::DueAt(1000)), "due about 1970-01-01T00:00:05.000Z");
        assert_eq!(text(Requested::Delay(Duration::from_secs(2))), "due about 1970-01-01T00:00:07.000Z");
    }
}
