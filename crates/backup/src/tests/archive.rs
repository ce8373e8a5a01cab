mod forks;
mod format;
mod uploads;

use futures::{StreamExt as _, stream};

use super::*;

const CLAIM: Claim = Claim { cluster_id: 7, token: 1 };

fn segment(first: u64, last: u64) -> Segment {
    let entries = (first..=last).map(|index| index.to_string().into()).collect();
    Segment { previous: at(first - 1), last: at(last), time_ms: last * 10, entries, hashes: (first..=last).collect() }
}

/// Appends segments to group 1, and returns the last index of each, or `None` if it was not appended.
async fn append_all(archive: &Archive, segments: Vec<Segment>) -> Result<Vec<Option<u64>>> {
    archive.append_all(1, stream::iter(segments).map(pending).boxed()).try_collect().await
}

fn pending(segment: Segment) -> Result<PendingSegment<(), u64>> {
    Ok(PendingSegment { receipt: segment.last.index, permit: (), segment })
}

impl Archive {
    /// Appends one segment, and returns its last index unless another writer was first.
    pub(super) async fn append(&self, group_id: u64, segment: Segment) -> Result<Option<u64>> {
        self.append_all(group_id, stream::iter([pending(segment)]).boxed()).next().await.unwrap()
    }
}

async fn add_base(archive: &Archive, group_id: u64, index: u64, after_gap: bool) {
    let mut writer = archive.begin_base(group_id).await.unwrap();
    let base = base(&mut writer, group_id, index).await;
    archive.commit_base(writer, base, after_gap).await.unwrap();
}

async fn report(archive: &Archive, index: u64, recovery_point_ms: u64) {
    archive.write_status(1, vec![GroupStatus { group_id: 1, index, recovery_point_ms }]).await.unwrap();
}

async fn head(archive: &Archive) -> u64 {
    archive.head(1).await.unwrap().unwrap().position.index
}

/// Archives a base at index 1 and three segments, up to index 7 and time 75.
async fn archived() -> (Repository, Archive, Arc<InMemory>) {
    let (repository, store) = repository().await;
    let archive = repository.claim(CLAIM).await.unwrap();
    assert_eq!(archive.head(1).await.unwrap(), None);
    add_base(&archive, 1, 1, true).await;
    for first in [2, 4, 6] {
        archive.append(1, segment(first, first + 1)).await.unwrap();
    }
    report(&archive, 7, 75).await;
    (repository, archive, store)
}

#[tokio::test]
async fn only_one_cluster_writes_an_archive() {
    let (repository, archive, store) = archived().await;
    let other = Claim { token: 2, ..CLAIM };
    repository.claim(CLAIM).await.unwrap();
    assert!(matches!(repository.claim(other).await, Err(Error::Claimed { .. })));
    store.delete(&names::CLAIM.into()).await.unwrap();
    assert_names(repository.claim(other).await, names::CLAIM);
    assert_names(archive.write_status(1, Vec::new()).await, names::CLAIM);
}

#[tokio::test]
async fn a_corrupt_status_stops_neither_archiving_nor_a_restore() {
    let (repository, archive, store) = archived().await;
    store.put(&names::status(1).into(), "damaged".into()).await.unwrap();
    assert_names(repository.verify(None, any_chunk).await, &names::status(1));
    assert!(archive.statuses().await.unwrap().is_empty());
    assert_eq!(restore(&repository, Target::Latest).await.unwrap(), "1 2 3 4 5 6 7 at 70");
    back_up(&repository, 7, 1, 8).await;
    assert!(matches!(repository.plan(&Target::Latest).await, Err(Error::Ambiguous { .. })));
}

#[tokio::test]
async fn verification_tells_a_lost_namespace_from_an_expired_one() {
    let (repository, archive, _) = archived().await;
    archive.write_status(2, vec![GroupStatus { group_id: 2, index: 2, recovery_point_ms: 20 }]).await.unwrap();
    assert_names(repository.verify(None, any_chunk).await, &names::bases(2));
    add_base(&archive, 2, 2, true).await;
    for _ in 0..2 {
        archive.prune_deleted(2, Duration::ZERO).await.unwrap();
        report(&archive, 7, 75).await;
    }
    assert_eq!(archive.groups().await.unwrap(), [1]);
    repository.verify(None, any_chunk).await.unwrap();
}

#[tokio::test]
async fn the_end_is_found_wherever_the_last_bases_are() {
    let (_, archive, _) = archived().await;
    for index in 3..=7 {
        add_base(&archive, 1, index, false).await;
        assert_eq!(head(&archive).await, 7);
    }
}

#[tokio::test]
async fn the_progress_of_a_restore_has_a_total() {
    let (repository, ..) = archived().await;
    let plan = repository.plan(&Target::Latest).await.unwrap().root;
    let (sender, lines) = std::sync::mpsc::channel::<String>();
    let progress = RestoreProgress::new(Duration::ZERO, move |line| sender.send(line.to_owned()).unwrap());
    assert_eq!(progress.entries(&plan).try_concat().await.unwrap().len(), 6);
    let expected = [2, 4, 6].map(|read| format!("namespace default: read {read} of 6 log entries"));
    assert_eq!(lines.try_iter().collect::<Vec<_>>(), expected);
}

#[tokio::test]
async fn a_restore_starts_from_the_newest_base_before_its_target() {
    let (repository, archive, _) = archived().await;
    add_base(&archive, 1, 4, false).await;
    assert_eq!(restore(&repository, Target::Latest).await.unwrap(), "4 5 6 7 at 75");
    assert_eq!(restore(&repository, Target::Time(39)).await.unwrap(), "1 2 3 4 at 39");
    assert_eq!(repository.archive_ranges().await.unwrap()[0].ranges, std::slice::from_ref(&(10..=75)));
    for time_ms in [9, 76] {
        assert!(matches!(repository.plan(&Target::Time(time_ms)).await, Err(Error::NotCovered { .. })));
    }
    back_up(&repository, 7, 1, 6).await;
    assert_eq!(repository.plan(&Target::Latest).await.unwrap().target, Target::Latest);
    back_up(&repository, 7, 1, 9).await;
    assert_eq!(restore(&repository, Target::Latest).await.unwrap(), "9 at 90");
}

#[tokio::test]
async fn a_lost_or_corrupt_segment_is_named() {
    for (first, is_lost) in [(2, true), (4, true), (6, true), (4, false), (6, false)] {
        let (repository, _, store) = archived().await;
        let name = names::segment(1, first);
        store.delete(&name.as_str().into()).await.unwrap();
        if !is_lost {
            store.put(&name.as_str().into(), "damaged".into()).await.unwrap();
        }
        assert_names(restore(&repository, Target::Latest).await, &name);
        assert_names(repository.verify(None, any_chunk).await, &name);
        if first == 4 {
            assert_eq!(restore(&repository, Target::Time(25)).await.unwrap(), "1 2 3 at 25");
        }
        if first == 6 {
            assert_eq!(restore(&repository, Target::Time(50)).await.unwrap(), "1 2 3 4 5 at 50");
        }
    }
}

#[tokio::test]
async fn a_time_after_a_step_back_needs_a_base_after_the_step() {
    let (repository, archive, _) = archived().await;
    archive.append(1, Segment { time_ms: 5000, ..segment(8, 8) }).await.unwrap();
    archive.mark_rewind(1, 9, 90).await.unwrap();
    archive.append(1, segment(9, 12)).await.unwrap();
    assert!(matches!(archive.head(1).await, Ok(Some(Head { time_ms: 120, is_rewound: true, .. }))));
    assert!(matches!(repository.plan(&Target::Time(110)).await, Err(Error::Rewound { time_ms: 90, .. })));
    repository.plan(&Target::Time(89)).await.unwrap();
    repository.plan(&Target::Latest).await.unwrap();

    add_base(&archive, 1, 10, false).await;
    assert!(!archive.head(1).await.unwrap().unwrap().is_rewound);
    assert_eq!(restore(&repository, Target::Time(110)).await.unwrap(), "10 11 12 at 110");
    assert!(matches!(repository.plan(&Target::Time(95)).await, Err(Error::Rewound { .. })));
}

#[tokio::test]
async fn a_namespace_that_has_lost_its_bases_is_not_left_out_of_the_list() {
    let (repository, _, store) = archived().await;
    store.delete(&names::base(1, 1).as_str().into()).await.unwrap();
    assert_names(repository.archive_ranges().await, &names::bases(1));
}

#[tokio::test]
async fn an_archive_is_not_whole_while_a_first_base_is_being_uploaded() {
    let (repository, archive, _) = archived().await;
    let upload = archive.begin_base(2).await.unwrap();
    assert!(matches!(repository.archive_ranges().await, Err(Error::Unfinished { .. })));
    assert!(matches!(repository.verify(None, any_chunk).await, Err(Error::Unfinished { .. })));

    // The namespace is deleted before the upload ends.
    archive.prune_deleted(2, Duration::from_secs(3600)).await.unwrap();
    assert_eq!(repository.archive_ranges().await.unwrap().len(), 1);
    repository.verify(None, any_chunk).await.unwrap();
    upload.abandon().await;
}

#[tokio::test]
async fn a_gap_is_listed_and_cannot_be_restored() {
    let (repository, archive, _) = archived().await;
    add_base(&archive, 1, 20, false).await;
    assert_eq!(head(&archive).await, 7, "the log may still catch up");
    add_base(&archive, 1, 20, true).await;
    assert_eq!(head(&archive).await, 20);
    archive.append(1, segment(21, 21)).await.unwrap();
    report(&archive, 21, 300).await;
    assert_eq!(repository.archive_ranges().await.unwrap()[0].ranges, [10..=75, 200..=300]);
    assert!(matches!(repository.plan(&Target::Time(100)).await, Err(Error::NotCovered { .. })));
    assert_eq!(restore(&repository, Target::Latest).await.unwrap(), "20 21 at 300");
    repository.verify(None, any_chunk).await.unwrap();
}

#[tokio::test]
async fn a_corrupt_end_becomes_a_gap_and_is_kept_until_it_expires() {
    let (repository, archive, store) = archived().await;
    let name = names::segment(1, 6);
    store.put(&name.as_str().into(), "damaged".into()).await.unwrap();
    let end = archive.head(1).await.unwrap().unwrap();
    assert_eq!((end.position, end.corrupt_index), (at(5), Some(6)));

    add_base(&archive, 1, 8, true).await;
    report(&archive, 8, 85).await;
    let end = archive.head(1).await.unwrap().unwrap();
    assert_eq!((end.position, end.corrupt_index), (at(8), None));
    assert_eq!(repository.archive_ranges().await.unwrap()[0].ranges, [10..=50, 80..=85]);
    assert_eq!(restore(&repository, Target::Latest).await.unwrap(), "8 at 85");
    assert_names(restore(&repository, Target::Time(60)).await, &name);
    assert_names(repository.verify(None, any_chunk).await, &name);

    archive.prune(1, Duration::ZERO).await.unwrap();
    repository.verify(None, any_chunk).await.unwrap();
}

#[tokio::test]
async fn damage_in_a_gap_does_not_hide_later_damage() {
    let (repository, archive, store) = archived().await;
    archive.append(1, segment(8, 9)).await.unwrap();
    store.put(&names::segment(1, 8).into(), "corrupt".into()).await.unwrap();
    add_base(&archive, 1, 10, true).await;
    append_all(&archive, vec![segment(11, 11), segment(12, 12)]).await.unwrap();
    assert_names(repository.verify(None, any_chunk).await, &names::segment(1, 8));
    store.delete(&names::segment(1, 11).into()).await.unwrap();
    assert_names(repository.verify(None, any_chunk).await, &names::segment(1, 11));
}

#[tokio::test]
async fn an_emptied_location_gets_a_new_archive_that_has_one_owner() {
    for emptied in ["", names::ARCHIVE] {
        let (repository, stale, store) = archived().await;
        let objects = Objects::new(repository.location(), store);
        let mut writer = stale.begin_base(1).await.unwrap();
        let unfinished = base(&mut writer, 1, 7).await;
        let listed = objects.list(emptied).await.unwrap();
        objects.delete(listed.into_iter().map(|object| object.name).collect()).await.unwrap();
        stale.append(1, segment(8, 9)).await.unwrap();
        assert_names(stale.commit_base(writer, unfinished, false).await, names::CLAIM);

        let repository = Repository::initialize(objects, Some(&Key::new(b"key"))).await.unwrap();
        let archive = repository.claim(CLAIM).await.unwrap();
        assert_ne!(archive.id(), stale.id());
        assert_eq!(archive.id(), repository.claim(CLAIM).await.unwrap().id());
        assert!(matches!(repository.claim(Claim { token: 2, ..CLAIM }).await, Err(Error::Claimed { .. })));
        assert!(stale.statuses().await.is_err(), "every node must notice that its bases are gone");
        assert!(stale.write_status(2, Vec::new()).await.is_err());
        assert!(stale.prune(1, Duration::ZERO).await.is_err());

        assert_eq!(archive.head(1).await.unwrap(), None);
        add_base(&archive, 1, 10, true).await;
        assert_eq!(head(&archive).await, 10);
        assert_eq!(restore(&repository, Target::Latest).await.unwrap(), "10 at 100");
        repository.verify(None, any_chunk).await.unwrap();
    }
}

#[tokio::test]
async fn a_stray_segment_is_never_restored_as_the_log_of_another_cluster() {
    let (repository, stale, store) = archived().await;
    let objects = Objects::new(repository.location(), store);
    let other = Claim { token: 2, ..CLAIM };
    let listed = objects.list(names::ARCHIVE).await.unwrap();
    objects.delete(listed.into_iter().map(|object| object.name).collect()).await.unwrap();
    assert!(matches!(repository.claim(other).await, Err(Error::Claimed { .. })));
    assert_eq!(repository.claimant().await.unwrap(), Some(CLAIM));

    objects.delete(vec![names::DESCRIPTOR.into()]).await.unwrap();
    let repository = Repository::initialize(objects, Some(&Key::new(b"key"))).await.unwrap();
    add_base(&repository.claim(other).await.unwrap(), 1, 7, true).await;
    stale.append(1, segment(8, 9)).await.unwrap();
    assert_names(restore(&repository, Target::Latest).await, &names::segment(1, 8));
}

#[tokio::test]
async fn a_location_that_still_has_a_base_is_not_taken_over() {
    let (repository, archive, store) = archived().await;
    let objects = Objects::new(repository.location(), store);
    objects.delete(vec![names::DESCRIPTOR.into()]).await.unwrap();
    assert_names(archive.statuses().await, names::DESCRIPTOR);
    objects.delete(vec![names::CLAIM.into(), names::status(1)]).await.unwrap();
    assert_names(repository.claim(Claim { token: 2, ..CLAIM }).await, names::CLAIM);
    assert_names(Repository::initialize(objects, None).await, names::DESCRIPTOR);
}

#[tokio::test]
async fn a_namespace_is_covered_from_its_creation_unless_it_is_older_than_the_archive() {
    let (repository, archive, _) = archived().await;
    let created = |time_ms| Base { group_id: 2, position: at(1), time_ms, ..Base::default() };
    assert!(!archive.commit_creation(created(9)).await.unwrap());
    assert!(archive.commit_creation(created(12)).await.unwrap());
    let plan = repository.plan(&Target::Time(15)).await.unwrap();
    assert!(matches!(plan.group(2).await, Err(Error::NotCovered { .. })), "confirmed writes could be missing");
    archive.append(2, segment(2, 3)).await.unwrap();
    assert_eq!(plan.group(2).await.unwrap().unwrap().recovery_point_ms, 15);
}

#[tokio::test]
async fn pruning_keeps_a_base_and_the_log_after_it() {
    let (repository, archive, _) = archived().await;
    for (index, deleted, restored) in [(4, 3, "4 5 6 7 at 75"), (7, 4, "7 at 75")] {
        add_base(&archive, 1, index, false).await;
        report(&archive, 7, 75).await;
        assert_eq!(archive.prune(1, DAY).await.unwrap().objects, 0);
        assert_eq!(archive.prune(1, Duration::ZERO).await.unwrap().objects, deleted);
        assert_eq!(restore(&repository, Target::Latest).await.unwrap(), restored);
        assert_eq!(head(&archive).await, 7);
        repository.verify(None, any_chunk).await.unwrap();
    }
}

#[tokio::test]
async fn the_chunks_of_a_base_that_expires_during_an_upload_are_deleted_after_it() {
    let (repository, archive, _) = archived().await;
    add_base(&archive, 1, 4, false).await;
    report(&archive, 7, 75).await;

    let mut writer = archive.begin_base(1).await.unwrap();
    let uploaded = base(&mut writer, 1, 7).await;
    assert!(archive.prune(1, Duration::ZERO).await.unwrap().deferred);
    archive.commit_base(writer, uploaded, false).await.unwrap();
    archive.sweep(1, &mut Pruned::default()).await.unwrap();

    assert_eq!(archive.prune(1, DAY).await.unwrap(), Pruned::default());
    repository.verify(None, any_chunk).await.unwrap();
}

#[tokio::test]
async fn a_deleted_namespace_can_be_restored_until_its_retention_ends() {
    // Unlike the store in memory, a directory keeps empty folders.
    let (repository, _root) = directory().await;
    let archive = repository.claim(CLAIM).await.unwrap();
    add_base(&archive, 2, 2, true).await;
    add_base(&archive, 3, 5, true).await;
    archive.prune_deleted(2, Duration::ZERO).await.unwrap();
    report(&archive, 7, 75).await;
    archive.prune_deleted(2, DAY).await.unwrap();
    for (target, group_id) in [(Target::Time(20), 2), (Target::Latest, 3)] {
        assert_eq!(repository.plan_namespace(&target, "shop").await.unwrap()[0].base.group_id, group_id);
    }
    archive.prune_deleted(2, Duration::ZERO).await.unwrap();
    assert_eq!(archive.groups().await.unwrap(), [3]);
}
