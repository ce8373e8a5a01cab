//! Tests `dwell export` and `dwell import messages`.

use std::collections::BTreeSet;
use std::path::Path;
use std::process::Stdio;
use std::time::{Duration, SystemTime};

use bytes::Bytes;
use dwell_client::Filter;
use dwell_test_support::environment::{READY_TIMEOUT, TestCluster, dwell_command, until};
use serde_json::{Value, json};
use tokio::io::AsyncWriteExt as _;
use tokio::process::Command;

use crate::docs::check_page;

struct Node(TestCluster);

impl Node {
    /// Starts a node with the queue `q`, and the delayed exchange `later` that routes the key `k` to it.
    async fn start() -> Node {
        let node = Node(TestCluster::start_nodes(1, &[]).await.unwrap());
        for line in ["queue declare q", "exchange declare later --routes-when-due", "exchange bind later q --key k"] {
            node.run(line).await;
        }
        node
    }

    fn command(&self, line: &str) -> Command {
        let mut command = Command::from(dwell_command().unwrap());
        command.env("DWELL_SERVER", self.0.client_addresses().join(",")).args(line.split(' ')).kill_on_drop(true);
        command
    }

    async fn run(&self, line: &str) -> String {
        let output = self.command(line).output().await.unwrap();
        assert!(output.status.success(), "{line}: {}", String::from_utf8_lossy(&output.stderr));
        String::from_utf8(output.stdout).unwrap()
    }

    async fn import(&self, arguments: &str, messages: &[Value]) -> Result<String, String> {
        let file = tempfile::NamedTempFile::new().unwrap();
        std::fs::write(&file, lines(messages)).unwrap();
        let mut command = self.command(&format!("import messages {arguments}"));
        let output = command.stdin(file.reopen().unwrap()).output().await.unwrap();
        if output.status.success() {
            Ok(String::from_utf8(output.stdout).unwrap())
        } else {
            Err(String::from_utf8(output.stderr).unwrap())
        }
    }

    async fn export(&self, queue: &str) -> Vec<Value> {
        self.run(&format!("export {queue}")).await.lines().map(|line| serde_json::from_str(line).unwrap()).collect()
    }

    async fn wait_ready(&self, count: u64) {
        let client = self.0.client();
        until("the messages are ready", async || {
            client.describe_queue("q").await.unwrap().counts.unwrap().ready >= count
        })
        .await;
    }
}

fn lines(messages: &[Value]) -> String {
    messages.iter().map(|message| message.to_string() + "\n").collect()
}

fn numbered(count: usize, delay: &str) -> Vec<Value> {
    (1..=count).map(|number| json!({ "body": number.to_string(), "delay": delay, "routing_key": "k" })).collect()
}

fn bodies(messages: &[Value]) -> Vec<&str> {
    messages.iter().map(|message| message["body"].as_str().unwrap()).collect()
}

fn in_hours(hours: u64) -> String {
    humantime::format_rfc3339_millis(SystemTime::now() + Duration::from_secs(hours * 3600)).to_string()
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
#[ignore = "needs the `transfer` feature: `make test-cluster`"]
async fn guide_examples_work() {
    check_page("docs/guides/export-import.md").await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
#[ignore = "needs the `transfer` feature: `make test-cluster`"]
async fn a_round_trip_keeps_content_options_and_routing() {
    let node = Node::start().await;
    let mut message = json!({
        "id": "m", "due_at": in_hours(1), "body": "AP8=", "encoding": "base64", "content_type": "image/png",
        "headers": { "x-delay": "-7200000" }, "header_types": { "x-delay": "integer" }, "properties": "EAAC",
        "correlation_id": "c", "reply_to": "r", "priority": 3, "group": "g", "ttl": "60000ms",
        "expires_at": in_hours(9), "dedupe_id": "d", "unique": true, "exchange": "later", "routing_key": "other",
        "was_received": true,
    });
    node.import("q", std::slice::from_ref(&message)).await.unwrap();
    let mut exported = message.clone();
    exported["ttl_from"] = message["due_at"].clone();
    assert_eq!(node.export("q").await, [exported]);

    message["additional_routing_keys"] = json!(["k"]);
    node.import("later@delayed", std::slice::from_ref(&message)).await.unwrap();
    assert_eq!(node.export("later@delayed").await, [message]);
    assert_eq!(node.export("q").await.len(), 2, "the held message is on its way to the queue");
    node.run("reschedule later@delayed --all --delay 0s").await;
    node.wait_ready(1).await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
#[ignore = "needs the `transfer` feature: `make test-cluster`"]
async fn an_export_keeps_a_zero_ttl_and_cc_keys_but_hides_bcc_keys() {
    let node = Node::start().await;
    let mut message = json!({
        "due_at": in_hours(1), "body": "", "ttl": "100ms", "zero_ttl": true, "exchange": "later", "routing_key": "k",
        "headers": { "CC": r#"["cc"]"# }, "header_types": { "CC": "list" }, "additional_routing_keys": ["cc", "bcc"],
    });
    node.import("q", std::slice::from_ref(&message)).await.unwrap();
    message["additional_routing_keys"] = json!(["cc"]);
    message["ttl_from"] = message["due_at"].clone();
    assert_eq!(node.export("q").await, [message]);
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
#[ignore = "needs the `transfer` feature: `make test-cluster`"]
async fn superseded_messages_are_not_exported() {
    let node = Node::start().await;
    node.run("publish q --id leased --body leased-v1").await;
    node.run("consume q --count 1 --wait 0 --no-ack").await;
    node.run("publish q --id leased --body leased-v2 --on-conflict replace").await;
    node.run("publish --exchange later --key k --id held --body held-v1 --delay 2h").await;
    node.run("publish q --id held --body held-v2 --on-conflict replace --delay 1h").await;
    assert_eq!(bodies(&node.export("q").await), ["leased-v2", "held-v2"]);
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
#[ignore = "needs the `transfer` feature: `make test-cluster`"]
async fn running_ttls_keep_their_deadlines_without_becoming_fixed() {
    let node = Node::start().await;
    for queue in ["source", "copy"] {
        node.run(&format!("queue declare {queue} --message-ttl 2h")).await;
    }
    node.run("publish source --body own --ttl 1h").await;
    node.run("publish source --body queue").await;
    let exported = node.export("source").await;
    node.import("copy", &exported).await.unwrap();
    let expiries = async |queue: &str| -> Vec<Value> {
        let listed = node.run(&format!("list {queue} --json")).await;
        listed.lines().map(|line| serde_json::from_str::<Value>(line).unwrap()["expires_at"].take()).collect()
    };
    assert_eq!(expiries("copy").await, expiries("source").await);
    assert!(exported.iter().all(|line| line["expires_at"].is_null()), "{exported:?}");
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
#[ignore = "needs the `transfer` feature: `make test-cluster`"]
async fn a_holding_queue_retains_a_due_line_without_a_route() {
    let node = Node::start().await;
    let line = |key: &str| json!({ "body": key, "due_at": in_hours(0), "routing_key": key });
    node.import("later@delayed", &[line("typo"), line("k")]).await.unwrap();
    assert_eq!(bodies(&node.export("later@delayed --state retained").await), ["typo"]);
    assert_eq!(bodies(&node.export("q").await), ["k"]);
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
#[ignore = "needs the `transfer` feature: `make test-cluster`"]
async fn a_group_keeps_its_order_behind_a_retry() {
    let node = Node::start().await;
    let messages = ["a", "b", "c"].map(|body| json!({ "body": body, "group": "g" }));
    node.import("q", &messages).await.unwrap();
    node.run("consume q --count 1 --wait 0 --nack=1h").await;
    node.run("queue declare copy").await;
    node.import("copy", &node.export("q").await).await.unwrap();
    assert_eq!(bodies(&node.export("copy").await), ["a", "b", "c"]);
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
#[ignore = "needs the `transfer` feature: `make test-cluster`"]
async fn an_import_continues_after_a_kill_a_bad_line_and_a_full_queue() {
    let node = Node::start().await;
    node.run("queue update q --messages-max 2500").await;
    let messages = numbered(5000, "0s");
    let mut killed = node.command("import messages q").stdin(Stdio::piped()).spawn().unwrap();
    killed.stdin.as_mut().unwrap().write_all(lines(&messages[..1200]).as_bytes()).await.unwrap();
    node.wait_ready(1).await;
    killed.kill().await.unwrap();

    let fails = async |input: &[Value], cause: &str| {
        let error = node.import("q", input).await.unwrap_err();
        assert!(error.contains(cause), "{error}");
    };
    let mut invalid = messages.clone();
    invalid[1499]["priority"] = json!(256);
    fails(&invalid, "line 1500: `priority`").await;
    fails(&messages[1..], "different input").await;
    fails(&messages, "line 2501:").await;
    node.run("queue update q --overflow drop-head").await;
    fails(&messages, "evicts").await;

    node.run("queue update q --overflow reject --messages-max 9000").await;
    for _ in 0..2 {
        node.import("q", &messages).await.unwrap();
    }
    assert_eq!(bodies(&node.export("q").await), bodies(&messages));
    node.import("q --name again", &messages[..1]).await.unwrap();
    node.wait_ready(5001).await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
#[ignore = "needs the `transfer` feature: `make test-cluster`"]
async fn messages_that_change_state_between_pages_are_exported_once() {
    for source in ["q", "later@delayed"] {
        let node = Node::start().await;
        let client = node.0.client();
        node.import(source, &numbered(2100, "1h")).await.unwrap();
        let mut first = client.export_page("q", Filter::new(), Bytes::new()).await.unwrap();
        // The holding queue has a page of its own, even if it is empty.
        if source == "q" {
            first = client.export_page("q", Filter::new(), first.next_page_token).await.unwrap();
        }
        let mut found = first.messages;
        let mut token = first.next_page_token;
        assert!((1..2100).contains(&found.len()));
        let held: BTreeSet<u64> = found.iter().filter(|it| it.held).map(|it| it.origin).collect();

        node.run(&format!("reschedule {source} --all --delay 0s")).await;
        node.wait_ready(2100).await;
        let _leased = client.receive("q", 50, Duration::ZERO).await.unwrap();
        while !token.is_empty() {
            let page = client.export_page("q", Filter::new(), token).await.unwrap();
            found.extend(page.messages.into_iter().filter(|it| !held.contains(&it.origin)));
            token = page.next_page_token;
        }
        assert_eq!(found.len(), 2100, "{source}");
        let bodies = found.into_iter().map(|it| it.publish.unwrap().message.unwrap().body.to_vec());
        assert_eq!(bodies.collect::<BTreeSet<_>>().len(), 2100, "{source}");
    }
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
#[ignore = "needs the `transfer` feature: `make test-cluster`"]
async fn discarded_messages_are_not_counted_as_imported() {
    let deduplicated = json!({ "dedupe_id": "d" });
    let kept = json!({ "id": "m", "on_conflict": "keep" });
    let report = Node::start().await.import("q", &[deduplicated.clone(), deduplicated, kept.clone(), kept]).await;
    assert_eq!(report.unwrap(), "imported 2 messages, discarded 2 duplicates\n");
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
#[ignore = "needs the `transfer` feature: `make test-cluster`"]
async fn an_import_stops_at_a_quota_and_continues_once_it_is_raised() {
    let node = Node::start().await;
    node.run("namespace create shop --messages-max 2").await;
    node.run("queue declare q --namespace shop").await;
    // A quota is enforced after a short delay.
    let mut count = 1;
    until("the quota stops the import", async || {
        count += 1;
        let result = node.import("q --namespace shop", &numbered(count, "1h")).await;
        result.is_err_and(|error| error.contains(&format!("line {count}:")) && error.contains("quota"))
    })
    .await;
    node.run("namespace update shop --messages-max 0").await;
    let messages = numbered(count + 1, "1h");
    until("the import completes", async || node.import("q --namespace shop", &messages).await.is_ok()).await;
    assert_eq!(bodies(&node.export("q --namespace shop").await), bodies(&messages));
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
#[ignore = "needs the `transfer` feature: `make test-cluster`"]
async fn an_import_survives_a_failover() {
    let node = Node(TestCluster::start(&[]).await.unwrap());
    node.run("queue declare q").await;
    let leader = node.0.node(node.0.leader(READY_TIMEOUT).await.unwrap()).unwrap();
    let messages = numbered(12_000, "0s");
    let mut import = node.command("import messages q --timeout 60s").stdin(Stdio::piped()).spawn().unwrap();
    let mut input = import.stdin.take().unwrap();
    input.write_all(lines(&messages[..9000]).as_bytes()).await.unwrap();
    node.wait_ready(1).await;
    leader.kill().await.unwrap();
    input.write_all(lines(&messages[9000..]).as_bytes()).await.unwrap();
    drop(input);
    assert!(import.wait().await.unwrap().success());
    assert_eq!(bodies(&node.export("q").await), bodies(&messages));
}

/// Adds a job for `$DUE_AT`, a postponed job and a job scheduler.
const BULLMQ_JOBS: &str = r#"
    import { Queue } from "bullmq";
    import Redis from "ioredis";

    const queue = new Queue("emails", { connection: new Redis(process.env.REDIS_URL) });
    await queue.add("welcome", { to: "Zoë" }, { jobId: "a", timestamp: Date.parse(process.env.DUE_AT) - 5, delay: 5 });
    await (await queue.add("remind", [1], { jobId: "b", delay: 60e3 })).changeDelay(3 * 3600e3);
    await queue.upsertJobScheduler("yearly", { pattern: "0 0 1 1 *" });
    process.exit();
"#;

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
#[ignore = "needs the `transfer` feature, Redis and BullMQ: `make test-cluster`"]
async fn the_guide_converts_the_delayed_jobs_of_bullmq() {
    let root = Path::new(env!("CARGO_MANIFEST_DIR")).join("../..");
    let directory = tempfile::tempdir().unwrap();
    let socket = directory.path().join("redis");
    let mut redis = Command::new("redis-server");
    redis.args(["--port", "0", "--unixsocket"]).arg(&socket).current_dir(&directory).stdout(Stdio::null());
    let _redis = redis.kill_on_drop(true).spawn().expect("run `tools/setup bullmq`");
    until("Redis listens", async || socket.exists()).await;
    let due_at = in_hours(1);
    let run = async |script: &str| {
        let mut command = Command::new("node");
        command.args(["--input-type=module", "--eval", script, "delayed.mjs", "emails"]).env("REDIS_URL", &socket);
        let output =
            command.env("DUE_AT", &due_at).current_dir(root.join("sdks/typescript/bench")).output().await.unwrap();
        assert!(output.status.success(), "{}", String::from_utf8_lossy(&output.stderr));
        String::from_utf8(output.stdout).unwrap()
    };
    run(BULLMQ_JOBS).await;
    let guide = std::fs::read_to_string(root.join("docs/guides/export-import.md")).unwrap();
    let converted = run(guide.split("```").find_map(|block| block.strip_prefix("js\n")).unwrap()).await;
    let jobs: Vec<Value> = converted.lines().map(|line| serde_json::from_str(line).unwrap()).collect();

    let node = Node::start().await;
    node.import("q", &jobs).await.unwrap();
    let messages = node.export("q").await;
    assert_eq!(bodies(&messages), [r#"{"to":"Zoë"}"#, "[1]"]);
    assert_eq!([&messages[0]["id"], &messages[0]["due_at"]], [&json!("a"), &json!(due_at)]);
    assert!(messages[1]["due_at"].as_str().unwrap() > in_hours(2).as_str());
}
