//! Message history and its retention.

use dwell_machine::HistoryEventKind::{
    Acknowledged, Delivered, Exhausted, Failed, Published, Rejected, Replaced, Rescheduled, Snoozed, TimedOut,
};
use dwell_machine::HistorySubject::{MessageId, Sequence};
use dwell_machine::*;

use crate::jobs::fixture::{HOUR_MS, Node, QUEUE, job, keyed, named, postpone, replacing};
use crate::jobs::replace::with_delayed_exchange;

fn keeping(history: HistorySettings) -> QueueSettings {
    QueueSettings { history: Some(history), ..Default::default() }
}

fn page(node: &Node, subject: HistorySubject<'_>, before: Option<u64>) -> HistoryPage {
    node.machine.history(&node.store, QUEUE, subject, before).unwrap().unwrap()
}

/// Returns the events of all pages, oldest first.
fn events(node: &Node, subject: HistorySubject<'_>) -> Vec<HistoryEvent> {
    let older = |newer: &HistoryPage| newer.next.map(|before| page(node, subject, Some(before)));
    let pages = std::iter::successors(Some(page(node, subject, None)), older);
    let mut events: Vec<_> = pages.flat_map(|page| page.events).collect();
    events.reverse();
    events
}

fn kinds(node: &Node, subject: HistorySubject<'_>) -> Vec<HistoryEventKind> {
    events(node, subject).iter().map(HistoryEvent::kind).collect()
}

fn times(node: &Node, id: &str) -> Vec<u64> {
    events(node, MessageId(id)).iter().map(|event| event.at_ms).collect()
}

fn publish_at(node: &mut Node, id: &str, times: impl IntoIterator<Item = u64>) {
    for at_ms in times {
        node.run_until(at_ms);
        node.publish([named(id)]);
    }
}

#[test]
fn forgetting_a_job_deletes_its_events_in_bounded_steps_and_keeps_all_others() {
    let mut node = Node::plain();
    node.publish([named("private-id"), named("other")]);
    node.receive(1);
    node.nack(0, Nack { reject: true, error: "private-".into(), stack_trace: "private-".into(), ..Nack::default() });
    publish_at(&mut node, "filler", 1..2200);
    node.recall("private-id");
    let mut command = ForgetHistory { queue: QUEUE.into(), message_id: "private-id".into(), ..Default::default() };
    let mut steps = 1;
    while let Reply::HistoryForgotten { next: Some(next), .. } = node.apply(Command::ForgetHistory(command.clone())) {
        command.before = Some(next);
        steps += 1;
    }
    assert_eq!(steps, 2);
    node.reopen();
    assert_eq!(kinds(&node, Sequence(1)), []);
    assert_eq!((kinds(&node, MessageId("other")), times(&node, "filler").len()), (vec![Published], 2199));
    let mut pages = node.store.rows().filter(|row| row.0 == Table::History);
    assert!(pages.all(|row| !String::from_utf8_lossy(row.2.as_ref()).contains("private-")));
    drop(pages);
    node.assert_deletes_cleanly();
}

#[test]
fn history_names_the_user_who_changed_a_message() {
    use HistoryEventKind::{Expired, Moved, Recalled};

    let mut node = Node::new(QueueSettings::default());
    node.attach(1, 1);
    node.publish([named("moved")]);
    node.nack(0, Nack { reject: true, ..Nack::default() });
    node.publish(["recalled", "expired"].map(|id| PublishMessage { delay_ms: 50, ..named(id) }));
    let by_id = |id: &str, mutation| {
        let queue = QUEUE.into();
        let message_id = id.into();
        let mutation = Some(mutation);
        Command::MutateById(MutateById { queue, message_id, mutation, ..Default::default() })
    };
    let filter = Filter { scheduled: true, ..Default::default() };
    let mutation = Some(Mutation::Recall(Recall {}));
    let recall = MutateMatching { queue: QUEUE.into(), filter, mutation, ..Default::default() };
    let filter = Filter { failed: true, ..Default::default() };
    node.apply(crate::jobs::fixture::declare("other", QueueSettings::default()));
    let moving = MoveMatching { queue: QUEUE.into(), filter, to: "other".into(), ..Default::default() };
    let one_entry = vec![
        by_id("recalled", postpone(100)).scoped_to_user("ada"),
        by_id("recalled", postpone(200)),
        by_id("expired", Mutation::ExpireNow(ExpireNow {})).scoped_to_user("bob"),
        Command::MutateMatching(recall).scoped_to_user("carl"),
        Command::MoveMatching(moving).scoped_to_user("dora"),
    ];
    node.machine.apply(&mut node.store, 0, one_entry).unwrap();
    let found = ["recalled", "expired", "moved"].map(|id| events(&node, MessageId(id))).concat();
    let users: Vec<_> = found.iter().filter(|it| !it.user.is_empty()).map(|it| (it.kind(), it.user.as_str())).collect();
    assert_eq!(users, [(Rescheduled, "ada"), (Recalled, "carl"), (Expired, "bob"), (Moved, "dora")]);
}

#[test]
fn history_names_the_user_who_changed_a_message_without_an_id() {
    let mut node = Node::plain();
    node.publish([job("x")]);
    for (user, mutation) in [("ada", postpone(100)), ("bob", Mutation::Recall(Recall {}))] {
        let command = MutateMatching { queue: QUEUE.into(), mutation: Some(mutation), ..Default::default() };
        node.apply(Command::MutateMatching(command).scoped_to_user(user));
    }
    let found = events(&node, Sequence(1));
    let users: Vec<_> = found.iter().map(|it| (it.kind(), it.user.as_str())).collect();
    assert_eq!(users, [(Rescheduled, "ada"), (HistoryEventKind::Recalled, "bob")]);
}

#[test]
fn history_names_the_user_who_changed_a_message_by_publishing() {
    let mut node = Node::plain();
    node.publish([replacing("old", 100)]);
    for (user, action) in [("ada", ConflictAction::ReplaceDueTime), ("bob", ConflictAction::Replace)] {
        let messages = vec![job("other"), keyed(action, "new", 200)];
        node.apply(Command::Publish(Publish { messages, producer: None }).scoped_to_user(user));
    }
    let found = events(&node, Sequence(1));
    let users: Vec<_> = found.iter().map(|it| (it.kind(), it.user.as_str())).collect();
    assert_eq!(users, [(Published, ""), (Rescheduled, "ada"), (Replaced, "bob")]);
}

#[test]
fn history_names_the_publisher_of_a_replacement_that_takes_effect_later() {
    let held = |body: &str| PublishMessage { exchange: "later".into(), ..replacing(body, 10) };
    let replace = |node: &mut Node, message: PublishMessage| {
        node.apply(Command::Publish(Publish { messages: vec![message], producer: None }).scoped_to_user("ada"));
        node.reopen();
    };
    let users = |node: &Node| -> Vec<String> {
        events(node, MessageId("key")).iter().filter(|it| it.kind() == Replaced).map(|it| it.user.clone()).collect()
    };

    let mut node = Node::plain();
    node.publish([replacing("old", 0)]);
    node.receive(1);
    replace(&mut node, replacing("new", 0));
    node.fail(0, 100);
    assert_eq!(users(&node), ["ada"], "a successor takes the place of a retry");

    let mut node = with_delayed_exchange();
    node.publish([replacing("old", 100)]);
    replace(&mut node, held("new"));
    node.run_until(10);
    assert_eq!(users(&node), ["ada"], "the replacement leaves a delayed exchange");

    for is_finished in [false, true] {
        let mut node = with_delayed_exchange();
        node.publish([held("old")]);
        replace(&mut node, replacing("new", 0));
        if is_finished {
            node.start_worker(1);
        }
        node.run_until(10);
        assert_eq!(users(&node), ["ada"], "the old message arrives after its replacement");
    }
}

#[test]
fn history_lists_each_attempt_and_the_ending() {
    let mut node = Node::new(QueueSettings { work_timeout_ms: 1000, ..Default::default() });
    node.attach(1, 1);
    node.publish([PublishMessage { delay_ms: 50, ..named("order") }]);
    node.mutate("order", postpone(100), false);
    node.run_until(100);
    node.nack(0, Nack { delay_ms: 100, error: "smtp 550".into(), ..Nack::default() });
    node.run_until(200);
    node.snooze(1, 100);
    node.run_until(1400);
    node.ack(3);
    node.reopen();
    let found = events(&node, MessageId("order"));
    let expected = [
        (Published, 0, 0, 50),
        (Rescheduled, 0, 0, 100),
        (Delivered, 100, 1, 0),
        (Failed, 100, 1, 200),
        (Delivered, 200, 2, 0),
        (Snoozed, 200, 2, 300),
        (Delivered, 300, 2, 0),
        (TimedOut, 1300, 2, 0),
        (Delivered, 1300, 3, 0),
        (Acknowledged, 1400, 0, 0),
    ];
    assert_eq!(found.iter().map(|it| (it.kind(), it.at_ms, it.attempt, it.due_at_ms)).collect::<Vec<_>>(), expected);
    assert_eq!(found[3].error, "smtp 550");
    assert_eq!(events(&node, Sequence(1)), found);
    assert!(page(&node, MessageId("other"), None).complete);
}

#[test]
fn history_covers_every_message_with_an_id() {
    let dead_letter = Some(DeadLetter { exchange: String::new(), routing_key: Some("dead".into()) });
    let mut node = Node::new(QueueSettings { attempts_max: 1, dead_letter, ..Default::default() });
    node.publish([replacing("A", 0), replacing("B", 0), named("other")]);
    node.receive(1);
    node.fail(0, 0);
    assert_eq!(kinds(&node, MessageId("key")), [Published, Replaced, Published, Delivered, Failed, Exhausted]);
    assert_eq!(page(&node, Sequence(2), None).events[0].disposition(), Disposition::Retained);
}

#[test]
fn a_message_without_an_id_is_recorded_from_its_first_failure_by_default() {
    let everything = vec![Published, Delivered, Failed, Delivered, Failed, Rejected];
    for (all_messages, expected) in [(false, everything[2..].to_vec()), (true, everything)] {
        let mut node = Node::new(keeping(HistorySettings { all_messages, ..Default::default() }));
        node.attach(1, 1);
        node.publish([job("x")]);
        node.fail(0, 0);
        node.nack(1, Nack { reject: true, error: "invalid".into(), ..Nack::default() });
        assert_eq!(kinds(&node, Sequence(1)), expected);
    }
}

#[test]
fn history_is_deleted_by_age() {
    for (retention_ms, effective_ms) in [(HOUR_MS, HOUR_MS), (0, limits::HISTORY_RETENTION_MS_DEFAULT)] {
        let mut node = Node::new(keeping(HistorySettings { retention_ms, ..Default::default() }));
        publish_at(&mut node, "old", 1..=200);
        publish_at(&mut node, "new", [effective_ms / 2]);
        node.run_until(effective_ms);
        assert_eq!(times(&node, "old").len(), 200);
        node.reopen();
        node.run_until(effective_ms + effective_ms / 16 + 200);
        let old = page(&node, MessageId("old"), None);
        assert_eq!((old.events.len(), old.complete), (0, false));
        assert!((201..effective_ms / 2).contains(&old.since_ms), "{old:?}");
        assert_eq!(times(&node, "new").len(), 1);
        node.run_until(2 * effective_ms);
        assert_eq!((node.view().history_bytes, node.rows(Table::History), node.rows(Table::HistoryIndex)), (0, 0, 0));
        assert!(node.machine.next_wake_ms().is_none() && node.ticks < 30, "{} ticks", node.ticks);
    }
}

#[test]
fn history_is_deleted_by_size_and_reports_the_time_it_covers() {
    for bytes_max in [4096, 16_384] {
        let mut node = Node::new(keeping(HistorySettings { bytes_max, ..Default::default() }));
        for at_ms in 1..=400 {
            publish_at(&mut node, "key", [at_ms]);
            let first = page(&node, MessageId("key"), None);
            let since_ms = if first.complete { 0 } else { first.since_ms };
            assert_eq!(times(&node, "key"), (since_ms + 1..=at_ms).collect::<Vec<_>>());
        }
        let rows = node.store.rows().filter(|row| matches!(row.0, Table::History | Table::HistoryIndex));
        let stored: usize = rows.map(|(_, key, value)| key.len() + value.len()).sum();
        assert!((bytes_max / 2..=bytes_max).contains(&(stored as u64)), "{stored} bytes");
    }
}

#[test]
fn a_lookup_continues_across_index_segments() {
    let mut node = Node::plain();
    let wanted = [1, 64, 65, 128, 4000, 8999];
    for at_ms in 1..=9000 {
        publish_at(&mut node, if wanted.contains(&at_ms) { "rare" } else { "common" }, [at_ms]);
    }
    assert!(page(&node, MessageId("rare"), None).next.is_some(), "one call must do a bounded amount of work");
    assert_eq!(times(&node, "rare"), wanted);
    assert_eq!(times(&node, "common").len(), 9000 - wanted.len());
    node.assert_deletes_cleanly();
}

#[test]
fn changed_history_settings_apply_to_existing_events() {
    let mut node = Node::plain();
    publish_at(&mut node, "key", 1..=500);
    node.update("history", keeping(HistorySettings { bytes_max: 4096, ..Default::default() }));
    node.run_until(600);
    assert!((1..=4096).contains(&node.view().history_bytes));
    node.update("history", keeping(HistorySettings { disabled: true, ..Default::default() }));
    publish_at(&mut node, "key", [700]);
    assert_eq!((page(&node, MessageId("key"), None).enabled, node.rows(Table::History)), (false, 0));
    node.update("history", QueueSettings::default());
    publish_at(&mut node, "key", [800]);
    let found = page(&node, MessageId("key"), None);
    assert_eq!((found.events.len(), found.complete, found.since_ms), (1, false, 700));
}
