//! Detects that a leader cannot commit without a follower that is refusing its entries.
//!
//! The other voters may have disk space and still not replicate, because the leader cannot reach them or a snapshot
//! does not fit. Only the leader's progress shows this.

use std::time::Duration;

use dwell_proto::peer::AppendEntries;
use tokio::time::Instant;

/// The time for which a leader's commit index may stay behind its log before the follower helps.
const STALL_MAX: Duration = Duration::from_secs(1);
/// The time after which a follower that helps tests again whether it is needed.
const HELP_DURATION: Duration = Duration::from_secs(10);

/// The leader's progress, as a follower sees it in its requests.
#[derive(Debug, Default)]
pub(super) struct CommitWatch {
    /// The leader's commit index while it is behind the leader's log, and when it was first seen.
    waiting: Option<(u64, Instant)>,
    helps_until: Option<Instant>,
}

impl CommitWatch {
    /// Records a request, and returns whether the leader depends on this follower.
    pub(super) fn is_needed(&mut self, request: &AppendEntries, now: Instant) -> bool {
        let committed = request.leader_commit.as_ref().map_or(0, |id| id.index);
        match self.waiting {
            Some((known, since)) if known == committed => {
                if now.duration_since(since) >= STALL_MAX {
                    self.helps_until = Some(now + HELP_DURATION);
                }
            }
            _ => {
                self.waiting = (committed < request.leader_last_index).then_some((committed, now));
                // Entries have committed that this follower does not have yet.
                if committed > request.previous.as_ref().map_or(0, |id| id.index) {
                    self.helps_until = None;
                }
            }
        }
        self.helps_until.is_some_and(|until| now < until)
    }
}

#[cfg(test)]
mod tests {
    use dwell_proto::peer::LogId;

    use super::*;

    #[test]
    fn a_follower_helps_only_while_the_leader_cannot_commit_without_it() {
        let mut watch = CommitWatch::default();
        let start = Instant::now();
        let id = |index| Some(LogId { index, ..LogId::default() });
        for (seconds, previous, committed, leader_last_index, is_needed, reason) in [
            (0, 10, 20, 20, false, "idle"),
            (5, 10, 20, 20, false, "still idle"),
            (6, 10, 20, 22, false, "busy"),
            (7, 10, 22, 24, false, "committing"),
            (8, 10, 22, 24, true, "stalled"),
            (9, 24, 24, 25, true, "committing with this follower"),
            (18, 30, 30, 31, false, "time for another test"),
            (19, 30, 30, 31, true, "stalled again"),
            (20, 31, 35, 36, false, "committing without this follower"),
        ] {
            let previous = id(previous);
            let leader_commit = id(committed);
            let request = AppendEntries { previous, leader_commit, leader_last_index, ..AppendEntries::default() };
            assert_eq!(watch.is_needed(&request, start + Duration::from_secs(seconds)), is_needed, "{reason}");
        }
    }
}
