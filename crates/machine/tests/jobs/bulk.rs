//! Bulk operations whose batches are interleaved with other commands.

use bytes::Bytes;
use dwell_machine::limits::MUTATE_STEP_MAX;
use dwell_machine::*;

use super::fixture::*;
use super::held::{HOLDING, astray, binding, delayed, later};

/// Runs a bulk recall as the server does, and calls `meanwhile` after its first batch. Returns the number of recalled
/// messages, and whether a search was needed.
fn recall(node: &mut Node, filter: Filter, meanwhile: impl FnOnce(&mut Node)) -> (u64, bool) {
    let (recalled, search) = try_recall(node, filter, meanwhile);
    assert!(!search.as_ref().is_some_and(Search::may_be_incomplete));
    (recalled, search.is_some())
}

/// Like [`recall`], but returns the search, which may be incomplete.
fn try_recall(node: &mut Node, filter: Filter, meanwhile: impl FnOnce(&mut Node)) -> (u64, Option<Search>) {
    let mut meanwhile = Some(meanwhile);
    let mut recalled = 0;
    let mut run = |node: &mut Node, filter: Filter| {
        let mut cursor = Bytes::new();
        loop {
            let command = MutateMatching { filter: filter.clone(), cursor, ..all_of(QUEUE, RECALL) };
            let Reply::MutatedMatching { counts, next, rescan } = node.apply(Command::MutateMatching(command)) else {
                panic!()
            };
            recalled += counts.mutated;
            meanwhile.take().into_iter().for_each(|meanwhile| meanwhile(node));
            let Some(next) = next else { return rescan };
            cursor = next;
        }
    };
    let Some(start) = run(node, filter.clone()) else { return (recalled, None) };
    let mut search =
        Search::start(&node.machine, Some(QUEUE), filter.clone(), SearchPurpose::Remove, |_, _| true).unwrap();
    search.limit_to(start);
    finish(node, &mut search, |node, sequence| {
        run(node, Filter { sequences: vec![sequence], ..filter.clone() });
    });
    (recalled, Some(search))
}

fn finish(node: &mut Node, search: &mut Search, mut on_match: impl FnMut(&mut Node, u64)) {
    loop {
        match search.next_step() {
            SearchStep::Read(table, range) => {
                let rows = node.store.scan(table, &range.start, &range.end, usize::MAX).unwrap();
                search.sift(&node.store, rows, None).unwrap();
            }
            SearchStep::Resolve => {
                for found in search.resolve(&node.machine, &node.store).unwrap() {
                    on_match(node, found.sequence);
                }
            }
            SearchStep::CatchUp => {
                node.run_until(node.machine.now_ms() + 1);
                search.catch_up(&node.machine, &node.store, |_, _| true).unwrap();
            }
            SearchStep::Done => break,
        }
    }
}

fn wanted() -> Filter {
    Filter { message_id_prefix: "wanted".into(), ..Filter::default() }
}

/// Publishes more messages than one batch examines.
fn pad(node: &mut Node, delay_ms: u64) {
    node.publish(vec![PublishMessage { delay_ms, ..job("padding") }; MUTATE_STEP_MAX + 500]);
}

#[test]
fn a_bulk_recall_finds_a_message_that_moves_behind_its_cursor() {
    let moves: [fn(&mut Node); 5] = [
        |node| node.fail(0, 60_000),
        |node| node.fail(0, 0),
        |node| node.snooze(0, 60_000),
        |node| drop(node.mutate("wanted", postpone(60_000), true)),
        |node| {
            node.reject(0);
            node.mutate("wanted", RETRY, false);
            node.mutate("wanted", postpone(60_000), false);
        },
    ];
    for meanwhile in moves {
        let mut node = Node::plain();
        node.publish([named("wanted")]);
        node.receive(1);
        pad(&mut node, 0);
        let late_arrival = |node: &mut Node| {
            meanwhile(node);
            node.publish([named("wanted later")]);
        };
        assert_eq!(recall(&mut node, wanted(), late_arrival), (1, true));
        assert_eq!(node.recall("wanted later"), [MutationOutcome::Done]);
    }
}

#[test]
fn an_unbound_exchange_does_not_hide_that_a_message_has_moved_behind_the_cursor() {
    let mut node = delayed(ExchangeKind::Direct, &[QUEUE]);
    node.publish([named("wanted"), later(job("routed"), 1)]);
    node.receive(1);
    node.run_until(1);
    pad(&mut node, 0);
    let meanwhile = |node: &mut Node| {
        node.fail(0, 0);
        node.apply(Command::Unbind(Unbind { binding: binding("later", QUEUE) }));
    };
    assert_eq!(recall(&mut node, wanted(), meanwhile), (1, true));
}

#[test]
fn a_bulk_recall_of_scheduled_messages_finds_one_that_is_brought_forward() {
    for is_held in [false, true] {
        let mut node = delayed(ExchangeKind::Direct, &[QUEUE]);
        pad(&mut node, 1000);
        let message = PublishMessage { delay_ms: HOUR_MS, ..named("wanted") };
        node.publish([if is_held { later(message, HOUR_MS) } else { message }]);
        let filter = Filter { scheduled: true, ..wanted() };
        assert_eq!(recall(&mut node, filter, |node| drop(node.mutate("wanted", postpone(500), false))), (1, true));
    }
}

#[test]
fn a_bulk_recall_needs_no_search_while_messages_only_move_forward() {
    let mut node = Node::plain();
    pad(&mut node, 1000);
    node.publish([PublishMessage { delay_ms: 2000, ..named("wanted") }]);
    assert_eq!(recall(&mut node, wanted(), |node| node.run_until(2000)), (1, false));
}

#[test]
fn a_bulk_recall_follows_messages_that_are_routed_between_its_batches() {
    let mut node = delayed(ExchangeKind::Direct, &[QUEUE]);
    node.publish(vec![later(job("old"), 100); MUTATE_STEP_MAX + 10]);
    recall(&mut node, Filter::default(), |node| {
        node.publish([job("new"), later(job("new"), 50), later(job("new"), 500)]);
        node.run_until(100);
    });
    node.start_worker(100);
    node.run_until(1000);
    assert_eq!(node.bodies(), ["new"; 3]);
}

#[test]
fn a_bulk_recall_covers_an_unroutable_message_that_has_just_been_given_a_route() {
    let mut node = delayed(ExchangeKind::Direct, &[]);
    node.publish([later(job("a"), 10), astray(10)]);
    node.run_until(10);
    node.apply(Command::Bind(binding("later", QUEUE)));
    assert_eq!(recall(&mut node, Filter::default(), |_| ()).0, 1);
    node.run_until(HOUR_MS);
    assert_eq!((node.view().counts.ready, node.machine.queue(HOLDING).unwrap().counts.retained), (0, 1));
}

#[test]
fn a_bulk_recall_waits_for_deferred_routing() {
    let mut node = delayed(ExchangeKind::Direct, &[QUEUE]);
    let mut costly = later(job("x"), 1000);
    costly.content.headers.insert("padding".into(), "x".repeat(1 << 20));
    node.publish(vec![costly; 10]);
    let mutation = Some(postpone(0));
    let sequences = (1..=10).collect();
    node.apply(Command::Mutate(Mutate { queue: HOLDING.into(), sequences, mutation, ..Default::default() }));
    assert!(node.machine.has_deferred_routing());
    assert_eq!(recall(&mut node, Filter::default(), |_| ()).0, 10);
}

#[test]
fn a_bulk_recall_finds_a_dead_letter_whose_routing_was_deferred() {
    let mut node = Node::new(dead_letters_to("missing"));
    let mut costly = named("wanted");
    costly.content.headers.insert("padding".into(), "x".repeat(1 << 20));
    node.publish(vec![costly; 10]);
    let sequences = (1..=10).collect();
    node.apply(Command::Mutate(Mutate {
        queue: QUEUE.into(),
        sequences,
        mutation: Some(EXPIRE),
        ..Default::default()
    }));
    assert!(node.machine.has_deferred_routing());
    assert_eq!(recall(&mut node, wanted(), |_| ()).0, 10);
    node.run_until(HOUR_MS);
    assert_eq!(node.rows(Table::Messages), 0);
}

#[test]
fn a_bulk_recall_is_incomplete_if_a_match_is_replaced_before_it_is_reached() {
    let filter = Filter { message_id_prefix: "key".into(), ..Filter::default() };
    for (is_leased, delay_ms) in [(false, 0), (false, HOUR_MS), (true, 0), (true, HOUR_MS)] {
        let replace = |node: &mut Node| {
            node.upsert(replacing("new", delay_ms));
            if is_leased {
                node.fail(0, 0);
            }
        };
        let prepare = || {
            let mut node = Node::plain();
            node.run_until(1);
            node.publish([named("key")]);
            if is_leased {
                node.receive(1);
            }
            pad(&mut node, HOUR_MS);
            node
        };
        let (recalled, search) = try_recall(&mut prepare(), filter.clone(), replace);
        assert_eq!((recalled, search.map(|it| it.may_be_incomplete())), (0, Some(true)));

        let mut node = prepare();
        let mut search =
            Search::start(&node.machine, None, filter.clone(), SearchPurpose::Remove, |_, _| true).unwrap();
        replace(&mut node);
        finish(&mut node, &mut search, |_, _| panic!("a later arrival must not match"));
        assert!(search.may_be_incomplete());
    }
}

#[test]
fn the_replacement_of_another_job_leaves_a_bulk_recall_complete() {
    let mut node = Node::plain();
    node.run_until(1);
    node.publish(["key", "wanted"].map(named));
    pad(&mut node, HOUR_MS);
    assert_eq!(recall(&mut node, wanted(), |node| assert!(!node.upsert(replacing("new", 0)).capped)).0, 1);
}

#[test]
fn a_bulk_reschedule_keeps_the_order_of_a_group() {
    for (delay_ms, is_held) in [(HOUR_MS, false), (0, false), (HOUR_MS, true), (0, true)] {
        let mut node = delayed(ExchangeKind::Direct, &[QUEUE]);
        for (id, delay_ms) in [("a4", 4000), ("a3", 3000), ("a2", 20), ("a1", 10)] {
            let message = PublishMessage { delay_ms, ..member(id) };
            node.publish([if is_held && delay_ms > 100 { later(message, delay_ms) } else { message }]);
        }
        node.run_until(100);
        let counts = node.bulk(Command::MutateMatching(all_of(QUEUE, postpone(delay_ms))));
        assert_eq!((counts.mutated, counts.unchanged), if delay_ms == 0 { (2, 2) } else { (4, 0) });
        node.reopen();
        assert!(node.machine.message(&node.store, QUEUE, 4).unwrap().is_some());
        node.start_worker(10);
        node.run_until(2 * HOUR_MS);
        assert_eq!(node.bodies(), ["a1", "a2", "a3", "a4"]);
    }
}

#[test]
fn the_replacement_of_a_retry_stays_first_in_its_group_after_a_bulk_reschedule() {
    let mut node = Node::plain();
    node.publish(["a1", "a2"].map(member));
    node.receive(1);
    node.fail(0, 1000);
    node.upsert(PublishMessage { on_conflict: replacing("", 0).on_conflict, ..member("a1") });
    assert_eq!(node.bulk(Command::MutateMatching(all_of(QUEUE, postpone(2000)))).mutated, 2);
    node.start_worker(10);
    node.run_until(HOUR_MS);
    assert_eq!(node.bodies(), ["a1", "a1", "a2"]);
}

#[test]
fn a_group_still_waits_for_its_retry_after_a_bulk_reschedule() {
    let mut node = Node::plain();
    node.publish(["a1", "a2"].map(member));
    node.receive(1);
    node.fail(0, 5000);
    node.bulk(Command::MutateMatching(all_of(QUEUE, postpone(1000))));
    node.start_worker(10);
    node.run_until(HOUR_MS);
    assert_eq!(node.bodies(), ["a1", "a1", "a2"]);
}

#[test]
fn a_queue_deletes_cleanly_after_a_bulk_reschedule_of_its_groups() {
    let mut node = Node::plain();
    node.publish(["a1", "a2", "b1"].map(member));
    node.bulk(Command::MutateMatching(all_of(QUEUE, postpone(1000))));
    node.run_until(1000);
    node.mutate("b1", postpone(HOUR_MS), false);
    node.assert_deletes_cleanly();
}

#[test]
fn a_replacement_that_does_not_match_leaves_a_bulk_recall_complete() {
    for (due_from_ms, is_incomplete) in [(1, true), (HOUR_MS, false)] {
        let mut node = Node::plain();
        node.run_until(1);
        node.upsert(replacing("old", 2 * HOUR_MS));
        pad(&mut node, HOUR_MS);
        let filter = Filter { scheduled: true, due_from_ms, ..Filter::default() };
        let (_, search) = try_recall(&mut node, filter, |node| {
            node.upsert(replacing("new", 100));
        });
        assert_eq!(search.is_some_and(|it| it.may_be_incomplete()), is_incomplete);
    }
}
