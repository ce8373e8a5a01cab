//! Counts the scheduled and held messages that become due within the lead time.
//!
//! They are counted in due order, because a message from a delayed exchange meets the others with its ID only when it is
//! due. It can replace those that still wait, but must wait for one that has started.

use std::cmp::Ordering;
use std::collections::BTreeMap;
use std::sync::Arc;

use super::tally::{Jobs, Tally};
use crate::command::{ConflictAction, Filter};
use crate::limits::{CONFLICTS_MAX, QUERY_READ_BYTES_MAX};
use crate::query::held_count::{HeldCount, extrapolate, sum_due};
use crate::record::{MessageRecord, Ticket};
use crate::state::versions::Arrival;
use crate::state::{
    Held, Located, MessageState, Queue, RecallPatterns, deliverable_ranks, due_before, id_index, message_records,
    messages, scan_index,
};
use crate::store::{Position, StoreRead, StoreResult, Table, Timer, decode, key, malformed};

/// The maximum number of a queue's scheduled messages that are examined. The rest are extrapolated.
const SCAN_MAX: usize = 5000;
/// The charge for looking up one message, in bytes.
const LOOKUP_BYTES: u64 = 1024;
/// The charge for scanning one index row, in bytes.
const ROW_BYTES: u64 = 64;

#[derive(Clone, Copy)]
struct Job {
    sequence: u64,
    ticket: Ticket,
    release: Timer,
    stage: Stage,
    is_successor: bool,
}

#[derive(Clone, Copy, PartialEq)]
enum Stage {
    Scheduled,
    Blocked,
    Running,
}

/// The sampled messages, and the others that have their IDs. Each is identified by its sequence number.
struct Upcoming<'t, 'a, S> {
    tally: &'t mut Tally<'a, S>,
    patterns: RecallPatterns,
    jobs: BTreeMap<u64, Job>,
    releases: BTreeMap<Timer, u64>,
    /// The records of the messages that may conflict.
    rows: BTreeMap<u64, Arc<MessageRecord>>,
    /// The messages that have yet to meet the others with their IDs, and whether they are already superseded.
    arrivals: BTreeMap<u64, bool>,
    /// The queue's messages, in the order of their arrival, for each ID hash that has a conflict.
    rivals: BTreeMap<u64, Vec<u64>>,
}

/// The earliest messages of one kind, in due order, and the number of the others.
#[derive(Default)]
struct Sample {
    sequences: Vec<u64>,
    rest: u64,
}

/// Adds the scheduled and held messages to `tally`.
pub(super) fn count(tally: &mut Tally<'_, impl StoreRead>) -> StoreResult<()> {
    let patterns = Default::default();
    let jobs = Default::default();
    let releases = Default::default();
    let rows = Default::default();
    let arrivals = Default::default();
    let rivals = Default::default();
    let mut upcoming = Upcoming { tally, patterns, jobs, releases, rows, arrivals, rivals };
    let samples = [upcoming.sample_held()?, upcoming.sample_scheduled()?];
    while let Some((release, sequence)) = upcoming.releases.pop_first() {
        let Some(job) = upcoming.jobs.get(&sequence).copied().filter(|job| job.release == release) else { continue };
        match upcoming.arrivals.remove(&sequence) {
            Some(is_superseded) => upcoming.arrive(job, is_superseded)?,
            None => upcoming.make_ready(job)?,
        }
    }
    samples.iter().for_each(|sample| upcoming.extrapolate(sample));
    Ok(())
}

impl Job {
    fn scheduled(queue: &Queue, position: Position, ticket: Ticket) -> Job {
        // Held messages are released before all others with the same due time.
        let turn = if ticket.routes_due { 0 } else { queue.id };
        let sequence = position.sequence;
        let release = Timer::release(turn, position.ranked(ticket.rank_offset));
        Job { sequence, ticket, release, stage: Stage::Scheduled, is_successor: queue.leases.is_successor(sequence) }
    }

    /// Returns whether the job becomes due before it expires.
    fn is_viable(&self) -> bool {
        !self.ticket.is_expired(self.release.at_ms)
    }
}

impl<S: StoreRead> Upcoming<'_, '_, S> {
    fn sample_held(&mut self) -> StoreResult<Sample> {
        let Tally { state, store, queue, .. } = *self.tally;
        let upstream = state.contents(queue.id);
        let until_ms = self.tally.until_ms();
        let mut sample = Sample::default();
        let needs_sample =
            |holding: &Queue| queue.newest_version() != 0 || holding.newest_version() != 0 || holding.conditional() > 0;
        let count = HeldCount::visiting(store, upstream, 0..until_ms, needs_sample, |held, bytes_read| {
            let Held { holding, found, mut row, .. } = held;
            let action =
                self.patterns.permitted(row.on_conflict_in(queue.id), row.recall_pattern.as_deref(), &queue.name);
            row.conflict_action = action.map(|it| it.action);
            let job = Job::scheduled(&state.queues[holding], found.position, found.ticket);
            sample.sequences.push(job.sequence);
            self.schedule(job);
            self.expect_arrival(job, Arc::new(row), bytes_read)
        })?;
        if !count.covers(until_ms) {
            let total = count.share(0..until_ms, sum_due(store, upstream.queues, &count.sampled, until_ms)?.0);
            sample.rest = total.saturating_sub(sample.sequences.len() as u64);
        }
        self.tally.add(0, sum_due(store, upstream.queues, &count.whole, until_ms)?.0)?;
        Ok(sample)
    }

    fn sample_scheduled(&mut self) -> StoreResult<Sample> {
        let Tally { state, store, queue, .. } = *self.tally;
        let filter = Filter { due_before_ms: self.tally.until_ms(), ..Filter::default() };
        let (total, _) = due_before(store, queue, filter.due_before_ms)?;
        let mut sample = Sample::default();
        let may_conflict = state.meta.row().tracked_ids > 0
            && (queue.newest_version() != 0 || !state.contents(queue.id).holding_queues().is_empty());
        if queue.conditional() == 0 && !queue.leases.has_successors() && !may_conflict {
            return self.tally.add(0, total).map(|_| sample);
        }
        for (row_key, value) in scan_index(store, queue, Table::Due, &filter, &[], SCAN_MAX)? {
            let ticket: Ticket = decode(Table::Due, value)?;
            let position = key::parse_position(&row_key).ok_or_else(|| malformed(Table::Due, &row_key))?;
            let job = Job::scheduled(queue, position.unranked(ticket.rank_offset), ticket);
            sample.sequences.push(job.sequence);
            self.schedule(job);
            if sample.sequences.len() == SCAN_MAX {
                sample.rest = total.saturating_sub(sample.sequences.len() as u64);
                break;
            }
        }
        Ok(sample)
    }

    fn schedule(&mut self, job: Job) {
        self.jobs.insert(job.sequence, job);
        if job.is_viable() && job.release.at_ms < self.tally.until_ms() {
            self.releases.insert(job.release, job.sequence);
        }
    }

    /// Reads everything that [`Self::arrive`] will need.
    fn expect_arrival(&mut self, job: Job, row: Arc<MessageRecord>, bytes_read: &mut u64) -> StoreResult<()> {
        let Tally { store, queue, now_ms, .. } = *self.tally;
        let arrival = Arrival { queue, row: &row, version: row.version_or(job.sequence), now_ms };
        let is_superseded = arrival.has_finished_newer(store)?;
        let hash = job.ticket.message_id;
        if arrival.may_conflict() && !self.rivals.contains_key(&hash) {
            let sequences = id_index::scan(store, queue, hash, 0, CONFLICTS_MAX)?;
            sequences.iter().try_for_each(|sequence| self.read_rival(*sequence, bytes_read))?;
            self.rivals.insert(hash, sequences);
        }
        self.arrivals.insert(job.sequence, is_superseded);
        self.rows.insert(job.sequence, row);
        Ok(())
    }

    fn read_rival(&mut self, sequence: u64, bytes_read: &mut u64) -> StoreResult<()> {
        let Tally { store, queue, .. } = *self.tally;
        let Some(Located { state, position, ticket }) = messages::locate(store, queue, sequence)? else {
            return Ok(());
        };
        if *bytes_read >= QUERY_READ_BYTES_MAX {
            return Ok(());
        }
        *bytes_read += LOOKUP_BYTES.max(ticket.read_bytes());
        let job = Job::scheduled(queue, position, ticket);
        let stage = match state {
            MessageState::Scheduled => Stage::Scheduled,
            MessageState::Ready if job.is_successor => Stage::Blocked,
            MessageState::Ready if ticket.group != 0 => {
                let ranks = deliverable_ranks(store, queue, ticket.group, SCAN_MAX)?;
                *bytes_read += ranks.len() as u64 * ROW_BYTES;
                if ranks.contains(&job.release.sequence) { Stage::Running } else { Stage::Blocked }
            }
            _ => Stage::Running,
        };
        self.jobs.insert(sequence, Job { stage, ..job });
        self.rows.extend(message_records::read(store, queue.id, sequence, &ticket)?.map(|row| (sequence, row)));
        Ok(())
    }

    /// Predicts the outcome of a conflict. The promise test compares it with that of `apply::message::conflict`.
    fn arrive(&mut self, mut job: Job, is_superseded: bool) -> StoreResult<()> {
        let queue = self.tally.queue;
        let now_ms = job.release.at_ms;
        let row = Arc::clone(&self.rows[&job.sequence]);
        self.jobs.remove(&job.sequence);
        let rivals = self.rivals.get(&job.ticket.message_id).into_iter().flatten();
        let mut rivals: Vec<Job> = rivals.filter_map(|sequence| self.jobs.get(sequence).copied()).collect();
        // A job that was blocked has started if the removal of a retry has freed its whole group.
        for it in rivals.iter_mut().filter(|it| it.stage == Stage::Blocked && !it.is_successor) {
            if self.tally.has_started_all(it.ticket.group) {
                it.stage = Stage::Running;
            }
        }
        let exists = |it: &Job| it.stage == Stage::Running || !it.ticket.is_expired(now_ms);
        let counts = |it: &&Job| {
            let has_replaced =
                it.ticket.has_run() && self.rows.get(&it.sequence).is_some_and(|it| it.replaces_in(queue.id));
            exists(it) && it.is_viable() || has_replaced
        };
        let arrival = Arrival { queue, row: &row, version: row.version_or(job.sequence), now_ms };
        let is_newer = |it: &Job| {
            self.rows.get(&it.sequence).is_some_and(|other| arrival.yields_to(it.sequence, other, &mut self.patterns))
        };
        if is_superseded || rivals.iter().filter(counts).any(is_newer) {
            return Ok(());
        }
        rivals.retain(exists);
        let mut rank = job.release.sequence;
        if let Some(options) = row.on_conflict_in(queue.id) {
            let (running, mut waiting): (Vec<Job>, Vec<Job>) = rivals.iter().partition(|it| it.stage == Stage::Running);
            let replaces = |it: &Job| self.rows.get(&it.sequence).is_some_and(|it| it.replaces_in(queue.id));
            waiting.sort_by_key(|it| it.is_viable() || replaces(it));
            if let Some(old) = waiting.last() {
                rank = self.rank_after_replacing(&job, old);
                self.take_place(&mut job, old, options.action())?;
            }
            if waiting.last().is_some_and(Job::is_viable) && !row.replaces_in(queue.id) {
                return Ok(());
            }
            // Removing a retry frees its group, which must not start a blocked job that is replaced too.
            let (blocked, scheduled): (Vec<Job>, Vec<Job>) = waiting.iter().partition(|it| it.stage == Stage::Blocked);
            blocked.iter().chain(&scheduled).try_for_each(|old| self.remove(old))?;
            job.is_successor = !running.is_empty();
        } else if row.deaths.is_empty() && !row.zero_ttl {
            for newer in rivals.iter().filter(|it| it.stage != Stage::Running && !it.is_successor) {
                let Some(other) = self.rows.get(&newer.sequence) else { continue };
                let moves_due_time = other.conflict_action == Some(ConflictAction::ReplaceDueTime.into());
                let release = if moves_due_time { newer.release.max(job.release) } else { job.release };
                let expires = (1..=release.at_ms).contains(&row.published_expiry_ms);
                if arrival.is_kept_by(newer.sequence, other) && !newer.ticket.was_received() && !expires {
                    job.release = release;
                    job.ticket.expires_at_ms = row.expiry_if_ready_at(release.at_ms);
                    self.remove(newer)?;
                }
            }
        }
        if let Some(rivals) = self.rivals.get_mut(&job.ticket.message_id) {
            rivals.retain(|sequence| self.jobs.contains_key(sequence));
            rivals.truncate(CONFLICTS_MAX);
            rivals.push(job.sequence);
        }
        // A member of a group waits for the queue's own messages that precede it.
        let turn = Timer { queue: queue.id, sequence: rank, ..job.release };
        if job.ticket.group != 0 && job.release.at_ms == now_ms && self.has_release_before(turn) {
            job.release = turn;
        }
        self.schedule(job);
        Ok(())
    }

    /// Returns the rank of an arriving job that replaces `old`, or 0 if it takes over an earlier due time.
    fn rank_after_replacing(&self, new: &Job, old: &Job) -> u64 {
        match old.release.at_ms.cmp(&new.release.at_ms) {
            Ordering::Less => 0,
            Ordering::Equal if new.ticket.group == old.ticket.group => old.release.sequence,
            _ => self.last_rank(new),
        }
    }

    /// Returns a rank that follows those of all stored messages.
    fn last_rank(&self, job: &Job) -> u64 {
        self.tally.state.meta.row().last_sequence.saturating_add(job.sequence)
    }

    /// Returns whether a job with a lower rank has yet to be released at the same time and in the same queue.
    fn has_release_before(&self, release: Timer) -> bool {
        let mut earlier = self.releases.range(Timer { sequence: 0, ..release }..release);
        earlier.any(|(timer, sequence)| self.jobs.get(sequence).is_some_and(|job| job.release == *timer))
    }

    /// Passes the due time or the group's slot between an arriving job and the newest waiting one with its ID.
    fn take_place(&mut self, new: &mut Job, old: &Job, action: ConflictAction) -> StoreResult<()> {
        match action {
            ConflictAction::ReplaceDueTime if old.stage == Stage::Scheduled && old.is_viable() => {
                self.schedule(Job { release: new.release, ..*old })
            }
            ConflictAction::ReplaceBody if old.release.at_ms > new.release.at_ms => {
                // The replacement follows the other messages with that due time, unless it inherits a place in its group.
                let inherits = new.ticket.group != 0 && new.ticket.group == old.ticket.group;
                let rank = if inherits { old.release.sequence } else { self.last_rank(new) };
                new.release = Timer { sequence: rank, ..old.release };
                new.ticket.expires_at_ms = self.rows[&new.sequence].expiry_if_ready_at(old.release.at_ms);
            }
            _ => {}
        }
        if matches!(action, ConflictAction::Replace | ConflictAction::ReplaceBody)
            && new.ticket.group == old.ticket.group
        {
            self.tally.hand_over(old.ticket.group, old.sequence, Some(new.sequence))?;
        }
        Ok(())
    }

    fn remove(&mut self, job: &Job) -> StoreResult<()> {
        self.jobs.remove(&job.sequence);
        if job.stage == Stage::Blocked {
            self.tally.remove(if job.is_successor { 0 } else { job.ticket.group })?;
        }
        self.tally.hand_over(job.ticket.group, job.sequence, None).map(drop)
    }

    fn make_ready(&mut self, job: Job) -> StoreResult<()> {
        let started = if job.is_successor {
            self.tally.jobs.all += 1;
            0
        } else {
            self.tally.add(job.ticket.group, 1)? + self.tally.hand_over(job.ticket.group, job.sequence, None)?
        };
        self.jobs.insert(job.sequence, Job { stage: if started > 0 { Stage::Running } else { Stage::Blocked }, ..job });
        Ok(())
    }

    /// Adds the rest of a sample. Only its second half sets the trend, because the first messages of a group find it free.
    fn extrapolate(&mut self, Sample { sequences, rest }: &Sample) {
        let later = &sequences[sequences.len() / 2..];
        let share = |stages: &[Stage]| {
            let hits =
                later.iter().filter(|sequence| self.jobs.get(sequence).is_some_and(|job| stages.contains(&job.stage)));
            extrapolate(*rest, hits.count() as u64, later.len() as u64)
        };
        let Jobs { all, deliverable } = &mut self.tally.jobs;
        *all += share(&[Stage::Running, Stage::Blocked]);
        *deliverable += share(&[Stage::Running]);
    }
}
