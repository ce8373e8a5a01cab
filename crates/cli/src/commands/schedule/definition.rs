//! Options that define when a schedule fires.

use std::time::Duration;

use clap::Args;
use dwell_client::{CronDialect, ScheduleDefinition};
use dwell_proto::v1::{Misfire, Overlap, WhenClosed};

use super::every::Every;
use crate::arguments::{LocalZone, SetIfSome as _, Time, one_of};
use crate::time::parse_duration;

/// The cron syntax summary in the long help.
pub const CRON_HELP: &str = "\
Cron expressions:
  ┌──────── minute, 0-59
  │ ┌────── hour, 0-23
  │ │ ┌──── day of month, 1-31
  │ │ │ ┌── month, 1-12 or JAN-DEC
  │ │ │ │ ┌ day of week, 0-7 or SUN-SAT; 0 and 7 are Sunday
  0 9 * * MON-FRI      09:00 every weekday

  An optional leading field sets the seconds. Each field is a comma-separated list of:
  *  5  9-17  22-2  */15  10-50/20  MON  FRI-MON  MONDAY
  L      the last day of the month       LW     the last weekday of the month
  L-1    the day before the last         L-1W   the weekday nearest that day
  15W    the weekday nearest the 15th
  FRI#2  the second Friday               FRIL   the last Friday
  @yearly @annually @monthly @weekly @daily @midnight @hourly

  If both day of month and day of week are set, a day may match either. To require both,
  start the day of week with +: `0 9 13 * +FRI` is Friday the 13th. Both must also
  match if one of them starts with *.

  Daylight saving time: a skipped time fires at the end of the gap, and a repeated time
  fires only on its first occurrence. With * in the hour field, the schedule fires
  whenever the local clock matches.

  See docs/concepts/schedules.md for details.

Time formats:
  '2030-01-01 09:00 Europe/Berlin', 2030-01-01T08:00:00Z, or Unix milliseconds. A time
  without a zone is in --time-zone, or else in this machine's zone.";

/// The timing options of a schedule. Exactly one of `--cron`, `--every` and `--at` is required.
#[derive(Debug, Args)]
pub struct DefinitionArguments {
    #[command(flatten)]
    recurrence: RecurrenceArguments,
    /// Time zone for --cron, or for --every in days, weeks, months or years, such as Europe/Vienna [default: UTC]
    ///
    /// Also applies to each TIME that has no zone or offset.
    // This has the ID of the global option, so both get the same value.
    #[arg(long, value_name = "ZONE")]
    time_zone: Option<String>,
    /// System that the cron expression was written for [default: dwell]
    #[arg(long, value_parser = one_of::<CronDialect>(), ignore_case = true, conflicts_with_all = ["every", "at"])]
    dialect: Option<CronDialect>,
    /// Align --every to this time; a calendar interval starts then [default: --start-at, or the creation time]
    #[arg(long, value_name = "TIME")]
    #[arg(conflicts_with_all = ["cron", "at"])]
    anchor: Option<Time>,
    /// Skip occurrences before this time
    #[arg(long, value_name = "TIME")]
    start_at: Option<Time>,
    /// Skip occurrences at or after this time
    #[arg(long, value_name = "TIME")]
    end_at: Option<Time>,
    /// Skip or move the due times at which this calendar is closed, in the calendar's time zone
    #[arg(long, value_name = "NAME")]
    calendar: Option<String>,
    /// Policy for a due time at which --calendar is closed [default: skip]
    #[arg(long, value_parser = one_of::<WhenClosed>(), requires = "calendar")]
    when_closed: Option<WhenClosed>,
    /// Finish after this many firings, not counting skipped ones and manual triggers
    #[arg(long, visible_alias = "count", value_name = "COUNT", value_parser = clap::value_parser!(u32).range(1..))]
    firings_max: Option<u32>,
    /// Policy for a due time at which the previous run is unfinished [default: allow]
    #[arg(long, value_parser = one_of::<Overlap>())]
    overlap: Option<Overlap>,
    /// Delay each firing by a pseudorandom amount up to this duration (deterministic for each due time)
    #[arg(long, value_name = "DURATION", value_parser = parse_duration)]
    jitter: Option<Duration>,
    /// Policy for firings missed while the cluster was unavailable [default: once]
    #[arg(long, value_parser = one_of::<Misfire>())]
    #[arg(requires_if("all", "misfires_max"))]
    misfire: Option<Misfire>,
    /// Maximum number of missed firings to catch up on with --misfire all; must be between 1 and 1000
    #[arg(long, value_name = "COUNT", requires = "misfire")]
    misfires_max: Option<u32>,
    /// Treat a firing as missed if it is late by more than this duration [server default: 60s]
    #[arg(long, value_name = "DURATION", value_parser = parse_duration)]
    misfire_after: Option<Duration>,
}

#[derive(Debug, Args)]
#[group(required = true, multiple = false)]
struct RecurrenceArguments {
    /// Fire at the times given by a cron expression, such as "0 9 * * MON-FRI" or @daily (see --help for the syntax)
    #[arg(long, value_name = "EXPRESSION")]
    cron: Option<String>,
    /// Fire at this interval (100ms to 3650d, or calendar months), such as 90m, 2w, 1month or P1M
    ///
    /// Months and years follow the calendar. With --time-zone, so do days and weeks: the schedule keeps its local time
    /// when the clocks change.
    #[arg(long, value_name = "INTERVAL", value_parser = Every::parse)]
    every: Option<Every>,
    /// Fire at this time (repeatable)
    #[arg(long, value_name = "TIME")]
    at: Vec<Time>,
}

impl DefinitionArguments {
    /// Returns the time zone of the recurrence. A list of times has none.
    pub fn time_zone(&self) -> Option<&str> {
        self.time_zone.as_deref().filter(|_| self.recurrence.at.is_empty())
    }

    /// Builds the schedule definition from the timing options. The caller adds the message to publish.
    pub fn definition(&self, zone: LocalZone<'_>) -> anyhow::Result<ScheduleDefinition> {
        let recurrence = &self.recurrence;
        let mut definition = match (&recurrence.cron, recurrence.every) {
            (Some(expression), _) => ScheduleDefinition::cron(expression),
            (None, Some(every)) => every.definition(self.time_zone.is_some())?,
            (None, None) => {
                let dates: anyhow::Result<Vec<i64>> = recurrence.at.iter().map(|time| zone.resolve(*time)).collect();
                ScheduleDefinition::dates_ms(dates?)
            }
        };
        definition = definition
            .set_if_some(self.time_zone(), ScheduleDefinition::time_zone)
            .set_if_some(self.dialect, ScheduleDefinition::dialect)
            .set_if_some(self.calendar.as_deref(), ScheduleDefinition::calendar)
            .set_if_some(self.when_closed, ScheduleDefinition::when_closed)
            .set_if_some(self.firings_max, ScheduleDefinition::firings_max)
            .set_if_some(zone.resolve_optional(self.anchor)?, ScheduleDefinition::anchor_ms)
            .set_if_some(zone.resolve_optional(self.start_at)?, ScheduleDefinition::start_at_ms)
            .set_if_some(zone.resolve_optional(self.end_at)?, ScheduleDefinition::end_at_ms)
            .set_if_some(self.jitter, ScheduleDefinition::jitter)
            .set_if_some(self.misfire_after, ScheduleDefinition::misfire_after);
        if self.overlap == Some(Overlap::Skip) {
            definition = definition.skip_overlapping();
        }
        Ok(match self.misfire {
            None | Some(Misfire::Unspecified) => definition,
            Some(Misfire::Skip) => definition.skip_missed(),
            Some(Misfire::Once) => definition.fire_missed_once(),
            Some(Misfire::All) => definition.fire_all_missed(self.misfires_max.unwrap_or_default()),
        })
    }
}

#[cfg(test)]
mod tests {
    use clap::Parser;

    use super::*;

    #[derive(Debug, Parser)]
    struct TestCommand {
        #[command(flatten)]
        definition: DefinitionArguments,
    }

    fn parse(words: &[&str]) -> anyhow::Result<ScheduleDefinition> {
        let line = TestCommand::try_parse_from(std::iter::once(&"line").chain(words))?;
        line.definition.definition(LocalZone { name: line.definition.time_zone.as_deref(), ..LocalZone::default() })
    }

    #[test]
    fn exactly_one_recurrence_is_required() {
        let cron = ScheduleDefinition::cron("30 2 * * *").time_zone("Europe/Vienna");
        assert_eq!(parse(&["--cron", "30 2 * * *", "--time-zone", "Europe/Vienna"]).unwrap(), cron);
        let every = ScheduleDefinition::every(Duration::from_secs(60)).anchor_ms(5);
        assert_eq!(parse(&["--every", "1m", "--anchor", "5"]).unwrap(), every);
        assert_eq!(parse(&["--at", "9", "--at", "7"]).unwrap(), ScheduleDefinition::dates_ms([7, 9]));
        assert!(parse(&[]).is_err());
        assert!(parse(&["--every", "1m", "--at", "9"]).is_err());
        assert!(parse(&["--every", "1m", "--time-zone", "UTC"]).is_err());
    }

    #[test]
    fn days_follow_the_calendar_only_in_a_time_zone() {
        let local = ScheduleDefinition::every_days(14).time_zone("Europe/Berlin");
        assert_eq!(parse(&["--every", "14d", "--time-zone", "Europe/Berlin"]).unwrap(), local);
        assert_eq!(parse(&["--every", "1d"]).unwrap(), parse(&["--every", "24h"]).unwrap());
    }

    #[test]
    fn the_limit_overlap_policy_and_dialect_are_passed_on() {
        let limited = ScheduleDefinition::every_months(1).firings_max(3).skip_overlapping();
        assert_eq!(parse(&["--every", "P1M", "--firings-max", "3", "--overlap", "skip"]).unwrap(), limited);
        let spring = ScheduleDefinition::cron("@daily").dialect(CronDialect::Spring);
        assert_eq!(parse(&["--cron", "@daily", "--dialect", "spring"]).unwrap(), spring);
        assert!(parse(&["--every", "1m", "--dialect", "spring"]).is_err());
        assert!(parse(&["--every", "1m", "--firings-max", "0"]).is_err());
    }

    #[test]
    fn a_policy_for_closed_times_requires_a_calendar() {
        let moved = ScheduleDefinition::cron("@daily").calendar("office").when_closed(WhenClosed::NextDay);
        assert_eq!(parse(&["--cron", "@daily", "--calendar", "office", "--when-closed", "next-day"]).unwrap(), moved);
        assert!(parse(&["--cron", "@daily", "--when-closed", "skip"]).is_err());
    }

    #[test]
    fn misfire_all_requires_a_limit() {
        let missed = ScheduleDefinition::every(Duration::from_secs(60)).fire_all_missed(5);
        assert_eq!(parse(&["--every", "1m", "--misfire", "all", "--misfires-max", "5"]).unwrap(), missed);
        assert!(parse(&["--every", "1m", "--misfire", "all"]).is_err());
        assert!(parse(&["--every", "1m", "--misfire", "skip"]).is_ok());
    }

    #[test]
    fn listed_times_may_be_local() {
        let local = parse(&["--at", "2027-01-02 09:00", "--time-zone", "Asia/Tokyo"]).unwrap();
        assert_eq!(local, parse(&["--at", "2027-01-02T00:00:00Z"]).unwrap());
    }
}
