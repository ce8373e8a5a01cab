//! What is wrong with a queue, an exchange, a binding or a schedule as things are: where messages would be lost unseen.
//!
//! All of it may change at any time, so that nothing of it is a reason to refuse a declaration.

use crate::command::{Binding, DestinationKind, Overflow};
use crate::machine::Machine;
use crate::routing::Headers;
use crate::topology::Bound;
use crate::view::{ExchangeView, QueueView, ScheduleView};

/// Bindings that an [`Inspector`] looks at: some milliseconds.
const LOOKS_MAX: usize = 50_000;

/// Why messages are lost as things are.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
pub enum Problem {
    /// Of a schedule: no due time is to come.
    #[error("it is never due: all its due times are past, or none lies between its start and its end")]
    NeverDue,
    /// Of a schedule, by the name of the user who declared it.
    #[error("its user `{0}` was removed: it does not fire until somebody else declares it")]
    Orphaned(String),
    /// Of a schedule.
    #[error("{0}: what fires before it does goes nowhere")]
    Firings(DeadEnd),
    /// Of a queue.
    #[error("{0}: dead letters before it does are lost")]
    DeadLetters(DeadEnd),
    /// Of a queue whose dead letters come back to it.
    #[error(
        "its dead letters go to itself: what expires in it, or has to make room, is lost, since it would only do so again"
    )]
    OwnDeadLetters,
    /// Of a queue that is to make dead letters of what has to make room.
    #[error(
        "it has the overflow policy dead-letter-head, and no place for dead letters: what has to make room is lost"
    )]
    NoDeadLetters,
    /// Of an exchange.
    #[error("no queue is bound to it: what is published to it before one is goes nowhere")]
    Unbound,
    /// Of an exchange with an alternate one.
    #[error("{0}: what this exchange has no queue for before it does is lost")]
    Alternate(DeadEnd),
    /// Of a binding to an exchange.
    #[error("{0}: what this binding passes on before it does goes nowhere")]
    PassedOn(DeadEnd),
}

/// Where messages do not get on.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
pub enum DeadEnd {
    /// They go to a queue that is not there.
    #[error("queue `{0}` does not exist")]
    NoQueue(String),
    /// They go to an exchange that is not there.
    #[error("exchange `{0}` does not exist")]
    NoExchange(String),
    /// They go to an exchange that has no queue for them.
    #[error("exchange `{0}` finds no queue")]
    NoRoute(String),
}

/// Looks for problems. What it looks at is bounded over all that it is asked: what comes after that is taken to be in order.
#[derive(Debug)]
pub struct Inspector<'a> {
    machine: &'a Machine,
    looks: usize,
}

impl Inspector<'_> {
    /// Knows the machine as it is now.
    pub fn new(machine: &Machine) -> Inspector<'_> {
        Inspector { machine, looks: LOOKS_MAX }
    }

    /// Of a queue.
    pub fn queue(&mut self, queue: &QueueView) -> Vec<Problem> {
        let pushes_out_letters = queue.settings.has_limit() && queue.settings.overflow() == Overflow::DeadLetterHead;
        let Some(dead_letter) = &queue.settings.dead_letter else {
            return pushes_out_letters.then_some(Problem::NoDeadLetters).into_iter().collect();
        };
        let dies_by_itself = queue.settings.message_ttl_ms > 0 || pushes_out_letters;
        // Without a key they stay here, too.
        let is_own = dead_letter.routing_key.as_ref().is_none_or(|key| *key == queue.name);
        if dies_by_itself && dead_letter.exchange.is_empty() && is_own {
            return vec![Problem::OwnDeadLetters];
        }
        // Their headers are their own, and so is their key unless the queue names one.
        let end = self.dead_end(&dead_letter.exchange, dead_letter.routing_key.as_deref(), None);
        end.map(Problem::DeadLetters).into_iter().collect()
    }

    /// Of an exchange.
    pub fn exchange(&mut self, exchange: &ExchangeView) -> Vec<Problem> {
        let unbound = self.dead_end(&exchange.name, None, None).map(|_| Problem::Unbound);
        let alternate = match exchange.alternate.as_str() {
            "" => None,
            alternate => self.dead_end(alternate, None, None).map(Problem::Alternate),
        };
        unbound.into_iter().chain(alternate).collect()
    }

    /// Of a binding.
    pub fn binding(&mut self, binding: &Binding) -> Vec<Problem> {
        match Bound::kind(binding) {
            DestinationKind::Queue => Vec::new(),
            DestinationKind::Exchange => {
                self.dead_end(&binding.destination, None, None).map(Problem::PassedOn).into_iter().collect()
            }
        }
    }

    /// Of a schedule that was just declared.
    pub fn declared_schedule(&mut self, schedule: &ScheduleView) -> Vec<Problem> {
        let never_due = is_over(schedule).then_some(Problem::NeverDue);
        let orphaned = self.machine.is_gone(&schedule.owner).then(|| Problem::Orphaned(schedule.owner.clone()));
        never_due.into_iter().chain(orphaned).chain(self.firings(schedule)).collect()
    }

    /// Of a schedule that has stood for a while: to have come to its end is no problem.
    pub fn schedule(&mut self, schedule: &ScheduleView) -> Vec<Problem> {
        let has_run = schedule.fired > 0 || schedule.skipped > 0;
        if has_run && is_over(schedule) { Vec::new() } else { self.declared_schedule(schedule) }
    }

    fn firings(&mut self, schedule: &ScheduleView) -> Option<Problem> {
        let message = &schedule.definition.message;
        let end = self.dead_end(&message.exchange, Some(&message.routing_key), Some((&message.content).into()));
        end.map(Problem::Firings)
    }

    /// Why no message of which so much is known reaches a queue. None: some may.
    fn dead_end(&mut self, exchange: &str, routing_key: Option<&str>, headers: Option<Headers<'_>>) -> Option<DeadEnd> {
        if exchange.is_empty() {
            let missing = routing_key.filter(|queue| !self.machine.queue_names.contains_key(*queue));
            return missing.map(|queue| DeadEnd::NoQueue(queue.to_owned()));
        }
        let topology = &self.machine.topology;
        let Some(first) = topology.find(exchange) else { return Some(DeadEnd::NoExchange(exchange.to_owned())) };
        let reaches = topology.may_reach(first, routing_key, headers, &mut self.looks);
        (!reaches).then(|| DeadEnd::NoRoute(exchange.to_owned()))
    }
}

fn is_over(schedule: &ScheduleView) -> bool {
    schedule.next_due_ms == 0 && schedule.held_due_ms.is_empty() && !schedule.paused
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::command::{Command, DeadLetter, DeclareExchange, DeclareQueue, ExchangeKind, QueueSettings};
    use crate::reply::Reply;
    use crate::store::MemoryStore;

    struct Namespace {
        store: MemoryStore,
        machine: Machine,
    }

    impl Namespace {
        fn new() -> Namespace {
            let store = MemoryStore::default();
            let machine = Machine::open(&store).unwrap();
            let mut namespace = Namespace { store, machine };
            namespace.apply(Command::adopt_current_format());
            namespace
        }

        fn apply(&mut self, command: Command) {
            let applied = self.machine.apply(&mut self.store, 1, vec![command]).unwrap();
            assert!(!matches!(applied.replies[..], [Reply::Refused(_)]), "{applied:?}");
        }

        fn exchange(&mut self, exchange: &str, kind: ExchangeKind, alternate: &str) {
            let (exchange, alternate) = (exchange.to_owned(), alternate.to_owned());
            self.apply(Command::DeclareExchange(DeclareExchange {
                exchange,
                kind: kind.into(),
                alternate,
                ..Default::default()
            }));
        }

        /// A queue whose dead letters go there.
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
    fn dead_letters_that_go_nowhere_are_a_problem_until_they_go_somewhere() {
        let mut namespace = Namespace::new();
        namespace.queue("by-key", "", Some("dead"));
        namespace.queue("by-exchange", "dlx", None);
        namespace.queue("by-both", "dlx", Some("k"));
        let problems = |namespace: &Namespace| {
            ["by-key", "by-exchange", "by-both"].map(|queue| namespace.of_queue(queue).pop().map(|of| of.to_string()))
        };
        let no_exchange = "exchange `dlx` does not exist: dead letters before it does are lost";
        let no_queue = "queue `dead` does not exist: dead letters before it does are lost";
        assert_eq!(problems(&namespace), [no_queue, no_exchange, no_exchange].map(|text| Some(text.to_owned())));
        namespace.exchange("dlx", ExchangeKind::Direct, "");
        namespace.queue("dead", "", None);
        let no_route = || Some("exchange `dlx` finds no queue: dead letters before it does are lost".to_owned());
        assert_eq!(problems(&namespace), [None, no_route(), no_route()]);
        namespace.bind("dlx", DestinationKind::Queue, "dead", "other");
        assert_eq!(problems(&namespace), [None, None, no_route()], "a letter may have the key that is bound");
        namespace.bind("dlx", DestinationKind::Queue, "dead", "k");
        assert_eq!(problems(&namespace), [None, None, None]);
    }

    #[test]
    fn dead_letters_to_the_queue_that_they_come_from_are_a_problem_if_they_die_by_themselves() {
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
        assert_eq!(namespace.of_queue("circle"), [], "who rejects a message may want to see it again");
    }

    #[test]
    fn an_exchange_that_leads_to_no_queue_is_a_problem_however_many_it_leads_to() {
        let mut namespace = Namespace::new();
        namespace.exchange("first", ExchangeKind::Headers, "lost");
        let lost = DeadEnd::NoExchange("lost".into());
        assert_eq!(namespace.of_exchange("first"), [Problem::Unbound, Problem::Alternate(lost.clone())]);
        namespace.exchange("second", ExchangeKind::Topic, "");
        let onward = namespace.bind("first", DestinationKind::Exchange, "second", "");
        let back = namespace.bind("second", DestinationKind::Exchange, "first", "#");
        assert_eq!(namespace.of_exchange("second"), [Problem::Unbound]);
        let passed_on = |binding: &Binding| Inspector::new(&namespace.machine).binding(binding);
        assert_eq!(passed_on(&onward), [Problem::PassedOn(DeadEnd::NoRoute("second".into()))]);
        assert_eq!(passed_on(&back), [Problem::PassedOn(DeadEnd::NoRoute("first".into()))]);
        namespace.queue("q", "", None);
        namespace.bind("second", DestinationKind::Queue, "q", "a.*");
        assert_eq!(
            (namespace.of_exchange("second"), namespace.of_exchange("first")),
            (vec![], vec![Problem::Alternate(lost)])
        );
        assert_eq!(Inspector::new(&namespace.machine).binding(&onward), []);
    }

    #[test]
    fn what_an_inspector_has_no_time_for_is_taken_to_be_in_order() {
        let mut namespace = Namespace::new();
        namespace.exchange("nowhere", ExchangeKind::Fanout, "");
        let view = namespace.machine.exchanges("", None, 1).remove(0);
        let mut inspector = Inspector { machine: &namespace.machine, looks: 2 };
        let found = [(); 3].map(|()| inspector.exchange(&view).len());
        assert_eq!(found, [1, 0, 0]);
    }

    #[test]
    fn every_binding_that_is_looked_at_counts_and_the_first_to_a_queue_is_the_last() {
        let mut namespace = Namespace::new();
        namespace.declare("q", QueueSettings::default());
        for exchange in ["to-queue", "to-itself"] {
            namespace.exchange(exchange, ExchangeKind::Direct, "");
        }
        for routing_key in (0..100).map(|number| number.to_string()) {
            let binding =
                Binding { exchange: "to-queue".into(), destination: "q".into(), routing_key, ..Binding::default() };
            let (exchange, destination, destination_kind) =
                ("to-itself".into(), "to-itself".into(), DestinationKind::Exchange.into());
            namespace.apply(Command::Bind(Binding { exchange, destination, destination_kind, ..binding.clone() }));
            namespace.apply(Command::Bind(binding));
        }
        let cost = |exchange| {
            let mut inspector = Inspector::new(&namespace.machine);
            inspector.dead_end(exchange, None, None);
            LOOKS_MAX - inspector.looks
        };
        assert_eq!([cost("to-queue"), cost("to-itself")], [2, 101]);
    }
}
