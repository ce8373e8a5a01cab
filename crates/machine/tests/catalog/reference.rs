//! A simple in-memory reference model of the namespace catalog, based on `docs/reference/semantics.md`.

use std::collections::{BTreeMap, BTreeSet};

use dwell_machine::*;

#[derive(Default, Clone)]
pub struct Reference {
    pub namespaces: BTreeMap<String, NamespaceRecord>,
    /// The group ID of each namespace that is being deleted.
    pub deleting: BTreeMap<String, u64>,
    /// The number of namespaces ever created.
    pub made: u64,
    pub draining: BTreeSet<u64>,
    /// The read permission pattern for each user and namespace.
    pub permissions: BTreeMap<(String, String), String>,
    /// For each Raft group, the nodes that have hosted it continuously since its last completed move.
    steady: BTreeMap<u64, Vec<u64>>,
}

impl Reference {
    pub fn apply(&mut self, now_ms: u64, command: &Command) -> (Reply, Vec<Effect>) {
        let before = self.clone();
        let reply = self.command(now_ms, command.clone()).unwrap_or_else(Reply::Refused);
        let mut effects = Vec::new();
        if (&self.namespaces, &self.deleting, &self.draining)
            != (&before.namespaces, &before.deleting, &before.draining)
        {
            effects.push(Effect::CatalogChanged);
        }
        if self.permissions != before.permissions || matches!((command, &reply), (Command::PutUser(_), Reply::Done)) {
            effects.push(Effect::UsersChanged);
        }
        (reply, effects)
    }

    pub fn restore(&mut self) {
        self.namespaces.clear();
        self.deleting.clear();
        self.draining.clear();
        self.permissions.retain(|(_, namespace), _| namespace == "default");
    }

    pub fn by_group_id(&self, group_id: u64) -> Option<&NamespaceRecord> {
        self.namespaces.values().find(|known| known.group_id == group_id)
    }

    fn command(&mut self, now_ms: u64, command: Command) -> Result<Reply, Refusal> {
        match command {
            Command::CreateNamespace(create) => return self.create(now_ms, create),
            Command::UpdateNamespace(UpdateNamespace { name, .. })
            | Command::DeleteNamespace(DeleteNamespace { name })
                if name == "default" =>
            {
                return Err(Refusal::DefaultNamespace);
            }
            Command::UpdateNamespace(update) => return self.update(update),
            Command::DeleteNamespace(DeleteNamespace { name }) => {
                self.permissions.retain(|(_, namespace), _| *namespace != name);
                let removed = self.namespaces.remove(&name);
                self.deleting.extend(removed.as_ref().map(|known| (name, known.group_id)));
                return Ok(Reply::NamespaceDeleted { deleted: removed.is_some() });
            }
            Command::FinishDeletion(FinishDeletion { group_id }) => self.deleting.retain(|_, id| *id != group_id),
            Command::PlaceNamespace(place) => self.place(now_ms, place)?,
            Command::SettleNamespace(SettleNamespace { group_id, epoch }) => {
                let known = self.at(group_id, epoch)?;
                (known.joining, known.leaving) = Default::default();
                let nodes = known.nodes.clone();
                self.steady.insert(group_id, nodes);
            }
            Command::DrainNode(DrainNode { node_id, cancel }) => {
                self.draining.retain(|node| *node != node_id);
                self.draining.extend((!cancel).then_some(node_id));
            }
            Command::PutUser(PutUser { user, namespace, permission, .. }) => {
                if namespace != "default" && !self.namespaces.contains_key(&namespace) {
                    return Err(Refusal::NamespaceNotFound { namespace });
                }
                self.permissions.insert((user, namespace), permission.unwrap().read);
                self.permissions.retain(|_, read| !read.is_empty());
            }
            other => panic!("{other:?} is not generated"),
        }
        Ok(Reply::Done)
    }

    fn create(&mut self, now_ms: u64, create: CreateNamespace) -> Result<Reply, Refusal> {
        let CreateNamespace { name, replicas, zones, quotas, bootstrap_nodes, origin, .. } = create;
        check(replicas)?;
        if self.deleting.contains_key(&name) {
            return Err(Refusal::NamespaceDeleting { namespace: name });
        }
        let known = self.namespaces.get(&name);
        if origin != 0 && known.is_some_and(|known| known.origin != origin) {
            return Err(Refusal::NamespaceDiffers { namespace: name, field: "contents" });
        }
        if name == "default" || known.is_some_and(|known| known.replicas != replicas) {
            return Err(Refusal::NamespaceDiffers { namespace: name, field: "replicas" });
        }
        if let Some(known) = known {
            if known.zones.len() != zones.len() || !zones.iter().all(|zone| known.zones.contains(zone)) {
                return Err(Refusal::NamespaceDiffers { namespace: name, field: "zones" });
            }
            return Ok(Reply::Namespace { record: Box::new(known.clone()), created: false });
        }
        let record = NamespaceRecord {
            name: name.clone(),
            group_id: 2 + self.made,
            replicas,
            zones,
            quotas,
            nodes: bootstrap_nodes.iter().map(|bootstrap_node| bootstrap_node.node_id).collect(),
            bootstrap_nodes,
            origin,
            placed_at_ms: now_ms,
            created_at_ms: now_ms,
            ..NamespaceRecord::default()
        };
        self.made += 1;
        self.steady.insert(record.group_id, record.nodes.clone());
        self.namespaces.insert(name, record.clone());
        Ok(Reply::Namespace { record: Box::new(record), created: true })
    }

    fn update(&mut self, update: UpdateNamespace) -> Result<Reply, Refusal> {
        update.replicas.map(check).transpose()?;
        let known = self.namespaces.get_mut(&update.name);
        let known = known.ok_or(Refusal::NamespaceNotFound { namespace: update.name })?;
        known.replicas = update.replicas.unwrap_or(known.replicas);
        let Quotas { queues, messages, bytes, connections } = &mut known.quotas;
        let given = [update.queues_max, update.messages_max, update.bytes_max, update.connections_max];
        for (quota, given) in [queues, messages, bytes, connections].into_iter().zip(given) {
            *quota = given.unwrap_or(*quota);
        }
        Ok(Reply::Namespace { record: Box::new(known.clone()), created: false })
    }

    fn place(&mut self, now_ms: u64, place: PlaceNamespace) -> Result<(), Refusal> {
        let PlaceNamespace { group_id, epoch, nodes } = place;
        let mut steady = self.steady.get(&group_id).cloned().unwrap_or_default();
        let known = self.at(group_id, epoch)?;
        steady.retain(|node| nodes.contains(node));
        known.leaving = [known.nodes.clone(), known.leaving.clone()].concat();
        known.leaving.retain(|node| !nodes.contains(node));
        known.joining = nodes.iter().copied().filter(|node| !steady.contains(node)).collect();
        known.nodes = nodes;
        known.epoch = epoch + 1;
        known.placed_at_ms = now_ms;
        self.steady.insert(group_id, steady);
        Ok(())
    }

    fn at(&mut self, group_id: u64, expected: u64) -> Result<&mut NamespaceRecord, Refusal> {
        match self.namespaces.values_mut().find(|known| known.group_id == group_id) {
            None => Err(Refusal::GroupNotFound { group_id }),
            Some(known) if known.epoch == expected => Ok(known),
            Some(known) => {
                Err(Refusal::PlacementConflict { namespace: known.name.clone(), epoch: known.epoch, expected })
            }
        }
    }
}

fn check(replicas: u32) -> Result<(), Refusal> {
    if [1, 3, 5].contains(&replicas) {
        return Ok(());
    }
    Err(Refusal::BadNamespace { field: "replicas", problem: format!("must be 1, 3 or 5, not {replicas}") })
}
