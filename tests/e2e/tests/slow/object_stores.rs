//! Tests backups and the archive against MinIO and Azurite. `s3` covers outages and errors, with SeaweedFS.

use std::process::Command;
use std::time::Instant;

use dwell_client::{Client, PublishMessage, QueueSettings};
use dwell_local_cluster::{LocalCluster, LocalClusterOptions};
use dwell_test_s3::OtherStore;
use dwell_test_support::environment::{READY_TIMEOUT, TestCluster, binary, dwell_command, patient, until};
use serde_json::Value;

const QUEUE: &str = "jobs";

/// A repository, and the options with which it is used.
struct Repository {
    store: OtherStore,
    key_file: Option<String>,
}

impl Repository {
    /// Runs a `dwell backup` command that must succeed, and returns its standard output.
    fn run(&self, command: &mut Command) -> String {
        command.envs(self.store.environment.clone()).args(self.key_file.iter().flat_map(|file| ["--key-file", file]));
        let output = tokio::task::block_in_place(|| command.output()).unwrap();
        assert!(output.status.success(), "{command:?}: {}", String::from_utf8_lossy(&output.stderr));
        String::from_utf8(output.stdout).unwrap()
    }

    fn backup(&self, subcommand: &[&str]) -> Value {
        let output =
            self.run(dwell_command().unwrap().args(["--json", "backup"]).args(subcommand).arg(&self.store.url));
        serde_json::from_str(&output).unwrap()
    }

    fn create_backup(&self, cluster: &TestCluster) {
        let server = format!("--server={}", cluster.client_addresses().join(","));
        let unencrypted = self.key_file.is_none().then_some("--allow-unencrypted");
        self.backup(&["create", &server].into_iter().chain(unencrypted).chain(["--to"]).collect::<Vec<_>>());
    }

    async fn start_cluster(&self) -> TestCluster {
        let mut variables: Vec<_> =
            self.store.environment.iter().map(|(name, value)| (*name, value.as_str())).collect();
        variables.extend([("DWELL_ARCHIVE_URL", self.store.url.as_str()), ("DWELL_ARCHIVE_INTERVAL_MS", "200")]);
        variables.push(match &self.key_file {
            Some(file) => ("DWELL_ARCHIVE_KEY_FILE", file),
            None => ("DWELL_ARCHIVE_ALLOW_UNENCRYPTED", "true"),
        });
        TestCluster::start_nodes(1, &variables).await.unwrap()
    }

    /// Restores a new cluster, and returns its number of messages.
    async fn restore(&self, options: &[&str]) -> u64 {
        let directory = tempfile::tempdir().unwrap();
        let cluster = LocalCluster::prepare(LocalClusterOptions::new(binary().unwrap(), 1, directory.path())).unwrap();
        self.run(cluster.node(1).unwrap().restore_command(&self.store.url).args(options));
        cluster.start_all().unwrap();
        cluster.wait_ready(READY_TIMEOUT).await.unwrap();
        Client::connect_with(cluster.client_addresses(), patient()).unwrap().queue_counts(QUEUE).await.unwrap().ready
    }
}

async fn publish_and_archive(cluster: &TestCluster) {
    cluster.client().publish_one(PublishMessage::new(QUEUE, "job")).await.unwrap();
    let start = Instant::now();
    until("the archive catches up", async || {
        start.elapsed().as_secs_f64() > cluster.metric_max("dwell_archive_lag_seconds").await.unwrap() + 1.0
    })
    .await;
}

async fn check(repository: Repository) {
    let cluster = repository.start_cluster().await;
    cluster.client().declare_queue(QUEUE, QueueSettings::default()).await.unwrap();
    for _ in 0..2 {
        publish_and_archive(&cluster).await;
        repository.create_backup(&cluster);
    }
    repository.backup(&["prune", "--keep=1"]);
    cluster.kill_all().await.unwrap();
    cluster.start_all().unwrap();
    cluster.wait_ready(READY_TIMEOUT).await.unwrap();
    publish_and_archive(&cluster).await;
    drop(cluster);

    // Only a store with create-only writes keeps a second cluster out.
    let second = repository.start_cluster().await;
    let is_refused = async || second.metric_max("dwell_archive_errors_total").await.unwrap() > 0.0;
    until("the second cluster is refused", is_refused).await;
    drop(second);

    let verified = repository.backup(&["verify"]);
    let [backup] = &verified["backups"].as_array().unwrap()[..] else { panic!("expected one backup: {verified}") };
    assert_eq!(repository.restore(&["--backup", backup.as_str().unwrap()]).await, 2);
    assert_eq!(repository.restore(&[]).await, 3);
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
#[ignore = "needs MinIO"]
async fn an_unencrypted_repository_on_minio_restores_a_backup_and_the_archive() {
    check(Repository { store: OtherStore::minio().await.unwrap(), key_file: None }).await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
#[ignore = "needs Azurite"]
async fn an_encrypted_repository_on_azurite_restores_a_backup_and_the_archive() {
    let key = tempfile::NamedTempFile::new().unwrap();
    std::fs::write(key.path(), "0123456789abcdef0123456789abcdef").unwrap();
    let key_file = Some(key.path().display().to_string());
    check(Repository { store: OtherStore::azurite().await.unwrap(), key_file }).await;
}
