//! Tests queues that have a calendar, or a pause with an end.

use dwell_machine::*;

use super::fixture::*;

/// 2026-12-01T08:00:00Z, which is midnight in Vancouver by the original time zone database, and 01:00 by the bundled one.
const MIDNIGHT_MS: u64 = 1_796_112_000_000;

/// Returns the time that is this many hours after [`MIDNIGHT_MS`].
fn at(hour: u64) -> u64 {
    MIDNIGHT_MS + hour * HOUR_MS
}

fn declare_hours(node: &mut Node, version: u32, start: &str) {
    let weekly = vec![WeeklyPeriod { days: (1..=7).collect(), start: start.into(), end: "17:00".into() }];
    let definition = CalendarDefinition { time_zone: "America/Vancouver".into(), weekly, ..Default::default() };
    let declare = DeclareCalendar { calendar: "office".into(), definition, version, ..Default::default() };
    node.apply(Command::DeclareCalendar(Box::new(declare)));
}

/// Returns a node at midnight, whose queue is open from 09:00 to 17:00.
fn office() -> Node {
    let mut node = Node::plain();
    node.run_until(MIDNIGHT_MS);
    declare_hours(&mut node, 0, "09:00");
    node.update("calendar", QueueSettings { calendar: "office".into(), ..Default::default() });
    node
}

fn due_at(hour: u64) -> PublishMessage {
    PublishMessage { due_at_ms: at(hour), ..job("later") }
}

fn vitals(node: &Node) -> Vitals {
    node.machine.vitals(&node.store, QUEUE).unwrap().unwrap()
}

#[test]
fn a_queue_delivers_only_while_it_is_open_even_if_ticks_are_late() {
    let mut node = office();
    node.start_worker(10);
    node.publish([member("night")]);
    node.receive(1);
    node.reopen();
    node.run_until(at(9));

    node.lateness_ms = 1000;
    node.run_until(at(17) - 1);
    node.publish([job("last")]);
    node.run_until(at(17));
    node.publish([job("evening")]);
    node.receive(1);

    node.lateness_ms = 0;
    node.run_until(at(34));
    assert_eq!(node.starts(), [("night", at(9)), ("last", at(17) - 1), ("evening", at(33))]);
}

#[test]
fn the_opening_wakes_receivers_and_restarts_lateness() {
    let mut node = office();
    node.publish([job("a")]);
    node.run_until(at(9) - 1);
    let wake = Effect::Wake { queue: node.view().id };
    let closed = vitals(&node);
    assert!(!node.effects.contains(&wake));
    assert_eq!((closed.is_closed, closed.opens_at_ms, closed.waiting_since_ms), (true, Some(at(9)), None));
    assert_eq!(node.machine.ready_since(&node.store, 1).unwrap()[0].1, 0);

    node.run_until(at(10));
    assert!(node.effects.contains(&wake));
    assert_eq!(node.machine.ready_since(&node.store, 1).unwrap()[0].1, at(9));

    // A change that leaves the queue open must not hide its lateness.
    declare_hours(&mut node, 1, "08:00");
    assert_eq!(vitals(&node).waiting_since_ms, Some(at(9)));
}

#[test]
fn a_lease_outlasts_the_closing_but_its_retry_waits() {
    let mut node = office();
    node.attach(1, 1);
    node.publish([job("a")]);
    node.run_until(at(18));
    assert_eq!(node.view().counts.leased, 1);

    node.fail(0, 0);
    node.run_until(at(34));
    assert_eq!(node.times(), [at(9), at(33)]);
}

#[test]
fn messages_expire_while_the_queue_is_closed() {
    let mut node = office();
    node.attach(1, 10);
    let zero_ttl = PublishMessage { zero_ttl: true, ttl_ms: 100, ..job("b") };
    node.publish([PublishMessage { ttl_ms: HOUR_MS, ..job("a") }, zero_ttl]);
    node.run_until(at(1));
    assert_eq!((node.view().totals.expired, node.runs.len()), (2, 0));
}

#[test]
fn a_pause_ends_by_itself_and_then_the_calendar_applies() {
    for (end, start) in [(5, 9), (11, 11), (17, 33)] {
        let mut node = office();
        node.update("paused_until_ms", QueueSettings { paused_until_ms: at(end), ..Default::default() });
        node.start_worker(1);
        node.publish([job("a")]);
        assert_eq!((vitals(&node).is_paused, vitals(&node).opens_at_ms), (true, Some(at(start))));

        node.run_until(at(end));
        assert_eq!((vitals(&node).is_paused, vitals(&node).is_closed), (false, start > end));

        node.run_until(at(34));
        assert_eq!(node.times(), [at(start)]);
    }
}

#[test]
fn a_restored_queue_follows_its_calendar_whichever_openings_it_has_missed() {
    // The backup is from the night or from the day, and so is the resumption.
    for (backup, resumption, start) in [(5, 7, 9), (5, 11, 11), (5, 18, 33), (11, 18, 33), (11, 35, 35)] {
        let mut node = office();
        node.publish([job("a")]);
        node.run_until(at(backup));
        bootstrap_namespace(&mut node.store, COMMAND_FORMAT, 0, 0).unwrap();
        node.reopen();
        node.apply(Command::AdvanceIds(AdvanceIds::default()));

        node.machine.apply(&mut node.store, at(resumption), Vec::new()).unwrap();
        node.apply(Command::ResumeNamespace(ResumeNamespace {}));
        node.start_worker(1);
        node.run_until(at(36));
        assert_eq!(node.times(), [at(start)], "backup at {backup}, resumed at {resumption}");
    }
}

#[test]
fn a_deleted_queue_leaves_no_timer() {
    let mut node = Node::new(QueueSettings { paused_until_ms: at(0), ..Default::default() });
    node.assert_deletes_cleanly();
}

#[test]
fn the_opening_follows_the_calendar_and_the_time_zone_database() {
    let mut node = office();
    node.start_worker(1);
    node.publish([job("a")]);
    node.apply(Command::RenewTimeZones(bundled_tzdb_update()));
    node.reopen();
    node.run_until(at(9));

    declare_hours(&mut node, 1, "12:00");
    node.publish([job("b")]);
    node.run_until(at(10));
    declare_hours(&mut node, 2, "09:00");
    assert_eq!(node.starts(), [("a", at(8)), ("b", at(10))]);
}

#[test]
fn a_clock_that_is_set_back_closes_the_queue_again() {
    let mut node = office();
    node.start_worker(1);
    node.run_until(at(10));
    node.apply(Command::SetClusterTime(SetClusterTime { at_ms: at(8), expected_now_ms: at(10), expected_epoch: 0 }));
    node.publish([job("a")]);
    assert_eq!(node.runs.len(), 0);

    node.reopen();
    node.run_until(at(10));
    assert_eq!(node.times(), [at(9)]);
}

#[test]
fn a_clock_that_is_set_back_before_a_late_tick_delivers_what_the_closing_has_held() {
    let mut node = office();
    node.start_worker(1);
    node.run_until(at(10));
    node.lateness_ms = HOUR_MS;
    node.run_until(at(17));
    node.publish([job("a")]);
    assert_eq!(node.runs.len(), 0);

    node.apply(Command::SetClusterTime(SetClusterTime { at_ms: at(16), expected_now_ms: at(17), expected_epoch: 0 }));
    assert_eq!(node.times(), [at(16)]);
}

#[test]
fn workers_are_requested_only_within_the_lead_time_of_an_open_period() {
    let mut node = office();
    node.publish([job("ready"), due_at(3), due_at(12), due_at(17)]);

    for (until_ms, waiting) in [(at(9) - 1, 0), (at(9), 2), (at(12), 3), (at(33) - 1, 3), (at(33), 4), (at(999), 4)] {
        let ahead_ms = until_ms - at(0);
        let workload = node.machine.workload(&node.store, QUEUE, at(0), ahead_ms).unwrap().unwrap();
        assert_eq!(workload, Workload { waiting, leased: 0, blocked: 0 });

        let forecast = node.machine.forecast(&node.store, QUEUE, at(0), &[0, ahead_ms]).unwrap().unwrap();
        assert_eq!((forecast.due[1].horizon_ms, forecast.due[1].messages), (ahead_ms, waiting.saturating_sub(1)));
    }
}

#[test]
fn a_timeline_shows_closed_work_at_the_opening() {
    let mut node = office();
    node.publish([job("ready"), due_at(3), due_at(12), due_at(17), due_at(30), due_at(42)]);

    for queue in [Some(QUEUE.to_owned()), None] {
        // The first message is due before the range, and the last one starts after it.
        let periods = Periods::covering(at(5)..at(48), CalendarUnit::Hour, &TimeZoneDatabase::original(), "UTC");
        let mut scan = TimelineScan::new(queue, periods.unwrap());
        let timeline = (0..100).find_map(|_| scan.step(&node.machine, &node.store, |_| true).unwrap()).unwrap();

        let buckets = timeline.buckets.iter().filter(|bucket| bucket.messages > 0);
        let counts: Vec<_> = buckets.map(|bucket| (bucket.start_ms, bucket.messages)).collect();
        assert_eq!(counts, [(at(9), 2), (at(12), 1), (at(33), 2)]);
    }
}

/// Returns a node at midnight, whose queue is open for an hour from 16:00, and stalls after three.
fn short_hours() -> Node {
    let mut node = office();
    declare_hours(&mut node, 1, "16:00");
    node.update("stalled_after_ms", QueueSettings { stalled_after_ms: 3 * HOUR_MS, ..Default::default() });
    node
}

#[test]
fn closed_time_counts_only_for_a_message_that_has_outlasted_an_open_period() {
    for (due_ms, earlier_ms) in [(at(1), 39 * HOUR_MS), (at(17) - 1000, 1000), (at(18), 0)] {
        let mut node = short_hours();
        node.publish([PublishMessage { due_at_ms: due_ms, ..job("a") }]);
        node.run_until(at(40));
        node.reopen();
        assert_eq!((vitals(&node).waiting_since_ms, vitals(&node).waited_earlier_ms), (Some(at(40)), earlier_ms));

        node.receive(1);
        assert_eq!(vitals(&node).running_since_ms, Some(at(40) - earlier_ms));
    }
}

#[test]
fn a_retry_is_too_late_if_it_misses_a_whole_open_period() {
    for (due_ms, retry_at_ms, stalled) in
        [(at(1), at(17) - 1, 0), (at(1), at(17), 1), (at(16) + 1, at(41) - 1, 0), (at(16) + 1, at(41), 1)]
    {
        let mut node = short_hours();
        node.publish([PublishMessage { due_at_ms: due_ms, ..job("a") }]);
        node.run_until(at(16) + 1);
        node.receive(1);
        node.fail(0, retry_at_ms - (at(16) + 1));
        assert_eq!(vitals(&node).stalled_retries, stalled);
    }
}

#[test]
fn only_open_time_makes_a_retry_too_late() {
    for (retry_at_ms, stalled) in [(at(34) - 1, 0), (at(34), 1)] {
        let mut node = office();
        node.update("stalled_after_ms", QueueSettings { stalled_after_ms: 2 * HOUR_MS, ..Default::default() });
        node.run_until(at(16));
        node.publish([job("a")]);
        node.receive(1);
        node.fail(0, retry_at_ms - at(16));
        assert_eq!(vitals(&node).stalled_retries, stalled);
    }
}
