//! A queue that is exported and imported behaves like the original.

use dwell_machine::MutationOutcome::{Done, RetryCancelled};
use dwell_machine::*;

use crate::jobs::fixture::{HOUR_MS, Node, QUEUE, dead_letters_to, declare, job, keyed, member, named, replacing};
use crate::jobs::held::{HOLDING, delayed, later};

const MINUTE_MS: u64 = 60_000;

pub fn export(node: &Node, queue: &str) -> Vec<Exported> {
    let mut messages = Vec::new();
    let mut cursor = Some(bytes::Bytes::new());
    while let Some(at) = cursor {
        let page = node.machine.export(&node.store, queue, &Filter::default(), &at).unwrap().unwrap();
        messages.extend(page.messages);
        cursor = page.next;
    }
    messages.sort_by_key(|it| (it.view.due_at_ms, it.view.sequence));
    messages
}

/// Returns a node whose queue has the same settings, and has imported the messages at `at_ms`.
fn copy_at(source: &Node, at_ms: u64) -> Node {
    let mut copy = Node::new(source.view().settings);
    copy.run_until(at_ms);
    for exported in export(source, QUEUE).iter().filter(|it| it.omission.is_none()) {
        copy.publish([exported.to_publish(QUEUE)]);
    }
    copy
}

fn copy_of(source: &Node) -> Node {
    copy_at(source, source.machine.now_ms())
}

/// Starts a worker, and returns the bodies and times of its runs.
fn runs(mut node: Node) -> Vec<(String, u64)> {
    node.runs.clear();
    node.start_worker(10);
    node.run_until(24 * HOUR_MS);
    node.runs.into_iter().map(|run| (run.body, run.at_ms)).collect()
}

fn version(action: Option<ConflictAction>, body: &str, delay_ms: u64) -> PublishMessage {
    let message = keyed(action.unwrap_or(ConflictAction::Keep), body, delay_ms);
    PublishMessage { on_conflict: action.and(message.on_conflict), ..message }
}

/// Returns a node whose clock shows one minute, because a publish cannot name the time 0.
fn with_queue_ttl(message_ttl_ms: u64) -> Node {
    let mut node = Node::new(QueueSettings { message_ttl_ms, ..QueueSettings::default() });
    node.run_until(MINUTE_MS);
    node
}

#[test]
fn a_held_message_that_a_newer_one_supersedes_is_not_imported() {
    for has_finished in [false, true] {
        let mut source = delayed(ExchangeKind::Direct, &[QUEUE]);
        source.publish([later(version(None, "v1", 0), HOUR_MS), replacing("v2", MINUTE_MS)]);
        if has_finished {
            source.start_worker(1);
            source.run_until(MINUTE_MS);
        }
        let expected = if has_finished { vec![] } else { vec![("v2".to_owned(), MINUTE_MS)] };
        assert_eq!(runs(copy_of(&source)), expected);
    }
}

#[test]
fn a_holding_queue_omits_a_message_that_every_destination_supersedes() {
    for (bound, omission) in [(&[QUEUE][..], Some(Omission::Superseded)), (&[QUEUE, "other"], None), (&[], None)] {
        let mut source = delayed(ExchangeKind::Direct, bound);
        source.publish([later(version(None, "v1", 0), HOUR_MS), replacing("v2", 0)]);
        assert_eq!(export(&source, HOLDING)[0].omission, omission);
        source.start_worker(1);
        assert_eq!(export(&source, HOLDING)[0].omission, omission);
    }
}

#[test]
fn a_newer_keep_gives_way_to_a_held_message_that_arrives_before_it_is_due() {
    let mut source = delayed(ExchangeKind::Direct, &[QUEUE]);
    source.publish([later(version(None, "v1", 0), MINUTE_MS), keyed(ConflictAction::Keep, "v2", HOUR_MS)]);
    assert_eq!(runs(copy_of(&source)), [("v1".to_owned(), MINUTE_MS)]);
}

#[test]
fn every_conflict_with_a_held_message_ends_as_in_the_original() {
    use ConflictAction::{Keep, Replace, ReplaceBody, ReplaceDueTime};

    let actions = [None, Some(Keep), Some(Replace), Some(ReplaceBody), Some(ReplaceDueTime)];
    for (first, second) in actions.into_iter().flat_map(|first| actions.map(|second| (first, second))) {
        for is_first_held in [true, false] {
            for (first_ms, second_ms) in [(MINUTE_MS, HOUR_MS), (HOUR_MS, MINUTE_MS)] {
                let mut messages = [version(first, "v1", first_ms), version(second, "v2", second_ms)];
                messages[usize::from(!is_first_held)].exchange = "later".into();
                let mut source = delayed(ExchangeKind::Direct, &[QUEUE]);
                source.publish(messages.clone());
                assert_eq!(runs(copy_of(&source)), runs(source), "{messages:?}");
            }
        }
    }
}

#[test]
fn a_successor_takes_the_place_of_the_leased_message_unless_it_is_gone() {
    for (expires_at_ms, expected) in [(0, "v2"), (MINUTE_MS, "v1")] {
        let mut source = Node::plain();
        source.publish([replacing("v1", 0)]);
        source.receive(1);
        source.publish([PublishMessage { expires_at_ms, ..replacing("v2", 0) }]);
        source.run_until(MINUTE_MS);
        assert_eq!(runs(copy_of(&source)), [(expected.to_owned(), MINUTE_MS)]);
    }
}

#[test]
fn an_imported_group_waits_for_its_received_job_despite_higher_priorities() {
    for due_at_ms in [0, MINUTE_MS] {
        let mut copy = Node::plain();
        let received = PublishMessage { due_at_ms, was_received: true, ..member("a0") };
        copy.publish([received, PublishMessage { due_at_ms, priority: 9, ..member("a1") }]);
        copy.run_until(HOUR_MS);
        copy.reopen();
        assert_eq!(runs(copy), [("a0".to_owned(), HOUR_MS), ("a1".to_owned(), HOUR_MS)]);
    }
}

#[test]
fn a_running_ttl_of_the_queue_keeps_its_deadline() {
    let mut source = with_queue_ttl(59 * MINUTE_MS);
    source.publish([job("ready"), PublishMessage { due_at_ms: 61 * MINUTE_MS, ..job("scheduled") }]);
    source.run_until(59 * MINUTE_MS);
    let mut copy = copy_of(&source);
    for (at_ms, expired) in [(HOUR_MS - 1, 0), (HOUR_MS, 1), (2 * HOUR_MS - 1, 1), (2 * HOUR_MS, 2)] {
        copy.run_until(at_ms);
        assert_eq!(copy.view().totals.expired, expired, "at {at_ms}");
    }
}

#[test]
fn a_ttl_runs_between_the_export_and_the_import() {
    let mut source = with_queue_ttl(59 * MINUTE_MS);
    source.publish([job("leased"), PublishMessage { delay_ms: MINUTE_MS, ..job("scheduled") }]);
    source.receive(1);
    assert_eq!(runs(copy_at(&source, HOUR_MS)), [("scheduled".to_owned(), HOUR_MS)]);
    assert_eq!(runs(copy_at(&source, HOUR_MS + MINUTE_MS)), []);
}

#[test]
fn an_imported_ttl_starts_again_after_a_snooze() {
    let mut source = with_queue_ttl(0);
    source.publish([PublishMessage { ttl_ms: 5 * MINUTE_MS, ..job("a") }]);
    source.run_until(2 * MINUTE_MS);
    let mut copy = copy_of(&source);
    assert_eq!(export(&copy, QUEUE)[0].view.expires_at_ms, 6 * MINUTE_MS);
    copy.receive(1);
    copy.snooze(0, 10 * MINUTE_MS);
    assert_eq!(runs(copy), [("a".to_owned(), 12 * MINUTE_MS)]);
}

#[test]
fn a_publisher_cannot_prolong_a_ttl() {
    let mut node = with_queue_ttl(59 * MINUTE_MS);
    node.publish([PublishMessage { ttl_from_ms: HOUR_MS, ..job("a") }]);
    assert_eq!(export(&node, QUEUE)[0].view.expires_at_ms, HOUR_MS);
}

#[test]
fn a_failed_job_is_exported_as_a_retry_would_treat_it() {
    let mut source = Node::plain();
    source.publish([
        PublishMessage { ttl_ms: MINUTE_MS, expires_at_ms: 2 * HOUR_MS, ..named("viable") },
        PublishMessage { expires_at_ms: MINUTE_MS, ..named("late") },
        replacing("v1", 0),
    ]);
    source.receive(3);
    (0..3).for_each(|run| source.nack(run, Nack { reject: true, ..Nack::default() }));
    source.publish([replacing("v2", 2 * HOUR_MS)]);
    source.run_until(HOUR_MS);
    let omissions: Vec<_> = export(&source, QUEUE).iter().map(|it| it.omission).collect();
    assert_eq!(omissions, [None, Some(Omission::Expired), Some(Omission::Superseded), None]);
    assert_eq!(export(&copy_of(&source), QUEUE)[0].view.expires_at_ms, HOUR_MS + MINUTE_MS);
}

#[test]
fn a_delayed_exchange_retains_an_imported_message_that_is_due_and_has_no_route() {
    let mut source = delayed(ExchangeKind::Direct, &[]);
    source.publish([later(job("a"), MINUTE_MS)]);
    let mut copy = delayed(ExchangeKind::Direct, &[]);
    copy.run_until(HOUR_MS);
    copy.publish([export(&source, "later@delayed")[0].to_publish("later@delayed")]);
    assert_eq!(copy.machine.queue("later@delayed").unwrap().counts.retained, 1);

    let binding = Binding {
        exchange: "later".into(),
        destination: QUEUE.into(),
        routing_key: QUEUE.into(),
        ..Binding::default()
    };
    copy.apply(Command::Bind(binding));
    assert_eq!(runs(copy).len(), 1);
}

#[test]
fn an_imported_job_is_recalled_as_done_only_if_no_handler_received_it() {
    let received = ["leased", "backoff", "snoozed", "failed"];
    let mut source = Node::plain();
    source.publish(received.map(named));
    source.receive(4);
    source.fail(1, HOUR_MS);
    source.snooze(2, HOUR_MS);
    source.reject(3);
    source.publish([named("new")]);
    for mut copy in [copy_of(&source), copy_of(&copy_of(&source))] {
        for id in received {
            assert_eq!(copy.recall(id), [RetryCancelled], "{id}");
        }
        assert_eq!(copy.recall("new"), [Done]);
    }
}

#[test]
fn an_imported_dead_letter_counts_as_received_even_in_a_holding_queue() {
    let mut source = Node::new(dead_letters_to("dead"));
    source.apply(declare("dead", QueueSettings::default()));
    source.publish([named("a")]);
    source.receive(1);
    source.reject(0);
    let message = PublishMessage { due_at_ms: 0, ..export(&source, "dead")[0].to_publish(QUEUE) };
    let mut holder = delayed(ExchangeKind::Direct, &[QUEUE]);
    holder.publish([later(message, MINUTE_MS)]);
    assert_eq!(copy_of(&holder).recall("a"), [RetryCancelled]);

    // The message is imported before or after its due time, and recalled before or after routing.
    for (import_ms, recall_ms) in [(0, 0), (0, HOUR_MS), (HOUR_MS, HOUR_MS)] {
        let mut copy = delayed(ExchangeKind::Direct, &[QUEUE]);
        copy.run_until(import_ms);
        copy.publish([export(&holder, HOLDING)[0].to_publish(HOLDING)]);
        copy.run_until(recall_ms);
        assert_eq!(copy.recall("a"), [RetryCancelled], "imported at {import_ms}, recalled at {recall_ms}");
    }
}

#[test]
fn a_message_that_is_imported_in_place_of_a_received_one_counts_as_received() {
    let mut source = Node::plain();
    source.publish([replacing("leased", 0)]);
    source.receive(1);
    source.publish([replacing("successor", 0)]);
    assert_eq!(copy_of(&source).recall("key"), [RetryCancelled]);

    let mut source = delayed(ExchangeKind::Direct, &[QUEUE]);
    source.publish([replacing("backoff", 0)]);
    source.receive(1);
    source.fail(0, HOUR_MS);
    source.publish([later(replacing("held", 0), MINUTE_MS)]);
    assert_eq!(copy_of(&source).recall("key"), [RetryCancelled]);
}
