//! Handlers that create, update and delete namespaces, and assign their replicas to nodes. The handlers only change the
//! namespace catalog and the permissions. Each node then starts or stops its replicas to match the catalog.

use std::collections::BTreeSet;

use crate::apply::step::{Step, System};
use crate::command::{
    BootstrapNode, CreateNamespace, DEFAULT_NAMESPACE, DeleteNamespace, DrainNode, FinishDeletion, PARTITION_SEPARATOR,
    Partition, PlaceNamespace, Quotas, SettleNamespace, UpdateNamespace,
};
use crate::effect::Effect;
use crate::limits::{
    ADDRESS_BYTES_MAX, DRAINING_MAX, HOLDERS_MAX, NAME_BYTES_MAX, NAMESPACE_NAME_BYTES_MAX, NAMESPACE_NODES_MAX,
    NAMESPACE_ZONES_MAX, NAMESPACES_MAX, PARTITIONS_MAX,
};
use crate::record::NamespaceRecord;
use crate::refusal::Refusal;
use crate::reply::Reply;
use crate::state::{Catalog, Users};
use crate::store::Store;

/// The handler for commands that change the namespace catalog.
pub(crate) struct NamespaceHandler<'a, S> {
    store: &'a mut S,
    catalog: &'a mut Catalog,
    users: &'a mut Users,
    effects: &'a mut Vec<Effect>,
    now_ms: u64,
}

impl<'a, S: Store> NamespaceHandler<'a, S> {
    pub fn new(step: &'a mut Step<'_, S>, system: &'a mut System<'_>) -> Self {
        let Step { store, applied, clock, .. } = step;
        let System { catalog, users, .. } = system;
        NamespaceHandler { store, catalog, users, effects: &mut applied.effects, now_ms: clock.now_ms() }
    }

    #[cold]
    pub fn create(&mut self, command: CreateNamespace) -> Result<Reply, Refusal> {
        let CreateNamespace { name, replicas, zones, quotas, bootstrap_nodes, origin, creator, partitions } = command;
        check_name(&name)?;
        check_replicas(replicas)?;
        check_zones(&zones)?;
        let differs = |field| Err(Refusal::NamespaceDiffers { namespace: name.clone(), field });
        let count = check_partitions(partitions.len())?;
        match self.catalog.groups_of(&name).first() {
            // The default namespace always exists. It has a replica on every member rather than a fixed number of
            // replicas, so it never matches the requested replica count.
            None if name == DEFAULT_NAMESPACE => return differs("replicas"),
            None if !self.catalog.deleting_groups_of(&name).is_empty() => {
                return Err(Refusal::NamespaceDeleting { namespace: name });
            }
            None => {}
            Some(existing) if origin != 0 && existing.origin != origin => return differs("contents"),
            Some(existing) if existing.replicas != replicas => return differs("replicas"),
            Some(existing) if to_set(&existing.zones) != to_set(&zones) => return differs("zones"),
            Some(existing) if existing.partition.map(|it| it.count) != count => return differs("partitions"),
            Some(existing) => return Ok(namespace_reply(existing, false)),
        }

        let mut groups: Vec<_> = partitions.into_iter().map(|partition| partition.bootstrap_nodes).collect();
        if groups.is_empty() {
            groups.push(bootstrap_nodes);
        }
        let nodes = groups.iter().map(|nodes| bootstrap_node_ids(nodes)).collect::<Result<Vec<_>, _>>()?;
        if origin != 0 && nodes.iter().any(|nodes| nodes.len() != 1) {
            return invalid("bootstrap_nodes", "must contain only the node that holds the restored data".to_owned());
        }
        if self.catalog.namespaces().len() + self.catalog.deleting().len() + groups.len() > NAMESPACES_MAX {
            return Err(Refusal::TooManyNamespaces { limit: NAMESPACES_MAX });
        }

        // This is the last step that can refuse the command, because it also changes the state.
        if self.users.permit_creator(self.store, &creator, &name)? {
            self.effects.push(Effect::UsersChanged);
        }

        for (index, (bootstrap_nodes, nodes)) in (0..).zip(groups.into_iter().zip(nodes)) {
            let record = NamespaceRecord {
                name: count.map_or_else(|| name.clone(), |_| format!("{name}{PARTITION_SEPARATOR}{index}")),
                group_id: self.catalog.next_group(self.store),
                replicas,
                zones: zones.clone(),
                quotas,
                bootstrap_nodes,
                nodes,
                origin: if origin == 0 { 0 } else { origin.saturating_add(u64::from(index)) },
                placed_at_ms: self.now_ms,
                created_at_ms: self.now_ms,
                partition: count.map(|count| Partition { index, count }),
                ..NamespaceRecord::default()
            };
            self.put(record);
        }
        Ok(namespace_reply(&self.catalog.groups_of(&name)[0], true))
    }

    #[cold]
    pub fn update(&mut self, command: UpdateNamespace) -> Result<Reply, Refusal> {
        check_not_default(&command.name)?;
        command.replicas.map_or(Ok(()), check_replicas)?;
        let groups = self.catalog.groups_of(&command.name);
        let Some(existing) = groups.first() else {
            return Err(Refusal::NamespaceNotFound { namespace: command.name });
        };
        let quotas = Quotas {
            queues: command.queues_max.unwrap_or(existing.quotas.queues),
            messages: command.messages_max.unwrap_or(existing.quotas.messages),
            bytes: command.bytes_max.unwrap_or(existing.quotas.bytes),
            connections: command.connections_max.unwrap_or(existing.quotas.connections),
        };
        let replicas = command.replicas.unwrap_or(existing.replicas);
        for group in &groups {
            self.put(NamespaceRecord { replicas, quotas, ..NamespaceRecord::clone(group) });
        }
        Ok(namespace_reply(&self.catalog.groups_of(&command.name)[0], false))
    }

    #[cold]
    pub fn delete(&mut self, command: &DeleteNamespace) -> Result<Reply, Refusal> {
        check_not_default(&command.name)?;
        let mut deleted = false;
        for group in self.catalog.groups_of(&command.name) {
            deleted |= self.catalog.start_deletion(self.store, &group.name);
        }
        if deleted {
            self.effects.push(Effect::CatalogChanged);
            // Revoke the permissions so that a new namespace with the same name does not inherit them.
            if self.users.revoke_permissions(self.store, |name| name == command.name) {
                self.effects.push(Effect::UsersChanged);
            }
        }
        Ok(Reply::NamespaceDeleted { deleted })
    }

    #[cold]
    pub fn finish_deletion(&mut self, command: FinishDeletion) -> Reply {
        if self.catalog.finish_deletion(self.store, command.group_id) {
            self.effects.push(Effect::CatalogChanged);
        }
        Reply::Done
    }

    #[cold]
    pub fn place(&mut self, command: PlaceNamespace) -> Result<Reply, Refusal> {
        let PlaceNamespace { group_id, epoch, nodes } = command;
        let existing = self.namespace_at(group_id, epoch)?;
        check_nodes("nodes", &nodes)?;
        // If a namespace is moved back to a node that it was leaving, treat that node as a new member, because it may
        // already have been removed from the Raft group.
        let has_replica = |node: &u64| existing.nodes.contains(node) && !existing.joining.contains(node);
        let joining = nodes.iter().copied().filter(|node| !has_replica(node)).collect();
        let hosts = existing.nodes.iter().chain(&existing.leaving).copied();
        let leaving: Vec<u64> = hosts.filter(|node| !nodes.contains(node)).collect();
        if leaving.len() > HOLDERS_MAX {
            return invalid("nodes", format!("must not cause more than {HOLDERS_MAX} nodes to leave at a time"));
        }
        let epoch = epoch.saturating_add(1);
        let placed_at_ms = self.now_ms;
        self.put(NamespaceRecord { nodes, joining, leaving, epoch, placed_at_ms, ..existing });
        Ok(Reply::Done)
    }

    #[cold]
    pub fn settle(&mut self, command: SettleNamespace) -> Result<Reply, Refusal> {
        let existing = self.namespace_at(command.group_id, command.epoch)?;
        self.put(NamespaceRecord { joining: Vec::new(), leaving: Vec::new(), ..existing });
        Ok(Reply::Done)
    }

    #[cold]
    pub fn drain_node(&mut self, command: DrainNode) -> Result<Reply, Refusal> {
        let DrainNode { node_id, cancel } = command;
        let catalog = &mut self.catalog;
        if !cancel && !catalog.is_draining(node_id) && catalog.draining().len() >= DRAINING_MAX {
            return Err(Refusal::TooManyDraining { limit: DRAINING_MAX });
        }
        if catalog.set_draining(self.store, node_id, !cancel) {
            self.effects.push(Effect::CatalogChanged);
        }
        Ok(Reply::Done)
    }

    /// Returns the namespace for `group_id`. Fails if the version of its replica assignment does not match `expected`.
    fn namespace_at(&self, group_id: u64, expected: u64) -> Result<NamespaceRecord, Refusal> {
        let existing = self.catalog.by_group_id(group_id).ok_or(Refusal::GroupNotFound { group_id })?;
        if existing.epoch != expected {
            return Err(Refusal::PlacementConflict {
                namespace: existing.name.clone(),
                epoch: existing.epoch,
                expected,
            });
        }
        Ok(NamespaceRecord::clone(existing))
    }

    /// Stores a namespace record. Skips the write if the record is unchanged, because each catalog change makes every
    /// node recheck all of its replicas.
    fn put(&mut self, record: NamespaceRecord) {
        if self.catalog.by_group_id(record.group_id).is_none_or(|existing| **existing != record) {
            self.catalog.put(self.store, record);
            self.effects.push(Effect::CatalogChanged);
        }
    }
}

fn namespace_reply(record: &NamespaceRecord, created: bool) -> Reply {
    Reply::Namespace { record: Box::new(record.clone()), created }
}

fn to_set<T: Ord>(items: &[T]) -> BTreeSet<&T> {
    items.iter().collect()
}

fn invalid<T>(field: &'static str, problem: String) -> Result<T, Refusal> {
    Err(Refusal::BadNamespace { field, problem })
}

fn check_not_default(name: &str) -> Result<(), Refusal> {
    if name == DEFAULT_NAMESPACE { Err(Refusal::DefaultNamespace) } else { Ok(()) }
}

fn check_name(name: &str) -> Result<(), Refusal> {
    let is_allowed = |byte: u8| byte.is_ascii_alphanumeric() || b"-_.".contains(&byte);
    let has_valid_start = name.starts_with(|first: char| first.is_ascii_alphanumeric());
    if !has_valid_start || name.len() > NAMESPACE_NAME_BYTES_MAX || !name.bytes().all(is_allowed) {
        let limit = NAMESPACE_NAME_BYTES_MAX;
        return invalid(
            "name",
            format!("must be 1 to {limit} letters, digits, `-`, `_` or `.`, and must start with a letter or digit"),
        );
    }
    Ok(())
}

/// Returns the number of partitions, or `None` for an ordinary namespace.
fn check_partitions(count: usize) -> Result<Option<u32>, Refusal> {
    match count {
        0 => Ok(None),
        2..=PARTITIONS_MAX => Ok(Some(count as u32)),
        _ => invalid("partitions", format!("must be from 2 to {PARTITIONS_MAX}, not {count}")),
    }
}

fn check_replicas(replicas: u32) -> Result<(), Refusal> {
    if matches!(replicas, 1 | 3 | 5) {
        Ok(())
    } else {
        invalid("replicas", format!("must be 1, 3 or 5, not {replicas}"))
    }
}

fn check_zones(zones: &[String]) -> Result<(), Refusal> {
    if zones.len() > NAMESPACE_ZONES_MAX || zones.iter().any(|zone| !(1..=NAME_BYTES_MAX).contains(&zone.len())) {
        let problem = format!("must contain at most {NAMESPACE_ZONES_MAX} names of 1 to {NAME_BYTES_MAX} bytes each");
        return invalid("zones", problem);
    }
    Ok(())
}

fn check_nodes(field: &'static str, nodes: &[u64]) -> Result<(), Refusal> {
    if !(1..=NAMESPACE_NODES_MAX).contains(&nodes.len()) || to_set(nodes).len() != nodes.len() {
        return invalid(field, format!("must contain 1 to {NAMESPACE_NODES_MAX} distinct nodes"));
    }
    Ok(())
}

fn bootstrap_node_ids(bootstrap_nodes: &[BootstrapNode]) -> Result<Vec<u64>, Refusal> {
    let nodes: Vec<u64> = bootstrap_nodes.iter().map(|bootstrap_node| bootstrap_node.node_id).collect();
    check_nodes("bootstrap_nodes", &nodes)?;
    let mut addresses = bootstrap_nodes
        .iter()
        .flat_map(|bootstrap_node| [&bootstrap_node.peer_address, &bootstrap_node.client_address]);
    if addresses.any(|address| address.len() > ADDRESS_BYTES_MAX) {
        return invalid("bootstrap_nodes", format!("must have addresses of at most {ADDRESS_BYTES_MAX} bytes"));
    }
    Ok(nodes)
}
