//! Uploads bases, and decides when a new one is due.

use std::sync::Arc;
use std::time::Duration;

use dwell_backup::{Archive, Base, ChunkWriter, Head, Pruned};
use dwell_consensus::group::Group;
use dwell_consensus::maintenance::backup::export;
use dwell_consensus::maintenance::committed_log;
use dwell_consensus::raft::log_hash::HashedLogId;

use super::context::Context;
use super::error::ArchiveError;
use super::position;
use super::progress::Task;

/// The amount of log that is always acceptable to replay.
const REPLAY_BYTES_MIN: u64 = 1 << 30;
/// The cost of fetching a segment, as an amount of log that takes as long to replay.
const SEGMENT_COST_BYTES: u64 = 256 << 10;
/// The time limit for starting an export.
const EXPORT_TIMEOUT: Duration = Duration::from_secs(30);
/// The number of upload intervals to wait after a failed renewal, because each attempt reads the whole state.
const RETRY_INTERVALS: u32 = 30;

/// Returns whether the log after the newest base is too long, is too old or steps back in time. The allowed length
/// grows with the base, so that bases take a bounded share of the work. `now_ms` is cluster time, which one
/// node's wrong clock does not affect.
pub fn is_due(head: &Head, now_ms: u64, age_max: Duration) -> bool {
    let replay_bytes = head.log_bytes + head.segments * SEGMENT_COST_BYTES;
    let is_old = Duration::from_millis(now_ms.saturating_sub(head.base_time_ms)) >= age_max;
    let is_long = replay_bytes > REPLAY_BYTES_MIN.max(2 * head.base_bytes);
    head.position.index > head.base.index && (is_long || is_old || head.is_rewound)
}

/// Uploads the chunks of the replica's current state. The caller commits the base.
pub async fn upload(archive: &Archive, group: &Group, namespace: &str) -> Result<(ChunkWriter, Base), ArchiveError> {
    let mut writer = archive.begin_base(group.group_id).await?;
    let mut rows = export(group, 0, EXPORT_TIMEOUT).await?;
    let mut chunks = Vec::new();
    while let Some(chunk) = rows.next().await? {
        chunks.push(writer.add(chunk).await?);
    }
    let group_id = group.group_id;
    let time_ms = rows.time_ms;
    let position = position::from_log(rows.last);
    Ok((writer, Base { group_id, namespace: namespace.to_owned(), position, time_ms, chunks }))
}

/// Commits the empty state in which a namespace was created as its first base, so that every moment of it can be
/// restored. Returns `false` if the replica lacks the start of the log, or if the namespace is older than the archive.
pub async fn commit_creation(
    archive: &Archive,
    group: &Group,
    namespace: &str,
    time_ms: u64,
) -> Result<bool, ArchiveError> {
    // Entry 0 is the membership, and entry 1 opens the first term. An entry without a time has no commands.
    let first = committed_log::read(group, 0, 1, 1).await?;
    let Some(first) = first.filter(|first| first.time_ms().is_none()) else { return Ok(false) };
    let position = position::from_log(HashedLogId { log_id: first.last, hash: first.hashes(0)?[0] });
    let base =
        Base { group_id: group.group_id, namespace: namespace.to_owned(), position, time_ms, chunks: Vec::new() };
    Ok(archive.commit_creation(base).await?)
}

/// Adds a base to a group whose log is being archived meanwhile, and deletes the chunks that have expired since.
pub async fn renew(context: Arc<Context>, archive: Arc<Archive>, group: Group, namespace: String) {
    let renewing = async {
        let _permit = context.renewals.acquire().await;
        let (writer, base) = upload(&archive, &group, &namespace).await?;
        // Wait for the log to reach the base, so that a gap before it cannot go unmarked.
        while context.progress.index(group.group_id) < Some(base.position.index) {
            tokio::time::sleep(context.interval / 4).await;
        }
        archive.commit_base(writer, base, false).await.map_err(ArchiveError::from)
    };
    let error = renewing.await.err();
    let has_failed = error.is_some();
    context.progress.report(Task::Base(group.group_id), error);
    if has_failed {
        tokio::time::sleep(context.interval * RETRY_INTERVALS).await;
    } else if let Err(error) = archive.sweep(group.group_id, &mut Pruned::default()).await {
        context.progress.report(Task::Retention, Some(error.into()));
    }
}

#[cfg(test)]
mod tests {
    use dwell_backup::Position;

    use super::*;

    #[test]
    fn a_base_is_renewed_if_the_log_after_it_is_long_or_old() {
        let at = |index| Position { term: 1, node_id: 1, index, hash: 0 };
        let day = Duration::from_secs(86_400);
        let is_due = |head: &Head, age_max| is_due(head, 50 + 86_400_000, age_max);
        let head = Head {
            position: at(9),
            corrupt_index: None,
            time_ms: 90,
            is_rewound: false,
            base: at(5),
            base_bytes: 100,
            base_time_ms: 50,
            log_bytes: 1000,
            segments: 1,
        };
        assert!(!is_due(&head, day * 2));
        assert!(is_due(&head, day / 2));
        assert!(!is_due(&Head { position: at(5), ..head }, day / 2), "nothing has changed");
        assert!(is_due(&Head { is_rewound: true, ..head }, day * 2));
        assert!(is_due(&Head { segments: 5000, ..head }, day * 2));
        assert!(is_due(&Head { log_bytes: 2 << 30, ..head }, day * 2));
        assert!(!is_due(&Head { log_bytes: 2 << 30, base_bytes: 2 << 30, ..head }, day * 2));
    }
}
