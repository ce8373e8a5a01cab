use std::fs;
use std::os::unix::fs::PermissionsExt as _;

use super::*;

/// Writes a file that appears to have been written a day ago.
fn write_old(path: &std::path::Path) {
    fs::write(path, "old").unwrap();
    fs::File::open(path).unwrap().set_modified(std::time::SystemTime::now() - DAY).unwrap();
}

#[tokio::test]
async fn a_directory_is_private_and_opens_only_with_its_key() {
    let root = tempfile::tempdir().unwrap();
    let [encrypted, plain] = ["a", "b"].map(|name| root.path().join(name).to_str().unwrap().parse().unwrap());
    let key = Key::new(b"key");
    assert!(matches!(Repository::open(&plain, None).await, Err(Error::NoRepository { .. })));
    Repository::open_or_create(&plain, None).await.unwrap();
    back_up(&Repository::open_or_create(&encrypted, Some(&key)).await.unwrap(), 7, 1, 3).await;
    assert_eq!(fs::metadata(root.path().join("a")).unwrap().permissions().mode() & 0o777, 0o700);

    assert!(matches!(Repository::open(&plain, Some(&key)).await, Err(Error::NotEncrypted { .. })));
    assert!(matches!(Repository::open(&encrypted, None).await, Err(Error::KeyRequired { .. })));
    assert!(matches!(Repository::open(&encrypted, Some(&Key::new(b"x"))).await, Err(Error::WrongKey { .. })));
    let repository = Repository::open(&encrypted, Some(&key)).await.unwrap();
    assert_eq!(restore(&repository, Target::Latest).await.unwrap(), "3 at 30");

    fs::remove_file(root.path().join("a/repository")).unwrap();
    assert_names(Repository::open_or_create(&encrypted, Some(&key)).await, "repository");
}

#[tokio::test]
async fn a_stored_chunk_is_not_sent_again_unless_it_is_lost() {
    let (repository, store) = repository().await;
    let name = names::chunk(names::BACKUPS, &back_up(&repository, 7, 1, 3).await.bases[0].chunks[0].hash);
    let path = name.as_str().into();
    let before = store.head(&path).await.unwrap();
    back_up(&repository, 7, 1, 4).await;
    assert_eq!(store.head(&path).await.unwrap(), before);

    store.delete(&path).await.unwrap();
    assert_names(repository.verify(None, any_chunk).await, &name);
    assert_names(restore(&repository, Target::Latest).await, &name);
    back_up(&repository, 7, 1, 5).await;
    assert_eq!(repository.verify(None, any_chunk).await.unwrap().backups.len(), 3);
}

#[tokio::test]
async fn backups_of_another_cluster_or_of_one_namespace_displace_nothing() {
    let (repository, _) = repository().await;
    let old = back_up(&repository, 7, 1, 1).await;
    back_up(&repository, 7, 1, 2).await;
    back_up(&repository, 7, 2, 3).await;
    assert_eq!(restore(&repository, Target::Latest).await.unwrap(), "2 at 20");
    back_up(&repository, 8, 1, 4).await;
    assert!(matches!(repository.plan(&Target::Latest).await, Err(Error::Ambiguous { .. })));

    assert_eq!(repository.prune_backups(Retention { keep: 1, keep_within: DAY }).await.unwrap().objects, 0);
    let pruned = repository.prune_backups(Retention::default()).await.unwrap();
    assert_eq!((pruned.backups, pruned.objects), (vec![old.id], 2));
    repository.verify(None, any_chunk).await.unwrap();
}

#[tokio::test]
async fn pruning_keeps_the_chunks_that_a_running_backup_relies_on() {
    let (repository, _) = repository().await;
    back_up(&repository, 7, 1, 1).await;
    back_up(&repository, 7, 1, 2).await;
    let mut writer = repository.begin_backup().await.unwrap();
    let bases = vec![base(&mut writer, 1, 1).await];
    assert!(repository.prune_backups(Retention::default()).await.unwrap().deferred);
    repository.commit_backup(writer, Backup { cluster_id: 7, bases, ..Backup::default() }).await.unwrap();
    repository.begin_backup().await.unwrap().abandon().await;
    assert!(!repository.prune_backups(Retention::default()).await.unwrap().deferred);
    repository.verify(None, any_chunk).await.unwrap();
}

#[tokio::test]
async fn a_new_backup_replaces_a_corrupt_chunk() {
    let first_chunk = |backup: Backup| names::chunk(names::BACKUPS, &backup.bases[0].chunks[0].hash);
    let (bucket, store) = repository().await;
    store.put(&first_chunk(back_up(&bucket, 7, 1, 3).await).into(), "damaged".into()).await.unwrap();
    let (directory, root) = directory().await;
    write_old(&root.path().join(first_chunk(back_up(&directory, 7, 1, 3).await)));
    for repository in [bucket, directory] {
        repository.verify(None, any_chunk).await.unwrap_err();
        back_up(&repository, 7, 1, 4).await;
        repository.verify(None, any_chunk).await.unwrap();
    }
}

#[tokio::test]
async fn a_corrupt_manifest_does_not_hide_other_backups() {
    let (repository, store) = repository().await;
    let name = names::manifest(&back_up(&repository, 7, 1, 3).await.id);
    store.put(&name.as_str().into(), "damaged".into()).await.unwrap();
    back_up(&repository, 7, 1, 4).await;
    let [corrupt, intact] = repository.backups().await.unwrap().try_into().unwrap();
    assert_names(corrupt, &name);
    assert_eq!(restore(&repository, Target::Backup(intact.unwrap().id)).await.unwrap(), "4 at 40");
    assert_names(repository.prune_backups(Retention::default()).await, &name);
}

#[tokio::test]
async fn pruning_deletes_what_a_crashed_backup_left() {
    let (repository, root) = directory().await;
    back_up(&repository, 7, 1, 1).await;
    let [running, left @ ..] = ["chunks/aa#1", "chunks/bb#1", "chunks/cc", "locks/write-dd"]
        .map(|name| root.path().join("backups").join(name));
    fs::write(&running, "new").unwrap();
    left.iter().for_each(|path| write_old(path));
    assert!(!repository.prune_backups(Retention::default()).await.unwrap().deferred);
    assert_eq!((running.exists(), left.map(|path| path.exists())), (true, [false; 3]));
    repository.verify(None, any_chunk).await.unwrap();
}

#[tokio::test]
async fn the_number_of_namespaces_does_not_decide_whether_a_backup_is_of_the_cluster() {
    let (repository, _) = repository().await;
    let old = back_up(&repository, 7, 1, 1).await;
    let mut writer = repository.begin_backup().await.unwrap();
    let bases = vec![base(&mut writer, 1, 2).await, base(&mut writer, 2, 2).await];
    let grown = repository.commit_backup(writer, Backup { bases, ..old.clone() }).await.unwrap();
    let mut writer = repository.begin_backup().await.unwrap();
    let bases = vec![base(&mut writer, 1, 3).await];
    repository.commit_backup(writer, Backup { bases, is_partial: true, ..old.clone() }).await.unwrap();
    assert_eq!(repository.prune_backups(Retention::default()).await.unwrap().backups, [old.id]);
    assert_eq!(repository.plan(&Target::Latest).await.unwrap().target, Target::Backup(grown.id));
}
