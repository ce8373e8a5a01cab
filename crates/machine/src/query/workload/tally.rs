//! Counts jobs against the limits of their groups.

use std::collections::BTreeMap;

use crate::command::RateLimit;
use crate::record::{GroupRecord, TokenBucket};
use crate::state::{Queue, State};
use crate::store::{ReadExt, StoreRead, StoreResult, Table, key};

/// A number of jobs, and how many of them could start if the queue itself had no limits.
#[derive(Debug, Clone, Copy)]
pub(super) struct Jobs {
    pub all: u64,
    pub deliverable: u64,
}

/// A group that has upcoming jobs.
struct Group {
    jobs: Jobs,
    /// The [current message](GroupRecord::current), while it occupies one of `slots` without being ready.
    occupant: Option<u64>,
    slots: u64,
    tokens: u64,
}

/// A running count of one queue's jobs. Group 0 stands for no group.
pub(super) struct Tally<'a, S> {
    pub state: &'a State,
    pub store: &'a S,
    pub queue: &'a Queue,
    pub now_ms: u64,
    pub lead_time_ms: u64,
    pub jobs: Jobs,
    groups: BTreeMap<u64, Group>,
}

impl<'a, S: StoreRead> Tally<'a, S> {
    /// Starts with the ready jobs.
    pub fn new(state: &'a State, store: &'a S, queue: &'a Queue, now_ms: u64, lead_time_ms: u64) -> Self {
        let jobs = Jobs { all: queue.counts().ready, deliverable: queue.ready.deliverable() };
        Tally { state, store, queue, now_ms, lead_time_ms, jobs, groups: BTreeMap::new() }
    }

    /// Returns the exclusive end of the lead time.
    pub fn until_ms(&self) -> u64 {
        self.now_ms.saturating_add(self.lead_time_ms).saturating_add(1)
    }

    /// Adds jobs to a group, and returns how many of them can start.
    pub fn add(&mut self, id: u64, count: u64) -> StoreResult<u64> {
        self.jobs.all = self.jobs.all.saturating_add(count);
        if id == 0 {
            self.jobs.deliverable = self.jobs.deliverable.saturating_add(count);
            return Ok(count);
        }
        self.update(id, |group| group.jobs.all = group.jobs.all.saturating_add(count))
    }

    /// Removes a job that is waiting for its group.
    pub fn remove(&mut self, id: u64) -> StoreResult<()> {
        self.jobs.all = self.jobs.all.saturating_sub(1);
        self.update(id, |group| group.jobs.all = group.jobs.all.saturating_sub(1)).map(drop)
    }

    /// Passes the slot that the retry `from` occupies, if any, to the job `to`, or frees it. Returns the number of jobs
    /// that can start as a result.
    pub fn hand_over(&mut self, id: u64, from: u64, to: Option<u64>) -> StoreResult<u64> {
        self.update(id, |group| {
            if group.occupant == Some(from) {
                group.occupant = to;
            }
        })
    }

    /// Returns whether a group has been counted, and none of its jobs is blocked.
    pub fn has_started_all(&self, id: u64) -> bool {
        self.groups.get(&id).is_some_and(|group| group.jobs.all <= group.jobs.deliverable)
    }

    fn update(&mut self, id: u64, change: impl FnOnce(&mut Group)) -> StoreResult<u64> {
        if id == 0 {
            return Ok(0);
        }
        let mut group = self.groups.remove(&id).map_or_else(|| self.read_group(id), Ok)?;
        change(&mut group);
        let slots = group.slots.saturating_sub(group.occupant.is_some().into());
        let started = group.jobs.all.min(slots).min(group.tokens).saturating_sub(group.jobs.deliverable);
        group.jobs.deliverable += started;
        self.jobs.deliverable = self.jobs.deliverable.saturating_add(started);
        self.groups.insert(id, group);
        Ok(started)
    }

    fn read_group(&self, id: u64) -> StoreResult<Group> {
        let row: GroupRecord =
            self.store.get_record(Table::Groups, &key::group(self.queue.id, id))?.unwrap_or_default();
        let settings = self.queue.settings();
        let ready = row.lanes.iter().map(|lane| lane.count).sum::<u64>();
        let occupant = (row.current != 0 && row.retry.is_none()).then_some(row.current);
        let slots = u64::from(settings.group_concurrency_max.max(1).saturating_sub(row.leased));
        let wanted = ready.min(slots.saturating_sub(occupant.is_some().into()));
        let tokens = self.tokens(settings.group_rate_limit, row.bucket.unwrap_or_default(), wanted);
        Ok(Group { jobs: Jobs { all: ready, deliverable: row.deliverable }, occupant, slots, tokens })
    }

    /// Returns the number of jobs that a rate limit admits, if `ready` jobs wait for nothing else.
    pub fn tokens(&self, limit: Option<RateLimit>, bucket: TokenBucket, ready: u64) -> u64 {
        let (Some(limit), clock) = (limit, &self.state.clock) else { return u64::MAX };
        let at_ms = clock.elapsed_ms().saturating_add(self.now_ms.saturating_sub(clock.now_ms()));
        let available = bucket.available(limit, at_ms);
        if ready > available {
            return available;
        }
        let per_second = (u64::from(limit.count) * 1000).div_ceil(limit.interval_ms.max(1));
        bucket.available_within(limit, at_ms, self.lead_time_ms).min(per_second.max(limit.burst.into())).max(available)
    }
}
