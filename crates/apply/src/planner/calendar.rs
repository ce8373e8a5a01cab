//! Planning a calendar.

use anyhow::Result;
use dwell_http::resources::CalendarDefinition;
use dwell_proto::v1;
use dwell_server::precheck;
use serde_json::Value;

use super::Planner;
use crate::json::{differences, tidy};
use crate::object::Action;
use crate::state::declaration;

impl Planner {
    pub(super) fn calendar(&mut self, name: &str, wanted: &v1::CalendarDefinition) -> Result<Action> {
        precheck::calendar(name, wanted)?;
        let Some(existing) = self.state.calendars.get(name) else {
            let calendar =
                v1::Calendar { name: name.to_owned(), definition: Some(wanted.clone()), ..Default::default() };
            self.state.calendars.insert(name.to_owned(), calendar);
            return Ok(Action::Create);
        };

        let declared = declaration(existing);
        if precheck::is_same_calendar(&declared, wanted) {
            self.warnings.extend(existing.warnings.iter().map(|warning| format!("calendar {name}: {warning}")));
            return Ok(Action::Keep);
        }
        self.update(existing.version, differences(&form(declared), &form(wanted.clone())))
    }
}

/// Returns the form in which differences are shown. The server reports the default time zone by its name.
fn form(mut definition: v1::CalendarDefinition) -> Value {
    if definition.time_zone.is_empty() {
        definition.time_zone = "UTC".to_owned();
    }
    tidy(CalendarDefinition::from(definition))
}
