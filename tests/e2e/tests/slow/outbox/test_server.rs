//! An outbox that an application's tests relay to a test server.

use dwell_client::{NamespaceSettings, QueueSettings};
use dwell_test_postgres::Postgres;

use crate::manual_clock::{TestServer, advance};

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
#[ignore = "needs PostgreSQL and the `outbox` feature: `make test-cluster`"]
async fn tests_share_an_outbox_but_never_take_that_of_a_real_cluster() {
    let postgres = Postgres::start().unwrap();
    let mut session = postgres.session().unwrap();
    let server = TestServer::start().await;
    let shell = server.shell();
    let outbox = |schema: &str| format!("--database-url {} --schema {schema}", postgres.url());
    for schema in ["one", "two"] {
        shell.run_ok(&format!("outbox init --apply {}", outbox(schema))).await;
    }

    for namespace in ["first", "second"] {
        server.client().create_namespace(namespace, NamespaceSettings::default()).await.unwrap();
        let client = server.client().with_namespace(namespace);
        client.declare_queue("q", QueueSettings::default()).await.unwrap();

        for (ready, schema) in [(0, "one"), (1, "two")] {
            // The time since the insert must not shorten the delay.
            let columns = "queue, delay, created_at";
            let insert =
                format!("INSERT INTO {schema}.outbox ({columns}) VALUES ('q', '1 hour', now() - interval '1 minute')");
            session.run(&insert).unwrap();

            for (duration, ready) in [("3599999ms", ready), ("1ms", ready + 1)] {
                shell
                    .run_ok(&advance(&format!("{duration} --namespace {namespace} --outbox {}", outbox(schema))))
                    .await;
                assert_eq!(client.queue_counts("q").await.unwrap().ready, ready, "{namespace} {schema} {duration}");
            }
        }
    }

    session
        .run("UPDATE one.outbox_journal SET producer_id = 'outbox-1'; INSERT INTO one.outbox (queue) VALUES ('q')")
        .unwrap();
    let line = advance(&format!("0s --namespace second --outbox {}", outbox("one")));
    shell.run_failing(&line, "a test must not take its rows").await;
    assert_eq!(session.run("SELECT count(*) FROM one.outbox").unwrap(), ["1"]);
}
