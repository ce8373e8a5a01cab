//! The catalog, which lists all namespaces except `default` and records where their replicas are placed.

use std::collections::{BTreeMap, BTreeSet};
use std::ops::Bound;
use std::sync::Arc;

use crate::command::PARTITION_SEPARATOR;
use crate::record::{CatalogRecord, NamespaceRecord};
use crate::store::{ReadExt, Store, StoreError, StoreRead, StoreResult, Table, Value, WriteExt, decode, key};

/// The ID of the Raft group that stores the catalog. The groups of other namespaces have higher IDs.
const SYSTEM_GROUP: u64 = 1;

/// The key under which the [`CatalogRecord`] is stored. No Raft group uses this ID.
const HEADER_ROW: u64 = 0;

/// The catalog, which lists all namespaces except `default`, as well as the nodes that are being drained. Clones share
/// the namespace records.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct Catalog {
    by_name: BTreeMap<String, Arc<NamespaceRecord>>,
    by_group: BTreeMap<u64, Arc<NamespaceRecord>>,
    /// The namespaces that are being deleted, by name. They are in neither of the other maps.
    deleting: BTreeMap<String, Arc<NamespaceRecord>>,
    last_group: u64,
    /// See [`CatalogRecord::skipped`].
    skipped: BTreeMap<u64, u64>,
    draining: BTreeSet<u64>,
}

impl Catalog {
    /// Returns all namespaces that are not being deleted, sorted by name.
    pub fn namespaces(&self) -> impl ExactSizeIterator<Item = &Arc<NamespaceRecord>> {
        self.by_name.values()
    }

    /// Returns the namespace with this name.
    pub fn get(&self, name: &str) -> Option<&Arc<NamespaceRecord>> {
        self.by_name.get(name)
    }

    /// Returns the Raft groups of a namespace: its own, or its partitions in order. Empty if it does not exist.
    pub fn groups_of(&self, namespace: &str) -> Vec<Arc<NamespaceRecord>> {
        groups_in(&self.by_name, namespace)
    }

    /// Like [`Self::groups_of`], for the groups whose deletion has not finished.
    pub fn deleting_groups_of(&self, namespace: &str) -> Vec<Arc<NamespaceRecord>> {
        groups_in(&self.deleting, namespace)
    }

    /// Returns the namespace with this Raft group ID.
    pub fn by_group_id(&self, group_id: u64) -> Option<&Arc<NamespaceRecord>> {
        self.by_group.get(&group_id)
    }

    /// Returns the namespaces that are being deleted, sorted by name.
    pub fn deleting(&self) -> impl ExactSizeIterator<Item = &Arc<NamespaceRecord>> {
        self.deleting.values()
    }

    /// Returns the namespace with this name if it is being deleted.
    pub fn get_deleting(&self, name: &str) -> Option<&Arc<NamespaceRecord>> {
        self.deleting.get(name)
    }

    /// Returns `true` if the Raft group belongs to a namespace that has been or is being deleted. Returns `false` for a
    /// group that was created after this copy of the catalog was last updated, or whose creation may have been lost.
    pub fn is_deleted(&self, group_id: u64) -> bool {
        let is_skipped = self.skipped.range(..=group_id).next_back().is_some_and(|(_, last)| group_id <= *last);
        group_id > SYSTEM_GROUP && group_id <= self.last_group && !is_skipped && !self.by_group.contains_key(&group_id)
    }

    /// Returns `true` if the node is draining, which means that it should host no replicas.
    pub fn is_draining(&self, node_id: u64) -> bool {
        self.draining.contains(&node_id)
    }

    /// Returns the IDs of the draining nodes, in ascending order.
    pub fn draining(&self) -> impl ExactSizeIterator<Item = u64> {
        self.draining.iter().copied()
    }

    /// Loads one stored row into the catalog.
    pub(crate) fn restore(&mut self, id: u64, value: Value) -> StoreResult<()> {
        if id == HEADER_ROW {
            let row: CatalogRecord = decode(Table::Catalog, value)?;
            self.last_group = row.last_group;
            self.draining = row.draining.into_iter().collect();
            self.skipped = row.skipped;
            return Ok(());
        }
        let row: NamespaceRecord = decode(Table::Catalog, value)?;
        // Nodes use the catalog to decide which files to delete, so treat any inconsistency as corruption.
        let is_taken = self.by_name.contains_key(&row.name) || self.deleting.contains_key(&row.name);
        if row.group_id != id || id == SYSTEM_GROUP || id > self.last_group || is_taken {
            let reason = format!("the namespace of group {id} is inconsistent with the rest of the catalog");
            return Err(StoreError::Corrupt { table: Table::Catalog, reason });
        }
        self.index(row);
        Ok(())
    }

    /// Allocates the next group ID.
    pub(crate) fn next_group(&mut self, store: &mut impl Store) -> u64 {
        self.last_group = self.last_group.max(SYSTEM_GROUP).saturating_add(1);
        self.write_header(store);
        self.last_group
    }

    /// Skips the unallocated group IDs up to `last`, because lost log entries may have allocated them. A new namespace
    /// with such an ID would take over the files of the lost one.
    pub(crate) fn skip_groups(&mut self, store: &mut impl Store, last: u64) {
        if last > self.last_group {
            self.skipped.insert(self.last_group + 1, last);
            self.last_group = last;
            self.write_header(store);
        }
    }

    /// Adds a namespace, or replaces the existing record that has the same name and Raft group ID.
    pub(crate) fn put(&mut self, store: &mut impl Store, row: NamespaceRecord) {
        store.put_record(Table::Catalog, &key::id(row.group_id), &row);
        self.index(row);
    }

    /// Marks a namespace as being deleted. Returns `false` if it does not exist or is already being deleted.
    pub(crate) fn start_deletion(&mut self, store: &mut impl Store, name: &str) -> bool {
        let Some(row) = self.by_name.remove(name) else { return false };
        self.by_group.remove(&row.group_id);
        self.put(store, NamespaceRecord { is_deleting: true, ..NamespaceRecord::clone(&row) });
        true
    }

    /// Removes a namespace that is being deleted. Returns whether there was one with this group ID.
    pub(crate) fn finish_deletion(&mut self, store: &mut impl Store, group_id: u64) -> bool {
        let Some(row) = self.deleting().find(|row| row.group_id == group_id).cloned() else { return false };
        self.deleting.remove(&row.name);
        store.delete(Table::Catalog, &key::id(group_id));
        true
    }

    /// Marks a node as draining or not draining. Returns whether the node's status changed.
    pub(crate) fn set_draining(&mut self, store: &mut impl Store, node_id: u64, is_draining: bool) -> bool {
        let is_changed = if is_draining { self.draining.insert(node_id) } else { self.draining.remove(&node_id) };
        if is_changed {
            self.write_header(store);
        }
        is_changed
    }

    /// Writes all catalog rows to another store.
    pub(crate) fn copy_to(&self, store: &mut impl Store) {
        self.write_header(store);
        for row in self.namespaces().chain(self.deleting()) {
            store.put_record(Table::Catalog, &key::id(row.group_id), &**row);
        }
    }

    /// Assigns each Raft group in `placed` to the given nodes, deletes all other groups, and cancels all node drains.
    /// The IDs of deleted groups are not reused.
    pub(crate) fn reset_placement(&mut self, store: &mut impl Store, placed: &BTreeMap<u64, Vec<u64>>) {
        for row in self.by_group.clone().into_values() {
            let Some(nodes) = placed.get(&row.group_id).cloned() else {
                self.start_deletion(store, &row.name);
                continue;
            };
            // Increment the placement epoch so that it is not 0. At epoch 0, the nodes would treat the namespace as new
            // and bootstrap it with no data.
            let epoch = row.epoch.saturating_add(1);
            let joining = Default::default();
            let leaving = Default::default();
            self.put(store, NamespaceRecord { nodes, joining, leaving, epoch, ..NamespaceRecord::clone(&row) });
        }
        for row in std::mem::take(&mut self.deleting).into_values() {
            store.delete(Table::Catalog, &key::id(row.group_id));
        }
        if !std::mem::take(&mut self.draining).is_empty() {
            self.write_header(store);
        }
    }

    fn index(&mut self, row: NamespaceRecord) {
        let row = Arc::new(row);
        if row.is_deleting {
            self.deleting.insert(row.name.clone(), row);
            return;
        }
        self.by_name.insert(row.name.clone(), Arc::clone(&row));
        self.by_group.insert(row.group_id, row);
    }

    fn write_header(&self, store: &mut impl Store) {
        let row = CatalogRecord {
            last_group: self.last_group,
            draining: self.draining().collect(),
            skipped: self.skipped.clone(),
        };
        store.put_record(Table::Catalog, &key::id(HEADER_ROW), &row);
    }
}

fn groups_in(records: &BTreeMap<String, Arc<NamespaceRecord>>, namespace: &str) -> Vec<Arc<NamespaceRecord>> {
    // The separator sorts before every character of a name, so the partitions directly follow their namespace's name.
    const { assert!(PARTITION_SEPARATOR < '-') };
    let following = records.range::<str, _>((Bound::Included(namespace), Bound::Unbounded)).map(|(_, record)| record);

    let mut groups: Vec<_> = following.take_while(|record| record.namespace() == namespace).cloned().collect();
    groups.sort_by_key(|record| record.partition.map(|partition| partition.index));
    groups
}

/// Reads the namespace catalog directly from the store, without loading a state machine.
pub fn read_catalog(store: &impl StoreRead) -> StoreResult<Catalog> {
    let mut catalog = Catalog::default();
    store.for_each(Table::Catalog, |row_key, value| catalog.restore(key::parse_id(Table::Catalog, row_key)?, value))?;
    Ok(catalog)
}
