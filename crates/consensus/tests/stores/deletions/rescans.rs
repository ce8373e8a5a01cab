//! Tests that repeated scans do not step over the same deleted rows again.

use bytes::Bytes;
use dwell_machine::{
    Ack, Attach, Command, Content, Effect, Lease, MessageState, MutateById, Mutation, PublishMessage, QueueSettings,
    RateLimit, Recall, Receive, Release, Reply,
};
use dwell_test_support::machine::page;
use rocksdb::perf::{PerfContext, PerfMetric, PerfStatsLevel, set_perf_stats};

use super::replica::{BATCH, DAY_MS, Replica};

/// The maximum number of deleted rows that a repeated operation may step over.
const SKIPPED_MAX: u64 = 100;

/// Checks that only the first run of `operation` steps over many rows, both if the deletions that `prepare` makes are
/// buffered and if they have become tombstones.
fn check_repeats(prepare: impl Fn() -> Replica, operation: impl Fn(&mut Replica)) {
    set_perf_stats(PerfStatsLevel::EnableCount);
    let mut counters = PerfContext::default();

    for is_flushed in [false, true] {
        let mut replica = prepare();
        if is_flushed {
            replica.store.flush().unwrap();
        }

        let mut count_skipped = || {
            counters.reset();
            operation(&mut replica);
            // The second counter includes the rows whose deletion is buffered, which RocksDB still returns.
            counters.metric(PerfMetric::InternalDeleteSkippedCount)
                + counters.metric(PerfMetric::InternalKeySkippedCount)
        };
        let skipped: Vec<u64> = (0..20).map(|_| count_skipped()).collect();
        println!("flushed: {is_flushed}, skipped: {skipped:?}");
        assert!(skipped[0] > SKIPPED_MAX, "the operation should cross the deleted rows");
        assert!(skipped[1..].iter().all(|skipped| *skipped <= SKIPPED_MAX));
    }
}

fn message(queue: &str, message_id: String) -> PublishMessage {
    let content = Content { message_id, ..Content::default() };
    PublishMessage { routing_key: queue.into(), content, ..PublishMessage::default() }
}

/// Returns a replica whose queue `q` has had these messages. They reached the disk, and were then acknowledged.
fn after_acknowledging(messages: impl Iterator<Item = PublishMessage>) -> Replica {
    let mut replica = Replica::new();
    replica.declare("q", QueueSettings::default());
    replica.publish(messages);
    replica.store.flush().unwrap();

    while replica.machine.queue("q").unwrap().counts.ready > 0 {
        let receive = Receive { queue: "q".into(), messages_max: BATCH as u32, lease_timeout_ms: 1000, bytes_max: 0 };
        let reply = replica.apply(vec![Command::Receive(receive)]).replies.remove(0);
        let Reply::Received { deliveries, .. } = reply else { panic!("unexpected reply: {reply:?}") };
        let leases = deliveries.iter().map(|delivery| Lease { sequence: delivery.sequence, token: delivery.token });
        replica.apply(vec![Command::Ack(Ack { queue: "q".into(), leases: leases.collect() })]);
    }
    replica
}

fn with_ttl() -> PublishMessage {
    PublishMessage { ttl_ms: DAY_MS, ..message("q", String::new()) }
}

fn check_ticks_after_acknowledged_ttls(messages: u64) {
    let prepare = || {
        let mut replica = after_acknowledging((0..messages).map(|_| with_ttl()));
        let rate_limit = Some(RateLimit { count: 200, interval_ms: 1000, burst: 1 });
        replica.declare("limited", QueueSettings { rate_limit, ..QueueSettings::default() });
        replica.publish((0..100).map(|_| message("limited", String::new())));
        let attach = Attach { queue: "limited".into(), attachment: 1, credit: 100, ..Attach::default() };
        replica.apply(vec![Command::Attach(Attach { consumer_id: "c".into(), ..attach })]);
        replica
    };

    check_repeats(prepare, |replica| {
        // New timers arrive on both sides of the tombstones.
        replica.now_ms += 5;
        replica.publish(std::iter::once(with_ttl()));
        let effects = replica.apply(vec![Command::Release(Release::default())]).effects;
        assert!(effects.iter().any(|effect| matches!(effect, Effect::Deliver { .. })), "a timer should have fired");
    });
}

#[test]
fn a_tick_does_not_rescan_cancelled_timers() {
    check_ticks_after_acknowledged_ttls(5000);
}

#[test]
fn a_lookup_does_not_rescan_the_earlier_messages_with_its_id() {
    let prepare = || after_acknowledging((0..5000).map(|_| message("q", "hot".into())));
    let mutation = Some(Mutation::Recall(Recall {}));
    let recall = MutateById { queue: "q".into(), message_id: "hot".into(), mutation, ..MutateById::default() };

    check_repeats(prepare, |replica| {
        replica.publish((0..2).map(|_| message("q", "hot".into())));
        replica.apply(vec![Command::MutateById(recall.clone())]);
        assert_eq!(replica.machine.queue("q").unwrap().counts.ready, 0);
    });
}

#[test]
fn browsing_does_not_rescan_recalled_messages() {
    let delayed = |number: u64| PublishMessage { delay_ms: DAY_MS + number, ..message("q", number.to_string()) };
    let prepare = || {
        let mut replica = Replica::new();
        replica.declare("q", QueueSettings::default());
        replica.publish((0..5000).map(delayed));
        replica.store.flush().unwrap();
        replica.recall("q", (1..4999).map(|number| number.to_string()));
        replica
    };

    check_repeats(prepare, |replica| {
        let browse = page("q", MessageState::Scheduled, &Bytes::new(), 10);
        assert_eq!(replica.machine.browse(&replica.store.reader(), &browse).unwrap().unwrap().messages.len(), 2);
    });
}

mod slow {
    #[test]
    fn a_tick_does_not_rescan_200_000_cancelled_timers() {
        super::check_ticks_after_acknowledged_ttls(200_000);
    }
}
