//! Tests that IDs from before a restore match nothing new, and that producers and consumers continue after it.

use std::collections::BTreeSet;

use dwell_machine::limits::{PRODUCER_IDLE_MS, PRODUCER_WINDOW};
use dwell_machine::*;
use proptest::prelude::*;

const QUEUE: &str = "q";
const START_MS: u64 = 1_800_000_000_000;
const YEAR_MS: u64 = 365 * 86_400_000;

struct Node {
    machine: Machine,
    store: MemoryStore,
}

impl Node {
    /// Starts a leader on `store` while the clocks show `wall_ms`. Cluster time does not follow them.
    fn lead(store: MemoryStore, wall_ms: u64) -> Node {
        Node::lead_with(store, AdvanceIds { wall_ms, ..Default::default() })
    }

    fn lead_with(store: MemoryStore, advance_ids: AdvanceIds) -> Node {
        let mut node = Node { machine: Machine::open(&store).unwrap(), store };
        node.run(Command::DetachAll(DetachAll {}));
        node.run(Command::AdvanceIds(advance_ids));
        node.run(Command::Release(Release::default()));
        node.run(Command::DeclareQueue(DeclareQueue { queue: QUEUE.into(), ..Default::default() }));
        node
    }

    fn restore(backup: &MemoryStore, wall_ms: u64, as_namespace: bool) -> Node {
        let mut store = backup.clone();
        match as_namespace {
            true => bootstrap_namespace(&mut store, COMMAND_FORMAT, 0, 0).unwrap(),
            false => rebootstrap(&mut store, COMMAND_FORMAT, 0, 8, [1].into(), &[].into()).unwrap(),
        }
        let mut node = Node::lead(store, wall_ms);
        node.resume();
        node
    }

    fn resume(&mut self) {
        assert!(self.machine.is_paused());
        self.run(Command::ResumeNamespace(ResumeNamespace {}));
    }

    fn run(&mut self, command: Command) -> Reply {
        self.machine.apply(&mut self.store, START_MS, vec![command]).unwrap().replies.remove(0)
    }

    /// Publishes a message, and returns its sequence number and whether it is a duplicate.
    fn publish(&mut self, producer: Option<ProducerSequence>) -> Result<(u64, bool), Refusal> {
        let messages = vec![PublishMessage { routing_key: QUEUE.into(), ..Default::default() }];
        match self.run(Command::Publish(Publish { messages, producer }).with_digest()) {
            Reply::Published { results, duplicate, .. } => {
                let [PublishResult::Stored { sequence }] = results[..] else { panic!("{results:?}") };
                Ok((sequence, duplicate))
            }
            Reply::Refused(refusal) => Err(refusal),
            other => panic!("{other:?}"),
        }
    }

    fn receive_all(&mut self) -> Vec<Lease> {
        let receive = Receive { queue: QUEUE.into(), messages_max: 100, lease_timeout_ms: YEAR_MS, bytes_max: 0 };
        let Reply::Received { deliveries, .. } = self.run(Command::Receive(receive)) else { panic!() };
        assert!(deliveries.iter().all(|it| it.delivery_count == 0), "a restore must not use an attempt");
        deliveries.iter().map(|it| Lease { sequence: it.sequence, token: it.token }).collect()
    }

    fn recall(&mut self, sequence: u64) -> MutationOutcome {
        let mutation = Some(Mutation::Recall(Recall {}));
        let recall = Mutate { queue: QUEUE.into(), sequences: vec![sequence], mutation, ..Default::default() };
        let Reply::Mutated { outcomes, .. } = self.run(Command::Mutate(recall)) else { panic!() };
        outcomes[0].1
    }
}

proptest! {
    /// Each step restores the final state of any earlier step, under clocks that may be wrong by decades.
    #[test]
    fn no_id_is_reused_across_any_series_of_restores(
        steps in prop::collection::vec(
            (any::<prop::sample::Index>(), any::<bool>(), prop::sample::select(&[
                START_MS, START_MS, START_MS, 0, START_MS - YEAR_MS, START_MS + YEAR_MS, START_MS + 500 * YEAR_MS,
            ][..])),
            1..8,
        ),
    ) {
        let mut backups = vec![Node::lead(MemoryStore::default(), START_MS).store];
        let mut sequences = BTreeSet::new();
        let mut leases = Vec::<Lease>::new();
        for (step, (backup, as_namespace, clock_ms)) in (1..).zip(steps) {
            // Under wrong clocks, the times of successive restores add up. Real times do not have equal sums either.
            let mut node = Node::restore(backup.get(&backups), clock_ms + (1000 << step), as_namespace);
            let restored = node.machine.queue(QUEUE).unwrap().counts.ready as usize;
            for _ in 0..3 {
                let (sequence, _) = node.publish(None).unwrap();
                prop_assert!(sequences.insert(sequence) && sequence < 1 << 53, "{}", sequence);
            }
            let new = node.receive_all();
            prop_assert_eq!(new.len(), restored + 3);
            prop_assert!(new.iter().all(|lease| sequences.contains(&lease.sequence)));
            prop_assert!(new.iter().all(|lease| leases.iter().all(|old| old.token != lease.token)));
            let acked = node.run(Command::Ack(Ack { queue: QUEUE.into(), leases: leases.clone() }));
            prop_assert_eq!(acked, Reply::Settled { lost: leases.clone() });
            leases.extend(new);
            backups.push(node.store);
        }
    }
}

#[test]
fn a_new_leader_reuses_no_id_of_lost_entries_or_a_deleted_namespace() {
    let mut node = Node::lead(MemoryStore::default(), START_MS);
    let (kept, _) = node.publish(None).unwrap();
    let outdated = node.store.clone();
    let (lost, _) = node.publish(None).unwrap();

    let mut node = Node::lead(outdated, START_MS + 1);
    let (deleted, _) = node.publish(None).unwrap();
    assert_eq!([node.recall(lost), node.recall(kept)], [MutationOutcome::Gone, MutationOutcome::Done]);

    let mut node = Node::lead(MemoryStore::default(), START_MS + 2);
    node.publish(None).unwrap();
    assert_eq!([node.recall(deleted), node.recall(kept)], [MutationOutcome::Unknown; 2]);
}

#[test]
fn an_accepted_loss_counts_as_one_restore() {
    let lead = |store, term, wall_ms| {
        Node::lead_with(store, AdvanceIds { wall_ms, term, loss_accepted_in_term: Some(4), partition: None })
    };
    let by = |sequence| Some(ProducerSequence { producer_id: "p".into(), sequence, ..Default::default() });
    let ack = |leases: &[Lease]| Command::Ack(Ack { queue: QUEUE.into(), leases: leases.to_vec() });
    let mut node = Node::lead(MemoryStore::default(), START_MS);
    node.publish(by(1)).unwrap();
    let held = node.receive_all();
    let outdated = node.store.clone();
    let (lost, _) = node.publish(by(2)).unwrap();

    // The clocks are behind the IDs.
    let mut node = lead(outdated, 5, 0);
    node.resume();
    assert!(node.publish(by(3)).unwrap().0 > lost);
    assert_eq!(node.run(ack(&held)), Reply::Settled { lost: held });
    let held = node.receive_all();
    assert_eq!(held.len(), 2);

    // Another replica that accepted the same loss becomes the leader.
    let mut node = lead(node.store, 6, 0);
    assert_eq!((node.machine.is_paused(), node.machine.leader_term()), (false, 6));
    assert_eq!(node.run(ack(&held)), Reply::Settled { lost: Vec::new() });
    assert!(matches!(node.publish(by(5)), Err(Refusal::SequenceGap { .. })));
}

#[test]
fn a_namespace_that_the_catalog_has_lost_is_neither_reused_nor_deleted() {
    let create = |node: &mut Node, name: &str| {
        let bootstrap_nodes = vec![BootstrapNode { node_id: 1, ..Default::default() }];
        let create = CreateNamespace { name: name.into(), replicas: 1, bootstrap_nodes, ..Default::default() };
        node.run(Command::CreateNamespace(create));
        node.machine.catalog().get(name).unwrap().group_id
    };
    let mut node = Node::lead(MemoryStore::default(), START_MS);
    let old = create(&mut node, "old");
    let outdated = node.store.clone();
    let lost = create(&mut node, "lost");

    let mut node = Node::lead_with(
        outdated,
        AdvanceIds { wall_ms: START_MS + 1, term: 2, loss_accepted_in_term: Some(1), partition: None },
    );
    let new = create(&mut node, "new");
    assert!(new > lost);
    for name in ["old", "new"] {
        node.run(Command::DeleteNamespace(DeleteNamespace { name: name.into() }));
    }
    let catalog = read_catalog(&node.store).unwrap();
    assert_eq!([old, lost, new].map(|group_id| catalog.is_deleted(group_id)), [true, false, true]);
}

#[test]
fn a_consumer_resumes_without_its_leases_after_a_restore() {
    let attach = |holding| {
        let queue = QUEUE.into();
        let consumer_id = "worker".into();
        let attach = Attach { queue, consumer_id, credit: 1, session_timeout_ms: 1000, holding, ..Default::default() };
        Command::Attach(attach)
    };
    let mut node = Node::lead(MemoryStore::default(), START_MS);
    let (sequence, _) = node.publish(None).unwrap();
    node.run(attach(Vec::new()));
    // All counters start at the same value.
    let token = sequence;
    let held = vec![Lease { sequence, token }];

    let mut node = Node::restore(&node.store, START_MS + 1, false);
    assert_eq!(node.machine.queue(QUEUE).unwrap().consumers, 0);
    let applied = node.machine.apply(&mut node.store, START_MS, vec![attach(held.clone())]).unwrap();
    assert_eq!(node.machine.queue(QUEUE).unwrap().consumers, 1);
    assert!(matches!(&applied.replies[0], Reply::Attached { lost, .. } if *lost == held), "{applied:?}");
    let is_redelivery = |effect: &Effect| match effect {
        Effect::Deliver { delivery, .. } => delivery.sequence == sequence && delivery.token > token,
        _ => false,
    };
    assert!(applied.effects.iter().any(is_redelivery), "{applied:?}");
}

#[test]
fn a_restored_queue_is_unused_until_a_consumer_attaches_again() {
    let queue = QUEUE.into();
    let consumer_id = "worker".into();
    let attach = Attach { queue, consumer_id, credit: 1, session_timeout_ms: 1000, ..Default::default() };
    let delete = || Command::DeleteQueue(DeleteQueue { queue: QUEUE.into(), if_unused: true, ..Default::default() });
    let mut old = Node::lead(MemoryStore::default(), START_MS);
    old.run(Command::Attach(attach.clone()));

    let mut node = Node::restore(&old.store, START_MS + 1, false);
    assert_eq!(node.run(delete()), Reply::QueueDeleted { messages: 0 });

    let mut node = Node::restore(&old.store, START_MS + 1, false);
    node.run(Command::Attach(attach));
    assert_eq!(node.run(delete()), Reply::Refused(Refusal::QueueInUse { queue: QUEUE.into(), consumers: 1 }));
}

#[test]
fn an_unset_token_matches_no_invalidated_lease() {
    let mut node = Node::lead(MemoryStore::default(), START_MS);
    let (sequence, _) = node.publish(None).unwrap();
    node.receive_all();
    let mut store = node.store;
    bootstrap_namespace(&mut store, COMMAND_FORMAT, 0, 0).unwrap();

    let mut node = Node { machine: Machine::open(&store).unwrap(), store };
    let leases = vec![Lease { sequence, token: 0 }];
    let extend = Command::Extend(Extend { queue: QUEUE.into(), leases: leases.clone(), ..Default::default() });
    for command in [extend, Command::Ack(Ack { queue: QUEUE.into(), leases: leases.clone() })] {
        assert_eq!(node.run(command), Reply::Settled { lost: leases.clone() });
    }
}

#[test]
fn a_producer_skips_its_lost_sequence_numbers_once_after_a_restore() {
    let by = |id: &str, sequence| Some(ProducerSequence { producer_id: id.into(), sequence, ..Default::default() });
    let is_gap = |result: Result<(u64, bool), Refusal>| matches!(result, Err(Refusal::SequenceGap { .. }));
    let mut old = Node::lead(MemoryStore::default(), START_MS);
    let (first, _) = old.publish(by("known", 1)).unwrap();
    assert!(is_gap(old.publish(by("unknown", 5))));

    for (wall_ms, next) in [(START_MS + 1, 3), (START_MS + 2, 3 * PRODUCER_WINDOW)] {
        let mut node = Node::restore(&old.store, wall_ms, false);
        assert_eq!(node.publish(by("known", 1)), Ok((first, true)));
        for id in ["known", "unknown"] {
            assert!(is_gap(node.publish(by(id, next).map(|it| ProducerSequence { is_pipelined: true, ..it }))));
            let (sequence, is_duplicate) = node.publish(by(id, next)).unwrap();
            assert_eq!((is_duplicate, node.publish(by(id, next))), (false, Ok((sequence, true))));
            assert!(is_gap(node.publish(by(id, next + 2))));
            assert!(matches!(node.publish(by(id, next + 1)), Ok((_, false))));
            let too_old = Refusal::SequenceTooOld { producer_id: id.into(), oldest: next, got: next - 1 };
            assert_eq!(node.publish(by(id, next - 1)), Err(too_old));
        }

        let tick = vec![Command::Release(Release::default())];
        node.machine.apply(&mut node.store, START_MS + PRODUCER_IDLE_MS, tick).unwrap();
        assert!(node.store.rows().all(|(table, ..)| !matches!(table, Table::Producers | Table::Outcomes)));
        assert!(is_gap(node.publish(by("late", next))));
    }
}

#[test]
fn a_durable_producer_returns_to_its_restored_position_and_cannot_skip() {
    let by = |id: &str, sequence, position: &'static str| {
        Some(ProducerSequence { producer_id: id.into(), sequence, position: position.into(), ..Default::default() })
    };
    let mut old = Node::lead(MemoryStore::default(), START_MS);
    let (first, _) = old.publish(by("known", 1, "a")).unwrap();
    for as_namespace in [false, true] {
        let mut node = Node::restore(&old.store, START_MS + 1, as_namespace);
        for skipping in [by("known", 3, "c"), by("known", 3, ""), by("unknown", 3, "c")] {
            assert!(matches!(node.publish(skipping), Err(Refusal::SequenceGap { .. })));
        }
        assert_eq!(node.machine.producer(&node.store, "known").unwrap().unwrap().position, "a");
        assert_eq!(node.publish(by("known", 1, "a")), Ok((first, true)));
        assert!(matches!(node.publish(by("known", 2, "b")), Ok((_, false))));
    }
}
