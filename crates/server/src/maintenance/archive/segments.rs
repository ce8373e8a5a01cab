//! Cuts a replica's committed log into segments, within the node's upload limit.

use bytes::Bytes;
use dwell_backup::{Archive, Head, PendingSegment, Segment};
use dwell_consensus::group::Group;
use dwell_consensus::maintenance::committed_log;
use dwell_consensus::raft::log_hash::HashedLogId;
use futures::StreamExt as _;
use futures::stream::{self, BoxStream};
use tokio::sync::OwnedSemaphorePermit;

use super::context::Context;
use super::error::ArchiveError;
use super::position;

/// The size limit of a segment, unless its only entry is larger.
const SEGMENT_BYTES_MAX: usize = 8 << 20;
/// The least that a request counts toward the node's upload limit. This bounds the number of concurrent requests.
pub const REQUEST_BYTES_MIN: usize = 512 << 10;

/// The state of the archive once a segment is appended.
pub struct Receipt {
    pub head: Head,
    /// The time of the segment's last entry that has one.
    pub time_ms: Option<u64>,
}

type Pending = PendingSegment<Option<OwnedSemaphorePermit>, Receipt>;

/// Yields the segments after `head`, up to the applied index `through` or the first unavailable entry.
pub fn read<'a>(
    context: &'a Context,
    archive: &'a Archive,
    group: &'a Group,
    head: Head,
    through: u64,
) -> BoxStream<'a, Result<Pending, ArchiveError>> {
    stream::try_unfold(head, move |head| read_next(context, archive, group, head, through)).boxed()
}

/// Returns the segment after `head`, and the head after it. Marks its steps back in time in the archive.
async fn read_next(
    context: &Context,
    archive: &Archive,
    group: &Group,
    head: Head,
    through: u64,
) -> Result<Option<(Pending, Head)>, ArchiveError> {
    let previous = head.position;
    if previous.index >= through {
        return Ok(None);
    }
    let mut permit = context.upload_bytes.clone().acquire_many_owned(SEGMENT_BYTES_MAX as u32).await.ok();
    let Some(read) = committed_log::read(group, previous.index, through, SEGMENT_BYTES_MAX).await? else {
        return Ok(None);
    };
    let bytes: usize = read.entries.iter().map(Bytes::len).sum();
    if let Some(permit) = &mut permit {
        drop(permit.split(SEGMENT_BYTES_MAX.saturating_sub(bytes.max(REQUEST_BYTES_MIN))));
    }
    let hashes = read.hashes(previous.hash)?;
    let last = position::from_log(HashedLogId { log_id: read.last, hash: hashes[hashes.len() - 1] });
    let time_ms = read.time_ms();
    let rewinds = read.rewinds(head.time_ms);
    for &(index, at_ms) in &rewinds {
        archive.mark_rewind(group.group_id, index, at_ms).await?;
    }
    let head = Head {
        position: last,
        time_ms: time_ms.unwrap_or(head.time_ms),
        is_rewound: head.is_rewound || !rewinds.is_empty(),
        log_bytes: head.log_bytes + bytes as u64,
        segments: head.segments + 1,
        ..head
    };
    let segment = Segment { previous, last, time_ms: time_ms.unwrap_or(0), entries: read.entries, hashes };
    Ok(Some((PendingSegment { segment, permit, receipt: Receipt { head, time_ms } }, head)))
}
