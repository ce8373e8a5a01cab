//! `dwell cluster time advance` on a test server. The SDKs test it with their workers and with push.

use std::process::Stdio;
use std::time::Duration;

use dwell_client::{Client, ConsumeOptions, NamespaceSettings, PublishMessage, QueueSettings};
use dwell_test_support::environment::{READY_TIMEOUT, binary, patient};
use tempfile::TempDir;
use tokio::io::{AsyncBufReadExt as _, BufReader};
use tokio::process::{Child, Command};

use crate::command_line::Shell;

/// A running `dwell test-server`, which is killed on drop.
pub struct TestServer {
    pub address: String,
    _process: Child,
    _directory: TempDir,
}

impl TestServer {
    pub async fn start() -> TestServer {
        let directory = tempfile::tempdir().unwrap();
        let mut command = Command::new(binary().unwrap());
        command.arg("test-server").env("TMPDIR", directory.path()).stdout(Stdio::piped()).kill_on_drop(true);
        let mut process = command.spawn().unwrap();

        let mut lines = BufReader::new(process.stdout.take().unwrap()).lines();
        loop {
            if let Some((_, address)) = lines.next_line().await.unwrap().unwrap().split_once("DWELL_SERVER=") {
                return TestServer { address: address.to_owned(), _process: process, _directory: directory };
            }
        }
    }

    pub fn client(&self) -> Client {
        Client::connect_with([self.address.clone()], patient()).unwrap()
    }

    pub fn shell(&self) -> Shell {
        Shell { servers: vec![self.address.clone()] }
    }
}

/// Returns the command line of an advance that tolerates a busy machine.
pub fn advance(arguments: &str) -> String {
    format!("cluster time advance {arguments} --timeout {}s", READY_TIMEOUT.as_secs())
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_chain_of_jobs_keeps_up_with_the_clock_across_partitions() {
    let server = TestServer::start().await;
    let mut settings = NamespaceSettings::default();
    settings.partitions = 3;
    server.client().create_namespace("shop", settings).await.unwrap();
    let shop = server.client().with_namespace("shop");
    shop.declare_queue("jobs", QueueSettings::default()).await.unwrap();

    // Each job publishes the next under another key. Every third has a delay.
    let job = |number: u64| {
        let delay = Duration::from_secs(if number.is_multiple_of(3) { 3600 } else { 0 });
        PublishMessage::new("jobs", "").message_id(number.to_string()).delay(delay)
    };
    shop.publish_one(job(1)).await.unwrap();
    let mut consumer = shop.consume("jobs", ConsumeOptions::default()).await.unwrap();
    let worker = async {
        while let Some(Ok(delivery)) = consumer.next().await {
            let number: u64 = delivery.message.message_id.parse().unwrap();
            shop.publish_one(job(number + 1)).await.unwrap();
            delivery.ack().await.unwrap();
        }
    };

    let shell = server.shell();
    let line = advance("4h --wait-for jobs --namespace shop");
    tokio::select! {
        () = worker => panic!("the worker has stopped"),
        _ = shell.run_ok(&line) => {}
    }
    let waiting = shell.query("list jobs --namespace shop").await;
    assert_eq!(Vec::from_iter(waiting.iter().map(|job| &job["id"])), ["15"]);
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn only_work_that_could_run_holds_up_the_clock() {
    let server = TestServer::start().await;
    let shell = server.shell();
    for line in ["queue declare jobs", "publish jobs --body one", &advance("1h")] {
        shell.run_ok(line).await;
    }

    shell.run_failing(&advance("1h --wait-for job"), "`job` does not exist").await;
    // No worker takes the message.
    let (code, _, error) = shell.run("cluster time advance 1h --wait-for jobs --timeout 1s").await;
    assert_eq!(code, Some(1), "{error}");

    shell.run_ok("queue pause jobs").await;
    shell.run_ok(&advance("1h --wait-for jobs")).await;
}
