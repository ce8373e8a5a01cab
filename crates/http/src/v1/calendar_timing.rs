//! The JSON form of a message's calendar.

use dwell_proto::v1;
use serde::{Deserialize, Serialize};
use utoipa::ToSchema;

use crate::json::Duration;

/// The calendar that computes a due time, once. It starts from `delay`, `due_at` or now, counts the working delay if
/// there is one, and moves to the first open instant.
#[derive(Serialize, Deserialize, ToSchema)]
#[serde(deny_unknown_fields)]
pub struct CalendarTiming {
    /// The name of the calendar.
    name: String,
    /// The recipient's IANA time zone, which replaces the calendar's.
    time_zone: Option<String>,
    /// A delay that counts only the time during which the calendar is open.
    working_time: Option<Duration>,
    /// A delay in working days, instead of `working_time`.
    #[schema(maximum = 3650)]
    working_days: Option<u32>,
}

impl From<CalendarTiming> for v1::CalendarTiming {
    fn from(timing: CalendarTiming) -> v1::CalendarTiming {
        v1::CalendarTiming {
            name: timing.name,
            time_zone: timing.time_zone.unwrap_or_default(),
            working_time_ms: timing.working_time.map_or(0, Duration::ms),
            working_days: timing.working_days.unwrap_or_default(),
        }
    }
}
