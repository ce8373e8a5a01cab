//! Finds how long a queue's messages have been waiting, and what they are waiting for.

use std::sync::Arc;

use super::machine::Machine;
use super::views::ids_by_prefix;
use crate::command::{Filter, RateLimit};
use crate::record::{Counts, GroupRecord, MessageRecord, QueueKind, Ticket, Totals};
use crate::state::{Clock, OpeningHours, Queue, Suspects, message_records, scan_due};
use crate::store::{Position, ReadExt, StoreRead, StoreResult, Table, key};

/// The time after which a ready message is late.
pub const LATE_AFTER_MS: u64 = 10_000;
/// The maximum number of queues on a page.
const PAGE_QUEUES_MAX: usize = 500;
/// The number of store reads after which a page ends.
const PAGE_READS_MAX: u64 = 128;
/// The message size that counts as one more read.
const BYTES_PER_READ: u64 = 16 * 1024;
/// The number of a queue's leases that are searched for the oldest one.
const LEASES_EXAMINED_MAX: usize = 1000;
/// The number of examined leases that counts as one read.
const LEASES_PER_READ: u64 = 100;

/// The values from which a queue's health is assessed.
#[derive(Debug, Clone, Default, PartialEq)]
pub struct Vitals {
    /// The queue's ID.
    pub id: u64,
    /// The queue's name.
    pub name: String,
    /// The cluster time at which the queue was created.
    pub created_at_ms: u64,
    /// Whether the queue or its namespace is paused.
    pub is_paused: bool,
    /// Whether the queue is not paused, but its calendar is closed.
    pub is_closed: bool,
    /// The time at which a paused or closed queue will deliver again, if that is known.
    pub opens_at_ms: Option<u64>,
    /// The end of the last [pause](crate::HoldPush) that the queue's push endpoint has asked for, or 0.
    pub push_held_until_ms: u64,
    /// The current message counts.
    pub counts: Counts,
    /// The cumulative counters.
    pub totals: Totals,
    /// The due time of the oldest waiting message, even if its group holds it back, or the queue's last opening or
    /// resume if that is later. It is `None` while the queue itself is paused or closed.
    pub waiting_since_ms: Option<u64>,
    /// The part of this message's wait before `waiting_since_ms` that counts toward `stalled_after_ms`.
    pub waited_earlier_ms: u64,
    /// The reason that this message waits. See [`VitalsScan::finds_obstacles`].
    pub obstacle: Option<Obstacle>,
    /// The time within which a due message must succeed.
    pub stalled_after_ms: u64,
    /// The time since which the oldest leased message has been pending, advanced by the closed time that does not count.
    /// See [`VitalsScan::finds_obstacles`].
    pub running_since_ms: Option<u64>,
    /// The number of messages that were requeued for an attempt later than `stalled_after_ms` allows.
    pub stalled_retries: u64,
    /// The time at which the unused tokens of the queue's rate limit show that the workers do not keep up with it, or
    /// `None` if they already do.
    pub throttled_until_ms: Option<u64>,
    /// The last time that the queue gave up on a message.
    pub abandonment: Option<Abandonment>,
    /// Whether scheduled messages will need a worker, and the queue has neither a consumer nor a lease.
    pub is_unattended: bool,
    /// Whether a schedule that publishes directly to the queue is suspended, or is retrying a failed firing.
    pub has_failing_schedule: bool,
}

/// The removal of a message that had not succeeded: it was dropped or dead-lettered.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct Abandonment {
    /// The cluster time of the removal.
    pub at_ms: u64,
    /// Whether another message has succeeded since.
    pub has_succeeded_since: bool,
}

/// The reason that a due message has not been delivered.
#[derive(Debug, Clone, PartialEq)]
pub enum Obstacle {
    /// The queue is paused.
    Paused,
    /// The queue's calendar is closed.
    Closed,
    /// The namespace is paused. This applies to all its queues, because due messages do not become ready.
    NamespacePaused,
    /// The queue has this many leases, which is its limit.
    ConcurrencyLimit(u32),
    /// The queue's rate limit has no token.
    RateLimit(RateLimit),
    /// The group with this name cannot start another message.
    Group(String, GroupObstacle),
    /// A message with the same ID is leased.
    EarlierVersion,
    /// The message needs an idle consumer.
    Suspect,
    /// The queue has no consumers and no leases.
    NoConsumers,
    /// The consumers that could take the message are disconnected.
    Disconnected,
    /// The consumers, or the clients that hold leases, are not asking for more.
    Busy,
    /// The queue has push settings, but no connected consumer.
    PushStopped,
    /// The queue has push settings, and its consumers are not asking for more.
    SlowEndpoint,
    /// The queue has no consumers, and the message is a dead letter of another queue.
    DeadLetter,
    /// The queue only delays the message until it expires, a common pattern with RabbitMQ.
    AwaitingExpiry,
    /// A delayed exchange does not route because the disk is nearly full.
    LowDisk,
}

/// The reason that a group cannot start another message.
#[derive(Debug, Clone, Copy, PartialEq)]
pub enum GroupObstacle {
    /// The message with this sequence number is leased.
    Running(u64),
    /// The message with this sequence number is scheduled to run again.
    Retrying(u64),
    /// The group has this many leases, which is its limit.
    ConcurrencyLimit(u32),
    /// The group's rate limit has no token.
    RateLimit(RateLimit),
}

/// The parameters and position of a scan over queues in name order.
#[derive(Debug, Clone)]
pub struct VitalsScan {
    /// The prefix of the names.
    pub prefix: String,
    /// The name after which the scan starts.
    pub after: Option<String>,
    /// The number of queues after which the scan ends.
    pub limit: usize,
    /// Whether to set [`Vitals::obstacle`] and [`Vitals::running_since_ms`], which cost more than the other values.
    pub finds_obstacles: bool,
}

impl Machine {
    /// Returns the vitals of a queue, or `None` if it does not exist.
    pub fn vitals(&self, store: &impl StoreRead, queue: &str) -> StoreResult<Option<Vitals>> {
        self.state
            .queues
            .find(queue)
            .map(|queue| Probe { machine: self, store, reads: 0 }.vitals(queue, true))
            .transpose()
    }

    /// Returns the vitals of the next queues whose names pass `filter`, and the rest of the scan, if any. The number of
    /// queues and store reads is bounded.
    pub fn scan_vitals(
        &self,
        store: &impl StoreRead,
        scan: &VitalsScan,
        filter: impl Fn(&str) -> bool,
    ) -> StoreResult<(Vec<Vitals>, Option<VitalsScan>)> {
        let mut probe = Probe { machine: self, store, reads: 0 };
        let mut page = Vec::<Vitals>::new();
        let queues = &self.state.queues;
        for id in ids_by_prefix(queues.names(), &scan.prefix, scan.after.as_deref(), filter).take(scan.limit) {
            if page.len() == PAGE_QUEUES_MAX || probe.reads >= PAGE_READS_MAX {
                let after = page.last().map(|last| last.name.clone());
                let limit = scan.limit - page.len();
                return Ok((page, Some(VitalsScan { after, limit, ..scan.clone() })));
            }
            page.push(probe.vitals(&queues[id], scan.finds_obstacles)?);
        }
        Ok((page, None))
    }
}

/// A reader of vitals that counts its store reads.
struct Probe<'a, S> {
    machine: &'a Machine,
    store: &'a S,
    reads: u64,
}

impl<S: StoreRead> Probe<'_, S> {
    fn vitals(&mut self, queue: &Queue, finds_obstacle: bool) -> StoreResult<Vitals> {
        let (due_at_ms, obstacle) = match self.counted(|store, reads| queue.ready.peek_oldest(store, reads))? {
            Some((position, ticket)) => {
                (Some(position.due_at_ms), finds_obstacle.then(|| self.obstacle(queue, position, &ticket)).transpose()?)
            }
            None => self.unrouted_since_ms(queue)?.map(|since_ms| (since_ms, Obstacle::LowDisk)).unzip(),
        };
        let running_since_ms = if finds_obstacle { self.running_since_ms(queue) } else { None };

        let state = &self.machine.state;
        let clock = &state.clock;
        let stalled_after_ms = queue.settings().effective_stalled_after_ms();
        // A full bucket is not the only evidence, because a large one can take days to fill.
        let refill_ms = |limit: RateLimit| {
            let regained = stalled_after_ms.saturating_mul(limit.count.into()) / limit.interval_ms.max(1);
            queue.throttle.bucket.wait_for_ms(regained.saturating_add(1), limit, clock.elapsed_ms())
        };
        let throttled_ms = queue.settings().rate_limit.map(refill_ms).filter(|wait_ms| *wait_ms > 0);
        let abandonment = queue.abandonment().map(|last| Abandonment {
            at_ms: clock.to_cluster_time(last.at_ms),
            has_succeeded_since: queue.successes() != last.successes,
        });

        let withholding = withholding(queue, clock);
        let has_opening = withholding.is_some() && !queue.settings().paused && !self.machine.is_paused();
        let next_opening = || OpeningHours::new(queue.settings(), &state.calendars).next_opening(clock.now_ms());

        Ok(Vitals {
            id: queue.id,
            name: queue.name.clone(),
            created_at_ms: queue.created_at_ms,
            is_paused: withholding == Some(Obstacle::Paused) || self.machine.is_paused(),
            is_closed: withholding == Some(Obstacle::Closed) && !self.machine.is_paused(),
            opens_at_ms: has_opening.then(next_opening).flatten(),
            push_held_until_ms: queue.push_record().map_or(0, |push| push.held_until_ms),
            counts: queue.counts(),
            totals: queue.totals,
            waiting_since_ms: due_at_ms.and_then(|due_at_ms| queue.waiting_since_ms(clock, due_at_ms)),
            waited_earlier_ms: due_at_ms.map_or(0, |due_at_ms| queue.pending_earlier_ms(due_at_ms)),
            obstacle: self.machine.is_paused().then_some(Obstacle::NamespacePaused).or(obstacle),
            stalled_after_ms,
            running_since_ms,
            stalled_retries: queue.stalled_retries(),
            throttled_until_ms: throttled_ms.map(|wait_ms| clock.now_ms().saturating_add(wait_ms)),
            abandonment,
            is_unattended: is_unattended(queue),
            has_failing_schedule: state.schedules.has_failing(&queue.name),
        })
    }

    fn running_since_ms(&mut self, queue: &Queue) -> Option<u64> {
        self.reads += queue.leases.count().min(LEASES_EXAMINED_MAX as u64) / LEASES_PER_READ;
        let since_ms = queue.leases.pending_since_ms(LEASES_EXAMINED_MAX)?;
        Some(since_ms.max(queue.opened_at_ms()).saturating_sub(queue.pending_earlier_ms(since_ms)))
    }

    fn obstacle(&mut self, queue: &Queue, oldest: Position, ticket: &Ticket) -> StoreResult<Obstacle> {
        let state = &self.machine.state;
        let settings = queue.settings();
        let roster = &queue.roster;
        if let Some(obstacle) = withholding(queue, &state.clock) {
            return Ok(obstacle);
        }
        if queue.free_slots() == 0 && settings.leases_max() == Some(settings.concurrency_max) {
            return Ok(Obstacle::ConcurrencyLimit(settings.concurrency_max));
        }
        // A message that is held back is the cause only if the queue keeps up with the others.
        let is_attended = roster.has_consumers() || queue.leases.count() > 0;
        let others_since_ms = self.counted(|store, reads| queue.ready.ready_since_ms(store, reads))?;
        let keeps_up = |since_ms: u64| {
            is_attended && since_ms.max(queue.opened_at_ms()).saturating_add(LATE_AFTER_MS) > state.clock.now_ms()
        };
        if others_since_ms.is_none_or(|since_ms| since_ms > oldest.due_at_ms && keeps_up(since_ms))
            && let Some(obstacle) = self.hold(queue, oldest.sequence, ticket)?
        {
            return Ok(obstacle);
        }
        if let Some(limit) = settings.rate_limit.filter(|_| queue.token_wait_ms(&state.clock) > 0) {
            return Ok(Obstacle::RateLimit(limit));
        }
        let can_consume = |key| !roster.is_standby(key) && state.consumers.get(key).is_some_and(|it| it.is_attached());
        Ok(if settings.push.is_some() && !roster.subscribers().any(can_consume) {
            Obstacle::PushStopped
        } else if roster.subscriber_count() == 0 {
            self.without_consumers(queue, oldest.sequence, ticket)?
        } else if !roster.subscribers().any(can_consume) {
            Obstacle::Disconnected
        } else if queue.ready.has_suspect() && !queue.ready.has_next(Suspects::Skipped) {
            Obstacle::Suspect
        } else if settings.push.is_some() {
            Obstacle::SlowEndpoint
        } else {
            Obstacle::Busy
        })
    }

    /// Returns what keeps a message from an available consumer.
    fn hold(&mut self, queue: &Queue, sequence: u64, ticket: &Ticket) -> StoreResult<Option<Obstacle>> {
        if queue.leases.is_successor(sequence) {
            return Ok(Some(Obstacle::EarlierVersion));
        }
        self.reads += 1;
        let group: Option<GroupRecord> = self.store.get_record(Table::Groups, &key::group(queue.id, ticket.group))?;
        let Some(group) = group.filter(|group| ticket.group != 0 && group.turn.is_none()) else { return Ok(None) };
        let settings = queue.settings();
        let now_ms = self.machine.state.clock.elapsed_ms();
        let slots = settings.group_concurrency_max.max(1);
        let has_current = group.current != 0 && group.retry.is_none();
        let lacks_token = |limit: &RateLimit| group.bucket.unwrap_or_default().available(*limit, now_ms) == 0;
        let obstacle = match settings.group_rate_limit.filter(lacks_token) {
            _ if slots == 1 && has_current && queue.leases.get(group.current).is_none() => {
                GroupObstacle::Retrying(group.current)
            }
            Some(limit) => GroupObstacle::RateLimit(limit),
            None if slots == 1 && has_current => GroupObstacle::Running(group.current),
            None => GroupObstacle::ConcurrencyLimit(slots),
        };
        let name = self.message(queue, sequence, ticket)?.map(|message| message.group.clone());
        Ok(Some(Obstacle::Group(name.unwrap_or_default(), obstacle)))
    }

    fn without_consumers(&mut self, queue: &Queue, sequence: u64, ticket: &Ticket) -> StoreResult<Obstacle> {
        if queue.settings().amqp.is_some() && queue.awaits_expiry(ticket) {
            return Ok(Obstacle::AwaitingExpiry);
        }
        let is_dead_letter = self.message(queue, sequence, ticket)?.is_some_and(|it| it.is_dead_letter_in(&queue.name));
        Ok(match queue.leases.count() {
            _ if is_dead_letter => Obstacle::DeadLetter,
            0 => Obstacle::NoConsumers,
            _ => Obstacle::Busy,
        })
    }

    /// Returns the due time of the oldest message that a delayed exchange holds back for lack of disk space.
    fn unrouted_since_ms(&mut self, queue: &Queue) -> StoreResult<Option<u64>> {
        if !self.machine.is_routing_paused() || queue.kind() != QueueKind::Holding {
            return Ok(None);
        }
        self.reads += 1;
        let due = Filter { due_before_ms: self.machine.now_ms().saturating_add(1), ..Filter::default() };
        let first = scan_due(self.store, [queue], &due, &[], 1)?.pop();
        Ok(first.and_then(|(row_key, _)| key::parse_position(&row_key)).map(|position| position.due_at_ms))
    }

    fn message(&mut self, queue: &Queue, sequence: u64, ticket: &Ticket) -> StoreResult<Option<Arc<MessageRecord>>> {
        self.reads += 1 + ticket.size() / BYTES_PER_READ;
        message_records::read(self.store, queue.id, sequence, ticket)
    }

    /// Runs `read` with an unlimited budget of reads, so that its result is exact, and counts those that it used.
    fn counted<T>(&mut self, read: impl FnOnce(&S, &mut usize) -> T) -> T {
        let mut budget = usize::MAX;
        let value = read(self.store, &mut budget);
        self.reads += (usize::MAX - budget) as u64;
        value
    }
}

/// Returns the reason that a queue is not open.
fn withholding(queue: &Queue, clock: &Clock) -> Option<Obstacle> {
    let settings = queue.settings();
    // A pause lasts until its timer has fired.
    let is_paused = settings.paused || clock.now_ms() < settings.paused_until_ms || settings.calendar.is_empty();
    let obstacle = if is_paused { Obstacle::Paused } else { Obstacle::Closed };
    (!queue.is_open(clock)).then_some(obstacle)
}

fn is_unattended(queue: &Queue) -> bool {
    let counts = queue.counts();
    let needs_workers = queue.kind() == QueueKind::Ordinary && queue.settings().push.is_none() && !queue.may_delay();
    needs_workers && counts.scheduled > 0 && counts.leased == 0 && !queue.roster.has_consumers()
}
