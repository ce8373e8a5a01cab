//! Tests that a 0.3.0 backup is converted, and that its other files are refused.
//!
//! `backup-0.3.0.md` describes the backup. `node-0.3.0.tar.gz` is the directory of a killed node, with its archive.

use std::collections::BTreeMap;
use std::path::{Path, PathBuf};
use std::time::Duration;

use dwell_client::{Client, QueueCounts};
use dwell_test_support::environment::{dwell_command, patient, until};
use dwell_test_support::golden;
use serde_json::Value;

use crate::command_line::Shell;
use crate::slow::backup::{Fresh, backup, files_in};
use crate::slow::stored_files::{directory_of, tar};

/// The held messages that had an exclusion, and have become scheduled messages in their destinations.
const NO_LONGER_HELD: [&str; 3] = ["held-excluded", "early-shared", "early-shared-large"];

/// The fields of a message that a conversion must keep.
const MESSAGE_FIELDS: &str = "id body due_at expires_at published_at priority group headers content_type correlation_id reply_to exchange routing_key";

/// A node that was restored from the 0.3.0 backup, and is still paused.
struct Converted {
    node: Fresh,
    /// The listings that 0.3.0 printed before the backup.
    before: Value,
    /// The output of the restore.
    report: Value,
    _secrets: tempfile::TempDir,
    password_file: PathBuf,
}

impl Converted {
    async fn start() -> Converted {
        let repository = tempfile::tempdir().unwrap();
        tar("backup-0.3.0.tar.gz", repository.path(), &["-x", "--no-same-owner"]);
        backup(&["verify", repository.path().to_str().unwrap()]).await.unwrap();

        let node = Fresh::with_environment(1, &[("DWELL_AUTHENTICATION", "true")]);
        let report = node.restore(repository.path(), 1).await.unwrap();
        node.start().await;

        let before: Value = serde_json::from_slice(&std::fs::read(golden::path("backup-0.3.0.json")).unwrap()).unwrap();
        let secrets = tempfile::tempdir().unwrap();
        let password_file = secrets.path().join("password");
        std::fs::write(&password_file, text(&before["passwords"]["admin"])).unwrap();
        Converted { node, before, report, _secrets: secrets, password_file }
    }

    fn client(&self, user: &str) -> Client {
        let options = patient().login(user, text(&self.before["passwords"][user]));
        Client::connect_with(self.node.cluster.client_addresses(), options).unwrap()
    }

    fn as_administrator(&self, line: &str) -> (Shell, String) {
        let shell = Shell { servers: self.node.cluster.client_addresses() };
        (shell, format!("{line} --user admin --password-file {}", self.password_file.display()))
    }

    async fn query(&self, line: &str) -> Vec<Value> {
        let (shell, line) = self.as_administrator(line);
        shell.query(&line).await
    }

    /// Runs a command whose exit status reports more than success, and returns its output.
    async fn output(&self, line: &str) -> String {
        let (shell, line) = self.as_administrator(line);
        shell.run(&line).await.1
    }

    async fn counts(&self, queue: &str) -> QueueCounts {
        self.client("admin").queue_counts(queue).await.unwrap()
    }

    async fn ids(&self, queue: &str) -> Vec<String> {
        let messages = self.query(&format!("list {queue}")).await;
        let mut ids = Vec::from_iter(messages.iter().map(|it| it["id"].as_str().unwrap_or("(none)").to_owned()));
        ids.sort();
        ids
    }
}

fn text(value: &Value) -> &str {
    value.as_str().unwrap()
}

fn items(value: &Value) -> &[Value] {
    value.as_array().unwrap()
}

/// Returns the given fields of each object, in a canonical order.
fn project<'a>(objects: impl IntoIterator<Item = &'a Value>, fields: &str) -> Vec<String> {
    let project = |object: &Value| Value::from_iter(fields.split(' ').map(|field| object[field].clone())).to_string();
    let mut projected = Vec::from_iter(objects.into_iter().map(project));
    projected.sort();
    projected
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn every_message_schedule_and_user_of_a_backup_arrives_and_works() {
    let converted = Converted::start().await;
    check_report(&converted.report);
    check_users(&converted).await;
    for (namespace, before) in converted.before["namespaces"].as_object().unwrap() {
        check_definitions(&converted, namespace, before).await;
        check_messages(&converted, namespace, before).await;
    }

    converted.query("cluster resume").await;
    check_lookups(&converted).await;
    check_deliveries(&converted).await;
}

fn check_report(report: &Value) {
    let changes = report["converted"].to_string();
    for named in
        ["`later@delayed` that were recalled or rescheduled in one destination: 3", "`ordinary@delayed`", "`reminders`"]
    {
        assert!(changes.contains(named), "{named} in {changes}");
    }
}

async fn check_users(converted: &Converted) {
    let fields = "user administrator auth_methods has_password configure write read recall view browse namespaces";
    assert_eq!(
        project(&converted.query("user list").await, fields),
        project(items(&converted.before["users"]), fields)
    );

    for user in converted.before["passwords"].as_object().unwrap().keys() {
        converted.client(user).leader_status().await.unwrap();
    }
}

async fn check_definitions(converted: &Converted, namespace: &str, before: &Value) {
    for (command, kind, fields) in [
        ("queue", "queues", "name owner version policy operator_policy push_owner push_signed"),
        ("exchange", "exchanges", "name owner policy settings"),
        ("schedule", "schedules", "name owner paused fired firings_left next_due_at"),
    ] {
        let after = converted.query(&format!("{command} list --namespace {namespace}")).await;
        assert_eq!(project(&after, fields), project(items(&before[kind]), fields), "{kind} of {namespace}");
    }
}

async fn check_messages(converted: &Converted, namespace: &str, before: &Value) {
    for (queue, messages) in before["messages"].as_object().unwrap() {
        let after = converted.query(&format!("list {queue} --with-bodies --namespace {namespace}")).await;

        let is_copied = |it: &Value| queue == "later@delayed" && NO_LONGER_HELD.iter().any(|id| it["id"] == *id);
        // A restore ends all leases, and this one has a successor.
        let is_replaced = |it: &Value| it["id"] == "succeeded" && it["state"] == "leased";
        let expected = items(messages).iter().filter(|it| !is_copied(it) && !is_replaced(it));
        let found = after.iter().filter(|it| !is_replaced(it));
        assert_eq!(project(found, MESSAGE_FIELDS), project(expected, MESSAGE_FIELDS), "{namespace}/{queue}");
    }
}

/// Uses each converted index.
async fn check_lookups(converted: &Converted) {
    let client = converted.client("admin");
    let forecast = client.forecast("orders", &[Duration::from_hours(3650 * 24)]).await.unwrap();
    assert_eq!(forecast.due[0].messages, 6);

    for (command, outcome) in [
        ("recall orders --message-id rescheduled", "recalled"),
        ("recall orders --message-id replaced", "recalled"),
        ("recall billing --message-id held-excluded", "already"),
        ("recall failures --message-id retried", "retry"),
        ("retry failures --message-id rejected", "retried"),
        ("retry dead --message-id dead-letter", "retried"),
        ("get stuck --message-id retained", "retained"),
        ("get later@delayed --message-id held-retained", "retained"),
    ] {
        let output = converted.output(command).await;
        assert!(output.contains(outcome), "{command}: {output}");
    }
    assert_eq!(converted.ids("payments").await, ["dead-letter", "redriven"]);

    converted.query("queue resume paused").await;
    for queue in ["paused", "ordinary@delayed"] {
        client.receive(queue, 1, Duration::ZERO).await.unwrap()[0].ack().await.unwrap();
    }
}

/// Lets all due times pass, and then removes every message, so that the server checks its counts.
async fn check_deliveries(converted: &Converted) {
    converted.query("cluster time set --to 2036-12-31T00:00:00Z --yes").await;
    for queue in ["later@delayed", "billing", "shipping"] {
        until(queue, async || converted.counts(queue).await.scheduled == 0).await;
    }

    let shared = ["early-shared", "early-shared-large", "held", "held-large", "shared-body"];
    let only_billing = ["(none)", "early-sole", "held-replace", "held-superseded", "via-hash"];
    for (queue, own) in [("billing", &only_billing[..]), ("shipping", &["held-excluded"])] {
        let mut expected = [&shared[..], own].concat();
        expected.sort_unstable();
        assert_eq!(converted.ids(queue).await, expected, "{queue}");
    }

    let client = converted.client("admin");
    for queue in converted.before["namespaces"]["default"]["messages"].as_object().unwrap().keys() {
        converted.output(&format!("recall {queue} --all --yes")).await;
        client.queue_counts(queue).await.unwrap();
    }
}

/// Returns the content of each file below a directory.
fn snapshot(directory: &Path) -> BTreeMap<PathBuf, Vec<u8>> {
    let read = |path: PathBuf| match std::fs::read(&path) {
        Ok(content) => BTreeMap::from([(path, content)]),
        Err(_) => snapshot(&path),
    };
    files_in(directory).into_iter().flat_map(read).collect()
}

#[tokio::test]
async fn a_data_directory_and_an_archive_are_refused_with_the_steps_and_left_untouched() {
    let node = Fresh::new(1);
    let directory = directory_of(&node);
    tar("node-0.3.0.tar.gz", &directory, &["-x", "--no-same-owner"]);
    let before = snapshot(&directory);

    let mut server = dwell_command().unwrap();
    let started = server.args(["server", "--data-dir"]).arg(directory.join("data")).output().unwrap();
    assert!(!started.status.success());

    let archive = directory.join("archive");
    let errors = [
        String::from_utf8(started.stderr).unwrap(),
        backup(&["list", archive.to_str().unwrap()]).await.unwrap_err(),
        backup(&["verify", archive.to_str().unwrap()]).await.unwrap_err(),
        Fresh::new(1).restore(&archive, 1).await.unwrap_err(),
    ];
    for error in errors {
        assert!(error.contains("`dwell backup create` with 0.3.0"), "{error}");
    }
    assert!(snapshot(&directory) == before, "the files have changed");
}
