//! Reports what an import found and changed.

use std::collections::BTreeMap;

use dwell_client::{CalendarDefinition, DateEntry, ImportedDates};
use dwell_holidays::Skipped;
use dwell_http::resources;
use serde_json::{Value, json};

use super::entries::reason;
use crate::commands::calendar::render::dates_table;
use crate::output::{self, OutputFormat, add_fields, json_fields, plural};

/// The result of an import.
#[derive(Default)]
pub struct Summary {
    pub dates: Vec<DateEntry>,
    pub skipped: Vec<Skipped>,
    pub last_year_covered: u32,
    pub dry_run: bool,
    /// The effect on the calendar, if one is named.
    pub change: Option<Change>,
}

/// The difference that an import makes to a calendar.
pub struct Change {
    pub calendar: String,
    pub is_needed: bool,
    pub warnings: Vec<String>,
    added: usize,
    changed: usize,
    removed: usize,
}

impl Change {
    /// Compares two sets of dates that are in order and have the same version.
    pub fn between(calendar: String, old: &ImportedDates, new: &ImportedDates) -> Change {
        let by_date: BTreeMap<&str, &DateEntry> = old.dates.iter().map(|entry| (entry.date.as_str(), entry)).collect();
        let pairs = new.dates.iter().filter_map(|entry| Some((*by_date.get(entry.date.as_str())?, entry)));
        let pairs: Vec<(&DateEntry, &DateEntry)> = pairs.collect();

        Change {
            calendar,
            is_needed: old != new,
            warnings: Vec::new(),
            added: new.dates.len() - pairs.len(),
            changed: pairs.iter().filter(|(before, after)| before != after).count(),
            removed: old.dates.len() - pairs.len(),
        }
    }

    fn text(&self, dry_run: bool) -> String {
        let Change { calendar, added, changed, removed, .. } = self;
        if !self.is_needed {
            return format!("calendar {calendar}: already has these dates");
        }

        let verb = if dry_run { "would be updated" } else { "updated" };
        if added + changed + removed == 0 {
            return format!("calendar {calendar}: {verb}: only the last year covered differs");
        }
        format!("calendar {calendar}: {verb}: {added} added, {changed} changed, {removed} removed")
    }
}

impl Summary {
    pub fn print(&self, format: OutputFormat) -> anyhow::Result<()> {
        let warnings = self.change.as_ref().map(|change| change.warnings.as_slice()).unwrap_or_default();
        output::print_declared(format, &self.text(), self.json(), warnings)
    }

    fn text(&self) -> String {
        let mut blocks = Vec::new();
        if self.dry_run && !self.dates.is_empty() {
            blocks.push(dates_table(&self.dates).to_string());
        }

        if !self.skipped.is_empty() {
            let mut table = output::table(&["skipped", "reason", "events"]);
            for skipped in &self.skipped {
                table.add_row([
                    skipped.name.clone(),
                    reason(skipped.reason).replace('_', " "),
                    skipped.events.to_string(),
                ]);
            }
            blocks.push(table.to_string());
        }

        let mut lines = Vec::new();
        if !self.dates.is_empty() {
            lines.push(format!("{}; last year covered: {}", plural(self.dates.len(), "date"), self.last_year_covered));
        }
        lines.extend(self.change.as_ref().map(|change| change.text(self.dry_run)));
        blocks.push(lines.join("\n"));
        blocks.join("\n\n")
    }

    fn json(&self) -> Value {
        let definition = CalendarDefinition { dates: self.dates.clone(), ..CalendarDefinition::default() };
        let mut definition = json!(resources::CalendarDefinition::from(definition));

        let mut value = json_fields!(self => last_year_covered, dry_run);
        value["dates"] = definition["dates"].take();
        value["skipped"] = self.skipped.iter().map(skipped_json).collect();

        if let Some(change) = &self.change {
            add_fields!(value, change => calendar, added, changed, removed);
            value["updated"] = Value::Bool(change.is_needed && !self.dry_run);
        }
        value
    }
}

fn skipped_json(skipped: &Skipped) -> Value {
    json_fields!(skipped => name, events; "reason": reason(skipped.reason))
}
