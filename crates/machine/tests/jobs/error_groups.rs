//! Last failures, error groups, and the messages that await a retry.

use dwell_machine::*;

use super::fixture::*;

fn scan(node: &Node, retrying: bool) -> ErrorScan {
    let mut scan = ErrorScan::new(None, &[], retrying);
    while !scan.step(&node.machine, &node.store, |_| true, |_| true).unwrap() {}
    scan
}

fn sizes(groups: &[ErrorGroup]) -> Vec<(&str, u64)> {
    groups.iter().map(|group| (group.pattern.as_str(), group.messages)).collect()
}

fn fail_one(node: &mut Node, error: &str, reject: bool) {
    node.publish([job("a")]);
    node.receive(1);
    node.nack(node.runs.len() - 1, Nack { error: error.into(), reject, delay_ms: HOUR_MS, ..Nack::default() });
}

fn dead_lettering_to(target: Option<&str>) -> Node {
    let dead_letter = target.map(|to| DeadLetter { exchange: String::new(), routing_key: Some(to.into()) });
    let mut node = Node::new(QueueSettings { dead_letter, ..Default::default() });
    node.apply(Command::DeclareQueue(DeclareQueue { queue: "dead".into(), ..Default::default() }));
    node
}

#[test]
fn a_group_selects_exactly_the_messages_that_it_counts() {
    // The messages await a retry, fail, are retained, or are dead-lettered.
    for (reject, target) in [(false, None), (true, None), (true, Some("missing")), (true, Some("dead"))] {
        let mut node = dead_lettering_to(target);
        (0..300).for_each(|order| fail_one(&mut node, &format!("order {order} declined"), reject));
        fail_one(&mut node, "order 1 not found", reject);
        node.publish([job("healthy")]);
        node.reopen();
        let groups = scan(&node, false).into_groups();
        assert_eq!(sizes(&groups), [("order * declined", 300), ("order * not found", 1)], "{target:?}");
        assert_eq!((groups[0].latest.queue.as_str(), groups[0].latest.attempts), (QUEUE, 1));
        assert_eq!(scan(&node, true).into_groups().is_empty(), reject);

        let filter = Filter { error_group: Some(groups[0].latest.error_group), ..Filter::default() };
        let queue = groups[0].queue.clone();
        let mutation = Some(Mutation::Recall(Recall {}));
        let mut recall = MutateMatching { queue, filter, mutation, ..Default::default() };
        while let Reply::MutatedMatching { next: Some(next), .. } = node.apply(Command::MutateMatching(recall.clone()))
        {
            recall.cursor = next;
        }
        assert_eq!(sizes(&scan(&node, false).into_groups()), [("order * not found", 1)]);
        assert_eq!(node.view().counts.ready, 1);
    }
}

#[test]
fn a_message_awaits_a_retry_only_between_a_failed_attempt_and_the_next() {
    let history = Some(HistorySettings { disabled: true, ..Default::default() });
    let mut node = Node::new(QueueSettings { history, ..Default::default() });
    let retrying = |node: &Node| scan(node, true).into_groups();
    node.publish([job("a")]);
    node.receive(1);
    node.snooze(0, 0);
    assert_eq!(retrying(&node), []);
    node.receive(1);
    node.run_until(2 * HOUR_MS);
    assert_eq!(sizes(&retrying(&node)), [("the delivery timed out", 1)]);
    node.receive(1);
    assert_eq!(retrying(&node), []);
    node.ack(2);
    assert_eq!(node.rows(Table::LastFailures), 0);
    fail_one(&mut node, &"é".repeat(512), false);
    assert_eq!(retrying(&node)[0].latest.error, "é".repeat(128) + "…");
    node.assert_deletes_cleanly();
}

#[test]
fn a_dead_letter_keeps_its_error_when_it_is_fetched_and_loses_it_when_it_is_retried() {
    let mut node = dead_lettering_to(Some("dead"));
    fail_one(&mut node, "boom", true);
    node.apply(Command::Receive(Receive {
        queue: "dead".into(),
        messages_max: 1,
        lease_timeout_ms: 1000,
        bytes_max: 0,
    }));
    node.run_until(HOUR_MS);
    assert_eq!(sizes(&scan(&node, false).into_groups()), [("boom", 1)]);
    node.apply(retry_all("dead"));
    assert_eq!(scan(&node, false).into_groups(), []);
}

#[test]
fn a_scan_counts_what_it_leaves_out() {
    let mut node = dead_lettering_to(None);
    for number in 0..1005 {
        fail_one(&mut node, &format!("{number:b}").replace('0', "x").replace('1', "y"), true);
    }
    let all = scan(&node, false);
    assert_eq!((all.ungrouped, all.into_groups().len()), (5, 1000));
    let mut denied = ErrorScan::new(None, &[], false);
    assert!(denied.step(&node.machine, &node.store, |_| true, |queue| queue != QUEUE).unwrap());
    assert_eq!((denied.queues_skipped, denied.examined), (1, 0));
}

/// Declares the queue `wait`, whose messages expire into the main queue after 100 ms.
fn declare_wait(node: &mut Node, amqp: Option<AmqpSettings>) {
    let dead_letter = Some(DeadLetter { exchange: String::new(), routing_key: Some(QUEUE.into()) });
    let settings = QueueSettings { amqp, dead_letter, message_ttl_ms: 100, ..Default::default() };
    node.apply(Command::DeclareQueue(DeclareQueue { queue: "wait".into(), settings, ..Default::default() }));
}

/// Returns whether the error groups, the vitals and a retry take the main queue's message for a dead letter.
fn dead_letter_verdicts(node: &mut Node) -> [bool; 3] {
    assert_eq!(node.view().counts.ready, 1);
    let is_grouped = scan(node, false).into_groups().iter().any(|group| group.latest.reason.is_some());
    let obstacle = node.machine.vitals(&node.store, QUEUE).unwrap().unwrap().obstacle;
    [is_grouped, obstacle == Some(Obstacle::DeadLetter), node.bulk(retry_all(QUEUE)).mutated == 1]
}

#[test]
fn an_expired_message_is_a_dead_letter_unless_it_comes_from_a_delay_queue() {
    for (amqp, is_dead_letter) in [(Some(AmqpSettings::default()), false), (None, true)] {
        let mut node = Node::plain();
        declare_wait(&mut node, amqp);
        node.publish([PublishMessage { routing_key: "wait".into(), ..job("a") }]);
        node.run_until(1000);
        assert_eq!(dead_letter_verdicts(&mut node), [is_dead_letter; 3]);
    }
}

#[test]
fn a_job_that_misses_its_deadline_for_lack_of_workers_is_a_dead_letter() {
    let mut node = Node::plain();
    declare_wait(&mut node, None);
    node.attach(1, 0);
    node.publish([PublishMessage { routing_key: "wait".into(), expires_at_ms: 10, ..job("a") }]);
    node.run_until(1000);
    assert_eq!(node.bulk(retry_all(QUEUE)).skipped.expired, 1);
}

#[test]
fn a_message_that_has_returned_for_a_retry_is_not_a_dead_letter() {
    let mut node = dead_lettering_to(Some("wait"));
    declare_wait(&mut node, None);
    fail_one(&mut node, "boom", true);
    node.run_until(1000);
    assert_eq!(dead_letter_verdicts(&mut node), [false; 3]);
}

#[test]
fn a_scan_says_when_messages_change_state_between_its_steps() {
    let mut node = dead_lettering_to(None);
    (0..300).for_each(|_| fail_one(&mut node, "boom", false));
    assert!(!scan(&node, false).may_be_incomplete);
    let mut overtaken = ErrorScan::new(None, &[], false);
    while !overtaken.step(&node.machine, &node.store, |_| true, |_| true).unwrap() {
        node.run_until(2 * HOUR_MS);
    }
    assert!(overtaken.may_be_incomplete);
}

#[test]
fn a_scan_says_when_a_message_is_rescheduled_between_its_steps() {
    let mut node = Node::plain();
    node.publish(
        (0..300).map(|id| PublishMessage { delay_ms: HOUR_MS, ..named(&format!("m{id}")) }).collect::<Vec<_>>(),
    );
    let mut overtaken = ErrorScan::new(None, &[], false);
    while !overtaken.step(&node.machine, &node.store, |_| true, |_| true).unwrap() {
        node.mutate("m299", postpone(500), false);
    }
    assert!(overtaken.may_be_incomplete);
}
