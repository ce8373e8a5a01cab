//! Tests the CLI's exit codes and error messages.

use std::io::Read as _;
use std::process::{Child, Command, Output, Stdio};
use std::time::Duration;

use dwell_client::{Client, PublishMessage, QueueSettings, Target};
use dwell_test_support::environment::{TestCluster, dwell_command, until};

/// Builds a `dwell` command that does not inherit settings from the test's environment.
fn command(servers: &[String], line: &str) -> Command {
    let mut command = dwell_command().unwrap();
    command.env("DWELL_SERVER", servers.join(",")).args(line.split(' ')).stdin(Stdio::null());
    command
}

pub struct Shell {
    pub servers: Vec<String>,
}

impl Shell {
    /// Runs a command and returns its exit status, standard output and standard error.
    pub async fn run(&self, line: &str) -> (Option<i32>, String, String) {
        let mut command = command(&self.servers, line);
        decode_output(tokio::task::spawn_blocking(move || command.output().unwrap()).await.unwrap())
    }

    fn start(&self, line: &str) -> Child {
        command(&self.servers, line).stdout(Stdio::piped()).stderr(Stdio::piped()).spawn().unwrap()
    }
}

fn decode_output(output: Output) -> (Option<i32>, String, String) {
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

#[test]
fn a_backup_is_refused_for_a_standard_stream_and_for_a_bucket_without_a_key() {
    let directory = tempfile::tempdir().unwrap();
    for (to, remedy) in [("-", "use a directory"), ("az://container/dwell", "--allow-unencrypted")] {
        let mut command = command(&["127.0.0.1:1".to_owned()], &format!("backup create --to {to}"));
        let (code, _, error) = decode_output(command.current_dir(directory.path()).output().unwrap());
        assert!(code == Some(1) && error.contains(remedy), "{code:?} {error}");
    }
    assert_eq!(directory.path().read_dir().unwrap().count(), 0);
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn failed_operations_set_the_exit_status() {
    let (_cluster, client, shell) = cluster().await;

    // Publishing a duplicate message succeeds, so that a script can safely retry after a lost response.
    for outcome in ["\"outcome\":\"stored\"", "\"outcome\":\"duplicate\""] {
        let (code, printed, _) = shell.run("publish orders --body one --dedupe-id once --output json").await;
        assert!(code == Some(0) && printed.contains(outcome), "{code:?} {printed}");
    }
    let (code, _, error) = shell.run("publish nowhere --body one").await;
    assert_eq!(code, Some(1), "{error}");

    let held = client.receive("orders", 1, Duration::ZERO).await.unwrap().remove(0);
    assert_eq!(shell.run("recall orders --all --dry-run").await.0, Some(0), "a dry run should succeed");
    let (code, _, error) = shell.run("recall orders --all").await;
    assert!(code == Some(1) && error.contains("1 leased message could not be recalled"), "{code:?} {error}");
    held.ack().await.unwrap();
    assert_eq!(shell.run("recall orders --all").await.0, Some(0), "an empty match should succeed");
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn failed_settlements_set_the_exit_status() {
    let (_cluster, client, shell) = cluster().await;
    // The message body is larger than the pipe buffer, so the command blocks while printing it. The message is
    // therefore not acknowledged until the test reads the output.
    let large = client.publish_one(PublishMessage::new("orders", "x".repeat(1 << 20))).await.unwrap();
    let mut consuming = shell.start("consume orders --count 1");
    // Wait until printing starts, because a delivery that is revoked before then is dropped.
    tokio::task::block_in_place(|| consuming.stdout.as_mut().unwrap().read_exact(&mut [0]).unwrap());
    client.recall(Target::sequences("orders", [large.handle.sequence]).revoke()).await.unwrap();
    let (code, printed, error) =
        decode_output(tokio::task::spawn_blocking(move || consuming.wait_with_output().unwrap()).await.unwrap());
    assert!(printed.len() > 1 << 20);
    assert!(
        code == Some(1) && error.contains("1 message could not be settled and may be redelivered"),
        "{code:?} {error}"
    );
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_message_that_cannot_be_printed_does_not_use_an_attempt() {
    let (_cluster, client, shell) = cluster().await;
    client.declare_queue("once", QueueSettings::default().attempts_max(1)).await.unwrap();
    let mut consuming = shell.start("consume once");
    drop(consuming.stdout.take());
    client.publish_one(PublishMessage::new("once", "unseen")).await.unwrap();
    let (code, _, error) =
        decode_output(tokio::task::spawn_blocking(move || consuming.wait_with_output().unwrap()).await.unwrap());
    assert_eq!(code, Some(0), "{error}");
    assert_eq!(client.queue_counts("once").await.unwrap().ready, 1);
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn declare_and_list_warn_about_message_loss() {
    let (_cluster, _, shell) = cluster().await;
    let (code, printed, _) = shell.run("queue declare letters --dead-letter-queue ordres").await;
    let problem = "queue `ordres` does not exist";
    assert!(
        code == Some(0)
            && printed.contains(&format!("\nwarning: dead letters will be retained in this queue because {problem}")),
        "{printed}"
    );
    for line in ["queue list", "queue describe letters"] {
        let (_, printed, _) = shell.run(line).await;
        assert!(printed.contains(problem), "{line}: {printed}");
    }
    let (_, printed, _) = shell.run("exchange declare events").await;
    let unbound = "messages published to this exchange will be lost until a queue is bound to it";
    assert!(printed.contains(&format!("\nwarning: {unbound}")), "{printed}");
    assert!(shell.run("exchange list").await.1.contains(unbound));
    shell.run("schedule declare report --every 1h --queue ordres --body x").await;
    assert!(shell.run("schedule list").await.1.contains(problem));
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn calling_the_peer_port_yields_a_hint() {
    let (cluster, _, _) = cluster().await;
    let nodes = cluster.nodes();
    let mut printed = String::new();
    // Retry, because a node may return a different error immediately after startup.
    until("every node reports its client port", async || {
        for node in nodes {
            let misled = Shell { servers: vec![node.peer_address()] };
            let (code, _, error) = misled.run("queue list --stale").await;
            let port = node.client_address().rsplit(':').next().unwrap().to_owned();
            printed = error;
            if code != Some(1) || !printed.contains(&format!("clients connect to port {port}")) {
                return false;
            }
        }
        true
    })
    .await;
    assert!(printed.contains("7600"), "the hint should name the default port: {printed}");
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_shell_completes_the_names_of_queues() {
    let (_cluster, client, shell) = cluster().await;
    client.declare_queue("others", QueueSettings::default()).await.unwrap();
    // Retry, because shell completion returns nothing if the cluster takes more than a second to respond.
    until("a completion is offered", async || {
        let mut completion = command(&shell.servers, "-- dwell queue describe or");
        completion.env("DWELL_COMPLETE", "bash").env("_CLAP_COMPLETE_INDEX", "3").env("_CLAP_IFS", "\n");
        let (code, names, error) =
            decode_output(tokio::task::spawn_blocking(move || completion.output().unwrap()).await.unwrap());
        assert!(code == Some(0) && ["", "orders"].contains(&names.trim()), "{code:?} {names} {error}");
        !names.trim().is_empty()
    })
    .await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn consume_count_limits_deliveries_and_the_last_nack_records_its_reason() {
    let (_cluster, client, shell) = cluster().await;
    let (code, _, error) = shell.run("queue declare jobs --attempts-max 1 --dead-letter-queue orders").await;
    assert_eq!(code, Some(0), "{error}");
    client.publish(vec![PublishMessage::new("jobs", "work"); 20]).await.unwrap();
    assert_eq!(shell.run("consume jobs --count 3").await.0, Some(0));
    assert_eq!(client.describe_queue("jobs").await.unwrap().totals.unwrap().delivered, 3);
    let (code, _, error) = shell.run("consume jobs --no-ack --count 4 --credit 2").await;
    assert!(code == Some(1) && error.contains("--count (4) must not exceed --credit (2)"), "{code:?} {error}");

    assert_eq!(shell.run("consume jobs --count 1 --wait 0 --no-ack --error unheard").await.0, Some(2));
    assert_eq!(shell.run("consume jobs --count 1 --wait 0 --nack --error database-down").await.0, Some(0));
    let letter = client.receive("orders", 1, Duration::ZERO).await.unwrap().remove(0);
    assert_eq!(letter.deaths[0].error, "database-down");
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_mistyped_name_gets_a_suggestion_in_text_and_json() {
    let (_cluster, _, shell) = cluster().await;
    // Retry, because the suggestion is omitted if the cluster takes more than a second to respond.
    until("the correct name is suggested in JSON", async || {
        let (code, _, error) = shell.run("queue describe ordres --output json").await;
        assert_eq!(code, Some(1), "{error}");
        serde_json::from_str::<serde_json::Value>(&error).unwrap()["similar"] == serde_json::json!(["orders"])
    })
    .await;
    let is_named = async || shell.run("queue describe ordres").await.2.contains("did you mean `orders`?");
    until("the correct name is suggested", is_named).await;
}

#[cfg(target_os = "linux")]
#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_terminal_is_asked_before_messages_are_lost() {
    let (_cluster, client, shell) = cluster().await;
    // `script` from util-linux runs the command in a pseudoterminal.
    let at_terminal = |line: &str, answer: &str| {
        let mut script = Command::new("sh");
        script.env_clear().env("PATH", std::env::var_os("PATH").unwrap());
        script.env("BINARY", dwell_command().unwrap().get_program()).env("DWELL_SERVER", shell.servers.join(","));
        script.args(["-c", &format!("echo {answer} | script -qec '\"$BINARY\" {line}' /dev/null")]);
        decode_output(tokio::task::block_in_place(|| script.output().unwrap()))
    };
    shell.run_ok("publish orders --body x --delay 1h --count 2").await;
    for line in ["queue purge orders", "queue delete orders", "expire orders --state scheduled"] {
        let (code, printed, error) = at_terminal(line, "n");
        assert!(code == Some(1) && printed.contains("2 messages"), "{line}: {printed}{error}");
    }
    assert_eq!(client.queue_counts("orders").await.unwrap().scheduled, 2);
    assert_eq!(at_terminal("queue purge orders", "y").0, Some(0));
    assert_eq!(client.queue_counts("orders").await.unwrap().scheduled, 0);
    assert_eq!(at_terminal("queue delete orders --yes", "n").0, Some(0));
}
