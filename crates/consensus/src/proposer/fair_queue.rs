//! Fair queuing of commands between users, each identified by a [`FairnessKey`].
//!
//! The algorithm is start-time fair queuing (Goyal, Vin and Cheng, 1996): the user with the lowest total command weight
//! so far goes next. A user who sends few commands waits only for commands in flight, not for other users' backlogs. If
//! only one user is active, that user gets the full capacity.
//!
//! The cost of routing a message is not known in advance, because the message may be copied to one queue or to a
//! thousand. The highest cost among the user's recent messages therefore serves as an estimate. Each user may have only
//! a few milliseconds of estimated routing work in flight. The cost of a mutation by message ID, which can match one
//! message or a thousand, is estimated in the same way.
//!
//! Commands in flight delay all users. When users compete, each may have only one large request in flight, and must
//! wait for a cooldown after an expensive command. The cooldown limits the user to half of the processing time, or to a
//! tenth if the commands are rejected as too expensive.

use std::collections::{BTreeMap, BTreeSet, VecDeque};
use std::time::Duration;

use dwell_machine::limits::{PUBLISH_MESSAGES_MAX, ROUTING_COST_MAX};
use dwell_machine::{Command, Reply, Transact};
use dwell_pools::Share;
use dwell_proto::limits::BATCHED_MUTATIONS_MAX;
use tokio::time::Instant;

use super::pending::{ITEM_WEIGHT, Pending};
use crate::types::FairnessKey;

/// The per-user limit on the estimated cost of in-flight commands. At the limit, further routing and scan commands from
/// that user must wait.
const COST_IN_FLIGHT_MAX: usize = ROUTING_COST_MAX;
/// The minimum cost estimate for routing. The actual cost of such a command can exceed its estimate. The minimum bounds
/// the resulting overload by limiting each user to 64 such commands in flight.
const ROUTING_COST_MIN: usize = COST_IN_FLIGHT_MAX.div_ceil(64);
/// The minimum cost estimate for a mutation by ID. A routing command carries a batch of messages, whereas each mutation
/// is a command of its own. This minimum therefore lets a whole batch of them share one commit. It also bounds the
/// overload if they all match far more messages than the user's recent ones did.
const BY_ID_COST_MIN: usize = COST_IN_FLIGHT_MAX / BATCHED_MUTATIONS_MAX;
/// The factor that converts routing cost to batch weight. It is chosen so that a command with the maximum routing cost
/// fills a whole batch.
const WEIGHT_PER_COST_UNIT: usize = 20;
/// The half-life of a user's recorded peak cost.
const HALF_LIFE: Duration = Duration::from_secs(10);
/// The minimum command cost that triggers a cooldown. The user who submitted such a command is briefly throttled if
/// other users are active.
const COOLDOWN_COST_MIN: usize = COST_IN_FLIGHT_MAX / 2;
/// The penalty factor for a command that is rejected as too expensive. The command's execution time is multiplied by
/// this factor to determine how long the user is throttled.
const REJECTED_COOLDOWN_FACTOR: u32 = 9;
/// The maximum time for which a user is throttled after an expensive command. A command that takes longer than this was
/// held up by disk I/O or replication, so the user is not charged for the extra time.
const COOLDOWN_MAX: Duration = Duration::from_millis(500);
/// The per-user limit on the total weight (approximate size in bytes) of in-flight commands. It applies only while
/// other users are active.
const WEIGHT_IN_FLIGHT_MAX: usize = PUBLISH_MESSAGES_MAX * ITEM_WEIGHT;
/// How long a user is considered active after submitting a command.
const CONTENTION_WINDOW: Duration = Duration::from_millis(100);
/// The number of lanes (per-user queues) at which idle lanes are evicted.
const LANES_MAX: usize = 10_000;

/// A queued command, with the permit for the queue capacity that it occupies.
pub(super) struct Queued {
    pub key: FairnessKey,
    pub pending: Pending,
    pub _permit: Share<FairnessKey>,
}

/// An accounting record for an in-flight command. It must be passed to [`FairQueue::end`] whether the command succeeds
/// or fails.
#[must_use]
pub(super) struct Ticket {
    key: FairnessKey,
    work: Work,
    /// The command's estimated cost, which counts against its user's limit until [`FairQueue::end`] is called.
    units: usize,
    weight: usize,
    begun: Instant,
}

#[derive(Clone, Copy, PartialEq, Eq)]
enum Work {
    /// A command whose cost is known in advance from its size.
    Plain,
    /// A command that routes the given number of messages to queues.
    Routing(usize),
    /// A command that mutates the messages with one ID.
    ById,
    /// A command that scans one batch of messages or schedules, or a calendar's closed periods. It is assumed to have
    /// the maximum cost.
    Step,
}

/// A command queue that shares capacity fairly between users. Each [`FairnessKey`] has its own FIFO queue, called a
/// lane.
#[derive(Default)]
pub(super) struct FairQueue {
    lanes: BTreeMap<FairnessKey, Lane>,
    /// The users whose next command is eligible to run. The user that has received the least service comes first.
    ready: BTreeSet<(u64, FairnessKey)>,
    /// The global virtual time for fair queuing, taken from the user whose command was dequeued last. When a user
    /// becomes ready, that user's virtual time is advanced to at least this value, so that idle users cannot accumulate
    /// credit.
    served: u64,
    contention: Contention,
    waiting: usize,
    cost_in_flight: usize,
}

/// The last two users to submit a command and the times at which they did so, most recent first.
#[derive(Default)]
struct Contention([Option<(FairnessKey, Instant)>; 2]);

#[derive(Default)]
struct Lane {
    waiting: VecDeque<Queued>,
    /// This user's virtual time for fair queuing. It advances by the weight of each dequeued command.
    served: u64,
    weight_in_flight: usize,
    cost_in_flight: usize,
    /// The routing cost per message.
    routing: Peak,
    /// The cost per mutation by ID.
    by_id: Peak,
}

/// The recent peak of a cost, and the time of that peak.
#[derive(Default)]
struct Peak(Option<(usize, Instant)>);

impl FairQueue {
    /// Returns the number of queued commands.
    pub fn waiting(&self) -> usize {
        self.waiting
    }

    /// Returns the total estimated cost of the commands that are in flight or in their cooldown period.
    pub fn cost_in_flight(&self) -> usize {
        self.cost_in_flight
    }

    /// Enqueues a command behind the other commands with the same fairness key.
    pub fn push(&mut self, queued: Queued) {
        let key = queued.key;
        if self.lanes.len() >= LANES_MAX && !self.lanes.contains_key(&key) {
            self.lanes.retain(|_, lane| !lane.waiting.is_empty() || lane.weight_in_flight + lane.cost_in_flight > 0);
        }
        self.contention.record(key);
        let lane = self.lanes.entry(key).or_default();
        lane.waiting.push_back(queued);
        self.waiting += 1;
        if lane.waiting.len() == 1 {
            self.schedule(key);
        }
    }

    /// Dequeues the next command in fair order. Returns `None` if the queue is empty, or if every waiting user has
    /// reached an in-flight limit.
    pub fn pop(&mut self) -> Option<(Pending, Ticket)> {
        let (served, key) = self.ready.pop_first()?;
        let lane = self.lanes.get_mut(&key)?;
        let mut pending = lane.waiting.pop_front()?.pending;
        let work = Work::of(&pending.command);
        let weight = pending.weight;
        let units = match lane.peak_of(work) {
            None if work == Work::Step => COST_IN_FLIGHT_MAX,
            None => 0,
            Some((peak, items)) => {
                // Assume the maximum cost for a user's first such command.
                let units = peak.current().map_or(COST_IN_FLIGHT_MAX, |units| units * items);
                pending.weight += units.min(COST_IN_FLIGHT_MAX) * WEIGHT_PER_COST_UNIT;
                units.max(if work == Work::ById { BY_ID_COST_MIN } else { ROUTING_COST_MIN })
            }
        };
        let ticket = Ticket { key, work, units, weight, begun: Instant::now() };
        lane.weight_in_flight += weight;
        lane.cost_in_flight += units;
        self.cost_in_flight += units;
        lane.served += pending.weight as u64;
        if lane.waiting.is_empty() {
            // Per-user queues are retained when empty, so release any excess capacity left over from a burst.
            lane.waiting.shrink_to(4);
        }
        self.served = served;
        self.waiting -= 1;
        self.schedule(key);
        Some((pending, ticket))
    }

    /// Returns the cooldown period for an applied command. Until the cooldown expires, the command still counts against
    /// its user's in-flight limit.
    ///
    /// A cooldown applies only to expensive commands, and only while other users are active. It normally lasts as long
    /// as the command took to run. A command that was rejected as too expensive gets a longer cooldown.
    pub fn cooldown_after(&self, ticket: &Ticket, cost: usize, reply: &Reply) -> Option<Duration> {
        let factor = match reply {
            Reply::Refused(refusal) if refusal.exceeds_cost_limit() => REJECTED_COOLDOWN_FACTOR,
            _ if cost >= COOLDOWN_COST_MIN || ticket.work == Work::Step => 1,
            _ => return None,
        };
        self.contention
            .is_contended(ticket.key, ticket.begun)
            .then(|| (ticket.begun.elapsed() * factor).min(COOLDOWN_MAX))
    }

    /// Marks a command as finished and frees its in-flight capacity. `cost` is the command's actual cost, or `None` if
    /// it was not applied.
    pub fn end(&mut self, ticket: Ticket, cost: Option<usize>) {
        let Some(lane) = self.lanes.get_mut(&ticket.key) else { return };
        lane.weight_in_flight -= ticket.weight;
        lane.cost_in_flight -= ticket.units;
        self.cost_in_flight -= ticket.units;
        if let (Some((peak, items)), Some(cost)) = (lane.peak_of(ticket.work), cost) {
            peak.record(cost.div_ceil(items));
        }
        self.schedule(ticket.key);
    }

    fn schedule(&mut self, key: FairnessKey) {
        let Some(lane) = self.lanes.get_mut(&key) else { return };
        let Some(first) = lane.waiting.front() else { return };
        if lane.weight_in_flight >= WEIGHT_IN_FLIGHT_MAX && self.contention.is_contended(key, Instant::now()) {
            return;
        }
        if lane.cost_in_flight < COST_IN_FLIGHT_MAX || Work::of(&first.pending.command) == Work::Plain {
            // This is a no-op for a user that is already in `ready`, because that user's `lane.served` is already at
            // least `self.served`.
            lane.served = lane.served.max(self.served);
            self.ready.insert((lane.served, key));
        }
    }
}

impl Contention {
    fn record(&mut self, key: FairnessKey) {
        if self.0[0].is_some_and(|(last, _)| last != key) {
            self.0[1] = self.0[0];
        }
        self.0[0] = Some((key, Instant::now()));
    }

    /// Returns whether a user other than `key` submitted a command after `since - CONTENTION_WINDOW`.
    fn is_contended(&self, key: FairnessKey, since: Instant) -> bool {
        self.0.iter().flatten().any(|(other, at)| *other != key && *at + CONTENTION_WINDOW > since)
    }
}

impl Lane {
    /// Returns the peak cost per item of `work` and the number of items, if its cost is estimated.
    fn peak_of(&mut self, work: Work) -> Option<(&mut Peak, usize)> {
        match work {
            Work::Plain | Work::Step => None,
            Work::Routing(messages) => Some((&mut self.routing, messages)),
            Work::ById => Some((&mut self.by_id, 1)),
        }
    }
}

impl Peak {
    fn record(&mut self, units: usize) {
        if Some(units) >= self.current() {
            self.0 = Some((units, Instant::now()));
        }
    }

    fn current(&self) -> Option<usize> {
        let (units, at) = self.0?;
        let halves = at.elapsed().as_secs() / HALF_LIFE.as_secs();
        Some(units.checked_shr(u32::try_from(halves).unwrap_or(u32::MAX)).unwrap_or(0))
    }
}

impl Work {
    fn of(command: &Command) -> Work {
        match command.unpinned() {
            Command::Publish(publish) | Command::Transact(Transact { publish, .. }) => {
                let routed = publish
                    .messages
                    .iter()
                    .filter(|message| !message.exchange.is_empty() || message.routing_override.is_some());
                Some(routed.count()).filter(|messages| *messages > 0).map_or(Work::Plain, Work::Routing)
            }
            // The command may fire the schedule, which routes one message.
            Command::ControlSchedule(_) => Work::Routing(1),
            Command::MutateById(_) => Work::ById,
            Command::MutateMatching(_)
            | Command::MoveMatching(_)
            | Command::FireSchedules(_)
            | Command::DeclareCalendar(_)
            | Command::ImportDates(_) => Work::Step,
            Command::DeclareSchedule(declare) if !declare.definition.calendar.is_empty() => Work::Step,
            _ => Work::Plain,
        }
    }
}

#[cfg(test)]
mod tests {
    use dwell_machine::{DeclareSchedule, MutateById, MutateMatching, Publish, PublishMessage, Refusal};
    use dwell_pools::Shares;
    use tokio::sync::oneshot;

    use super::super::pending::Batching;
    use super::*;

    fn publish(exchange: &str, messages: usize) -> Command {
        let message = PublishMessage { exchange: exchange.into(), ..PublishMessage::default() };
        Command::Publish(Publish { messages: vec![message; messages], producer: None })
    }

    impl FairQueue {
        fn submit(&mut self, name: &str, times: usize, command: &Command) {
            let key = FairnessKey::named(name);
            for _ in 0..times {
                let pending = Pending::new(command.clone(), Batching::Immediate, oneshot::channel().0);
                self.push(Queued { key, pending, _permit: Shares::new(1).take(key, 1).unwrap() });
            }
        }

        /// Dequeues the given number of commands, and counts those that equal `command`.
        fn among_next(&mut self, commands: usize, command: &Command) -> usize {
            let is_next = |_: &usize| {
                let (next, ticket) = self.pop().unwrap();
                self.end(ticket, None);
                next.command == *command
            };
            (0..commands).filter(is_next).count()
        }

        /// Dequeues all eligible commands, completes each with the given `cost`, and returns the number of commands.
        fn round(&mut self, cost: Option<usize>) -> usize {
            let begun: Vec<_> = std::iter::from_fn(|| self.pop()).collect();
            let commands = begun.len();
            begun.into_iter().for_each(|(_, ticket)| self.end(ticket, cost));
            commands
        }
    }

    #[test]
    fn a_new_key_gets_an_equal_share_during_a_flood() {
        let mut fair_queue = FairQueue::default();
        let large = publish("", 10);
        let small = publish("", 1);
        fair_queue.submit("eve", 1000, &large);
        assert_eq!(fair_queue.among_next(500, &large), 500);
        fair_queue.submit("ann", 1000, &small);
        assert_eq!(fair_queue.among_next(1, &small), 1);
        assert_eq!(fair_queue.among_next(110, &small), 100);
    }

    #[tokio::test(start_paused = true)]
    async fn the_cost_estimate_is_a_decaying_peak() {
        let mut fair_queue = FairQueue::default();
        fair_queue.submit("eve", 1000, &publish("wide", 1));
        assert_eq!([fair_queue.round(None), fair_queue.round(Some(1))], [1, 1], "the cost is not known yet");
        assert_eq!(fair_queue.round(Some(ROUTING_COST_MAX)), 64);
        assert_eq!([fair_queue.round(Some(1)), fair_queue.round(Some(1))], [1, 1]);
        tokio::time::advance(HALF_LIFE * 3).await;
        assert_eq!(fair_queue.round(Some(1)), 8);
        assert_eq!(fair_queue.cost_in_flight(), 0);
    }

    #[tokio::test(start_paused = true)]
    async fn a_batch_of_mutations_by_id_runs_together_until_one_is_expensive() {
        let mut fair_queue = FairQueue::default();
        fair_queue.submit("ann", 1, &publish("", 1));
        fair_queue.round(None);
        fair_queue.submit("eve", 1000, &Command::MutateById(MutateById::default()));
        let rounds = [100, ROUTING_COST_MAX, 100].map(|cost| fair_queue.round(Some(cost)));
        assert_eq!(rounds, [1, BATCHED_MUTATIONS_MAX + 1, 1], "the last command that starts may exceed the limit");
    }

    #[test]
    fn declarations_that_search_a_calendar_run_one_at_a_time() {
        let schedule = |calendar: &str| {
            let mut declare = DeclareSchedule::default();
            declare.definition.calendar = calendar.into();
            Command::DeclareSchedule(Box::new(declare))
        };

        let calendar = Command::DeclareCalendar(Box::default());
        for (command, together) in [(calendar, 1), (schedule("office"), 1), (schedule(""), 10)] {
            let mut fair_queue = FairQueue::default();
            fair_queue.submit("eve", 10, &command);
            assert_eq!(fair_queue.round(Some(0)), together);
        }
    }

    #[test]
    fn a_throttled_key_keeps_its_order_and_blocks_no_other() {
        let mut fair_queue = FairQueue::default();
        let step = Command::MutateMatching(MutateMatching::default());
        fair_queue.submit("eve", 2, &step);
        fair_queue.submit("eve", 1, &publish("", 1));
        let (_, first) = fair_queue.pop().unwrap();
        assert!(fair_queue.pop().is_none());
        fair_queue.submit("ann", 1, &step);
        assert_eq!(fair_queue.round(Some(0)), 1);
        fair_queue.end(first, None);
        assert_eq!((fair_queue.among_next(1, &step), fair_queue.round(None), fair_queue.waiting()), (1, 1, 0));
    }

    #[tokio::test(start_paused = true)]
    async fn expensive_work_causes_a_cooldown_only_under_contention() {
        let mut fair_queue = FairQueue::default();
        let took = Duration::from_millis(20);
        fair_queue.submit("eve", 2, &publish("wide", 1));
        let ticket = fair_queue.pop().unwrap().1;
        tokio::time::advance(took).await;
        assert_eq!(fair_queue.cooldown_after(&ticket, ROUTING_COST_MAX, &Reply::Done), None);
        fair_queue.submit("ann", 1, &publish("", 1));
        assert_eq!(fair_queue.cooldown_after(&ticket, ROUTING_COST_MAX, &Reply::Done), Some(took));
        assert_eq!(fair_queue.round(None), 1);
        assert_eq!(
            [
                fair_queue.cooldown_after(&ticket, ROUTING_COST_MAX, &Reply::Done),
                fair_queue.cooldown_after(&ticket, 100, &Reply::Done)
            ],
            [Some(took), None]
        );
        let refused = Reply::Refused(Refusal::TooMuchRouting { limit: ROUTING_COST_MAX });
        assert_eq!(fair_queue.cooldown_after(&ticket, ROUTING_COST_MAX, &refused), Some(took * 9));
    }

    #[tokio::test(start_paused = true)]
    async fn a_key_is_limited_to_one_large_request_only_under_contention() {
        let mut fair_queue = FairQueue::default();
        let large = publish("", PUBLISH_MESSAGES_MAX);
        fair_queue.submit("ann", 1, &publish("", 1));
        assert_eq!(fair_queue.round(None), 1);
        fair_queue.submit("eve", 10, &large);
        assert_eq!([fair_queue.round(None), fair_queue.round(None)], [1, 1]);
        tokio::time::advance(CONTENTION_WINDOW).await;
        assert_eq!(fair_queue.round(None), 8);
    }

    #[test]
    fn only_idle_keys_are_evicted() {
        let mut fair_queue = FairQueue::default();
        fair_queue.submit("eve", 2, &publish("wide", 1));
        let (_, first) = fair_queue.pop().unwrap();
        for name in 0..2 * LANES_MAX {
            fair_queue.submit(&name.to_string(), 1, &publish("", 1));
            assert_eq!(fair_queue.round(None), 1);
        }
        assert!(fair_queue.lanes.len() <= LANES_MAX);
        fair_queue.end(first, None);
        assert_eq!(fair_queue.round(None), 1);
    }
}
