//! Tests of concurrent and interrupted uploads.

use object_store::ObjectStore;
use object_store::throttle::{ThrottleConfig, ThrottledStore};

use super::*;

fn backlog() -> Vec<Segment> {
    vec![segment(8, 8), segment(9, 10), segment(11, 12), segment(13, 13)]
}

async fn count_detached(store: &InMemory) -> usize {
    store.list(Some(&names::detached(1).into())).count().await
}

#[tokio::test(start_paused = true)]
async fn uploads_overlap_and_an_interruption_leaves_no_hole() {
    let (repository, archive, store) = archived().await;
    assert_eq!(count_detached(&store).await, 0, "a lone segment is one object");
    let latency = Duration::from_secs(1);
    let config = ThrottleConfig { wait_put_per_call: latency, ..ThrottleConfig::default() };
    let slow = Arc::new(ThrottledStore::new(store.clone() as Arc<dyn ObjectStore>, config));
    let slow = Repository::initialize(Objects::new(repository.location(), slow), Some(&Key::new(b"key"))).await;
    let slow = slow.unwrap().claim(CLAIM).await.unwrap();

    tokio::time::timeout(latency * 3 / 2, append_all(&slow, backlog())).await.unwrap_err();
    assert_eq!((head(&archive).await, count_detached(&store).await), (8, 3));
    assert_eq!(restore(&repository, Target::Latest).await.unwrap(), "1 2 3 4 5 6 7 8 at 80");
    repository.verify(None, any_chunk).await.unwrap();

    // Another replica cuts the log differently, but shares the last segment.
    let appended = append_all(&archive, vec![segment(9, 9), segment(10, 12), segment(13, 13)]).await;
    assert_eq!(appended.unwrap(), [Some(9), Some(12), Some(13)]);
    for (index, kept, restored) in [(10, 3, "10 11 12 13 at 130"), (13, 0, "13 at 130")] {
        add_base(&archive, 1, index, false).await;
        report(&archive, 13, 130).await;
        archive.prune(1, Duration::ZERO).await.unwrap();
        assert_eq!(count_detached(&store).await, kept);
        assert_eq!(restore(&repository, Target::Latest).await.unwrap(), restored);
        repository.verify(None, any_chunk).await.unwrap();
    }
}

#[tokio::test]
async fn an_overtaken_writer_appends_nothing_further() {
    let (repository, archive, _) = archived().await;
    append_all(&archive, vec![segment(8, 8), segment(9, 9)]).await.unwrap();
    assert_eq!(append_all(&archive, backlog()).await.unwrap(), [Some(8), None, None, None]);
    assert_eq!(head(&archive).await, 9);
    repository.verify(None, any_chunk).await.unwrap();
}

#[tokio::test]
async fn a_lost_detached_segment_is_reported_and_earlier_times_remain() {
    let (repository, archive, store) = archived().await;
    append_all(&archive, backlog()).await.unwrap();
    store.delete(&names::detached_segment(1, 13, 13, 13).into()).await.unwrap();
    assert_names(repository.verify(None, any_chunk).await, &names::segment(1, 13));
    assert_names(restore(&repository, Target::Latest).await, &names::segment(1, 13));
    assert_eq!(restore(&repository, Target::Time(95)).await.unwrap(), "1 2 3 4 5 6 7 8 9 10 at 95");
}
