//! Messages that are rejected or run out of attempts.

use dwell_machine::MutationOutcome::{Acknowledged, Done, Expired, Failed, Replaced, Unknown};
use dwell_machine::*;

use super::fixture::*;

fn with_one_attempt(settings: QueueSettings) -> Node {
    let mut node = Node::new(QueueSettings { attempts_max: 1, ..settings });
    node.attach(1, 10);
    node
}

fn publish_and_fail(node: &mut Node, message: PublishMessage) {
    node.publish([message]);
    node.nack(node.runs.len() - 1, Nack { error: "boom".into(), ..Nack::default() });
}

fn retry(node: &mut Node, id: &str) -> MutationOutcome {
    node.mutate(id, RETRY, false)[0]
}

/// Returns a node for each place in which a failed job can be kept, with the name of the queue that keeps it.
fn in_each_place(settings: QueueSettings) -> [(Node, &'static str); 3] {
    [(None, QUEUE), (Some("missing"), QUEUE), (Some("dead"), "dead")].map(|(target, kept_in)| {
        let dead_letter = target.and_then(|target| dead_letters_to(target).dead_letter);
        let mut node = with_one_attempt(QueueSettings { dead_letter, ..settings.clone() });
        node.apply(declare("dead", QueueSettings::default()));
        (node, kept_in)
    })
}

fn last_event(node: &Node, id: &str) -> HistoryEvent {
    node.machine.history(&node.store, QUEUE, HistorySubject::MessageId(id), None).unwrap().unwrap().events.remove(0)
}

#[test]
fn a_failed_message_is_kept_without_blocking_its_group_or_filling_its_queue() {
    let mut node =
        with_one_attempt(QueueSettings { messages_max: 1, bytes_max: 2, message_ttl_ms: 9, ..Default::default() });
    ["a1", "a2", "a3"].into_iter().for_each(|id| publish_and_fail(&mut node, member(id)));
    node.reopen();
    node.run_until(HOUR_MS);
    let view = node.machine.message(&node.store, QUEUE, 1).unwrap().unwrap();
    assert_eq!((view.state, view.delivery_count, &*view.record.deaths[0].error), (MessageState::Failed, 1, "boom"));
    assert_eq!((retry(&mut node, "a1"), node.recall("a2")[0]), (Done, Failed));
    assert_eq!((&*node.runs[3].body, node.runs[3].attempt, node.view().counts.failed), ("a1", 1, 1));
    node.assert_deletes_cleanly();
}

#[test]
fn the_history_says_what_became_of_a_failure() {
    let amqp = Some(AmqpSettings::default());
    let failed = |discard| Some(FailedSettings { discard, ..Default::default() });
    let missing = || Some(DeadLetter { exchange: "missing".into(), routing_key: None });
    for (amqp, failed, dead_letter, expected) in [
        (None, None, None, Disposition::Failed),
        (None, failed(true), None, Disposition::None),
        (None, None, missing(), Disposition::Retained),
        (amqp, None, None, Disposition::None),
        (amqp, failed(false), None, Disposition::Failed),
        (amqp, None, missing(), Disposition::Lost),
    ] {
        let mut node = with_one_attempt(QueueSettings { amqp, failed, dead_letter, ..Default::default() });
        publish_and_fail(&mut node, named("a"));
        assert_eq!(last_event(&node, "a").disposition(), expected);
        assert_eq!(node.view().counts.failed == 1, expected == Disposition::Failed);
    }
}

#[test]
fn failed_messages_are_dropped_by_size_and_by_age() {
    let failed = Some(FailedSettings { discard: false, retention_ms: 1000, bytes_max: 600 });
    let mut node = with_one_attempt(QueueSettings { failed, ..Default::default() });
    for (at_ms, id) in [(0, "a"), (100, "b"), (200, "c")] {
        node.run_until(at_ms);
        publish_and_fail(&mut node, named(id));
    }
    node.run_until(HOUR_MS);
    assert_eq!(["a", "b", "c"].map(|id| last_event(&node, id).at_ms), [200, 1100, 1200]);
    assert_eq!((node.view().totals.failed_dropped, node.view().counts), (3, Counts::default()));
}

#[test]
fn a_failed_message_and_a_newer_one_with_its_id_do_not_revive_each_other() {
    let mut node = with_one_attempt(QueueSettings::default());
    publish_and_fail(&mut node, replacing("v1", 0));
    node.upsert(replacing("v2", 500));
    assert_eq!(node.mutate("key", postpone(0), false), [Done]);
    node.ack(1);
    node.publish([PublishMessage { delay_ms: 500, ..named("key") }]);
    assert_eq!([retry(&mut node, "key"), retry(&mut node, "key")], [Replaced, Replaced]);
    assert_eq!(node.bodies(), ["v1", "v2"]);
}

#[test]
fn a_retry_finds_a_failed_message_behind_a_page_of_waiting_ones() {
    let mut node = with_one_attempt(QueueSettings::default());
    node.publish(vec![PublishMessage { delay_ms: HOUR_MS, ..named("a") }; limits::MUTATE_HANDLES_MAX]);
    publish_and_fail(&mut node, named("a"));
    assert_eq!(retry(&mut node, "a"), Done);
}

#[test]
fn postponing_a_job_revives_none_of_a_full_page_of_failures() {
    let mut node = with_one_attempt(QueueSettings::default());
    (0..limits::MUTATE_HANDLES_MAX).for_each(|_| publish_and_fail(&mut node, named("a")));
    node.publish([PublishMessage { delay_ms: 500, ..named("a") }]);
    node.mutate("a", postpone(900), false);
    assert_eq!(node.view().counts.scheduled, 1);
}

fn unique(id: &str) -> PublishMessage {
    PublishMessage { dedupe_id: "only".into(), unique: true, ..named(id) }
}

#[test]
fn a_retry_works_wherever_a_failed_job_is_kept_and_only_on_failed_jobs() {
    for by_id in [false, true] {
        for (mut node, kept_in) in in_each_place(QueueSettings::default()) {
            publish_and_fail(&mut node, named("a"));
            node.publish([PublishMessage { routing_key: kept_in.into(), delay_ms: HOUR_MS, ..named("a") }]);
            node.reopen();
            if by_id {
                assert_eq!(node.mutate_in(kept_in, "a", RETRY, false), [Done]);
            } else {
                assert_eq!(node.bulk(retry_all(kept_in)), BulkCounts { mutated: 1, ..Default::default() });
            }
            assert_eq!((node.bodies(), node.runs[1].attempt), (vec!["a", "a"], 1));
            assert_eq!(node.mutate_in(kept_in, "a", RETRY, false), [Unknown]);
        }
    }
}

#[test]
fn only_a_retry_revives_a_failed_job() {
    for (mut node, kept_in) in in_each_place(QueueSettings::default()).into_iter().filter(|it| it.1 == QUEUE) {
        publish_and_fail(&mut node, named("a"));
        for mutation in [postpone(0), EXPIRE] {
            assert_eq!(node.mutate("a", mutation, false), [Failed]);
            let filter = Filter { failed: true, retained: true, ..Filter::default() };
            let counts = node.bulk(Command::MutateMatching(MutateMatching { filter, ..all_of(kept_in, mutation) }));
            assert_eq!((counts.mutated, counts.skipped.failed), (0, 1));
        }
        assert_eq!((node.runs.len(), node.rows(Table::Messages)), (1, 1));
    }
}

#[test]
fn earlier_failures_do_not_answer_for_an_id_that_was_used_again() {
    let mut node = with_one_attempt(QueueSettings::default());
    (0..5).for_each(|_| publish_and_fail(&mut node, named("nightly")));
    node.publish([named("nightly")]);
    node.ack(5);
    for mutation in [RECALL, postpone(HOUR_MS), EXPIRE] {
        assert_eq!(node.mutate("nightly", mutation, false).last(), Some(&Acknowledged));
    }
    assert_eq!((node.view().counts.failed, node.view().counts.scheduled), (5, 0));
}

#[test]
fn a_recall_by_id_deletes_no_earlier_failure_and_does_not_block_its_retry() {
    for (mut node, kept_in) in in_each_place(QueueSettings::default()) {
        (0..3).for_each(|_| publish_and_fail(&mut node, named("nightly")));
        node.publish([PublishMessage { delay_ms: HOUR_MS, ..named("nightly") }]);
        assert_eq!(node.recall("nightly"), [Done]);
        assert_eq!(node.recall("nightly").last(), Some(&MutationOutcome::Recalled));
        assert_eq!(node.bulk(retry_all(kept_in)).mutated, 3);
    }
}

#[test]
fn retries_stay_within_the_length_limit() {
    for (mut node, kept_in) in in_each_place(QueueSettings::default()) {
        ["a", "b", "c"].into_iter().for_each(|id| publish_and_fail(&mut node, named(id)));
        if node.view().counts.retained > 0 {
            // They never stopped counting toward the limit.
            continue;
        }
        node.update("messages_max", QueueSettings { messages_max: 2, ..Default::default() });
        let counts = node.bulk(retry_all(kept_in));
        assert_eq!((counts.mutated, counts.skipped.queue_full), (2, 1));
        let by_id =
            MutateById { queue: kept_in.into(), message_id: "c".into(), mutation: Some(RETRY), ..Default::default() };
        assert_eq!(node.refusal(Command::MutateById(by_id)), Refusal::NoRoomToRetry { queue: QUEUE.into() });
    }
}

#[test]
fn a_retried_or_moved_job_keeps_its_deadline_and_stays_once_that_has_passed() {
    for is_move in [false, true] {
        for (mut node, kept_in) in in_each_place(QueueSettings::default()) {
            node.apply(declare("other", QueueSettings::default()));
            publish_and_fail(&mut node, PublishMessage { expires_at_ms: 100, ..named("late") });
            publish_and_fail(&mut node, PublishMessage { expires_at_ms: 900, ..named("deadline") });
            publish_and_fail(&mut node, PublishMessage { ttl_ms: 50, ..named("ttl") });
            node.run_until(200);
            let filter = Filter { ready: true, failed: true, retained: true, ..Filter::default() };
            let moving = MoveMatching { queue: kept_in.into(), filter, to: "other".into(), ..Default::default() };
            let counts = node.bulk(if is_move { Command::MoveMatching(moving) } else { retry_all(kept_in) });
            assert_eq!((counts.mutated, counts.skipped.expired), (2, 1));
            let expiry = |id| {
                let found = node.machine.messages_by_id(&node.store, if is_move { "other" } else { QUEUE }, id, 0);
                found.unwrap().unwrap().messages[0].expires_at_ms
            };
            assert_eq!(["deadline", "ttl"].map(expiry), [900, 250]);
            assert_eq!(node.mutate_in(kept_in, "late", RETRY, false), [Expired]);
        }
    }
}

#[test]
fn a_retried_job_gets_the_ttl_that_its_queue_has_now() {
    for (message_ttl_ms, expires_at_ms) in [(HOUR_MS, HOUR_MS + 500), (10, 510), (0, 0)] {
        for (mut node, kept_in) in in_each_place(QueueSettings { message_ttl_ms: 100, ..Default::default() }) {
            publish_and_fail(&mut node, named("a"));
            node.update("message_ttl_ms", QueueSettings { message_ttl_ms, ..Default::default() });
            node.bulk(retry_all(kept_in));
            node.snooze(1, 500);
            let view = node.machine.message(&node.store, QUEUE, node.runs[1].lease.sequence).unwrap().unwrap();
            assert_eq!(view.expires_at_ms, expires_at_ms);
        }
    }
}

#[test]
fn a_job_keeps_its_deadline_through_several_dead_letter_queues() {
    let mut node = with_one_attempt(dead_letters_to("dead"));
    node.apply(declare("dead", QueueSettings { message_ttl_ms: 10, ..dead_letters_to("archive") }));
    node.apply(declare("archive", QueueSettings::default()));
    publish_and_fail(&mut node, PublishMessage { expires_at_ms: 100, ..named("late") });
    node.run_until(200);
    let counts = node.bulk(move_all("archive", QUEUE));
    assert_eq!((counts.mutated, counts.skipped.expired), (0, 1));
}

#[test]
fn a_retry_returns_a_job_to_where_it_failed_through_several_dead_letter_queues() {
    for kept_in in ["archive", "dead"] {
        let mut node = with_one_attempt(dead_letters_to("dead"));
        node.apply(declare("dead", QueueSettings { message_ttl_ms: 10, ..dead_letters_to("archive") }));
        // Without its target, `dead` retains the letter.
        node.apply(declare(kept_in, node.machine.queue(kept_in).map(|it| it.settings).unwrap_or_default()));
        node.publish([PublishMessage { ttl_ms: 50, ..named("a") }]);
        for run in 0..2 {
            node.reject(run);
            node.run_until(node.machine.now_ms() + HOUR_MS);
            assert_eq!(node.bulk(retry_all(kept_in)).mutated, 1);
            let view = node.machine.message(&node.store, QUEUE, node.runs[run + 1].lease.sequence).unwrap().unwrap();
            assert_eq!(view.expires_at_ms, node.machine.now_ms() + 50);
        }
    }
}

#[test]
fn a_retry_does_not_inherit_the_delay_of_the_dead_letter_queue() {
    let mut node = with_one_attempt(dead_letters_to("dead"));
    node.apply(declare("dead", QueueSettings { default_delay_ms: HOUR_MS, ..Default::default() }));
    publish_and_fail(&mut node, named("m"));
    node.bulk(retry_all("dead"));
    node.run_until(1);
    assert_eq!(node.bodies(), ["m", "m"]);
}

#[test]
fn a_retried_message_is_unique_again() {
    let mut node = with_one_attempt(QueueSettings::default());
    publish_and_fail(&mut node, unique("a"));
    publish_and_fail(&mut node, unique("b"));
    node.apply(retry_all(QUEUE));
    node.run_until(1);
    node.publish([unique("duplicate")]);
    node.ack(2);
    node.publish([unique("c")]);
    assert_eq!(node.bodies(), ["a", "b", "a", "b", "c"]);
}

#[test]
fn a_retry_leaves_a_job_that_a_newer_failed_one_would_replace() {
    let late = PublishMessage { expires_at_ms: 10, ..replacing("v2", 0) };
    for (newer, expected) in [(PublishMessage { ttl_ms: 10, ..replacing("v2", 0) }, "v2"), (late, "key")] {
        for (target, kept_in) in [("dead", "dead"), ("missing", QUEUE)] {
            let mut node = Node::new(dead_letters_to(target));
            node.apply(declare("dead", QueueSettings::default()));
            node.publish([named("key")]);
            node.receive(1);
            node.reject(0);
            node.publish([newer.clone()]);
            node.run_until(100);
            assert_eq!((node.bulk(retry_all(kept_in)).mutated, node.rows(Table::Messages)), (1, 2));
            node.receive(2);
            assert_eq!(node.bodies(), ["key", expected]);
        }
    }
}

#[test]
fn a_dry_run_predicts_the_conflicts_among_retried_jobs() {
    let keep = keyed(ConflictAction::Keep, "keep", 0);
    let versions = [named("key"), keep, replacing("replace", 0)];
    for pair in versions.iter().flat_map(|first| versions.iter().map(move |second| [first, second])) {
        for (mut node, kept_in) in in_each_place(QueueSettings::default()) {
            pair.into_iter().for_each(|version| publish_and_fail(&mut node, version.clone()));
            node.update("paused", QueueSettings { paused: true, ..Default::default() });
            node.bulk(retry_all(kept_in));
            assert_eq!(node.rows(Table::Messages), 2, "{pair:?}");
        }
    }
}

#[test]
fn retried_dead_letters_do_not_overfill_a_queue_that_evicts() {
    let overflow = Overflow::DropHead.into();
    let mut node = with_one_attempt(QueueSettings { messages_max: 2, overflow, ..dead_letters_to("missing") });
    ["a", "b", "c", "d"].into_iter().for_each(|id| publish_and_fail(&mut node, named(id)));
    let counts = node.bulk(retry_all(QUEUE));
    assert_eq!((counts.mutated, counts.skipped.queue_full), (2, 2));
}

#[test]
fn a_superseded_job_is_neither_retried_nor_deleted() {
    for (mut node, kept_in) in in_each_place(QueueSettings::default()) {
        publish_and_fail(&mut node, replacing("old", 0));
        node.publish([replacing("new", 0)]);
        let counts = node.bulk(retry_all(kept_in));
        assert_eq!((counts.mutated, counts.skipped.superseded), (0, 1));
        node.run_until(1);
        assert_eq!((node.bodies(), node.rows(Table::Messages)), (vec!["old", "new"], 2));
    }
}

#[test]
fn a_change_of_settings_drops_no_failed_job_unless_it_sets_a_limit() {
    const DAY_MS: u64 = 24 * HOUR_MS;
    let keeping = |retention_ms| Some(FailedSettings { retention_ms, ..Default::default() });
    let discard = Some(FailedSettings { discard: true, ..Default::default() });
    for (settings, dropped_on_day) in [
        (dead_letters_to("dead"), 90),
        (QueueSettings { failed: discard, ..Default::default() }, 90),
        (QueueSettings::default(), 90),
        (QueueSettings { failed: keeping(10 * DAY_MS), ..Default::default() }, 30),
    ] {
        let history = Some(HistorySettings { retention_ms: 365 * DAY_MS, ..Default::default() });
        let mut node = with_one_attempt(QueueSettings { failed: keeping(90 * DAY_MS), history, ..Default::default() });
        publish_and_fail(&mut node, named("a"));
        node.run_until(30 * DAY_MS);
        let settings = QueueSettings { history, ..settings };
        node.apply(Command::DeclareQueue(DeclareQueue {
            queue: QUEUE.into(),
            settings,
            version: 1,
            ..Default::default()
        }));
        node.reopen();
        node.run_until(100 * DAY_MS);
        assert_eq!(last_event(&node, "a").at_ms, dropped_on_day * DAY_MS);
    }
}

#[test]
fn a_change_of_strategy_drops_no_retained_dead_letter() {
    let mut node = with_one_attempt(dead_letters_to("missing"));
    node.run_until(1);
    publish_and_fail(&mut node, named("a"));
    let dead_letter_strategy = DeadLetterStrategy::AtMostOnce.into();
    node.update("dead_letter_strategy", QueueSettings { dead_letter_strategy, ..Default::default() });
    node.run_until(HOUR_MS);
    assert_eq!(node.view().counts.retained, 1);
}

#[test]
fn a_job_that_alone_exceeds_the_size_limit_is_the_only_one_dropped() {
    let failed = Some(FailedSettings { bytes_max: 100_000, ..Default::default() });
    let mut node = with_one_attempt(QueueSettings { failed, ..Default::default() });
    (0..5).for_each(|_| publish_and_fail(&mut node, job("small")));
    publish_and_fail(&mut node, job(&"x".repeat(200_000)));
    node.run_until(HOUR_MS);
    assert_eq!((node.view().counts.failed, node.view().totals.failed_dropped), (5, 1));
}

#[test]
fn a_retry_by_id_counts_the_reads_of_namesakes_toward_its_page() {
    const JOBS: usize = 40;
    let mut node = with_one_attempt(QueueSettings::default());
    publish_and_fail(&mut node, replacing("other", 0));
    for _ in 0..JOBS {
        let mut message = named("a");
        message.content.body = vec![b'x'; 100_000].into();
        publish_and_fail(&mut node, message);
    }
    let command =
        MutateById { queue: QUEUE.into(), message_id: "a".into(), mutation: Some(RETRY), ..Default::default() };
    let Reply::Mutated { outcomes, has_more, .. } = node.apply(Command::MutateById(command)) else { panic!() };
    assert!(has_more && (1..JOBS / 4).contains(&outcomes.len()), "{outcomes:?}");
}
