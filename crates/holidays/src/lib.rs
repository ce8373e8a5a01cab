//! Reads holidays and extra working days from iCalendar files.
//!
//! [`read`] turns a file into plain dates. It reads no clock and knows no time zones: a date is taken as it is written.
//!
//! The modules, lowest layer first:
//!
//! - `limits`, `error`: what is refused.
//! - `event`, `dates`: the events of a file, and the values of their date properties.
//! - `rule`, `timing`: when an event occurs.
//! - `pattern`, `selection`: what an event means.
//! - `coverage`, `holidays`: the result.

mod limits;
mod error;
mod event;
mod dates;
mod rule;
mod timing;
mod pattern;
mod selection;
mod coverage;
mod holidays;

pub use error::{Error, Problem};
pub use holidays::{Day, Holidays, Skipped, read};
pub use limits::{FILE_BYTES_MAX, YEARS_AHEAD};
pub use pattern::Pattern;
pub use selection::{DayKind, Selection, SkipReason};

#[cfg(test)]
mod tests;
