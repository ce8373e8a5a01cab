//! Expands the selected events of a file into dates.

use std::collections::{BTreeMap, BTreeSet};
use std::ops::RangeInclusive;

use jiff::civil::Date;

use crate::coverage::Coverage;
use crate::dates;
use crate::error::{Error, Problem};
use crate::event::{self, Event};
use crate::limits::{DAYS_EXAMINED_MAX, NAMES_PER_DAY_MAX, YEARS_AHEAD};
use crate::selection::{self, DayKind, Selection, SkipReason};
use crate::timing::Timing;

/// The contents of a holiday file.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Holidays {
    /// One entry per date, in order. There are none if nothing is selected, or if the file has run out.
    pub days: Vec<Day>,
    /// The events that were left out, ordered by reason and name.
    pub skipped: Vec<Skipped>,
    /// The last year for which the file has all of its holidays, or `None` if no event is selected.
    pub last_year_covered: Option<i16>,
}

/// A date whose hours differ from the weekly ones.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Day {
    /// The date.
    pub date: Date,
    /// Whether it is a day off or a working day.
    pub kind: DayKind,
    /// The names of the first few events that make it so.
    pub names: Vec<String>,
}

/// The events with one name that were left out for one reason.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Skipped {
    /// Their `SUMMARY`.
    pub name: String,
    /// Why they were left out.
    pub reason: SkipReason,
    /// Their number.
    pub events: usize,
}

/// Returns the days off and working days in `first_year` and the [`YEARS_AHEAD`] years after it.
///
/// The dates of an event that `selection` leaves out are not read, so excluding an unsupported event avoids its error.
pub fn read(file: &[u8], selection: &Selection, first_year: i16) -> Result<Holidays, Error> {
    let events = event::parse(file)?;
    let overridden = overridden_dates(&events)?;
    let has_marks = events.iter().any(|event| selection::mark(event).is_some());

    let mut expansion = Expansion::new(first_year);
    for event in &events {
        let selected = match selection.classify(event, has_marks) {
            Ok(selected) => selected,
            Err(reason) => {
                expansion.skip(event, reason);
                continue;
            }
        };

        let timing = Timing::of(event).map_err(|problem| event.error(problem))?;
        if !timing.is_whole_days && !selected.is_explicit {
            expansion.skip(event, SkipReason::Timed);
            continue;
        }

        let series = event.value("UID").filter(|_| event.value("RECURRENCE-ID").is_none());
        expansion.add(&event.name(), selected.kind, &timing, series.and_then(|uid| overridden.get(uid)))?;
    }
    Ok(expansion.finish())
}

/// Returns, for each `UID`, the occurrences that other events replace. They are gone even if those events are skipped.
fn overridden_dates(events: &[Event]) -> Result<BTreeMap<&str, BTreeSet<Date>>, Error> {
    let mut overridden: BTreeMap<&str, BTreeSet<Date>> = BTreeMap::new();
    for event in events {
        let Some((uid, occurrence)) = event.value("UID").zip(event.value("RECURRENCE-ID")) else { continue };
        if event.overrides_range() {
            return Err(event.error(Problem::OverridesRange));
        }

        let occurrence = dates::parse("RECURRENCE-ID", occurrence).map_err(|problem| event.error(problem))?;
        overridden.entry(uid).or_default().insert(occurrence.date());
    }
    Ok(overridden)
}

/// The result for the events so far.
struct Expansion {
    years: RangeInclusive<i16>,
    days: BTreeMap<Date, Day>,
    skipped: BTreeMap<(SkipReason, String), usize>,
    coverage: Coverage,
    days_examined: usize,
}

impl Expansion {
    fn new(first_year: i16) -> Expansion {
        Expansion {
            years: first_year..=first_year.saturating_add(YEARS_AHEAD),
            days: BTreeMap::new(),
            skipped: BTreeMap::new(),
            coverage: Coverage::default(),
            days_examined: 0,
        }
    }

    fn skip(&mut self, event: &Event, reason: SkipReason) {
        *self.skipped.entry((reason, event.name())).or_default() += 1;
    }

    fn add(
        &mut self,
        name: &str,
        kind: DayKind,
        timing: &Timing,
        overridden: Option<&BTreeSet<Date>>,
    ) -> Result<(), Error> {
        let last_year = *self.years.end();
        let occurs =
            |start: &Date| !timing.excluded.contains(start) && overridden.is_none_or(|dates| !dates.contains(start));

        for start in timing.listed.iter().copied().filter(occurs) {
            // The start of a rule is not part of a list, even if an earlier rule had the same name.
            if timing.rules.is_empty() {
                self.coverage.add_listed(name, start.year());
            } else {
                self.coverage.add_repeated(start.year());
            }
            self.add_occurrence(name, kind, start, timing.days)?;
        }

        for rule in &timing.rules {
            self.examine(rule.days_examined(last_year))?;
            if rule.is_endless() {
                self.coverage.add_endless_rule();
            }

            for start in rule.repetitions(last_year).filter(occurs) {
                self.coverage.add_repeated(start.year());
                self.add_occurrence(name, kind, start, timing.days)?;
            }
        }
        Ok(())
    }

    fn add_occurrence(&mut self, name: &str, kind: DayKind, start: Date, days: usize) -> Result<(), Error> {
        self.examine(days)?;

        for date in dates::starting_at(start).take(days).filter(|date| self.years.contains(&date.year())) {
            let day = self.days.entry(date).or_insert_with(|| Day { date, kind, names: Vec::new() });
            if kind > day.kind {
                day.kind = kind;
                day.names.clear();
            }

            let is_new = !name.is_empty() && !day.names.iter().any(|known| known == name);
            if kind == day.kind && is_new && day.names.len() < NAMES_PER_DAY_MAX {
                day.names.push(name.to_owned());
            }
        }
        Ok(())
    }

    fn examine(&mut self, days: usize) -> Result<(), Error> {
        self.days_examined += days;
        if self.days_examined > DAYS_EXAMINED_MAX { Err(Error::TooManyDays) } else { Ok(()) }
    }

    fn finish(self) -> Holidays {
        let skipped = self.skipped.into_iter().map(|((reason, name), events)| Skipped { name, reason, events });
        Holidays {
            days: self.days.into_values().collect(),
            skipped: skipped.collect(),
            last_year_covered: self.coverage.last_year(*self.years.end()),
        }
    }
}
