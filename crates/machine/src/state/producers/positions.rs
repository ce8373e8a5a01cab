//! The positions of durable producers.

use std::collections::BTreeMap;

use bytes::Bytes;

use crate::command::{ProducerSequence, split_producer_id};
use crate::record::PositionRecord;
use crate::refusal::Refusal;
use crate::state::user_quotas::{Resource, UserQuotas};
use crate::store::{ReadExt, Store, StoreRead, StoreResult, Table, WriteExt, decode};

/// An in-memory copy of [`Table::Positions`]. A producer is durable if it has an entry.
#[derive(Debug, Default)]
pub(crate) struct Positions(BTreeMap<String, Bytes>);

impl Positions {
    pub fn load(store: &impl StoreRead, quotas: &mut UserQuotas) -> StoreResult<Positions> {
        let mut positions = Positions::default();
        store.for_each(Table::Positions, |_, value| {
            positions.insert(quotas, decode(Table::Positions, value)?);
            Ok(())
        })?;
        Ok(positions)
    }

    /// Returns a producer's position, or `None` if it is not durable.
    pub fn get(&self, id: &str) -> Option<&Bytes> {
        self.0.get(id)
    }

    /// Returns the IDs of the durable producers.
    pub fn ids(&self) -> impl ExactSizeIterator<Item = &str> {
        self.0.keys().map(String::as_str)
    }

    /// Checks a new command's previous position, and the quota if the command would make its producer durable.
    pub fn check(&self, quotas: &mut UserQuotas, producer: &ProducerSequence) -> Result<(), Refusal> {
        if producer.position.is_empty() {
            return Ok(());
        }
        let (user, id) = split_producer_id(&producer.producer_id);
        let stored = self.get(&producer.producer_id);
        if !producer.previous_position.is_empty() && stored != Some(&producer.previous_position) {
            return Err(Refusal::PositionMismatch { producer_id: id.to_owned() });
        }
        if stored.is_some() {
            return Ok(());
        }
        let account = quotas.account(user);
        quotas.check(&account, Resource::DurableProducers, 1)
    }

    /// Stores a command's position, if it has one. A refused command only makes the producer durable, so that the
    /// refusal is kept.
    pub fn record(
        &mut self,
        store: &mut impl Store,
        quotas: &mut UserQuotas,
        producer: &ProducerSequence,
        is_refused: bool,
    ) {
        if producer.position.is_empty() || (is_refused && self.0.contains_key(&producer.producer_id)) {
            return;
        }
        let position = if is_refused { Vec::new() } else { producer.position.to_vec() };
        let record = PositionRecord { producer_id: producer.producer_id.clone(), position };
        store.put_record(Table::Positions, record.producer_id.as_bytes(), &record);
        self.insert(quotas, record);
    }

    /// Removes a producer's position. Returns `false` if the producer is not durable.
    pub fn remove(&mut self, store: &mut impl Store, quotas: &mut UserQuotas, id: &str) -> bool {
        let existed = self.0.remove(id).is_some();
        if existed {
            store.delete(Table::Positions, id.as_bytes());
            let account = quotas.account(split_producer_id(id).0);
            quotas.remove(&account, Resource::DurableProducers, 1);
        }
        existed
    }

    fn insert(&mut self, quotas: &mut UserQuotas, record: PositionRecord) {
        let account = quotas.account(split_producer_id(&record.producer_id).0);
        if self.0.insert(record.producer_id, record.position.into()).is_none() {
            quotas.add(&account, Resource::DurableProducers, 1);
        }
    }
}
