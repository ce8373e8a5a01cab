//! Tests of whole repositories, and their shared fixtures.

mod archive;
mod backups;

use std::fmt::Debug;
use std::sync::Arc;
use std::time::Duration;

use bytes::Bytes;
use futures::TryStreamExt as _;
use object_store::ObjectStoreExt as _;
use object_store::memory::InMemory;

use crate::error::Result;
use crate::objects::Objects;
use crate::*;

const DAY: Duration = Duration::from_secs(86_400);

async fn repository() -> (Repository, Arc<InMemory>) {
    let store = Arc::new(InMemory::new());
    let objects = Objects::new(&"s3://bucket".parse().unwrap(), store.clone());
    (Repository::initialize(objects, Some(&Key::new(b"key"))).await.unwrap(), store)
}

async fn directory() -> (Repository, tempfile::TempDir) {
    let root = tempfile::tempdir().unwrap();
    (Repository::open_or_create(&root.path().to_str().unwrap().parse().unwrap(), None).await.unwrap(), root)
}

/// Accepts every chunk, because those of these tests are not rows.
fn any_chunk(_: ChunkOwner, _: &Bytes) -> std::result::Result<(), std::convert::Infallible> {
    Ok(())
}

fn at(index: u64) -> Position {
    Position { term: 1, node_id: 1, index, hash: index }
}

/// Uploads a base. In these tests, the time of an entry is ten times its index.
async fn base(writer: &mut ChunkWriter, group_id: u64, index: u64) -> Base {
    let chunks = vec![writer.add("shared".into()).await.unwrap(), writer.add(index.to_string().into()).await.unwrap()];
    let namespace = if group_id == 1 { "default" } else { "shop" }.to_owned();
    Base { group_id, namespace, position: at(index), time_ms: index * 10, chunks }
}

async fn back_up(repository: &Repository, cluster_id: u64, group_id: u64, index: u64) -> Backup {
    let mut writer = repository.begin_backup().await.unwrap();
    let bases = vec![base(&mut writer, group_id, index).await];
    let is_partial = group_id != 1;
    let backup = Backup { cluster_id, recovery_point_ms: index * 10, bases, is_partial, ..Backup::default() };
    repository.commit_backup(writer, backup).await.unwrap()
}

/// Returns the index of the base, those of the entries after it, and the recovery point.
async fn restore(repository: &Repository, target: Target) -> Result<String> {
    let plan = repository.plan(&target).await?.root;
    let mut parts: Vec<Bytes> = plan.chunks().try_collect().await?;
    assert_eq!(parts.remove(0), "shared");
    parts.extend(plan.entries().try_concat().await?);
    Ok(format!("{} at {}", String::from_utf8(parts.join(&b' ')).unwrap(), plan.recovery_point_ms))
}

#[track_caller]
fn assert_names(result: Result<impl Debug>, name: &str) {
    let is_named =
        matches!(&result, Err(Error::Missing { object } | Error::Corrupt { object, .. }) if object.ends_with(name));
    assert!(is_named, "expected an error about {name}, got {result:?}");
}
