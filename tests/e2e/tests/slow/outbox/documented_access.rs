//! The documented Dwell users, PostgreSQL grants and ORM models allow all that the outbox does.

use std::path::{Path, PathBuf};
use std::process::Stdio;

use dwell_client::{Binding, ExchangeSettings, QueueSettings};
use dwell_test_support::environment::{binary, dwell_command};
use tokio::process::Command;

use super::fixture::{Fixture, PASSWORD, insert, insert_large};

const ADD_USER: &str = "user add outbox ";

fn in_repository(path: &str) -> PathBuf {
    Path::new(env!("CARGO_MANIFEST_DIR")).join("../..").join(path)
}

fn read(path: &str) -> String {
    std::fs::read_to_string(in_repository(path)).unwrap()
}

/// Starts the servers, and adds the relay's user with the command that `text` shows.
async fn start_with_user_from(text: &str) -> Fixture {
    let mut fixture = Fixture::start_with_users().await;
    let text = text.replace("\\\n", "");
    let (_, rest) = text.split_once(ADD_USER).expect("the text has the command");
    // The test logs in with a password of its own.
    let flags = rest.split(['\n', '<']).next().unwrap().replace("--no-password", "");
    let mut shell = Command::new("bash");
    shell.arg("-c").arg(format!("\"$0\" {ADD_USER} {flags} <<< {PASSWORD}")).arg(binary().unwrap());
    shell.env("DWELL_SERVER", fixture.cluster.client_addresses().join(","));
    let output = shell.env("DWELL_USER", "admin").env("DWELL_PASSWORD", PASSWORD).output().await.unwrap();
    assert!(output.status.success(), "{output:?}");
    fixture.environment = vec![("DWELL_USER", "outbox"), ("DWELL_PASSWORD", PASSWORD)];
    fixture
}

/// Checks that the relay can publish, reschedule, replace and recall in `queue`.
async fn check_queue(fixture: &mut Fixture, queue: &str) {
    fixture.client.declare_queue(queue, QueueSettings::default()).await.unwrap();
    fixture.sql(&insert(queue, "publish kept, publish paid, reschedule kept, recall paid"));
    fixture.sql(&format!(
        "INSERT INTO dwell.outbox (queue, message_id, delay, on_conflict) VALUES ('{queue}', 'kept', '1 day', 'replace')"
    ));
    fixture.drain().await;
    assert_eq!(fixture.ids(queue).await, ["kept"]);
}

/// Checks that the relay can recall a message for `queue` that the delayed exchange `later` holds.
async fn check_delayed_exchange(fixture: &mut Fixture, queue: &str) {
    fixture.client.declare_exchange("later", ExchangeSettings::fanout().routes_when_due(true)).await.unwrap();
    fixture.client.bind(Binding::to_queue("later", queue)).await.unwrap();
    fixture.sql("INSERT INTO dwell.outbox (exchange, message_id, delay) VALUES ('later', 'held', '1 hour')");
    fixture.drain().await;
    assert_eq!(fixture.ids("later@delayed").await, ["held"]);
    fixture.sql(&insert(queue, "recall held"));
    fixture.drain().await;
    assert!(fixture.ids("later@delayed").await.is_empty());
}

/// Creates the roles `shop` and `relay` with the documented grants, and returns the relay's URL.
fn add_roles(fixture: &mut Fixture) -> String {
    fixture
        .sql(&format!("CREATE ROLE shop LOGIN PASSWORD '{PASSWORD}'; CREATE ROLE relay LOGIN PASSWORD '{PASSWORD}'"));
    fixture.sql(&read("examples/outbox/grants.sql"));
    fixture.postgres.url_as("relay", PASSWORD)
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
#[ignore = "needs PostgreSQL and the `outbox` feature: `make test-cluster`"]
async fn the_guides_users_can_cancel_what_they_publish() {
    for (page, queue) in [("docs/operations/outbox.md", "timeouts"), ("docs/operations/kubernetes.md", "orders")] {
        let mut fixture = start_with_user_from(&read(page)).await;
        check_queue(&mut fixture, queue).await;
        check_delayed_exchange(&mut fixture, queue).await;
    }
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
#[ignore = "needs PostgreSQL and the `outbox` feature: `make test-cluster`"]
async fn the_helps_user_can_cancel_what_it_publishes() {
    let help = dwell_command().unwrap().args(["user", "add", "--help"]).output().unwrap().stdout;
    let mut fixture = start_with_user_from(&String::from_utf8(help).unwrap()).await;
    check_queue(&mut fixture, "orders").await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
#[ignore = "needs PostgreSQL, Django, SQLAlchemy and the `outbox` feature: `make test-cluster`"]
async fn django_and_sqlalchemy_insert_with_the_documented_grants() {
    let mut fixture = start_with_user_from(&read("docs/operations/outbox.md")).await;
    fixture.client.declare_queue("timeouts", QueueSettings::default()).await.unwrap();
    let relay_url = add_roles(&mut fixture);
    let tools = std::env::var_os("TOOLS_DIR").map(PathBuf::from);
    let tools = tools.unwrap_or_else(|| std::env::home_dir().unwrap().join(".cache/dwell"));
    for example in ["examples/outbox/with_django.py", "examples/outbox/with_sqlalchemy.py"] {
        let mut python = Command::new(tools.join("orms/bin/python"));
        python.arg(in_repository(example)).env("PGPORT", fixture.postgres.port().to_string()).stdin(Stdio::null());
        python.envs([
            ("PGHOST", "127.0.0.1"),
            ("PGDATABASE", "postgres"),
            ("PGUSER", "shop"),
            ("PGPASSWORD", PASSWORD),
        ]);
        let output = python.output().await.expect("run `tools/setup orms`");
        assert!(output.status.success(), "{example}: {}", String::from_utf8_lossy(&output.stderr));
    }
    fixture.run(&["--until-empty", "--database-url", &relay_url]).await.unwrap();
    assert_eq!(fixture.ids("timeouts").await, ["order-2", "order-4"]);

    let mut shop = fixture.postgres.session_at(&fixture.postgres.url_as("shop", PASSWORD)).unwrap();
    for sql in ["SELECT body FROM dwell.outbox", "DELETE FROM dwell.outbox", "TABLE dwell.outbox_failed"] {
        assert!(shop.error(sql).unwrap().contains("permission denied"), "{sql}");
    }
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
#[ignore = "needs PostgreSQL and the `outbox` feature: `make test-cluster`"]
async fn the_relays_role_can_hold_back_set_aside_and_retry_rows() {
    let mut fixture = Fixture::start().await;
    let url = format!("--database-url={}", add_roles(&mut fixture));
    fixture.run(&["init", "--apply", &url]).await.unwrap();
    fixture.sql(&insert_large("large"));
    fixture.sql(&insert("q", "recall missed, publish a"));
    fixture.sql(&insert("undeclared", "publish b, publish c, recall b"));
    let error = fixture.run(&["--until-empty", &url]).await.unwrap_err();
    assert!(!error.contains("permission denied"), "{error}");
    assert_eq!(fixture.sql("SELECT message_id FROM dwell.outbox_failed"), ["large"]);
    assert_eq!(fixture.sql("SELECT message_id FROM dwell.outbox_missed"), ["missed"]);

    fixture.client.declare_queue("undeclared", QueueSettings::default()).await.unwrap();
    fixture.sql("UPDATE dwell.outbox_failed SET body = 'small'");
    fixture.run(&["retry", &url]).await.unwrap();
    fixture.run(&["--until-empty", &url]).await.unwrap();
    assert_eq!(fixture.ids("q").await, ["a", "large"]);
    assert_eq!(fixture.ids("undeclared").await, ["c"]);
}
