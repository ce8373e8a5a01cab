//! Options that define when a schedule fires.

use std::time::Duration;

use clap::{Args, ValueEnum};
use dwell_client::ScheduleDefinition;

use crate::arguments::SetIfSome as _;
use crate::time::{parse_duration, parse_time_ms};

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
  15W    the weekday nearest the 15th
  FRI#2  the second Friday               FRIL   the last Friday
  @yearly @annually @monthly @weekly @daily @midnight @hourly

  If both day of month and day of week are set, a day may match either. If one of them
  starts with *, a day must match both: `0 9 */100,1-7 * MON` is the first Monday.

  Daylight saving time: a skipped time fires at the end of the gap, and a repeated time
  fires only on its first occurrence. With * in the hour field, the schedule fires
  whenever the local clock matches.

  See docs/concepts/schedules.md for details.

Time formats:
  2030-01-01T12:00:00Z, 2030-01-01T13:00:00+01:00, or Unix milliseconds";

/// The timing options of a schedule. Exactly one of `--cron`, `--every` and `--at` is required.
#[derive(Debug, Args)]
pub struct DefinitionArguments {
    #[command(flatten)]
    recurrence: RecurrenceArguments,
    /// Time zone for the cron expression, such as Europe/Vienna [default: UTC]
    #[arg(long, value_name = "ZONE", conflicts_with_all = ["every", "at"])]
    time_zone: Option<String>,
    /// Align the --every interval to this time [default: --start, or the creation time]
    #[arg(long, value_name = "TIME", value_parser = parse_time_ms)]
    #[arg(conflicts_with_all = ["cron", "at"])]
    anchor: Option<i64>,
    /// Skip occurrences before this time
    #[arg(long, value_name = "TIME", value_parser = parse_time_ms)]
    start: Option<i64>,
    /// Skip occurrences at or after this time
    #[arg(long, value_name = "TIME", value_parser = parse_time_ms)]
    end: Option<i64>,
    /// Delay each firing by a pseudorandom amount up to this duration (deterministic for each due time)
    #[arg(long, value_name = "DURATION", value_parser = parse_duration)]
    jitter: Option<Duration>,
    /// Policy for firings missed while the cluster was unavailable [default: once]
    #[arg(long, value_enum)]
    #[arg(requires_if("all", "misfires_max"))]
    misfire: Option<MisfireArgument>,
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
    /// Fire at this interval (100ms to 10 years)
    #[arg(long, value_name = "DURATION", value_parser = parse_duration)]
    every: Option<Duration>,
    /// Fire at this time (repeatable)
    #[arg(long, value_name = "TIME", value_parser = parse_time_ms)]
    at: Vec<i64>,
}

#[derive(Debug, Clone, Copy, PartialEq, Eq, ValueEnum)]
enum MisfireArgument {
    /// Skip all missed firings
    Skip,
    /// Fire once, for the earliest missed due time
    Once,
    /// Fire for each missed due time, oldest first
    All,
}

impl DefinitionArguments {
    /// Returns the cron expression as the user entered it.
    pub fn cron(&self) -> Option<&str> {
        self.recurrence.cron.as_deref()
    }

    /// Returns the value of `--time-zone`.
    pub fn time_zone(&self) -> Option<&str> {
        self.time_zone.as_deref()
    }

    /// Builds the schedule definition from the timing options. The caller adds the message to publish.
    pub fn definition(&self) -> ScheduleDefinition {
        let recurrence = &self.recurrence;
        let mut definition = match (&recurrence.cron, recurrence.every) {
            (Some(expression), _) => ScheduleDefinition::cron(expression),
            (None, Some(every)) => ScheduleDefinition::every(every),
            (None, None) => ScheduleDefinition::dates_ms(recurrence.at.iter().copied()),
        };
        definition = definition
            .set_if_some(self.time_zone.as_ref(), ScheduleDefinition::time_zone)
            .set_if_some(self.anchor, ScheduleDefinition::anchor_ms)
            .set_if_some(self.start, ScheduleDefinition::start_at_ms)
            .set_if_some(self.end, ScheduleDefinition::end_at_ms)
            .set_if_some(self.jitter, ScheduleDefinition::jitter)
            .set_if_some(self.misfire_after, ScheduleDefinition::misfire_after);
        match self.misfire {
            None => definition,
            Some(MisfireArgument::Skip) => definition.skip_missed(),
            Some(MisfireArgument::Once) => definition.fire_missed_once(),
            Some(MisfireArgument::All) => definition.fire_all_missed(self.misfires_max.unwrap_or_default()),
        }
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

    fn parse(words: &[&str]) -> Result<ScheduleDefinition, clap::Error> {
        let line = TestCommand::try_parse_from(std::iter::once(&"line").chain(words))?;
        Ok(line.definition.definition())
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
    fn misfire_all_requires_a_limit() {
        let missed = ScheduleDefinition::every(Duration::from_secs(60)).fire_all_missed(5);
        assert_eq!(parse(&["--every", "1m", "--misfire", "all", "--misfires-max", "5"]).unwrap(), missed);
        assert!(parse(&["--every", "1m", "--misfire", "all"]).is_err());
        assert!(parse(&["--every", "1m", "--misfire", "skip"]).is_ok());
    }
}
