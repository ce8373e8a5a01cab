//! The pause with which a restored namespace starts.

use dwell_machine::*;

use super::fixture::*;
use super::held::{HOLDING, astray, binding, delayed, later};

const YEAR_MS: u64 = 365 * 24 * HOUR_MS;

/// Restores the node's data, and starts it a year later.
fn restore(node: &mut Node) {
    let now_ms = node.machine.now_ms();
    bootstrap_namespace(&mut node.store, COMMAND_FORMAT, now_ms, 0).unwrap();
    node.reopen();
    node.runs.clear();
    node.effects.clear();
    node.machine.apply(&mut node.store, now_ms + YEAR_MS, vec![Command::DetachAll(DetachAll {})]).unwrap();
    node.run_until(now_ms + YEAR_MS);
    assert!(node.machine.next_wake_ms().is_none() || node.rows(Table::Consumers) > 0);
}

/// Starts a leader a year later, which reports a loss that was accepted in `term`.
fn accept_loss(node: &mut Node, term: u64) {
    let wall_ms = node.machine.now_ms() + YEAR_MS;
    let advance_ids = AdvanceIds { wall_ms, term: term + 1, loss_accepted_in_term: Some(term), partition: None };
    node.runs.clear();
    let commands = vec![Command::DetachAll(DetachAll {}), Command::AdvanceIds(advance_ids)];
    node.machine.apply(&mut node.store, wall_ms, commands).unwrap();
    node.run_until(wall_ms);
}

fn resume(node: &mut Node) {
    node.apply(Command::ResumeNamespace(ResumeNamespace {}));
    node.run_until(node.machine.now_ms());
}

fn status(node: &Node, is_visible: bool) -> Option<PauseStatus> {
    node.machine.pause_status(&node.store, 0, |_| is_visible).unwrap()
}

#[test]
fn a_paused_namespace_can_be_reconciled_and_delivers_nothing_until_it_resumes() {
    let mut node = Node::plain();
    node.publish(["done", "leased", "ready"].map(named));
    node.publish(["overdue", "recalled", "postponed"].map(|id| PublishMessage { delay_ms: 100, ..named(id) }));
    node.receive(2);
    node.run_until(7);
    restore(&mut node);
    let nothing = PauseStatus { recovery_point_ms: 7, exact: true, ..PauseStatus::default() };
    assert_eq!(status(&node, true), Some(PauseStatus { messages_due: 6, ..nothing }));
    assert_eq!(status(&node, false), Some(nothing));

    node.start_worker(10);
    node.publish([named("new")]);
    node.receive(10);
    assert_eq!(node.recall("done"), [MutationOutcome::Revoked], "its handler may have run");
    assert_eq!(node.recall("recalled"), [MutationOutcome::Done]);
    assert_eq!(node.mutate("postponed", postpone(HOUR_MS), false), [MutationOutcome::Done]);
    node.reopen();
    assert!(node.runs.is_empty() && !node.effects.iter().any(|effect| matches!(effect, Effect::Wake { .. })));
    assert_eq!(node.machine.workload(&node.store, QUEUE, YEAR_MS, 0).unwrap().unwrap().waiting, 0);
    assert_eq!(node.machine.vitals(&node.store, QUEUE).unwrap().unwrap().obstacle, Some(Obstacle::NamespacePaused));

    resume(&mut node);
    node.reopen();
    assert_eq!(node.bodies(), ["leased", "ready", "overdue", "new"]);
    assert_eq!(status(&node, true), None);
}

#[test]
fn nothing_expires_during_a_pause_even_if_it_is_restored_again() {
    let mut node = Node::new(QueueSettings { attempts_max: 1, ..QueueSettings::default() });
    node.publish([named("failed")]);
    node.receive(1);
    node.fail(0, 0);
    node.publish([0, 0, 100].map(|delay_ms| PublishMessage { delay_ms, ttl_ms: 1000, ..job("") }));
    node.receive(1);
    for _ in 0..2 {
        restore(&mut node);
        node.update("attempts_max", QueueSettings::default());
        node.receive(10);
        assert_eq!((node.machine.usage().messages, status(&node, true).unwrap().messages_expiring), (4, 3));
    }
    resume(&mut node);
    node.run_until(3 * YEAR_MS);
    assert_eq!((node.machine.usage().messages, node.runs.len()), (0, 0));
    node.assert_deletes_cleanly();
}

#[test]
fn data_keeps_its_recovery_point_until_it_is_resumed() {
    let recovery_point_ms = |node: &Node| status(node, true).unwrap().recovery_point_ms;
    let mut node = Node::plain();
    node.run_until(7);
    restore(&mut node);
    restore(&mut node);
    assert_eq!(recovery_point_ms(&node), 7);
    accept_loss(&mut node, 1);
    assert_eq!(recovery_point_ms(&node), 7);
    assert_eq!(read_recovery_point_ms(&node.store, COMMAND_FORMAT, 9 * YEAR_MS).unwrap(), 7);

    resume(&mut node);
    let resumed_at_ms = node.machine.now_ms();
    restore(&mut node);
    assert_eq!(recovery_point_ms(&node), resumed_at_ms);
}

#[test]
fn an_accepted_loss_pauses_as_of_the_last_surviving_entry() {
    let mut node = Node::plain();
    node.publish([PublishMessage { ttl_ms: 1000, ..named("leased") }]);
    node.publish([PublishMessage { delay_ms: 100, ..named("recalled") }, named("kept")]);
    node.receive(1);
    node.run_until(7);
    accept_loss(&mut node, 1);
    node.start_worker(10);
    let paused =
        PauseStatus { recovery_point_ms: 7, messages_due: 3, messages_expiring: 1, schedules_due: 0, exact: true };
    assert_eq!((status(&node, true), node.runs.len()), (Some(paused), 0));
    assert_eq!(node.recall("recalled"), [MutationOutcome::RetryCancelled]);
    resume(&mut node);
    assert_eq!(node.bodies(), ["kept"]);
}

/// Restores the node's data, and starts its first leader a year later.
fn restore_and_elect(node: &mut Node) {
    restore(node);
    node.apply(Command::AdvanceIds(AdvanceIds { wall_ms: node.machine.now_ms(), term: 1, ..Default::default() }));
}

#[test]
fn a_recall_does_not_deny_a_delivery_that_may_be_lost() {
    use MutationOutcome::{Done, RetryCancelled};

    let losses: [fn(&mut Node); 2] = [restore_and_elect, |node| accept_loss(node, 1)];
    for lose in losses {
        let mut node = Node::plain();
        node.apply(declare("other", QueueSettings::default()));
        let due_in = |id, delay_ms| PublishMessage { delay_ms, ..named(id) };
        node.publish(["overdue", "postponed", "replaced", "moved"].map(|id| due_in(id, 100)));
        node.publish([named("ready"), due_in("future", 2 * YEAR_MS), due_in("hastened", 2 * YEAR_MS)]);
        lose(&mut node);

        node.publish([named("new")]);
        node.mutate("postponed", postpone(HOUR_MS), false);
        node.mutate("hastened", postpone(0), false);
        node.upsert(PublishMessage { on_conflict: replacing("", 0).on_conflict, ..due_in("replaced", HOUR_MS) });
        // A later leader has lost nothing.
        node.apply(Command::AdvanceIds(AdvanceIds { wall_ms: 3 * YEAR_MS, term: 9, ..Default::default() }));
        resume(&mut node);
        node.reopen();

        for id in ["ready", "overdue", "postponed", "replaced"] {
            assert_eq!(node.recall(id), [RetryCancelled], "{id}");
        }
        for id in ["future", "hastened", "new"] {
            assert_eq!(node.recall(id), [Done], "{id}");
        }
        node.bulk(move_all(QUEUE, "other"));
        assert_eq!(node.bulk(Command::MutateMatching(all_of("other", RECALL))).retries_cancelled, 1);
    }
}

#[test]
fn a_delivery_that_may_be_lost_is_remembered_through_delayed_exchanges_and_delay_queues() {
    let mut node = delayed(ExchangeKind::Direct, &[QUEUE]);
    node.apply(declare("delay", QueueSettings { amqp: Some(AmqpSettings::default()), ..dead_letters_to(QUEUE) }));
    let expiring = |id, ttl_ms| PublishMessage { routing_key: "delay".into(), ttl_ms, ..named(id) };
    node.publish([later(named("routed"), 100), later(named("held"), 2 * YEAR_MS)]);
    node.publish([expiring("expired", 100), expiring("waiting", 2 * YEAR_MS)]);
    restore_and_elect(&mut node);
    resume(&mut node);

    assert_eq!(node.view().counts.ready, 2);
    assert_eq!(node.recall("routed"), [MutationOutcome::RetryCancelled]);
    assert_ne!(node.recall("expired"), [MutationOutcome::Done]);
    assert_eq!(node.recall("held"), [MutationOutcome::Done]);
    assert_eq!(node.mutate_in("delay", "waiting", RECALL, false), [MutationOutcome::Done]);
}

#[test]
fn a_message_that_was_retained_may_have_been_routed_and_delivered() {
    for is_routed in [false, true] {
        let mut node = delayed(ExchangeKind::Direct, &[QUEUE]);
        node.publish([astray(100)]);
        node.run_until(100);
        restore_and_elect(&mut node);
        if is_routed {
            node.apply(Command::Bind(Binding { routing_key: "typo".into(), ..binding("later", QUEUE) }));
            resume(&mut node);
            assert_eq!(node.view().counts.ready, 1);
        }
        let queue = if is_routed { QUEUE } else { HOLDING };
        assert_eq!(node.mutate_in(queue, "astray", RECALL, false), [MutationOutcome::RetryCancelled]);
    }
}

#[test]
fn a_delivery_that_may_be_lost_does_not_change_how_conflicts_end() {
    let mut node = delayed(ExchangeKind::Direct, &[QUEUE]);
    let newer = keyed(ConflictAction::Keep, "newer", 200);
    node.publish([later(PublishMessage { on_conflict: None, ..newer.clone() }, 100), newer]);
    restore_and_elect(&mut node);
    resume(&mut node);
    assert_eq!(node.view().counts.ready, 1);
}

#[test]
fn a_message_that_an_overdue_one_brings_forward_may_have_been_delivered() {
    let mut node = delayed(ExchangeKind::Direct, &[QUEUE]);
    let on_conflict = keyed(ConflictAction::ReplaceDueTime, "", 0).on_conflict;
    node.publish([PublishMessage { delay_ms: 2 * YEAR_MS, ..named("job") }]);
    node.publish([later(PublishMessage { on_conflict, ..named("job") }, 100)]);
    restore_and_elect(&mut node);
    resume(&mut node);
    assert_eq!(node.recall("job"), [MutationOutcome::RetryCancelled]);
}

#[test]
fn a_pause_does_not_count_as_idle_time_and_resuming_wakes_receivers() {
    let settings = QueueSettings { idle_ttl_ms: 1000, idle_discards: true, ..QueueSettings::default() };
    let mut node = Node::new(settings);
    node.publish([job("kept")]);
    restore(&mut node);
    resume(&mut node);
    assert!(node.effects.iter().any(|effect| matches!(effect, Effect::Wake { .. })));
    assert_eq!(node.view().counts.ready, 1);
    node.run_until(YEAR_MS + 1000);
    assert!(node.machine.queue(QUEUE).is_none());
}

#[test]
fn a_consumer_that_leaves_during_a_pause_does_not_delete_the_messages() {
    let mut node = Node::new(QueueSettings { auto_delete: true, ..QueueSettings::default() });
    node.attach(1, 1);
    node.publish([job("kept")]);
    restore(&mut node);
    node.attach(1, 1);
    node.apply(Command::Detach(Detach { consumer: 1, attachment: 1, close: true, ..Detach::default() }));
    assert_eq!((node.view().counts.ready, node.runs.len()), (1, 0));
}

#[test]
fn the_session_of_a_lost_consumer_ends_during_a_pause() {
    let mut node = Node::plain();
    node.attach(1, 1);
    restore(&mut node);
    node.run_until(2 * YEAR_MS);
    assert_eq!(node.rows(Table::Consumers), 0);
}

#[test]
fn pending_schedules_wait_for_the_end_of_a_pause() {
    let mut node = Node::plain();
    let recurrence = Recurrence { pattern: Some(Pattern::Interval(Interval { every_ms: YEAR_MS, anchor_ms: 0 })) };
    let definition =
        ScheduleDefinition { recurrence, message: job(""), misfire_after_ms: 9 * YEAR_MS, ..Default::default() };
    let declare = DeclareSchedule { schedule: "yearly".into(), definition, ..Default::default() };
    node.apply(Command::DeclareSchedule(Box::new(declare)));
    node.apply(Command::SetStorageLimits(StorageLimits { is_at_watermark: true, ..StorageLimits::default() }));
    node.run_until(YEAR_MS);
    restore(&mut node);
    node.apply(Command::SetStorageLimits(StorageLimits::default()));
    node.apply(Command::FireSchedules(FireSchedules { turn: 0 }));
    assert!(!node.machine.has_schedules_pending());
    assert_eq!((node.view().counts.ready, status(&node, true).unwrap().schedules_due), (0, 1));
    resume(&mut node);
    node.apply(Command::FireSchedules(FireSchedules { turn: 0 }));
    assert_eq!(node.view().counts.ready, 2);
}

#[test]
fn removed_messages_are_deleted_during_a_pause() {
    let mut node = Node::plain();
    node.publish(["done", "ready"].map(|id| PublishMessage { delay_ms: 100, ..named(id) }));
    node.run_until(100);
    node.receive(1);
    node.ack(0);
    assert_eq!(node.rows(Table::Messages), 2);
    restore(&mut node);
    assert_eq!(node.rows(Table::Messages), 1);
    node.assert_deletes_cleanly();
}

#[test]
fn routing_that_has_started_finishes_during_a_pause() {
    let mut node = Node::plain();
    node.publish([PublishMessage { ttl_ms: 1000, ..job("kept") }]);
    restore(&mut node);
    node.apply(Command::DeclareQueue(DeclareQueue { queue: "dead".into(), ..Default::default() }));
    let dead_letter = Some(DeadLetter { exchange: String::new(), routing_key: Some("dead".into()) });
    node.update("dead_letter", QueueSettings { dead_letter, ..QueueSettings::default() });
    let count = 2 * limits::BACKGROUND_COST_MAX / limits::COST_PER_COPY;
    node.publish(vec![PublishMessage { expires_at_ms: 1, ..job("") }; count]);
    assert!(node.machine.has_deferred_routing());
    node.run_until(YEAR_MS + 1000);
    assert_eq!((node.machine.queue("dead").unwrap().counts.ready, node.view().counts.ready), (count as u64, 1));
    assert_eq!(node.machine.next_wake_ms(), None);
}
