//! Rows that cannot be applied: they are refused, wait, or are set aside, and each case shows.

use dwell_client::{Binding, CalendarDefinition, ExchangeSettings, QueueSettings, WeeklyPeriod};
use dwell_test_support::environment::until;

use super::fixture::{Fixture, insert, insert_large};

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
#[ignore = "needs PostgreSQL and the `outbox` feature: `make test-cluster`"]
async fn the_insert_refuses_what_dwell_could_never_apply() {
    let mut fixture = Fixture::start().await;
    let many_headers = "(SELECT jsonb_object_agg(n, n) FROM generate_series(0, 256) n)";
    for (columns, values, expected) in [
        ("body", "'x'", "needs either"),
        ("queue", "''", "nonempty"),
        ("queue, exchange", "'q', 'e'", "needs either"),
        ("queue, routing_key", "'q', 'k'", "needs either"),
        ("exchange, routing_key", "'', 'q'", "nonempty"),
        ("queue", "E'q\\n'", "control characters"),
        ("exchange", "'e' || chr(133)", "control characters"),
        ("queue, action", "'q', 'cancel'", "(got 'cancel')"),
        ("queue, action", "'q', 'recall'", "`message_id`"),
        ("exchange, action, message_id", "'e', 'recall', 'x'", "`queue`"),
        ("queue, action, message_id", "'q', 'reschedule', 'x'", "needs `delay`"),
        ("queue, working_days", "'q', 1", "need `calendar`"),
        ("queue, calendar", "'q', ''", "1 to 255 bytes"),
        ("queue, calendar, working_time", "'q', 'c', '-1s'", "`working_time`"),
        ("queue, calendar, working_days", "'q', 'c', 3651", "`working_days`"),
        ("queue, calendar, working_time, working_days", "'q', 'c', '1s', 1", "both"),
        ("queue, delay, due_at", "'q', '1s', now()", "both"),
        ("queue, due_at", "'q', 'infinity'", "due_at"),
        ("queue, due_at", "'q', 'epoch'", "due_at"),
        ("queue, delay", "'q', '1000000 years'", "`delay`"),
        ("queue, delay", "'q', '121 months'", "`delay`"),
        ("queue, created_at", "'q', '-infinity'", "`created_at`"),
        ("queue, ttl", "'q', '0'", "`ttl`"),
        ("queue, ttl", "'q', '10 years'", "`ttl`"),
        ("queue, priority", "'q', -1", "`priority`"),
        ("queue, on_conflict", "'q', 'merge'", "(got 'merge')"),
        ("queue, on_conflict", "'q', 'keep'", "needs `message_id`"),
        ("queue, on_conflict, message_id, dedupe_id", "'q', 'keep', 'x', 'x'", "`dedupe_id`"),
        ("queue, message_id", "'q', repeat('é', 128)", "255 bytes"),
        ("queue, body", "'q', repeat('x', 33 << 20)::bytea", "32 MiB"),
        ("queue, headers", "'q', '[1]'", "JSON object"),
        ("queue, headers", r#"'q', '{"": 1}'"#, "1 to 255 bytes"),
        ("queue, headers", &format!("'q', {many_headers}"), "256 entries"),
        ("queue, headers", "'q', jsonb_build_object('a', repeat('x', 65536))", "65536 bytes"),
        ("queue, headers", r#"'q', '{"x-dwell-dealy": 1}'"#, "unknown"),
        ("queue, headers", r#"'q', '{"Dwell-Push-Path": "a"}'"#, "unknown"),
        ("queue, headers", r#"'q', '{"x-delay": 1}'"#, "longer wait"),
        ("queue, headers, delay", r#"'q', '{"X_Delay": 1001}', '1s'"#, "longer wait"),
        ("queue, headers, delay", r#"'q', '{"x-delay": "soon"}', '1 day'"#, "longer wait"),
        ("queue, headers, due_at", r#"'q', '{"x-dwell-delay": 1000}', now()"#, "longer wait"),
        ("queue, headers, delay", r#"'q', '{"x-dwell-due-at": 9e12}', '1s'"#, "longer wait"),
        ("queue, headers", r#"'q', '{"x-dwell-due-at": 1800000000}'"#, "longer wait"),
    ] {
        let error = fixture.sql_error(&format!("INSERT INTO dwell.outbox ({columns}) VALUES ({values})"));
        assert!(error.contains(expected), "{values}: {error}");
    }

    // Dwell accepts the rows that are just within the limits.
    let accepted = [
        ("delay", "'3649 days'"),
        ("delay", "'-1 day'"),
        ("ttl, delay", "'1 millisecond', '1 day'"),
        ("priority, routing_key, headers", "255, '', 'null'"),
        ("message_id", "repeat('x', 255)"),
        ("headers", "jsonb_build_object('a', repeat('x', 65535), 'b', NULL)"),
        ("headers, delay", r#"'{"x-delay": 1000}', '1s'"#),
        ("headers, due_at", r#"'{"x-delay": 1000}', now() + '1 day'"#),
        ("headers", r#"'{"x-delay": -1000, "x-dwell-due-at": 1e12}'"#),
    ];
    for (columns, values) in accepted {
        fixture.sql(&format!("INSERT INTO dwell.outbox (queue, {columns}) VALUES ('q', {values})"));
    }
    fixture.drain().await;
    let counts = fixture.client.queue_counts("q").await.unwrap();
    assert_eq!(counts.scheduled + counts.ready, accepted.len() as u64);
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
#[ignore = "needs PostgreSQL and the `outbox` feature: `make test-cluster`"]
async fn a_row_with_an_unknown_calendar_or_zone_fails_alone() {
    let mut fixture = Fixture::start().await;
    let weekly = vec![WeeklyPeriod { days: (1..=7).collect(), start: "09:00".into(), end: "17:00".into() }];
    fixture.client.declare_calendar("office", CalendarDefinition { weekly, ..Default::default() }, 0).await.unwrap();
    fixture.sql(
        "INSERT INTO dwell.outbox (action, queue, message_id, calendar, time_zone, working_days) VALUES
            ('publish', 'q', 'a', 'office', 'Asia/Tokyo', 3),
            ('publish', 'q', 'no calendar', 'shop', NULL, NULL),
            ('publish', 'q', 'no zone', 'office', 'Mars', NULL),
            ('publish', 'q', 'b', NULL, NULL, NULL),
            ('reschedule', 'q', 'b', 'office', NULL, 3)",
    );

    fixture.drain_despite_failures().await;
    assert_eq!(fixture.sql("SELECT message_id FROM dwell.outbox_failed ORDER BY id"), ["no calendar", "no zone"]);
    assert_eq!(fixture.client.queue_counts("q").await.unwrap().scheduled, 2);
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
#[ignore = "needs PostgreSQL and the `outbox` feature: `make test-cluster`"]
async fn a_row_waits_for_a_permission_and_keeps_its_order() {
    let mut fixture = Fixture::start_with_users().await;
    fixture.allow("q", "").await;
    fixture.sql(&insert("q", "publish paid, recall paid, publish reused, recall reused, publish reused"));
    fixture.sql(
        "INSERT INTO dwell.outbox (queue, message_id, delay, on_conflict) VALUES ('q', 'kept', '1 day', 'replace')",
    );
    fixture.sql(&insert("q", "publish other"));
    let error = fixture.run(&["--until-empty"]).await.unwrap_err();
    assert!(error.contains("starting with row 2") && error.contains("recall"), "{error}");
    assert_eq!(fixture.ids("q").await, ["other", "paid", "reused"]);

    let relay = fixture.relay();
    relay.until_health(503, "Row 2 waits").await;
    // A run that stands by reaches the same verdict.
    assert!(fixture.run(&["--until-empty"]).await.unwrap_err().contains("starting with row 2"));
    fixture.allow("q", "q").await;
    relay.until_health(200, "ok").await;
    fixture.drain().await;
    assert_eq!(fixture.ids("q").await, ["kept", "other", "reused"]);
    assert_eq!(fixture.sql("SELECT id FROM dwell.outbox_failed UNION SELECT id FROM dwell.outbox_missed"), [""; 0]);
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
#[ignore = "needs PostgreSQL and the `outbox` feature: `make test-cluster`"]
async fn a_recall_waits_for_the_permission_on_a_holding_queue() {
    let mut fixture = Fixture::start_with_users().await;
    fixture.client.declare_exchange("later", ExchangeSettings::fanout().routes_when_due(true)).await.unwrap();
    fixture.client.bind(Binding::to_queue("later", "q")).await.unwrap();
    fixture.allow("q|later", "q").await;
    fixture.sql("INSERT INTO dwell.outbox (exchange, delay, message_id) VALUES ('later', '1 day', 'held')");
    fixture.sql(&insert("q", "recall held, publish direct, recall direct"));
    let error = fixture.run(&["--until-empty"]).await.unwrap_err();
    assert!(error.contains("later@delayed"), "{error}");
    assert_eq!(fixture.ids("q").await, ["held"], "other recalls in the queue must not wait");

    fixture.allow("q|later", "q|later@delayed").await;
    fixture.drain().await;
    assert_eq!(fixture.ids("later@delayed").await, [""; 0]);
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
#[ignore = "needs PostgreSQL and the `outbox` feature: `make test-cluster`"]
async fn a_row_waits_for_its_queue_or_exchange_and_shows_in_the_status() {
    let mut fixture = Fixture::start().await;
    fixture.sql(&insert("new", "recall unknown, publish a, publish b, recall a"));
    fixture.sql("INSERT INTO dwell.outbox (exchange, delay, message_id) VALUES ('later', '1 day', 'c')");
    fixture.sql(&insert("q", "publish other"));
    let relay = fixture.relay();
    relay.until_health(503, "Row 1 waits").await;
    until("the status", async || fixture.shell().run("status").await.1.contains("Row 1 waits")).await;
    fixture.until_count("dwell.outbox", 5).await;
    assert_eq!(fixture.ids("q").await, ["other"]);

    fixture.client.declare_queue("new", QueueSettings::default()).await.unwrap();
    relay.until_health(503, "Row 5 waits").await;
    fixture.client.declare_exchange("later", ExchangeSettings::fanout().routes_when_due(true)).await.unwrap();
    relay.until_health(200, "ok").await;
    fixture.drain().await;
    assert_eq!(fixture.ids("new").await, ["b"]);
    assert_eq!(fixture.ids("later@delayed").await, ["c"]);
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
#[ignore = "needs PostgreSQL and the `outbox` feature: `make test-cluster`"]
async fn rows_that_dwell_refuses_are_set_aside_and_the_others_keep_their_order() {
    let mut fixture = Fixture::start().await;
    fixture.client.declare_exchange("unbound", ExchangeSettings::fanout()).await.unwrap();
    fixture.sql(&insert("q", "publish 1"));
    fixture.sql(&insert_large("large"));
    fixture.sql(&insert("q", "publish 2"));
    fixture.sql("INSERT INTO dwell.outbox (exchange, delay, message_id) VALUES ('unbound', '1 hour', 'routed')");
    fixture.sql(&insert("q", "publish 3"));
    let error = fixture.run(&["--until-empty"]).await.unwrap_err();
    assert!(error.contains("outbox_failed: 2;"), "{error}");
    let mut stored = fixture.scheduled("q").await;
    stored.sort_by_key(|it| it.handle.as_ref().unwrap().sequence);
    assert_eq!(Vec::from_iter(stored.into_iter().map(|it| it.message.unwrap().message_id)), ["1", "2", "3"]);
    assert!(fixture.shell().run("status").await.1.contains("dwell outbox retry"));

    let relay = fixture.relay();
    relay.until_health(503, "Rows have failed").await;
    fixture.client.bind(Binding::to_queue("unbound", "q")).await.unwrap();
    fixture.sql("UPDATE dwell.outbox_failed SET body = ''");
    fixture.run(&["retry"]).await.unwrap();
    relay.until_health(200, "ok").await;
    fixture.drain().await;
    // They have their original due times.
    let by_due_time = fixture.scheduled("q").await.into_iter().map(|it| it.message.unwrap().message_id);
    assert_eq!(Vec::from_iter(by_due_time.filter(|id| id.len() > 1)), ["large", "routed"]);
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
#[ignore = "needs PostgreSQL and the `outbox` feature: `make test-cluster`"]
async fn a_retry_undoes_no_later_row() {
    let mut fixture = Fixture::start().await;
    let mut slow = fixture.postgres.session().unwrap();
    slow.run(&format!("BEGIN; {}", insert_large("late"))).unwrap();
    for id in ["missed", "done", "unsent", "moved", "twice", "plain"] {
        fixture.sql(&insert_large(id));
    }
    fixture.sql(&insert("q", "recall late, recall missed, publish done, recall done, reschedule moved, publish twice"));
    fixture.drain_despite_failures().await;
    slow.run("COMMIT").unwrap();
    fixture.sql("UPDATE dwell.outbox_missed SET missed_at = missed_at - interval '2 days'");
    fixture.sql("UPDATE dwell.outbox_missed SET missed_at = now() WHERE message_id = 'late'");
    fixture.drain_despite_failures().await;
    fixture.sql("UPDATE dwell.outbox_missed SET missed_at = missed_at - interval '2 days'");
    fixture.drain().await;
    assert_eq!(fixture.sql("SELECT count(*) FROM dwell.outbox_missed"), ["0"]);

    fixture.sql(&insert("q", "recall unsent"));
    fixture.sql("UPDATE dwell.outbox_failed SET body = ''");
    assert!(fixture.run(&["retry"]).await.unwrap_err().contains("overtaken_by"));
    assert_eq!(fixture.sql("SELECT message_id, overtaken_by FROM dwell.outbox_failed"), ["moved|reschedule"]);
    assert_eq!(
        fixture.sql("SELECT message_id FROM dwell.outbox WHERE action = 'publish' ORDER BY id"),
        ["twice", "plain"]
    );
    fixture.drain().await;
    assert_eq!(fixture.ids("q").await, ["plain", "twice", "twice"]);
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
#[ignore = "needs PostgreSQL and the `outbox` feature: `make test-cluster`"]
async fn a_retry_does_not_undo_a_later_reschedule_in_the_holding_queue() {
    let mut fixture = Fixture::start().await;
    fixture.client.declare_exchange("later", ExchangeSettings::fanout().routes_when_due(true)).await.unwrap();
    fixture.client.declare_queue("audit", QueueSettings::default()).await.unwrap();
    for queue in ["q", "audit"] {
        fixture.client.bind(Binding::to_queue("later", queue)).await.unwrap();
    }
    fixture.sql("INSERT INTO dwell.outbox (exchange, delay, message_id) VALUES ('later', '1 day', 'held')");
    fixture.sql(&insert("q", "reschedule held"));
    fixture.sql(&insert("later@delayed", "reschedule held"));
    fixture.drain_despite_failures().await;
    fixture.sql("UPDATE dwell.outbox_failed SET queue = 'later@delayed'");
    assert!(fixture.run(&["retry"]).await.unwrap_err().contains("overtaken_by"));
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
#[ignore = "needs PostgreSQL and the `outbox` feature: `make test-cluster`"]
async fn a_run_until_empty_ends_although_rows_keep_arriving() {
    let mut fixture = Fixture::start().await;
    fixture.sql(&format!(
        "CREATE FUNCTION refill() RETURNS trigger LANGUAGE plpgsql AS $$ BEGIN {}; RETURN NULL; END $$;
        CREATE TRIGGER refill AFTER DELETE ON dwell.outbox FOR EACH ROW EXECUTE FUNCTION refill()",
        insert("q", "publish more")
    ));
    fixture.sql(&insert("q", "publish first"));
    fixture.drain().await;
    assert_eq!(fixture.ids("q").await, ["first"]);
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
#[ignore = "needs PostgreSQL and the `outbox` feature: `make test-cluster`"]
async fn a_relay_that_could_not_work_says_why() {
    let mut fixture = Fixture::start_with_users().await;
    fixture.allow("q", "q").await;
    fixture.sql("CREATE ROLE visitor LOGIN PASSWORD 'visitor'");
    fixture.relay_at(&fixture.postgres.url_as("visitor", "visitor")).until_health(503, "lacks USAGE").await;

    let active = fixture.relay();
    fixture.sql(&insert("q", "publish a"));
    fixture.until_count("dwell.outbox", 0).await;
    fixture.environment[0] = ("DWELL_USER", "admin");
    fixture.relay().until_health(503, "the same Dwell user").await;
    active.until_health(200, "ok").await;
}
