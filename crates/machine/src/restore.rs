//! Prepares restored or salvaged data for use in a new cluster or namespace. The store must not be in use by a state
//! machine. The result is paused until a [`crate::ResumeNamespace`] command.

use std::collections::{BTreeMap, BTreeSet};

use crate::limits::HOLDERS_MAX;
use crate::record::MetaRecord;
use crate::state::{ConsoleSessions, Consumers, Leases, Outboxes, Users, WriteGrants, read_catalog, read_meta};
use crate::store::{Store, StoreRead, StoreResult, Table, WriteExt, key};

/// Returns the recovery point that restoring `store` results in, if it has every log entry that was confirmed before
/// `complete_until_ms`. Data that is still paused keeps its earlier recovery point.
///
/// # Errors
/// Fails if the data cannot be read, or if a node that supports the formats up to `newest_format` cannot use it.
pub fn read_recovery_point_ms(store: &impl StoreRead, newest_format: u32, complete_until_ms: u64) -> StoreResult<u64> {
    Ok(read_meta(store, newest_format)?.recovery_point_ms(complete_until_ms))
}

/// Prepares an old cluster's data for use by a new cluster. The data must have every log entry that was confirmed
/// before `complete_until_ms`. `holders` lists the nodes that store the new cluster's data.
///
/// `placed` maps the Raft group ID of each namespace to its new nodes. Namespaces that are not listed are treated as
/// deleted, and permissions for them are revoked. All replica moves and node drains are cancelled. All leases and
/// console sessions are lost. Everything else is preserved, including cluster time.
///
/// # Errors
/// Fails if the data cannot be read, or if a node that supports the formats up to `newest_format` cannot use it.
pub fn rebootstrap(
    store: &mut impl Store,
    newest_format: u32,
    complete_until_ms: u64,
    cluster_id: u64,
    holders: BTreeSet<u64>,
    placed: &BTreeMap<u64, Vec<u64>>,
) -> StoreResult<()> {
    let holders = holders.into_iter().take(HOLDERS_MAX).collect();
    let meta = MetaRecord { cluster_id, incarnation: 0, holders, ..read_meta(store, newest_format)? };
    mark_restored(store, meta, complete_until_ms)?;
    let mut catalog = read_catalog(store)?;
    let mut users = Users::load(store)?;
    catalog.reset_placement(store, placed);
    users.revoke_permissions(store, |name| catalog.groups_of(name).is_empty());
    Ok(())
}

/// Converts a Raft group's data into the initial state of a new namespace. This removes the users, the namespace
/// catalog, the outboxes and the cluster ID. All leases are lost.
///
/// `complete_until_ms` is as for [`rebootstrap`]. `time_changes` is the number of times that the destination
/// cluster's time has been set.
///
/// # Errors
/// Fails if the data cannot be read, or if a node that supports the formats up to `newest_format` cannot use it.
pub fn bootstrap_namespace(
    store: &mut impl Store,
    newest_format: u32,
    complete_until_ms: u64,
    time_changes: u64,
) -> StoreResult<()> {
    let mut meta =
        MetaRecord { cluster_id: 0, incarnation: 0, holders: Vec::new(), ..read_meta(store, newest_format)? };
    // Each cluster counts the number of times that its cluster time has been set. If the backup's count is higher than
    // this cluster's, the state machine would ignore this cluster's log timestamps as stale. Record the difference
    // between the counts to prevent that.
    if let Some(time) = &mut meta.time {
        time.foreign_changes = time.settings.saturating_sub(time_changes);
    }
    mark_restored(store, meta, complete_until_ms)?;
    read_catalog(store)?.reset_placement(store, &BTreeMap::new());
    for name in Users::load(store)?.by_name().keys() {
        store.delete(Table::Users, name.as_bytes());
    }
    for name in WriteGrants::load(store)?.patterns().keys() {
        store.delete(Table::WriteGrants, name.as_bytes());
    }
    // The new namespace may be a copy, to which the original's relays never report.
    Outboxes::clear(store)
}

/// Invalidates all leases and console sessions, and stores `meta` with a record of the restore.
///
/// The ID counters cannot be advanced here: each member restores on its own and must get the same data, so the result
/// would also be the same each time a backup is restored. The first leader does it with [`crate::AdvanceIds`].
fn mark_restored(store: &mut impl Store, mut meta: MetaRecord, complete_until_ms: u64) -> StoreResult<()> {
    meta.mark_restored(complete_until_ms, 0);
    store.put_record(Table::Meta, key::META, &MetaRecord { leader_term: 0, ..meta });
    // A session may have been ended after the backup was taken.
    ConsoleSessions::load(store)?.end(store, |_| true);
    Consumers::mark_restored(store)?;
    Leases::invalidate_all(store)
}

#[cfg(test)]
mod tests {

    use super::*;
    use crate::command::{
        BootstrapNode, COMMAND_FORMAT, Command, CreateNamespace, DeleteNamespace, DrainNode, Identify, PlaceNamespace,
    };
    use crate::record::{PauseRecord, RestoreRecord};
    use crate::store::value::decode;
    use crate::{Machine, MemoryStore};

    #[test]
    fn the_first_cluster_id_and_all_holders_survive_a_restart() {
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
    fn the_first_incarnation_lasts_until_a_restore() {
        let mut store = MemoryStore::default();
        let identify = |incarnation| Command::Identify(Identify { incarnation, ..Identify::default() });
        Machine::open(&store).unwrap().apply(&mut store, 1, vec![identify(5), identify(6)]).unwrap();
        assert_eq!(Machine::open(&store).unwrap().incarnation(), Some(5));
        rebootstrap(&mut store, COMMAND_FORMAT, 0, 8, [1].into(), &BTreeMap::new()).unwrap();
        assert_eq!(Machine::open(&store).unwrap().incarnation(), None);
    }

    #[test]
    fn the_list_of_holders_is_bounded() {
        let mut store = MemoryStore::default();
        let mut machine = Machine::open(&store).unwrap();
        let holders = (1..=HOLDERS_MAX as u64 + 5).collect();
        machine
            .apply(&mut store, 1, vec![Command::Identify(Identify { cluster_id: 1, holders, ..Identify::default() })])
            .unwrap();
        assert_eq!(machine.holders().len(), HOLDERS_MAX);
    }

    #[test]
    fn a_restore_replaces_the_cluster_identity() {
        let mut store = MemoryStore::default();
        let mut machine = Machine::open(&store).unwrap();
        let identify = Command::Identify(Identify {
            cluster_id: 7,
            holders: vec![1, 2, 3],
            format: COMMAND_FORMAT,
            ..Identify::default()
        });
        machine.apply(&mut store, 99, vec![identify]).unwrap();
        let before: MetaRecord = decode(Table::Meta, store.get(Table::Meta, key::META).unwrap().unwrap()).unwrap();
        rebootstrap(&mut store, COMMAND_FORMAT, 0, 8, [5, 4].into(), &BTreeMap::new()).unwrap();
        let after: MetaRecord = decode(Table::Meta, store.get(Table::Meta, key::META).unwrap().unwrap()).unwrap();
        let restore = Some(RestoreRecord::default());
        let pause = Some(PauseRecord { since_ms: 99, ..PauseRecord::default() });
        assert_eq!(after, MetaRecord { cluster_id: 8, holders: vec![4, 5], restore, pause, ..before });
        let mut machine = Machine::open(&store).unwrap();
        assert_eq!((machine.now_ms(), machine.cluster_id()), (99, Some(8)));
        // The new cluster has no record of the old cluster's members.
        machine
            .apply(
                &mut store,
                1,
                vec![Command::Identify(Identify { cluster_id: 7, holders: vec![1], ..Identify::default() })],
            )
            .unwrap();
        assert_eq!((machine.cluster_id(), machine.holders()), (Some(8), &[1, 4, 5][..]));
        assert_eq!(machine.command_format_applied(), COMMAND_FORMAT, "the adopted format must survive a restore");
    }

    fn create(name: &str) -> Command {
        let bootstrap_nodes = vec![BootstrapNode { node_id: 1, ..BootstrapNode::default() }];
        Command::CreateNamespace(CreateNamespace {
            name: name.into(),
            replicas: 1,
            bootstrap_nodes,
            ..Default::default()
        })
    }

    #[test]
    fn a_restore_keeps_only_placed_namespaces_and_cancels_moves() {
        let mut store = MemoryStore::default();
        let moving = Command::PlaceNamespace(PlaceNamespace { group_id: 2, epoch: 0, nodes: vec![3] });
        let draining = Command::DrainNode(DrainNode { node_id: 5, cancel: false });
        let commands = vec![create("kept"), create("lost"), moving, draining];
        Machine::open(&store).unwrap().apply(&mut store, 1, commands).unwrap();
        rebootstrap(&mut store, COMMAND_FORMAT, 0, 8, [5].into(), &[(2, vec![5])].into()).unwrap();
        let catalog = read_catalog(&store).unwrap();
        let kept = catalog.get("kept").unwrap();
        assert_eq!((&kept.nodes[..], kept.epoch, kept.is_moving()), (&[5][..], 2, false));
        assert!(catalog.is_deleted(3) && !catalog.is_draining(5));
    }

    #[test]
    fn catalog_commands_can_be_previewed() {
        let mut store = MemoryStore::default();
        let mut machine = Machine::open(&store).unwrap();
        machine.apply(&mut store, 1, vec![create("a"), create("b")]).unwrap();
        let commands = vec![Command::DeleteNamespace(DeleteNamespace { name: "b".into() }), create("c")];
        let foreseen = machine.catalog_after(commands.clone()).unwrap();
        machine.apply(&mut store, 1, commands).unwrap();
        assert_eq!(foreseen, *machine.catalog());
    }
}
