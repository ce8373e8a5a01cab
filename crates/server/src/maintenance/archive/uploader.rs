//! Archives one replica's log, and releases the archived entries for purging.

use std::sync::Arc;
use std::time::Duration;

use dwell_backup::{Archive, Head, Position};
use dwell_consensus::group::Group;
use dwell_consensus::maintenance::committed_log;
use dwell_machine::{Command, Identify};
use futures::TryStreamExt as _;
use tokio::task::JoinSet;
use tokio::time::Instant;

use super::context::Context;
use super::error::ArchiveError;
use super::progress::Task;
use super::segments::{self, REQUEST_BYTES_MIN, Receipt};
use super::{base, position};

/// The time limit for a majority to confirm the leader.
const CONFIRM_TIMEOUT: Duration = Duration::from_secs(2);
/// The longest time for which a purge waits for the next upload to start.
const PURGE_CHECK_INTERVAL: Duration = Duration::from_secs(2);
/// The number of intervals without progress after which a follower looks at the archive itself.
const FOLLOWER_INTERVALS: u32 = 3;
/// The number of intervals for which a leader waits for an unreachable replica that may have the entries that it lacks.
const GAP_INTERVALS: u32 = 2 * FOLLOWER_INTERVALS + 2;

/// The archiving state of one replica.
pub struct Uploader {
    context: Arc<Context>,
    group: Group,
    /// The cluster time at which the namespace was created, if it was empty then.
    created_ms: Option<u64>,
    /// The end of the archived log when this replica last saw it.
    head: Option<Head>,
    /// The last archived entry that this replica has found in its own history. The log is extended only from there.
    verified: Option<Position>,
    /// The last intact index, if the archived log ends in a corrupt segment. There is no `head` then.
    corrupt_after: Option<u64>,
    /// The archived index while it is behind this replica, and since when it has not changed.
    stall: Option<(Option<u64>, Instant)>,
    /// The task that uploads a new base, if any.
    renewal: JoinSet<()>,
    /// How often cluster time had been set when this replica last [stamped](Self::stamp_log) the log.
    time_changes: Option<u64>,
}

impl Uploader {
    pub fn new(context: Arc<Context>, group: Group) -> Uploader {
        Uploader {
            context,
            group,
            created_ms: None,
            head: None,
            verified: None,
            corrupt_after: None,
            stall: None,
            renewal: JoinSet::new(),
            time_changes: None,
        }
    }

    /// Runs until the replica stops. Starts afresh whenever the leader or the archive changes.
    pub async fn run(mut self, namespace: String, created_ms: Option<u64>) {
        self.created_ms = created_ms;
        let mut leadership = self.group.leadership.clone();
        let mut target = self.context.archive_for(self.group.group_id);
        loop {
            let leads = leadership.borrow_and_update().is_local;
            let archive = target.borrow_and_update().clone();
            self.context.progress.set_leads(self.group.group_id, leads);
            tokio::select! {
                biased;
                changed = leadership.changed() => if changed.is_err() { return },
                _ = target.changed() => {}
                () = self.repeat(archive, leads, &namespace) => {}
            }
            self.head = None;
            self.stall = None;
            self.renewal = JoinSet::new();
        }
    }

    async fn repeat(&mut self, archive: Option<Arc<Archive>>, leads: bool, namespace: &str) {
        let Some(archive) = archive else { return std::future::pending().await };
        loop {
            let began = Instant::now();
            // Box these futures, so that a thousand idle replicas take little memory.
            let outcome = match leads {
                true => Box::pin(self.lead(&archive, namespace)).await,
                false => Box::pin(self.follow(&archive)).await.map(|()| true),
            };
            if outcome.is_err() {
                // The read finds out whether the archive has been replaced.
                self.context.progress.request_read();
                self.head = None;
                self.stall = None;
            }
            let is_unfinished = matches!(outcome, Ok(false));
            self.context.progress.report(Task::Log(self.group.group_id), outcome.err());
            if is_unfinished {
                tokio::time::sleep(self.context.interval.min(PURGE_CHECK_INTERVAL) / 4).await;
                continue;
            }
            pause(&self.group, began + self.context.interval).await;
            // Confirming the leader is the only cost of an idle namespace, so do it half as often.
            if leads && !self.group.is_system() && self.is_archived() {
                pause(&self.group, Instant::now() + self.context.interval).await;
            }
        }
    }

    /// Advances the recovery point. Returns `false` if the next attempt should follow soon.
    async fn lead(&mut self, archive: &Arc<Archive>, namespace: &str) -> Result<bool, ArchiveError> {
        // An idle leader uploads nothing, so only the statuses tell it that another writer has extended the log.
        let is_overtaken = self.context.progress.index(self.group.group_id) > self.head.map(|head| head.position.index);
        if self.renewal.try_join_next().is_some() || self.stall.is_some() || is_overtaken {
            self.head = None;
        }
        if !self.stamp_log().await {
            return Ok(false);
        }
        let Some((time_ms, index)) = confirm(&self.group).await else {
            // An overloaded group is slow to confirm its leader, but what it has applied is committed.
            if self.head.is_some() {
                let applied = self.applied_index();
                self.upload(archive, applied).await?;
            }
            return Ok(false);
        };
        let archived = self.upload(archive, index).await?;
        if archived > Some(index) {
            // Either another replica was faster, or the cluster has lost entries. Only a fresh comparison can tell.
            self.head = None;
            return Ok(false);
        }
        if archived == Some(index) && self.is_verified() {
            self.stall = None;
            self.context.progress.record(self.group.group_id, index, Some(time_ms));
            let is_due = |head| base::is_due(&head, time_ms, self.context.base_age_max());
            if self.renewal.is_empty() && self.head.is_some_and(is_due) {
                let context = self.context.clone();
                let group = self.group.clone();
                self.renewal.spawn(base::renew(context, archive.clone(), group, namespace.to_owned()));
            }
        } else if archived.is_none() || self.is_stalled(archived, GAP_INTERVALS) {
            self.restart_log(archive, namespace, archived).await?;
            return Ok(false);
        }
        Ok(true)
    }

    /// Commits an entry without effect at the start and after cluster time is set. Returns whether that is done.
    ///
    /// A namespace learns the time only from entries. Without one, its first base could have no time or that of another
    /// cluster, and a recovery point from before a step back would outrank all later ones at the same index.
    async fn stamp_log(&mut self) -> bool {
        let time_changes = Some(self.group.clock.settings());
        if self.time_changes != time_changes {
            if !self.commit_entry().await {
                return false;
            }
            self.time_changes = time_changes;
        }
        true
    }

    /// Proposes an entry without effect, and returns whether it was committed.
    async fn commit_entry(&mut self) -> bool {
        self.group.proposer.propose(Command::Identify(Identify::default())).await.is_ok()
    }

    /// Uploads a base from which the archived log starts, or continues after a gap that follows index `archived`.
    async fn restart_log(
        &mut self,
        archive: &Archive,
        namespace: &str,
        archived: Option<u64>,
    ) -> Result<(), ArchiveError> {
        self.renewal = JoinSet::new();
        // With another entry, the new base follows the corrupt segment and any existing base.
        if self.corrupt_after.is_some() && !self.commit_entry().await {
            return Ok(());
        }
        let context = self.context.clone();
        let _permit = context.first_bases.acquire().await;
        if archived.or(self.corrupt_after).is_none()
            && let Some(created_ms) = self.created_ms
            && base::commit_creation(archive, &self.group, namespace, created_ms).await?
        {
            return Ok(());
        }
        let (writer, base) = base::upload(archive, &self.group, namespace).await?;
        // Another replica may have supplied the missing entries meanwhile.
        if self.load_head(archive).await? == archived {
            let through = base.position.index;
            archive.commit_base(writer, base, true).await?;
            context.progress.report(Task::Base(self.group.group_id), None);
            if let Some(after) = archived.or(self.corrupt_after) {
                context.progress.gaps.inc();
                tracing::warn!(namespace, after, through, "the archive has a gap, and continues from a new base");
            }
        }
        self.head = None;
        self.stall = None;
        Ok(())
    }

    /// Releases the archived entries for purging. Uploads only if the archive stalls, because there is no leader
    /// or it cannot reach the store.
    async fn follow(&mut self, archive: &Archive) -> Result<(), ArchiveError> {
        let archived = self.context.progress.index(self.group.group_id);
        self.group.purges().keep_from(archived.map_or(0, |index| index + 1)).await;
        if self.is_archived() {
            self.stall = None;
            return Ok(());
        }
        self.context.progress.request_read();
        if self.is_stalled(archived, FOLLOWER_INTERVALS) {
            self.stall = Some((archived, Instant::now()));
            let before = self.head.map(|head| head.position.index).max(archived);
            if self.load_head(archive).await? == before && before.is_some() {
                let applied = self.applied_index();
                self.upload(archive, applied).await?;
            }
        }
        Ok(())
    }

    /// Uploads the applied entries that are not known to be archived.
    pub async fn flush(mut self) -> Result<(), ArchiveError> {
        let archive = self.context.archive_for(self.group.group_id).borrow().clone();
        let Some(archive) = archive.filter(|_| !self.is_archived()) else { return Ok(()) };
        let confirmed = confirm(&self.group).await;
        let index = confirmed.map_or(self.applied_index(), |(_, index)| index);
        if self.upload(&archive, index).await? == Some(index) && self.is_verified() {
            self.context.progress.record(self.group.group_id, index, confirmed.map(|(time_ms, _)| time_ms));
        }
        Ok(())
    }

    /// Returns whether the archived log, if there is one, is known to end with an entry of this replica's history.
    pub async fn compare(&mut self, archive: &Archive) -> Result<bool, ArchiveError> {
        Ok(self.load_head(archive).await?.is_none() || self.is_verified())
    }

    /// Uploads the log up to the applied index `through`, whether or not this replica leads. Returns whether the archive
    /// then ends at that index or later, with an entry of this replica's history.
    pub async fn contribute(&mut self, archive: &Archive, through: u64) -> Result<bool, ArchiveError> {
        self.head = None;
        Ok(self.upload(archive, through).await? >= Some(through) && self.is_verified())
    }

    /// Uploads the log up to the applied index `through`. Returns the archived index, which is lower if the next
    /// entry is unavailable, or `None` if the group has no base.
    async fn upload(&mut self, archive: &Archive, through: u64) -> Result<Option<u64>, ArchiveError> {
        let context = self.context.clone();
        let group = self.group.clone();
        let group_id = self.group.group_id;
        loop {
            if self.head.is_none() {
                self.load_head(archive).await?;
            }
            let Some(head) = self.head else { return Ok(None) };
            let archived = head.position.index;
            group.purges().keep_from(archived + 1).await;
            if archived >= through || !self.is_verified() {
                return Ok(Some(archived));
            }
            let mut appended = archive.append_all(group_id, segments::read(&context, archive, &group, head, through));
            while let Some(receipt) = appended.try_next().await? {
                // If another replica wrote this segment first, it may have written more.
                let Some(Receipt { head, time_ms }) = receipt else {
                    self.head = None;
                    break;
                };
                // Whatever was confirmed before an entry was proposed precedes it in the log.
                context.progress.record(group_id, head.position.index, time_ms);
                group.purges().keep_from(head.position.index + 1).await;
                self.head = Some(head);
                self.verified = Some(head.position);
            }
            if let Some(head) = self.head {
                return Ok(Some(head.position.index));
            }
        }
    }

    /// Finds the end of the archived log, checks that it is part of this replica's history, and returns its index.
    /// Returns `None` if the log cannot continue without a new base.
    async fn load_head(&mut self, archive: &Archive) -> Result<Option<u64>, ArchiveError> {
        let group_id = self.group.group_id;
        let _permit = self.context.upload_bytes.acquire_many(REQUEST_BYTES_MIN as u32).await;
        let head = archive.head(group_id).await?;
        if let Some(Head { position, corrupt_index, .. }) = head {
            // Only the statuses tell where a corrupt segment ended.
            let reported = self.context.progress.index(group_id).unwrap_or(0);
            let index = corrupt_index.map_or(position.index, |index| index.max(reported));
            // A confirmed leader has every entry that was committed before.
            let is_lost = index > self.applied_index()
                && confirm(&self.group).await.is_some_and(|(_, confirmed)| confirmed < index);
            let known = self.verified.map(position::to_log);
            let is_own = committed_log::has_applied(&self.group, position::to_log(position), known).await?;
            if is_lost || is_own == Some(false) {
                tracing::error!(group_id, index, "the archive has a log entry that this cluster does not have");
                return Err(self.context.fork(archive));
            }
            if is_own == Some(true) {
                self.verified = Some(position);
            }
        }
        self.corrupt_after = head.filter(|head| head.corrupt_index.is_some()).map(|head| head.position.index);
        self.head = head.filter(|head| head.corrupt_index.is_none());
        Ok(self.head.map(|head| head.position.index))
    }

    /// Notes that the archive is at index `archived`, and returns whether it has been there for `intervals`.
    fn is_stalled(&mut self, archived: Option<u64>, intervals: u32) -> bool {
        let since = self.stall.filter(|(at, _)| *at == archived).map_or_else(Instant::now, |(_, since)| since);
        self.stall = Some((archived, since));
        since.elapsed() >= self.context.interval * intervals
    }

    fn is_verified(&self) -> bool {
        self.head.is_some_and(|head| Some(head.position) == self.verified)
    }

    fn applied_index(&self) -> u64 {
        self.group.progress().last_applied().map_or(0, |applied| applied.index)
    }

    fn is_archived(&self) -> bool {
        self.context.progress.index(self.group.group_id) >= Some(self.applied_index())
    }
}

/// Waits until `end`, or until a purge waits for the archive. An erasure or a low disk forces that purge within
/// seconds, which would leave a gap if the upload interval is longer.
async fn pause(group: &Group, end: Instant) {
    while Instant::now() < end {
        tokio::time::sleep_until(end.min(Instant::now() + PURGE_CHECK_INTERVAL)).await;
        if group.purges().is_deferred() {
            return;
        }
    }
}

async fn confirm(group: &Group) -> Option<(u64, u64)> {
    tokio::time::timeout(CONFIRM_TIMEOUT, committed_log::confirmed(group)).await.ok()?
}
