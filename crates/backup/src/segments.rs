//! Writes and reads the segments of a group's log.
//!
//! A segment enters the log with a create-only write, and only after its predecessor, so the log has neither forks nor
//! holes. To overlap uploads, a segment can be *detached*: it is uploaded outside the log while its predecessors are in
//! flight, and the log then gets a copy without entries, which refers to it. A detached segment that the log does not
//! refer to is never restored, and expires like any other.

use futures::StreamExt as _;
use futures::stream::BoxStream;
use tokio::sync::oneshot;

use crate::error::{Error, Result};
use crate::names;
use crate::objects::{Listed, Objects, optional};
use crate::records::{Position, Segment};

/// The number of segments that one writer has in flight. An interruption wastes at most this many uploads.
const UPLOADS_MAX: usize = 8;

/// A segment that is ready to be appended.
#[derive(Debug)]
pub struct PendingSegment<P, T> {
    /// The segment.
    pub segment: Segment,
    /// A memory reservation, which is dropped as soon as the entries are uploaded.
    pub permit: P,
    /// The value to yield once the segment is in the log.
    pub receipt: T,
}

/// Uploads consecutive segments concurrently, and adds them to the log in order.
pub(crate) fn append<'a, P: Send + 'a, T: Send + 'a, E: From<Error> + Send + 'a>(
    objects: &'a Objects,
    group_id: u64,
    segments: BoxStream<'a, std::result::Result<PendingSegment<P, T>, E>>,
) -> BoxStream<'a, std::result::Result<Option<T>, E>> {
    let mut newest: Option<oneshot::Receiver<Position>> = None;
    let uploads = segments.map(move |pending| {
        let (appended, receiver) = oneshot::channel();
        let predecessor = newest.replace(receiver);
        async move {
            let PendingSegment { mut segment, permit, receipt } = pending?;
            assert!(segment.is_complete(), "a segment must have one entry per index");
            assert_eq!(segment.hashes.len(), segment.entries.len(), "a segment must have one hash per entry");
            let previous = segment.previous;
            let last = segment.last;
            if let Some(predecessor) = predecessor {
                segment = create(objects, &detached_name(group_id, &segment), segment).await?;
                drop(permit);
                if predecessor.await.ok() != Some(previous) {
                    return Ok(None);
                }
            }
            if create(objects, &names::segment(group_id, previous.index + 1), segment).await?.last != last {
                return Ok(None);
            }
            appended.send(last).ok();
            Ok::<_, E>(Some(receipt))
        }
    });
    uploads.buffered(UPLOADS_MAX).boxed()
}

/// Writes a segment unless `name` is taken, and returns the stored segment without its entries.
async fn create(objects: &Objects, name: &str, segment: Segment) -> Result<Segment> {
    let previous = segment.previous;
    let last = segment.last;
    let stored = objects.create(name, segment).await?;
    if stored.previous != previous || stored.contradicts(last) {
        return Err(objects.diverged(name));
    }
    Ok(Segment { entries: Vec::new(), hashes: Vec::new(), ..stored })
}

/// Reads the segment that has `name` in the log, with its entries.
pub(crate) async fn read(objects: &Objects, group_id: u64, name: &str) -> Result<Segment> {
    let segment: Segment = objects.read(name).await?;
    if !segment.entries.is_empty() {
        return Ok(segment);
    }
    let detached = detached_name(group_id, &segment);
    // The segment is still listed, so readers must treat it as damaged rather than as absent.
    optional(objects.read::<Segment>(&detached).await)?
        .ok_or_else(|| objects.corrupt(name, format!("its entries in {detached} are missing")))
}

/// Lists the detached segments that end at or before `index`, whether or not the log refers to them.
pub(crate) async fn detached_through(objects: &Objects, group_id: u64, index: u64) -> Result<Vec<Listed>> {
    let end = names::detached_segment(group_id, u64::MAX, index, u64::MAX);
    let mut listed = objects.list(&names::detached(group_id)).await?;
    listed.retain(|object| object.name <= end);
    Ok(listed)
}

/// Returns the stored size of the detached segments that end after `index`.
pub(crate) async fn detached_bytes_after(objects: &Objects, group_id: u64, index: u64) -> Result<u64> {
    let start = names::detached_segment(group_id, u64::MAX, index, u64::MAX);
    let listed = objects.list_after(&names::detached(group_id), Some(start)).await?;
    Ok(listed.iter().map(|object| object.size_bytes).sum())
}

fn detached_name(group_id: u64, segment: &Segment) -> String {
    names::detached_segment(group_id, segment.previous.index + 1, segment.last.index, segment.last.hash)
}
