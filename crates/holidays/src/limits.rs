//! The bounds on the time and memory that one file can take.

/// The maximum size of a file.
pub const FILE_BYTES_MAX: usize = 8 << 20;

/// The number of years after the first one for which dates are returned.
pub const YEARS_AHEAD: i16 = 10;

/// The maximum length of an event. A longer one has a mistyped end, and would close the calendar for years.
pub const EVENT_DAYS_MAX: usize = 366;

/// The maximum number of days that the events of a file cover and that its rules test.
pub const DAYS_EXAMINED_MAX: usize = 10_000_000;

/// The length at which the name of an event is cut.
pub const NAME_BYTES_MAX: usize = 200;

/// The number of names that are kept for a date on which several events fall.
pub const NAMES_PER_DAY_MAX: usize = 3;
