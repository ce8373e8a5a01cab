//! Handles updates to the time zone database.

use std::sync::Arc;

use crate::apply::calendar;
use crate::apply::error::ApplyResult;
use crate::apply::step::Step;
use crate::command::{RenewTimeZones, TimeZoneSource};
use crate::limits::MOVED_SCHEDULES_MAX;
use crate::record::TimeZonesRecord;
use crate::refusal::Refusal;
use crate::reply::Reply;
use crate::state::ScheduleHandler;
use crate::store::Store;
use crate::time_zones::{TimeZoneDatabase, is_newer};

/// Validates and installs a time zone database, and adjusts the affected calendars and schedules.
#[cold]
pub fn update(step: &mut Step<'_, impl Store>, command: RenewTimeZones) -> ApplyResult {
    let RenewTimeZones { tzdb_version, source, zones, build_tzdb_version } = command;
    // A newer release may specify a source that this build does not recognize. In that case, treat the time zone
    // database as if an administrator had loaded it.
    if source == i32::from(TimeZoneSource::Build)
        && let Some(than) = step.tzdb.blocking_version(&tzdb_version)
    {
        return Err(Refusal::TimeZonesNotNewer { tzdb_version, than: than.to_owned() }.into());
    }
    let checked = TimeZoneDatabase::check(&tzdb_version, &zones);
    let database = Arc::new(checked.map_err(|error| Refusal::BadTimeZones { reason: error.to_string() })?);
    for schedule in step.schedules.by_id().values() {
        if let Some(name) = schedule.time_zone().filter(|name| database.zone(name).is_none()) {
            return Err(
                Refusal::TimeZoneInUse { schedule: schedule.row().name.clone(), time_zone: name.to_owned() }.into()
            );
        }
    }
    let changed_calendars = step.calendars.switch_zones(step.tzdb.database(), &database)?;
    let ids: Vec<u64> = step.schedules.names().values().copied().collect();
    let mut handler = ScheduleHandler { zones: &database, ..step.schedule_handler() };
    let mut moved: Vec<_> = ids.into_iter().filter_map(|id| handler.switch_zones(id)).collect();
    let moved_count = moved.len() as u64;
    moved.truncate(MOVED_SCHEDULES_MAX);
    let previous_tzdb_version = step.tzdb.database().tzdb_version().to_owned();
    let bundled = step.tzdb.newest_bundled();
    let row = TimeZonesRecord {
        tzdb_version,
        source,
        zones,
        build_tzdb_version: if is_newer(bundled, &build_tzdb_version) {
            bundled.to_owned()
        } else {
            build_tzdb_version
        },
        renewed_at_ms: step.clock.now_ms(),
        previous_tzdb_version: previous_tzdb_version.clone(),
        moved_count,
        moved: moved.clone(),
    };
    step.tzdb.install(step.store, database, row);
    if !changed_calendars.is_empty() {
        calendar::on_changed(step, &changed_calendars)?;
    }
    Ok(Reply::TimeZonesRenewed { previous_tzdb_version, moved_count, moved })
}
