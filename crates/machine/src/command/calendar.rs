//! Commands for calendars.

use std::collections::BTreeSet;

/// The estimated memory use of a period or a date entry, with its compiled form.
const ITEM_BYTES: usize = 256;

/// A command that creates a calendar. If the calendar already exists, the outcome depends on `version`.
#[derive(Clone, PartialEq, Eq, prost::Message)]
pub struct DeclareCalendar {
    /// The calendar's name.
    #[prost(string, tag = "1")]
    pub calendar: String,
    /// The calendar's definition, with defaults filled in.
    #[prost(message, required, tag = "2")]
    pub definition: CalendarDefinition,
    /// The version of the declaration. A higher version than the calendar's updates it, a lower one has no effect, and
    /// the same one must have the same definition.
    #[prost(uint32, tag = "3")]
    pub version: u32,
    /// The user who declares the calendar, or empty if authentication is disabled.
    #[prost(string, tag = "4")]
    pub owner: String,
}

/// A command that replaces a calendar's imported dates.
#[derive(Clone, PartialEq, Eq, prost::Message)]
pub struct ImportDates {
    /// The calendar's name.
    #[prost(string, tag = "1")]
    pub calendar: String,
    /// The dates, with a higher version than the calendar's imported ones.
    #[prost(message, required, tag = "2")]
    pub imported: ImportedDates,
}

/// Dates that apply in addition to the declared ones, and that outlive declarations.
#[derive(Clone, PartialEq, Eq, prost::Message)]
pub struct ImportedDates {
    /// The dates that have other hours.
    #[prost(message, repeated, tag = "1")]
    pub dates: Vec<DateEntry>,
    /// The last year for which `dates` is complete, or 0 if it never runs out.
    #[prost(uint32, tag = "2")]
    pub last_year_covered: u32,
    /// The number of the import, from 1.
    #[prost(uint32, tag = "3")]
    pub version: u32,
}

/// A command that deletes a calendar, unless a queue or a schedule names it.
#[derive(Clone, PartialEq, Eq, prost::Message)]
pub struct DeleteCalendar {
    /// The calendar's name.
    #[prost(string, tag = "1")]
    pub calendar: String,
}

/// The calendar that determines the due time of a published or rescheduled message.
#[derive(Clone, PartialEq, Eq, prost::Message)]
pub struct CalendarTiming {
    /// The calendar's name.
    #[prost(string, tag = "1")]
    pub name: String,
    /// The recipient's time zone, or empty for the calendar's own.
    #[prost(string, tag = "2")]
    pub time_zone: String,
    /// A delay in open time. Ignored if `working_days` is set.
    #[prost(uint64, tag = "3")]
    pub working_time_ms: u64,
    /// A delay in working days.
    #[prost(uint32, tag = "4")]
    pub working_days: u32,
}

impl CalendarTiming {
    /// Returns the combined size of the text fields, in bytes.
    pub fn texts_bytes(&self) -> usize {
        self.name.len() + self.time_zone.len()
    }
}

/// The times at which a calendar is open.
#[derive(Clone, PartialEq, Eq, prost::Message)]
pub struct CalendarDefinition {
    /// The IANA time zone name, such as `Europe/Vienna`.
    #[prost(string, tag = "1")]
    pub time_zone: String,
    /// The periods of a normal week. They may overlap.
    #[prost(message, repeated, tag = "2")]
    pub weekly: Vec<WeeklyPeriod>,
    /// The dates that have other hours.
    #[prost(message, repeated, tag = "3")]
    pub dates: Vec<DateEntry>,
    /// The last year for which `dates` is complete, or 0 if it never runs out.
    #[prost(uint32, tag = "4")]
    pub last_year_covered: u32,
}

/// A period that starts on the same days of every week.
#[derive(Clone, PartialEq, Eq, PartialOrd, Ord, prost::Message)]
pub struct WeeklyPeriod {
    /// The days on which the period starts, from 1 (Monday) to 7 (Sunday).
    #[prost(int32, repeated, tag = "1")]
    pub days: Vec<i32>,
    /// The opening time, as `HH:MM`.
    #[prost(string, tag = "2")]
    pub start: String,
    /// The closing time, as `HH:MM` up to `24:00`. If it is before `start`, it is on the next day.
    #[prost(string, tag = "3")]
    pub end: String,
}

/// The hours of one date, which replace the weekly ones from 00:00 to 24:00.
#[derive(Clone, PartialEq, Eq, PartialOrd, Ord, prost::Message)]
pub struct DateEntry {
    /// The date, as `YYYY-MM-DD`.
    #[prost(string, tag = "1")]
    pub date: String,
    /// The open periods. A holiday has none.
    #[prost(message, repeated, tag = "2")]
    pub periods: Vec<DatePeriod>,
    /// A label for people, such as the name of the holiday.
    #[prost(string, tag = "3")]
    pub name: String,
}

/// A period within one date.
#[derive(Clone, PartialEq, Eq, PartialOrd, Ord, prost::Message)]
pub struct DatePeriod {
    /// The opening time, as `HH:MM`.
    #[prost(string, tag = "1")]
    pub start: String,
    /// The closing time, as `HH:MM` up to `24:00`.
    #[prost(string, tag = "2")]
    pub end: String,
}

impl CalendarDefinition {
    /// Sorts every list, so that declarations that differ only in order are equal.
    pub fn normalize(&mut self) {
        for period in &mut self.weekly {
            period.days.sort_unstable();
            period.days.dedup();
        }
        self.weekly.sort();

        for entry in &mut self.dates {
            entry.periods.sort();
        }
        self.dates.sort();
    }

    /// Returns this declaration with the imported entries for all other dates, and the earlier last year covered.
    pub fn with_imported(&self, imported: &ImportedDates) -> CalendarDefinition {
        let declared: BTreeSet<&str> = self.dates.iter().map(|entry| entry.date.as_str()).collect();
        let added = imported.dates.iter().filter(|entry| !declared.contains(entry.date.as_str()));
        let years = [self.last_year_covered, imported.last_year_covered];

        let mut definition = self.clone();
        definition.dates.extend(added.cloned());
        definition.last_year_covered = years.into_iter().filter(|year| *year != 0).min().unwrap_or(0);
        definition.normalize();
        definition
    }

    /// Returns the name of the first field in which two normalized definitions differ.
    pub(crate) fn first_difference(&self, other: &CalendarDefinition) -> Option<&'static str> {
        let CalendarDefinition { time_zone, weekly, dates, last_year_covered } = self;
        let fields = [
            ("time_zone", *time_zone != other.time_zone),
            ("weekly", *weekly != other.weekly),
            ("dates", *dates != other.dates),
            ("last_year_covered", *last_year_covered != other.last_year_covered),
        ];
        fields.into_iter().find_map(|(field, differs)| differs.then_some(field))
    }

    /// Estimates the memory use of the definition and its compiled form in bytes, excluding the fixed overhead.
    pub fn memory_bytes(&self) -> usize {
        self.weekly.len() * ITEM_BYTES + dates_bytes(&self.dates)
    }
}

impl ImportedDates {
    /// Estimates the memory use in bytes.
    pub fn memory_bytes(&self) -> usize {
        dates_bytes(&self.dates)
    }
}

fn dates_bytes(dates: &[DateEntry]) -> usize {
    dates.iter().map(|entry| (1 + entry.periods.len()) * ITEM_BYTES + entry.name.len()).sum()
}
