//! Errors from validating a schedule's recurrence rule.

use super::error::CronError;
use super::expression::GRAMMAR;
use crate::limits::{DATES_MAX, INTERVAL_MS_MIN};

/// The maximum length of a cron expression, in bytes.
pub(crate) const EXPRESSION_BYTES_MAX: usize = 1024;

/// The reason that a [`Recurrence`](crate::Recurrence) is invalid.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
pub enum RecurrenceError {
    /// No recurrence pattern is set.
    #[error("the recurrence is empty: set one of `cron`, `interval`, `calendar_interval` or `dates`")]
    Empty,
    /// The cron expression is too long.
    #[error("`cron.expression` must be at most {EXPRESSION_BYTES_MAX} bytes (got {bytes}): replace lists with ranges")]
    ExpressionLong {
        /// The length of the expression, in bytes.
        bytes: usize,
    },
    /// The cron expression has a syntax error.
    #[error("`cron.expression`: {0}")]
    Expression(#[from] CronError),
    /// The cron expression has an unsupported grammar version.
    #[error("`cron.grammar` is {grammar}, but this node supports only version {}", GRAMMAR)]
    Grammar {
        /// The requested grammar version.
        grammar: u32,
    },
    /// No time matches the cron expression.
    #[error("`cron.expression` never matches: use a day that exists in at least one of the selected months")]
    ExpressionNever,
    /// The time zone is unknown.
    #[error("unknown time zone `{name}` in `time_zone`: use an IANA name such as `Europe/Vienna` or `UTC`")]
    TimeZone {
        /// The requested time zone name.
        name: String,
    },
    /// The interval is too short.
    #[error("`interval.every_ms` must be at least {INTERVAL_MS_MIN} ms (got {every_ms} ms)")]
    IntervalShort {
        /// The requested interval, in milliseconds.
        every_ms: u64,
    },
    /// A calendar interval has no length, or mixes days and months.
    #[error("`calendar_interval` must set exactly one of `days` and `months` (got {days} and {months})")]
    CalendarUnits {
        /// The requested number of days.
        days: u32,
        /// The requested number of months.
        months: u32,
    },
    /// The list of dates is empty.
    #[error("`dates` is empty: specify at least one date")]
    DatesEmpty,
    /// There are too many dates.
    #[error("`dates` must have at most {DATES_MAX} entries (got {count}): split them across several schedules")]
    DatesMany {
        /// The number of dates given.
        count: usize,
    },
    /// A date is not later than the one before it.
    #[error("`dates[{index}]` is not later than the previous date: sort the dates and remove duplicates")]
    DatesUnsorted {
        /// The zero-based index of the date.
        index: usize,
    },
}
