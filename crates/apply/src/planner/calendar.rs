//! Planning a calendar.

use std::collections::BTreeSet;

use anyhow::Result;
use dwell_admin::plural;
use dwell_http::resources::CalendarDefinition;
use dwell_proto::v1;
use dwell_server::precheck;
use serde_json::Value;

use super::Planner;
use crate::json::{differences, tidy};
use crate::object::Action;

impl Planner {
    /// Adds what `dwell calendar import` may have added to an existing calendar, unless `keep_dates` is false. Nothing
    /// tells an imported date from one that has left the file, so the file has to say which it is.
    pub(crate) fn add_kept_dates(&mut self, name: &str, wanted: &mut v1::CalendarDefinition, keep_dates: Option<bool>) {
        let current = self.state.calendars.get(name).and_then(|calendar| calendar.definition.as_ref());
        let Some(current) = current.filter(|_| keep_dates != Some(false)) else { return };

        let listed: BTreeSet<&str> = wanted.dates.iter().map(|entry| entry.date.as_str()).collect();
        let kept: Vec<v1::DateEntry> =
            current.dates.iter().filter(|entry| !listed.contains(entry.date.as_str())).cloned().collect();
        if let Some(first) = kept.first().filter(|_| keep_dates.is_none()) {
            self.warnings.push(format!(
                "calendar {name}: keeps {} that the file does not list, such as {}; set `keep_dates` to true for \
                 imported holidays, or to false to remove them",
                plural(kept.len(), "date"),
                first.date
            ));
        }

        wanted.dates.extend(kept);
        if wanted.last_year_covered == 0 {
            wanted.last_year_covered = current.last_year_covered;
        }
    }

    pub(super) fn calendar(&mut self, name: &str, wanted: &v1::CalendarDefinition) -> Result<Action> {
        precheck::calendar(name, wanted)?;
        let Some(existing) = self.state.calendars.get(name) else {
            let calendar =
                v1::Calendar { name: name.to_owned(), definition: Some(wanted.clone()), ..Default::default() };
            self.state.calendars.insert(name.to_owned(), calendar);
            return Ok(Action::Create);
        };

        let current = existing.definition.clone().unwrap_or_default();
        if precheck::is_same_calendar(&current, wanted) {
            self.warnings.extend(existing.warnings.iter().map(|warning| format!("calendar {name}: {warning}")));
            return Ok(Action::Keep);
        }
        self.update(existing.version, differences(&form(current), &form(wanted.clone())))
    }
}

/// Returns the form in which differences are shown. The server reports the default time zone by its name.
fn form(mut definition: v1::CalendarDefinition) -> Value {
    if definition.time_zone.is_empty() {
        definition.time_zone = "UTC".to_owned();
    }
    tidy(CalendarDefinition::from(definition))
}
