//! Tests with a second history, whose entries have the same terms, leaders and indexes.

use super::*;

fn forked_at(index: u64) -> Position {
    Position { hash: 100 + index, ..at(index) }
}

/// Returns a segment of a history that forks with the entry at `fork`.
fn forked(fork: u64, first: u64, last: u64) -> Segment {
    let at = |index| if index < fork { at(index) } else { forked_at(index) };
    let hashes = (first..=last).map(|index| at(index).hash).collect();
    Segment { previous: at(first - 1), last: at(last), hashes, ..segment(first, last) }
}

fn assert_diverged<T: std::fmt::Debug>(outcome: Result<T>) {
    assert!(matches!(outcome, Err(Error::Diverged { .. })), "{outcome:?}");
}

#[tokio::test]
async fn racing_writers_cannot_fork_the_log() {
    let (repository, archive, _) = archived().await;
    assert_eq!(archive.append(1, segment(6, 9)).await.unwrap(), None);
    for segment in [forked(5, 6, 9), forked(7, 6, 7), forked(6, 6, 6)] {
        assert_diverged(archive.append(1, segment).await);
    }
    assert_eq!(restore(&repository, Target::Latest).await.unwrap(), "1 2 3 4 5 6 7 at 75");
}

#[tokio::test]
async fn a_writer_that_loses_leaves_nothing_in_the_way() {
    let (repository, archive, _) = archived().await;
    archive.append(1, segment(8, 9)).await.unwrap();
    let appended = append_all(&archive, vec![forked(8, 8, 10), forked(8, 11, 12)]).await;
    assert_eq!(appended.unwrap(), [None, None]);
    assert_eq!(append_all(&archive, vec![segment(10, 10), segment(11, 12)]).await.unwrap(), [Some(10), Some(12)]);
    repository.verify(None, any_chunk).await.unwrap();
}

#[tokio::test]
async fn a_segment_of_another_history_is_neither_verified_nor_restored() {
    let (repository, archive, _) = archived().await;
    archive.append(1, forked(5, 8, 9)).await.unwrap();
    assert_diverged(repository.verify(None, any_chunk).await);
    assert_diverged(restore(&repository, Target::Latest).await);
    assert_eq!(restore(&repository, Target::Time(45)).await.unwrap(), "1 2 3 4 5 at 45");
}

#[tokio::test]
async fn a_base_of_another_history_is_neither_committed_nor_verified_nor_continued() {
    // One index is in the middle of a segment, and one at its end.
    for index in [4, 5] {
        let (repository, archive, store) = archived().await;
        let commit = async || {
            let mut writer = archive.begin_base(1).await.unwrap();
            let base = Base { position: forked_at(index), ..base(&mut writer, 1, index).await };
            archive.commit_base(writer, base, false).await
        };
        assert_diverged(commit().await);
        repository.verify(None, any_chunk).await.unwrap();

        // The base can be committed before the segment that contradicts it.
        let segment = names::segment(1, 4).into();
        let aside = "aside".into();
        store.rename(&segment, &aside).await.unwrap();
        commit().await.unwrap();
        store.rename(&aside, &segment).await.unwrap();
        assert_diverged(repository.verify(None, any_chunk).await);
        assert_diverged(restore(&repository, Target::Latest).await);
    }
}
