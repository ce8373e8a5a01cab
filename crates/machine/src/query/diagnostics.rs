//! Detects queues, exchanges, bindings and schedules whose configuration would silently lose messages.
//!
//! These problems are reported as warnings and never cause a declaration to fail, because the topology can change at
//! any time.

use super::machine::Machine;
use super::views::{ExchangeView, QueueView, ScheduleView};
use crate::command::{Binding, DestinationKind, Overflow, PublishMessage, Suspension, WorkKind};
use crate::routing::Headers;
use crate::state::State;

/// The maximum number of bindings that an [`Inspector`] examines. This limits an inspection to a few milliseconds.
const INSPECTION_COST_MAX: usize = 50_000;

/// A configuration problem that causes message loss or prevents a schedule from firing.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
pub enum Problem {
    /// A schedule has no future due times.
    #[error("the schedule will never fire: it has no future occurrences between its start and end times")]
    NeverDue,
    /// A change of a schedule's calendar has closed all of its remaining occurrences.
    #[error("the schedule will not fire again, because calendar `{0}` is closed at all of its times")]
    NeverOpen(String),
    /// A schedule has fired as often as its definition allows. Contains the limit.
    #[error("the schedule has reached its firing limit of {0}; raise the limit, or delete the schedule to start again")]
    FiringLimit(u32),
    /// A schedule is suspended. Contains the reason and the owner's name.
    #[error("the schedule is suspended, because {}", .0.explain(WorkKind::Schedule, .1))]
    ScheduleSuspended(Suspension, String),
    /// A schedule that publishes to a queue is suspended. It is not named, because its name has its own permissions.
    #[error("a schedule that publishes to this queue is suspended; `dwell schedule list` shows which one, and why")]
    SourceSuspended,
    /// A queue's push is suspended. Contains the reason and the owner's name.
    #[error("push is suspended, because {}", .0.explain(WorkKind::Push, .1))]
    PushSuspended(Suspension, String),
    /// A schedule's messages cannot reach any queue.
    #[error("the schedule cannot publish because {0}")]
    Firings(DeadEnd),
    /// A queue's dead letters cannot reach any queue.
    #[error("dead letters will be lost because {0}")]
    DeadLetters(DeadEnd),
    /// A queue's dead letters cannot reach any queue, and accumulate until they can.
    #[error("dead letters will be retained in this queue because {0}")]
    Retaining(DeadEnd),
    /// A queue holds dead letters or delayed messages that could not be routed. Contains their number.
    #[error(
        "retained messages: {0}; they match no queue, would form a cycle or too many copies, or target a queue \
         that this queue's declarer may not write to; fix the route or the permission, or retry, move or recall them \
         with `--state retained`"
    )]
    Retained(u64),
    /// A queue is its own dead-letter target.
    #[error("the queue is its own dead-letter target: messages that expire or overflow cannot be dead-lettered")]
    OwnDeadLetters,
    /// A queue is configured to dead-letter messages on overflow, but has no dead-letter target.
    #[error(
        "the overflow policy is dead-letter-head, but no dead-letter target is set: messages that overflow will be lost"
    )]
    NoDeadLetters,
    /// An AMQP queue limits delivery attempts, but has no dead-letter target.
    #[error(
        "delivery attempts are limited, but no dead-letter target is set: messages that fail their last attempt will \
         be lost"
    )]
    ExhaustedLost,
    /// An exchange has no route to any queue.
    #[error("messages published to this exchange will be lost until a queue is bound to it")]
    Unbound,
    /// An exchange's alternate exchange does not exist or has no route to any queue.
    #[error("messages sent to the alternate exchange will be lost because {0}")]
    Alternate(DeadEnd),
    /// A binding's destination exchange has no route to any queue.
    #[error("messages routed through this binding will be lost because {0}")]
    Routed(DeadEnd),
}

/// The reason that messages cannot reach any queue.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
pub enum DeadEnd {
    /// The target queue does not exist.
    #[error("queue `{0}` does not exist")]
    NoQueue(String),
    /// The target exchange does not exist.
    #[error("exchange `{0}` does not exist")]
    NoExchange(String),
    /// The target exchange does not route the messages to any queue.
    #[error("exchange `{0}` has no matching route to a queue")]
    NoRoute(String),
}

/// A checker that follows message routes to find configuration problems. All checks share one work budget. Once the
/// budget is exhausted, unchecked routes are assumed to be valid.
#[derive(Debug)]
pub struct Inspector<'a> {
    state: &'a State,
    budget: usize,
}

impl Inspector<'_> {
    /// Creates an inspector for the current state of `machine`.
    pub fn new(machine: &Machine) -> Inspector<'_> {
        Inspector { state: &machine.state, budget: INSPECTION_COST_MAX }
    }

    /// Checks a queue's dead-letter configuration, its push and its schedules, and returns any problems found.
    pub fn queue(&mut self, queue: &QueueView) -> Vec<Problem> {
        let retained = (queue.counts.retained > 0).then_some(Problem::Retained(queue.counts.retained));
        // Only AMQP queues discard failures without being asked to.
        let settings = &queue.settings;
        let discards = settings.amqp.is_some() && settings.failed.is_none() && settings.dead_letter.is_none();
        let drops_exhausted = settings.attempts_max != 0 && discards;
        let exhausted = drops_exhausted.then_some(Problem::ExhaustedLost);
        let suspended = queue.push_suspension.map(|it| Problem::PushSuspended(it, queue.push_owner.clone()));
        let source = self.has_suspended_source(&queue.name).then_some(Problem::SourceSuspended);
        [self.dead_letter_route(queue), exhausted, retained, suspended, source].into_iter().flatten().collect()
    }

    fn has_suspended_source(&mut self, queue: &str) -> bool {
        let State { schedules, topology, queues, .. } = self.state;
        if schedules.forbidden_targeting(Some(queue)).next().is_some() {
            return true;
        }
        let Some(queue_id) = queues.names().get(queue) else { return false };
        for schedule in schedules.forbidden_targeting(None) {
            let Some(budget) = self.budget.checked_sub(1) else { break };
            self.budget = budget;
            let PublishMessage { exchange, routing_key, content, .. } = &schedule.row().definition.message;
            let reached = topology.route(exchange, &[routing_key], content.into(), &mut self.budget, |_| None);
            if reached.is_ok_and(|reached| reached.contains(queue_id)) {
                return true;
            }
        }
        false
    }

    fn dead_letter_route(&mut self, queue: &QueueView) -> Option<Problem> {
        let evicts_as_dead_letter = queue.settings.has_limit() && queue.settings.overflow() == Overflow::DeadLetterHead;
        let Some(dead_letter) = &queue.settings.dead_letter else {
            return evicts_as_dead_letter.then_some(Problem::NoDeadLetters);
        };
        let expires_or_evicts = queue.settings.message_ttl_ms > 0 || evicts_as_dead_letter;
        let is_own = dead_letter.routing_key.as_ref().is_some_and(|key| *key == queue.name);
        if expires_or_evicts && dead_letter.exchange.is_empty() && is_own {
            return Some(Problem::OwnDeadLetters);
        }
        // The headers of a dead-lettered message are not known in advance. Its routing key is known only if the queue
        // has a dead-letter routing key.
        let end = self.dead_end(&dead_letter.exchange, dead_letter.routing_key.as_deref(), None);
        end.map(if queue.settings.retains_dead_letters() { Problem::Retaining } else { Problem::DeadLetters })
    }

    /// Checks an exchange and its alternate exchange for routing problems.
    pub fn exchange(&mut self, exchange: &ExchangeView) -> Vec<Problem> {
        let unbound = self.dead_end(&exchange.name, None, None).map(|_| Problem::Unbound);
        let alternate = if exchange.alternate.is_empty() { &exchange.policy_alternate } else { &exchange.alternate };
        let alternate = match alternate.as_str() {
            "" => None,
            alternate => self.dead_end(alternate, None, None).map(Problem::Alternate),
        };
        unbound.into_iter().chain(alternate).collect()
    }

    /// Checks a binding for routing problems.
    pub fn binding(&mut self, binding: &Binding) -> Vec<Problem> {
        match binding.destination_kind() {
            DestinationKind::Queue => Vec::new(),
            DestinationKind::Exchange => {
                self.dead_end(&binding.destination, None, None).map(Problem::Routed).into_iter().collect()
            }
        }
    }

    /// Checks a newly declared schedule for configuration problems.
    pub fn declared_schedule(&mut self, schedule: &ScheduleView) -> Vec<Problem> {
        let never_due = match schedule.firings_left {
            Some(0) => Some(Problem::FiringLimit(schedule.definition.firings_max)),
            _ if schedule.is_dormant => Some(Problem::NeverOpen(schedule.definition.calendar.clone())),
            _ => is_finished(schedule).then_some(Problem::NeverDue),
        };
        let suspended = schedule.suspension.map(|it| Problem::ScheduleSuspended(it, schedule.owner.clone()));
        never_due.into_iter().chain(suspended).chain(self.firings(schedule)).collect()
    }

    /// Checks an existing schedule for configuration problems. No problems are reported for a schedule that has
    /// finished.
    pub fn schedule(&mut self, schedule: &ScheduleView) -> Vec<Problem> {
        let has_run = schedule.fired > 0 || schedule.skipped > 0;
        if has_run && is_finished(schedule) && !schedule.is_dormant {
            Vec::new()
        } else {
            self.declared_schedule(schedule)
        }
    }

    fn firings(&mut self, schedule: &ScheduleView) -> Option<Problem> {
        let message = &schedule.definition.message;
        let end = self.dead_end(&message.exchange, Some(&message.routing_key), Some((&message.content).into()));
        end.map(Problem::Firings)
    }

    /// Returns the reason why a message cannot reach any queue, or `None` if it may reach one. If `routing_key` or
    /// `headers` is `None`, all possible values are considered.
    fn dead_end(&mut self, exchange: &str, routing_key: Option<&str>, headers: Option<Headers<'_>>) -> Option<DeadEnd> {
        if exchange.is_empty() {
            let missing = routing_key.filter(|queue| !self.state.queues.names().contains_key(*queue));
            return missing.map(|queue| DeadEnd::NoQueue(queue.to_owned()));
        }
        let topology = &self.state.topology;
        let Some(first) = topology.find(exchange) else { return Some(DeadEnd::NoExchange(exchange.to_owned())) };
        let reaches = topology.may_reach(first, routing_key, headers, &mut self.budget);
        (!reaches).then(|| DeadEnd::NoRoute(exchange.to_owned()))
    }
}

fn is_finished(schedule: &ScheduleView) -> bool {
    schedule.next_due_ms == 0 && schedule.held_due_ms.is_empty() && !schedule.paused
}

#[cfg(test)]
mod tests {

    use super::*;
    use crate::MemoryStore;
    use crate::command::{Command, DeadLetter, DeclareExchange, DeclareQueue, ExchangeKind, QueueSettings};
    use crate::reply::Reply;

    struct Namespace {
        store: MemoryStore,
        machine: Machine,
    }

    impl Namespace {
        fn new() -> Namespace {
            let store = MemoryStore::default();
            let machine = Machine::open(&store).unwrap();
            Namespace { store, machine }
        }

        fn apply(&mut self, command: Command) {
            let applied = self.machine.apply(&mut self.store, 1, vec![command]).unwrap();
            assert!(!matches!(applied.replies[..], [Reply::Refused(_)]), "{applied:?}");
        }

        fn exchange(&mut self, exchange: &str, kind: ExchangeKind, alternate: &str) {
            let exchange = exchange.to_owned();
            let alternate = alternate.to_owned();
            self.apply(Command::DeclareExchange(DeclareExchange {
                exchange,
                kind: kind.into(),
                alternate,
                ..Default::default()
            }));
        }

        /// Declares a queue with the given dead-letter target.
        fn queue(&mut self, queue: &str, exchange: &str, routing_key: Option<&str>) {
            let dead_letter = DeadLetter { exchange: exchange.into(), routing_key: routing_key.map(str::to_owned) };
            self.declare(queue, QueueSettings { dead_letter: Some(dead_letter), ..QueueSettings::default() });
        }

        fn declare(&mut self, queue: &str, settings: QueueSettings) {
            self.apply(Command::DeclareQueue(DeclareQueue { queue: queue.into(), settings, ..Default::default() }));
        }

        fn bind(&mut self, exchange: &str, kind: DestinationKind, destination: &str, key: &str) -> Binding {
            let binding = Binding {
                exchange: exchange.into(),
                destination_kind: kind.into(),
                destination: destination.into(),
                routing_key: key.into(),
                ..Binding::default()
            };
            self.apply(Command::Bind(binding.clone()));
            binding
        }

        fn of_queue(&self, queue: &str) -> Vec<Problem> {
            Inspector::new(&self.machine).queue(&self.machine.queue(queue).unwrap())
        }

        fn of_exchange(&self, exchange: &str) -> Vec<Problem> {
            Inspector::new(&self.machine).exchange(&self.machine.exchanges(exchange, None, 1)[0])
        }
    }

    #[test]
    fn unroutable_dead_letters_are_reported_until_a_route_exists() {
        let mut namespace = Namespace::new();
        namespace.queue("by-key", "", Some("dead"));
        namespace.queue("by-exchange", "dlx", None);
        namespace.queue("by-both", "dlx", Some("k"));
        let problems = |namespace: &Namespace| {
            ["by-key", "by-exchange", "by-both"].map(|queue| namespace.of_queue(queue).pop().map(|of| of.to_string()))
        };
        let no_exchange = "dead letters will be retained in this queue because exchange `dlx` does not exist";
        let no_queue = "dead letters will be retained in this queue because queue `dead` does not exist";
        assert_eq!(problems(&namespace), [no_queue, no_exchange, no_exchange].map(|text| Some(text.to_owned())));
        namespace.exchange("dlx", ExchangeKind::Direct, "");
        namespace.queue("dead", "", None);
        let no_route = || {
            Some(
                "dead letters will be retained in this queue because exchange `dlx` has no matching route to a queue"
                    .to_owned(),
            )
        };
        assert_eq!(problems(&namespace), [None, no_route(), no_route()]);
        namespace.bind("dlx", DestinationKind::Queue, "dead", "other");
        assert_eq!(problems(&namespace), [None, None, no_route()], "a dead letter's own key may match the binding");
        namespace.bind("dlx", DestinationKind::Queue, "dead", "k");
        assert_eq!(problems(&namespace), [None, None, None]);
    }

    #[test]
    fn dead_lettering_to_the_same_queue_is_reported_if_messages_expire() {
        let mut namespace = Namespace::new();
        let dead_letter = Some(DeadLetter { exchange: String::new(), routing_key: Some("circle".into()) });
        let rejected = QueueSettings { dead_letter, ..QueueSettings::default() };
        let expiring = QueueSettings { message_ttl_ms: 5, ..rejected.clone() };
        namespace.declare("circle", expiring.clone());
        namespace.declare("other", expiring);
        assert_eq!(namespace.of_queue("circle"), [Problem::OwnDeadLetters]);
        assert_eq!(namespace.of_queue("other"), []);
        let mut namespace = Namespace::new();
        namespace.declare("circle", rejected);
        assert_eq!(namespace.of_queue("circle"), [], "returning rejected messages to their queue is a valid retry");
    }

    #[test]
    fn an_attempt_limit_without_a_dead_letter_target_is_reported() {
        for attempts_max in [1, 3] {
            let mut namespace = Namespace::new();
            let limited = QueueSettings { attempts_max, ..QueueSettings::default() };
            let dead_letter = Some(DeadLetter { exchange: String::new(), routing_key: Some("dead".into()) });
            namespace.declare("dead", QueueSettings::default());
            namespace.declare("native", limited.clone());
            namespace.declare("dropping", QueueSettings { amqp: Some(Default::default()), ..limited.clone() });
            namespace.declare("keeping", QueueSettings { dead_letter, ..limited });
            assert_eq!(namespace.of_queue("dropping"), [Problem::ExhaustedLost]);
            assert_eq!(namespace.of_queue("keeping"), []);
            assert_eq!(namespace.of_queue("native"), []);
            assert_eq!(namespace.of_queue("dead"), []);
        }
    }

    #[test]
    fn an_exchange_that_reaches_only_other_exchanges_is_reported() {
        let mut namespace = Namespace::new();
        namespace.exchange("first", ExchangeKind::Headers, "lost");
        let lost = DeadEnd::NoExchange("lost".into());
        assert_eq!(namespace.of_exchange("first"), [Problem::Unbound, Problem::Alternate(lost.clone())]);
        namespace.exchange("second", ExchangeKind::Topic, "");
        let onward = namespace.bind("first", DestinationKind::Exchange, "second", "");
        let back = namespace.bind("second", DestinationKind::Exchange, "first", "#");
        assert_eq!(namespace.of_exchange("second"), [Problem::Unbound]);
        let routed = |binding: &Binding| Inspector::new(&namespace.machine).binding(binding);
        assert_eq!(routed(&onward), [Problem::Routed(DeadEnd::NoRoute("second".into()))]);
        assert_eq!(routed(&back), [Problem::Routed(DeadEnd::NoRoute("first".into()))]);
        namespace.queue("q", "", None);
        namespace.bind("second", DestinationKind::Queue, "q", "a.*");
        assert_eq!(
            (namespace.of_exchange("second"), namespace.of_exchange("first")),
            (vec![], vec![Problem::Alternate(lost)])
        );
        assert_eq!(Inspector::new(&namespace.machine).binding(&onward), []);
    }

    #[test]
    fn an_inspector_reports_nothing_beyond_its_budget() {
        let mut namespace = Namespace::new();
        namespace.exchange("nowhere", ExchangeKind::Fanout, "");
        let view = namespace.machine.exchanges("", None, 1).remove(0);
        let mut inspector = Inspector { state: &namespace.machine.state, budget: 2 };
        let found = [(); 3].map(|()| inspector.exchange(&view).len());
        assert_eq!(found, [1, 0, 0]);
    }

    #[test]
    fn inspection_charges_each_binding_and_stops_at_the_first_queue() {
        let mut namespace = Namespace::new();
        namespace.declare("q", QueueSettings::default());
        for exchange in ["to-queue", "to-itself"] {
            namespace.exchange(exchange, ExchangeKind::Direct, "");
        }
        for routing_key in (0..100).map(|number| number.to_string()) {
            let binding =
                Binding { exchange: "to-queue".into(), destination: "q".into(), routing_key, ..Binding::default() };
            let exchange = "to-itself".into();
            let destination = "to-itself".into();
            let destination_kind = DestinationKind::Exchange.into();
            namespace.apply(Command::Bind(Binding { exchange, destination, destination_kind, ..binding.clone() }));
            namespace.apply(Command::Bind(binding));
        }
        let cost = |exchange| {
            let mut inspector = Inspector::new(&namespace.machine);
            inspector.dead_end(exchange, None, None);
            INSPECTION_COST_MAX - inspector.budget
        };
        assert_eq!([cost("to-queue"), cost("to-itself")], [2, 101]);
    }
}
