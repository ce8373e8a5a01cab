//! Messages that may have crashed a consumer, and their neighbors.

use dwell_machine::*;

use super::fixture::*;

fn with_attempts(attempts: u32) -> Node {
    Node::new(QueueSettings { attempts_max: attempts, ..QueueSettings::default() })
}

/// Returns a queue in which `suspect` has lost consumer 1, while consumer 2 runs another job.
fn after_a_crash(suspect: PublishMessage) -> Node {
    let mut node = with_attempts(5);
    node.attach(1, 1);
    node.attach(2, 10);
    node.publish([suspect, member("b")]);
    node.crash(1);
    node
}

#[test]
fn a_suspect_holds_back_only_its_own_group() {
    for suspect in [member("a"), named("a")] {
        let mut node = after_a_crash(suspect);
        for run in 2..40 {
            node.publish([member("c")]);
            node.ack(run);
            node.run_until(node.machine.now_ms() + 3000);
        }
        node.ack(1);
        assert_eq!(node.bodies()[39..], ["c", "a"]);
        node.assert_deletes_cleanly();
    }
}

#[test]
fn a_backlog_does_not_starve_a_suspect() {
    let mut node = after_a_crash(member("a"));
    node.publish(vec![job("backlog"); 500]);
    for run in 1..100 {
        node.run_until(node.machine.now_ms() + 1000);
        node.reopen();
        node.ack(run);
    }
    assert!(node.bodies()[2..].contains(&"a"));
    assert_eq!(node.view().counts.leased, 10);
}

#[test]
fn only_the_poison_message_of_a_received_batch_runs_out_of_attempts() {
    for attempts in [1, 2, 5] {
        let mut node = with_attempts(attempts);
        node.publish(["a", "poison", "b"].map(job));
        while node.view().counts.ready > 0 {
            let first = node.runs.len();
            node.receive(10);
            if !node.bodies()[first..].contains(&"poison") {
                (first..node.runs.len()).for_each(|run| drop(node.ack(run)));
            }
            node.run_until(node.machine.now_ms() + HOUR_MS);
        }
        assert_eq!((node.view().totals.acknowledged, node.view().totals.exhausted), (2, 1));
        assert_eq!(node.runs.iter().filter(|run| run.body == "poison").count() as u32, attempts.max(2));
    }
}

#[test]
fn a_crash_among_several_messages_uses_no_last_attempt() {
    let mut node = with_attempts(2);
    node.publish([job("flaky")]);
    node.attach(1, 10);
    node.fail(0, 0);
    node.publish([job("poison")]);
    node.crash(1);
    node.attach(2, 10);
    node.ack(3);
    node.crash(2);
    assert_eq!(node.bodies()[3..], ["flaky", "poison"]);
    assert_eq!((node.view().totals.acknowledged, node.view().totals.exhausted), (1, 1));
}

#[test]
fn a_suspect_that_is_returned_unprocessed_stays_isolated() {
    let mut node = after_a_crash(named("a"));
    node.ack(1);
    node.nack(2, Nack { skip_attempt_count: true, ..Nack::default() });
    node.publish([job("neighbor")]);
    assert_eq!(node.bodies()[2..], ["a", "a"]);
}

/// When it closes, pika 1.5.2 rejects the messages in its buffer, and leaves only the one in its callback unsettled.
#[test]
fn a_closing_client_exhausts_only_the_poison_message_however_it_returns_the_others() {
    for rejects_buffer in [true, false] {
        let mut node = with_attempts(5);
        node.publish(["poison", "a", "b"].map(job));
        for _ in 0..5 {
            let first = node.runs.len();
            if rejects_buffer {
                node.receive(3)
            } else {
                (0..3).for_each(|_| node.receive(1))
            }
            let mut leases: Vec<Lease> = node.runs[first..].iter().map(|run| run.lease).collect();
            let nack =
                |leases, abandoned| Command::Nack(Nack { queue: QUEUE.into(), leases, abandoned, ..Nack::default() });
            if rejects_buffer {
                node.apply(nack(leases.split_off(1), 0));
            }
            node.apply(nack(leases.clone(), leases.len() as u32));
        }
        assert_eq!((node.view().counts.ready, node.view().totals.exhausted), (2, 1));
    }
}
