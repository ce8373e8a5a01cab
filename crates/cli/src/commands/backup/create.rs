//! Taking the backup of a running cluster: one namespace after the other.
//!
//! # To ensure correctness
//!
//! The system group comes last. So its catalog has every namespace that is taken and was not deleted, and it knows of every setting of
//! machine time that one of them has followed: a namespace that knew of more would take no notice of the cluster's clock.

use std::path::Path;
use std::time::Duration;

use anyhow::Context as _;
use dwell_client::{BackupBegin, Client, DEFAULT_NAMESPACE, Error, Namespace};
use dwell_storage::backup::{Backup, BackupDescription, BackupFolder, BackupMember, BackupNamespace, BackupWriter};
use tokio::task::block_in_place;

use crate::arguments::GlobalArguments;
use crate::output;

/// How often a namespace is asked for: among many, some are just being moved, or change their leader.
const ATTEMPTS: u32 = 5;
const RETRY_PAUSE: Duration = Duration::from_secs(1);

/// Takes all namespaces, or the one that is named.
pub(super) async fn create(global: &GlobalArguments, to: &Path, node: Option<u64>) -> anyhow::Result<Backup> {
    let (client, folder) = (global.client()?, BackupFolder::create(to)?);
    if let Some(name) = global.named_namespace() {
        let writer = receive(&client, &folder, node).await?;
        let backup = block_in_place(|| writer.finish())?;
        // The name may come from the environment, unseen.
        output::note(global.output, &format!("this backup has the namespace `{name}` and no other"));
        return Ok(backup);
    }
    let mut taken = Vec::new();
    for Namespace { name, group_id, .. } in namespaces(&client).await? {
        let backup = take(&client, &name, &folder, node).await.with_context(|| format!("namespace `{name}`"))?;
        taken.extend(backup.map(|backup| BackupNamespace {
            name,
            group_id,
            backup_id: backup.description().backup_id,
        }));
    }
    let writer = receive(&client, &folder, node).await?;
    // One that is there before and after is in the catalog, and what was sent under its name is its own.
    let now = namespaces(&client).await?;
    let (kept, deleted): (Vec<_>, Vec<_>) =
        taken.into_iter().partition(|taken| now.iter().any(|now| now.group_id == taken.group_id));
    deleted.iter().try_for_each(|deleted| block_in_place(|| folder.discard(&deleted.name)))?;
    for new in now.iter().filter(|now| kept.iter().all(|kept| kept.group_id != now.group_id)) {
        output::note(
            global.output,
            &format!("the namespace `{}` was made meanwhile, and is not in this backup", new.name),
        );
    }
    Ok(block_in_place(|| writer.finish_with(kept))?)
}

/// All besides `default`. A server of before namespaces has none.
async fn namespaces(client: &Client) -> Result<Vec<Namespace>, Error> {
    match client.list_namespaces().await {
        Err(error) if error.is_unimplemented() => Ok(Vec::new()),
        listed => Ok(listed?.into_iter().filter(|namespace| namespace.name != DEFAULT_NAMESPACE).collect()),
    }
}

/// Writes a namespace into a folder of its own. None if it was deleted meanwhile.
async fn take(cluster: &Client, name: &str, top: &BackupFolder, node: Option<u64>) -> anyhow::Result<Option<Backup>> {
    let (client, folder) = (cluster.within(name), top.namespace(name)?);
    let mut attempts = 1;
    loop {
        let nodes = match cluster.describe_namespace(name).await {
            Err(Error::NotFound(_)) => return Ok(top.discard(name).map(|()| None)?),
            described => described?.node_ids,
        };
        match receive(&client, &folder, node.filter(|node| nodes.contains(node))).await {
            Ok(writer) => return Ok(Some(block_in_place(|| writer.finish())?)),
            Err(error) if attempts < ATTEMPTS && error.is::<Error>() => attempts += 1,
            Err(error) => return Err(error),
        }
        tokio::time::sleep(RETRY_PAUSE).await;
    }
}

/// Writes all files of a client's namespace. They are no backup yet.
async fn receive(client: &Client, folder: &BackupFolder, node: Option<u64>) -> anyhow::Result<BackupWriter> {
    let mut stream = client.create_backup(node).await?;
    let manifest = std::mem::take(&mut stream.begin.manifest);
    let description = description_of(&stream.begin, client.namespace());
    // The disk may be slow, and the connection is to go on answering meanwhile.
    let mut writer = block_in_place(|| folder.begin(description, manifest))?;
    while let Some(chunk) = stream.next().await? {
        block_in_place(|| writer.write(&chunk.file, chunk.offset, &chunk.data))?;
    }
    Ok(writer)
}

fn description_of(begin: &BackupBegin, namespace: &str) -> BackupDescription {
    let members = begin.members.iter().map(|member| BackupMember {
        node_id: member.node_id,
        peer_address: member.peer_address.clone(),
        client_address: member.client_address.clone(),
        voter: member.voter,
    });
    BackupDescription {
        backup_id: begin.backup_id,
        cluster_id: begin.cluster_id.clone(),
        node_id: begin.node_id,
        node_version: begin.node_version.clone(),
        index: begin.index,
        term: begin.term,
        begun_at_ms: u64::try_from(begin.begun_at_ms).unwrap_or(0),
        members: members.collect(),
        namespace: if namespace == DEFAULT_NAMESPACE { String::new() } else { namespace.to_owned() },
    }
}
