//! Bursts through a delayed exchange: the size of their ticks, their routes, and the rows that they leave for a sweep.

use dwell_machine::MutationOutcome::{Done, Routed};
use dwell_machine::limits::{RELEASE_IN_PLACE_MAX, RELEASE_STEP_MIN, SWEEP_DELAY_MS_MAX};
use dwell_machine::*;

use super::export::export;
use super::fixture::*;
use super::held::{HOLDING, binding, delayed, later};
use super::search::search;

const DUE_MS: u64 = 100;
/// A number of messages that counts as a burst.
const BURST: usize = 100;
const SMALL_TICK: u64 = RELEASE_STEP_MIN as u64;

fn tick(limit: u32) -> Command {
    Command::Release(Release { limit })
}

fn hold(node: &mut Node, count: usize, message: impl Fn(usize) -> PublishMessage) {
    let messages: Vec<PublishMessage> = (0..count).map(|number| later(message(number), DUE_MS)).collect();
    for batch in messages.chunks(limits::PUBLISH_MESSAGES_MAX) {
        node.publish(batch);
    }
}

fn counts(node: &Node, queue: &str) -> Counts {
    node.machine.queue(queue).unwrap().counts
}

fn declare_exchange(node: &mut Node, exchange: &str, kind: ExchangeKind) {
    let declaration = DeclareExchange { exchange: exchange.into(), kind: kind.into(), ..Default::default() };
    node.apply(Command::DeclareExchange(declaration));
}

fn bind_exchange(node: &mut Node, from: &str, to: &str) {
    node.apply(Command::Bind(Binding { destination_kind: DestinationKind::Exchange.into(), ..binding(from, to) }));
}

/// Returns the number of held messages that the smallest tick releases, out of `count`.
fn first_tick(mut node: Node, count: usize, message: impl Fn(usize) -> PublishMessage) -> u64 {
    hold(&mut node, count, message);
    node.machine.apply(&mut node.store, DUE_MS, vec![tick(RELEASE_STEP_MIN)]).unwrap();
    count as u64 - counts(&node, HOLDING).scheduled
}

/// Returns a restarted node that has routed a burst, whose IDs are numbers from 0, but has not swept its rows.
fn before_sweep() -> Node {
    let mut node = delayed(ExchangeKind::Direct, &[QUEUE]);
    hold(&mut node, BURST, |number| named(&number.to_string()));
    node.publish([later(named("held"), HOUR_MS)]);
    node.run_until(DUE_MS);
    node.reopen();
    assert_eq!(node.rows(Table::Messages), 2 * BURST + 1);
    node
}

#[test]
fn a_tick_forwards_fewer_messages_the_larger_they_are() {
    let node = || delayed(ExchangeKind::Direct, &[QUEUE]);
    let of_size = |bytes: usize| first_tick(node(), 2100, |_| job(&"x".repeat(bytes)));
    // The first message changes both queues, and so counts toward the tick's own limit.
    assert_eq!(of_size(100), 1 + RELEASE_IN_PLACE_MAX as u64 / 3);
    assert_eq!(of_size(4000), 1 + RELEASE_IN_PLACE_MAX.div_ceil(9) as u64);
    assert_eq!(of_size(5000), SMALL_TICK);
}

#[test]
fn messages_that_need_more_than_one_copy_count_toward_the_limit_of_a_tick() {
    let count = 2 * SMALL_TICK as usize;
    let to = |queues| delayed(ExchangeKind::Direct, queues);
    assert_eq!(first_tick(to(&[QUEUE, "other"]), count, |_| job("fan-out")), SMALL_TICK);
    assert_eq!(first_tick(to(&[]), count, |_| job("unroutable")), SMALL_TICK);
    assert_eq!(first_tick(to(&[QUEUE]), count, |_| member("group")), SMALL_TICK);

    let conflicting =
        |number: usize| PublishMessage { content: named(&number.to_string()).content, ..replacing("", 0) };
    assert_eq!(first_tick(to(&[QUEUE]), count, conflicting), SMALL_TICK);

    let mut full = to(&[QUEUE]);
    full.update("messages_max", QueueSettings { messages_max: 1, ..Default::default() });
    assert_eq!(first_tick(full, count, |_| job("full")), SMALL_TICK);
}

#[test]
fn each_target_queue_counts_toward_the_limit_of_a_tick() {
    let mut node = delayed(ExchangeKind::Direct, &[]);
    let count = 2 * SMALL_TICK as usize;
    for queue in (0..count).map(|number| number.to_string()) {
        node.apply(declare(&queue, QueueSettings::default()));
        node.apply(Command::Bind(Binding { routing_key: queue.clone(), ..binding("later", &queue) }));
    }
    let message = |number: usize| PublishMessage { routing_key: number.to_string(), ..job("") };
    assert_eq!(first_tick(node, count, message), SMALL_TICK);
}

#[test]
fn a_long_route_is_charged_once_unless_it_depends_on_headers() {
    let released = |last_kind| {
        let mut node = delayed(ExchangeKind::Direct, &[]);
        let mut from = "later".to_owned();
        for number in (0..100).rev() {
            let to = number.to_string();
            declare_exchange(&mut node, &to, if number == 0 { last_kind } else { ExchangeKind::Fanout });
            bind_exchange(&mut node, &from, &to);
            from = to;
        }
        node.apply(Command::Bind(binding(&from, QUEUE)));
        first_tick(node, 1000, |_| job(""))
    };
    assert_eq!(released(ExchangeKind::Fanout), 1000);
    assert!(released(ExchangeKind::Headers) < 500);
}

#[test]
fn messages_with_one_key_are_routed_by_their_own_headers() {
    for kind in [ExchangeKind::Headers, ExchangeKind::ConsistentHash] {
        // The delayed exchange has no bindings, so it falls back to `rest`.
        let mut node = delayed(ExchangeKind::Direct, &[]);
        let hash_header = if kind == ExchangeKind::Headers { "" } else { "to" }.into();
        let rest = DeclareExchange { exchange: "rest".into(), kind: kind.into(), hash_header, ..Default::default() };
        node.apply(Command::DeclareExchange(rest));
        for (number, queue) in [QUEUE, "other"].into_iter().enumerate() {
            let headers = [("to".into(), number.to_string())].into();
            node.apply(Command::Bind(Binding { headers, routing_key: "1".into(), ..binding("rest", queue) }));
        }

        hold(&mut node, BURST, |number| {
            let mut message = job("");
            message.content.headers.insert("to".into(), number.to_string());
            message
        });
        node.run_until(DUE_MS);
        assert!(counts(&node, QUEUE).ready > 0 && counts(&node, "other").ready > 0, "{kind:?}");
    }
}

#[test]
fn a_route_that_changes_within_a_log_entry_applies_to_the_next_message() {
    let delete = DeleteQueue { queue: QUEUE.into(), ..Default::default() };
    let changes = [
        (Command::Bind(binding("later", "other")), [1, 0]),
        (Command::Unbind(Unbind { binding: binding("later", QUEUE) }), [0, 1]),
        (Command::DeleteQueue(delete), [0, 1]),
    ];
    for (change, expected) in changes {
        let mut node = delayed(ExchangeKind::Direct, &[QUEUE]);
        hold(&mut node, 2, |_| job(""));
        node.machine.apply(&mut node.store, DUE_MS, vec![tick(1), change, tick(1)]).unwrap();
        assert_eq!([counts(&node, "other").ready, counts(&node, HOLDING).retained], expected);
    }
}

#[test]
fn a_routed_message_is_not_held_while_its_rows_await_a_sweep() {
    let mut node = before_sweep();
    for queue in [QUEUE, HOLDING] {
        assert_eq!(node.machine.message(&node.store, queue, 2).unwrap(), None);
        let browse = Browse {
            queue: queue.into(),
            state: MessageState::Scheduled,
            filter: Filter::default(),
            cursor: Default::default(),
            limit: BURST,
            with_bodies: false,
        };
        assert_eq!(node.machine.browse(&node.store, &browse).unwrap().unwrap().messages.len(), 1);
        assert_eq!(
            node.machine.forecast(&node.store, queue, DUE_MS, &[2 * HOUR_MS]).unwrap().unwrap().due[0].messages,
            1
        );
    }
    for (queue, copies) in [(QUEUE, 1), (HOLDING, 0)] {
        assert_eq!(node.machine.messages_by_id(&node.store, queue, "1", 0).unwrap().unwrap().messages.len(), copies);
        assert_eq!(export(&node, queue).len(), copies * BURST + 1);
    }
    assert_eq!(search(&mut node, None, Filter::default(), |_, _| ()).len(), BURST + 1);

    assert_eq!(node.mutate_in(HOLDING, "1", RECALL, false), [Routed]);
    assert_eq!(node.mutate_in(HOLDING, "1", postpone(10), false), [Routed]);
    assert_eq!(node.recall("1"), [Done]);
    assert_eq!(node.bulk(Command::MutateMatching(all_of(HOLDING, RECALL))).mutated, 1);

    node.start_worker(10);
    node.run_until(2 * HOUR_MS);
    assert_eq!(node.runs.len(), BURST - 1);
    for table in [Table::Messages, Table::Places, Table::Due, Table::MessageIds, Table::Versions, Table::Garbage] {
        assert_eq!(node.rows(table), 0, "{table:?}");
    }
}

#[test]
fn a_clock_that_is_set_back_routes_no_message_twice_and_none_early() {
    let mut node = before_sweep();
    node.apply(Command::SetClusterTime(SetClusterTime { at_ms: 10, expected_now_ms: DUE_MS, expected_epoch: 0 }));
    node.publish([later(named("new"), 40)]);
    node.reopen();
    node.start_worker(10);
    node.run_until(5000);
    assert_eq!(node.starts()[BURST..], [("new", 50)]);
}

#[test]
fn unroutable_messages_outlast_the_sweep_of_their_burst() {
    let mut node = delayed(ExchangeKind::Direct, &[]);
    hold(&mut node, 2 * BURST, |number| PublishMessage { priority: 3, ..named(&number.to_string()) });
    node.run_until(5000);
    assert_eq!(node.rows(Table::Due), 0);

    node.apply(Command::Bind(binding("later", QUEUE)));
    node.run_until(10_000);
    assert_eq!(counts(&node, QUEUE).ready, 2 * BURST as u64);
    assert_eq!(node.rows(Table::Messages), 2 * BURST);
}

#[test]
fn if_empty_deletes_an_exchange_only_once_it_holds_no_messages() {
    let mut node = delayed(ExchangeKind::Direct, &[QUEUE]);
    node.publish([later(named("held"), DUE_MS)]);
    let delete = DeleteExchange { exchange: "later".into(), if_unused: false, if_empty: true };

    let refusal = node.refusal(Command::DeleteExchange(delete.clone()));
    assert_eq!(refusal, Refusal::QueueNotEmpty { queue: HOLDING.into(), messages: 1 });

    node.run_until(5000);
    assert_eq!(node.apply(Command::DeleteExchange(delete)), Reply::Done);
}

#[test]
fn a_holding_queue_that_is_deleted_before_its_sweep_leaves_no_rows() {
    let mut node = before_sweep();
    node.apply(Command::DeleteExchange(DeleteExchange { exchange: "later".into(), if_unused: false, if_empty: false }));
    for queue in [HOLDING, "other"] {
        node.apply(Command::DeleteQueue(DeleteQueue { queue: queue.into(), ..Default::default() }));
    }
    node.assert_deletes_cleanly();
}

#[test]
fn late_ticks_postpone_the_sweep_of_a_holding_queue_for_a_limited_time() {
    for (lateness_ms, earliest_ms) in [(0, 1000), (200, SWEEP_DELAY_MS_MAX)] {
        let mut node = before_sweep();
        node.lateness_ms = lateness_ms;
        let pending = node.machine.pending_deletions();
        node.run_until(DUE_MS + earliest_ms - 1);
        assert!(!node.machine.has_deleted(&pending));

        node.run_until(DUE_MS + earliest_ms + 1000 + lateness_ms);
        assert!(node.machine.has_deleted(&pending));
        assert_eq!(node.rows(Table::Messages), BURST + 1);
    }
}
