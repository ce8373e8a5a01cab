//! Decides what a restore reads: a backup or the archive, and which Raft group a name refers to.

use futures::TryStreamExt as _;

use crate::error::{Error, Result};
use crate::group_plan::GroupPlan;
use crate::history::{self, History, Statuses};
use crate::objects::{Objects, optional};
use crate::records::{ArchivedBase, Backup, Base, Claim, DEFAULT_GROUP, StoredClaim};
use crate::{backups, names};

/// The moment to restore.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum Target {
    /// The end of the archive or the newest backup, whichever is more recent.
    Latest,
    /// The backup with this ID.
    Backup(String),
    /// A cluster time in the archive, in milliseconds since the Unix epoch.
    Time(u64),
}

/// The data that restores a cluster.
#[derive(Debug, Clone)]
pub struct Plan {
    /// The ID of the cluster that the data came from.
    pub cluster_id: u64,
    /// The moment to restore. It is [`Target::Latest`] only for the end of the archive.
    pub target: Target,
    /// The plan for `default`, or for the only namespace in the backup.
    pub root: GroupPlan,
    objects: Objects,
    source: Source,
}

#[derive(Debug, Clone)]
enum Source {
    Backup(Backup),
    Archive(Statuses),
}

impl Plan {
    /// Returns the plan for another namespace, or `None` if it is not in the backup or was never archived.
    pub async fn group(&self, group_id: u64) -> Result<Option<GroupPlan>> {
        match &self.source {
            Source::Backup(backup) => {
                let base = backup.bases.iter().find(|base| base.group_id == group_id);
                Ok(base.map(|base| GroupPlan::from_backup(&self.objects, backup, base)))
            }
            Source::Archive(statuses) => {
                let status = statuses.get(&group_id).copied();
                GroupPlan::from_archive(&self.objects, group_id, status, self.root.until_ms).await
            }
        }
    }

    /// Returns the plans for the partitions of the root's namespace. Their groups are numbered consecutively.
    pub(crate) async fn partitions(&self) -> Result<Vec<GroupPlan>> {
        let mut plans = vec![self.root.clone()];
        loop {
            let group_id = self.root.base.group_id + plans.len() as u64;
            let namespace = format!("{}#{}", self.root.base.whole_namespace(), plans.len());
            let base = match &self.source {
                Source::Backup(backup) => backup.bases.iter().find(|base| base.group_id == group_id).cloned(),
                Source::Archive(_) => oldest_base(&self.objects, group_id).await?,
            };

            if base.is_some_and(|base| base.namespace == namespace) {
                plans.push(self.group(group_id).await?.ok_or(Error::NoNamespace { namespace })?);
            } else if plans.len() == 1 {
                return Err(Error::NoNamespace { namespace });
            } else {
                // Only the data says how many partitions there are, so the cluster checks that none is missing.
                return Ok(plans);
            }
        }
    }

    /// Returns the [ID](crate::Archive::id) of the repository's archive, if it has one.
    pub async fn archive_id(&self) -> Result<Option<u64>> {
        Ok(optional(self.objects.read::<StoredClaim>(names::CLAIM).await)?.map(|claim| claim.archive_id))
    }

    /// Returns the [hash](crate::Position::hash) of a group's archived log at `index`, or `None` if the archive does
    /// not have that entry, or has no hash for it.
    pub async fn hash_at(&self, group_id: u64, index: u64) -> Result<Option<u64>> {
        let history = History::list(&self.objects, group_id).await?;
        let hash = if history.bases.contains_key(&index) {
            Some(history.base(index).await?.base.position.hash)
        } else if let Some((&first_index, _)) = history.segments.range(..=index).next_back() {
            history.segment(first_index).await?.hashes.get((index - first_index) as usize).copied()
        } else {
            None
        };
        Ok(hash.filter(|hash| *hash != 0))
    }
}

/// Plans a restore whose root is `namespace`, or that of a whole cluster.
pub(crate) async fn plan(objects: &Objects, target: &Target, namespace: Option<&str>) -> Result<Plan> {
    let plan = match target {
        Target::Backup(id) => from_backup(objects, backups::read(objects, id).await?, namespace),
        Target::Time(time_ms) => from_archive(objects, Some(*time_ms), namespace).await?,
        Target::Latest => latest(objects, namespace).await?,
    };
    let location = objects.location.to_string();
    match (plan, target, namespace) {
        (Some(plan), _, None) if plan.root.base.whole_namespace() != plan.root.base.namespace => {
            Err(Error::Partitioned { namespace: plan.root.base.whole_namespace().to_owned() })
        }
        (Some(plan), ..) => Ok(plan),
        (None, Target::Time(_), _) if objects.written(names::CLAIM).await?.is_none() => {
            Err(Error::NoArchive { location })
        }
        (None, _, Some(namespace)) => Err(Error::NoNamespace { namespace: namespace.to_owned() }),
        (None, _, None) => Err(Error::Empty { location }),
    }
}

async fn latest(objects: &Objects, namespace: Option<&str>) -> Result<Option<Plan>> {
    let archived = from_archive(objects, None, namespace).await?;
    let backups = backups::all(objects).await?.into_iter();
    let mut plans: Vec<_> = backups.filter_map(|backup| from_backup(objects, backup, namespace)).collect();
    if let Some(archived) = archived {
        plans.retain(|backup| supersedes(backup, &archived));
        // Without a status, the archive may be more recent than it appears.
        if !plans.is_empty() && matches!(&archived.source, Source::Archive(statuses) if statuses.is_empty()) {
            return Err(Error::Ambiguous { location: objects.location.to_string() });
        }
        plans.insert(0, archived);
    }
    // A backup of one namespace is no substitute for that of a cluster.
    let is_whole = |plan: &Plan| !matches!(&plan.source, Source::Backup(backup) if backup.is_partial);
    if namespace.is_none() && plans.iter().any(is_whole) {
        plans.retain(is_whole);
    }
    let Some(newest) = plans.pop() else { return Ok(None) };
    if plans.iter().any(|it| it.cluster_id != newest.cluster_id || it.root.base.namespace != newest.root.base.namespace)
    {
        return Err(Error::Ambiguous { location: objects.location.to_string() });
    }
    Ok(Some(newest))
}

/// Returns whether a backup is more recent than the end of the archive.
fn supersedes(backup: &Plan, archived: &Plan) -> bool {
    let is_later = backup.root.recovery_point_ms > archived.root.recovery_point_ms;
    match (&backup.source, &archived.source) {
        // Times alone mislead if cluster time was set back, or if only some groups lag.
        (Source::Backup(manifest), Source::Archive(statuses)) if backup.cluster_id == archived.cluster_id => {
            let order = |base: &Base| base.position.index.cmp(&statuses.get(&base.group_id).map_or(0, |it| it.index));
            let mut orders = manifest.bases.iter().map(order);
            is_later && orders.clone().all(|order| order.is_ge()) && orders.any(|order| order.is_gt())
        }
        _ => is_later,
    }
}

fn from_backup(objects: &Objects, backup: Backup, namespace: Option<&str>) -> Option<Plan> {
    let base = match namespace {
        Some(namespace) => backup.bases.iter().find(|base| base.is_first_of(namespace))?,
        None => backup.root()?,
    };
    Some(Plan {
        cluster_id: backup.cluster_id,
        target: Target::Backup(backup.id.clone()),
        root: GroupPlan::from_backup(objects, &backup, base),
        objects: objects.clone(),
        source: Source::Backup(backup),
    })
}

async fn from_archive(objects: &Objects, until_ms: Option<u64>, namespace: Option<&str>) -> Result<Option<Plan>> {
    let statuses = history::statuses(objects).await?;
    let group_id = match namespace {
        Some(namespace) => find_group(objects, namespace, until_ms).await?,
        None => Some(DEFAULT_GROUP),
    };
    let Some(group_id) = group_id else { return Ok(None) };
    let root = GroupPlan::from_archive(objects, group_id, statuses.get(&group_id).copied(), until_ms).await?;
    let Some(root) = root else { return Ok(None) };
    Ok(Some(Plan {
        cluster_id: objects.read::<Claim>(names::CLAIM).await?.cluster_id,
        target: until_ms.map_or(Target::Latest, Target::Time),
        root,
        objects: objects.clone(),
        source: Source::Archive(statuses),
    }))
}

/// Returns the newest group that had the name `namespace` by `until_ms`, or else the first one that had it later.
async fn find_group(objects: &Objects, namespace: &str, until_ms: Option<u64>) -> Result<Option<u64>> {
    let mut groups = objects.numbered_folders(names::GROUPS).await?;
    groups.reverse();
    let mut oldest_bases =
        objects.prefetch(groups, |objects, group_id| async move { oldest_base(&objects, group_id).await });
    let mut found = None;
    while let Some(base) = oldest_bases.try_next().await? {
        let Some(base) = base.filter(|base| base.is_first_of(namespace)) else { continue };
        found = Some(base.group_id);
        if until_ms.is_none_or(|until_ms| base.time_ms <= until_ms) {
            break;
        }
    }
    Ok(found)
}

async fn oldest_base(objects: &Objects, group_id: u64) -> Result<Option<Base>> {
    match history::by_index(objects, &names::bases(group_id)).await?.pop_first() {
        Some((_, listed)) => Ok(Some(objects.read::<ArchivedBase>(&listed.name).await?.base)),
        None => Ok(None),
    }
}
