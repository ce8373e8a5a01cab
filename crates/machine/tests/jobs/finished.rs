//! The list of finished jobs.

use dwell_machine::HistoryEventKind::{Acknowledged, Recalled};
use dwell_machine::*;

use super::fixture::*;

fn list(node: &Node, outcomes: &[HistoryEventKind], before: Option<HistoryPosition>, limit: usize) -> FinishedScan {
    let mut scan = FinishedScan::new(outcomes.iter().copied().collect(), before, limit);
    while !scan.is_done() {
        scan = scan.step(&node.machine, &node.store, QUEUE).unwrap().unwrap();
    }
    scan
}

fn ids(scan: &FinishedScan) -> Vec<String> {
    scan.jobs.iter().map(|job| job.message_id.clone()).collect()
}

fn keeping(history: HistorySettings) -> Node {
    Node::new(QueueSettings { history: Some(history), ..Default::default() })
}

#[test]
fn only_jobs_that_have_left_the_queue_are_finished() {
    let mut node = Node::plain();
    node.attach(1, 1);
    node.publish([named("retried")]);
    node.nack(0, Nack { error: "boom".into(), ..Nack::default() });
    node.ack(1);
    node.publish([named("kept as failed")]);
    node.nack(2, Nack { reject: true, ..Nack::default() });
    node.publish([named("interrupted"), PublishMessage { delay_ms: HOUR_MS, ..named("recalled") }]);
    node.mutate("interrupted", postpone(HOUR_MS), true);
    node.mutate("recalled", Mutation::Recall(Recall {}), false);

    let all = list(&node, &[], None, 10);
    assert_eq!(ids(&all), ["recalled", "retried"]);
    let details: Vec<_> = all.jobs.iter().map(|it| (it.ending.kind(), it.attempts, it.last_error.as_str())).collect();
    assert_eq!(details, [(Recalled, 0, ""), (Acknowledged, 2, "boom")]);
    assert_eq!(ids(&list(&node, &[Acknowledged], None, 10)), ["retried"]);
}

#[test]
fn pages_list_each_finished_job_once_while_more_finish() {
    let mut node = Node::plain();
    let names: Vec<String> = (0..300).map(|number| format!("job-{number}")).collect();
    for name in &names {
        node.publish([named(name)]);
    }
    let mutation = Some(Mutation::Recall(Recall {}));
    let recall = MutateMatching { queue: QUEUE.into(), mutation, ..Default::default() };
    while node.view().counts.ready > 0 {
        node.apply(Command::MutateMatching(recall.clone()));
    }
    let mut page = list(&node, &[], None, 70);
    let mut seen = ids(&page);
    while page.next.is_some() {
        node.publish([named("newer")]);
        node.apply(Command::MutateMatching(recall.clone()));
        page = list(&node, &[], page.next, 70);
        seen.extend(ids(&page));
    }
    seen.reverse();
    assert_eq!(seen, names);
}

#[test]
fn a_job_that_is_delayed_beyond_the_retention_keeps_its_id() {
    let mut node = keeping(HistorySettings { retention_ms: HOUR_MS, ..Default::default() });
    node.publish([PublishMessage { delay_ms: 3 * HOUR_MS, ..named("reminder") }]);
    node.run_until(3 * HOUR_MS);
    node.receive(1);
    node.ack(0);
    let found = list(&node, &[], None, 10);
    assert_eq!(ids(&found), ["reminder"]);
    assert!(!found.coverage.complete);
}

#[test]
fn the_list_of_finished_jobs_says_which_jobs_are_recorded() {
    for (disabled, all_messages, listed) in [(true, false, 0), (false, false, 1), (false, true, 2)] {
        let mut node = keeping(HistorySettings { disabled, all_messages, ..Default::default() });
        node.publish([named("a"), job("b")]);
        node.receive(2);
        node.ack(0);
        node.ack(1);
        let FinishedScan { jobs, coverage, .. } = list(&node, &[], None, 10);
        assert_eq!((jobs.len(), coverage.enabled, coverage.all_messages), (listed, !disabled, all_messages));
        assert_eq!(node.rows(Table::History) == 0, disabled);
    }
}
