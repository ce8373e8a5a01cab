//! Planning a schedule.

use anyhow::Result;
use dwell_http::resources::ScheduleDefinition;
use dwell_proto::v1;
use dwell_server::precheck;

use super::Planner;
use crate::file::schedule_definition;
use crate::json::{differing_fields, field_differences, tidy};
use crate::object::Action;

impl Planner {
    pub(super) fn schedule(&mut self, name: &str, wanted: &v1::ScheduleDefinition, paused: bool) -> Result<Action> {
        precheck::schedule(name, wanted, self.now_ms)?;
        self.check_calendar(&wanted.calendar)?;
        let Some(existing) = self.state.schedules.get(name) else { return Ok(Action::Create) };
        if existing.paused != paused {
            let (state, command) = if paused { ("running", "pause") } else { ("paused", "resume") };
            self.warnings.push(format!("schedule {name}: stays {state} until you run `dwell schedule {command}`"));
        }

        let Some(current) = existing.definition.as_ref().filter(|_| !existing.content_hidden) else {
            return self.update_hidden(existing.version, "message");
        };
        if precheck::is_same_schedule(current, wanted, self.now_ms) {
            self.warnings.extend(existing.warnings.iter().map(|warning| format!("schedule {name}: {warning}")));
            return Ok(Action::Keep);
        }
        self.update(existing.version, differences(current, wanted, self.now_ms))
    }
}

/// Describes the differences, except for those that only spell a value differently or leave a default out.
fn differences(current: &v1::ScheduleDefinition, wanted: &v1::ScheduleDefinition, now_ms: u64) -> Vec<String> {
    let [before, after] = [current, wanted].map(|definition| tidy(ScheduleDefinition::from(definition.clone())));
    let matters = |field: &&str| {
        let mut changed = before.clone();
        changed[*field] = after[*field].clone();
        !schedule_definition(changed).is_ok_and(|changed| precheck::is_same_schedule(current, &changed, now_ms))
    };
    let fields = differing_fields(&before, &after).into_iter().filter(matters);
    fields.flat_map(|field| field_differences(field, &before, &after)).collect()
}
