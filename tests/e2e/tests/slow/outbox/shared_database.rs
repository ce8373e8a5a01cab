//! The outbox beside an application, with its pooler, its replication, its long transactions and its migrations.

use dwell_client::QueueSettings;
use dwell_test_postgres::{PgBouncer, Postgres};

use super::fixture::{Fixture, insert, insert_large};

/// A query for everything that a client could leave in a pooled session.
const SESSION_STATE: &str = "SELECT name || '=' || setting FROM pg_settings
        WHERE name <> 'application_name' AND name NOT LIKE 'plpgsql.%'
    UNION ALL SELECT name FROM pg_prepared_statements
    UNION ALL SELECT pg_listening_channels()
    UNION ALL SELECT mode FROM pg_locks WHERE locktype = 'advisory' AND pid = pg_backend_pid()";

/// A query for the definition of the outbox.
const DEFINITION: &str = "SELECT concat_ws(' ', table_name, column_name, data_type, column_default, is_nullable)
        FROM information_schema.columns WHERE table_schema = 'dwell'
    UNION ALL SELECT indexdef FROM pg_indexes WHERE schemaname = 'dwell'
    UNION ALL SELECT conname || md5(pg_get_constraintdef(oid)) FROM pg_constraint
        WHERE connamespace = 'dwell'::regnamespace AND contype <> 'n'
    UNION ALL SELECT oid::regprocedure::text FROM pg_proc WHERE pronamespace = 'dwell'::regnamespace
    UNION ALL SELECT tgname FROM pg_trigger
    ORDER BY 1";

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
#[ignore = "needs PostgreSQL and the `outbox` feature: `make test-cluster`"]
async fn relays_share_a_transaction_pooler_with_the_application() {
    let mut fixture = Fixture::start().await;
    fixture.sql("ALTER DATABASE postgres SET default_transaction_isolation = 'serializable'");
    fixture.sql("ALTER DATABASE postgres SET synchronous_commit = off");
    let pooler = PgBouncer::start(&fixture.postgres).unwrap();
    let mut application = fixture.postgres.session_at(&pooler.url()).unwrap();
    let before = application.run(SESSION_STATE).unwrap();
    fixture.run(&["init", "--apply", "--schema", "other", "--database-url", &pooler.url()]).await.unwrap();

    let active = fixture.relay_at(&pooler.url());
    active.until_metric("dwell_outbox_active", 1).await;
    let standby = fixture.relay_at(&pooler.url());
    standby.until_health(200, "ok").await;
    for round in 0..10 {
        application.run(&insert("q", &format!("publish {round}, recall {round}"))).unwrap();
        assert_eq!(application.run(SESSION_STATE).unwrap(), before);
        fixture.until_count("dwell.outbox", 0).await;
    }
    active.until_metric("dwell_outbox_rows_total{outcome=\"applied\"}", 20).await;
    active.stop().await;
    application.run(&insert("q", "publish last")).unwrap();
    standby.until_metric("dwell_outbox_rows_total{outcome=\"applied\"}", 1).await;
    assert_eq!(fixture.ids("q").await, ["last"]);
    assert_eq!(application.run(SESSION_STATE).unwrap(), before);
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
#[ignore = "needs PostgreSQL and the `outbox` feature: `make test-cluster`"]
async fn a_prepared_transaction_keeps_its_place_in_a_published_database() {
    let mut fixture = Fixture::start().await;
    fixture.configure_postgres("wal_level = logical\nmax_prepared_transactions = 1");
    fixture.sql("CREATE PUBLICATION everything FOR ALL TABLES");
    let keys = "SELECT count(*) FROM pg_constraint WHERE connamespace = 'dwell'::regnamespace AND contype = 'p'";
    assert_eq!(fixture.sql(keys), fixture.sql("SELECT count(*) FROM pg_tables WHERE schemaname = 'dwell'"));

    let _relay = fixture.relay();
    fixture.sql(&format!("BEGIN; {}; PREPARE TRANSACTION 'order'", insert("q", "publish early, publish paid")));
    // The relay moves far past the prepared rows.
    fixture.sql("SELECT setval(pg_get_serial_sequence('dwell.outbox', 'id'), 1000000)");
    fixture.sql(&insert_large("large"));
    fixture.sql(&insert("q", "recall paid, recall large"));
    fixture.until_count("dwell.outbox", 0).await;
    fixture.sql("COMMIT PREPARED 'order'");
    fixture.sql(&insert("q", "publish next"));
    fixture.until_count("dwell.outbox WHERE message_id = 'next'", 0).await;
    assert_eq!(fixture.sql("SELECT id FROM dwell.outbox WHERE action = 'publish'"), [""; 0], "a row was overtaken");
    fixture.until_count("dwell.outbox", 0).await;
    assert_eq!(fixture.ids("q").await, ["early", "next"]);
    fixture.run(&["retry"]).await.unwrap();
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
#[ignore = "needs PostgreSQL and the `outbox` feature: `make test-cluster`"]
async fn a_poll_does_not_step_over_the_rows_that_an_old_transaction_keeps() {
    const DELETED: usize = 50_000;
    const ROUNDS: usize = 20;
    let mut fixture = Fixture::start().await;
    let mut dump = fixture.postgres.session().unwrap();
    dump.run("BEGIN ISOLATION LEVEL REPEATABLE READ; SELECT pg_current_xact_id()").unwrap();
    // One old row keeps being retried throughout.
    fixture.sql(&insert("missing", "publish waiting"));
    fixture.sql(&format!(
        "INSERT INTO dwell.outbox (queue) SELECT 'q' FROM generate_series(1, {DELETED});
        DELETE FROM dwell.outbox WHERE queue = 'q';
        SELECT pg_stat_reset()"
    ));
    let before = fixture.entries_read().await;
    let relay = fixture.relay();
    for round in 0..ROUNDS {
        fixture.sql(&insert("q", &format!("publish {round}")));
        relay.until_metric("dwell_outbox_rows_total{outcome=\"applied\"}", round as u64 + 1).await;
    }
    relay.stop().await;
    // A relay scans the outbox when it starts, and once a minute.
    let read = fixture.entries_read().await.saturating_sub(before);
    assert!(read < ROUNDS / 2 * DELETED, "{read} entries were read");
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
#[ignore = "needs PostgreSQL and the `outbox` feature: `make test-cluster`"]
async fn waiting_rows_drain_in_linear_time_beside_an_old_transaction() {
    const ROWS: usize = 4000;
    let mut fixture = Fixture::start().await;
    let mut dump = fixture.postgres.session().unwrap();
    dump.run("BEGIN ISOLATION LEVEL REPEATABLE READ; SELECT 1").unwrap();
    fixture.sql(&format!(
        "INSERT INTO dwell.outbox (queue, group_key, message_id, delay)
        SELECT 'new', 'g', 'same', '1 day' FROM generate_series(1, {ROWS})"
    ));
    fixture.run(&["--until-empty"]).await.unwrap_err();
    fixture.client.declare_queue("new", QueueSettings::default()).await.unwrap();
    fixture.drain().await;
    let read = fixture.entries_read().await;
    assert!(read < ROWS * ROWS / 20, "{read} entries were read");
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
#[ignore = "needs PostgreSQL and the `outbox` feature: `make test-cluster`"]
async fn a_relay_starts_afresh_after_a_crash_that_a_pooler_hides() {
    let mut fixture = Fixture::start().await;
    let relay = fixture.relay();
    let due_at = fixture.sql("SELECT now() + interval '1 day'").remove(0);
    let insert_unnoticed = |id: u32| {
        format!(
            "INSERT INTO dwell.outbox (id, queue, message_id, due_at, transaction_id) VALUES ({id}, 'q', {id}, '{due_at}', 0)"
        )
    };
    fixture.sql(&format!("INSERT INTO dwell.outbox (id, queue, message_id, due_at) VALUES (1, 'q', 1, '{due_at}')"));
    relay.until_metric("dwell_outbox_rows_total{outcome=\"applied\"}", 1).await;
    // The end of the batch is lost, and the next transaction gets an ID that the relay has already seen.
    fixture.sql(&format!(
        "BEGIN; UPDATE dwell.outbox_journal SET next_sequence = 1, row_ids = '{{1}}'; {}; {}; COMMIT",
        insert_unnoticed(1),
        insert_unnoticed(1000),
    ));
    relay.until_metric("dwell_outbox_errors_total", 1).await;
    fixture.until_count("dwell.outbox", 0).await;
    assert_eq!(fixture.ids("q").await, ["1", "1000"]);
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
#[ignore = "needs PostgreSQL and the `outbox` feature: `make test-cluster`"]
async fn init_neither_locks_nor_changes_a_current_outbox() {
    let mut fixture = Fixture::start().await;
    let tables =
        "dwell.outbox, dwell.outbox_failed, dwell.outbox_missed, dwell.outbox_provisional, dwell.outbox_journal";
    let mut holder = fixture.postgres.session().unwrap();
    holder.run(&format!("BEGIN; LOCK {tables}")).unwrap();
    // A role that may only look at the schema cannot have changed it.
    fixture.sql("CREATE ROLE visitor LOGIN PASSWORD 'visitor'; GRANT USAGE ON SCHEMA dwell TO visitor");
    let url = fixture.postgres.url_as("visitor", "visitor");
    fixture.run(&["init", "--apply", "--database-url", &url]).await.unwrap();
    holder.run("COMMIT").unwrap();

    let complete = fixture.sql(DEFINITION);
    let older_init = include_str!("version_1.sql");
    for damage in
        ["DROP TABLE dwell.outbox_missed", "ALTER TABLE dwell.outbox DROP CONSTRAINT outbox_valid", older_init]
    {
        fixture.sql(damage);
        fixture.run(&["init", "--apply"]).await.unwrap();
        assert_eq!(fixture.sql(DEFINITION), complete);
    }
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
#[ignore = "needs PostgreSQL and the `outbox` feature: `make test-cluster`"]
async fn init_upgrades_the_first_version_with_its_rows() {
    let mut fixture = Fixture::start().await;
    let current = fixture.sql(DEFINITION);
    fixture.sql(&format!("DROP SCHEMA dwell CASCADE; {}", include_str!("version_1.sql")));
    fixture.sql(&insert("q", "publish sent, cancel invalid, publish unsent"));
    fixture.sql(
        "INSERT INTO dwell.outbox_journal (row_ids, request_rows, clock_offset_ms) VALUES ('{1}', 1000, 0);
        INSERT INTO dwell.outbox_failed (id, created_at, action, queue, message_id, waits_for, error)
        VALUES (0, now(), 'recall', 'q', 'earlier', '', 'forbidden');
        CREATE PUBLICATION everything FOR ALL TABLES",
    );
    assert!(fixture.run(&["--until-empty"]).await.unwrap_err().contains("dwell outbox init --apply"));

    let mut application = fixture.postgres.session().unwrap();
    application.run(&format!("BEGIN; {}", insert("q", "publish open"))).unwrap();
    assert!(fixture.run(&["init", "--apply"]).await.unwrap_err().contains("nothing was changed"));
    application.run("COMMIT").unwrap();
    fixture.run(&["init", "--apply"]).await.unwrap();
    assert_eq!(fixture.sql(DEFINITION), current);
    fixture.drain().await;
    assert_eq!(fixture.ids("q").await, ["open", "sent", "unsent"]);
    assert!(fixture.run(&["retry"]).await.is_err());
    assert_eq!(fixture.sql("SELECT overtaken_by FROM dwell.outbox_failed WHERE id = 0"), ["unknown"]);
    assert_eq!(fixture.sql("SELECT message_id FROM dwell.outbox_failed WHERE error LIKE '%cancel%'"), ["invalid"]);
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
#[ignore = "needs PostgreSQL and the `outbox` feature: `make test-cluster`"]
async fn a_database_without_an_encoding_takes_only_utf_8() {
    let fixture = Fixture::start().await;
    let postgres = Postgres::start_with_encoding("SQL_ASCII").unwrap();
    let mut session = postgres.session().unwrap();
    let latin_1 = "INSERT INTO dwell.outbox (queue, message_id) VALUES ('q', E'caf\\351')";
    session.run(&format!("{}; {latin_1}", include_str!("version_1.sql"))).unwrap();
    fixture.run(&["init", "--apply", "--database-url", &postgres.url()]).await.unwrap();
    assert!(session.error(latin_1).unwrap().contains("UTF-8"));
    session.run(&insert("q", "publish café")).unwrap();
    fixture.run(&["--until-empty", "--database-url", &postgres.url()]).await.unwrap();
    assert_eq!(fixture.ids("q").await, ["café"]);
    assert_eq!(session.run("SELECT id FROM dwell.outbox_failed").unwrap(), ["1"]);
}
