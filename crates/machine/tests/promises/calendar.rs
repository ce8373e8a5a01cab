//! A calendar that is open for one hour a day, with arithmetic that is independent of the state machine's.

use dwell_machine::*;

pub const CALENDAR: &str = "office";
/// Two seconds before 2026-12-01T16:00:00Z. That is 08:00 in [`ZONE`] by the original time zone database, and 09:00 by
/// the bundled one.
pub const START_MS: u64 = 1_796_140_800_000 - 2000;
const ZONE: &str = "America/Vancouver";
const HOUR_MS: u64 = 3_600_000;

/// The calendar as it was declared to the broker.
#[derive(Default)]
pub struct DailyHour {
    hour: u64,
    version: u32,
    has_bundled_zones: bool,
}

impl DailyHour {
    pub fn is_open(&self, at_ms: u64) -> bool {
        let hours_behind = if self.has_bundled_zones { 7 } else { 8 };
        at_ms / HOUR_MS % 24 == self.hour + hours_behind
    }

    /// Changes the open hour, and returns the command that must be applied next.
    pub fn open_at(&mut self, hour: u64) -> Command {
        self.hour = hour;
        self.version += 1;

        let start = format!("{hour:02}:00");
        let end = format!("{:02}:00", hour + 1);
        let weekly = vec![WeeklyPeriod { days: (1..=7).collect(), start, end }];
        let definition = CalendarDefinition { time_zone: ZONE.into(), weekly, ..Default::default() };
        let calendar = CALENDAR.into();
        let declare = DeclareCalendar { calendar, definition, version: self.version, ..Default::default() };
        Command::DeclareCalendar(Box::new(declare))
    }

    /// Switches to the bundled database, and returns the command that must be applied next, if it has not been yet.
    pub fn update_time_zones(&mut self) -> Option<Command> {
        if std::mem::replace(&mut self.has_bundled_zones, true) {
            return None;
        }

        // Every restart parses the database, so it has only the zones that are needed.
        let mut update = bundled_tzdb_update();
        update.zones.retain(|zone| zone.names.iter().any(|name| name == ZONE || name == "UTC"));
        Some(Command::RenewTimeZones(update))
    }
}
