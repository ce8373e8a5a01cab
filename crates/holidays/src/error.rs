//! The reasons to refuse a file.

use crate::limits::{DAYS_EXAMINED_MAX, EVENT_DAYS_MAX, FILE_BYTES_MAX};

/// A reason to refuse a file.
#[derive(Debug, PartialEq, Eq, thiserror::Error)]
pub enum Error {
    /// The file exceeds [`FILE_BYTES_MAX`].
    #[error("the file is larger than {FILE_BYTES_MAX} bytes; export fewer years")]
    TooLarge,
    /// The file has another format.
    #[error("the file does not start with BEGIN:VCALENDAR; use an iCalendar (.ics) file")]
    NotICalendar,
    /// A line is neither a property nor the expected end of a component.
    #[error("line {line} is not valid iCalendar; correct or remove it")]
    Syntax {
        /// The line's number, from 1.
        line: usize,
    },
    /// The file ends inside a component.
    #[error("the file ends before END:VCALENDAR; download it again")]
    Truncated,
    /// The file is valid, but empty.
    #[error("the file has no events; use another source")]
    NoEvents,
    /// One event cannot be read.
    #[error("event `{name}` on line {line} {problem}")]
    Event {
        /// The event's `SUMMARY`.
        name: String,
        /// The line on which the event begins.
        line: usize,
        /// The reason that the event is invalid.
        problem: Problem,
    },
    /// The events would take too long to expand.
    #[error("the events and their rules span more than {DAYS_EXAMINED_MAX} days in total; select fewer events")]
    TooManyDays,
}

/// The reason that an event is invalid.
#[derive(Debug, PartialEq, Eq, thiserror::Error)]
pub enum Problem {
    /// It has no date.
    #[error("has no DTSTART; correct or exclude it")]
    NoStart,
    /// A date or a duration is malformed, or does not exist.
    #[error("has the invalid {property} `{value}`; correct the file")]
    InvalidValue {
        /// The property's name.
        property: &'static str,
        /// Its value.
        value: String,
    },
    /// Its length is negative.
    #[error("ends before it starts; correct or exclude it")]
    EndsBeforeStart,
    /// It is too long to be a holiday.
    #[error("lasts {0} days, but the limit is {EVENT_DAYS_MAX}; correct or exclude it")]
    TooLong(usize),
    /// It recurs in a way that is invalid or unsupported.
    #[error(
        "recurs with `{0}`, but only yearly and monthly rules with valid INTERVAL, COUNT, UNTIL, BYMONTH, BYMONTHDAY \
         and BYDAY are supported; list its dates or exclude it"
    )]
    UnsupportedRule(String),
    /// It overrides a range of occurrences.
    #[error("changes several occurrences with RANGE, which is not supported; override each one in the file")]
    OverridesRange,
}
