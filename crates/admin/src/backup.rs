//! Backs up a running cluster, one namespace at a time.
//!
//! # Correctness
//!
//! The system Raft group, which stores the namespace catalog, is copied last. This has two consequences:
//!
//! - The copied catalog lists every namespace in the backup, unless the namespace has since been deleted.
//! - If an operator sets cluster time during the backup, no namespace in the backup has a newer time adjustment than
//!   the system group. A namespace with a newer adjustment would ignore the cluster's clock after a restore.

use std::collections::BTreeSet;
use std::time::{Duration, Instant};

use anyhow::{Context as _, bail, ensure};
use bytesize::ByteSize;
use dwell_backup::{Backup, Base, ChunkWriter, Position, Repository};
use dwell_client::{Client, Consistency, DEFAULT_NAMESPACE, Error, ErrorReason, Namespace};
use dwell_storage::state::verify_chunk;

use crate::report::Report;

/// The maximum number of attempts to back up each namespace. An attempt can fail during a replica move or a leader
/// change.
const ATTEMPTS: u32 = 5;
const RETRY_PAUSE: Duration = Duration::from_secs(1);

/// The interval between progress reports.
pub const PROGRESS_INTERVAL: Duration = Duration::from_secs(2);

/// A completed backup.
#[derive(Debug)]
pub struct Created {
    /// The backup's manifest.
    pub backup: Backup,
    /// The amount of data written to the repository, after deduplication and compression.
    pub bytes_sent: u64,
    /// A description of each namespace that has lost partitions, and so cannot be restored as a whole.
    pub incomplete: Vec<String>,
}

/// Backs up the cluster into `repository`, copying from `node` where it has a replica. If `only` is set, backs up only
/// that namespace.
///
/// # Errors
/// Fails if a namespace cannot be read or the repository cannot be written. No backup is recorded then, but the next one
/// reuses the data that was sent.
pub async fn create(
    cluster: &Client,
    only: Option<&str>,
    repository: &Repository,
    node: Option<u64>,
    report: &dyn Report,
) -> anyhow::Result<Created> {
    let sent_before = repository.transferred().sent_bytes;
    let mut transfer = Transfer {
        cluster,
        repository,
        report,
        writer: repository.begin_backup().await?,
        cluster_id: None,
        recovery_point_ms: u64::MAX,
        paused_as_of_ms: None,
        incomplete: Vec::new(),
        bytes_read: 0,
        reported_at: Instant::now(),
    };
    let copied = match only {
        Some(name) => transfer.copy_namespace(name, node).await,
        None => transfer.copy_all(node).await,
    };
    let bases = match copied {
        Ok(bases) => bases,
        Err(error) => {
            transfer.writer.abandon().await;
            return Err(error);
        }
    };
    let is_partial = match only {
        Some(name) => name != DEFAULT_NAMESPACE || !namespaces(cluster).await?.is_empty(),
        None => false,
    };
    let cluster_id = transfer.cluster_id.unwrap_or_default();
    let recovery_point_ms = transfer.recovery_point_ms;
    let paused_as_of_ms = transfer.paused_as_of_ms;
    let backup = Backup { id: String::new(), cluster_id, recovery_point_ms, bases, is_partial, paused_as_of_ms };
    let backup = repository.commit_backup(transfer.writer, backup).await?;
    if let Some(name) = only {
        // The user may not realize that `DWELL_NAMESPACE` is set.
        report.notice(&format!("this backup contains only namespace `{name}`"));
    }
    let bytes_sent = repository.transferred().sent_bytes - sent_before;
    Ok(Created { backup, bytes_sent, incomplete: transfer.incomplete })
}

/// Lists the Raft groups of all namespaces except `default`.
async fn namespaces(client: &Client) -> Result<Vec<Namespace>, Error> {
    Ok(client
        .list_groups()
        .await?
        .into_iter()
        .filter(|namespace| namespace.name != DEFAULT_NAMESPACE && !namespace.deleting)
        .collect())
}

/// Describes the problem if `groups` has only some partitions of the namespace `name`, as after a salvage.
fn incomplete(name: &str, groups: &[Namespace]) -> Option<String> {
    let is_partition = |group: &&Namespace| group.name.split_once('#').is_some_and(|(whole, _)| whole == name);
    let partitions: Vec<_> = groups.iter().filter(is_partition).collect();
    let first = partitions.first()?;
    (partitions.len() < first.partitions as usize).then(|| {
        format!(
            "namespace `{name}` has only {} of its {} partitions, so each can only be backed up and restored by its own \
             name, such as `{}`",
            partitions.len(),
            first.partitions,
            first.name
        )
    })
}

/// Returns whether the catalog confirms that a namespace is gone or being deleted.
async fn is_deleted(client: &Client, name: &str) -> bool {
    namespaces(client).await.is_ok_and(|all| all.iter().all(|namespace| namespace.name != name))
}

/// Returns whether another attempt may succeed although the user changes nothing.
fn may_be_temporary(error: &Error) -> bool {
    let is_refused = matches!(error, Error::NotFound(_) | Error::InvalidArgument(_));
    !is_refused && !matches!(error, Error::Unauthenticated(_) | Error::PermissionDenied(_) | Error::NoServer(_))
}

/// A backup in progress.
struct Transfer<'a> {
    cluster: &'a Client,
    repository: &'a Repository,
    report: &'a dyn Report,
    writer: ChunkWriter,
    cluster_id: Option<u64>,
    /// The earliest recovery point of the namespaces so far.
    recovery_point_ms: u64,
    /// The earliest recovery point that a paused namespace has kept.
    paused_as_of_ms: Option<u64>,
    incomplete: Vec<String>,
    bytes_read: u64,
    reported_at: Instant,
}

impl Transfer<'_> {
    /// Copies every namespace. `default` is copied last, and returned first.
    async fn copy_all(&mut self, node: Option<u64>) -> anyhow::Result<Vec<Base>> {
        let mut bases = Vec::new();
        for Namespace { name, .. } in namespaces(self.cluster).await? {
            match self.copy(&name, node).await {
                Ok(base) => bases.push(base),
                Err(error) if error.is::<Error>() && is_deleted(self.cluster, &name).await => {}
                Err(error) => return Err(error.context(format!("namespace `{name}`"))),
            }
        }
        let system = self.copy(DEFAULT_NAMESPACE, node).await?;
        // A Raft group that existed both before and after the catalog was copied is listed in the copy.
        let now = namespaces(self.cluster).await?;
        bases.retain(|base: &Base| now.iter().any(|now| now.group_id == base.group_id));
        for new in now.iter().filter(|now| bases.iter().all(|base| base.group_id != now.group_id)) {
            self.report.notice(&format!("namespace `{}` was created during the backup and is not included", new.name));
        }
        let partitioned = BTreeSet::from_iter(now.iter().filter_map(|group| Some(group.name.split_once('#')?.0)));
        self.incomplete.extend(partitioned.into_iter().filter_map(|name| incomplete(name, &now)));
        bases.insert(0, system);
        Ok(bases)
    }

    /// Copies a namespace, each of its partitions, or the one partition that `name` names.
    async fn copy_namespace(&mut self, name: &str, node: Option<u64>) -> anyhow::Result<Vec<Base>> {
        let groups = self.groups_of(name).await?;
        if let Some(problem) = incomplete(name, &groups) {
            bail!(problem);
        }

        let mut bases = Vec::new();
        for group in groups {
            bases.push(self.copy(&group.name, node).await?);
        }
        Ok(bases)
    }

    /// Lists the Raft groups of a namespace, with up to [`ATTEMPTS`] attempts.
    async fn groups_of(&mut self, name: &str) -> Result<Vec<Namespace>, Error> {
        // The groups never change, and a stale read works while `default` has no leader.
        let client = self.cluster.with_consistency(Consistency::Stale);
        for _ in 1..ATTEMPTS {
            match client.groups_of(name).await {
                Err(error) if may_be_temporary(&error) => {
                    self.report.notice(&format!("cannot describe namespace `{name}`: {error}; retrying"));
                }
                groups => return groups,
            }
            tokio::time::sleep(RETRY_PAUSE).await;
        }
        client.groups_of(name).await
    }

    /// Copies a Raft group, with up to [`ATTEMPTS`] attempts.
    async fn copy(&mut self, name: &str, node: Option<u64>) -> anyhow::Result<Base> {
        for _ in 1..ATTEMPTS {
            match self.copy_once(name, node).await {
                Err(error) if error.downcast_ref().is_some_and(may_be_temporary) => {
                    self.report.notice(&format!("cannot copy namespace `{name}`: {error}; retrying"));
                }
                copied => return copied,
            }
            tokio::time::sleep(RETRY_PAUSE).await;
        }
        self.copy_once(name, node).await
    }

    async fn copy_once(&mut self, name: &str, node: Option<u64>) -> anyhow::Result<Base> {
        let client = self.cluster.with_namespace(name);
        // Ask first, so that a resume in the meantime only makes the reported recovery point too early.
        let pause = match client.pause_status(name).await {
            // An older server cannot pause.
            Err(error) if error.reason() == Some(ErrorReason::Unsupported) => None,
            pause => pause?,
        };
        let mut stream = match client.create_backup(node).await {
            // Only `default` has a replica on every node.
            Err(error) if error.reason() == Some(ErrorReason::NodeNotFound) && name != DEFAULT_NAMESPACE => {
                self.report.notice(&format!("the chosen node has no replica of `{name}`; copying from another"));
                client.create_backup(None).await?
            }
            stream => stream?,
        };
        let begin = stream.begin.clone();
        // The ID is empty in the first moments of a cluster.
        if let Ok(id) = u64::from_str_radix(&begin.cluster_id, 16) {
            let first = *self.cluster_id.get_or_insert(id);
            ensure!(id == first, "the addresses lead to two clusters ({first:016x} and {id:016x}); check --server");
        }
        self.recovery_point_ms = self.recovery_point_ms.min(stream.recovery_point_ms);
        let paused_as_of_ms = pause.map(|pause| u64::try_from(pause.recovery_point_ms).unwrap_or(0));
        self.paused_as_of_ms = self.paused_as_of_ms.into_iter().chain(paused_as_of_ms).min();
        let mut chunks = Vec::new();
        while let Some(chunk) = stream.next().await? {
            verify_chunk(&chunk).with_context(|| format!("invalid data from node {}", begin.node_id))?;
            self.bytes_read += chunk.len() as u64;
            chunks.push(self.writer.add(chunk).await?);
            self.report_progress(name);
        }
        Ok(Base {
            group_id: begin.group_id,
            namespace: name.to_owned(),
            position: Position { term: begin.term, node_id: begin.leader_id, index: begin.index, hash: 0 },
            time_ms: u64::try_from(begin.time_ms).unwrap_or(0),
            chunks,
        })
    }

    fn report_progress(&mut self, name: &str) {
        if self.reported_at.elapsed() >= PROGRESS_INTERVAL {
            self.reported_at = Instant::now();
            let read = ByteSize(self.bytes_read);
            let sent = ByteSize(self.repository.transferred().sent_bytes);
            self.report.notice(&format!("{read} read, {sent} sent; copying namespace `{name}`"));
        }
    }
}
