//! Decides from which partitions one consumer takes messages, and how many.

use std::time::Duration;

use dwell_proto::v1::{PullStatus, Take};
use tokio::time::Instant;

/// The time for which a consumer first stops taking messages, so that it becomes idle for a suspect.
const FIRST_DRAIN: Duration = Duration::from_secs(5);
/// The wait before such a drain, as a multiple of its duration.
const WAIT_FACTOR: u32 = 4;
/// The maximum number of `Take`s in flight. The credit that returns meanwhile adds up to one large `Take`, whereas dividing
/// it among all partitions would soon leave only deliveries of single messages.
const TAKES_MAX: usize = 4;
/// The time after which an unanswered `Take` stops counting toward that limit, so that a slow partition does not hold up
/// the others.
const TAKE_OVERDUE: Duration = Duration::from_millis(500);

/// The consumer's state in one partition.
#[derive(Debug, Clone, Copy, Default)]
struct Share {
    held: u32,
    /// The number of messages that a `Take` may still deliver, or `None` if none is in flight.
    taking: Option<u32>,
    /// The time at which the last `Take` was sent.
    taken_at: Option<Instant>,
    /// Whether that `Take` may deliver a suspect.
    may_isolate: bool,
    is_isolated: bool,
    has_ready: bool,
    has_suspect: bool,
    /// The number of `Take`s that have been answered.
    answered: u64,
}

impl Share {
    fn is_awaited(&self, now: Instant) -> bool {
        self.taking.is_some() && self.taken_at.is_some_and(|taken_at| now < taken_at + TAKE_OVERDUE)
    }
}

/// The wait of a suspect for this consumer to become idle.
#[derive(Debug, Clone, Copy)]
struct Drain {
    starts_at: Instant,
    duration: Duration,
}

/// One consumer's credit and demand, over all partitions.
#[derive(Debug)]
pub struct Pull {
    shares: Vec<Share>,
    /// The maximum number of leases. It is 0 while the consumer is paused.
    pub credit: u32,
    /// The outstanding demand, or `None` unless the consumer is in on-demand mode.
    pub demand: Option<u32>,
    /// The partition whose turn is next.
    turn: usize,
    drain: Option<Drain>,
}

impl Pull {
    pub fn new(partitions: usize, credit: u32, turn: usize) -> Pull {
        Pull { shares: vec![Share::default(); partitions], credit, demand: None, turn, drain: None }
    }

    /// Sets the number of leases in a partition that has not reported yet.
    pub fn set_held(&mut self, partition: usize, held: usize) {
        self.shares[partition].held = held as u32;
    }

    pub fn on_deliveries(&mut self, partition: usize, count: u32) {
        let share = &mut self.shares[partition];
        // Other deliveries are sent again after an attach, and a status follows them.
        if let Some(taking) = &mut share.taking {
            *taking = taking.saturating_sub(count);
            share.held += count;
            self.demand = self.demand.map(|demand| demand.saturating_sub(count));
        }
    }

    pub fn on_status(&mut self, partition: usize, status: PullStatus) {
        let share = &mut self.shares[partition];
        share.has_ready = status.has_ready;
        let Some(held) = status.held else { return };

        share.held = held;
        share.is_isolated = status.is_isolated;
        share.has_suspect = status.has_suspect;
        if status.answers_take {
            share.taking = None;
            share.may_isolate = false;
            share.answered += 1;
        }
    }

    /// Returns a mark that is [reached](Self::has_reached) once the `Take`s in flight have been answered.
    pub fn mark(&self) -> Vec<u64> {
        self.shares.iter().map(|share| share.answered + u64::from(share.taking.is_some())).collect()
    }

    pub fn has_reached(&self, mark: &[u64]) -> bool {
        self.shares.iter().zip(mark).all(|(share, answered)| share.answered >= *answered)
    }

    /// Returns the `Take`s to send now, with their partitions.
    pub fn plan(&mut self, now: Instant) -> Vec<(usize, Take)> {
        let held: u32 = self.shares.iter().map(|share| share.held).sum();
        let taking: u32 = self.shares.iter().filter_map(|share| share.taking).sum();
        let wanted = self.credit.saturating_sub(held).min(self.demand.unwrap_or(u32::MAX));
        let mut room = wanted.saturating_sub(taking);
        if room == 0 || self.shares.iter().any(|share| share.is_isolated || share.may_isolate) {
            return Vec::new();
        }

        let is_idle = held == 0 && self.shares.iter().all(|share| share.taking.is_none());
        let count = self.shares.len();
        let in_turn = (self.turn..self.turn + count).map(|partition| partition % count);
        match in_turn.clone().find(|partition| self.shares[*partition].has_suspect) {
            Some(partition) if is_idle => {
                self.drain = None;
                return vec![self.take(partition, Take { count: 1, is_idle }, now)];
            }
            Some(_) if self.is_draining(now) => return Vec::new(),
            Some(_) => {}
            None => self.drain = None,
        }

        let is_ready =
            |partition: &usize| self.shares[*partition].has_ready && self.shares[*partition].taking.is_none();
        let awaited = self.shares.iter().filter(|share| share.is_awaited(now)).count();
        let takes_max = TAKES_MAX.saturating_sub(awaited).min(room as usize);
        let ready: Vec<usize> = in_turn.filter(is_ready).take(takes_max).collect();
        let mut takes = Vec::new();
        for (left, partition) in (1..=ready.len() as u32).rev().zip(ready) {
            let count = room.div_ceil(left);
            room -= count;
            takes.push(self.take(partition, Take { count, is_idle: false }, now));
        }
        takes
    }

    fn take(&mut self, partition: usize, take: Take, now: Instant) -> (usize, Take) {
        self.turn = partition + 1;
        self.shares[partition].taking = Some(take.count);
        self.shares[partition].taken_at = Some(now);
        self.shares[partition].may_isolate = take.is_idle;
        (partition, take)
    }

    /// Returns whether to stop taking messages for now, so that a backlog cannot starve a suspect. The duration doubles
    /// after each failure, so it eventually exceeds that of the jobs.
    fn is_draining(&mut self, now: Instant) -> bool {
        let after = |duration| Drain { starts_at: now + duration * WAIT_FACTOR, duration };
        let drain = self.drain.get_or_insert_with(|| after(FIRST_DRAIN));
        if now >= drain.starts_at + drain.duration {
            *drain = after(drain.duration * 2);
        }
        now >= drain.starts_at
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const READY: PullStatus =
        PullStatus { held: Some(0), is_isolated: false, answers_take: false, has_ready: true, has_suspect: false };

    fn backlog(credit: u32) -> Pull {
        let mut pull = Pull::new(3, credit, 0);
        (0..3).for_each(|partition| pull.on_status(partition, READY));
        pull
    }

    fn planned(pull: &mut Pull, now: Instant) -> Vec<(usize, u32)> {
        pull.plan(now).into_iter().map(|(partition, take)| (partition, take.count)).collect()
    }

    fn answer(pull: &mut Pull, partition: usize, delivered: u32, status: PullStatus) {
        pull.on_deliveries(partition, delivered);
        pull.on_status(partition, PullStatus { held: Some(delivered), answers_take: true, ..status });
    }

    #[test]
    fn a_prefetch_of_one_visits_every_partition() {
        let now = Instant::now();
        let mut pull = backlog(1);
        for partition in [0, 1, 2, 0] {
            assert_eq!(planned(&mut pull, now), [(partition, 1)]);
            assert_eq!(planned(&mut pull, now), []);
            answer(&mut pull, partition, 1, READY);
            assert_eq!(planned(&mut pull, now), []);
            pull.on_status(partition, READY);
        }
    }

    #[test]
    fn credit_that_one_partition_leaves_goes_to_another() {
        let now = Instant::now();
        let mut pull = backlog(10);
        assert_eq!(planned(&mut pull, now), [(0, 4), (1, 3), (2, 3)]);
        answer(&mut pull, 0, 1, PullStatus { has_ready: false, ..READY });
        answer(&mut pull, 1, 3, READY);
        assert_eq!(planned(&mut pull, now), [(1, 3)]);
    }

    #[test]
    fn credit_is_not_fragmented_and_slow_partitions_hold_up_no_other() {
        let now = Instant::now();
        let mut pull = Pull::new(9, 100, 0);
        (0..9).for_each(|partition| pull.on_status(partition, READY));
        assert_eq!(planned(&mut pull, now), [(0, 25), (1, 25), (2, 25), (3, 25)]);
        answer(&mut pull, 0, 5, READY);
        assert_eq!(planned(&mut pull, now), [(4, 20)]);

        pull.on_status(0, READY);
        assert_eq!(planned(&mut pull, now), []);
        assert_eq!(planned(&mut pull, now + TAKE_OVERDUE), [(5, 2), (6, 1), (7, 1), (8, 1)]);
    }

    #[test]
    fn demand_is_used_only_by_deliveries() {
        let now = Instant::now();
        let mut pull = backlog(10);
        pull.demand = Some(1);
        assert_eq!(planned(&mut pull, now), [(0, 1)]);
        answer(&mut pull, 0, 0, PullStatus { has_ready: false, ..READY });
        assert_eq!(planned(&mut pull, now), [(1, 1)]);
        answer(&mut pull, 1, 1, READY);
        assert_eq!((planned(&mut pull, now), pull.demand), (Vec::new(), Some(0)));
    }

    #[test]
    fn a_suspect_goes_to_a_client_that_holds_nothing_and_gets_nothing_else() {
        let now = Instant::now();
        let mut pull = backlog(10);
        pull.on_status(0, PullStatus { held: Some(1), has_ready: false, ..READY });
        pull.on_status(1, PullStatus { has_ready: false, has_suspect: true, ..READY });
        assert_eq!(pull.plan(now), [(2, Take { count: 9, is_idle: false })]);
        answer(&mut pull, 2, 0, READY);

        // The backlog would never let the consumer become idle.
        let draining = now + FIRST_DRAIN * WAIT_FACTOR;
        assert_eq!(pull.plan(draining), []);
        pull.on_status(0, READY);
        assert_eq!(pull.plan(draining), [(1, Take { count: 1, is_idle: true })]);
        assert_eq!(pull.plan(draining), []);

        answer(&mut pull, 1, 1, PullStatus { is_isolated: true, ..READY });
        assert_eq!(pull.plan(draining), []);
        pull.on_status(1, READY);
        assert_eq!(pull.plan(draining).len(), 3);
    }
}
