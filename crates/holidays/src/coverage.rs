//! Finds the last year for which a file is complete.

use std::collections::BTreeMap;

/// The years in which the selected events occur.
///
/// A file can repeat its fixed holidays forever, but list the movable ones, such as Easter, year by year. It is
/// complete only as far as those lists go.
#[derive(Debug, Default)]
pub struct Coverage {
    last_year: Option<i16>,
    has_endless_rule: bool,
    /// The first and the last year in which each name is listed with a date of its own.
    listed: BTreeMap<String, (i16, i16)>,
}

impl Coverage {
    /// Records an occurrence whose date the file lists.
    pub fn add_listed(&mut self, name: &str, year: i16) {
        let (first, last) = self.listed.entry(name.to_owned()).or_insert((year, year));
        *first = year.min(*first);
        *last = year.max(*last);
        self.add_repeated(year);
    }

    /// Records an occurrence that a rule yields.
    pub fn add_repeated(&mut self, year: i16) {
        self.last_year = self.last_year.max(Some(year));
    }

    /// Records a rule without an end.
    pub fn add_endless_rule(&mut self) {
        self.has_endless_rule = true;
    }

    /// Returns the last year covered, which is at most `horizon`. Returns `None` if nothing was recorded.
    pub fn last_year(&self, horizon: i16) -> Option<i16> {
        if !self.has_endless_rule {
            return self.last_year.map(|year| year.min(horizon));
        }

        // A name that is listed in only one year is a single occasion, and not a list that runs out.
        let lists = self.listed.values().filter(|(first, last)| first < last);
        Some(lists.map(|(_, last)| *last).max().map_or(horizon, |year| year.min(horizon)))
    }
}
