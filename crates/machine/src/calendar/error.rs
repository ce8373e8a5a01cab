//! The errors and warnings of calendars.

/// An invalid field of a calendar's definition.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
#[error("`{field}` {problem}")]
pub struct InvalidCalendar {
    /// The path of the field in the definition, such as `weekly[0].start`.
    pub field: String,
    /// The rule that the value breaks, and the remedy.
    pub problem: String,
}

/// The reason that a calendar cannot compute a due time.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
pub enum CalendarError {
    /// The recipient's time zone does not exist.
    #[error("unknown time zone `{name}`: use an IANA name such as `Europe/Vienna` or `UTC`")]
    TimeZone {
        /// The requested time zone name.
        name: String,
    },
    /// An overnight period belongs to two dates, so a number of days has no single meaning.
    #[error("working days cannot be counted, because a period runs past midnight; count working time instead")]
    OvernightDays,
    /// The result is beyond [`crate::limits::HORIZON_MS`].
    #[error("the due time would be more than 10 years away; use a shorter delay, or a calendar with more open time")]
    TooFar,
}

/// A warning that a calendar's date entries are running out.
#[derive(Debug, Clone, Copy, PartialEq, Eq, thiserror::Error)]
#[error(
    "the calendar's dates cover only the years up to {year}, so {} the weekly hours even on holidays; add later dates",
    if *.has_ended { "it now uses" } else { "it will soon use" }
)]
pub struct CoverageWarning {
    /// The last year that is covered.
    pub year: u32,
    /// Whether that year is over.
    pub has_ended: bool,
}
