//! Validates timeline requests.

use dwell_machine::limits::{HORIZON_MS, TIMELINE_BUCKETS_MAX};
use dwell_machine::{CalendarUnit, Periods, PeriodsError, TimeZoneDatabase, TimelineScan};
use dwell_proto::v1;

use super::enums::specified_or;
use super::schedules::zone_name;
use super::{Checked, invalid, optional_name, time, within};
use crate::admission::units::format_duration;

const HOUR_MS: u64 = 60 * 60 * 1000;
const DAY_MS: u64 = 24 * HOUR_MS;
/// The longest span for which each unit is the default. Longer spans use months.
const DEFAULT_UNITS: [(u64, CalendarUnit); 3] =
    [(3 * HOUR_MS, CalendarUnit::Minute), (3 * DAY_MS, CalendarUnit::Hour), (120 * DAY_MS, CalendarUnit::Day)];

/// A timeline request with its defaults applied.
#[derive(Debug)]
pub struct TimelineQuery {
    pub scan: TimelineScan,
    pub unit: CalendarUnit,
    pub time_zone: String,
}

pub fn timeline(request: &v1::GetTimelineRequest, zones: &TimeZoneDatabase, now_ms: u64) -> Checked<TimelineQuery> {
    optional_name("queue", &request.queue)?;
    let from_ms = request.from_ms.map_or(Ok(now_ms), |from_ms| time("from_ms", from_ms, now_ms))?;
    let span_ms = within("span_ms", request.span_ms, 1, HORIZON_MS)?;
    let fitting = DEFAULT_UNITS.into_iter().find(|(span_ms_max, _)| span_ms <= *span_ms_max);
    let unit = specified_or("unit", request.unit, fitting.map_or(CalendarUnit::Month, |(_, unit)| unit))?;
    let time_zone = zone_name(zones, request.time_zone.clone())?;
    let periods = Periods::covering(from_ms..from_ms + span_ms, unit, zones, &time_zone).or_else(|error| {
        let span = format_duration(span_ms);
        match error {
            PeriodsError::UnknownZone => invalid("time_zone", format!("must be an IANA name (got `{time_zone}`)")),
            PeriodsError::OutOfRange => invalid("span_ms", format!("must end within the year 9999 (got {span})")),
            PeriodsError::TooMany => invalid(
                "unit",
                format!("divides {span} into over {TIMELINE_BUCKETS_MAX} buckets; use a larger unit or a shorter span"),
            ),
        }
    })?;
    let queue = Some(request.queue.clone()).filter(|queue| !queue.is_empty());
    Ok(TimelineQuery { scan: TimelineScan::new(queue, periods), unit, time_zone })
}

#[cfg(test)]
mod tests {
    use super::*;

    /// Returns the unit, or the invalid field.
    fn check(span_ms: u64, unit: i32, zone: &str) -> Result<CalendarUnit, String> {
        let request =
            v1::GetTimelineRequest { span_ms: span_ms as i64, unit, time_zone: zone.into(), ..Default::default() };
        timeline(&request, &TimeZoneDatabase::bundled(), 1_800_000_000_001).map(|it| it.unit).map_err(|it| it.field)
    }

    #[test]
    fn the_default_unit_fits_every_span() {
        for (span_ms, unit) in DEFAULT_UNITS.into_iter().chain([(HORIZON_MS, CalendarUnit::Month)]) {
            assert_eq!(check(span_ms, 0, "Asia/Kathmandu"), Ok(unit));
        }
    }

    #[test]
    fn a_timeline_needs_a_known_zone_and_a_unit_that_fits() {
        assert_eq!(check(DAY_MS, 0, "Kathmandu"), Err("time_zone".into()));
        assert_eq!(check(DAY_MS, 99, ""), Err("unit".into()));
        assert_eq!(check(DAY_MS, v1::CalendarUnit::Minute.into(), ""), Err("unit".into()));
    }
}
