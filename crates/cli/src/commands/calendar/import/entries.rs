//! Converts the days of a holiday file to the entries of a calendar.

use anyhow::{Context as _, bail, ensure};
use dwell_client::DateEntry;
use dwell_holidays::{Day, DayKind, Holidays, SkipReason};

use crate::commands::calendar::hours::Hours;
use crate::output::plural;

/// The server's limit on the name of an entry.
const NAME_BYTES_MAX: usize = 255;

/// Returns the last year that the file covers. Fails if there is nothing to import.
pub fn last_year(holidays: &Holidays, first_year: i16) -> anyhow::Result<u32> {
    let Some(year) = holidays.last_year_covered else {
        let events: usize = holidays.skipped.iter().map(|skipped| skipped.events).sum();
        let example =
            holidays.skipped.first().map(|first| format!(", such as `{}` ({})", first.name, reason(first.reason)));
        bail!(
            "no event is selected: {} skipped{}; change the patterns, or use another file",
            plural(events, "event"),
            example.unwrap_or_default()
        );
    };

    ensure!(
        !holidays.days.is_empty(),
        "the selected events have no dates in {first_year} or the ten years after it, and end in {year}; use another \
         file, or pass --first-year"
    );
    Ok(u32::try_from(year)?)
}

/// Returns the word for a reason in text and in JSON.
pub fn reason(reason: SkipReason) -> &'static str {
    match reason {
        SkipReason::Timed => "timed",
        SkipReason::Cancelled => "cancelled",
        SkipReason::Unmarked => "unmarked",
        SkipReason::Excluded => "excluded",
        SkipReason::NotIncluded => "not_included",
    }
}

/// Returns an entry for each day. Working days need hours, because they fall on weekends, which have none.
pub fn of(days: &[Day], working_hours: Option<&Hours>) -> anyhow::Result<Vec<DateEntry>> {
    days.iter().map(|day| entry(day, working_hours)).collect()
}

fn entry(day: &Day, working_hours: Option<&Hours>) -> anyhow::Result<DateEntry> {
    let mut name = day.names.join(", ");
    name.truncate(name.floor_char_boundary(NAME_BYTES_MAX));

    let periods = match day.kind {
        DayKind::Closed => Vec::new(),
        DayKind::Working => working_hours.map(|hours| hours.0.clone()).with_context(|| {
            format!("the file makes {} a working day (`{name}`); pass --working-hours, such as 09:00-17:00", day.date)
        })?,
    };
    Ok(DateEntry { date: day.date.to_string(), periods, name })
}

#[cfg(test)]
mod tests {
    use dwell_holidays::Skipped;
    use jiff::civil::Date;

    use super::*;

    fn day(kind: DayKind, names: Vec<String>) -> Day {
        Day { date: Date::constant(2027, 2, 20), kind, names }
    }

    #[test]
    fn only_a_working_day_has_hours_and_it_requires_them() {
        let days = [day(DayKind::Closed, Vec::new()), day(DayKind::Working, Vec::new())];
        assert!(of(&days, None).unwrap_err().to_string().contains("--working-hours"));

        let hours: Hours = "09:00-17:00".parse().unwrap();
        let entries = of(&days, Some(&hours)).unwrap();
        assert!(entries[0].periods.is_empty());
        assert_eq!(entries[1].periods, hours.0);
    }

    #[test]
    fn long_names_are_cut_between_characters() {
        let entries = of(&[day(DayKind::Closed, vec!["节".repeat(60), "日".repeat(60)])], None).unwrap();
        assert_eq!(entries[0].name.len(), 254);
    }

    #[test]
    fn a_file_without_dates_is_refused_with_the_cause() {
        let skipped = vec![Skipped { name: "Parade".into(), reason: SkipReason::Timed, events: 2 }];
        let none_selected = Holidays { days: Vec::new(), skipped, last_year_covered: None };
        let error = last_year(&none_selected, 2027).unwrap_err().to_string();
        assert!(error.contains("2 events skipped, such as `Parade` (timed)"), "{error}");

        let ran_out = Holidays { last_year_covered: Some(2024), ..none_selected };
        assert!(last_year(&ran_out, 2027).unwrap_err().to_string().contains("end in 2024"));
    }
}
