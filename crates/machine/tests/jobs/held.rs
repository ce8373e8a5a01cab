//! The messages that a delayed exchange holds, seen from their destination queue.

use bytes::Bytes;
use dwell_machine::MutationOutcome::{Done, Held, Leased, Recalled, Replaced, RetryCancelled, Routed, Unknown};
use dwell_machine::*;

use crate::jobs::fixture::*;

pub const HOLDING: &str = "later@delayed";

/// Returns a node whose delayed exchange routes the key `jobs` to each of `queues`.
pub fn delayed(kind: ExchangeKind, queues: &[&str]) -> Node {
    let mut node = Node::plain();
    node.apply(Command::DeclareQueue(DeclareQueue { queue: "other".into(), ..Default::default() }));
    let exchange = "later".into();
    let alternate = "rest".into();
    let kind = kind.into();
    node.apply(Command::DeclareExchange(DeclareExchange {
        exchange,
        kind,
        alternate,
        routes_when_due: true,
        ..Default::default()
    }));
    for queue in queues {
        node.apply(Command::Bind(binding("later", queue)));
    }
    node
}

pub fn later(message: PublishMessage, delay_ms: u64) -> PublishMessage {
    PublishMessage { exchange: "later".into(), delay_ms, ..message }
}

pub fn binding(from: &str, to: &str) -> Binding {
    Binding { exchange: from.into(), destination: to.into(), routing_key: QUEUE.into(), ..Default::default() }
}

pub fn astray(delay_ms: u64) -> PublishMessage {
    PublishMessage { routing_key: "typo".into(), ..later(named("astray"), delay_ms) }
}

fn counts(node: &Node, queue: &str) -> Counts {
    node.machine.queue(queue).unwrap().counts
}

/// Returns the number of messages due within an hour and whether it is exact. Forecast and timeline must agree.
fn upcoming(node: &Node) -> (u64, bool) {
    let due = node.machine.forecast(&node.store, QUEUE, 0, &[HOUR_MS]).unwrap().unwrap().due[0];
    let periods = Periods::covering(0..HOUR_MS, CalendarUnit::Minute, node.machine.zones(), "UTC").unwrap();
    let mut scan = TimelineScan::new(Some(QUEUE.into()), periods);
    let timeline = scan.step(&node.machine, &node.store, |_| true).unwrap().unwrap();
    assert_eq!(
        (timeline.buckets.iter().map(|it| it.messages).sum(), !timeline.messages_estimated),
        (due.messages, due.exact)
    );
    (due.messages, due.exact)
}

fn by_handle(node: &mut Node, queue: &str, mutation: Mutation) -> MutationOutcome {
    let command = Mutate { queue: queue.into(), sequences: vec![1], mutation: Some(mutation), ..Default::default() };
    let Reply::Mutated { outcomes, .. } = node.apply(Command::Mutate(command)) else { panic!() };
    outcomes[0].1
}

#[derive(Debug, Clone, Copy)]
enum Way {
    Id,
    Handle,
    Filter,
}

const WAYS: [Way; 3] = [Way::Id, Way::Handle, Way::Filter];

/// Applies a mutation to the message `m` in the main queue. Returns the holding queue that the answer names, or `None`
/// if the answer is `done`.
fn try_mutation(node: &mut Node, way: Way, mutation: Mutation, recall_pattern: Option<&str>) -> Option<String> {
    let queue = QUEUE.to_owned();
    let mutation = Some(mutation);
    let recall_pattern = recall_pattern.map(String::from);
    let command = match way {
        Way::Id => Command::MutateById(MutateById {
            queue,
            message_id: "m".into(),
            mutation,
            recall_pattern,
            ..Default::default()
        }),
        Way::Handle => {
            Command::Mutate(Mutate { queue, sequences: vec![1], mutation, recall_pattern, ..Default::default() })
        }
        Way::Filter => {
            let command = MutateMatching { queue, mutation, recall_pattern, ..Default::default() };
            let mut counts = node.bulk(Command::MutateMatching(command));
            assert_eq!((counts.mutated + counts.skipped.held, counts.unchanged), (1, 0));
            return counts.holding_queues.pop_first();
        }
    };
    let Reply::Mutated { outcomes, mut held, .. } = node.apply(command) else { panic!() };
    assert_eq!(outcomes, [(1, if held.is_empty() { Done } else { Held })]);
    held.pop().map(|it| it.holding_queue)
}

fn redeclare(node: &mut Node) {
    node.apply(Command::DeleteQueue(DeleteQueue { queue: QUEUE.into(), ..Default::default() }));
    node.apply(declare(QUEUE, QueueSettings::default()));
    node.apply(Command::Bind(binding("later", QUEUE)));
}

#[test]
fn a_recall_or_reschedule_in_the_only_destination_acts_on_the_held_message() {
    for (mutation, times) in [(RECALL, &[][..]), (postpone(2), &[2]), (postpone(500), &[500])] {
        for way in WAYS {
            let mut node = delayed(ExchangeKind::Direct, &[QUEUE]);
            node.publish([later(member("m"), 100)]);
            assert_eq!(try_mutation(&mut node, way, mutation, Some("jobs|later@delayed")), None);
            assert_eq!([QUEUE, HOLDING].map(|it| counts(&node, it).scheduled), [0, times.len() as u64]);
            // The change belongs to the message, so it outlives the queue.
            redeclare(&mut node);
            node.reopen();
            node.start_worker(10);
            node.run_until(1000);
            assert_eq!(node.times(), times, "{way:?}");
            assert_eq!((node.rows(Table::Messages), node.rows(Table::Versions)), (0, 0));
        }
    }
}

#[test]
fn any_other_mutation_in_a_destination_changes_nothing_and_names_the_holding_queue() {
    for (queues, mutation, pattern) in [
        (&[QUEUE, "other"][..], RECALL, None),
        (&[QUEUE, "other"], postpone(500), None),
        (&[QUEUE], EXPIRE, None),
        // Binding a queue gives no power over the messages of an exchange.
        (&[QUEUE], RECALL, Some(QUEUE)),
        (&[QUEUE], postpone(500), Some(QUEUE)),
    ] {
        for way in WAYS {
            let mut node = delayed(ExchangeKind::Direct, queues);
            node.start_worker(10);
            node.publish([later(member("m"), 100)]);
            let before = node.store.clone();
            assert_eq!(try_mutation(&mut node, way, mutation, pattern).as_deref(), Some(HOLDING));
            assert_eq!(node.store, before);
            node.run_until(1000);
            assert_eq!((node.times(), counts(&node, "other").ready), (vec![100], queues.len() as u64 - 1));
        }
    }
}

#[test]
fn a_move_or_retry_reports_that_it_has_left_a_held_message() {
    let mut node = delayed(ExchangeKind::Direct, &[QUEUE]);
    node.publish([later(named("m"), 100)]);
    let counts = node.bulk(move_all(QUEUE, "other"));
    assert_eq!((counts.mutated, counts.skipped.held), (0, 1));
    assert_eq!(by_handle(&mut node, QUEUE, RETRY), Held);
}

#[test]
fn a_recall_that_leaves_a_held_message_does_not_affect_its_routing() {
    let mut node = delayed(ExchangeKind::Direct, &[QUEUE, "other"]);
    node.start_worker(10);
    node.publish([later(named("m"), 100), PublishMessage { delay_ms: 50, ..named("m") }]);
    assert_eq!(node.recall("m"), [Held, Done]);
    node.run_until(1000);
    assert_eq!(node.times(), [100]);
}

#[test]
fn a_repeated_request_names_the_holding_queue_again() {
    let mut node = delayed(ExchangeKind::Direct, &[QUEUE, "other"]);
    node.publish([later(named("m"), 100)]);
    let producer = Some(ProducerSequence { producer_id: "p".into(), sequence: 1, ..Default::default() });
    let recall =
        Mutate { queue: QUEUE.into(), sequences: vec![1], mutation: Some(RECALL), producer, ..Default::default() };
    for _ in 0..2 {
        let Reply::Mutated { held, .. } = node.apply(Command::Mutate(recall.clone())) else { panic!() };
        assert_eq!(held, [HeldMessages { holding_queue: HOLDING.into(), sequences: vec![1] }]);
        node.reopen();
    }
}

#[test]
fn a_destination_remembers_the_recall_of_a_held_message() {
    let mut node = delayed(ExchangeKind::Fanout, &[QUEUE]);
    node.publish([later(named("m"), 100)]);
    assert_eq!([postpone(500), RECALL, RECALL].map(|it| by_handle(&mut node, QUEUE, it)), [Done, Done, Recalled]);
    assert_eq!((node.recall("m"), upcoming(&node)), (vec![Recalled], (0, true)));
    let history = node.machine.history(&node.store, QUEUE, HistorySubject::MessageId("m"), None).unwrap().unwrap();
    assert_eq!(history.events[0].kind(), HistoryEventKind::Recalled);
}

#[test]
fn a_rescheduled_message_stays_subject_to_its_exchange() {
    let rescheduled = |message| {
        let mut node = delayed(ExchangeKind::Direct, &[QUEUE]);
        node.start_worker(10);
        node.publish([later(message, 100)]);
        assert_eq!(by_handle(&mut node, QUEUE, postpone(200)), Done);
        node
    };
    let unique = |body| PublishMessage { dedupe_id: "d".into(), unique: true, ..job(body) };
    for (first, second, expected) in [
        (unique("old"), unique("new"), ("old", 200)),
        (keyed(ConflictAction::Keep, "old", 0), keyed(ConflictAction::ReplaceDueTime, "new", 0), ("old", 500)),
        (replacing("old", 0), replacing("new", 0), ("new", 500)),
    ] {
        let mut node = rescheduled(first);
        node.publish([later(second, 500)]);
        node.run_until(1000);
        assert_eq!(node.starts(), [expected]);
    }
    let mut node = rescheduled(named("m"));
    assert_eq!(node.bulk(Command::MutateMatching(all_of(HOLDING, RECALL))).mutated, 1);
    node.run_until(1000);
    assert!(node.times().is_empty());
}

#[test]
fn a_recall_in_the_destination_frees_the_deduplication_id() {
    let mut node = delayed(ExchangeKind::Direct, &[QUEUE]);
    node.start_worker(10);
    let message = later(PublishMessage { dedupe_id: "d".into(), ..named("m") }, 100);
    node.publish([message.clone()]);
    assert_eq!(node.recall("m"), [Done]);
    node.publish([message]);
    node.run_until(1000);
    assert_eq!(node.times(), [100]);
}

#[test]
fn the_conflict_action_of_a_direct_publish_decides_when_the_held_message_is_routed() {
    for (action, expected) in [
        (ConflictAction::Keep, ("key", 100)),
        (ConflictAction::ReplaceDueTime, ("key", 300)),
        (ConflictAction::Replace, ("new", 300)),
    ] {
        let mut node = delayed(ExchangeKind::Direct, &[QUEUE]);
        node.start_worker(10);
        node.publish([later(named("key"), 100)]);
        assert_eq!(node.upsert(keyed(action, "new", 300)).outcome(), ConflictOutcome::Inserted);
        node.run_until(1000);
        assert_eq!(node.starts(), [expected]);
    }
}

#[test]
fn a_queue_is_not_empty_while_messages_are_held_for_it() {
    let mut node = delayed(ExchangeKind::Direct, &[QUEUE]);
    let delete = || Command::DeleteQueue(DeleteQueue { queue: QUEUE.into(), if_empty: true, ..Default::default() });
    node.publish([astray(50), later(named("m"), 100)]);
    let refusal = Refusal::QueueAwaitsHeld { queue: QUEUE.into(), holding_queue: HOLDING.into(), is_certain: true };
    assert_eq!(node.refusal(delete()), refusal);
    node.recall("m");
    node.apply(delete());
}

#[test]
fn an_idle_queue_is_kept_for_its_held_messages_unless_it_discards() {
    for (message, idle_discards, is_kept) in [
        (later(named("a"), HOUR_MS), false, true),
        (later(named("a"), HOUR_MS), true, false),
        (astray(HOUR_MS), false, false),
    ] {
        let mut node = delayed(ExchangeKind::Direct, &[]);
        node.apply(declare("idle", QueueSettings { idle_ttl_ms: 60_000, idle_discards, ..Default::default() }));
        node.apply(Command::Bind(binding("later", "idle")));
        node.publish([message]);
        node.run_until(2 * HOUR_MS);
        assert_eq!(node.machine.queue("idle").map(|it| it.counts.ready), is_kept.then_some(1));
    }
}

#[test]
fn only_its_exchange_fills_a_holding_queue() {
    let mut node = delayed(ExchangeKind::Direct, &[QUEUE]);
    let refusal = Refusal::HoldingQueueTarget { queue: HOLDING.into() };
    let message = PublishMessage { routing_key: HOLDING.into(), ..job("a") };
    let producer = Some(ProducerSequence { producer_id: "p".into(), sequence: 1, ..Default::default() });
    let publish = Command::Publish(Publish { messages: vec![message.clone()], producer });
    for command in [publish.clone(), publish, Command::Bind(binding("later", HOLDING))] {
        assert_eq!(node.refusal(command), refusal);
    }
    assert_eq!(node.publish([PublishMessage { independent: true, ..message }]), [PublishResult::Unroutable]);

    node.update("dead_letter", dead_letters_to(HOLDING));
    node.publish([job("b")]);
    node.receive(1);
    node.reject(0);
    assert_eq!((counts(&node, QUEUE).retained, counts(&node, HOLDING)), (1, Counts::default()));
}

#[test]
fn a_bulk_reschedule_keeps_the_order_of_held_and_direct_members_of_a_group() {
    let ids = ["a1", "a2", "a3", "a4"];
    for pattern in 0..81_u64 {
        for (delay_ms, lateness_ms, has_worker) in
            [(0, 0, true), (HOUR_MS, 0, true), (HOUR_MS, 7, true), (HOUR_MS, 7, false)]
        {
            let mut node = delayed(ExchangeKind::Direct, &[QUEUE]);
            let second = DeclareExchange { exchange: "second".into(), routes_when_due: true, ..Default::default() };
            node.apply(Command::DeclareExchange(second));
            node.apply(Command::Bind(binding("second", QUEUE)));
            node.lateness_ms = lateness_ms;
            for index in (0..4).rev() {
                let exchange = ["", "later", "second"][(pattern / 3_u64.pow(index) % 3) as usize].into();
                let delay_ms = 1000 * u64::from(index + 1);
                node.publish([PublishMessage { exchange, delay_ms, ..member(ids[index as usize]) }]);
            }
            if has_worker {
                node.start_worker(9);
            }
            node.apply(Command::MutateMatching(all_of(QUEUE, postpone(delay_ms))));
            node.run_until(2 * HOUR_MS);
            if !has_worker {
                node.reopen();
                node.start_worker(9);
            }
            assert_eq!(node.bodies(), ids, "pattern {pattern}, delay {delay_ms}, lateness {lateness_ms}");
        }
    }
}

#[test]
fn a_holding_queue_can_be_neither_declared_nor_paused() {
    let mut node = delayed(ExchangeKind::Direct, &[QUEUE]);
    for queue in [HOLDING, "unrelated@delayed"] {
        let refusal = node.refusal(declare(queue, QueueSettings::default()));
        assert_eq!(refusal, Refusal::QueueNameReserved { queue: queue.into() });
    }
    let settings = QueueSettings { paused: true, ..Default::default() };
    let pause = UpdateQueue { queue: HOLDING.into(), settings, fields: vec!["paused".into()] };
    assert_eq!(node.refusal(Command::UpdateQueue(pause)), Refusal::HoldingQueuePaused { queue: HOLDING.into() });
    assert_eq!(
        [QUEUE, HOLDING].map(|it| node.machine.queue(it).unwrap().kind),
        [QueueKind::Ordinary, QueueKind::Holding]
    );
}

#[test]
fn a_recall_by_id_finds_an_unroutable_message_that_has_just_been_given_a_route() {
    let mut node = delayed(ExchangeKind::Direct, &[]);
    node.publish([later(named("m"), 10)]);
    node.run_until(10);
    node.apply(Command::Bind(binding("later", QUEUE)));
    assert_eq!(node.recall("m"), [Done]);
    node.run_until(HOUR_MS);
    assert_eq!(node.rows(Table::Messages), 0);
}

#[test]
fn a_queue_shows_held_messages_in_due_order_among_its_own() {
    let mut node = delayed(ExchangeKind::Direct, &[QUEUE, "other"]);
    let own = PublishMessage { delay_ms: 200, ..named("b") };
    node.publish([later(named("c"), 300), own, astray(150), later(named("a"), 100), later(named("d"), 400)]);
    let mut next = Some(Bytes::new());
    let mut bodies = Vec::new();
    while let Some(cursor) = next {
        let state = MessageState::Scheduled;
        let filter = Filter::default();
        let browse = Browse { queue: QUEUE.into(), state, filter, cursor, limit: 1, with_bodies: true };
        let page = node.machine.browse(&node.store, &browse).unwrap().unwrap();
        bodies.extend(page.messages.into_iter().map(|it| it.record.content.body));
        next = page.next;
    }
    assert_eq!(bodies, ["a", "b", "c", "d"]);
    let found = |id| node.machine.messages_by_id(&node.store, QUEUE, id, 0).unwrap().unwrap().messages.len();
    assert_eq!((["a", "c", "astray"].map(found), upcoming(&node)), ([1, 1, 0], (4, true)));
    assert_eq!(node.recall("astray"), [Unknown]);
}

#[test]
fn held_messages_follow_the_current_bindings_and_alternates() {
    let mut node = delayed(ExchangeKind::Topic, &[]);
    node.publish([later(named("m"), 100), astray(100)]);
    for exchange in ["rest", "next"].map(String::from) {
        let kind = ExchangeKind::Fanout.into();
        node.apply(Command::DeclareExchange(DeclareExchange { exchange, kind, ..Default::default() }));
    }
    let onward = Binding { destination_kind: DestinationKind::Exchange.into(), ..binding("rest", "next") };
    for (binding, expected) in [(binding("next", QUEUE), 0), (onward, 2), (binding("later", "other"), 1)] {
        node.apply(Command::Bind(binding));
        assert_eq!(upcoming(&node), (expected, true));
    }
    assert_eq!([node.recall("m"), node.recall("astray")], [[Unknown], [Done]]);
}

#[test]
fn a_large_count_is_estimated_unless_every_message_goes_to_the_queue() {
    for (kind, expected) in [(ExchangeKind::Direct, (3000, false)), (ExchangeKind::Fanout, (6000, true))] {
        let mut node = delayed(kind, &[QUEUE]);
        node.publish((1..=3000).flat_map(|at| [later(job("x"), at), astray(at)]).collect::<Vec<_>>());
        assert_eq!(upcoming(&node), expected);
        assert_eq!(node.machine.workload(&node.store, QUEUE, 0, HOUR_MS).unwrap().unwrap().waiting, expected.0);
    }
}

#[test]
fn a_purge_of_ready_messages_spares_held_ones() {
    let mut node = delayed(ExchangeKind::Direct, &[QUEUE]);
    node.publish([later(job("x"), 100)]);
    node.apply(Command::MutateMatching(MutateMatching {
        filter: Filter { ready: true, ..Filter::default() },
        ..all_of(QUEUE, RECALL)
    }));
    assert_eq!(upcoming(&node), (1, true));
}

#[test]
fn a_rescheduled_held_message_never_runs_after_a_newer_body() {
    let mut node = delayed(ExchangeKind::Direct, &[QUEUE]);
    node.start_worker(10);
    node.publish([later(replacing("old", 0), 100), replacing("new", 10)]);
    assert_eq!(by_handle(&mut node, QUEUE, postpone(50)), Replaced);
    node.run_until(1000);
    assert_eq!(node.bodies(), ["new"]);
}

#[test]
fn a_late_recall_learns_that_the_message_was_routed() {
    let mut node = delayed(ExchangeKind::Direct, &[QUEUE]);
    node.publish([later(named("m"), 100)]);
    node.run_until(100);
    assert_eq!([HOLDING, QUEUE].map(|queue| by_handle(&mut node, queue, RECALL)), [Routed; 2]);
    let by_id =
        MutateById { queue: HOLDING.into(), message_id: "m".into(), mutation: Some(RECALL), ..Default::default() };
    assert!(
        matches!(node.apply(Command::MutateById(by_id)), Reply::Mutated { outcomes, .. } if outcomes == [(1, Routed)])
    );
    assert_eq!(node.recall("m"), [Done]);
}

#[test]
fn an_unroutable_message_is_reported() {
    let mut node = delayed(ExchangeKind::Direct, &[QUEUE]);
    node.publish([astray(100)]);
    node.run_until(100);
    assert!(node.effects.contains(&Effect::Unroutable { exchange: "later".into(), routing_key: "typo".into() }));
    assert_eq!(Inspector::new(&node.machine).queue(&node.machine.queue(HOLDING).unwrap()), [Problem::Retained(1)]);
}

#[test]
fn a_held_message_does_not_answer_for_a_replacement_that_has_run() {
    let mut node = delayed(ExchangeKind::Direct, &[QUEUE]);
    node.publish([later(PublishMessage { on_conflict: None, ..replacing("old", 0) }, HOUR_MS), replacing("new", 0)]);
    node.receive(1);
    node.ack(0);
    assert_eq!(node.mutate("key", postpone(1000), false), [Replaced]);
    assert_eq!([node.recall("key"), node.recall("key")], [[MutationOutcome::Acknowledged]; 2]);
    assert_eq!(node.rows(Table::Messages), 0);
}

/// Returns a node with a held message that a ready one has replaced. Only the held one has the header `old`.
fn replaced(queues: &[&str]) -> Node {
    let mut node = delayed(ExchangeKind::Direct, queues);
    let mut old = later(named("key"), HOUR_MS);
    old.content.headers.insert("old".into(), "yes".into());
    node.publish([old, replacing("new", 0)]);
    node
}

/// Returns the numbers of recalled messages, of received ones among them, and of superseded ones.
fn recall_matching(node: &mut Node, queue: &str, filter: Filter) -> [u64; 3] {
    let counts = node.bulk(Command::MutateMatching(MutateMatching { filter, ..all_of(queue, RECALL) }));
    [counts.mutated, counts.retries_cancelled, counts.skipped.superseded]
}

fn only_old() -> Filter {
    Filter { headers: [("old".into(), "yes".into())].into(), ..Filter::default() }
}

#[test]
fn a_held_message_does_not_answer_for_a_replacement_that_is_stored() {
    for (deliveries, failures, outcome) in [(0, 0, Done), (1, 0, Leased), (1, 1, RetryCancelled)] {
        let prepare = || {
            let mut node = replaced(&[QUEUE]);
            (0..deliveries).for_each(|_| node.receive(1));
            (0..failures).for_each(|run| node.fail(run, 1000));
            node
        };
        let mut node = prepare();
        assert_eq!(recall_matching(&mut node, HOLDING, only_old()), [1, 1, 0]);
        for queue in [QUEUE, HOLDING] {
            let mut node = prepare();
            assert_eq!(recall_matching(&mut node, QUEUE, only_old()), [0, 0, 1]);
            assert_eq!([by_handle(&mut node, QUEUE, postpone(1)), by_handle(&mut node, queue, RECALL)], [Replaced; 2]);
            assert_eq!(counts(&node, HOLDING).scheduled, 0);
        }
        let mut node = prepare();
        assert_eq!(node.mutate("key", postpone(1), false), [if outcome == Leased { Leased } else { Done }]);
        assert_eq!(node.recall("key"), [outcome]);
        assert_eq!(counts(&node, HOLDING).scheduled, 0);
    }
}

#[test]
fn a_bulk_recall_counts_a_replaced_held_message_as_received_if_its_replacement_was() {
    for queue in [QUEUE, HOLDING] {
        let mut node = replaced(&[QUEUE]);
        node.receive(1);
        node.ack(0);
        node.reopen();
        assert_eq!(recall_matching(&mut node, queue, only_old()), [1, 1, 0]);

        let mut node = replaced(&[QUEUE]);
        assert_eq!(recall_matching(&mut node, QUEUE, Filter { ready: true, ..Filter::default() }), [1, 0, 0]);
        assert_eq!(recall_matching(&mut node, queue, only_old()), [1, 0, 0]);
    }
    // The other destination must not get the message, although the job will run in this one.
    assert_eq!(recall_matching(&mut replaced(&[QUEUE, "other"]), HOLDING, only_old()), [1, 1, 0]);
}

#[test]
fn a_bulk_recall_of_a_held_message_and_its_replacement_is_complete() {
    for delay_ms in [0, 1000, 2 * HOUR_MS] {
        let mut node = replaced(&[QUEUE]);
        node.upsert(replacing("newer", delay_ms));
        assert_eq!(recall_matching(&mut node, QUEUE, Filter::default()), [2, 0, 0]);
        assert_eq!(node.rows(Table::Messages), 0);
    }
}

#[test]
fn a_message_without_a_route_is_not_a_failed_job() {
    let mut node = delayed(ExchangeKind::Direct, &[]);
    node.publish([later(named("m"), 10)]);
    node.run_until(100);
    assert_eq!(node.machine.queue(HOLDING).unwrap().counts.retained, 1);
    assert_eq!(node.bulk(retry_all(HOLDING)).mutated, 0);
    assert_eq!([RETRY, RECALL].map(|it| node.mutate_in(HOLDING, "m", it, false)), [[Unknown], [Done]]);
}

#[test]
fn a_message_that_is_routed_after_its_deadline_replaces_nothing() {
    let mut node = delayed(ExchangeKind::Direct, &[]);
    let late = PublishMessage { expires_at_ms: 200, ..later(replacing("late", 0), 100) };
    node.publish([replacing("waiting", HOUR_MS), late]);
    node.run_until(300);
    node.apply(Command::Bind(binding("later", QUEUE)));
    node.start_worker(1);
    node.run_until(HOUR_MS);
    assert_eq!(node.bodies(), ["waiting"]);
}
