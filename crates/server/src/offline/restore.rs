//! Bootstraps a new cluster from a backup or an archive.

use std::collections::{BTreeMap, BTreeSet};
use std::hash::Hasher as _;
use std::sync::Arc;

use dwell_backup::{GroupPlan, Key, Location, Plan, Repository, RestoreProgress, Target};
use dwell_consensus::clock::{Clock as _, SystemClock};
use dwell_consensus::identity::ClusterId;
use dwell_consensus::maintenance::backup::first_applied;
use dwell_consensus::maintenance::replay::{LogCursor, Replay, ReplayError};
use dwell_consensus::raft::codec::CodecError;
use dwell_consensus::runtime::blocking;
use dwell_consensus::types::{DEFAULT_GROUP, GroupId, NodeAddress, NodeId};
use dwell_machine::{Change, Machine, NamespaceRecord, StoreError, read_recovery_point_ms, rebootstrap};
use dwell_proto::DEFAULT_NAMESPACE;
use dwell_proto::v1::PauseStatus;
use dwell_storage::data_directory::replicas::ReplicaDirectories;
use dwell_storage::data_directory::{DataDirectory, StageError, StagedStores};
use dwell_storage::state::{StateError, StateOptions, StateResources, StateStore, is_convertible_chunk};
use futures::TryStreamExt as _;
use siphasher::sip::SipHasher13;

use crate::admission::memory_budget::MemoryBudget;
use crate::config::Config;
use crate::maintenance::restore::pause_to_proto;
use crate::node::format::{TestFormatError, newest_format};

type Members = BTreeMap<NodeId, NodeAddress>;

/// The age at the end of an archive up to which a namespace may lack its first base. Leaving it out moves the recovery
/// point back by at most this much.
const UNARCHIVED_AGE_MS_MAX: u64 = 10_000;

/// An error from restoring a node.
#[derive(Debug, thiserror::Error)]
pub enum RestoreError {
    /// The repository is unreachable, or an object in it is missing, corrupt or foreign.
    #[error(transparent)]
    Repository(#[from] dwell_backup::Error),
    /// The base could not be loaded, or the log could not be applied to it.
    #[error(transparent)]
    Replay(#[from] ReplayError),
    /// The members do not form a valid Raft membership.
    #[error(transparent)]
    Membership(#[from] CodecError),
    /// The configuration sets `join`, so there are no members to bootstrap the cluster with.
    #[error("cannot restore a backup when `join` is set; run the restore on the new cluster's initial members")]
    Joins,
    /// The restored cluster could never write its archive.
    #[error("`archive_url` holds the archive of another cluster; give the restored cluster a new location")]
    ArchiveClaimed,
    /// The location of the restored cluster's archive could not be read.
    #[error("cannot check that `archive_url` is unused: {0}")]
    Archive(dwell_backup::Error),
    /// The data directory has already been used by a node, or is not writable.
    #[error(transparent)]
    Stage(#[from] StageError),
    /// The state store could not be written.
    #[error(transparent)]
    State(#[from] StateError),
    /// The temporary copy of a namespace that other nodes host could not be deleted.
    #[error("cannot delete its temporary copy: {0}")]
    Discard(std::io::Error),
    /// The restored records are unreadable or have an unsupported format.
    #[error(transparent)]
    Rows(#[from] StoreError),
    /// A namespace existed at the restored moment, but the archive has no base of it.
    #[error("it was never archived")]
    NeverArchived,
    /// A namespace that should be omitted is `default`, or did not exist at the restored moment.
    #[error("cannot omit `{0}`: it must be a namespace other than `default` that existed at the restored moment")]
    CannotOmit(String),
    /// One namespace could not be restored.
    #[error("namespace `{name}`: {reason}; to restore the cluster without it, use `--omit {name}` on every member")]
    Namespace {
        /// The name of the namespace.
        name: String,
        /// The underlying error.
        reason: Box<RestoreError>,
    },
    /// The test format was requested from a production build.
    #[error(transparent)]
    TestFormat(#[from] TestFormatError),
}

/// The result of a successful restore.
#[derive(Debug)]
pub struct Restored {
    /// The ID of the new cluster.
    pub cluster_id: ClusterId,
    /// The cluster time before which every confirmed write was restored, in milliseconds since the Unix epoch.
    pub recovery_point_ms: u64,
    /// The initial members of the new cluster.
    pub members: BTreeMap<NodeId, NodeAddress>,
    /// The nodes that host each restored namespace other than `default`.
    pub placed: BTreeMap<String, Vec<NodeId>>,
    /// The namespaces that existed in the old cluster but were left out of the backup or of the restore.
    pub omitted: Vec<String>,
    /// The names of the restored users, in order. Some may have lost their access after the recovery point.
    pub users: Vec<String>,
    /// The recovery point of each namespace on this node, and what is overdue in it by this node's wall clock.
    pub paused: BTreeMap<String, PauseStatus>,
    /// The changes of meaning in each namespace that was converted from 0.3.0.
    pub converted: BTreeMap<String, Vec<Change>>,
}

/// The point to which a Raft group was restored, and its new members.
#[derive(Clone)]
struct RestoredGroup {
    name: String,
    index: u64,
    recovery_point_ms: u64,
    voters: Members,
    /// The changes of meaning, if the group was converted from 0.3.0.
    changes: Option<Vec<Change>>,
}

/// Executes `plan` in an unused data directory, making the node an initial member of a new cluster whose namespaces are
/// paused. Every configured member must be restored to the same point with the same member list. The namespaces in
/// `omit` are treated as deleted.
///
/// A node refuses to start from the data directory until the restore has succeeded.
///
/// # Correctness
///
/// All members must start with identical data (see [`first_applied`]), and must not join the old cluster or another
/// restored cluster. The new cluster ID is therefore derived from the old one, and from each group's log position,
/// recovery point and members. Nodes that differ in any of these get different cluster IDs and reject each other. All
/// members are recorded as holding data, so a member that starts with an empty disk is detected and exits.
pub async fn restore(
    plan: &Plan,
    omit: &[String],
    config: &Config,
    progress: &RestoreProgress,
) -> Result<Restored, RestoreError> {
    let members = config.first_members();
    if members.is_empty() {
        return Err(RestoreError::Joins);
    }
    let stores = Stores::stage(config)?;
    let owner = archive_owner(config).await.map_err(RestoreError::Archive)?;
    if owner == Some(plan.cluster_id) {
        return Err(RestoreError::ArchiveClaimed);
    }
    let restored = stores.build(plan, omit, members, progress).await?;
    // Members that were restored earlier may already be writing the new cluster's archive.
    if owner.is_some_and(|owner| owner != restored.cluster_id.0) {
        return Err(RestoreError::ArchiveClaimed);
    }
    stores.staged.take_over(restored.cluster_id.0).map_err(StageError::from)?;
    Ok(restored)
}

/// Returns the ID of the cluster that has claimed the configured archive, if any.
async fn archive_owner(config: &Config) -> Result<Option<u64>, dwell_backup::Error> {
    let Some(url) = &config.archive_url else { return Ok(None) };
    let key = config.archive_key_file.as_deref().map(Key::read).transpose()?;
    let repository = match Repository::open(&url.parse::<Location>()?, key.as_ref()).await {
        Err(dwell_backup::Error::NoRepository { .. }) => return Ok(None),
        opened => opened?,
    };
    Ok(repository.claimant().await?.map(|claim| claim.cluster_id))
}

/// The staged state stores of one node. Only one is open at a time, which bounds memory and file descriptors.
struct Stores {
    node_id: NodeId,
    resources: StateResources,
    staged: StagedStores,
}

impl Stores {
    fn stage(config: &Config) -> Result<Stores, RestoreError> {
        let staged = DataDirectory::new(&config.data_dir).stage()?;
        let options = StateOptions {
            memory_bytes: MemoryBudget::new(config).state_bytes,
            newest_format: newest_format()?,
            ..StateOptions::default()
        };
        Ok(Stores {
            node_id: config.node_id,
            resources: StateResources::new(options).map_err(StateError::from)?,
            staged,
        })
    }

    fn open(&self, group_id: GroupId) -> Result<StateStore, StateError> {
        StateStore::open(&self.staged.groups().join(group_id.to_string()), &self.resources)
    }

    /// Builds the state stores for the system Raft group and for the namespaces assigned to this node.
    async fn build(
        &self,
        plan: &Plan,
        omit: &[String],
        members: Members,
        progress: &RestoreProgress,
    ) -> Result<Restored, RestoreError> {
        let mut system = self.restore_group(DEFAULT_GROUP, &plan.root, &plan.target, members.clone(), progress).await?;
        let (namespaces, users) = self.read_system()?;
        if let Some(name) = omit.iter().find(|name| namespaces.iter().all(|record| record.namespace() != *name)) {
            return Err(RestoreError::CannotOmit(name.clone()));
        }
        let within = |record: &NamespaceRecord, reason| RestoreError::Namespace {
            name: record.namespace().to_owned(),
            reason: Box::new(reason),
        };
        let mut parts = Vec::new();
        let mut omitted = BTreeSet::from_iter(omit.iter().cloned());
        for record in namespaces.iter().filter(|record| omit.iter().all(|name| name != record.namespace())) {
            if let Some(part) = plan.group(record.group_id).await.map_err(|error| within(record, error.into()))? {
                parts.push((record, part));
                continue;
            }

            let age_ms = plan.root.recovery_point_ms.saturating_sub(record.created_at_ms);
            match plan.target {
                // A backup leaves a namespace out on request, or if it was created or deleted meanwhile.
                Target::Backup(_) => {}
                Target::Latest if age_ms <= UNARCHIVED_AGE_MS_MAX => {
                    system.recovery_point_ms = system.recovery_point_ms.min(record.created_at_ms);
                }
                Target::Latest | Target::Time(_) => return Err(within(record, RestoreError::NeverArchived)),
            }
            omitted.insert(record.namespace().to_owned());
        }
        // A namespace that lacks a partition could not be used.
        let lacks_partition = |record: &&Arc<NamespaceRecord>| {
            let listed = namespaces.iter().filter(|other| other.namespace() == record.namespace()).count();
            record.partition.is_some_and(|partition| listed < partition.count as usize)
        };
        omitted.extend(namespaces.iter().filter(lacks_partition).map(|record| record.namespace().to_owned()));
        parts.retain(|(record, _)| !omitted.contains(record.namespace()));
        let omitted = Vec::from_iter(omitted);

        let mut groups = BTreeMap::new();
        let mut placed = BTreeMap::new();
        // Use round-robin placement, so that all members compute the same result even if they run different versions.
        // Zones are not known yet, so the cluster rebalances across them later.
        let mut round_robin = members.iter().cycle();
        for (record, part) in parts {
            let replicas = members.len().min(record.replicas as usize);
            let voters: Members = round_robin.by_ref().take(replicas).map(|(id, at)| (*id, at.clone())).collect();
            placed.insert(record.name.clone(), voters.keys().copied().collect());
            groups.insert(
                record.group_id,
                self.restore_group(record.group_id, &part, &plan.target, voters, progress)
                    .await
                    .map_err(|error| within(record, error))?,
            );
        }
        let recovery_point_ms = groups.values().map(|it| it.recovery_point_ms).fold(system.recovery_point_ms, u64::min);
        groups.insert(DEFAULT_GROUP, system);
        let cluster_id = new_cluster_id(plan.cluster_id, &groups);
        let paused = blocking::in_place(|| self.bootstrap(cluster_id, &groups))?;
        let converted = groups.into_values().filter_map(|group| Some((group.name, group.changes?))).collect();
        let cluster_id = ClusterId(cluster_id);
        Ok(Restored { cluster_id, recovery_point_ms, members, placed, omitted, users, paused, converted })
    }

    /// Returns the namespaces other than `default` and the user names of the replayed system group.
    fn read_system(&self) -> Result<(Vec<Arc<NamespaceRecord>>, Vec<String>), RestoreError> {
        let machine = Machine::open_supporting(&self.open(DEFAULT_GROUP)?, self.resources.newest_format())?;
        let users = machine.users(None, usize::MAX).into_iter().map(|user| user.name).collect();
        Ok((machine.catalog().namespaces().cloned().collect(), users))
    }

    /// Replays a group, and keeps the result if this node is one of `voters`. Only the result shows whether the group
    /// can be restored and what its recovery point is, and all members must agree on both.
    async fn restore_group(
        &self,
        group_id: GroupId,
        plan: &GroupPlan,
        target: &Target,
        voters: Members,
        progress: &RestoreProgress,
    ) -> Result<RestoredGroup, RestoreError> {
        let mut replay = Replay::new(self.open(group_id)?, LogCursor::new(plan.base.position.index, plan.until_ms));
        let changes = load_base(&mut replay, plan, target, progress).await?;
        apply_log(&mut replay, plan, progress).await?;
        let (state, index) = replay.finish();

        let recovery_point_ms = read_recovery_point_ms(&state, self.resources.newest_format(), plan.recovery_point_ms)?;
        if voters.contains_key(&self.node_id) {
            blocking::in_place(|| state.flush())?;
        } else {
            drop(state);
            let directories = ReplicaDirectories::new(self.staged.groups());
            blocking::in_place(|| directories.remove(group_id)).map_err(RestoreError::Discard)?;
        }
        // A backup of one namespace becomes `default`.
        let name = if group_id == DEFAULT_GROUP { DEFAULT_NAMESPACE } else { plan.base.namespace.as_str() };
        Ok(RestoredGroup { name: name.to_owned(), index, recovery_point_ms, voters, changes })
    }

    /// Durably turns each replayed store into the initial state of a group of the new cluster. Returns their statuses.
    fn bootstrap(
        &self,
        cluster_id: u64,
        groups: &BTreeMap<GroupId, RestoredGroup>,
    ) -> Result<BTreeMap<String, PauseStatus>, RestoreError> {
        let namespaces = groups.iter().filter(|(group_id, _)| **group_id != DEFAULT_GROUP);
        let placed = namespaces.map(|(group_id, group)| (*group_id, group.voters.keys().copied().collect())).collect();
        let newest_format = self.resources.newest_format();
        let mut paused = BTreeMap::new();
        for (group_id, group) in groups.iter().filter(|(_, group)| group.voters.contains_key(&self.node_id)) {
            let mut state = self.open(*group_id)?;
            let holders = group.voters.keys().copied().collect();
            // Only the system group has a catalog, so `placed` has no effect on the others.
            rebootstrap(&mut state, newest_format, group.recovery_point_ms, cluster_id, holders, &placed)?;
            state.commit(&first_applied(group.index, group.voters.clone())?)?;
            state.flush()?;
            let machine = Machine::open_supporting(&state, newest_format)?;
            if let Some(status) = machine.pause_status(&state, SystemClock.wall_us() / 1000, |_| true)? {
                paused.insert(group.name.clone(), pause_to_proto(status));
            }
        }
        Ok(paused)
    }
}

/// Loads the base, while the plan's stream downloads ahead. If that is a 0.3.0 backup, converts it and returns the
/// changes.
async fn load_base(
    replay: &mut Replay,
    plan: &GroupPlan,
    target: &Target,
    progress: &RestoreProgress,
) -> Result<Option<Vec<Change>>, RestoreError> {
    // An archive cannot be converted, because its log would have to be applied under the rules of 0.3.0.
    let is_backup = matches!(target, Target::Backup(_));
    let mut needs_conversion = None;

    let mut chunks = progress.chunks(plan);
    while let Some(chunk) = chunks.try_next().await? {
        if *needs_conversion.get_or_insert_with(|| is_backup && is_convertible_chunk(&chunk)) {
            blocking::in_place(|| replay.import_convertible(&chunk))?;
        } else {
            blocking::in_place(|| replay.import(&chunk))?;
        }
    }

    Ok((needs_conversion == Some(true)).then(|| blocking::in_place(|| replay.convert())).transpose()?)
}

async fn apply_log(replay: &mut Replay, plan: &GroupPlan, progress: &RestoreProgress) -> Result<(), RestoreError> {
    let mut segments = progress.entries(plan);
    while let Some(entries) = segments.try_next().await? {
        blocking::in_place(|| entries.into_iter().try_for_each(|entry| replay.apply(entry)))?;
    }
    Ok(())
}

fn new_cluster_id(old_cluster_id: u64, groups: &BTreeMap<GroupId, RestoredGroup>) -> u64 {
    let mut hasher = SipHasher13::new();
    hasher.write(&old_cluster_id.to_be_bytes());
    for (group_id, group) in groups {
        let numbers = [*group_id, group.index, group.recovery_point_ms, group.voters.len() as u64];
        hasher.write(numbers.map(u64::to_be_bytes).as_flattened());
        for (node_id, address) in &group.voters {
            hasher.write(&node_id.to_be_bytes());
            for text in [&address.peer, &address.client] {
                hasher.write(&(text.len() as u64).to_be_bytes());
                hasher.write(text.as_bytes());
            }
        }
    }
    // 0 is reserved to mean "no cluster".
    hasher.finish().max(1)
}

#[cfg(test)]
mod tests {
    use std::path::Path;
    use std::time::Duration;

    use dwell_backup::{Base, Claim, Position};
    use dwell_machine::{BootstrapNode, Command, CreateNamespace};

    use super::*;

    const CREATED_MS: u64 = 1000;

    /// Archives only `default`, `age_ms` after the creation of the namespace `shop`, and plans a restore of that.
    async fn plan_without_shop(directory: &Path, age_ms: u64) -> Plan {
        let stores = Stores::stage(&Config { data_dir: directory.join("old"), ..Config::default() }).unwrap();
        let mut state = stores.open(DEFAULT_GROUP).unwrap();
        let bootstrap_nodes = vec![BootstrapNode { node_id: 1, ..BootstrapNode::default() }];
        let shop = CreateNamespace { name: "shop".into(), replicas: 1, bootstrap_nodes, ..Default::default() };
        Machine::open(&state).unwrap().apply(&mut state, CREATED_MS, vec![Command::CreateNamespace(shop)]).unwrap();
        state.commit(b"applied").unwrap();
        let mut chunks = Vec::new();
        let exported = state.reader().export::<StateError>(drop, |chunk| {
            chunks.push(chunk);
            Ok(())
        });
        exported.unwrap();

        let location: Location = directory.join("archive").to_str().unwrap().parse().unwrap();
        let repository = Repository::open_or_create(&location, None).await.unwrap();
        let archive = repository.claim(Claim { cluster_id: 7, token: 1 }).await.unwrap();
        let mut writer = archive.begin_base(DEFAULT_GROUP).await.unwrap();
        let position = Position { term: 1, node_id: 1, index: 5, hash: 0 };
        let mut base = Base { group_id: DEFAULT_GROUP, position, time_ms: CREATED_MS + age_ms, ..Base::default() };
        for chunk in chunks {
            base.chunks.push(writer.add(chunk).await.unwrap());
        }
        archive.commit_base(writer, base, true).await.unwrap();
        repository.plan(&Target::Latest).await.unwrap()
    }

    async fn run(plan: &Plan, omit: &[String], join: bool) -> Result<Restored, RestoreError> {
        let directory = tempfile::tempdir().unwrap();
        let config = Config { data_dir: directory.path().join("new"), join, ..Config::default() };
        restore(plan, omit, &config, &RestoreProgress::new(Duration::MAX, |_| {})).await
    }

    #[tokio::test]
    async fn an_unarchived_namespace_is_omitted_only_on_request() {
        let directory = tempfile::tempdir().unwrap();
        let age_ms = UNARCHIVED_AGE_MS_MAX + 1;
        let plan = plan_without_shop(directory.path(), age_ms).await;
        assert!(matches!(run(&plan, &[], false).await, Err(RestoreError::Namespace { name, .. }) if name == "shop"));
        assert!(matches!(run(&plan, &["shpo".to_owned()], false).await, Err(RestoreError::CannotOmit(_))));
        let restored = run(&plan, &["shop".to_owned()], false).await.unwrap();
        assert_eq!(restored.omitted, ["shop"]);
        assert_eq!(restored.recovery_point_ms, CREATED_MS + age_ms);
    }

    #[tokio::test]
    async fn a_namespace_too_new_to_be_archived_moves_the_recovery_point_back() {
        let directory = tempfile::tempdir().unwrap();
        let plan = plan_without_shop(directory.path(), UNARCHIVED_AGE_MS_MAX).await;
        let restored = run(&plan, &[], false).await.unwrap();
        assert_eq!(restored.recovery_point_ms, CREATED_MS);
        assert_eq!(restored.paused[DEFAULT_NAMESPACE].recovery_point_ms, CREATED_MS.cast_signed());
    }

    #[tokio::test]
    async fn a_namespace_is_restored_to_the_moment_of_its_creation() {
        let directory = tempfile::tempdir().unwrap();
        plan_without_shop(directory.path(), 0).await;
        let location: Location = directory.path().join("archive").to_str().unwrap().parse().unwrap();
        let repository = Repository::open(&location, None).await.unwrap();
        let plan = repository.plan(&Target::Time(CREATED_MS)).await.unwrap();
        assert!(matches!(run(&plan, &[], false).await, Err(RestoreError::Namespace { .. })));

        let archive = repository.claim(Claim { cluster_id: 7, token: 1 }).await.unwrap();
        let group_id = DEFAULT_GROUP + 1;
        let position = Position { term: 1, node_id: 1, index: 1, hash: 0 };
        let base = Base { group_id, namespace: "shop".into(), position, time_ms: CREATED_MS, chunks: Vec::new() };
        assert!(archive.commit_creation(base).await.unwrap());
        assert!(run(&plan, &[], false).await.unwrap().paused.contains_key("shop"));
    }

    #[tokio::test]
    async fn a_joining_node_cannot_be_restored() {
        let directory = tempfile::tempdir().unwrap();
        let plan = plan_without_shop(directory.path(), 0).await;
        assert!(matches!(run(&plan, &[], true).await, Err(RestoreError::Joins)));
    }

    #[test]
    fn the_cluster_id_depends_on_the_source_and_on_the_point_and_members_of_every_group() {
        let at = |client: &str| Members::from([(1, NodeAddress { peer: "a:1".into(), client: client.into() })]);
        let group =
            RestoredGroup { name: String::new(), index: 5, recovery_point_ms: 100, voters: at("a:2"), changes: None };
        let id = |source, second| new_cluster_id(source, &BTreeMap::from([(1, group.clone()), (2, second)]));
        let others = [
            id(8, group.clone()),
            id(7, RestoredGroup { index: 6, ..group.clone() }),
            id(7, RestoredGroup { recovery_point_ms: 101, ..group.clone() }),
            id(7, RestoredGroup { voters: at("a:3"), ..group.clone() }),
        ];
        assert!(!others.contains(&id(7, group.clone())));
    }
}
