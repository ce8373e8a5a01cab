//! An outbox whose namespace has partitions.

use dwell_client::{NamespaceSettings, QueueSettings};

use super::fixture::{FINISH, Fixture, insert};
use super::{REMEDY, assert_applied_once, insert_round};
use crate::partitions::shop;

async fn start() -> Fixture {
    let mut fixture = Fixture::start().await;
    fixture.client = shop(&fixture.client, NamespaceSettings::default()).await;
    fixture.client.declare_queue("q", QueueSettings::default()).await.unwrap();
    fixture.environment = vec![("DWELL_NAMESPACE", "shop")];
    fixture
}

fn insert_range(first: u32, last: u32) -> String {
    format!(
        "INSERT INTO dwell.outbox (queue, message_id, delay) SELECT 'q', n, '1 hour' FROM generate_series({first}, {last}) n"
    )
}

async fn restore(fixture: &mut Fixture, backup: &tempfile::TempDir, namespace: &'static str) {
    let from = backup.path().display();
    fixture.shell().run_ok(&format!("namespace restore {namespace} --source shop --from {from}")).await;
    fixture.environment = vec![("DWELL_NAMESPACE", namespace)];
    fixture.client = fixture.client.with_namespace(namespace);
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
#[ignore = "needs PostgreSQL and the `outbox` feature: `make test-cluster`"]
async fn rows_apply_once_in_every_partition_and_differing_keys_are_set_aside() {
    let mut fixture = start().await;
    for round in [1, 2] {
        insert_round(&mut fixture, round);
        fixture.relay_held_at(FINISH).await.process.kill().await.unwrap();
        fixture.release(false).await;
        fixture.drain_despite_failures().await;
        assert_applied_once(&mut fixture, round).await;
    }

    fixture.sql(&insert_range(10, 39));
    fixture.sql("INSERT INTO dwell.outbox (queue, message_id, group_key) VALUES ('q', 'a', 'b'), ('q', NULL, NULL)");
    fixture.sql(&insert("q", "recall 10, recall 11, recall 12"));
    fixture.drain_despite_failures().await;

    let counts = fixture.client.queue_counts("q").await.unwrap();
    assert_eq!([counts.scheduled, counts.ready], [28, 1]);
    assert_eq!(fixture.sql("SELECT message_id FROM dwell.outbox_failed WHERE error LIKE '%same key%'"), ["a"]);
    assert_eq!(fixture.client.list_producers().await.unwrap().len(), 3);

    // This row fits the queue's limit, but not its partition's share.
    fixture.client.declare_queue("small", QueueSettings::default().bytes_max(3000)).await.unwrap();
    fixture.sql("INSERT INTO dwell.outbox (queue, body) VALUES ('small', repeat('x', 1500)::bytea)");
    fixture.drain_despite_failures().await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
#[ignore = "needs PostgreSQL and the `outbox` feature: `make test-cluster`"]
async fn a_restore_is_noticed_and_provisional_rows_survive_another() {
    let mut fixture = start().await;
    fixture.sql(&insert_range(1, 10));
    fixture.drain().await;
    let backup = fixture.back_up().await;
    fixture.sql(&insert("q", "publish lost"));
    fixture.drain().await;

    restore(&mut fixture, &backup, "first").await;
    fixture.sql(&insert_range(11, 20));
    assert!(fixture.run(&["--until-empty"]).await.unwrap_err().contains(REMEDY));
    fixture.sql(REMEDY);
    fixture.drain().await;

    restore(&mut fixture, &backup, "second").await;
    fixture.sql(REMEDY);
    fixture.drain().await;
    assert_eq!(fixture.ids("q").await.len(), 20);
}
