//! Tests backups and the archive against a real S3 server. It is one test because that server starts slowly.

use std::process::Command;
use std::time::{Duration, Instant};

use dwell_client::{BrowseOptions, Client, MessageState, PublishMessage, QueueSettings, Target};
use dwell_local_cluster::{LocalCluster, LocalClusterOptions};
use dwell_test_s3::{Proxy, S3Server, environment, url};
use dwell_test_support::environment::{READY_TIMEOUT, TestCluster, binary, dwell_command, patient, until};
use futures::TryStreamExt as _;
use tempfile::NamedTempFile;

const QUEUE: &str = "jobs";
const REPOSITORY: &str = "site";

/// An encrypted repository behind a proxy.
struct Bucket {
    server: S3Server,
    proxy: Proxy,
    key: NamedTempFile,
}

impl Bucket {
    async fn start() -> Bucket {
        let server = S3Server::start().await.unwrap();
        let key = NamedTempFile::new().unwrap();
        std::fs::write(key.path(), "0123456789abcdef0123456789abcdef").unwrap();
        Bucket { proxy: Proxy::start(server.address()).await.unwrap(), server, key }
    }

    /// Returns the standard output of a `dwell backup` command, or its standard error if it fails.
    fn run(&self, command: &mut Command) -> Result<String, String> {
        command.envs(environment(self.proxy.address())).arg("--key-file").arg(self.key.path());
        let output = tokio::task::block_in_place(|| command.output()).unwrap();
        match output.status.success() {
            true => Ok(String::from_utf8(output.stdout).unwrap()),
            false => Err(String::from_utf8(output.stderr).unwrap()),
        }
    }

    fn backup(&self, subcommand: &[&str]) -> Result<String, String> {
        self.run(dwell_command().unwrap().arg("backup").args(subcommand).arg(url(REPOSITORY)))
    }

    async fn objects(&self, directory: &str) -> Vec<String> {
        self.server.list(&format!("{REPOSITORY}/{directory}")).await.unwrap()
    }

    /// Starts a cluster that archives to the repository, and declares [`QUEUE`].
    async fn start_cluster(&self, nodes: usize) -> TestCluster {
        let mut variables = environment(self.proxy.address());
        variables.push(("DWELL_ARCHIVE_URL", url(REPOSITORY)));
        variables.push(("DWELL_ARCHIVE_KEY_FILE", self.key.path().display().to_string()));
        let variables: Vec<_> = variables.iter().map(|(name, value)| (*name, value.as_str())).collect();
        let cluster = TestCluster::start_nodes(nodes, &variables).await.unwrap();
        cluster.client().declare_queue(QUEUE, QueueSettings::default()).await.unwrap();
        cluster
    }
}

async fn publish(client: &Client, body: &'static str) -> u64 {
    client.publish_one(PublishMessage::new(QUEUE, body)).await.unwrap().handle.sequence
}

async fn lag_seconds(cluster: &LocalCluster) -> f64 {
    cluster.metric_max("dwell_archive_lag_seconds").await.unwrap()
}

async fn wait_archived(cluster: &LocalCluster) {
    let start = Instant::now();
    until("the archive catches up", async || start.elapsed().as_secs_f64() > lag_seconds(cluster).await + 1.0).await;
}

fn check_setup_errors(bucket: &Bucket) {
    for (location, variable, remedy) in [
        ("s3://absent/site".to_owned(), None, "the bucket `absent` does not exist; create it"),
        (url(REPOSITORY), Some("AWS_ACCESS_KEY_ID"), "check the credentials"),
        (url(REPOSITORY), Some("AWS_SECRET_ACCESS_KEY"), "check the credentials"),
    ] {
        let mut command = dwell_command().unwrap();
        command.envs(environment(bucket.server.address())).envs(variable.map(|name| (name, "wrong")));
        let error = String::from_utf8(command.args(["backup", "list", &location]).output().unwrap().stderr).unwrap();
        assert!(error.contains(remedy) && !error.contains('<'), "{error}");
    }
}

async fn check_backups(bucket: &Bucket, cluster: &TestCluster) {
    let client = cluster.client();
    client.declare_queue("backlog", QueueSettings::default()).await.unwrap();
    for _ in 0..100 {
        // Random bodies cannot be compressed.
        let body: Vec<u8> = (0..10_000).flat_map(|_| rand::random::<[u8; 16]>()).collect();
        client.publish_one(PublishMessage::new("backlog", body)).await.unwrap();
    }
    wait_archived(cluster).await;
    let [first, second] = ["1", "2"].map(|node| {
        let before = bucket.proxy.uploaded_bytes();
        let servers = cluster.client_addresses().join(",");
        bucket.backup(&["create", "--server", &servers, "--node", node, "--to"]).unwrap();
        bucket.proxy.uploaded_bytes() - before
    });
    assert!(second < first / 2, "sent {first} bytes, then {second}");

    let manifests = bucket.objects("backups/manifests").await;
    let listed = || -> Vec<bool> {
        let list = bucket.backup(&["list"]).unwrap();
        manifests.iter().map(|path| list.contains(path.rsplit('/').next().unwrap())).collect()
    };
    assert_eq!(listed(), [true, true]);
    bucket.backup(&["prune", "--keep=1"]).unwrap();
    assert_eq!(listed(), [false, true]);
    bucket.backup(&["verify"]).unwrap();
}

async fn check_restore(bucket: &Bucket, expected: &[&str]) {
    let directory = tempfile::tempdir().unwrap();
    let cluster = LocalCluster::prepare(LocalClusterOptions::new(binary().unwrap(), 1, directory.path())).unwrap();
    let restore = || cluster.node(1).unwrap().restore_command(&url(REPOSITORY));
    let refusal = bucket
        .run(restore().env("DWELL_ARCHIVE_URL", url(REPOSITORY)).env("DWELL_ARCHIVE_KEY_FILE", bucket.key.path()))
        .unwrap_err();
    assert!(refusal.contains("another cluster"), "{refusal}");
    bucket.run(&mut restore()).unwrap();
    cluster.start_all().unwrap();
    cluster.wait_ready(READY_TIMEOUT).await.unwrap();

    let client = Client::connect_with(cluster.client_addresses(), patient()).unwrap();
    let stored = client.browse(QUEUE, MessageState::Ready, BrowseOptions::default().with_bodies(true));
    let bodies: Vec<_> = stored.map_ok(|stored| stored.message.unwrap().body).try_collect().await.unwrap();
    assert_eq!(bodies, expected);
    assert!(client.receive(QUEUE, 1, Duration::ZERO).await.unwrap().is_empty());
    assert!(client.resume_namespace("default").await.unwrap());
    assert_eq!(client.receive(QUEUE, 1, READY_TIMEOUT).await.unwrap().len(), 1);
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "needs SeaweedFS"]
async fn an_encrypted_repository_on_s3_survives_an_outage_and_a_second_cluster() {
    let bucket = Bucket::start().await;
    check_setup_errors(&bucket);
    let cluster = bucket.start_cluster(3).await;
    let client = cluster.client();
    publish(&client, "before the backup").await;
    let recalled = publish(&client, "recalled").await;
    check_backups(&bucket, &cluster).await;

    bucket.proxy.set_reachable(false);
    publish(&client, "during the outage").await;
    client.recall(Target::sequences(QUEUE, [recalled])).await.unwrap();
    until("the lag shows the outage", async || lag_seconds(&cluster).await > 6.0).await;
    bucket.proxy.set_reachable(true);
    wait_archived(&cluster).await;
    assert_eq!(cluster.metric_max("dwell_archive_gaps_total").await.unwrap(), 0.0);
    drop(cluster);

    let second = bucket.start_cluster(1).await;
    publish(&second.client(), "foreign").await;
    until("the second cluster is refused", async || {
        second.metric_max("dwell_archive_errors_total").await.unwrap() > 0.0
    })
    .await;
    check_restore(&bucket, &["before the backup", "during the outage"]).await;

    let chunk = &bucket.objects("backups/chunks").await[0];
    bucket.server.delete(chunk).await.unwrap();
    let error = bucket.backup(&["verify"]).unwrap_err();
    assert!(error.contains(chunk.rsplit('/').next().unwrap()), "{error}");
}
