//! The time zone database that schedules currently use.

use std::sync::Arc;

use crate::record::TimeZonesRecord;
use crate::store::{ReadExt, Store, StoreRead, StoreResult, Table, WriteExt, corrupt, key};
use crate::time_zones::{TimeZoneDatabase, is_newer};

/// The active time zone database, and the update that installed it.
#[derive(Debug)]
pub(crate) struct ActiveTzdb {
    database: Arc<TimeZoneDatabase>,
    /// The record of the last database update, with the time zone rules omitted.
    last_update: Option<TimeZonesRecord>,
}

impl ActiveTzdb {
    pub fn load(store: &impl StoreRead) -> StoreResult<ActiveTzdb> {
        let Some(row) = store.get_record::<TimeZonesRecord>(Table::Zones, key::ZONES)? else {
            return Ok(ActiveTzdb { database: TimeZoneDatabase::original(), last_update: None });
        };
        let database =
            TimeZoneDatabase::read(&row.tzdb_version, &row.zones).map_err(|error| corrupt(Table::Zones, error))?;
        Ok(ActiveTzdb { database: Arc::new(database), last_update: Some(TimeZonesRecord { zones: Vec::new(), ..row }) })
    }

    pub fn database(&self) -> &Arc<TimeZoneDatabase> {
        &self.database
    }

    pub fn last_update(&self) -> Option<&TimeZonesRecord> {
        self.last_update.as_ref()
    }

    /// Returns the newest tzdb version known to be bundled with any node, or an empty string if none is known.
    pub fn newest_bundled(&self) -> &str {
        self.last_update.as_ref().map_or("", |row| &row.build_tzdb_version)
    }

    /// Returns the tzdb version, if any, that prevents a node from installing its bundled `version`. A bundled version
    /// must be newer than both the active version and every previously bundled version.
    pub fn blocking_version(&self, version: &str) -> Option<&str> {
        let known = [self.database.tzdb_version(), self.newest_bundled()];
        known.into_iter().find(|known| !known.is_empty() && !is_newer(version, known))
    }

    /// Activates a time zone database and writes it to the store.
    pub fn install(&mut self, store: &mut impl Store, database: Arc<TimeZoneDatabase>, row: TimeZonesRecord) {
        store.put_record(Table::Zones, key::ZONES, &row);
        *self = ActiveTzdb { database, last_update: Some(TimeZonesRecord { zones: Vec::new(), ..row }) };
    }
}
