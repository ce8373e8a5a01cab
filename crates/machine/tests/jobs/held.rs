//! The messages that a delayed exchange holds, seen from their destination queue.

use bytes::Bytes;
use dwell_machine::MutationOutcome::{Done, Expired, Recalled, Routed, Unknown};
use dwell_machine::*;

use crate::jobs::fixture::{HOUR_MS, Node, QUEUE, job, keyed, member, named, postpone, replacing};

const HOLDING: &str = "later@delayed";
const RECALL: Mutation = Mutation::Recall(Recall {});

/// Returns a node whose delayed exchange routes the key `jobs` to each of `queues`.
pub fn delayed(kind: ExchangeKind, queues: &[&str]) -> Node {
    let mut node = Node::plain();
    node.apply(Command::DeclareQueue(DeclareQueue { queue: "other".into(), ..Default::default() }));
    let (exchange, alternate, kind) = ("later".into(), "rest".into(), kind.into());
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

fn binding(from: &str, to: &str) -> Binding {
    Binding { exchange: from.into(), destination: to.into(), routing_key: QUEUE.into(), ..Default::default() }
}

fn astray(delay_ms: u64) -> PublishMessage {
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

fn all(mutation: Mutation) -> MutateMatching {
    MutateMatching { queue: QUEUE.into(), mutation: Some(mutation), ..Default::default() }
}

#[test]
fn an_action_on_a_queue_affects_only_its_copy_of_a_held_message() {
    for (mutation, times) in
        [(RECALL, &[][..]), (Mutation::ExpireNow(ExpireNow {}), &[]), (postpone(0), &[0]), (postpone(500), &[500])]
    {
        for (queues, way) in
            [&[QUEUE][..], &[QUEUE, "other"]].into_iter().flat_map(|it| ["ID", "handle", "filter"].map(|way| (it, way)))
        {
            let mut node = delayed(ExchangeKind::Direct, queues);
            node.start_worker(10);
            node.publish([later(member("m"), 100)]);
            match way {
                "ID" => assert_eq!(node.mutate("m", mutation, false), [Done]),
                "handle" => assert_eq!(by_handle(&mut node, QUEUE, mutation), Done),
                _ => {
                    let dry_run = node.machine.count_matching(&node.store, &all(mutation), 0).unwrap();
                    for reply in [dry_run, node.apply(Command::MutateMatching(all(mutation)))] {
                        assert!(matches!(reply, Reply::MutatedMatching { mutated: 1, unchanged: 0, .. }), "{reply:?}");
                    }
                }
            }
            let others = queues.len() as u64 - 1;
            assert_eq!(counts(&node, HOLDING).scheduled, others);
            node.reopen();
            node.run_until(1000);
            // A bulk reschedule cannot name the time 0.
            assert_eq!(node.times().iter().map(|at| at / 2 * 2).collect::<Vec<_>>(), times, "by {way}");
            assert_eq!((counts(&node, "other").ready, node.rows(Table::Messages) as u64), (others, others));
            assert_eq!((node.rows(Table::Exclusions), node.rows(Table::Versions)), (0, 0));
        }
    }
}

#[test]
fn a_handle_outlives_a_reschedule_and_its_outcome_is_remembered() {
    for (mutation, outcome) in [(RECALL, Recalled), (Mutation::ExpireNow(ExpireNow {}), Expired)] {
        let mut node = delayed(ExchangeKind::Fanout, &[QUEUE, "other"]);
        node.publish([later(named("m"), 100)]);
        assert_eq!([postpone(500), mutation, RECALL].map(|it| by_handle(&mut node, QUEUE, it)), [Done, Done, outcome]);
        assert_eq!(upcoming(&node), (0, true));
    }
}

#[test]
fn a_queue_shows_held_messages_in_due_order_among_its_own() {
    let mut node = delayed(ExchangeKind::Direct, &[QUEUE, "other"]);
    let own = PublishMessage { delay_ms: 200, ..named("b") };
    node.publish([later(named("c"), 300), own, astray(150), later(named("a"), 100), later(named("d"), 400)]);
    node.mutate("c", postpone(300), false);
    let (mut next, mut bodies) = (Some(Bytes::new()), Vec::new());
    while let Some(cursor) = next {
        let (state, filter) = (MessageState::Scheduled, Filter::default());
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
fn a_bulk_recall_follows_messages_that_are_routed_between_its_steps() {
    let mut node = delayed(ExchangeKind::Direct, &[QUEUE]);
    node.publish(vec![later(job("old"), 100); limits::MUTATE_STEP_MAX + 10]);
    let Reply::MutatedMatching { next: Some(cursor), .. } = node.apply(Command::MutateMatching(all(RECALL))) else {
        panic!()
    };
    node.publish([job("new"), later(job("new"), 50), later(job("new"), 500)]);
    node.run_until(100);
    node.apply(Command::MutateMatching(MutateMatching { cursor, ..all(RECALL) }));
    node.start_worker(100);
    node.run_until(1000);
    assert_eq!(node.bodies(), ["new"; 3]);
}

#[test]
fn binding_a_queue_gives_no_power_over_the_held_message() {
    for binds_other in [false, true] {
        let mut node = delayed(ExchangeKind::Direct, &[QUEUE]);
        node.publish([later(job("x"), 100)]);
        node.apply(Command::MutateMatching(MutateMatching { recall_pattern: Some(QUEUE.into()), ..all(RECALL) }));
        if binds_other {
            node.apply(Command::Bind(binding("later", "other")));
        }
        node.run_until(100);
        assert_eq!([QUEUE, "other"].map(|it| counts(&node, it).ready), [0, binds_other.into()]);
        assert_eq!(counts(&node, HOLDING), Counts::default());
    }
}

#[test]
fn a_purge_of_ready_messages_spares_held_ones() {
    let mut node = delayed(ExchangeKind::Direct, &[QUEUE]);
    node.publish([later(job("x"), 100)]);
    node.apply(Command::MutateMatching(MutateMatching {
        filter: Filter { ready: true, ..Filter::default() },
        ..all(RECALL)
    }));
    assert_eq!(upcoming(&node), (1, true));
}

#[test]
fn a_recalled_copy_is_not_kept_in_place_of_a_new_message() {
    for action in [ConflictAction::Keep, ConflictAction::ReplaceDueTime, ConflictAction::Replace] {
        let mut node = delayed(ExchangeKind::Direct, &[QUEUE, "other"]);
        node.start_worker(10);
        node.publish([later(keyed(action, "old", 0), 100)]);
        node.recall("key");
        node.publish([later(keyed(action, "new", 0), 200)]);
        node.run_until(1000);
        assert_eq!((node.starts(), counts(&node, "other").ready), (vec![("new", 200)], 1));
    }
}

#[test]
fn a_rescheduled_copy_never_runs_after_a_newer_body() {
    let mut node = delayed(ExchangeKind::Direct, &[QUEUE]);
    node.start_worker(10);
    node.publish([later(replacing("old", 0), 100), replacing("new", 0)]);
    assert_eq!(by_handle(&mut node, QUEUE, postpone(50)), Done);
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

fn purge(cursor: Bytes) -> Command {
    Command::MutateMatching(MutateMatching {
        queue: QUEUE.into(),
        mutation: Some(RECALL),
        cursor,
        ..Default::default()
    })
}

#[test]
fn a_bulk_recall_covers_an_unroutable_message_that_has_just_been_given_a_route() {
    let mut node = delayed(ExchangeKind::Direct, &[]);
    node.publish([later(job("a"), 10), astray(10)]);
    node.run_until(10);
    node.apply(Command::Bind(binding("later", QUEUE)));
    assert!(matches!(node.apply(purge(Bytes::new())), Reply::MutatedMatching { mutated: 1, next: None, .. }));
    node.run_until(HOUR_MS);
    assert_eq!((counts(&node, QUEUE).ready, counts(&node, HOLDING).retained), (0, 1));
}

#[test]
fn a_bulk_recall_waits_for_deferred_routing() {
    let mut node = delayed(ExchangeKind::Direct, &[QUEUE]);
    let mut costly = later(job("x"), 1000);
    costly.content.headers.insert("padding".into(), "x".repeat(1 << 20));
    node.publish(vec![costly; 10]);
    node.apply(Command::Mutate(Mutate {
        queue: HOLDING.into(),
        sequences: (1..=10).collect(),
        mutation: Some(postpone(0)),
        ..Default::default()
    }));
    assert!(node.machine.has_deferred_routing());
    let mut cursor = Bytes::new();
    while let Reply::MutatedMatching { next: Some(next), .. } = node.apply(purge(cursor)) {
        cursor = next;
        node.run_until(node.machine.now_ms() + 1);
    }
    assert_eq!(node.view().totals.recalled, 10);
}

#[test]
fn a_recall_in_one_queue_does_not_defeat_deduplication_in_another() {
    for (action, due_ms) in [(ConflictAction::Keep, 100), (ConflictAction::ReplaceDueTime, 300)] {
        let mut node = delayed(ExchangeKind::Direct, &[QUEUE, "other"]);
        node.start_worker(10);
        node.publish([later(keyed(action, "old", 0), 100)]);
        assert_eq!(by_handle(&mut node, "other", RECALL), Done);
        node.publish([200, 300].map(|delay_ms| later(keyed(action, "new", 0), delay_ms)));
        assert_eq!(counts(&node, HOLDING).scheduled, 2);
        node.run_until(1000);
        assert_eq!((node.starts(), counts(&node, "other").ready), (vec![("old", due_ms)], 1));
    }
}

#[test]
fn a_rescheduled_copy_meets_its_conflicts_only_when_it_is_due() {
    for (action, is_replaced) in
        [(ConflictAction::Keep, false), (ConflictAction::Replace, false), (ConflictAction::Replace, true)]
    {
        let mut node = delayed(ExchangeKind::Direct, &[QUEUE]);
        node.publish([later(keyed(action, "held", 0), 100), named("key")]);
        assert_eq!(by_handle(&mut node, QUEUE, postpone(200)), Done);
        node.publish(Vec::from_iter(is_replaced.then(|| later(replacing("newer", 0), 300))));
        node.start_worker(10);
        node.run_until(1000);
        assert_eq!(node.starts(), [("key", 0), if is_replaced { ("newer", 300) } else { ("held", 200) }]);
    }
}

#[test]
fn a_recall_in_the_holding_queue_reports_a_copy_that_has_left() {
    let mut node = delayed(ExchangeKind::Direct, &[QUEUE, "other"]);
    node.publish([later(named("m"), 100)]);
    by_handle(&mut node, QUEUE, postpone(200));
    assert_eq!((by_handle(&mut node, HOLDING, RECALL), counts(&node, HOLDING).scheduled), (Routed, 0));
}
