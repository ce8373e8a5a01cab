//! Tests backlogs that exceed a tick and the cached part of the due index.

use std::collections::BTreeMap;

use dwell_machine::*;

use crate::limits::fixture::{Fixture, published};

const MESSAGES: u64 = 3000;
const QUEUES: u64 = 3;

fn queue_of(sequence: u64) -> u64 {
    1 + sequence % QUEUES
}

/// Returns a backlog, and the due time of each message that will be released.
fn backlog() -> (Fixture, BTreeMap<u64, u64>) {
    let mut fixture = Fixture::new();
    (1..=QUEUES).for_each(|queue| fixture.declare(&queue.to_string(), QueueSettings::default()));
    let mut due = BTreeMap::new();
    for sequence in 1..=MESSAGES {
        let mut message = published("", &queue_of(sequence).to_string());
        message.due_at_ms = 100 + sequence * 7919 % 499;
        message.content.body = vec![0; if sequence % 13 == 0 { 5000 } else { 10 }].into();
        if sequence % 11 == 0 {
            message.expires_at_ms = message.due_at_ms;
        } else {
            due.insert(sequence, message.due_at_ms);
        }
        fixture.publish(message, 1);
    }
    (fixture, due)
}

fn mutate(fixture: &mut Fixture, sequence: u64, mutation: Mutation) {
    let queue = queue_of(sequence).to_string();
    let command = Mutate { queue, sequences: vec![sequence], mutation: Some(mutation), ..Mutate::default() };
    let Reply::Mutated { outcomes, .. } = fixture.run(Command::Mutate(command)) else { panic!("refused") };
    assert_eq!(outcomes, [(sequence, MutationOutcome::Done)]);
}

/// Applies small ticks until no work is due, and returns the due time and queue of each release. A replica that
/// restarts before every tick must do exactly the same.
fn release_with_restarts(fixture: &mut Fixture) -> Vec<(u64, u64)> {
    const NOW_MS: u64 = 1000;
    let mut released = Vec::new();
    let mut follower = fixture.store.clone();
    let tick = || vec![Command::Release(Release { limit: 100 })];
    while fixture.machine.next_wake_ms().is_some_and(|wake_ms| wake_ms <= NOW_MS) {
        let applied = fixture.machine.apply(&mut fixture.store, NOW_MS, tick()).unwrap();
        Machine::open(&follower).unwrap().apply(&mut follower, NOW_MS, tick()).unwrap();
        assert!(follower == fixture.store);
        released.extend(applied.released.iter().map(|it| (it.due_ms, it.queue)));
    }
    released
}

fn in_release_order(due: BTreeMap<u64, u64>) -> Vec<(u64, u64)> {
    let mut releases: Vec<_> = due.into_iter().map(|(sequence, due_ms)| (due_ms, queue_of(sequence))).collect();
    releases.sort_unstable();
    releases
}

#[test]
fn messages_are_recalled_rescheduled_and_released_in_one_order() {
    let (mut fixture, mut due) = backlog();
    for (sequence, due_ms) in due.clone() {
        // Recalling the earliest messages empties the cached part of each queue's index.
        if due_ms < 200 {
            mutate(&mut fixture, sequence, Mutation::Recall(Recall {}));
            due.remove(&sequence);
        } else if sequence % 5 == 0 {
            let due_at_ms = 700 - due_ms;
            mutate(&mut fixture, sequence, Mutation::Reschedule(Reschedule { due_at_ms, delay_ms: 0 }));
            due.insert(sequence, due_at_ms);
        }
    }
    assert_eq!(release_with_restarts(&mut fixture), in_release_order(due.clone()));
    for sequence in 1..=MESSAGES {
        let message = read_message(&fixture.store, queue_of(sequence), sequence).unwrap();
        assert_eq!(message.is_some(), due.contains_key(&sequence), "message {sequence}");
    }
}

#[test]
fn deleting_a_queue_removes_its_messages_without_releasing_them() {
    let (mut fixture, mut due) = backlog();
    fixture.run(Command::DeleteQueue(DeleteQueue { queue: "2".into(), ..DeleteQueue::default() }));
    due.retain(|sequence, _| queue_of(*sequence) != 2);
    assert_eq!(release_with_restarts(&mut fixture), in_release_order(due));
    for table in [Table::Messages, Table::Places, Table::Due] {
        assert_eq!(fixture.store.scan(table, &2_u64.to_be_bytes(), &3_u64.to_be_bytes(), 1).unwrap(), []);
    }
}
