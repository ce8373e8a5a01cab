//! Messages that are rejected or run out of attempts.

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
    let (queue, message_id, mutation) = (QUEUE.into(), id.into(), Some(postpone(0)));
    let reply = node.apply(Command::MutateById(MutateById {
        queue,
        message_id,
        mutation,
        only_failed: true,
        ..Default::default()
    }));
    let Reply::Mutated { outcomes, .. } = reply else { panic!("{reply:?}") };
    outcomes[0].1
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
    assert_eq!((retry(&mut node, "a1"), node.recall("a2")[0]), (MutationOutcome::Done, MutationOutcome::Done));
    assert_eq!((&*node.runs[3].body, node.runs[3].attempt, node.view().counts.failed), ("a1", 1, 1));
    node.assert_deletes_cleanly();
}

#[test]
fn the_history_says_what_became_of_a_failure() {
    let (amqp, failed) =
        (Some(AmqpSettings::default()), |discard| Some(FailedSettings { discard, ..Default::default() }));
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
    assert_eq!(node.mutate("key", postpone(0), false), [MutationOutcome::Done]);
    node.ack(1);
    node.publish([PublishMessage { delay_ms: 500, ..named("key") }]);
    assert_eq!(
        [retry(&mut node, "key"), retry(&mut node, "key")],
        [MutationOutcome::Replaced, MutationOutcome::Unknown]
    );
    assert_eq!(node.bodies(), ["v1", "v2"]);
}

#[test]
fn a_retry_finds_a_failed_message_behind_a_page_of_waiting_ones() {
    let mut node = with_one_attempt(QueueSettings::default());
    node.publish(vec![PublishMessage { delay_ms: HOUR_MS, ..named("a") }; limits::MUTATE_HANDLES_MAX]);
    publish_and_fail(&mut node, named("a"));
    assert_eq!(retry(&mut node, "a"), MutationOutcome::Done);
}

#[test]
fn retries_stay_within_the_length_limit() {
    let mut node = with_one_attempt(QueueSettings { messages_max: 2, ..Default::default() });
    ["a", "b", "c"].into_iter().for_each(|id| publish_and_fail(&mut node, named(id)));
    let (filter, mutation) = (Filter { failed: true, ..Filter::default() }, Some(postpone(0)));
    let all = MutateMatching { queue: QUEUE.into(), filter, mutation, ..Default::default() };
    let Reply::MutatedMatching { mutated: 2, next: Some(cursor), .. } =
        node.apply(Command::MutateMatching(all.clone()))
    else {
        panic!("two messages should fit")
    };
    let by_id = MutateById { queue: QUEUE.into(), message_id: "c".into(), mutation, ..Default::default() };
    let commands = vec![Command::MutateMatching(MutateMatching { cursor, ..all }), Command::MutateById(by_id)];
    for reply in node.machine.apply(&mut node.store, 0, commands).unwrap().replies {
        assert_eq!(reply, Reply::Refused(Refusal::NoRoomToRetry { queue: QUEUE.into() }));
    }
}

#[test]
fn postponing_a_job_revives_none_of_a_full_page_of_failures() {
    let mut node = with_one_attempt(QueueSettings::default());
    (0..limits::MUTATE_HANDLES_MAX).for_each(|_| publish_and_fail(&mut node, named("a")));
    node.publish([PublishMessage { delay_ms: 500, ..named("a") }]);
    node.mutate("a", postpone(900), false);
    assert_eq!(node.view().counts.scheduled, 1);
}

#[test]
fn a_retry_ignores_a_deadline_that_has_passed() {
    let mut node = with_one_attempt(QueueSettings::default());
    publish_and_fail(&mut node, PublishMessage { expires_at_ms: 100, ..named("a") });
    node.run_until(200);
    retry(&mut node, "a");
    assert_eq!(node.times(), [0, 200]);
}

/// Returns the bulk commands that revive all failed messages.
fn bulk_retries() -> [Command; 2] {
    let (queue, filter) = (|| QUEUE.into(), || Filter { failed: true, ..Filter::default() });
    let mutation = Some(postpone(0));
    [
        Command::MutateMatching(MutateMatching { queue: queue(), filter: filter(), mutation, ..Default::default() }),
        Command::RedriveMatching(RedriveMatching { queue: queue(), filter: filter(), ..Default::default() }),
    ]
}

fn unique(id: &str) -> PublishMessage {
    PublishMessage { dedupe_id: "only".into(), unique: true, ..named(id) }
}

#[test]
fn a_retried_message_is_unique_again() {
    for command in bulk_retries() {
        let mut node = with_one_attempt(QueueSettings::default());
        publish_and_fail(&mut node, unique("a"));
        publish_and_fail(&mut node, unique("b"));
        node.apply(command);
        node.run_until(1);
        node.publish([unique("duplicate")]);
        node.ack(2);
        node.publish([unique("c")]);
        assert_eq!(node.bodies(), ["a", "b", "a", "b", "c"]);
    }
}

#[test]
fn a_retry_yields_to_a_newer_message_as_its_dry_run_predicts() {
    for command in bulk_retries() {
        let mut node = with_one_attempt(QueueSettings::default());
        publish_and_fail(&mut node, replacing("old", 0));
        node.publish([replacing("new", 0)]);
        let predicted = match &command {
            Command::MutateMatching(it) => node.machine.count_matching(&node.store, it, 0),
            Command::RedriveMatching(it) => node.machine.count_redrive(&node.store, it, 0),
            _ => unreachable!(),
        };
        assert_eq!(node.apply(command.clone()), predicted.unwrap());
        node.run_until(1);
        assert_eq!((node.bodies(), node.view().counts.failed), (vec!["old", "new"], 0));
    }
}
