//! The status of the outboxes that relays apply to this namespace.

use std::collections::BTreeMap;

use super::user_quotas::{Resource, UserQuotas};
use crate::command::{OutboxId, OutboxReport};
use crate::limits::OUTBOX_SILENCE_MS_MAX;
use crate::record::OutboxRecord;
use crate::refusal::Refusal;
use crate::store::{ReadExt, Store, StoreRead, StoreResult, Table, WriteExt, decode, key};

/// An in-memory copy of [`Table::Outboxes`].
#[derive(Debug)]
pub(crate) struct Outboxes(BTreeMap<OutboxId, OutboxRecord>);

impl Outboxes {
    pub fn load(store: &impl StoreRead, quotas: &mut UserQuotas) -> StoreResult<Outboxes> {
        let mut outboxes = BTreeMap::new();
        store.for_each(Table::Outboxes, |_, value| {
            let record: OutboxRecord = decode(Table::Outboxes, value)?;
            let account = quotas.account(&record.report.id.user);
            quotas.add(&account, Resource::Outboxes, 1);
            outboxes.insert(record.report.id.clone(), record);
            Ok(())
        })?;
        Ok(Outboxes(outboxes))
    }

    /// Deletes all outboxes from a store that no state machine is using.
    pub fn clear(store: &mut impl Store) -> StoreResult<()> {
        for id in Outboxes::load(store, &mut UserQuotas::default())?.0.keys() {
            store.delete(Table::Outboxes, &row_key(id));
        }
        Ok(())
    }

    pub fn by_id(&self) -> &BTreeMap<OutboxId, OutboxRecord> {
        &self.0
    }

    /// Stores a report. The first report of an outbox counts against its user's quota.
    pub fn report(
        &mut self,
        store: &mut impl Store,
        quotas: &mut UserQuotas,
        report: OutboxReport,
    ) -> Result<(), Refusal> {
        if !self.0.contains_key(&report.id) {
            let account = quotas.account(&report.id.user);
            quotas.check(&account, Resource::Outboxes, 1)?;
            quotas.add(&account, Resource::Outboxes, 1);
        }
        let record = OutboxRecord { report, absent_since_ms: None };
        store.put_record(Table::Outboxes, &row_key(&record.report.id), &record);
        self.0.insert(record.report.id.clone(), record);
        Ok(())
    }

    /// Records that no relay has reported for [`OUTBOX_SILENCE_MS_MAX`], unless the outbox was deleted meanwhile.
    pub fn mark_absent(&mut self, store: &mut impl Store, id: &OutboxId, now_ms: u64) {
        if let Some(record) = self.0.get_mut(id).filter(|record| !record.is_absent()) {
            record.absent_since_ms = Some(now_ms.saturating_sub(OUTBOX_SILENCE_MS_MAX));
            store.put_record(Table::Outboxes, &row_key(id), &*record);
        }
    }

    pub fn delete(&mut self, store: &mut impl Store, quotas: &mut UserQuotas, id: OutboxId) -> Result<(), Refusal> {
        if self.0.remove(&id).is_none() {
            return Err(Refusal::OutboxNotFound { outbox: id.name });
        }
        let account = quotas.account(&id.user);
        quotas.remove(&account, Resource::Outboxes, 1);
        store.delete(Table::Outboxes, &row_key(&id));
        Ok(())
    }
}

fn row_key(id: &OutboxId) -> Vec<u8> {
    key::outbox(&id.user, &id.name)
}
