//! When an event occurs.

use std::collections::BTreeSet;

use jiff::Span;
use jiff::civil::{Date, DateTime, Time};

use crate::dates;
use crate::error::Problem;
use crate::event::Event;
use crate::limits::EVENT_DAYS_MAX;
use crate::rule::Rule;

/// The dates of an event, as they are written. Time zones are ignored, because a holiday is the same date everywhere.
#[derive(Debug)]
pub struct Timing {
    /// The number of dates that each occurrence touches.
    pub days: usize,
    /// Whether the event runs from midnight to midnight.
    pub is_whole_days: bool,
    /// The dates of `DTSTART` and `RDATE`.
    pub listed: BTreeSet<Date>,
    pub rules: Vec<Rule>,
    /// The dates of `EXDATE`.
    pub excluded: BTreeSet<Date>,
}

impl Timing {
    /// Reads the date properties of an event.
    pub fn of(event: &Event) -> Result<Timing, Problem> {
        let start = dates::parse("DTSTART", event.value("DTSTART").ok_or(Problem::NoStart)?)?;
        let end = end(event, start)?;
        let mut timing = Timing {
            days: days(start, end)?,
            is_whole_days: start.time() == Time::midnight() && end.time() == Time::midnight(),
            listed: BTreeSet::from([start.date()]),
            rules: Vec::new(),
            excluded: BTreeSet::new(),
        };

        // An override stands for one occurrence, even if it has a copy of its series' rule.
        if event.value("RECURRENCE-ID").is_some() {
            return Ok(timing);
        }
        if let Some(rule) = event.value("EXRULE") {
            return Err(Problem::UnsupportedRule(format!("EXRULE:{rule}")));
        }

        timing.listed.extend(date_list(event, "RDATE")?);
        timing.rules = event.values("RRULE").map(|rule| Rule::parse(rule, start.date())).collect::<Result<_, _>>()?;
        timing.excluded = date_list(event, "EXDATE")?;
        Ok(timing)
    }
}

fn end(event: &Event, start: DateTime) -> Result<DateTime, Problem> {
    if let Some(end) = event.value("DTEND") {
        return dates::parse("DTEND", end);
    }

    let Some(duration) = event.value("DURATION") else { return Ok(start) };
    let end = duration.parse::<Span>().ok().and_then(|span| start.checked_add(span).ok());
    end.ok_or_else(|| Problem::InvalidValue { property: "DURATION", value: duration.to_owned() })
}

/// Counts the dates from `start` to the exclusive `end`. Many files write one day with an end that equals the start.
fn days(start: DateTime, end: DateTime) -> Result<usize, Problem> {
    if end < start {
        return Err(Problem::EndsBeforeStart);
    }

    let midnights = usize::try_from(start.date().duration_until(end.date()).as_hours() / 24).unwrap_or(0);
    let days = midnights + usize::from(end.time() != Time::midnight());
    if days > EVENT_DAYS_MAX {
        return Err(Problem::TooLong(days));
    }
    Ok(days.max(1))
}

fn date_list(event: &Event, property: &'static str) -> Result<BTreeSet<Date>, Problem> {
    let values = event.values(property).flat_map(|list| list.split(','));
    values.map(|value| dates::parse(property, value).map(|time| time.date())).collect()
}
