//! `dwell outbox` with a real PostgreSQL.

mod connection;
mod documented_access;
mod failures;
mod fixture;
mod partitions;
mod shared_database;
mod test_server;

use std::time::Duration;

use dwell_client::{
    Binding, ExchangeSettings, Overflow, ProducerSequence, PublishMessage, QueueSettings, SequencedRequest, Target,
};
use dwell_test_support::environment::{READY_TIMEOUT, TestCluster};
use rustix::process::Signal;

use self::fixture::{BEGIN, BODY_LIMIT, FINISH, Fixture, insert, insert_large};

/// The statement that lets a relay continue after a restore.
const REMEDY: &str = "DELETE FROM dwell.outbox_journal";

/// Inserts a batch that replaces the message `{round - 1}` with `{round}`, and has a request that is skipped.
fn insert_round(fixture: &mut Fixture, round: usize) {
    let applied = insert("q", &format!("recall {}, publish {round}, publish x, recall x", round - 1));
    fixture.sql(&format!("BEGIN; {applied}; {}; COMMIT", insert_large("x")));
}

async fn assert_applied_once(fixture: &mut Fixture, round: usize) {
    fixture.until_count("dwell.outbox", 0).await;
    assert_eq!(fixture.ids("q").await, [round.to_string()]);
    // A recall that was applied twice would miss. Only the first round has nothing to recall.
    assert_eq!(fixture.sql("SELECT message_id FROM dwell.outbox_missed"), ["0"]);
    assert_eq!(fixture.sql("SELECT id FROM dwell.outbox_failed").len(), round);
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
#[ignore = "needs PostgreSQL and the `outbox` feature: `make test-cluster`"]
async fn rows_apply_once_through_kills_at_each_step_and_restarts() {
    let mut fixture = Fixture::start().await;
    for (round, step, commits) in [(1, BEGIN, false), (2, BEGIN, true), (3, FINISH, false), (4, FINISH, true)] {
        insert_round(&mut fixture, round);
        fixture.relay_held_at(step).await.process.kill().await.unwrap();
        fixture.release(commits).await;
        fixture.drain_despite_failures().await;
        assert_applied_once(&mut fixture, round).await;
    }
    assert_eq!(fixture.client.list_producers().await.unwrap().len(), 1, "the outcomes must never expire");

    insert_round(&mut fixture, 5);
    let relay = fixture.relay_held_at(FINISH).await;
    fixture.cluster.kill_all().await.unwrap();
    fixture.restart_postgres();
    relay.until_metric("dwell_outbox_lag_seconds", 1).await;
    fixture.cluster.start_all().unwrap();
    assert_applied_once(&mut fixture, 5).await;
    relay.until_metric("dwell_outbox_rows_total{outcome=\"applied\"}", 4).await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
#[ignore = "needs PostgreSQL and the `outbox` feature: `make test-cluster`"]
async fn a_batch_is_not_repeated_on_a_new_leader() {
    let cluster = TestCluster::start(&[BODY_LIMIT]).await.unwrap();
    let mut fixture = Fixture::around(cluster.client(), cluster).await;
    insert_round(&mut fixture, 1);
    let _relay = fixture.relay_held_at(FINISH).await;
    let leader = fixture.cluster.leader(READY_TIMEOUT).await.unwrap();
    fixture.cluster.node(leader).unwrap().kill().await.unwrap();
    fixture.release(false).await;
    insert_round(&mut fixture, 2);
    assert_applied_once(&mut fixture, 2).await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
#[ignore = "needs PostgreSQL and the `outbox` feature: `make test-cluster`"]
async fn a_change_of_permissions_neither_repeats_a_row_nor_sets_an_applied_one_aside() {
    let mut fixture = Fixture::start_with_users().await;
    fixture.client.declare_queue("other", QueueSettings::default()).await.unwrap();
    fixture.allow("q", "q").await;
    fixture.sql(&insert("q", "publish a, publish b, recall b, recall unknown"));
    fixture.relay_held_at(FINISH).await.process.kill().await.unwrap();
    fixture.release(false).await;

    fixture.allow("other", "").await;
    fixture.sql(&insert("other", "publish c"));
    fixture.drain().await;
    assert_eq!(fixture.ids("q").await, ["a"]);
    assert_eq!(fixture.ids("other").await, ["c"]);
    assert_eq!(fixture.sql("SELECT message_id FROM dwell.outbox_missed"), ["unknown"]);
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
#[ignore = "needs PostgreSQL and the `outbox` feature: `make test-cluster`"]
async fn a_frozen_relay_repeats_nothing_and_takes_over_later() {
    let mut fixture = Fixture::start().await;
    insert_round(&mut fixture, 1);
    let frozen = fixture.relay_held_at(BEGIN).await;
    frozen.signal(Signal::STOP);
    fixture.release(true).await;
    let other = fixture.relay();
    insert_round(&mut fixture, 2);
    assert_applied_once(&mut fixture, 2).await;

    frozen.signal(Signal::CONT);
    frozen.until_metric("dwell_outbox_errors_total", 1).await;
    other.stop().await;
    insert_round(&mut fixture, 3);
    assert_applied_once(&mut fixture, 3).await;
    frozen.until_metric("dwell_outbox_active", 1).await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
#[ignore = "needs PostgreSQL and the `outbox` feature: `make test-cluster`"]
async fn a_recall_follows_a_publish_that_commits_late_or_waits_for_room() {
    let mut fixture = Fixture::start().await;
    let _relay = fixture.relay();
    let mut slow = fixture.postgres.session().unwrap();
    slow.run(&format!("BEGIN; {}", insert("q", "publish late, publish kept"))).unwrap();
    fixture.sql(&insert("q", "recall late, publish a, recall a, recall b, publish b, publish c, recall c, publish c"));
    fixture.until_count("dwell.outbox", 0).await;
    slow.run("COMMIT").unwrap();
    fixture.until_count("dwell.outbox", 0).await;
    assert_eq!(fixture.ids("q").await, ["b", "c", "kept"]);

    let settings = QueueSettings::default().messages_max(1).overflow(Overflow::Reject);
    fixture.client.declare_queue("small", settings).await.unwrap();
    fixture.sql(&insert("small", "publish first, publish second, recall second, publish third"));
    fixture.sql(&insert("q", "recall kept, publish third"));
    fixture.until_count("dwell.outbox", 3).await;
    assert_eq!(fixture.ids("q").await, ["b", "c", "third"], "the same ID in another queue must not wait");
    fixture.sql(&insert("small", "recall first"));
    fixture.until_count("dwell.outbox", 0).await;
    assert_eq!(fixture.ids("small").await, ["third"]);
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
#[ignore = "needs PostgreSQL and the `outbox` feature: `make test-cluster`"]
async fn a_recall_waits_for_its_publish_but_not_for_the_rest_of_the_backlog() {
    let mut fixture = Fixture::start().await;
    let settings = QueueSettings::default().messages_max(1).overflow(Overflow::Reject);
    fixture.client.declare_queue("small", settings).await.unwrap();
    for action in ["publish", "reschedule", "recall"] {
        fixture.sql(&insert("small", &Vec::from_iter((0..10).map(|id| format!("{action} {id}"))).join(", ")));
    }
    fixture.drain().await;
    assert!(fixture.ids("small").await.is_empty());
    assert_eq!(fixture.sql("SELECT count(*) FROM dwell.outbox_missed"), ["0"]);
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
#[ignore = "needs PostgreSQL and the `outbox` feature: `make test-cluster`"]
async fn a_group_keeps_its_order_between_a_full_queue_and_its_exchange() {
    let mut fixture = Fixture::start().await;
    let settings = QueueSettings::default().bytes_max(1000).overflow(Overflow::Reject);
    fixture.client.declare_queue("small", settings).await.unwrap();
    fixture.client.declare_exchange("all", ExchangeSettings::fanout()).await.unwrap();
    fixture.client.bind(Binding::to_queue("all", "small")).await.unwrap();
    let _relay = fixture.relay();
    let direct = "'small', NULL";
    let routed = "NULL, 'all'";
    for (first, then) in [(direct, routed), (routed, direct)] {
        for (destination, size) in [(first, 500), (first, 600), (then, 7)] {
            fixture.sql(&format!(
                "INSERT INTO dwell.outbox (queue, exchange, delay, group_key, message_id, body)
                VALUES ({destination}, '1 hour', 'g', {size}, repeat('x', {size})::bytea)"
            ));
        }
        fixture.until_count("dwell.outbox WHERE waits_for = ''", 0).await;
        assert_eq!(fixture.ids("small").await, ["500"]);
        fixture.sql(&insert("small", "recall 500, recall 600, recall 7"));
        fixture.until_count("dwell.outbox", 0).await;
    }
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
#[ignore = "needs PostgreSQL and the `outbox` feature: `make test-cluster`"]
async fn a_missed_row_is_not_repeated_after_a_later_row_of_its_message() {
    let mut fixture = Fixture::start().await;
    let mut slow = fixture.postgres.session().unwrap();
    slow.run(&format!("BEGIN; {}", insert("q", "publish moved, publish reused"))).unwrap();
    fixture.sql(&insert("q", "reschedule moved, recall reused, publish reused"));
    fixture.drain().await;
    slow.run("COMMIT").unwrap();
    fixture.sql(&insert("q", "reschedule moved").replace("1 hour", "1 day"));
    fixture.drain().await;
    let by_due_time = fixture.scheduled("q").await.into_iter().map(|it| it.message.unwrap().message_id);
    assert_eq!(Vec::from_iter(by_due_time), ["reused", "reused", "moved"]);
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
#[ignore = "needs PostgreSQL and the `outbox` feature: `make test-cluster`"]
async fn a_missed_row_has_the_outcome_of_the_newest_message_with_its_id() {
    let mut fixture = Fixture::start().await;
    fixture.sql(&insert("q", "publish reused, recall reused"));
    fixture.sql(&insert("q", "publish reused").replace("1 hour", "0"));
    fixture.drain().await;
    fixture.client.receive("q", 1, READY_TIMEOUT).await.unwrap().remove(0).ack().await.unwrap();
    fixture.sql(&insert("q", "recall reused, reschedule reused"));
    fixture.drain().await;
    assert_eq!(fixture.sql("SELECT outcome FROM dwell.outbox_missed"), ["acknowledged"; 2]);
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
#[ignore = "needs PostgreSQL and the `outbox` feature: `make test-cluster`"]
async fn a_recall_follows_a_late_publish_although_its_id_was_revoked_before() {
    let mut fixture = Fixture::start().await;
    fixture.sql(&insert("q", "publish reused").replace("1 hour", "0"));
    fixture.drain().await;
    let _leased = fixture.client.receive("q", 1, READY_TIMEOUT).await.unwrap();
    fixture.client.recall(Target::message_id("q", "reused").revoke()).await.unwrap();
    let mut slow = fixture.postgres.session().unwrap();
    slow.run(&format!("BEGIN; {}", insert("q", "publish reused, publish kept"))).unwrap();
    fixture.sql(&insert("q", "recall reused"));
    fixture.drain().await;
    slow.run("COMMIT").unwrap();
    fixture.drain().await;
    assert_eq!(fixture.ids("q").await, ["kept"]);
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
#[ignore = "needs PostgreSQL and the `outbox` feature: `make test-cluster`"]
async fn the_backlog_of_a_full_queue_is_not_read_for_other_rows() {
    const BACKLOG: usize = 2000;
    let mut fixture = Fixture::start().await;
    let settings = QueueSettings::default().messages_max(1).overflow(Overflow::Reject);
    fixture.client.declare_queue("small", settings).await.unwrap();
    fixture.sql(&format!(
        "INSERT INTO dwell.outbox (queue, group_key, message_id) SELECT 'small', 'g', generate_series(0, {BACKLOG})"
    ));
    fixture.sql("SET enable_seqscan = off");
    let mut rows_read_after = async |batches: usize| {
        let relay = fixture.relay();
        for _ in 0..batches {
            fixture.sql("INSERT INTO dwell.outbox (queue, group_key, message_id) VALUES ('q', 'g', '7')");
            fixture.until_count("dwell.outbox WHERE id = (SELECT lastval())", 0).await;
        }
        relay.stop().await;
        fixture.entries_read().await
    };
    let before = rows_read_after(1).await;
    let after = rows_read_after(10).await;
    // A relay that starts steps over the entries from before the rows were marked.
    assert!(after - before < 3 * BACKLOG, "{} rows were read", after - before);
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
#[ignore = "needs PostgreSQL and the `outbox` feature: `make test-cluster`"]
async fn runs_of_invalid_rows_or_of_one_message_share_batches() {
    let mut fixture = Fixture::start().await;
    fixture.sql(
        "CREATE SEQUENCE batches;
        CREATE FUNCTION count_batch() RETURNS trigger LANGUAGE plpgsql
            AS $$ BEGIN PERFORM nextval('public.batches'); RETURN NULL; END $$;
        CREATE TRIGGER count_batch AFTER UPDATE OF row_ids ON dwell.outbox_journal
            FOR EACH ROW WHEN (NEW.row_ids IS NOT NULL) EXECUTE FUNCTION count_batch();
        INSERT INTO dwell.outbox (queue, body) SELECT 'q', repeat('x', n)::bytea FROM generate_series(2001, 2100) n",
    );
    fixture.sql(&insert("q", &["recall a, publish a, reschedule a"; 20].join(", ")));
    fixture.drain_despite_failures().await;
    assert_eq!(fixture.ids("q").await, ["a"]);
    assert_eq!(fixture.sql("SELECT count(*) FROM dwell.outbox_failed"), ["100"]);
    assert_eq!(fixture.sql("SELECT last_value FROM batches"), ["2"]);
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
#[ignore = "needs PostgreSQL and the `outbox` feature: `make test-cluster`"]
async fn a_group_keeps_its_order_under_a_byte_limit() {
    let mut fixture = Fixture::start().await;
    let settings = QueueSettings::default().bytes_max(1000).overflow(Overflow::Reject);
    fixture.client.declare_queue("small", settings).await.unwrap();
    fixture.sql(
        "INSERT INTO dwell.outbox (queue, delay, group_key, message_id, body)
        SELECT 'small', '1 hour', 'g', size, repeat('x', size)::bytea FROM unnest(ARRAY[1001, 500, 600, 7]) AS size",
    );
    fixture.sql(&insert("q", "publish other"));
    let _relay = fixture.relay();
    fixture.until_count("dwell.outbox WHERE queue = 'q'", 0).await;
    assert_eq!(fixture.ids("small").await, ["500"]);
    assert_eq!(fixture.sql("SELECT message_id FROM dwell.outbox_failed WHERE error LIKE '%bytes_max%'"), ["1001"]);
    fixture.sql(&insert("small", "recall 500"));
    fixture.until_count("dwell.outbox", 0).await;
    assert_eq!(fixture.ids("small").await, ["600", "7"]);
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
#[ignore = "needs PostgreSQL and the `outbox` feature: `make test-cluster`"]
async fn a_backlog_is_published_rescheduled_and_recalled_in_a_delayed_exchange() {
    let mut fixture = Fixture::start().await;
    fixture.client.declare_exchange("later", ExchangeSettings::fanout().routes_when_due(true)).await.unwrap();
    fixture.sql(
        "INSERT INTO dwell.outbox (exchange, delay, message_id) SELECT 'later', '1 day', generate_series(1, 2000)",
    );
    fixture.sql(&insert("later@delayed", "reschedule 2000, recall 1"));
    fixture.drain().await;
    let held = fixture.scheduled("later@delayed").await.into_iter().map(|it| it.message.unwrap().message_id);
    let mut held: Vec<u32> = held.map(|id| id.parse().unwrap()).collect();
    assert_eq!(held[0], 2000);
    held.sort_unstable();
    assert_eq!(held, Vec::from_iter(2..=2000));
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
#[ignore = "needs PostgreSQL and the `outbox` feature: `make test-cluster`"]
async fn a_recall_of_a_held_or_received_message_is_not_reported_as_applied() {
    let mut fixture = Fixture::start().await;
    fixture.client.declare_exchange("later", ExchangeSettings::fanout().routes_when_due(true)).await.unwrap();
    for line in ["queue declare audit", "exchange bind later q", "exchange bind later audit"] {
        fixture.shell().run_ok(line).await;
    }
    for (id, settlement) in [("failed", "--reject"), ("retrying", "--nack=1h")] {
        fixture.shell().run_ok(&format!("publish q --body x --id {id}")).await;
        fixture.shell().run_ok(&format!("consume q --count 1 --wait 30s {settlement}")).await;
    }
    fixture.sql("INSERT INTO dwell.outbox (exchange, delay, message_id) VALUES ('later', '1 day', 'held')");
    fixture.sql(&insert("q", "recall held, reschedule held, recall failed, recall retrying"));
    fixture.drain_despite_failures().await;
    assert_eq!(fixture.sql("SELECT outcome FROM dwell.outbox_missed ORDER BY id"), ["failed", "retry_cancelled"]);
    let named = "SELECT action FROM dwell.outbox_failed WHERE error LIKE '%later@delayed%' ORDER BY id";
    assert_eq!(fixture.sql(named), ["recall", "reschedule"]);
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
#[ignore = "needs PostgreSQL and the `outbox` feature: `make test-cluster`"]
async fn a_delay_counts_from_the_insert_although_the_clocks_differ() {
    const HOUR_MS: i64 = 3_600_000;
    let mut fixture = Fixture::start().await;
    let clock = fixture.client.leader_status().await.unwrap().clock.unwrap();
    let now_ms = clock.cluster_time_us() / 1000 + 24 * HOUR_MS;
    fixture.client.set_cluster_time(Some(now_ms), &clock).await.unwrap();
    fixture.sql(
        r#"INSERT INTO dwell.outbox (created_at, delay, queue, body, headers, content_type, group_key)
        VALUES (now() - interval '2 hours', '3 hours', 'q', 'hello', '{"customer": 42}', 'text/plain', 'g')"#,
    );
    fixture.drain().await;
    let stored = fixture.scheduled("q").await.remove(0);
    // Cluster time runs slowly while it is ahead of the node's clock, so the comparison is rounded.
    assert_eq!((stored.due_at_ms - now_ms + HOUR_MS / 2) / HOUR_MS, 1, "{stored:?}");
    let message = stored.message.unwrap();
    assert_eq!(message.body, "hello");
    assert_eq!([&message.headers["customer"], &message.content_type, &stored.group], ["42", "text/plain", "g"]);
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
#[ignore = "needs PostgreSQL and the `outbox` feature: `make test-cluster`"]
async fn the_months_of_a_delay_are_calendar_months() {
    let mut fixture = Fixture::start().await;
    fixture.sql("INSERT INTO dwell.outbox (queue, delay) VALUES ('q', '12 months'), ('q', '1 month')");
    let sql = "SELECT (1000 * extract(epoch FROM created_at AT TIME ZONE 'UTC' + delay))::bigint FROM dwell.outbox ORDER BY 1";
    let expected = fixture.sql(sql);
    fixture.drain().await;
    let stored = fixture.scheduled("q").await;
    assert_eq!(stored.len(), 2);
    for (stored, expected) in stored.iter().zip(expected) {
        // The difference is that of the clocks. Months of a fixed length would be hours off.
        assert!(stored.due_at_ms.abs_diff(expected.parse().unwrap()) < 3_600_000, "{stored:?}");
    }
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
#[ignore = "needs PostgreSQL and the `outbox` feature: `make test-cluster`"]
async fn the_relay_stops_if_either_system_has_lost_its_progress() {
    let mut fixture = Fixture::start().await;
    fixture.sql(&insert("q", "publish same"));
    fixture.drain().await;
    for is_dwell_behind in [true, false] {
        if is_dwell_behind {
            let log = tempfile::NamedTempFile::new().unwrap();
            let idle = fixture.relay_logging_to(log.reopen().unwrap().into());
            idle.until_metric("dwell_outbox_active", 1).await;
            let producer = fixture.sql("SELECT producer_id FROM dwell.outbox_journal").remove(0);
            fixture.client.delete_producer(producer, None).await.unwrap();
            idle.until_metric("dwell_outbox_errors_total", 3).await;
            idle.until_health(503, REMEDY).await;
            idle.stop().await;
            let text = std::fs::read_to_string(&log).unwrap();
            assert_eq!(text.matches(REMEDY).count(), 1, "{text}");
        } else {
            fixture.sql("UPDATE dwell.outbox_journal SET next_sequence = next_sequence - 1");
        }
        fixture.sql(&insert("q", "publish same"));
        let error = fixture.run(&["--until-empty"]).await.unwrap_err();
        assert!(error.contains(REMEDY), "{error}");
        fixture.sql(REMEDY);
        fixture.drain().await;
    }
    assert_eq!(fixture.ids("q").await, ["same"; 3]);
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
#[ignore = "needs PostgreSQL and the `outbox` feature: `make test-cluster`"]
async fn rows_outlive_a_restore_that_is_discarded_before_it_is_resumed() {
    let mut fixture = Fixture::start().await;
    fixture.sql(&insert("q", "publish paid"));
    fixture.drain().await;
    let backup = fixture.back_up().await;
    fixture.sql(&insert("q", "recall paid, recall new, publish new"));

    for attempt in ["first", "second", "third"] {
        fixture.switch_to_restore(&backup, attempt).await;
        // After the second reset, the namespace still has the rows, so they must not be repeated.
        for _ in 0..2 {
            fixture.sql(REMEDY);
            fixture.drain().await;
            assert_eq!(fixture.ids("q").await, ["new"], "in the {attempt} attempt");
            assert_eq!(fixture.sql("SELECT message_id FROM dwell.outbox_missed"), ["new"]);
        }
    }

    fixture.client.resume_namespace("third").await.unwrap();
    fixture.sql(&insert("q", "publish resumed"));
    fixture.drain().await;
    assert_eq!(fixture.ids("q").await, ["new", "resumed"]);
    assert_eq!(fixture.sql("SELECT count(*) FROM dwell.outbox_provisional"), ["0"]);
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
#[ignore = "needs PostgreSQL and the `outbox` feature: `make test-cluster`"]
async fn a_restore_with_part_of_a_provisional_batch_receives_only_the_rest() {
    let mut fixture = Fixture::start().await;
    let backup = fixture.back_up().await;
    fixture.switch_to_restore(&backup, "first").await;
    fixture.sql(&insert("q", "publish once, publish paid, recall paid"));
    fixture.drain().await;

    // This is the state of a backup of `first` between the batch's two requests.
    fixture.switch_to_restore(&backup, "second").await;
    let producer_id = fixture.sql("SELECT producer_id FROM dwell.outbox_journal").remove(0);
    let first = ProducerSequence { producer_id, sequence: 1, ..Default::default() };
    let messages =
        ["once", "paid"].map(|id| PublishMessage::new("q", "").message_id(id).delay(Duration::from_hours(1)));
    let _ = fixture.client.send_sequenced(first, SequencedRequest::Publish(messages.into())).await.unwrap();
    assert_eq!(fixture.ids("q").await, ["once", "paid"]);

    fixture.sql(REMEDY);
    fixture.drain().await;
    assert_eq!(fixture.ids("q").await, ["once"]);
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
#[ignore = "needs PostgreSQL and the `outbox` feature: `make test-cluster`"]
async fn an_interrupted_first_batch_does_not_overtake_the_rows_of_a_discarded_restore() {
    let mut fixture = Fixture::start().await;
    let backup = fixture.back_up().await;
    fixture.switch_to_restore(&backup, "first").await;
    fixture.sql(&insert("q", "recall reused"));
    fixture.drain().await;
    fixture.sql(REMEDY);
    fixture.sql(&insert("q", "publish reused, publish once"));
    fixture.relay_held_at(BEGIN).await.process.kill().await.unwrap();
    fixture.release(true).await;

    fixture.switch_to_restore(&backup, "second").await;
    assert!(fixture.run(&["--until-empty"]).await.unwrap_err().contains(REMEDY));
    fixture.sql(REMEDY);
    fixture.drain().await;
    assert_eq!(fixture.ids("q").await, ["once", "reused"]);
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
#[ignore = "needs PostgreSQL and the `outbox` feature: `make test-cluster`"]
async fn the_outbox_is_not_empty_for_a_standby_while_a_restore_lacks_provisional_rows() {
    let mut fixture = Fixture::start().await;
    let backup = fixture.back_up().await;
    fixture.switch_to_restore(&backup, "first").await;
    fixture.sql(&insert("q", "recall paid"));
    fixture.drain().await;
    assert!(fixture.drain_after_standing_by().await.success());

    fixture.switch_to_restore(&backup, "second").await;
    assert!(!fixture.drain_after_standing_by().await.success());
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
#[ignore = "needs PostgreSQL and the `outbox` feature: `make test-cluster`"]
async fn guide_examples_work() {
    let postgres = dwell_test_postgres::Postgres::start().unwrap();
    crate::docs::check_page_with("docs/guides/outbox.md", &[("DWELL_OUTBOX_DATABASE_URL", &postgres.url())]).await;
}
