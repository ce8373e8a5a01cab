//! Commits, lists and prunes backups.

use std::collections::BTreeMap;
use std::time::{Duration, SystemTime, UNIX_EPOCH};

use futures::stream::BoxStream;
use futures::{StreamExt as _, TryStreamExt as _, future};

use crate::chunks::{ChunkWriter, Pruned, Uses, used_by};
use crate::error::{Error, Result};
use crate::names;
use crate::objects::{Listed, Objects, optional};
use crate::records::Backup;

/// The backups that pruning keeps. A backup is kept if either rule applies to it.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
pub struct Retention {
    /// The number of recent backups to keep, at least 1. It applies separately to each cluster, and to the backups of
    /// each single namespace, so that these never displace a backup with other data.
    pub keep: usize,
    /// Backups younger than this are kept.
    pub keep_within: Duration,
}

/// Gives `backup` an ID and writes it.
pub(crate) async fn commit(objects: &Objects, writer: ChunkWriter, mut backup: Backup) -> Result<Backup> {
    let lock = writer.finish(names::BACKUPS, &backup.bases).await?;
    backup.id = new_id();
    while objects.create(&names::manifest(&backup.id), backup.clone()).await? != backup {
        backup.id = new_id();
    }
    lock.release().await;
    Ok(backup)
}

fn new_id() -> String {
    let now = SystemTime::now();
    let time = humantime::format_rfc3339_millis(now).to_string().replace(['-', ':', '.'], "");
    let nanoseconds = now.duration_since(UNIX_EPOCH).unwrap_or_default().subsec_nanos() % 1_000_000;
    format!("{time}-{:04x}", nanoseconds / 16)
}

pub(crate) async fn read(objects: &Objects, id: &str) -> Result<Backup> {
    let is_id = !id.is_empty() && id.chars().all(|it| it.is_ascii_alphanumeric() || it == '-');
    let backup = if is_id { optional(objects.read(&names::manifest(id)).await)? } else { None };
    backup.ok_or_else(|| Error::NoBackup { id: id.to_owned() })
}

/// Returns all backups, oldest first, with an error in the place of each unreadable one.
pub(crate) async fn each(objects: &Objects) -> Result<Vec<Result<Backup>>> {
    Ok(manifests(objects).await?.map_ok(|(_, backup)| backup).collect().await)
}

/// Returns all backups, oldest first.
pub(crate) async fn all(objects: &Objects) -> Result<Vec<Backup>> {
    manifests(objects).await?.map_ok(|(_, backup)| backup).try_collect().await
}

async fn manifests(objects: &Objects) -> Result<BoxStream<'static, Result<(Listed, Backup)>>> {
    let manifests = objects.prefetch(objects.list(names::MANIFESTS).await?, |objects, listed| async move {
        let read =
            objects.read(&listed.name).await.map_err(|error| error.with_remedy("delete it to give up that backup"));
        // The backup may have been pruned since the listing.
        Ok(optional(read)?.map(|backup| (listed, backup)))
    });
    Ok(manifests.try_filter_map(future::ok).boxed())
}

pub(crate) async fn prune(objects: &Objects, retention: Retention) -> Result<Pruned> {
    let expired = expired(&manifests(objects).await?.try_collect::<Vec<_>>().await?, retention);
    let mut pruned =
        Pruned { backups: expired.iter().map(|it| it.file_name().to_owned()).collect(), ..Pruned::default() };
    pruned.delete(objects, &expired).await?;
    pruned.sweep(objects, names::BACKUPS, || used_chunks(objects)).await?;
    Ok(pruned)
}

fn expired(manifests: &[(Listed, Backup)], retention: Retention) -> Vec<Listed> {
    // This differs from the highest ID if the writer's clock was set back.
    let last_written = manifests.iter().map(|(listed, _)| listed).max_by_key(|it| it.written).map(|it| &it.name);
    let mut counts = BTreeMap::new();
    let mut expired = Vec::new();
    for (listed, backup) in manifests.iter().rev() {
        let only_namespace = backup.root().filter(|_| backup.is_partial).map(|base| base.whole_namespace());
        let count = counts.entry((backup.cluster_id, only_namespace)).or_insert(0);
        *count += 1;
        let age = listed.written.elapsed().unwrap_or_default();
        if *count > retention.keep.max(1) && age >= retention.keep_within && Some(&listed.name) != last_written {
            expired.push(listed.clone());
        }
    }
    expired.reverse();
    expired
}

pub(crate) async fn used_chunks(objects: &Objects) -> Result<Uses> {
    let mut manifests = manifests(objects).await?;
    let mut used = Uses::new();
    while let Some((listed, backup)) = manifests.try_next().await? {
        let names = backup.bases.iter().flat_map(|base| used_by(names::BACKUPS, base));
        used.extend(names.map(|name| (name, listed.written)));
    }
    Ok(used)
}
