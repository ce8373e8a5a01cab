//! Making, changing, placing and deleting namespaces. The machine only keeps the catalog: nodes act on what it says.

use std::collections::BTreeSet;

use crate::catalog::Catalog;
use crate::command::{
    Command, CreateNamespace, DEFAULT_NAMESPACE, DeleteNamespace, DrainNode, Founder, PlaceNamespace, Quotas,
    SettleNamespace, UpdateNamespace,
};
use crate::limits::{
    ADDRESS_BYTES_MAX, DRAINING_MAX, HOLDERS_MAX, NAME_BYTES_MAX, NAMESPACE_NAME_BYTES_MAX, NAMESPACE_NODES_MAX,
    NAMESPACE_ZONES_MAX, NAMESPACES_MAX,
};
use crate::machine::{Machine, Step};
use crate::record::NamespaceRecord;
use crate::reply::{Effect, Refusal, Reply};
use crate::store::{MemoryStore, Store, StoreError};

impl Machine {
    /// The namespaces besides `default`. Empty in all groups but the first.
    pub fn catalog(&self) -> &Catalog {
        &self.catalog
    }

    /// What the catalog would be after these commands, which are [about it](Command::is_about_catalog). Nothing is changed.
    pub fn catalog_after(&self, commands: Vec<Command>) -> Result<Catalog, StoreError> {
        let mut store = MemoryStore::default();
        self.catalog.copy_to(&mut store);
        let mut trial = Machine::open(&store)?;
        trial.apply(&mut store, self.now_ms(), commands)?;
        Ok(trial.catalog)
    }
}

impl Command {
    /// True of those that may change the catalog. What they do to it depends on nothing else.
    pub fn is_about_catalog(&self) -> bool {
        matches!(
            self,
            Command::CreateNamespace(_)
                | Command::UpdateNamespace(_)
                | Command::DeleteNamespace(_)
                | Command::PlaceNamespace(_)
                | Command::SettleNamespace(_)
                | Command::DrainNode(_)
        )
    }
}

impl<S: Store> Step<'_, S> {
    #[cold]
    pub fn create_namespace(&mut self, command: CreateNamespace) -> Result<Reply, Refusal> {
        let CreateNamespace { name, replicas, zones, quotas, founders, origin } = command;
        check_name(&name)?;
        check_replicas(replicas)?;
        check_zones(&zones)?;
        let differs = |field| Err(Refusal::NamespaceDiffers { namespace: name.clone(), field });
        match self.machine.catalog.get(&name) {
            // It is on all members, however many they are.
            None if name == DEFAULT_NAMESPACE => return differs("replicas"),
            None => {}
            Some(known) if origin != 0 && known.origin != origin => return differs("contents"),
            Some(known) if known.replicas != replicas => return differs("replicas"),
            Some(known) if set_of(&known.zones) != set_of(&zones) => return differs("zones"),
            Some(known) => return Ok(told(known, false)),
        }
        let nodes = nodes_of(&founders)?;
        if origin != 0 && nodes.len() != 1 {
            return bad("founders", "must be one node, which has the rows".to_owned());
        }
        if self.machine.catalog.namespaces().len() >= NAMESPACES_MAX {
            return Err(Refusal::TooManyNamespaces { limit: NAMESPACES_MAX });
        }
        let record = NamespaceRecord {
            name,
            group_id: self.machine.catalog.next_group(self.store),
            replicas,
            zones,
            quotas,
            founders,
            nodes,
            origin,
            placed_at_ms: self.now_ms(),
            created_at_ms: self.now_ms(),
            ..NamespaceRecord::default()
        };
        let reply = told(&record, true);
        self.put_namespace(record);
        Ok(reply)
    }

    #[cold]
    pub fn update_namespace(&mut self, command: UpdateNamespace) -> Result<Reply, Refusal> {
        check_not_default(&command.name)?;
        command.replicas.map_or(Ok(()), check_replicas)?;
        let Some(known) = self.machine.catalog.get(&command.name) else {
            return Err(Refusal::NamespaceNotFound { namespace: command.name });
        };
        let quotas = Quotas {
            queues: command.queues_max.unwrap_or(known.quotas.queues),
            messages: command.messages_max.unwrap_or(known.quotas.messages),
            bytes: command.bytes_max.unwrap_or(known.quotas.bytes),
            connections: command.connections_max.unwrap_or(known.quotas.connections),
        };
        let replicas = command.replicas.unwrap_or(known.replicas);
        let record = NamespaceRecord { replicas, quotas, ..NamespaceRecord::clone(known) };
        let reply = told(&record, false);
        self.put_namespace(record);
        Ok(reply)
    }

    #[cold]
    pub fn delete_namespace(&mut self, command: &DeleteNamespace) -> Result<Reply, Refusal> {
        check_not_default(&command.name)?;
        let deleted = self.machine.catalog.remove(self.store, &command.name);
        if deleted {
            self.effect(Effect::CatalogChanged);
            // Whoever makes one of the same name does not inherit its users.
            self.revoke_permissions_for(&command.name);
        }
        Ok(Reply::NamespaceDeleted { deleted })
    }

    #[cold]
    pub fn place_namespace(&mut self, command: PlaceNamespace) -> Result<Reply, Refusal> {
        let PlaceNamespace { group_id, epoch, nodes } = command;
        let known = self.namespace_at(group_id, epoch)?;
        check_nodes("nodes", &nodes)?;
        // One that was leaving and is to stay may be out of the group already: it joins like any other.
        let has_it = |node: &u64| known.nodes.contains(node) && !known.joining.contains(node);
        let joining = nodes.iter().copied().filter(|node| !has_it(node)).collect();
        let hosts = known.nodes.iter().chain(&known.leaving).copied();
        let leaving: Vec<u64> = hosts.filter(|node| !nodes.contains(node)).collect();
        if leaving.len() > HOLDERS_MAX {
            return bad("nodes", format!("would have more than {HOLDERS_MAX} nodes leave at a time"));
        }
        let (epoch, placed_at_ms) = (epoch.saturating_add(1), self.now_ms());
        self.put_namespace(NamespaceRecord { nodes, joining, leaving, epoch, placed_at_ms, ..known });
        Ok(Reply::Done)
    }

    #[cold]
    pub fn settle_namespace(&mut self, command: SettleNamespace) -> Result<Reply, Refusal> {
        let known = self.namespace_at(command.group_id, command.epoch)?;
        self.put_namespace(NamespaceRecord { joining: Vec::new(), leaving: Vec::new(), ..known });
        Ok(Reply::Done)
    }

    #[cold]
    pub fn drain_node(&mut self, command: DrainNode) -> Result<Reply, Refusal> {
        let (DrainNode { node_id, cancel }, catalog) = (command, &mut self.machine.catalog);
        if !cancel && !catalog.is_draining(node_id) && catalog.draining().len() >= DRAINING_MAX {
            return Err(Refusal::TooManyDraining { limit: DRAINING_MAX });
        }
        if catalog.set_draining(self.store, node_id, !cancel) {
            self.effect(Effect::CatalogChanged);
        }
        Ok(Reply::Done)
    }

    /// The namespace of a group, if it was not placed anew since this epoch.
    fn namespace_at(&self, group_id: u64, expected: u64) -> Result<NamespaceRecord, Refusal> {
        let known = self.machine.catalog.of_group(group_id).ok_or(Refusal::GroupNotFound { group_id })?;
        if known.epoch != expected {
            return Err(Refusal::PlacedMeanwhile { namespace: known.name.clone(), epoch: known.epoch, expected });
        }
        Ok(NamespaceRecord::clone(known))
    }

    /// Every node looks at all its replicas when the catalog changes: so it is not told of what changes nothing.
    fn put_namespace(&mut self, record: NamespaceRecord) {
        if self.machine.catalog.of_group(record.group_id).is_none_or(|known| **known != record) {
            self.machine.catalog.put(self.store, record);
            self.effect(Effect::CatalogChanged);
        }
    }
}

fn told(record: &NamespaceRecord, created: bool) -> Reply {
    Reply::Namespace { record: Box::new(record.clone()), created }
}

fn set_of<T: Ord>(items: &[T]) -> BTreeSet<&T> {
    items.iter().collect()
}

fn bad<T>(field: &'static str, problem: String) -> Result<T, Refusal> {
    Err(Refusal::BadNamespace { field, problem })
}

fn check_not_default(name: &str) -> Result<(), Refusal> {
    if name == DEFAULT_NAMESPACE { Err(Refusal::DefaultNamespace) } else { Ok(()) }
}

fn check_name(name: &str) -> Result<(), Refusal> {
    let is_allowed = |byte: u8| byte.is_ascii_alphanumeric() || b"-_.".contains(&byte);
    let begins_well = name.starts_with(|first: char| first.is_ascii_alphanumeric());
    if !begins_well || name.len() > NAMESPACE_NAME_BYTES_MAX || !name.bytes().all(is_allowed) {
        let limit = NAMESPACE_NAME_BYTES_MAX;
        return bad("name", format!("must have 1 to {limit} letters, digits and `- _ .`, a letter or a digit first"));
    }
    Ok(())
}

fn check_replicas(replicas: u32) -> Result<(), Refusal> {
    if matches!(replicas, 1 | 3 | 5) { Ok(()) } else { bad("replicas", format!("must be 1, 3 or 5, not {replicas}")) }
}

fn check_zones(zones: &[String]) -> Result<(), Refusal> {
    if zones.len() > NAMESPACE_ZONES_MAX || zones.iter().any(|zone| !(1..=NAME_BYTES_MAX).contains(&zone.len())) {
        return bad("zones", format!("must be up to {NAMESPACE_ZONES_MAX} names of 1 to {NAME_BYTES_MAX} bytes"));
    }
    Ok(())
}

fn check_nodes(field: &'static str, nodes: &[u64]) -> Result<(), Refusal> {
    if !(1..=NAMESPACE_NODES_MAX).contains(&nodes.len()) || set_of(nodes).len() != nodes.len() {
        return bad(field, format!("must be 1 to {NAMESPACE_NODES_MAX} nodes, each once"));
    }
    Ok(())
}

fn nodes_of(founders: &[Founder]) -> Result<Vec<u64>, Refusal> {
    let nodes: Vec<u64> = founders.iter().map(|founder| founder.node_id).collect();
    check_nodes("founders", &nodes)?;
    let mut addresses = founders.iter().flat_map(|founder| [&founder.peer_address, &founder.client_address]);
    if addresses.any(|address| address.len() > ADDRESS_BYTES_MAX) {
        return bad("founders", format!("must have addresses of {ADDRESS_BYTES_MAX} bytes at most"));
    }
    Ok(nodes)
}
