//! Finds the schedules that publish the messages that a search or a recall selects.

use super::machine::Machine;
use super::views::{ScheduleView, ids_by_prefix};
use crate::apply::overlap::SCHEDULE_HEADER;
use crate::command::Filter;
use crate::state::Schedule;

/// The conditions on a list of schedules. The default matches all of them.
#[derive(Debug, Default, Clone, PartialEq)]
pub struct ScheduleSearch {
    /// The text that a schedule's name must start with.
    pub prefix: String,
    /// If not empty, schedules that publish directly to another queue do not match.
    pub queue: String,
    /// The conditions on the ID and headers of the published messages. Other conditions are ignored.
    pub filter: Filter,
}

impl Machine {
    /// Like [`Self::schedules`], but returns only the schedules that match `search` and whose names pass `is_visible`.
    pub fn search_schedules(
        &self,
        search: &ScheduleSearch,
        after: Option<&str>,
        limit: usize,
        is_visible: impl Fn(&str) -> bool,
    ) -> Vec<ScheduleView> {
        let schedules = &self.state.schedules;
        let mut filter = search.filter.clone();
        // Each firing adds this header, so the definition does not have it.
        let name = filter.headers.remove(SCHEDULE_HEADER);
        let matches = |schedule: &&Schedule| {
            let row = schedule.row();
            let message = &row.definition.message;
            name.as_ref().is_none_or(|name| *name == row.name)
                && (search.queue.is_empty() || !message.exchange.is_empty() || message.routing_key == search.queue)
                && filter.matches_content(&message.content)
                && is_visible(&row.name)
        };
        ids_by_prefix(schedules.names(), &search.prefix, after, |_| true)
            .map(|id| &schedules[id])
            .filter(matches)
            .take(limit)
            .map(|schedule| ScheduleView::new(schedule, &self.state.clock))
            .collect()
    }
}
