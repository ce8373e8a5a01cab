//! What a recall says about a job that a handler has received.

use dwell_machine::MutationOutcome::{Acknowledged, Discarded, Done, Failed, Recalled, RetryCancelled, Revoked};
use dwell_machine::*;

use super::fixture::*;

/// Returns a node whose job `key` is leased, and has been published with `replace`.
fn running(settings: QueueSettings) -> Node {
    let mut node = Node::new(settings);
    node.apply(declare("dead", QueueSettings::default()));
    node.publish([replacing("first", 0)]);
    node.receive(1);
    node
}

#[test]
fn a_recall_is_done_only_if_no_handler_ever_received_the_job() {
    let ways_to_wait_again: [fn(&mut Node); 8] = [
        |node| node.fail(0, 0),
        |node| node.fail(0, HOUR_MS),
        |node| node.snooze(0, HOUR_MS),
        |node| {
            node.reject(0);
            node.apply(retry_all(QUEUE));
        },
        |node| {
            node.update("dead_letter", dead_letters_to("dead"));
            node.reject(0);
            node.apply(retry_all("dead"));
        },
        |node| {
            node.fail(0, HOUR_MS);
            node.apply(move_all(QUEUE, "dead"));
            node.apply(move_all("dead", QUEUE));
        },
        |node| {
            node.fail(0, HOUR_MS);
            node.upsert(replacing("second", HOUR_MS));
        },
        |node| {
            node.upsert(replacing("successor", HOUR_MS));
            node.fail(0, 0);
        },
    ];
    for (index, wait_again) in ways_to_wait_again.into_iter().enumerate() {
        let mut node = running(QueueSettings::default());
        wait_again(&mut node);
        node.reopen();
        assert_eq!(node.recall("key"), [RetryCancelled], "way {index}");
        assert_eq!(node.recall("key").last(), Some(&RetryCancelled), "way {index}");
        assert_eq!(node.rows(Table::Messages), 0);
    }
}

#[test]
fn a_successor_continues_a_received_job_however_the_lease_ends() {
    let endings: [fn(&mut Node); 3] = [|node| node.fail(0, 0), |node| node.reject(0), |node| drop(node.ack(0))];
    for action in [ConflictAction::Replace, ConflictAction::Keep] {
        for end in endings {
            let mut node = running(QueueSettings { attempts_max: 1, ..Default::default() });
            node.upsert(keyed(action, "successor", HOUR_MS));
            end(&mut node);
            node.reopen();
            assert_eq!(node.recall("key"), [RetryCancelled]);
        }
    }
}

#[test]
fn a_recall_that_answered_revoked_is_not_repeated_as_recalled() {
    let mut node = running(QueueSettings { attempts_max: 1, ..Default::default() });
    node.run_until(HOUR_MS);
    node.upsert(replacing("second", HOUR_MS));
    assert_eq!([node.recall("key"), node.recall("key")], [vec![Revoked], vec![Discarded, Revoked]]);
}

#[test]
fn an_id_that_is_used_again_after_its_job_has_finished_names_a_new_job() {
    let mut node = running(QueueSettings::default());
    node.ack(0);
    node.upsert(replacing("second", HOUR_MS));
    assert_eq!([node.recall("key"), node.recall("key")], [vec![Done], vec![Acknowledged, Recalled]]);
}

#[test]
fn recalling_a_failed_job_removes_it_and_answers_failed_wherever_it_is_kept() {
    for (settings, kept_in) in
        [(QueueSettings::default(), QUEUE), (dead_letters_to("missing"), QUEUE), (dead_letters_to("dead"), "dead")]
    {
        let mut node = running(settings);
        node.reject(0);
        assert_eq!(node.mutate_in(kept_in, "key", RECALL, false), [Failed]);
        assert_eq!(node.mutate_in(kept_in, "key", RECALL, false), [Discarded]);
        assert_eq!(node.rows(Table::Messages), 0);
    }
}

#[test]
fn a_nack_whose_handler_may_be_running_makes_a_recall_answer_revoked() {
    for (attempts_max, reject) in [(0, false), (1, false), (0, true)] {
        let mut node = running(QueueSettings { attempts_max, ..Default::default() });
        node.nack(0, Nack { may_be_running: true, reject, ..Nack::default() });
        assert_eq!(node.recall("key"), [Revoked]);
    }
}

#[test]
fn a_bulk_recall_counts_the_jobs_that_handlers_have_received() {
    let mut node = Node::plain();
    node.publish(["retried", "failed", "running", "new"].map(named));
    node.receive(3);
    node.fail(0, HOUR_MS);
    node.reject(1);
    node.nack(2, Nack { may_be_running: true, ..Nack::default() });
    let counts = node.bulk(Command::MutateMatching(all_of(QUEUE, RECALL)));
    assert_eq!([counts.mutated, counts.retries_cancelled, counts.failed_removed, counts.revoked], [4, 1, 1, 1]);
}

#[test]
fn an_earlier_recall_does_not_answer_for_a_message_that_was_moved() {
    let mut node = Node::plain();
    node.apply(declare("other", QueueSettings::default()));
    node.publish([named("m")]);
    assert_eq!(node.recall("m"), [Done]);
    node.publish([named("m")]);
    assert_eq!(node.bulk(move_all(QUEUE, "other")).mutated, 1);
    assert_eq!(node.recall("m"), [Recalled, MutationOutcome::Gone]);
}

#[test]
fn a_reschedule_or_move_in_a_delay_queue_is_refused_because_it_would_change_the_delay() {
    let amqp = Some(AmqpSettings::default());
    let mut node = Node::new(QueueSettings { amqp, message_ttl_ms: HOUR_MS, ..dead_letters_to("work") });
    node.apply(declare("work", QueueSettings::default()));
    node.publish([named("m")]);
    let mutation = Some(postpone(1000));
    let by_id = MutateById { queue: QUEUE.into(), message_id: "m".into(), mutation, ..Default::default() };
    let by_handle = Mutate { queue: QUEUE.into(), sequences: vec![1], mutation, ..Default::default() };
    let by_filter = all_of(QUEUE, postpone(1000));
    let reschedules = [Command::MutateById(by_id), Command::Mutate(by_handle), Command::MutateMatching(by_filter)];
    for command in reschedules.into_iter().chain([move_all(QUEUE, "work")]) {
        assert_eq!(node.refusal(command), Refusal::InDelayQueue { queue: QUEUE.into() });
    }
    assert_eq!(node.mutate("m", EXPIRE, false), [Done]);
    assert_eq!(node.machine.queue("work").unwrap().counts.ready, 1);
}
