//! Searches across queues, and bulk operations on their results.

use dwell_machine::*;

use super::fixture::*;
use super::held::{delayed, later};

fn prefix(text: &str) -> Filter {
    Filter { message_id_prefix: text.into(), ..Filter::default() }
}

/// Runs a search one record at a time, and calls `between` with the number of each step before it.
pub fn search(
    node: &mut Node,
    queue: Option<&str>,
    filter: Filter,
    mut between: impl FnMut(&mut Node, usize),
) -> Vec<SearchMatch> {
    let mut search = Search::start(&node.machine, queue, filter, SearchPurpose::List(10), |_, _| true).unwrap();
    let found = run(node, &mut search, |node, step, _| between(node, step));
    assert!(!search.may_be_incomplete());
    found
}

/// Like [`search`], but also gives `between` the matches so far.
fn run(
    node: &mut Node,
    search: &mut Search,
    mut between: impl FnMut(&mut Node, usize, &[SearchMatch]),
) -> Vec<SearchMatch> {
    let mut matches = Vec::new();
    for step in 0..10_000 {
        between(node, step, &matches);
        match search.next_step() {
            SearchStep::Read(table, range) => {
                let rows = node.store.scan(table, &range.start, &range.end, 1).unwrap();
                let last = rows.last().map(|(key, _)| key.clone());
                search.sift(&node.store, rows, last).unwrap();
            }
            SearchStep::Resolve => matches.extend(search.resolve(&node.machine, &node.store).unwrap()),
            SearchStep::CatchUp => search.catch_up(&node.machine, &node.store, |name, _| name != "secret").unwrap(),
            SearchStep::Done => return matches,
        }
    }
    panic!("the search did not end");
}

fn ids(matches: &[SearchMatch]) -> Vec<String> {
    let text = |it: &SearchMatch| format!("{}/{}", it.queue, it.view.as_ref().unwrap().record.content.message_id);
    let mut ids: Vec<_> = matches.iter().map(text).collect();
    ids.sort();
    ids
}

#[test]
fn a_message_that_changes_state_or_is_routed_at_any_step_is_found_once() {
    for change_at in 0..25 {
        let mut node = delayed(ExchangeKind::Direct, &[QUEUE, "other"]);
        node.publish([named("a1"), named("a2"), named("b"), PublishMessage { delay_ms: 500, ..named("a3") }]);
        node.publish([later(named("a4"), 500)]);
        node.receive(2);
        let found = search(&mut node, None, prefix("a"), |node, step| {
            if step == change_at {
                node.fail(0, HOUR_MS);
                node.nack(1, Nack { reject: true, ..Nack::default() });
                node.run_until(1000);
                node.publish([named("a-too-new")]);
            }
        });
        assert_eq!(ids(&found), ["jobs/a1", "jobs/a2", "jobs/a3", "jobs/a4", "other/a4"], "step {change_at}");
    }
}

#[test]
fn a_held_message_is_found_in_its_destination_or_else_in_its_holding_queue() {
    let mut node = delayed(ExchangeKind::Direct, &[QUEUE]);
    let astray = PublishMessage { routing_key: "typo".into(), ..later(named("a2"), HOUR_MS) };
    node.publish([later(named("a1"), HOUR_MS), astray]);
    let mut found = |queue| ids(&search(&mut node, queue, prefix("a"), |_, _| ()));
    assert_eq!(found(None), ["jobs/a1", "later@delayed/a2"]);
    assert_eq!(found(Some(QUEUE)), ["jobs/a1"]);
    assert_eq!(found(Some("later@delayed")), ["later@delayed/a1", "later@delayed/a2"]);
    assert!(found(Some("other")).is_empty());
}

#[test]
fn a_search_counts_all_matches_and_previews_the_first() {
    let mut node = Node::plain();
    node.publish(vec![job(&"x".repeat(1000)); 30]);
    node.receive(5);
    let found = search(&mut node, None, Filter { ready: true, ..Filter::default() }, |_, _| ());
    let sizes: Vec<_> =
        found.iter().flat_map(|it| &it.view).map(|it| (it.record.content.body.len(), it.body_bytes)).collect();
    assert_eq!((found.len(), sizes), (25, vec![(256, 1000); 10]));
}

#[test]
fn a_bulk_operation_on_sequence_numbers_checks_the_filter_and_includes_held_messages() {
    let mut node = delayed(ExchangeKind::Direct, &[QUEUE]);
    node.publish([named("a-leased"), named("a-ready"), named("b"), later(named("a-held"), HOUR_MS), named("a-other")]);
    node.receive(1);
    let reply = node.apply(Command::MutateMatching(MutateMatching {
        queue: QUEUE.into(),
        filter: Filter { sequences: vec![1, 2, 3, 4, 99], ..prefix("a") },
        mutation: Some(Mutation::Recall(Recall {})),
        ..Default::default()
    }));
    assert!(
        matches!(&reply, Reply::MutatedMatching { counts, next: None, .. } if (counts.mutated, counts.skipped.leased) == (2, 1)),
        "{reply:?}"
    );
    assert_eq!(
        ids(&search(&mut node, None, Filter::default(), |_, _| ())),
        ["jobs/a-leased", "jobs/a-other", "jobs/b"]
    );
}

/// Returns a node whose queue is behind a delayed exchange, and sends its dead letters to `other`.
fn dead_lettering() -> Node {
    let mut node = delayed(ExchangeKind::Direct, &[QUEUE]);
    let dead_letter = Some(DeadLetter { exchange: String::new(), routing_key: Some("other".into()) });
    node.update("dead_letter", QueueSettings { dead_letter, ..Default::default() });
    node
}

#[test]
fn messages_without_an_id_that_move_at_any_step_are_found_once() {
    for move_at in 0..10 {
        let mut node = dead_lettering();
        node.publish([job("rejected"), PublishMessage { delay_ms: HOUR_MS, ..job("moved") }]);
        node.receive(1);
        let found = search(&mut node, None, Filter::default(), |node, step| {
            if step == move_at {
                node.nack(0, Nack { reject: true, ..Nack::default() });
                let moving = MoveMatching { queue: QUEUE.into(), to: "other".into(), ..Default::default() };
                node.apply(Command::MoveMatching(moving));
            }
        });
        assert_eq!(found.len(), 2, "step {move_at}");
    }
}

#[test]
fn only_a_removal_finds_the_dead_letter_of_an_earlier_match() {
    for (purpose, expected) in [(SearchPurpose::Mutate, vec![QUEUE]), (SearchPurpose::Remove, vec![QUEUE, "other"])] {
        for delay_ms in [0, HOUR_MS] {
            let mut node = dead_lettering();
            node.publish([PublishMessage { delay_ms, ..named("a") }]);
            let mut search = Search::start(&node.machine, None, prefix("a"), purpose, |_, _| true).unwrap();
            let found = run(&mut node, &mut search, |node, _, matches| {
                if !matches.is_empty() {
                    node.mutate("a", Mutation::ExpireNow(ExpireNow {}), false);
                }
            });
            assert_eq!(found.iter().map(|it| it.queue.as_str()).collect::<Vec<_>>(), expected);
            assert_eq!(search.has_moved_match(), purpose == SearchPurpose::Mutate);
        }
    }
}

#[test]
fn a_message_that_keeps_moving_is_found_or_the_search_says_that_it_is_incomplete() {
    for (moves, expected) in [(10, (1, false)), (1000, (0, true))] {
        let mut node = dead_lettering();
        node.publish([named("a")]);
        let mut search = Search::start(&node.machine, None, prefix("a"), SearchPurpose::List(1), |_, _| true).unwrap();
        let mut route = [QUEUE, "other"];
        let found = run(&mut node, &mut search, |node, step, _| {
            if step < moves {
                let [queue, to] = route.map(String::from);
                node.apply(Command::MoveMatching(MoveMatching { queue, to, ..Default::default() }));
                route.reverse();
            }
        });
        assert_eq!((found.len(), search.may_be_incomplete()), expected);
    }
}

fn list_all(node: &Node) -> Search {
    Search::start(&node.machine, None, prefix("a"), SearchPurpose::List(10), |_, _| true).unwrap()
}

/// Moves all messages of a queue to another one, which is created if necessary.
fn move_all(node: &mut Node, from: &str, to: &str) {
    node.apply(Command::DeclareQueue(DeclareQueue { queue: to.into(), ..Default::default() }));
    node.apply(Command::MoveMatching(MoveMatching { queue: from.into(), to: to.into(), ..Default::default() }));
}

/// Returns a node with two copies of one message, in its queue and in `other`.
fn fanned_out() -> Node {
    let mut node = delayed(ExchangeKind::Direct, &[QUEUE, "other"]);
    node.publish([later(named("a"), 500)]);
    node.run_until(1000);
    node
}

#[test]
fn each_copy_is_found_once_if_one_moves_to_an_old_or_new_queue() {
    for (from, to) in [(QUEUE, "other"), ("other", QUEUE), (QUEUE, "new"), ("other", "new")] {
        for move_at in 0..12 {
            let found = search(&mut fanned_out(), None, prefix("a"), |node, step| {
                if step == move_at {
                    move_all(node, from, to);
                }
            });
            assert_eq!(found.len(), 2, "from {from} to {to} at step {move_at}");
        }
    }
}

#[test]
fn a_new_queue_is_searched_only_if_it_is_selected_and_allowed() {
    for (queue, to) in [(None, "secret"), (Some(QUEUE), "new")] {
        let found = search(&mut fanned_out(), queue, prefix("a"), |node, _| move_all(node, "other", to));
        assert_eq!(ids(&found), ["jobs/a"]);
    }
}

#[test]
fn a_copy_that_cannot_be_traced_makes_the_search_incomplete() {
    let mut node = fanned_out();
    let mut search = list_all(&node);
    move_all(&mut node, "other", "first");
    move_all(&mut node, "first", "second");
    assert_eq!((run(&mut node, &mut search, |_, _, _| ()).len(), search.may_be_incomplete()), (1, true));
}

#[test]
fn a_held_message_that_someone_else_reschedules_is_found_once() {
    let mut node = delayed(ExchangeKind::Direct, &[QUEUE]);
    node.publish([later(named("a"), 500)]);
    let mut search = list_all(&node);
    node.mutate("a", postpone(HOUR_MS), false);
    assert_eq!((run(&mut node, &mut search, |_, _, _| ()).len(), search.may_be_incomplete()), (1, false));
}

#[test]
fn a_mutation_does_not_find_its_own_result_if_the_message_has_no_id() {
    let mut node = Node::plain();
    node.publish([job("a")]);
    let mut search = Search::start(&node.machine, None, Filter::default(), SearchPurpose::Mutate, |_, _| true).unwrap();
    let found = run(&mut node, &mut search, |node, _, matches| {
        if !matches.is_empty() {
            move_all(node, QUEUE, "new");
        }
    });
    assert_eq!(found.len(), 1);
}

#[test]
fn a_search_is_complete_even_if_delayed_publishes_outpace_it() {
    let mut node = Node::plain();
    let due_in = |id: &str, delay_ms| PublishMessage { delay_ms, ..named(id) };
    node.publish([due_in("a-last", 2 * HOUR_MS), due_in("a-first", 500), named("a-ready")]);
    let found = search(&mut node, None, prefix("a"), |node, _| {
        node.publish([due_in("a-too-new", HOUR_MS)]);
    });
    assert_eq!(ids(&found), ["jobs/a-first", "jobs/a-last", "jobs/a-ready"]);
}
