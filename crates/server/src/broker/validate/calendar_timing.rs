//! Validation of the calendar and the working delay of a message.

use dwell_machine as machine;
use dwell_machine::limits::{HORIZON_MS, WORKING_DAYS_MAX};
use dwell_proto::v1;

use super::{Checked, invalid, name, text, within};

/// Validates the calendar of a published or rescheduled message. The state machine looks up the names.
pub(super) fn calendar_timing(given: v1::CalendarTiming) -> Checked<machine::CalendarTiming> {
    name("name", &given.name)?;
    text("time_zone", &given.time_zone)?;
    working_delay(given.working_time_ms, given.working_days)?;

    Ok(machine::CalendarTiming {
        name: given.name,
        time_zone: given.time_zone,
        working_time_ms: given.working_time_ms.cast_unsigned(),
        working_days: given.working_days,
    })
}

/// Validates the fields `working_time_ms` and `working_days`, of which at most one may be set.
pub(super) fn working_delay(time_ms: i64, days: u32) -> Checked<machine::WorkingDelay> {
    let time_ms = within("working_time_ms", time_ms, 0, HORIZON_MS)?;
    within("working_days", days.into(), 0, WORKING_DAYS_MAX.into())?;

    match (time_ms, days) {
        (_, 0) => Ok(machine::WorkingDelay::TimeMs(time_ms)),
        (0, _) => Ok(machine::WorkingDelay::Days(days)),
        _ => invalid("working_days", "cannot be combined with `working_time`; set only one of them"),
    }
}
