//! Revoked leases, and the outcomes of mutations by message ID.

use dwell_machine::MutationOutcome::{Acknowledged, Gone, Leased, Recalled, Revoked, Unknown};
use dwell_machine::*;

use crate::jobs::fixture::{HOUR_MS, Node, QUEUE, job, named, postpone, replacing};

const RECALL: Mutation = Mutation::Recall(Recall {});

#[test]
fn a_revocation_has_its_own_outcome_and_notifies_the_consumer() {
    for (mutation, expected, afterward) in [
        (RECALL, RevokeReason::Recalled, Revoked),
        (postpone(1000), RevokeReason::Rescheduled, Revoked),
        (Mutation::ExpireNow(ExpireNow {}), RevokeReason::Expired, MutationOutcome::Expired),
    ] {
        let mut node = Node::plain();
        node.attach(1, 10);
        node.publish([named("A"), named("B")]);
        node.effects.clear();
        assert_eq!(node.mutate("B", mutation, false), [Leased]);
        assert_eq!(node.mutate("B", mutation, true), [Revoked]);
        let [Effect::Revoked { consumer: 1, lease, reason, .. }] = node.effects[..] else {
            panic!("{:?}", node.effects)
        };
        assert_eq!((reason, node.ack(1)), (expected, Reply::Settled { lost: vec![lease] }));
        node.reopen();
        assert_eq!((node.recall("B"), node.view().totals.revoked), (vec![afterward], 1));
    }
}

#[test]
fn a_bulk_recall_counts_revocations_and_does_not_start_a_successor() {
    let mut node = Node::plain();
    node.attach(1, 10);
    node.publish([replacing("A", 0), replacing("B", 0)]);
    let recall = MutateMatching { queue: QUEUE.into(), revoke: true, mutation: Some(RECALL), ..Default::default() };
    let reply = node.apply(Command::MutateMatching(recall));
    assert!(
        matches!(&reply, Reply::MutatedMatching { counts, .. } if (counts.mutated, counts.revoked) == (2, 1)),
        "{reply:?}"
    );
    assert_eq!(node.bodies(), ["A"]);
}

#[test]
fn the_newest_outcome_of_a_reused_id_is_last() {
    let mut node = Node::plain();
    node.publish([named("key")]);
    node.recall("key");
    node.publish([replacing("A", 0), replacing("B", 0)]);
    node.start_worker(1);
    assert_eq!(node.recall("key"), [Recalled, Acknowledged]);
}

#[test]
fn a_forgotten_id_is_gone_instead_of_unknown() {
    let mut node = Node::plain();
    node.start_worker(1000);
    assert_eq!(node.recall("order"), [Unknown]);
    node.publish([named("order")]);
    node.publish(vec![job("other"); 1300]);
    assert_eq!(node.recall("order"), [Gone]);
}

#[test]
fn a_recall_does_not_succeed_while_an_earlier_handler_may_run() {
    let time_out: fn(&mut Node) = |node| node.receive(2);
    let lose_session: fn(&mut Node) = |node| {
        node.attach(1, 2);
        node.apply(Command::Detach(Detach { consumer: 1, attachment: 1, ..Default::default() }));
    };
    for lose_leases in [time_out, lose_session] {
        let mut node = Node::plain();
        node.publish(["A", "B", "C"].map(named));
        lose_leases(&mut node);
        node.run_until(2 * HOUR_MS);
        // The end of a later attempt says nothing about the first handler.
        node.receive(3);
        (2..5).for_each(|run| node.fail(run, 1000));
        node.reopen();
        assert_eq!(node.mutate("A", postpone(5000), false), [MutationOutcome::Done]);
        assert_eq!(["A", "A", "C"].map(|id| node.recall(id)[0]), [Revoked, Revoked, MutationOutcome::RetryCancelled]);
        let recall = MutateMatching { queue: QUEUE.into(), mutation: Some(RECALL), ..Default::default() };
        let reply = node.apply(Command::MutateMatching(recall));
        assert!(
            matches!(&reply, Reply::MutatedMatching { counts, .. } if (counts.mutated, counts.revoked) == (1, 1)),
            "{reply:?}"
        );
    }
}

#[test]
fn a_recall_does_not_succeed_after_a_lost_lease_that_used_no_attempt() {
    let detach = Detach { consumer: 1, attachment: 1, ..Default::default() };
    for (disconnect, reattaches) in [
        (Command::DetachAll(DetachAll {}), false),
        (Command::DetachAll(DetachAll {}), true),
        (Command::Detach(Detach { started: Some(0), ..detach.clone() }), false),
        (Command::Detach(Detach { in_order: true, ..detach.clone() }), false),
        (Command::Detach(Detach { in_order: true, close: true, ..detach }), false),
    ] {
        let mut node = Node::new(QueueSettings { concurrency_max: 10, ..Default::default() });
        node.publish(["first", "lost", "returned"].map(named));
        node.attach_on_demand(Vec::new());
        node.demand(3);
        node.snooze(2, 0);
        node.apply(disconnect);
        if reattaches {
            node.attach_on_demand(Vec::new());
        }
        node.run_until(HOUR_MS);
        node.reopen();
        let lost = node.machine.message(&node.store, QUEUE, node.runs[1].lease.sequence).unwrap().unwrap();
        assert_eq!(lost.delivery_count, 0);
        assert_eq!(["lost", "returned"].map(|id| node.recall(id)[0]), [Revoked, MutationOutcome::RetryCancelled]);
    }
}

#[test]
fn history_records_every_revocation() {
    use HistoryEventKind as Kind;
    for (mutation, last) in [(postpone(1000), Kind::Rescheduled), (Mutation::ExpireNow(ExpireNow {}), Kind::Expired)] {
        let mut node = Node::plain();
        node.publish([named("A")]);
        node.receive(1);
        node.mutate("A", mutation, true);
        let page = node.machine.history(&node.store, QUEUE, HistorySubject::MessageId("A"), None).unwrap().unwrap();
        let events: Vec<_> = page.events.iter().rev().map(|event| (event.kind(), event.attempt)).collect();
        assert_eq!(events, [(Kind::Published, 0), (Kind::Delivered, 1), (Kind::Revoked, 1), (last, 0)]);
    }
}

#[test]
fn a_recall_by_id_does_not_succeed_while_the_handler_of_an_older_body_may_run() {
    for (replaced_at_ms, attempts_max) in [(0, 0), (HOUR_MS, 0), (HOUR_MS, 1)] {
        let amqp = Some(AmqpSettings::default());
        let mut node = Node::new(QueueSettings { attempts_max, amqp, ..QueueSettings::default() });
        node.publish([named("key")]);
        node.receive(1);
        node.run_until(replaced_at_ms);
        node.upsert(replacing("new", 0));
        node.run_until(HOUR_MS);
        assert_eq!(node.recall("key"), [MutationOutcome::Revoked]);
    }
}
