//! The fields of a cron expression, with their ranges and value names.

use std::fmt;

/// A field of a cron expression. The variants are listed in the order in which the fields are written.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Field {
    Second,
    Minute,
    Hour,
    DayOfMonth,
    Month,
    DayOfWeek,
}

pub const FIELDS: [Field; 6] =
    [Field::Second, Field::Minute, Field::Hour, Field::DayOfMonth, Field::Month, Field::DayOfWeek];

const MONTHS: [&str; 12] = [
    "January",
    "February",
    "March",
    "April",
    "May",
    "June",
    "July",
    "August",
    "September",
    "October",
    "November",
    "December",
];
const WEEKDAYS: [&str; 7] = ["Sunday", "Monday", "Tuesday", "Wednesday", "Thursday", "Friday", "Saturday"];

/// The length of an abbreviated name, such as `MON`.
const SHORT: usize = 3;

impl Field {
    pub fn min(self) -> u32 {
        match self {
            Field::DayOfMonth | Field::Month => 1,
            Field::Second | Field::Minute | Field::Hour | Field::DayOfWeek => 0,
        }
    }

    /// Returns the largest valid value. For the day of the week, both 0 and 7 mean Sunday.
    pub fn max(self) -> u32 {
        match self {
            Field::Second | Field::Minute => 59,
            Field::Hour => 23,
            Field::DayOfMonth => 31,
            Field::Month => 12,
            Field::DayOfWeek => 7,
        }
    }

    /// Returns the number of distinct values.
    pub fn size(self) -> u32 {
        match self {
            Field::DayOfWeek => 7,
            _ => self.max() - self.min() + 1,
        }
    }

    /// Returns the month or weekday names that this field accepts, in numeric order. Other fields have no names.
    fn names(self) -> &'static [&'static str] {
        match self {
            Field::Month => &MONTHS,
            Field::DayOfWeek => &WEEKDAYS,
            Field::Second | Field::Minute | Field::Hour | Field::DayOfMonth => &[],
        }
    }

    /// Returns the value of an abbreviated (`MON`) or full (`MONDAY`) name, ignoring case.
    pub fn named(self, name: &str) -> Option<u32> {
        let is_named = |whole: &&str| name.eq_ignore_ascii_case(whole) || name.eq_ignore_ascii_case(&whole[..SHORT]);
        let position = self.names().iter().position(is_named)?;
        u32::try_from(position).ok().map(|position| position + self.min())
    }

    /// Returns the full name of a value, or `None` if the field has no names.
    pub fn name(self, value: u32) -> Option<&'static str> {
        let names = self.names();
        let position = value.checked_sub(self.min())? as usize;
        names.get(position % names.len().max(1)).copied()
    }

    /// Returns the abbreviated name of a value in upper case, or `None` if the field has no names.
    pub fn short_name(self, value: u32) -> Option<String> {
        self.name(value).map(|whole| whole[..SHORT].to_ascii_uppercase())
    }

    pub fn is_day(self) -> bool {
        matches!(self, Field::DayOfMonth | Field::DayOfWeek)
    }
}

impl fmt::Display for Field {
    fn fmt(&self, formatter: &mut fmt::Formatter<'_>) -> fmt::Result {
        formatter.write_str(match self {
            Field::Second => "second",
            Field::Minute => "minute",
            Field::Hour => "hour",
            Field::DayOfMonth => "day of month",
            Field::Month => "month",
            Field::DayOfWeek => "day of week",
        })
    }
}
