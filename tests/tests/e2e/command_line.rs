//! What `dwell` tells scripts and people who have something wrong.

use std::process::{Child, Command, Output, Stdio};
use std::time::Duration;

use dwell_client::{Client, PublishMessage, QueueSettings, Target};
use dwell_tests::environment::{TestCluster, binary, until};

/// Without the variables that this test is run with.
fn command(servers: &[String], line: &str) -> Command {
    let mut command = Command::new(binary().unwrap());
    for (name, _) in std::env::vars_os().filter(|(name, _)| name.as_encoded_bytes().starts_with(b"DWELL_")) {
        command.env_remove(name);
    }
    command.env("DWELL_SERVER", servers.join(",")).args(line.split(' ')).stdin(Stdio::null());
    command
}

pub struct Shell {
    pub servers: Vec<String>,
}

impl Shell {
    /// The exit status, and what was printed.
    pub async fn run(&self, line: &str) -> (Option<i32>, String, String) {
        let mut command = command(&self.servers, line);
        said(tokio::task::spawn_blocking(move || command.output().unwrap()).await.unwrap())
    }

    fn start(&self, line: &str) -> Child {
        command(&self.servers, line).stdout(Stdio::piped()).stderr(Stdio::piped()).spawn().unwrap()
    }
}

fn said(output: Output) -> (Option<i32>, String, String) {
    let text = |bytes| String::from_utf8(bytes).unwrap();
    (output.status.code(), text(output.stdout), text(output.stderr))
}

async fn cluster() -> (TestCluster, Client, Shell) {
    let cluster = TestCluster::start(&[]).await.unwrap();
    let servers = cluster.client_addresses();
    let client = Client::connect(servers.clone()).unwrap();
    client.declare_queue("orders", QueueSettings::default()).await.unwrap();
    (cluster, client, Shell { servers })
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_script_learns_by_the_exit_status_that_something_was_not_done() {
    let (_cluster, client, shell) = cluster().await;

    // As good as stored: who repeats a command after its answer was lost is to go on.
    for outcome in ["\"outcome\":\"stored\"", "\"outcome\":\"duplicate\""] {
        let (code, told, _) = shell.run("publish orders --body one --dedupe-id once --output json").await;
        assert!(code == Some(0) && told.contains(outcome), "{code:?} {told}");
    }
    let (code, _, error) = shell.run("publish nowhere --body one").await;
    assert_eq!(code, Some(1), "{error}");

    let held = client.receive("orders", 1, Duration::ZERO).await.unwrap().remove(0);
    assert_eq!(shell.run("recall orders --all --dry-run").await.0, Some(0), "it was to count, and has");
    let (code, _, error) = shell.run("recall orders --all").await;
    assert!(code == Some(1) && error.contains("1 messages that match were not recalled"), "{code:?} {error}");
    held.ack().await.unwrap();
    assert_eq!(shell.run("recall orders --all").await.0, Some(0), "nothing matches, and nothing is left");
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_script_learns_that_what_it_has_read_may_come_again() {
    let (_cluster, client, shell) = cluster().await;
    // Larger than a pipe: the command prints until somebody reads, and acknowledges only then.
    let large = client.publish_one(PublishMessage::new("orders", "x".repeat(1 << 20))).await.unwrap();
    let consuming = shell.start("consume orders --count 1");
    until("the message is with the command", async || {
        client.describe_queue("orders").await.unwrap().counts.unwrap().leased == 1
    })
    .await;
    client.recall(Target::sequences("orders", [large.handle.sequence]).revoke()).await.unwrap();
    let (code, printed, error) =
        said(tokio::task::spawn_blocking(move || consuming.wait_with_output().unwrap()).await.unwrap());
    assert!(printed.len() > 1 << 20);
    assert!(code == Some(1) && error.contains("1 messages were not settled and may come again"), "{code:?} {error}");
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_message_that_cannot_be_printed_is_not_tried() {
    let (_cluster, client, shell) = cluster().await;
    client.declare_queue("once", QueueSettings::default().attempts_max(1)).await.unwrap();
    let mut consuming = shell.start("consume once");
    drop(consuming.stdout.take());
    client.publish_one(PublishMessage::new("once", "unseen")).await.unwrap();
    let (code, _, error) =
        said(tokio::task::spawn_blocking(move || consuming.wait_with_output().unwrap()).await.unwrap());
    assert_eq!(code, Some(0), "{error}");
    assert_eq!(client.queue_counts("once").await.unwrap().ready, 1);
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn what_would_be_lost_is_told_when_it_is_declared_and_listed() {
    let (_cluster, _, shell) = cluster().await;
    let (code, told, _) = shell.run("queue declare letters --dead-letter-key ordres").await;
    let problem = "queue `ordres` does not exist";
    assert!(code == Some(0) && told.contains(&format!("\nwarning: {problem}")), "{told}");
    for line in ["queue list", "queue describe letters"] {
        let (_, told, _) = shell.run(line).await;
        assert!(told.contains(problem), "{line}: {told}");
    }
    let (_, told, _) = shell.run("exchange declare events").await;
    assert!(told.contains("\nwarning: no queue is bound to it"), "{told}");
    assert!(shell.run("exchange list").await.1.contains("no queue is bound to it"));
    shell.run("schedule declare report --every 1h --queue ordres --body x").await;
    assert!(shell.run("schedule list").await.1.contains(problem));
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn who_calls_the_port_of_the_peers_is_told_where_to_go() {
    let (cluster, _, _) = cluster().await;
    let nodes = cluster.nodes();
    let mut told = String::new();
    // Known to all members a moment after the start.
    until("each node refuses it", async || {
        for node in nodes {
            let misled = Shell { servers: vec![node.peer_address()] };
            let (code, _, error) = misled.run("queue list --stale").await;
            let port = node.client_address().rsplit(':').next().unwrap().to_owned();
            told = error;
            if code != Some(1) || !told.contains(&format!("clients connect to port {port}")) {
                return false;
            }
        }
        true
    })
    .await;
    assert!(told.contains("7600"), "the hint names the usual port: {told}");
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_shell_completes_the_names_of_queues() {
    let (_cluster, client, shell) = cluster().await;
    client.declare_queue("others", QueueSettings::default()).await.unwrap();
    // It offers nothing if the cluster takes more than a second.
    until("a name is offered", async || {
        let mut asking = command(&shell.servers, "-- dwell queue describe or");
        asking.env("DWELL_COMPLETE", "bash").env("_CLAP_COMPLETE_INDEX", "3").env("_CLAP_IFS", "\n");
        let (code, names, error) = said(tokio::task::spawn_blocking(move || asking.output().unwrap()).await.unwrap());
        assert!(code == Some(0) && ["", "orders"].contains(&names.trim()), "{code:?} {names} {error}");
        !names.trim().is_empty()
    })
    .await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn who_consumes_a_few_is_sent_no_others_and_a_last_try_leaves_its_reason() {
    let (_cluster, client, shell) = cluster().await;
    let (code, _, error) = shell.run("queue declare jobs --attempts-max 1 --dead-letter-key orders").await;
    assert_eq!(code, Some(0), "{error}");
    client.publish(vec![PublishMessage::new("jobs", "work"); 20]).await.unwrap();
    assert_eq!(shell.run("consume jobs --count 3").await.0, Some(0));
    assert_eq!(client.describe_queue("jobs").await.unwrap().totals.unwrap().delivered, 3);
    let (code, _, error) = shell.run("consume jobs --no-ack --count 4 --credit 2").await;
    assert!(code == Some(1) && error.contains("no more come than --credit"), "{code:?} {error}");

    assert_eq!(shell.run("receive jobs --no-ack --reason unheard").await.0, Some(2));
    assert_eq!(shell.run("receive jobs --nack --reason database-down").await.0, Some(0));
    let letter = client.receive("orders", 1, Duration::ZERO).await.unwrap().remove(0);
    assert_eq!(letter.deaths[0].explanation, "database-down");
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_mistyped_name_is_answered_with_the_right_one_also_in_json() {
    let (_cluster, _, shell) = cluster().await;
    // It names none if the cluster takes more than a second.
    until("the right one is named in JSON", async || {
        let (code, _, error) = shell.run("queue describe ordres --output json").await;
        assert_eq!(code, Some(1), "{error}");
        serde_json::from_str::<serde_json::Value>(&error).unwrap()["similar"] == serde_json::json!(["orders"])
    })
    .await;
    let is_named = async || shell.run("queue describe ordres").await.2.contains("did you mean `orders`?");
    until("the right one is named", is_named).await;
}
