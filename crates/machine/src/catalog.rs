//! Which namespaces there are besides `default`, and where: in memory, and as rows.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

use crate::key;
use crate::record::{self, CatalogRecord, NamespaceRecord};
use crate::store::{Store, StoreError, Table};
use crate::value::Value;

/// The group that keeps the catalog. Those of namespaces come after it.
const FIRST_GROUP: u64 = 1;
/// In the place of a group's id: the key of the [`CatalogRecord`].
const OWN_ROW: u64 = 0;

/// The namespaces besides `default`, and the nodes that are to hold none. A clone shares the records.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct Catalog {
    by_name: BTreeMap<String, Arc<NamespaceRecord>>,
    by_group: BTreeMap<u64, Arc<NamespaceRecord>>,
    last_group: u64,
    draining: BTreeSet<u64>,
}

impl Catalog {
    /// All namespaces, by name.
    pub fn namespaces(&self) -> impl ExactSizeIterator<Item = &Arc<NamespaceRecord>> {
        self.by_name.values()
    }

    /// A namespace by name.
    pub fn get(&self, name: &str) -> Option<&Arc<NamespaceRecord>> {
        self.by_name.get(name)
    }

    /// A namespace by the id of its group.
    pub fn of_group(&self, group_id: u64) -> Option<&Arc<NamespaceRecord>> {
        self.by_group.get(&group_id)
    }

    /// True if this id was given out, and its namespace is gone. A catalog that is behind never says so of a newer group.
    pub fn is_deleted(&self, group_id: u64) -> bool {
        group_id > FIRST_GROUP && group_id <= self.last_group && !self.by_group.contains_key(&group_id)
    }

    /// True if this node is to hold no replicas.
    pub fn is_draining(&self, node_id: u64) -> bool {
        self.draining.contains(&node_id)
    }

    /// The nodes that are to hold no replicas, in order.
    pub fn draining(&self) -> impl ExactSizeIterator<Item = u64> {
        self.draining.iter().copied()
    }

    /// Takes in a row, when a machine is opened.
    pub(crate) fn restore(&mut self, id: u64, value: Value) -> Result<(), StoreError> {
        if id == OWN_ROW {
            let row: CatalogRecord = record::decode(Table::Catalog, value)?;
            (self.last_group, self.draining) = (row.last_group, row.draining.into_iter().collect());
            return Ok(());
        }
        let row: NamespaceRecord = record::decode(Table::Catalog, value)?;
        // Nodes remove files by what the catalog says: it must not be half right.
        if row.group_id != id || id == FIRST_GROUP || id > self.last_group || self.by_name.contains_key(&row.name) {
            let reason = format!("the namespace of group {id} does not fit the other rows");
            return Err(StoreError::Corrupt { table: Table::Catalog, reason });
        }
        self.hold(row);
        Ok(())
    }

    /// Gives out the next id of a group.
    pub(crate) fn next_group(&mut self, store: &mut impl Store) -> u64 {
        self.last_group = self.last_group.max(FIRST_GROUP).saturating_add(1);
        self.write_own_row(store);
        self.last_group
    }

    /// Adds a namespace, or replaces the one with its name and group.
    pub(crate) fn put(&mut self, store: &mut impl Store, row: NamespaceRecord) {
        store.put(Table::Catalog, &key::id(row.group_id), record::encode(&row));
        self.hold(row);
    }

    /// Takes a namespace out. False: it was not there.
    pub(crate) fn remove(&mut self, store: &mut impl Store, name: &str) -> bool {
        let Some(row) = self.by_name.remove(name) else { return false };
        self.by_group.remove(&row.group_id);
        store.delete(Table::Catalog, &key::id(row.group_id));
        true
    }

    /// Notes whether a node is to hold no replicas. False: that was known.
    pub(crate) fn set_draining(&mut self, store: &mut impl Store, node_id: u64, is_draining: bool) -> bool {
        let is_changed = if is_draining { self.draining.insert(node_id) } else { self.draining.remove(&node_id) };
        if is_changed {
            self.write_own_row(store);
        }
        is_changed
    }

    /// Writes all its rows to another store.
    pub(crate) fn copy_to(&self, store: &mut impl Store) {
        self.write_own_row(store);
        for (group_id, row) in &self.by_group {
            store.put(Table::Catalog, &key::id(*group_id), record::encode(&**row));
        }
    }

    /// Settles the groups that are `placed` on these nodes, and forgets all else but which ids were given out.
    pub(crate) fn begin_anew(&mut self, store: &mut impl Store, placed: &BTreeMap<u64, Vec<u64>>) {
        for row in self.by_group.clone().into_values() {
            let Some(nodes) = placed.get(&row.group_id).cloned() else {
                self.remove(store, &row.name);
                continue;
            };
            // Never 0, at which its founders would begin it with nothing.
            let epoch = row.epoch.saturating_add(1);
            let (joining, leaving) = Default::default();
            self.put(store, NamespaceRecord { nodes, joining, leaving, epoch, ..NamespaceRecord::clone(&row) });
        }
        if !std::mem::take(&mut self.draining).is_empty() {
            self.write_own_row(store);
        }
    }

    fn hold(&mut self, row: NamespaceRecord) {
        let row = Arc::new(row);
        self.by_name.insert(row.name.clone(), Arc::clone(&row));
        self.by_group.insert(row.group_id, row);
    }

    fn write_own_row(&self, store: &mut impl Store) {
        let row = CatalogRecord { last_group: self.last_group, draining: self.draining().collect() };
        store.put(Table::Catalog, &key::id(OWN_ROW), record::encode(&row));
    }
}
