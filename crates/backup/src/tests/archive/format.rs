//! Reads a recorded repository. The golden file has one object per line: its name, and its contents in hexadecimal.

use dwell_test_support::golden;
use object_store::ObjectStore as _;

use super::*;

/// Writes an encrypted repository with a backup and an archive, and formats it as the golden file.
async fn record() -> String {
    let (repository, archive, store) = archived().await;
    append_all(&archive, vec![segment(8, 8), segment(9, 10)]).await.unwrap();
    report(&archive, 10, 105).await;
    back_up(&repository, CLAIM.cluster_id, 1, 3).await;
    let mut lines = Vec::new();
    for object in store.list(None).try_collect::<Vec<_>>().await.unwrap() {
        let contents = store.get(&object.location).await.unwrap().bytes().await.unwrap();
        lines.push(format!("{} {}\n", object.location, golden::hex(&contents)));
    }
    lines.concat()
}

#[tokio::test]
async fn a_recorded_repository_is_restored() {
    let current = record().await;
    let store = Arc::new(InMemory::new());
    for line in golden::read_or_record("repository.objects", || current).lines() {
        let (name, contents) = line.split_once(' ').unwrap();
        store.put(&name.into(), golden::unhex(contents).into()).await.unwrap();
    }
    let objects = Objects::new(&"s3://bucket".parse().unwrap(), store);
    let repository = Repository::initialize(objects, Some(&Key::new(b"key"))).await.unwrap();
    assert_eq!(repository.claimant().await.unwrap(), Some(CLAIM));
    assert_eq!(restore(&repository, Target::Latest).await.unwrap(), "1 2 3 4 5 6 7 8 9 10 at 105");
    let id = repository.verify(None, any_chunk).await.unwrap().backups.remove(0);
    assert_eq!(restore(&repository, Target::Backup(id)).await.unwrap(), "3 at 30");
}
