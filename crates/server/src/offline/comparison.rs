//! Compares a surviving node with its cluster's archive, so that an operator recovers from the newer one.

use dwell_backup::{GroupPlan, Key, Location, Plan, Repository, Target};
use dwell_consensus::identity::ClusterId;
use dwell_consensus::raft::codec::{CodecError, decode_entry};
use dwell_consensus::types::{DEFAULT_GROUP, GroupId};
use dwell_proto::DEFAULT_NAMESPACE;
use futures::{StreamExt as _, TryStreamExt as _, stream};

use super::salvage::{SurvivingLog, Survivor};
use crate::config::Config;
use crate::node::error::ServerError;

/// The number of namespaces that are compared at a time.
const CONCURRENCY: usize = 4;

/// The reason why the archive, or one namespace in it, could not be compared.
#[derive(Debug, thiserror::Error)]
pub enum ComparisonError {
    /// The repository is unreachable, or an object in it is missing or corrupt.
    #[error("the archive cannot be read: {0}")]
    Repository(#[from] dwell_backup::Error),
    /// An archived log entry is corrupt or has an unsupported format.
    #[error("the archive cannot be read: {0}")]
    Entry(#[from] CodecError),
    /// The log positions of different clusters are unrelated.
    #[error("the archive belongs to another cluster, {0}; set `archive_url` to the location that this cluster wrote")]
    Foreign(ClusterId),
    /// The node's log is unreadable.
    #[error("the node's log cannot be read: {0}")]
    Log(#[source] Box<ServerError>),
    /// The archive has more entries than the replica but ends at an earlier time, and no hash shows why.
    #[error("the archive has more entries but ends earlier; the cluster was rolled back, or its time was set back")]
    Diverged,
}

/// The copy of a namespace that has entries which the other one lacks.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Newer {
    /// The archive.
    Archive,
    /// The surviving node.
    Survivor,
    /// Both are equal, or neither has the namespace.
    Neither,
    /// Each of them, because their histories have forked.
    Both,
}

/// The end of a namespace's archive.
#[derive(Debug, Clone, Copy)]
pub struct ArchiveEnd {
    /// The index of the last entry.
    pub last_index: u64,
    /// The cluster time before which every confirmed entry is archived.
    pub time_ms: u64,
}

/// The result for one namespace.
#[derive(Debug)]
pub struct Compared {
    /// The copy to prefer.
    pub newer: Newer,
    /// The end of the archive, or `None` if the namespace was never archived.
    pub archive: Option<ArchiveEnd>,
}

/// The result of comparing a surviving node with the archive.
#[derive(Debug)]
pub enum Comparison {
    /// No archive is configured.
    NoArchive,
    /// Nothing could be compared.
    Failed(ComparisonError),
    /// The name and result of every namespace that the node knows, starting with `default`.
    Namespaces(Vec<(String, Result<Compared, ComparisonError>)>),
}

/// The way to recover that loses the least.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Recommendation {
    /// Restore the archive, which has everything that the node has, and more.
    Archive,
    /// Salvage the node, which has everything that the archive has.
    Salvage,
    /// Combine both, because the archive is newer for only some namespaces.
    Mixed,
    /// Choose a history, because the node and the archive have different ones.
    Forked,
    /// None, because the archive may be newer but could not be compared.
    Unknown,
}

impl Comparison {
    /// Returns the recommendation for the cluster as a whole.
    pub fn recommendation(&self) -> Recommendation {
        let namespaces = match self {
            Comparison::NoArchive => return Recommendation::Salvage,
            Comparison::Failed(_) => return Recommendation::Unknown,
            Comparison::Namespaces(namespaces) => namespaces,
        };
        let any = |newer| namespaces.iter().any(|(_, result)| result.as_ref().ok().map(|it| it.newer) == newer);
        if any(Some(Newer::Both)) {
            return Recommendation::Forked;
        }
        match (any(Some(Newer::Archive)), any(Some(Newer::Survivor)), any(None)) {
            (true, false, false) => Recommendation::Archive,
            (true, ..) => Recommendation::Mixed,
            (false, _, true) => Recommendation::Unknown,
            (false, _, false) => Recommendation::Salvage,
        }
    }
}

/// Compares each of the node's namespaces with what a restore from the configured `archive_url` would return. Writes
/// nothing. A namespace that only the archive knows shows as a newer `default`, which has the catalog.
pub async fn compare(config: &Config, survivor: &Survivor) -> Comparison {
    let Some(url) = &config.archive_url else { return Comparison::NoArchive };
    let (plan, is_fork_recorded) = match plan(url, config, survivor).await {
        Ok(planned) => planned,
        Err(error) => return Comparison::Failed(error),
    };
    let mut replicas = vec![(DEFAULT_NAMESPACE, DEFAULT_GROUP, Some(SurvivingLog::from(&survivor.system)))];
    replicas.extend(survivor.kept.iter().map(|kept| (&*kept.record.name, kept.record.group_id, Some(kept.log))));
    replicas.extend(survivor.dropped.iter().map(|record| (&*record.name, record.group_id, None)));
    let plan = &plan;
    let results = stream::iter(replicas).map(|(name, group_id, log)| async move {
        (name.to_owned(), compare_group(plan, survivor, group_id, log, is_fork_recorded).await)
    });
    Comparison::Namespaces(results.buffered(CONCURRENCY).collect().await)
}

/// Returns the plan of a restore, and whether the cluster has recorded that this archive has another history.
async fn plan(url: &str, config: &Config, survivor: &Survivor) -> Result<(Plan, bool), ComparisonError> {
    let key = config.archive_key_file.as_deref().map(Key::read).transpose()?;
    let repository = Repository::open(&url.parse::<Location>()?, key.as_ref()).await?;
    let plan = repository.plan(&Target::Latest).await?;
    if survivor.system.machine().cluster_id().is_some_and(|own| own != plan.cluster_id) {
        return Err(ComparisonError::Foreign(ClusterId(plan.cluster_id)));
    }
    let forked = survivor.system.machine().forked_archive();
    let is_fork_recorded = forked.is_some() && forked == plan.archive_id().await?;
    Ok((plan, is_fork_recorded))
}

async fn compare_group(
    plan: &Plan,
    survivor: &Survivor,
    group_id: GroupId,
    log: Option<SurvivingLog>,
    is_fork_recorded: bool,
) -> Result<Compared, ComparisonError> {
    let archived =
        if plan.root.base.group_id == group_id { Some(plan.root.clone()) } else { plan.group(group_id).await? };
    let newer = match (&archived, log) {
        (None, None) => Newer::Neither,
        (None, Some(_)) => Newer::Survivor,
        (Some(_), None) => Newer::Archive,
        // The record is itself an entry of the system group that the archive will never have.
        (Some(_), Some(_)) if is_fork_recorded && group_id == DEFAULT_GROUP => Newer::Both,
        (Some(archived), Some(log)) => match is_same_history(plan, survivor, archived, log).await? {
            Some(true) => newer(log, archived.last_index, last_term(archived)).await?,
            Some(false) => Newer::Both,
            None if is_fork_recorded => Newer::Both,
            None => {
                let newer = newer(log, archived.last_index, last_term(archived)).await?;
                // The time of a backup is that of its start, so it may precede its entries.
                let ends_earlier = plan.target == Target::Latest && archived.recovery_point_ms < log.committed_time_ms;
                if newer == Newer::Archive && ends_earlier {
                    return Err(ComparisonError::Diverged);
                }
                newer
            }
        },
    };
    let archive = archived.map(|it| ArchiveEnd { last_index: it.last_index, time_ms: it.recovery_point_ms });
    Ok(Compared { newer, archive })
}

/// Compares the hashes at the lower of the two committed ends. Returns `None` if the longer log does not reach back
/// that far.
async fn is_same_history(
    plan: &Plan,
    survivor: &Survivor,
    archived: &GroupPlan,
    log: SurvivingLog,
) -> Result<Option<bool>, ComparisonError> {
    let group_id = archived.base.group_id;
    let index = archived.last_index.min(log.committed_index);
    let hash = match plan.hash_at(group_id, index).await {
        // A restore does not read the log before its base, so damage there must not hide that the archive is newer.
        Err(dwell_backup::Error::Corrupt { .. }) if index < archived.base.position.index => None,
        hash => hash?,
    };
    let Some(hash) = hash else { return Ok(None) };
    if index == log.committed_index {
        return Ok(log.committed_hash.map(|committed| committed == hash));
    }
    survivor.has_hash(group_id, index, hash).await.map_err(|error| ComparisonError::Log(Box::new(error)))
}

/// Compares a log with an archive whose last entry has `index` and `term`. The term is awaited only if it matters.
async fn newer(
    log: SurvivingLog,
    index: u64,
    term: impl Future<Output = Result<u64, ComparisonError>>,
) -> Result<Newer, ComparisonError> {
    // A deposed leader can leave uncommitted entries that outnumber those which replaced them.
    if index > log.last_index || (index > log.committed_index && term.await? > log.last_term) {
        return Ok(Newer::Archive);
    }
    Ok(if index == log.last_index { Newer::Neither } else { Newer::Survivor })
}

/// Returns the term of the last archived entry. Downloads the log since the newest base.
async fn last_term(archived: &GroupPlan) -> Result<u64, ComparisonError> {
    let mut term = archived.base.position.term;
    let mut segments = archived.entries();
    while let Some(mut entries) = segments.try_next().await? {
        if let Some(entry) = entries.pop() {
            term = decode_entry(entry)?.log_id.leader_id.term;
        }
    }
    Ok(term)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[tokio::test]
    async fn the_archive_is_newer_if_it_is_longer_or_has_replaced_uncommitted_entries() {
        let log = SurvivingLog {
            last_index: 20,
            last_term: 3,
            committed_index: 10,
            committed_hash: None,
            committed_time_ms: 0,
            recovery_point_ms: 0,
        };
        for (index, term, expected) in [
            (10, 3, Newer::Survivor),
            (15, 3, Newer::Survivor),
            (15, 4, Newer::Archive),
            (20, 3, Newer::Neither),
            (20, 4, Newer::Archive),
            (21, 3, Newer::Archive),
        ] {
            assert_eq!(newer(log, index, async { Ok(term) }).await.unwrap(), expected, "index {index}, term {term}");
        }
    }

    #[test]
    fn one_source_is_recommended_only_if_it_is_known_to_lose_nothing_that_the_other_has() {
        let [archive, survivor, neither] = [Newer::Archive, Newer::Survivor, Newer::Neither].map(Some);
        for (results, expected) in [
            ([neither, archive], Recommendation::Archive),
            ([neither, neither], Recommendation::Salvage),
            ([neither, survivor], Recommendation::Salvage),
            ([survivor, archive], Recommendation::Mixed),
            ([archive, None], Recommendation::Mixed),
            ([Some(Newer::Both), None], Recommendation::Forked),
            ([archive, Some(Newer::Both)], Recommendation::Forked),
            ([survivor, None], Recommendation::Unknown),
        ] {
            let compared = results.map(|newer| newer.map(|newer| Compared { newer, archive: None }));
            let namespaces = compared.map(|compared| (String::new(), compared.ok_or(ComparisonError::Diverged)));
            assert_eq!(Comparison::Namespaces(namespaces.into()).recommendation(), expected, "{results:?}");
        }
    }
}
