//! Checks that permissions hold by every route, over random topologies and permissions.
//!
//! `root` has all permissions and `eve` has random ones. Their requests pass through the real requirements, validation
//! and state machine. Each body names its publisher, and `eve` reuses the IDs of `root`'s messages.

mod scenario;
mod world;

use std::collections::{BTreeMap, BTreeSet};

use dwell_machine::{Browse, ConflictAction, HOLDING_QUEUE_SUFFIX, MessageState, MessageView};
use proptest::prelude::*;
use proptest::strategy::ValueTree as _;
use proptest::test_runner::{TestCaseResult, TestRunner};

use self::scenario::{ALL_QUEUES, EXCHANGES, Grants, NAMES, Name, Op, QUEUES, User, scenario};
use self::world::{Flaw, World};

/// The messages of `root`, by queue and sequence number.
type Snapshot = BTreeMap<(Name, u64), MessageView>;

impl World {
    fn snapshot(&self) -> Snapshot {
        let mut snapshot = Snapshot::new();
        for &name in ALL_QUEUES {
            for state in [MessageState::Scheduled, MessageState::Ready, MessageState::Leased, MessageState::Retained] {
                let filter = Default::default();
                let cursor = Default::default();
                let browse = Browse { queue: name.into(), state, filter, cursor, limit: usize::MAX, with_bodies: true };
                let Ok(page) = self.machine.browse(&self.store, &browse).unwrap() else { break };
                let own = page.messages.into_iter().filter(|it| it.record.content.body == "root");
                // A held message is judged in its holding queue, because bindings decide where else it shows.
                let id = self.machine.queue(name).unwrap().id;
                let own = own.filter(|it| dwell_machine::read_message(&self.store, id, it.sequence).unwrap().is_some());
                snapshot.extend(own.map(|it| ((name, it.sequence), it)));
            }
        }
        snapshot
    }

    /// Checks that `eve` can read a message only if `root`'s own routes lead it to a name that she may read.
    fn check_read(&self, snapshot: &Snapshot) -> TestCaseResult {
        for ((queue, _), message) in snapshot.iter().filter(|((queue, _), _)| self.grants.read.contains(queue)) {
            let id: usize = message.record.content.message_id.parse().unwrap();
            let mut reached = BTreeSet::from_iter(self.published_to[id].iter().copied());
            for _ in NAMES {
                let next: Vec<_> = self.routes.iter().filter(|it| reached.contains(it.0)).map(|it| it.1).collect();
                reached.extend(next);
            }
            prop_assert!(self.grants.read.iter().any(|it| reached.contains(it)), "eve reads {id} from {queue}");
        }
        Ok(())
    }

    /// Returns each holding queue with messages, paired with each queue that it has a route to. Leaves out the queues that
    /// `eve` may empty.
    fn protected_routes(&self, snapshot: &Snapshot) -> BTreeSet<(Name, Name)> {
        let is_protected = |queue: &Name| !self.grants.recall.contains(queue) && !self.grants.configure.contains(queue);
        let mut routes = BTreeSet::new();
        for holding in BTreeSet::from_iter(snapshot.keys().map(|(queue, _)| *queue).filter(is_protected)) {
            let mut reached = BTreeSet::from_iter(holding.strip_suffix(HOLDING_QUEUE_SUFFIX).map(String::from));
            for _ in EXCHANGES {
                for exchange in reached.clone().iter().filter_map(|name| self.machine.exchange(name)) {
                    let bindings = self.machine.bindings(Some(&exchange.name), 0).into_iter().flatten();
                    reached.extend(bindings.map(|(_, binding)| binding.destination.clone()));
                    reached.extend([exchange.alternate, exchange.policy_alternate]);
                }
            }
            let queues = QUEUES.iter().copied().filter(is_protected).filter(|queue| reached.contains(*queue));
            routes.extend(queues.filter(|queue| !self.grants.read.contains(queue)).map(|queue| (holding, queue)));
        }
        routes
    }

    /// Checks that an operation changed no message in a queue on which `eve` lacks the recall permission.
    fn check_recall(&self, (user, op): &(User, Op), before: &Snapshot, after: &Snapshot) -> TestCaseResult {
        let has = |names: &[Name], queue: Name| *user == User::Root || names.contains(&queue);
        let is_protected = |queue: &Name| !self.grants.recall.contains(queue);
        let is_limited = |queue: Name| self.machine.queue(queue).is_some_and(|it| it.settings.messages_max > 0);
        for (&(queue, sequence), old) in before.iter().filter(|((queue, _), _)| is_protected(queue)) {
            let id = &old.record.content.message_id;
            let is_in = |queue: Name| after.iter().any(|(at, it)| at.0 == queue && it.record.content.message_id == *id);
            let is_unchanged = after.get(&(queue, sequence)).is_some_and(|new| new.due_at_ms == old.due_at_ms);
            let is_exception = match op {
                Op::RecreateQueue(name, _) => *name == queue && has(&self.grants.configure, queue),
                Op::Purge(name) => *name == queue && old.state == MessageState::Ready && has(&self.grants.read, queue),
                Op::Nack { reject } => *reject && old.state == MessageState::Leased && has(&self.grants.read, queue),
                _ => false,
            };
            let is_expired = (1..=self.now_ms).contains(&old.expires_at_ms);
            let is_evicted = is_limited(queue) && (old.state == MessageState::Ready || matches!(op, Op::Wait));
            // Only another copy of the same message has `root`'s body and this ID.
            let is_replaced_by_copy = old.record.conflict_action.is_some() && is_in(queue);
            let is_waiting = old.state != MessageState::Retained;
            if is_unchanged || is_exception || is_expired || is_evicted || is_replaced_by_copy || !is_waiting {
                continue;
            }
            let exchange = queue.strip_suffix(HOLDING_QUEUE_SUFFIX).filter(|_| old.due_at_ms <= self.now_ms);
            prop_assert!(exchange.is_some(), "{op:?} changed {id} in {queue}");
            // A message with `keep` asks to be discarded in favor of any other.
            if old.record.conflict_action == Some(ConflictAction::Keep.into()) {
                continue;
            }
            let bindings = self.machine.bindings(exchange, 0).into_iter().flatten();
            for bound in bindings.filter_map(|(_, binding)| QUEUES.iter().find(|name| **name == binding.destination)) {
                prop_assert!(!is_protected(bound) || is_limited(bound) || is_in(bound), "{id} never reached {bound}");
            }
        }
        Ok(())
    }
}

fn check((grants, steps): (Grants, Vec<(User, Op)>), flaw: Option<Flaw>) -> TestCaseResult {
    let mut world = World::new(grants, flaw);
    let mut before = Snapshot::new();
    for step in &steps {
        world.record_routes(step.0, &step.1);
        let routes = world.protected_routes(&before);
        world.run(step.0, &step.1);
        if step.0 == User::Eve {
            prop_assert!(routes.is_subset(&world.protected_routes(&before)), "{step:?} cut off one of {routes:?}");
        }
        let after = world.snapshot();
        world.check_read(&after)?;
        world.check_recall(step, &before, &after)?;
        before = after;
    }
    Ok(())
}

proptest! {
    #[test]
    fn permissions_hold_by_every_route(scenario in scenario()) {
        check(scenario, None)?;
    }
}

#[test]
fn the_property_fails_without_any_one_check() {
    for (flaw, symptom) in [
        (Flaw::NoRecallPattern, "changed"),
        (Flaw::NoReadOnRouteSource, "eve reads"),
        (Flaw::UncheckedRouteRemoval, "cut off"),
    ] {
        let mut runner = TestRunner::deterministic();
        let scenario = scenario();
        let mut failures =
            (0..1024).filter_map(|_| check(scenario.new_tree(&mut runner).unwrap().current(), Some(flaw)).err());
        assert!(failures.any(|failure| failure.to_string().contains(symptom)), "{flaw:?} went unnoticed");
    }
}
