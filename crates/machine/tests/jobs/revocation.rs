//! Revoked leases, and the outcomes of mutations by message ID.

use dwell_machine::MutationOutcome::{Acknowledged, Gone, Leased, Recalled, Revoked, Unknown};
use dwell_machine::*;

use crate::fixture::{Node, QUEUE, job, named, postpone, replacing};

const RECALL: Mutation = Mutation::Recall(Recall {});

#[test]
fn a_revocation_has_its_own_outcome_and_notifies_the_consumer() {
    for (mutation, expected, afterward) in [
        (RECALL, RevokeReason::Recalled, Revoked),
        (postpone(1000), RevokeReason::Rescheduled, MutationOutcome::Done),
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
    assert!(matches!(reply, Reply::MutatedMatching { mutated: 2, revoked: 1, .. }), "{reply:?}");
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
    node.publish(vec![job("other"); 1200]);
    assert_eq!(node.recall("order"), [Gone]);
}
