//! The calendars of a namespace.

use std::collections::BTreeMap;
use std::sync::Arc;

use super::user_quotas::{Resource, UserQuotas};
use crate::calendar::{Calendar, CalendarError, WorkingDelay};
use crate::command::CalendarTiming;
use crate::limits::HORIZON_MS;
use crate::record::CalendarRecord;
use crate::refusal::Refusal;
use crate::store::{ReadExt, Store, StoreRead, StoreResult, Table, WriteExt, corrupt, decode};
use crate::time_zones::TimeZoneDatabase;

/// The calendars whose meaning has changed, by name, each as it was before the change.
pub(crate) type ChangedCalendars = BTreeMap<String, Arc<Calendar>>;

/// A calendar's record and its compiled form. Cloning is cheap.
#[derive(Debug, Clone)]
pub struct StoredCalendar {
    /// The stored definition, version and owner.
    pub record: Arc<CalendarRecord>,
    /// The definition, compiled with the active time zone database.
    pub compiled: Arc<Calendar>,
}

/// An in-memory copy of [`Table::Calendars`].
#[derive(Debug, Default)]
pub(crate) struct Calendars(BTreeMap<String, StoredCalendar>);

impl Calendars {
    pub fn load(store: &impl StoreRead, quotas: &mut UserQuotas, zones: &TimeZoneDatabase) -> StoreResult<Calendars> {
        let mut calendars = Calendars::default();
        store.for_each(Table::Calendars, |_, value| {
            let record: CalendarRecord = decode(Table::Calendars, value)?;
            let compiled = Calendar::new(&record.definition, zones);
            let compiled = compiled.map_err(|error| corrupt(Table::Calendars, error))?;
            calendars.link(quotas, record, Arc::new(compiled));
            Ok(())
        })?;
        Ok(calendars)
    }

    pub fn by_name(&self) -> &BTreeMap<String, StoredCalendar> {
        &self.0
    }

    /// Returns a compiled calendar. One that a queue or a schedule names always exists.
    pub fn find(&self, name: &str) -> Option<&Arc<Calendar>> {
        self.0.get(name).map(|stored| &stored.compiled)
    }

    /// Returns a compiled calendar, or an error if it does not exist.
    pub fn resolve(&self, name: &str) -> Result<&Arc<Calendar>, Refusal> {
        self.find(name).ok_or_else(|| Refusal::CalendarNotFound { calendar: name.to_owned() })
    }

    /// Checks that a calendar exists and has room for another queue or schedule of `owner`, unless the name is empty.
    /// `owners` has the owner of each existing one of that `kind`.
    ///
    /// Anyone can use a calendar, so `limit` is shared like those of a namespace: no user gets more than remains free.
    pub fn check_new_user<'a>(
        &self,
        name: &str,
        kind: &'static str,
        limit: usize,
        owners: impl Iterator<Item = &'a str>,
        owner: &str,
    ) -> Result<(), Refusal> {
        if name.is_empty() {
            return Ok(());
        }
        self.resolve(name)?;

        let mut left = limit;
        let mut own = 0;
        for other in owners {
            left = left.saturating_sub(1);
            own += usize::from(!owner.is_empty() && other == owner);
        }

        if own >= left {
            return Err(Refusal::TooManyCalendarUsers { calendar: name.to_owned(), kind, limit });
        }
        Ok(())
    }

    /// Returns the due time of a message that would be due at `requested_ms` without its calendar.
    pub fn due_time(
        &self,
        timing: &CalendarTiming,
        requested_ms: u64,
        now_ms: u64,
        zones: &TimeZoneDatabase,
    ) -> Result<u64, Refusal> {
        let refusal = |problem| Refusal::NoDueTime { calendar: timing.name.clone(), problem };
        let calendar = self.resolve(&timing.name)?.in_zone(&timing.time_zone, zones).map_err(refusal)?;
        let delay = match timing.working_days {
            0 => WorkingDelay::TimeMs(timing.working_time_ms),
            days => WorkingDelay::Days(days),
        };

        let due_ms = calendar.add_delay(requested_ms.max(now_ms), delay).map_err(refusal)?;
        if due_ms > now_ms.saturating_add(HORIZON_MS) {
            return Err(refusal(CalendarError::TooFar));
        }
        Ok(due_ms)
    }

    /// Creates or replaces a calendar, and charges it to its owner's quota.
    pub fn put(&mut self, store: &mut impl Store, quotas: &mut UserQuotas, record: CalendarRecord, compiled: Calendar) {
        store.put_record(Table::Calendars, record.name.as_bytes(), &record);
        // Schedules share the compiled form, so an equal one must not become a second copy.
        let current = self.find(&record.name).filter(|current| ***current == compiled).cloned();
        let compiled = current.unwrap_or_else(|| Arc::new(compiled));
        self.unlink(quotas, &record.name);
        self.link(quotas, record, compiled);
    }

    pub fn remove(&mut self, store: &mut impl Store, quotas: &mut UserQuotas, name: &str) {
        store.delete(Table::Calendars, name.as_bytes());
        self.unlink(quotas, name);
    }

    /// Recompiles the calendars whose time zone has other rules in `after`. Changes nothing if one of them is missing.
    pub fn switch_zones(
        &mut self,
        before: &TimeZoneDatabase,
        after: &TimeZoneDatabase,
    ) -> Result<ChangedCalendars, Refusal> {
        let mut recompiled = Vec::new();
        for (name, stored) in &mut self.0 {
            let definition = &stored.record.definition;
            if before.has_same_rules(after, &definition.time_zone) {
                continue;
            }

            let missing =
                |_| Refusal::TimeZoneInCalendar { calendar: name.clone(), time_zone: definition.time_zone.clone() };
            let compiled = Calendar::new(definition, after).map_err(missing)?;
            recompiled.push((name, stored, compiled));
        }

        let mut changed = ChangedCalendars::new();
        for (name, stored, compiled) in recompiled {
            changed.insert(name.clone(), std::mem::replace(&mut stored.compiled, Arc::new(compiled)));
        }
        Ok(changed)
    }

    fn link(&mut self, quotas: &mut UserQuotas, record: CalendarRecord, compiled: Arc<Calendar>) {
        let owner = quotas.account(&record.owner);
        quotas.add(&owner, Resource::Calendars, 1);
        quotas.add(&owner, Resource::DefinitionBytes, record.memory_bytes());
        self.0.insert(record.name.clone(), StoredCalendar { record: Arc::new(record), compiled });
    }

    fn unlink(&mut self, quotas: &mut UserQuotas, name: &str) {
        let Some(StoredCalendar { record, .. }) = self.0.remove(name) else { return };
        let owner = quotas.account(&record.owner);
        quotas.remove(&owner, Resource::Calendars, 1);
        quotas.remove(&owner, Resource::DefinitionBytes, record.memory_bytes());
    }
}
