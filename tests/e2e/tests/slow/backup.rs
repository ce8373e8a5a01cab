//! Tests for backing up a cluster under load and for restoring a backup into a new cluster.

use std::collections::{BTreeMap, BTreeSet};
use std::path::{Path, PathBuf};
use std::process::{Command, Stdio};
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::{Duration, Instant};

use dwell_checker::actor::{body, id_of};
use dwell_client::{
    Client, ConsumeOptions, Delivery, Error, MutationOutcome, NamespaceSettings, PublishMessage, QueueSettings,
    ScheduleDefinition, Target, Transaction,
};
use dwell_local_cluster::{LocalCluster, LocalClusterOptions};
use dwell_test_support::environment::{
    READY_TIMEOUT, STEADY, TIMEOUT, TestCluster, binary, dwell_command, leader_status, now_ms, patient, until,
};
use dwell_test_support::wall_clocks::WallClocks;
use parking_lot::Mutex;
use rustix::process::{Pid, Signal, kill_process};
use serde_json::Value;
use tempfile::TempDir;
use tokio::io::{AsyncBufReadExt as _, BufReader};
use tokio::task::JoinHandle;

/// The queue that holds a backlog. Some of its messages are acknowledged or leased before the backup starts.
const KEPT: &str = "kept";
const KEPT_MESSAGES: u64 = 1_000;
const ACKNOWLEDGED: u64 = 500;
const LEASED: u32 = 10;
/// The queue for messages that become due after the backup but before the restored cluster starts. They must be
/// delivered even if they become due before the backup, which can happen on a slow machine.
const SOON: &str = "soon";
const SOON_MS: u64 = 10_000;
/// The queue whose messages become due while the restored cluster is running.
const LATER: &str = "later";
const LATER_MS: u64 = 25_000;
const DELAYED_MESSAGES: u64 = 300;
/// The queue that receives messages during the backup.
const LOAD: &str = "load";
const PRODUCERS: u64 = 4;
const BATCH: u64 = 5;
/// The queue that the schedule publishes to.
const JOBS: &str = "jobs";
const SCHEDULE: &str = "each-second";
/// The ID of the first message that is published after the backup.
const AFTERWARDS: u64 = 1_000_000;
const BODY_BYTES: usize = 512;
/// The queue's lease timeout. Like the other timeouts in these tests, it is deliberately long.
const LEASE_TIMEOUT: Duration = Duration::from_secs(30);
const WAIT: Duration = Duration::from_secs(60);

/// Runs `dwell backup` and returns its JSON output, or its standard error if it fails.
pub async fn backup<S: AsRef<str>>(arguments: &[S]) -> Result<Value, String> {
    backup_with(&[], arguments).await
}

async fn backup_with<S: AsRef<str>>(environment: &[(&str, &str)], arguments: &[S]) -> Result<Value, String> {
    let mut command = Command::new(binary().unwrap());
    command.envs(environment.iter().copied());
    command.arg("backup").args(arguments.iter().map(AsRef::as_ref)).args(["--output", "json"]);
    let output = tokio::task::spawn_blocking(move || command.output().unwrap()).await.unwrap();
    match output.status.success() {
        true => Ok(serde_json::from_slice(&output.stdout).unwrap()),
        false => Err(String::from_utf8(output.stderr).unwrap()),
    }
}

pub async fn create(to: &Path, server: &[String], node: Option<u64>) -> Result<Value, String> {
    let mut arguments = ["create", "--to", to.to_str().unwrap(), "--server"].map(str::to_owned).to_vec();
    arguments.push(server.join(","));
    arguments.extend(node.into_iter().flat_map(|node| ["--node".to_owned(), node.to_string()]));
    backup(&arguments).await
}

async fn verify(directory: &Path) -> Result<Value, String> {
    backup(&["verify", directory.to_str().unwrap()]).await
}

fn numbered(queue: &str, id: u64) -> PublishMessage {
    PublishMessage::new(queue, body(id, BODY_BYTES))
}

async fn publish(client: &Client, messages: Vec<PublishMessage>) {
    for published in client.publish(messages).await.unwrap() {
        // After a failover, a retried publish may be reported as a duplicate of the earlier attempt, but never as a
        // duplicate of a different message.
        assert_eq!(published.original_state, None);
    }
}

fn id(delivery: &Delivery) -> u64 {
    id_of(&delivery.message.body).unwrap()
}

async fn acknowledge(deliveries: &[Delivery]) {
    // A stalled host can lose the response, and the retry then finds the leases settled.
    let acknowledged = Delivery::ack_all(deliveries).await;
    assert!(matches!(acknowledged, Ok(()) | Err(Error::Unknown(_))), "{acknowledged:?}");
}

/// Drains a queue, waiting for at least `at_least` messages. Returns how often each message was requeued
/// without using an attempt, by ID.
async fn take_all(client: &Client, queue: &str, at_least: usize) -> BTreeMap<u64, u32> {
    let mut taken = BTreeMap::new();
    loop {
        let wait = if taken.len() < at_least { WAIT } else { Duration::ZERO };
        let deliveries = client.receive(queue, 200, wait).await.unwrap();
        if deliveries.is_empty() {
            return taken;
        }
        for delivery in &deliveries {
            assert_eq!(taken.insert(id(delivery), delivery.requeued_count), None, "{queue}: duplicate delivery");
        }
        acknowledge(&deliveries).await;
    }
}

/// Background producers that publish until they are stopped.
struct Load {
    /// The first message ID, send time and confirm time of each batch.
    batches: Arc<Mutex<Vec<(u64, Instant, Instant)>>>,
    stop: Arc<AtomicBool>,
    tasks: Vec<JoinHandle<()>>,
}

impl Load {
    fn start(client: &Client) -> Load {
        let batches = Arc::new(Mutex::new(Vec::new()));
        let stop = Arc::new(AtomicBool::new(false));
        let tasks = (0..PRODUCERS).map(|producer| {
            let client = client.clone();
            let batches = batches.clone();
            let stop = stop.clone();
            tokio::spawn(async move {
                let firsts = (producer * BATCH..).step_by((PRODUCERS * BATCH) as usize);
                for first in firsts.take_while(|_| !stop.load(Ordering::Relaxed)) {
                    let sent = Instant::now();
                    publish(&client, (first..first + BATCH).map(|id| numbered(LOAD, id)).collect()).await;
                    batches.lock().push((first, sent, Instant::now()));
                }
            })
        });
        Load { tasks: tasks.collect(), batches, stop }
    }

    fn confirmed(&self) -> usize {
        self.batches.lock().len() * BATCH as usize
    }

    /// Returns the IDs of the messages whose send and confirm times satisfy `predicate`.
    fn ids(&self, predicate: impl Fn(Instant, Instant) -> bool) -> BTreeSet<u64> {
        let batches = self.batches.lock();
        let selected = batches.iter().filter(|(_, sent, confirmed)| predicate(*sent, *confirmed));
        selected.flat_map(|(first, ..)| *first..*first + BATCH).collect()
    }

    /// Returns the longest period between `from` and `to` in which no publish was confirmed.
    fn longest_gap(&self, from: Instant, to: Instant) -> Duration {
        let batches = self.batches.lock();
        let mut at: Vec<Instant> = batches.iter().map(|(.., confirmed)| (*confirmed).clamp(from, to)).collect();
        at.extend([from, to]);
        at.sort_unstable();
        at.windows(2).map(|pair| pair[1] - pair[0]).max().unwrap()
    }

    async fn end(&mut self) {
        self.stop.store(true, Ordering::Relaxed);
        for task in self.tasks.drain(..) {
            task.await.unwrap();
        }
    }
}

/// The due times of the delayed messages.
struct Due {
    soon_ms: u64,
    later_ms: u64,
}

async fn fill(client: &Client) -> Due {
    for queue in [KEPT, SOON, LATER, LOAD, JOBS] {
        let settings = QueueSettings::default().lease_timeout(LEASE_TIMEOUT);
        client.declare_queue(queue, settings).await.unwrap();
    }
    for first in (0..KEPT_MESSAGES).step_by(500) {
        publish(client, (first..first + 500).map(|id| numbered(KEPT, id)).collect()).await;
    }
    let mut acknowledged = 0;
    while acknowledged < ACKNOWLEDGED {
        let deliveries = client.receive(KEPT, 100, WAIT).await.unwrap();
        acknowledge(&deliveries).await;
        acknowledged += deliveries.len() as u64;
    }
    publish(client, vec![numbered(KEPT, KEPT_MESSAGES).dedupe_id("once")]).await;
    let every = ScheduleDefinition::every(Duration::from_secs(1)).message(PublishMessage::new(JOBS, "job"));
    client.declare_schedule(SCHEDULE, every).await.unwrap();
    let due = Due { soon_ms: now_ms() + SOON_MS, later_ms: now_ms() + LATER_MS };
    for (queue, due_ms) in [(SOON, due.soon_ms), (LATER, due.later_ms)] {
        let delayed = (0..DELAYED_MESSAGES).map(|id| numbered(queue, id).due_at_ms(due_ms as i64));
        publish(client, delayed.collect()).await;
    }
    due
}

/// An empty, unstarted cluster to restore a backup into.
pub struct Fresh {
    pub cluster: LocalCluster,
    environment: &'static [(&'static str, &'static str)],
    _directory: TempDir,
}

impl Fresh {
    pub fn new(nodes: usize) -> Fresh {
        Fresh::with_environment(nodes, &[])
    }

    /// Like [`Fresh::new`], with additional environment variables for the nodes and for restores.
    pub fn with_environment(nodes: usize, environment: &'static [(&str, &str)]) -> Fresh {
        let directory = TempDir::with_prefix("dwell-restored-").unwrap();
        let mut options = LocalClusterOptions::new(binary().unwrap(), nodes, directory.path());
        options.ready_timeout = READY_TIMEOUT;
        options.environment.extend(TIMEOUT.iter().chain(environment).map(|(name, value)| (name.into(), value.into())));
        Fresh { cluster: LocalCluster::prepare(options).unwrap(), environment, _directory: directory }
    }

    pub async fn restore(&self, from: &Path, node: u64) -> Result<Value, String> {
        self.restore_with(from, node, &[]).await
    }

    /// Like [`Fresh::restore`], with additional command-line flags.
    pub async fn restore_with(&self, from: &Path, node: u64, flags: &[&str]) -> Result<Value, String> {
        let data = self.data(node);
        let mut arguments = ["restore", from.to_str().unwrap(), "--data-dir", data.to_str().unwrap(), "--node-id"]
            .map(str::to_owned)
            .to_vec();
        arguments.push(node.to_string());
        arguments.extend(flags.iter().copied().map(str::to_owned));
        for member in self.cluster.nodes() {
            let id = member.id();
            let peer = member.peer_address();
            let client = member.client_address();
            arguments.extend(["--member".to_owned(), format!("{id}={peer},{client}")]);
        }
        backup_with(self.environment, &arguments).await
    }

    fn data(&self, node: u64) -> PathBuf {
        self.cluster.node(node).unwrap().data_directory()
    }

    pub async fn start(&self) -> Client {
        self.cluster.start_all().unwrap();
        self.cluster.wait_ready(READY_TIMEOUT).await.unwrap();
        Client::connect_with(self.cluster.client_addresses(), patient()).unwrap()
    }

    /// Starts the nodes and resumes every namespace that is paused.
    pub async fn start_and_resume(&self) -> Client {
        let client = self.start().await;
        for namespace in client.list_namespaces().await.unwrap() {
            client.resume_namespace(namespace.name.as_str()).await.unwrap();
        }
        client
    }
}

/// Returns the entries of a directory, or none if it does not exist.
pub fn files_in(directory: &Path) -> Vec<PathBuf> {
    std::fs::read_dir(directory).into_iter().flatten().map(|entry| entry.unwrap().path()).collect()
}

/// Checks that a restore is refused if a chunk or the manifest is corrupt or truncated. Each error must name the object,
/// and nothing may be restored.
async fn check_incomplete_backups_are_refused(directory: &Path, fresh: &Fresh) {
    for kind in ["backups/chunks", "backups/manifests"] {
        let object = files_in(&directory.join(kind)).remove(0);
        let name = object.file_name().unwrap().to_str().unwrap();
        let whole = std::fs::read(&object).unwrap();
        let mut flipped = whole.clone();
        flipped[whole.len() / 2] ^= 0x10;
        for corrupt in [flipped, whole[..whole.len() - 1].to_vec()] {
            std::fs::write(&object, corrupt).unwrap();
            for refused in [verify(directory).await.unwrap_err(), fresh.restore(directory, 1).await.unwrap_err()] {
                assert!(refused.contains(name), "{name}: {refused}");
            }
            assert!(files_in(&fresh.data(1)).is_empty(), "the failed restore left files behind");
        }
        std::fs::write(&object, whole).unwrap();
    }
    assert_eq!(verify(directory).await.unwrap()["outcome"], "intact");
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_restored_cluster_has_everything_confirmed_before_the_backup() {
    let old = TestCluster::start(&STEADY).await.unwrap();
    let client = old.client();
    let due = fill(&client).await;
    let mut load = Load::start(&client);
    let before = Instant::now();
    until("the load", async || load.confirmed() > 500 && before.elapsed() > Duration::from_secs(1)).await;
    let leased: BTreeSet<u64> = client.receive(KEPT, LEASED, WAIT).await.unwrap().iter().map(id).collect();
    assert_eq!(leased.len(), LEASED as usize);

    let directory = TempDir::with_prefix("dwell-backup-").unwrap();
    let to = directory.path().join("monday");
    let started = Instant::now();
    let made = create(&to, &old.client_addresses(), None).await.unwrap();
    let ended = Instant::now();
    let published_meanwhile = load.ids(|_, confirmed| (started..ended).contains(&confirmed)).len();
    assert!(published_meanwhile > 0, "publishing should continue during the backup");
    println!(
        "backup of {} bytes, took {:?}; {published_meanwhile} messages confirmed during the \
         backup, longest confirm gap {:?} ({:?} in an equal period before it)",
        made["bytes"],
        ended - started,
        load.longest_gap(started, ended),
        load.longest_gap(started - (ended - started).min(started - before), started),
    );
    check_created(&old, &directory, &made, started).await;
    // These later changes must not appear in the backup.
    publish(&client, (0..100).map(|id| numbered(KEPT, AFTERWARDS + id)).collect()).await;
    acknowledge(&client.receive(KEPT, 100, WAIT).await.unwrap()).await;
    load.end().await;
    let old_id = leader_status(&client).await.cluster_id;
    old.kill_all().await.unwrap();
    drop(client);

    let fresh = Fresh::with_environment(3, &STEADY);
    check_incomplete_backups_are_refused(&to, &fresh).await;
    // Let the messages in `SOON` become due while no cluster is running.
    tokio::time::sleep(Duration::from_millis(due.soon_ms.saturating_sub(now_ms()))).await;
    let restoring = Instant::now();
    for node in 1..=3 {
        let restored = fresh.restore(&to, node).await.unwrap();
        assert_eq!((&restored["outcome"], &restored["recovery_point"]), (&"restored".into(), &made["recovery_point"]));
    }
    let refused = fresh.restore(&to, 2).await.unwrap_err();
    assert!(refused.contains("is not empty"), "second restore: {refused}");
    let client = fresh.start_and_resume().await;
    println!("three nodes were restored and ready in {:?}", restoring.elapsed());

    check_times(&client, &due).await;
    check_kept(&client, &leased).await;
    check_load(&client, &load, started, ended).await;
    check_cluster(&fresh, &client, &old_id).await;
}

/// Checks the metrics of a new backup. Also checks that the leader can create a backup, and that the
/// command rejects an unknown node.
async fn check_created(old: &LocalCluster, directory: &TempDir, made: &Value, started: Instant) {
    let leader = old.leader(READY_TIMEOUT).await.unwrap();
    let has_sent = async |node: u64| {
        let (_, text) = old.node(node).unwrap().http_get("/metrics").await.unwrap();
        text.contains("dwell_backups_total{outcome=\"completed\"} 1")
    };
    let mut from = leader;
    until("a node has counted the backup", async || {
        from = from % 3 + 1;
        has_sent(from).await
    })
    .await;
    assert_ne!(from, leader, "a follower should create the backup");
    create(&directory.path().join("from-leader"), &old.client_addresses(), Some(leader)).await.unwrap();
    until("the leader has counted its backup", async || has_sent(leader).await).await;
    let refused = create(&directory.path().join("from-nobody"), &old.client_addresses(), Some(99)).await.unwrap_err();
    assert!(refused.contains("node 99 is not a member"), "{refused}");
    let (_, text) = old.node(from).unwrap().http_get("/metrics").await.unwrap();
    let value = |series: &str| -> f64 {
        let line = text.lines().find_map(|line| line.strip_prefix(series)).unwrap_or_else(|| panic!("no {series}"));
        line.trim().parse().unwrap()
    };
    assert!(value("dwell_backups_total{outcome=\"completed\"}") >= 1.0);
    assert!(value("dwell_backup_bytes_total") >= made["bytes"].as_f64().unwrap());
    assert!(value("dwell_backup_last_duration_seconds") > 0.0);
    let age_s = now_ms() as f64 / 1000.0 - value("dwell_backup_last_timestamp_seconds{outcome=\"completed\"}");
    assert!((0.0..=started.elapsed().as_secs_f64()).contains(&age_s), "{age_s} s ago");
}

/// Checks that the restored cluster delivers exactly the unacknowledged messages, including those that were leased
/// during the backup.
async fn check_kept(client: &Client, leased: &BTreeSet<u64>) {
    let again = client.publish_one(numbered(KEPT, AFTERWARDS).dedupe_id("once")).await.unwrap();
    assert!(again.duplicate, "the dedupe ID should be restored");
    let kept = take_all(client, KEPT, (KEPT_MESSAGES + 1 - ACKNOWLEDGED) as usize).await;
    assert_eq!(kept.keys().copied().collect::<BTreeSet<_>>(), (ACKNOWLEDGED..=KEPT_MESSAGES).collect());
    let returned: BTreeSet<u64> = kept.iter().filter(|(_, returns)| **returns > 0).map(|(id, _)| *id).collect();
    assert_eq!(returned, *leased, "messages leased during the backup should be redelivered");
    println!("{} of {} messages, {} leased at backup time: none lost", kept.len(), KEPT_MESSAGES + 1, returned.len());
}

/// Checks that the backup includes all messages confirmed before the backup started, and no messages sent after it
/// finished.
async fn check_load(client: &Client, load: &Load, started: Instant, ended: Instant) {
    let confirmed_before = load.ids(|_, confirmed| confirmed < started);
    let restored: BTreeSet<u64> = take_all(client, LOAD, confirmed_before.len()).await.into_keys().collect();
    let lost: Vec<u64> = confirmed_before.difference(&restored).copied().collect();
    assert!(lost.is_empty(), "lost messages that were confirmed before the backup: {lost:?}");
    let late: Vec<u64> = load.ids(|sent, _| sent > ended).intersection(&restored).copied().collect();
    assert!(late.is_empty(), "restored messages that were sent after the backup: {late:?}");
    println!(
        "load: {} messages confirmed before the backup began, {} restored, {} published in total: none lost",
        confirmed_before.len(),
        restored.len(),
        load.confirmed()
    );
}

/// Checks that overdue messages are delivered immediately, that delayed messages keep their due times, and that the
/// schedule keeps firing.
async fn check_times(client: &Client, due: &Due) {
    let started = Instant::now();
    let soon = take_all(client, SOON, DELAYED_MESSAGES as usize).await;
    assert_eq!(soon.len() as u64, DELAYED_MESSAGES);
    println!("overdue messages were received within {:?}", started.elapsed());
    let fired = client.describe_schedule(SCHEDULE, 1).await.unwrap().schedule.unwrap().fired;
    let mut received = BTreeSet::new();
    let ahead_ms = due.later_ms.saturating_sub(now_ms());
    while (received.len() as u64) < DELAYED_MESSAGES {
        let deliveries = client.receive(LATER, 100, WAIT).await.unwrap();
        let at_ms = now_ms();
        assert!(at_ms >= due.later_ms, "{} ms early", due.later_ms - at_ms);
        assert!(!deliveries.is_empty(), "received only {} messages", received.len());
        received.extend(deliveries.iter().map(id));
        acknowledge(&deliveries).await;
    }
    let late_ms = now_ms() - due.later_ms;
    println!(
        "delayed messages: restored {ahead_ms} ms before the due time, all received {late_ms} ms after it, none early"
    );
    let fires = async || client.describe_schedule(SCHEDULE, 1).await.unwrap().schedule.unwrap().fired >= fired + 3;
    until("the schedule fires", fires).await;
}

/// Checks that the restored cluster has a new ID and identical replicas, and that it survives a failover and a full
/// restart.
async fn check_cluster(fresh: &Fresh, client: &Client, old_id: &str) {
    let statuses = fresh.cluster.statuses().await;
    let ids: BTreeSet<&str> = statuses.iter().map(|status| status.cluster_id.as_str()).collect();
    assert!(statuses.len() == 3 && ids.len() == 1 && !ids.contains(old_id) && !ids.contains(""), "{ids:?}");
    assert!(statuses[0].members.iter().all(|member| member.voter && member.holds_data), "{:?}", statuses[0].members);
    let digest = client.digest().await.unwrap();
    assert!(digest.is_equal(), "{digest:?}");
    let leader = fresh.cluster.leader(READY_TIMEOUT).await.unwrap();
    fresh.cluster.node(leader).unwrap().kill().await.unwrap();
    publish(client, vec![numbered(KEPT, AFTERWARDS)]).await;
    fresh.cluster.kill_all().await.unwrap();
    let client = fresh.start_and_resume().await;
    let kept = take_all(&client, KEPT, 1).await;
    assert_eq!(kept.into_keys().collect::<Vec<_>>(), [AFTERWARDS]);
    let digest = client.digest().await.unwrap();
    assert!(digest.is_equal(), "{digest:?}");
}

/// Creates a backup of a single-node cluster that holds 100 messages.
async fn small_backup(to: &Path) {
    let old = TestCluster::start_nodes(1, &[]).await.unwrap();
    let client = old.client();
    client.declare_queue(KEPT, QueueSettings::default()).await.unwrap();
    publish(&client, (0..100).map(|id| numbered(KEPT, id)).collect()).await;
    create(to, &old.client_addresses(), None).await.unwrap();
    old.kill_all().await.unwrap();
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_backup_of_one_namespace_is_retried() {
    let cluster = TestCluster::start_nodes(1, &[]).await.unwrap();
    let directory = TempDir::new().unwrap();
    cluster.kill_all().await.unwrap();
    let mut command = tokio::process::Command::from(dwell_command().unwrap());
    command.args(["backup", "create", "--namespace", "default", "--timeout", "2s", "--to"]).arg(directory.path());
    command.env("DWELL_SERVER", &cluster.client_addresses()[0]).stderr(Stdio::piped()).kill_on_drop(true);
    let mut process = command.spawn().unwrap();
    let mut log = BufReader::new(process.stderr.take().unwrap()).lines();
    assert!(log.next_line().await.unwrap().unwrap().ends_with("retrying"));

    // A slow start must not use up the attempts.
    let pid = Pid::from_raw(process.id().unwrap().cast_signed()).unwrap();
    kill_process(pid, Signal::STOP).unwrap();
    cluster.start_all().unwrap();
    cluster.wait_ready(READY_TIMEOUT).await.unwrap();
    kill_process(pid, Signal::CONT).unwrap();
    assert!(process.wait().await.unwrap().success());
    verify(directory.path()).await.unwrap();
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_restored_single_node_accepts_new_members() {
    let directory = TempDir::with_prefix("dwell-backup-").unwrap();
    let to = directory.path().join("one");
    small_backup(&to).await;
    let mut fresh = Fresh::new(1);
    fresh.restore(&to, 1).await.unwrap();
    let client = fresh.start_and_resume().await;
    let added = fresh.cluster.add_node().unwrap();
    let node = fresh.cluster.node(added).unwrap();
    node.start().unwrap();
    until("the new node responds", async || node.status().await.is_ok()).await;
    client.add_member(added, node.peer_address(), node.client_address(), WAIT).await.unwrap();
    assert!(client.digest().await.unwrap().is_equal());
    let kept = take_all(&client, KEPT, 100).await;
    assert_eq!(kept.into_keys().collect::<Vec<_>>(), (0..100).collect::<Vec<_>>());
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_client_outlives_two_restores_and_its_old_ids_match_nothing_new() {
    let directory = TempDir::with_prefix("dwell-backup-").unwrap();
    let to = directory.path().join("one");
    let fresh = Fresh::new(1);
    let client = fresh.start_and_resume().await;
    for queue in [KEPT, LATER, JOBS] {
        client.declare_queue(queue, QueueSettings::default()).await.unwrap();
    }
    let saved = client.publish_one(numbered(LATER, 0)).await.unwrap().handle;
    publish(&client, vec![numbered(KEPT, 0), numbered(JOBS, 0)]).await;
    let mut leases = client.receive(KEPT, 1, WAIT).await.unwrap();
    let mut consumer = client.consume(JOBS, ConsumeOptions::default()).await.unwrap();
    leases.push(consumer.next().await.unwrap().unwrap());
    create(&to, &fresh.cluster.client_addresses(), None).await.unwrap();

    let mut lost = Vec::new();
    for restores in 0..=2 {
        // A publish uses a stream, and a transaction is a unary call. Each has its own producer.
        let mut new = client.transact(Transaction::new().publish(numbered(LATER, 1))).await.unwrap();
        new.push(client.publish_one(numbered(LATER, 2)).await.unwrap());
        for handle in &lost {
            assert_eq!(client.recall(Target::handle(handle)).await.unwrap().outcome(), MutationOutcome::Gone);
        }
        // The message was ready, so a restore may have lost its delivery.
        let removed = if restores == 0 { MutationOutcome::Done } else { MutationOutcome::RetryCancelled };
        assert_eq!(client.recall(Target::handle(&saved)).await.unwrap().outcome(), removed);
        assert_eq!(client.queue_counts(LATER).await.unwrap().ready, 2);
        lost.extend(new.into_iter().map(|published| published.handle));
        if restores == 2 {
            break;
        }

        fresh.cluster.kill_all().await.unwrap();
        std::fs::remove_dir_all(fresh.data(1)).unwrap();
        fresh.restore(&to, 1).await.unwrap();
        fresh.start_and_resume().await;
        let mut new = client.receive(KEPT, 1, WAIT).await.unwrap();
        new.push(tokio::time::timeout(WAIT, consumer.next()).await.unwrap().unwrap().unwrap());
        assert_eq!(new.len(), 2);
        for old in std::mem::replace(&mut leases, new) {
            let acked = old.ack().await;
            assert!(matches!(acked, Err(Error::LeaseLost)), "{acked:?}");
        }
    }
    for lease in leases {
        lease.ack().await.unwrap();
    }

    let shop = client.with_namespace("shop");
    let mut handles = Vec::new();
    for _ in 0..2 {
        client.create_namespace("shop", NamespaceSettings::default().replicas(1)).await.unwrap();
        shop.declare_queue(KEPT, QueueSettings::default()).await.unwrap();
        handles.push(shop.publish_one(numbered(KEPT, 0)).await.unwrap().handle);
        client.delete_namespace("shop").await.unwrap();
    }
    assert_ne!(handles[0], handles[1], "a namespace must not reuse the handles of a deleted one");
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn an_unrestored_member_reports_it_and_can_be_restored_later() {
    let directory = TempDir::with_prefix("dwell-backup-").unwrap();
    let to = directory.path().join("one");
    small_backup(&to).await;
    let fresh = Fresh::new(3);
    for node in [1, 2] {
        fresh.restore(&to, node).await.unwrap();
        fresh.cluster.node(node).unwrap().start().unwrap();
    }
    fresh.cluster.wait_ready(READY_TIMEOUT).await.unwrap();
    let forgotten = fresh.cluster.node(3).unwrap();
    forgotten.start().unwrap();
    until("the node without data exits", async || forgotten.check_alive().is_err()).await;
    let log = std::fs::read_to_string(forgotten.log_path()).unwrap();
    assert!(log.contains("cannot safely rejoin cluster"), "{log}");
    std::fs::remove_dir_all(fresh.data(3)).unwrap();
    fresh.restore(&to, 3).await.unwrap();
    let client = fresh.start_and_resume().await;
    assert!(client.digest().await.unwrap().is_equal());
    assert_eq!(take_all(&client, KEPT, 100).await.len(), 100);
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_partially_restored_data_directory_is_rejected() {
    let directory = TempDir::with_prefix("dwell-backup-").unwrap();
    let to = directory.path().join("one");
    small_backup(&to).await;
    let fresh = Fresh::new(1);
    std::fs::create_dir_all(fresh.data(1).join("restoring")).unwrap();
    let node = fresh.cluster.node(1).unwrap();
    node.start().unwrap();
    until("the node exits", async || node.check_alive().is_err()).await;
    let log = std::fs::read_to_string(node.log_path()).unwrap();
    assert!(log.contains("empty the directory and restore again"), "{log}");
    fresh.restore(&to, 1).await.unwrap();
    let client = fresh.start_and_resume().await;
    assert_eq!(take_all(&client, KEPT, 100).await.len(), 100);
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
#[ignore = "needs libfaketime: `make test-cluster`"]
async fn setting_cluster_time_repairs_a_backup_with_a_future_clock() {
    const DAYS_399_MS: i64 = 399 * 86_400_000;
    let clocks = WallClocks::new().unwrap();
    let old = clocks.start_wrong(1, 400 * 86_400_000).await.unwrap();
    let client = old.client();
    client.declare_queue(SOON, QueueSettings::default()).await.unwrap();
    publish(&client, vec![numbered(SOON, 1).delay(Duration::from_secs(3600))]).await;
    let directory = TempDir::with_prefix("dwell-backup-").unwrap();
    let to = directory.path().join("ahead");
    create(&to, &old.client_addresses(), None).await.unwrap();
    old.kill_all().await.unwrap();

    let fresh = Fresh::new(3);
    for node in 1..=3 {
        fresh.restore(&to, node).await.unwrap();
    }
    let client = fresh.start_and_resume().await;
    let mut seen = None;
    until("the clocks agree", async || {
        seen = leader_status(&client).await.clock.filter(|clock| clock.error_us.is_some());
        seen.is_some()
    })
    .await;
    let seen = seen.unwrap();
    assert!(seen.error_us() < -DAYS_399_MS * 1000, "cluster time should resume from the backup: {seen:?}");
    let done = client.set_cluster_time(None, &seen).await.unwrap();
    assert!(done.after_ms < done.before_ms - DAYS_399_MS, "{done:?}");

    let due_ms = now_ms() + 3000;
    publish(&client, vec![numbered(SOON, 2).due_at_ms(due_ms as i64)]).await;
    let deliveries = client.receive(SOON, 10, WAIT).await.unwrap();
    assert_eq!(deliveries.iter().map(id).collect::<Vec<_>>(), [2], "the restored message is not due for 400 days");
    // Allow a margin of error. Clocks within 250 ms of each other are considered to agree, and cluster time can be off
    // by up to half the network round-trip time.
    assert!(now_ms() + 250 >= due_ms, "{} ms early", due_ms - now_ms());
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_backup_that_was_encrypted_with_another_key_is_not_restored() {
    let directory = TempDir::with_prefix("dwell-backup-").unwrap();
    let [to, data, right, wrong] =
        ["backup", "data", "right", "wrong"].map(|name| directory.path().join(name).display().to_string());
    std::fs::write(&right, "r".repeat(32)).unwrap();
    std::fs::write(&wrong, "w".repeat(32)).unwrap();
    let cluster = TestCluster::start_nodes(1, &[]).await.unwrap();
    let client = cluster.client();
    client.declare_queue(KEPT, QueueSettings::default()).await.unwrap();
    backup(&["create", "--to", &to, "--key-file", &right, "--server", &cluster.client_addresses()[0]]).await.unwrap();
    for command in [&["verify", &to][..], &["restore", &to, "--data-dir", &data]] {
        let refused = backup(&[command, &["--key-file", &wrong]].concat()).await.unwrap_err();
        assert!(refused.contains("different key") && !Path::new(&data).exists(), "{refused}");
        backup(&[command, &["--key-file", &right]].concat()).await.unwrap();
    }
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_single_node_is_restored_with_the_addresses_from_its_flags() {
    let directory = TempDir::with_prefix("dwell-backup-").unwrap();
    let to = directory.path().to_str().unwrap();
    let cluster = TestCluster::start_nodes(1, &[]).await.unwrap();
    cluster.client().declare_queue(KEPT, QueueSettings::default()).await.unwrap();
    backup(&["create", "--to", to, "--server", &cluster.client_addresses()[0]]).await.unwrap();

    let fresh = Fresh::new(1);
    let node = fresh.cluster.node(1).unwrap();
    let data = fresh.data(1).display().to_string();
    let peer = node.peer_address().to_string();
    let client = node.client_address().to_string();
    backup(&["restore", to, "--data-dir", &data, "--peer-address", &peer, "--client-address", &client]).await.unwrap();

    let members = leader_status(&fresh.start_and_resume().await).await.members;
    let recorded: Vec<_> = members.into_iter().map(|member| (member.peer_address, member.client_address)).collect();
    assert_eq!(recorded, [(peer, client)]);
}
