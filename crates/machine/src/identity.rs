//! Which cluster this is, and who holds its data.

use std::collections::{BTreeMap, BTreeSet};

use crate::command::Identify;
use crate::key;
use crate::limits::HOLDERS_MAX;
use crate::machine::{Machine, Step, read_catalog, read_users};
use crate::migrate::LAYOUT;
use crate::record::{self, MetaRecord};
use crate::reply::Reply;
use crate::store::{Store, StoreError, Table};

impl<S: Store> Step<'_, S> {
    /// The first id stays. Whoever holds data once is remembered for ever, since ids of nodes are not used again.
    pub(crate) fn identify(&mut self, command: &Identify) -> Reply {
        let meta = &mut self.machine.meta;
        if meta.cluster_id == 0 {
            meta.cluster_id = command.cluster_id;
        }
        for holder in &command.holders {
            if let Err(place) = meta.holders.binary_search(holder)
                && meta.holders.len() < HOLDERS_MAX
            {
                meta.holders.insert(place, *holder);
            }
        }
        Reply::Done
    }
}

impl Machine {
    /// The cluster's id; none before it was given one.
    pub fn cluster_id(&self) -> Option<u64> {
        Some(self.meta.cluster_id).filter(|id| *id != 0)
    }

    /// Nodes that hold, or held, data of the cluster, in order.
    pub fn holders(&self) -> &[u64] {
        &self.meta.holders
    }
}

/// Makes rows that were another cluster's those of a new one, with its id and the nodes that hold its data. Of the namespaces it
/// has those whose groups are `placed`, each settled on these nodes; the others count as deleted, and the permissions for them go. No
/// node is draining. All else stays, machine time included. No machine may be open on the rows.
///
/// # Errors
/// [`StoreError::Corrupt`] if the rows have a layout that this version does not know, or are not readable.
pub fn found_anew(
    store: &mut impl Store,
    cluster_id: u64,
    holders: BTreeSet<u64>,
    placed: &BTreeMap<u64, Vec<u64>>,
) -> Result<(), StoreError> {
    let holders = holders.into_iter().take(HOLDERS_MAX).collect();
    change_meta(store, |meta| (meta.cluster_id, meta.holders) = (cluster_id, holders))?;
    let (mut catalog, users) = (read_catalog(store)?, read_users(store)?);
    catalog.begin_anew(store, placed);
    for mut user in users.into_values() {
        let before = user.namespaces.len();
        user.namespaces.retain(|name, _| catalog.get(name).is_some());
        if user.namespaces.len() < before {
            store.put(Table::Users, user.name.as_bytes(), record::encode(&user));
        }
    }
    Ok(())
}

/// Makes the rows of any group those of a new namespace, in a cluster whose machine time was set `time_settings` times. What
/// belonged to a cluster goes: users, the catalog, the id. No machine may be open on the rows.
///
/// # Errors
/// As of [`found_anew`].
pub fn found_namespace(store: &mut impl Store, time_settings: u64) -> Result<(), StoreError> {
    change_meta(store, |meta| {
        (meta.cluster_id, meta.holders) = (0, Vec::new());
        // A machine that knows of more settings than a stamp takes no notice of its time.
        if let Some(time) = &mut meta.time {
            time.foreign_settings = time.settings.saturating_sub(time_settings);
        }
    })?;
    read_catalog(store)?.begin_anew(store, &BTreeMap::new());
    for name in read_users(store)?.into_keys() {
        store.delete(Table::Users, name.as_bytes());
    }
    Ok(())
}

fn change_meta(store: &mut impl Store, change: impl FnOnce(&mut MetaRecord)) -> Result<(), StoreError> {
    let mut meta: MetaRecord = match store.get(Table::Meta, key::META)? {
        Some(value) => record::decode(Table::Meta, value)?,
        None => MetaRecord { layout: LAYOUT, ..MetaRecord::default() },
    };
    if meta.layout > LAYOUT {
        let reason = format!("the rows have layout {}, this version knows those up to {LAYOUT}", meta.layout);
        return Err(StoreError::Corrupt { table: Table::Meta, reason });
    }
    change(&mut meta);
    store.put(Table::Meta, key::META, record::encode(&meta));
    Ok(())
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::command::{
        COMMAND_FORMAT, Command, CreateNamespace, DeleteNamespace, DrainNode, Founder, PlaceNamespace,
    };
    use crate::store::{MemoryStore, StoreRead as _};

    #[test]
    fn the_first_id_stays_and_holders_are_remembered_through_a_restart() {
        let mut store = MemoryStore::default();
        let mut machine = Machine::open(&store).unwrap();
        assert_eq!((machine.cluster_id(), machine.holders()), (None, &[][..]));
        for (cluster_id, holders) in [(0, vec![]), (7, vec![3, 1]), (8, vec![2, 3])] {
            machine
                .apply(&mut store, 1, vec![Command::Identify(Identify { cluster_id, holders, ..Identify::default() })])
                .unwrap();
        }
        let reopened = Machine::open(&store).unwrap();
        for machine in [machine, reopened] {
            assert_eq!((machine.cluster_id(), machine.holders()), (Some(7), &[1, 2, 3][..]));
        }
    }

    #[test]
    fn no_more_holders_are_remembered_than_there_is_room_for() {
        let mut store = MemoryStore::default();
        let mut machine = Machine::open(&store).unwrap();
        let holders = (1..=HOLDERS_MAX as u64 + 5).collect();
        machine
            .apply(&mut store, 1, vec![Command::Identify(Identify { cluster_id: 1, holders, ..Identify::default() })])
            .unwrap();
        assert_eq!(machine.holders().len(), HOLDERS_MAX);
    }

    #[test]
    fn rows_of_one_cluster_become_those_of_another_with_all_else_as_it_was() {
        let mut store = MemoryStore::default();
        let mut machine = Machine::open(&store).unwrap();
        let identify = Command::Identify(Identify { cluster_id: 7, holders: vec![1, 2, 3], format: 5 });
        machine.apply(&mut store, 99, vec![identify]).unwrap();
        let before: MetaRecord =
            record::decode(Table::Meta, store.get(Table::Meta, key::META).unwrap().unwrap()).unwrap();
        found_anew(&mut store, 8, [5, 4].into(), &BTreeMap::new()).unwrap();
        let after: MetaRecord =
            record::decode(Table::Meta, store.get(Table::Meta, key::META).unwrap().unwrap()).unwrap();
        assert_eq!(after, MetaRecord { cluster_id: 8, holders: vec![4, 5], ..before });
        let mut machine = Machine::open(&store).unwrap();
        assert_eq!((machine.now_ms(), machine.cluster_id()), (99, Some(8)));
        // The former members are nobody to it.
        machine
            .apply(&mut store, 1, vec![Command::Identify(Identify { cluster_id: 7, holders: vec![1], format: 0 })])
            .unwrap();
        assert_eq!((machine.cluster_id(), machine.holders()), (Some(8), &[1, 4, 5][..]));
        assert_eq!(machine.command_format_applied(), 5, "what all members have understood once stays so");
    }

    fn create(name: &str) -> Command {
        let founders = vec![Founder { node_id: 1, ..Founder::default() }];
        Command::CreateNamespace(CreateNamespace { name: name.into(), replicas: 1, founders, ..Default::default() })
    }

    #[test]
    fn a_new_cluster_has_the_namespaces_that_are_placed_in_it_and_nothing_is_moving() {
        let mut store = MemoryStore::default();
        let moving = Command::PlaceNamespace(PlaceNamespace { group_id: 2, epoch: 0, nodes: vec![3] });
        let draining = Command::DrainNode(DrainNode { node_id: 5, cancel: false });
        let commands = vec![create("kept"), create("lost"), moving, draining];
        Machine::open(&store).unwrap().apply(&mut store, 1, commands).unwrap();
        found_anew(&mut store, 8, [5].into(), &[(2, vec![5])].into()).unwrap();
        let catalog = read_catalog(&store).unwrap();
        let kept = catalog.get("kept").unwrap();
        assert_eq!((&kept.nodes[..], kept.epoch, kept.is_moving()), (&[5][..], 2, false));
        assert!(catalog.is_deleted(3) && !catalog.is_draining(5));
    }

    #[test]
    fn what_commands_make_of_a_catalog_is_known_before_they_are_applied() {
        let mut store = MemoryStore::default();
        let mut machine = Machine::open(&store).unwrap();
        machine.apply(&mut store, 1, vec![create("a"), create("b")]).unwrap();
        let commands = vec![Command::DeleteNamespace(DeleteNamespace { name: "b".into() }), create("b")];
        let foreseen = machine.catalog_after(commands.clone()).unwrap();
        machine.apply(&mut store, 1, commands).unwrap();
        assert_eq!(foreseen, *machine.catalog());
    }

    #[test]
    fn rows_that_say_that_newer_commands_were_applied_are_not_opened() {
        let mut store = MemoryStore::default();
        let mut machine = Machine::open(&store).unwrap();
        let adopt = |format| Command::Identify(Identify { format, ..Identify::default() });
        machine.apply(&mut store, 1, vec![adopt(COMMAND_FORMAT)]).unwrap();
        assert_eq!(Machine::open(&store).unwrap().command_format_applied(), COMMAND_FORMAT);
        machine.apply(&mut store, 1, vec![adopt(COMMAND_FORMAT + 1)]).unwrap();
        let refused = Machine::open(&store).unwrap_err().to_string();
        assert!(refused.contains("this version understands those up to"), "{refused}");
    }

    #[test]
    fn rows_of_a_newer_version_are_refused() {
        let mut store = MemoryStore::default();
        let newer = MetaRecord { layout: LAYOUT + 1, ..MetaRecord::default() };
        store.put(Table::Meta, key::META, record::encode(&newer));
        let refused = found_anew(&mut store, 8, BTreeSet::new(), &BTreeMap::new()).unwrap_err().to_string();
        assert!(refused.contains("layout 2"), "{refused}");
    }
}
