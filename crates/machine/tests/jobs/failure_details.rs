//! The default backoff, and the error, stack trace and worker of a failed attempt.

use dwell_machine::*;

use super::fixture::*;

fn largest_failure() -> Nack {
    Nack { error: "e".repeat(1024), stack_trace: "é".repeat(4096), worker: "w".repeat(255), ..Nack::default() }
}

#[test]
fn a_retry_waits_for_the_longer_of_the_backoff_and_its_minimum_delay() {
    let fixed = || Some(Backoff { base_ms: 5000, ..Default::default() });
    for (backoff, delay_min_ms, at_ms) in
        [(None, 1, 1000), (None, 3000, 3000), (fixed(), 3000, 5000), (fixed(), 9000, 9000)]
    {
        let mut node = Node::new(QueueSettings { backoff, ..Default::default() });
        node.attach(1, 1);
        node.publish([job("a")]);
        node.nack(0, Nack { delay_min_ms, default_backoff: true, ..Nack::default() });
        node.run_until(HOUR_MS);
        assert_eq!(node.times(), [0, at_ms]);
    }
}

#[test]
fn the_default_backoff_doubles_up_to_a_minute_unless_another_delay_applies() {
    let starts_s = |backoff, delay_ms| {
        let mut node = Node::new(QueueSettings { backoff, ..Default::default() });
        node.attach(1, 1);
        node.publish([job("a")]);
        for run in 0..8 {
            node.nack(run, Nack { delay_ms, default_backoff: true, ..Nack::default() });
            node.run_until((run as u64 + 1) * HOUR_MS);
        }
        node.times()[1..].iter().map(|at_ms| at_ms % HOUR_MS / 1000).collect::<Vec<_>>()
    };
    assert_eq!(starts_s(None, 0), [1, 2, 4, 8, 16, 32, 60, 60]);
    assert_eq!(starts_s(None, 3000), [3; 8]);
    assert_eq!(
        starts_s(Some(Backoff { kind: BackoffKind::Fixed.into(), base_ms: 5000, ..Default::default() }), 0),
        [5; 8]
    );
}

#[test]
fn large_failures_stay_within_the_size_limits_and_leave_the_newest_event() {
    let history = Some(HistorySettings { bytes_max: 4096, ..Default::default() });
    let failed = Some(FailedSettings { bytes_max: 30_000, ..Default::default() });
    let mut node = Node::new(QueueSettings { history, failed, ..Default::default() });
    node.publish(vec![job("a"); 100]);
    node.receive(100);
    let leases = node.runs.iter().map(|run| run.lease).collect();
    node.apply(Command::Nack(Nack { queue: QUEUE.into(), leases, reject: true, ..largest_failure() }));
    assert!(node.view().history_bytes <= 4096);
    assert_eq!(node.view().counts.failed, 3);
    let page = node.machine.history(&node.store, QUEUE, HistorySubject::Sequence(100), None).unwrap().unwrap();
    assert_eq!(page.events[0].disposition(), Disposition::Failed);
    let kept = node.machine.message(&node.store, QUEUE, 100).unwrap().unwrap();
    assert_eq!(kept.record.deaths[0].stack_trace, largest_failure().stack_trace);
    node.assert_deletes_cleanly();
}

#[test]
fn a_stack_trace_takes_a_small_part_of_the_history() {
    let history = Some(HistorySettings { bytes_max: 4096, ..Default::default() });
    let mut node = Node::new(QueueSettings { history, ..Default::default() });
    node.publish([job("a")]);
    node.receive(1);
    node.nack(0, largest_failure());
    let page = node.machine.history(&node.store, QUEUE, HistorySubject::Sequence(1), None).unwrap().unwrap();
    assert_eq!(page.events[0].failure_bytes(), 1024 + 4096 / 16 + 255);
}

#[test]
fn a_dead_letter_keeps_only_its_newest_stack_trace_and_none_in_its_headers() {
    let dead_letter = Some(DeadLetter { exchange: String::new(), routing_key: Some(QUEUE.into()) });
    let mut node = Node::new(QueueSettings { dead_letter, attempts_max: 1, ..Default::default() });
    node.attach(1, 1);
    node.publish([job("a")]);
    node.nack(0, Nack { reject: true, ..largest_failure() });
    node.nack(1, largest_failure());
    let letter = node.machine.message(&node.store, QUEUE, node.runs[2].lease.sequence).unwrap().unwrap().record;
    let sizes: Vec<_> =
        letter.deaths.iter().map(|it| (it.error.len(), it.stack_trace.len(), it.worker.len())).collect();
    assert_eq!(sizes, [(1024, 8192, 255), (1024, 0, 255)]);
    assert!(letter.content.headers_bytes() < 2500, "the headers must fit in AMQP's smallest frame");
}

#[test]
fn stack_traces_count_toward_the_work_of_a_log_entry() {
    let dead_letter = Some(DeadLetter { exchange: String::new(), routing_key: Some("dead".into()) });
    let mut node = Node::new(QueueSettings { dead_letter, ..Default::default() });
    node.apply(Command::DeclareQueue(DeclareQueue { queue: "dead".into(), ..Default::default() }));
    node.publish(vec![job("a"); 900]);
    node.receive(900);
    let leases = node.runs.iter().map(|run| run.lease).collect();
    node.apply(Command::Nack(Nack { queue: QUEUE.into(), leases, reject: true, ..largest_failure() }));
    let failure_bytes = largest_failure().failure_bytes() as u64;
    let letters = |node: &Node| node.machine.queue("dead").unwrap().counts.ready;
    assert!(letters(&node) * failure_bytes <= (limits::BACKGROUND_COST_MAX * limits::BYTES_PER_COST_UNIT) as u64);

    node.run_until(HOUR_MS);
    assert_eq!(letters(&node), 900);
    node.apply(retry_all("dead"));
    assert!((1..=limits::MUTATE_BYTES_MAX).contains(&(node.view().counts.ready * failure_bytes)));
}

#[test]
fn failure_details_count_toward_the_size_of_their_queue_and_namespace() {
    // The message fails, is retained for lack of a target, or returns as a dead letter.
    for target in [None, Some("missing"), Some(QUEUE)] {
        let dead_letter = target.map(|to| DeadLetter { exchange: String::new(), routing_key: Some(to.into()) });
        let mut node = Node::new(QueueSettings { dead_letter, ..Default::default() });
        node.publish([named("a")]);
        node.receive(1);
        node.nack(0, Nack { reject: true, ..largest_failure() });
        node.reopen();
        let sequence = node.runs[0].lease.sequence + u64::from(target == Some(QUEUE));
        let content = node.machine.message(&node.store, QUEUE, sequence).unwrap().unwrap().record.content;
        let sizes = |node: &Node| [node.view().counts.bytes, node.machine.usage().bytes];
        assert_eq!(sizes(&node), [(content.size() + largest_failure().failure_bytes()) as u64; 2], "{target:?}");
        node.recall("a");
        assert_eq!(sizes(&node), [0; 2], "{target:?}");
    }
}

#[test]
fn an_attempt_without_a_report_names_the_worker_that_held_the_lease() {
    let mut node = Node::new(QueueSettings { work_timeout_ms: 1000, ..Default::default() });
    let [queue, consumer_id, worker] = [QUEUE, "1", "web:7"].map(String::from);
    node.apply(Command::Attach(Attach { queue, consumer_id, worker, credit: 1, attachment: 1, ..Default::default() }));
    node.publish([job("a")]);
    node.run_until(1500);
    let page = node.machine.history(&node.store, QUEUE, HistorySubject::Sequence(1), None).unwrap().unwrap();
    let events: Vec<_> = page.events.iter().map(|event| (event.kind(), event.worker.as_str())).collect();
    assert_eq!(events, [(HistoryEventKind::Delivered, "web:7"), (HistoryEventKind::TimedOut, "web:7")]);
}
