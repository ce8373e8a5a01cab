//! Describes schedules in English, so that users can check that a definition means what they intended.

use crate::command::{CalendarInterval, Pattern, ScheduleDefinition, WhenClosed};
use crate::cron::describe_cron;
use crate::time_zones::zone::civil;

/// Returns a description of a schedule's recurrence, calendar, firing limit and overlap policy. The text is never
/// empty, and may change between releases.
pub fn describe_schedule(definition: &ScheduleDefinition) -> String {
    let mut text = match &definition.recurrence.pattern {
        Some(Pattern::Cron(cron)) => describe_cron(&cron.expression).unwrap_or_else(|_| cron.expression.clone()),
        Some(Pattern::Interval(interval)) => fixed_interval(interval.every_ms),
        Some(Pattern::CalendarInterval(interval)) => calendar_interval(interval),
        Some(Pattern::Dates(dates)) => format!("at {}", plural(dates.at_ms.len() as u64, "fixed time")),
        None => "never".to_owned(),
    };
    if let Some(time_zone) = definition.recurrence.time_zone() {
        text += &format!(" ({time_zone})");
    }
    if !definition.calendar.is_empty() {
        let policy = match definition.when_closed() {
            WhenClosed::Skip => "only in the hours",
            WhenClosed::SkipDay => "only on the working days",
            WhenClosed::NextDay => "moved from days off to the next working day",
            WhenClosed::PreviousDay => "moved from days off to the previous working day",
        };
        text += &format!(", {policy} of calendar `{}`", definition.calendar);
    }
    if definition.firings_max > 0 {
        text += &format!(", at most {}", plural(definition.firings_max.into(), "time"));
    }
    if definition.skip_overlapping {
        text += ", unless the previous run is unfinished";
    }
    text
}

fn fixed_interval(every_ms: u64) -> String {
    // The largest unit is the hour, because days would suggest a constant local time.
    let units = [(3_600_000, "hour"), (60_000, "minute"), (1000, "second")];
    let (size, unit) = units.into_iter().find(|(size, _)| every_ms.is_multiple_of(*size)).unwrap_or((1, "millisecond"));
    every(every_ms / size, unit)
}

fn calendar_interval(interval: &CalendarInterval) -> String {
    let period = match (u64::from(interval.days), u64::from(interval.months)) {
        (0, months) if months.is_multiple_of(12) => every(months / 12, "year"),
        (0, months) => every(months, "month"),
        (days, _) if days.is_multiple_of(7) => every(days / 7, "week"),
        (days, _) => every(days, "day"),
    };
    let Some(anchor) = civil(interval.anchor_wall()) else { return period };
    let clamped = if interval.months > 0 && anchor.day() > 28 { ", on the last day in shorter months" } else { "" };
    format!("{period} at {} from {:?} {}{clamped}", anchor.time(), anchor.weekday(), anchor.date())
}

fn every(count: u64, unit: &str) -> String {
    if count == 1 { format!("every {unit}") } else { format!("every {count} {unit}s") }
}

fn plural(count: u64, noun: &str) -> String {
    format!("{count} {noun}{}", if count == 1 { "" } else { "s" })
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn intervals_are_described_exactly() {
        assert_eq!(fixed_interval(5_400_000), "every 90 minutes");
        assert_eq!(fixed_interval(1001), "every 1001 milliseconds");
        let anchored = CalendarInterval { anchor_ms: 30 * 86_400_000, anchor_offset_s: 3600, ..Default::default() };
        assert_eq!(
            calendar_interval(&CalendarInterval { days: 14, ..anchored.clone() }),
            "every 2 weeks at 01:00:00 from Saturday 1970-01-31"
        );
        assert_eq!(
            calendar_interval(&CalendarInterval { months: 1, ..anchored }),
            "every month at 01:00:00 from Saturday 1970-01-31, on the last day in shorter months"
        );
    }
}
