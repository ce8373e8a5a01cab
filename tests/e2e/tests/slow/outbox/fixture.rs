//! A node, a PostgreSQL server with an outbox, and relay processes.

use std::process::{ExitStatus, Output, Stdio};

use dwell_client::{BrowseOptions, Client, MessageState, QueueSettings, StoredMessage};
use dwell_local_cluster::{free_ports, http_get};
use dwell_test_postgres::{Postgres, Session};
use dwell_test_support::environment::{READY_TIMEOUT, TestCluster, dwell_command, until};
use futures::TryStreamExt as _;
use rustix::process::{Pid, Signal, kill_process};
use tempfile::TempDir;
use tokio::io::{AsyncBufReadExt as _, BufReader};
use tokio::process::{Child, Command};

use crate::command_line::Shell;

/// A change to the journal, given as its trigger condition.
pub type Step = &'static str;
pub const BEGIN: Step = "NEW.row_ids IS NOT NULL";
pub const FINISH: Step = "NEW.row_ids IS NULL";

const RELAY_SESSIONS: &str = "pg_stat_activity WHERE application_name = 'dwell-outbox'";

pub struct Fixture {
    pub cluster: TestCluster,
    pub client: Client,
    pub postgres: Postgres,
    /// Additional environment variables for relays.
    pub environment: Vec<(&'static str, &'static str)>,
    session: Session,
}

impl Fixture {
    /// Starts both servers, and creates the outbox and the queue `q`.
    pub async fn start() -> Fixture {
        let cluster = TestCluster::start_nodes(1, &[]).await.unwrap();
        Fixture::around(cluster.client(), cluster).await
    }

    /// Like [`Fixture::start`], but with a running cluster.
    pub async fn around(client: Client, cluster: TestCluster) -> Fixture {
        let postgres = Postgres::start().unwrap();
        let session = postgres.session().unwrap();
        let fixture = Fixture { client, session, cluster, postgres, environment: Vec::new() };
        fixture.client.declare_queue("q", QueueSettings::default()).await.unwrap();
        fixture.run(&["init", "--apply"]).await.unwrap();
        fixture
    }

    fn command(&self, arguments: &[&str]) -> Command {
        let mut command = Command::from(dwell_command().unwrap());
        command.env("DWELL_SERVER", self.cluster.client_addresses().join(",")).envs(self.environment.clone());
        command.env("DWELL_OUTBOX_DATABASE_URL", self.postgres.url()).arg("outbox").args(arguments).kill_on_drop(true);
        command
    }

    /// Runs `dwell outbox`, and returns its standard error if it fails.
    pub async fn run(&self, arguments: &[&str]) -> Result<(), String> {
        let output = tokio::time::timeout(READY_TIMEOUT, self.command(arguments).output()).await;
        let Output { status, stderr, .. } = output.unwrap().unwrap();
        if status.success() { Ok(()) } else { Err(String::from_utf8(stderr).unwrap()) }
    }

    pub async fn drain(&self) {
        self.run(&["--until-empty"]).await.unwrap();
    }

    /// Runs `dwell outbox --until-empty`, and holds the active relay's lock until that has failed to take it.
    pub async fn drain_after_standing_by(&mut self) -> ExitStatus {
        self.sql("SELECT pg_advisory_lock(hashtext('dwell_outbox'), 'dwell.outbox'::regclass::integer)");
        let mut process = self.command(&["--until-empty"]).stderr(Stdio::piped()).spawn().unwrap();
        let mut log = BufReader::new(process.stderr.take().unwrap()).lines();
        let exit = async {
            while !log.next_line().await.unwrap().unwrap().contains("standing by") {}
            self.sql("SELECT pg_advisory_unlock_all()");
            process.wait().await.unwrap()
        };
        tokio::time::timeout(READY_TIMEOUT, exit).await.unwrap()
    }

    pub async fn back_up(&self) -> TempDir {
        let backup = tempfile::tempdir().unwrap();
        self.shell().run_ok(&format!("backup create --to {}", backup.path().display())).await;
        backup
    }

    /// Restores `backup` as a paused namespace, which the client and later relays then use.
    pub async fn switch_to_restore(&mut self, backup: &TempDir, namespace: &'static str) {
        let from = backup.path().display();
        let command = format!("namespace restore {namespace} --source default --replicas 1 --from {from}");
        self.shell().run_ok(&command).await;
        self.environment = vec![("DWELL_NAMESPACE", namespace)];
        self.client = self.client.with_namespace(namespace);
    }

    pub fn shell(&self) -> Shell {
        Shell { servers: self.cluster.client_addresses() }
    }

    pub fn relay(&self) -> Relay {
        self.relay_logging_to(Stdio::inherit())
    }

    pub fn relay_logging_to(&self, log: Stdio) -> Relay {
        let address = format!("127.0.0.1:{}", free_ports(1).unwrap()[0]);
        Relay { process: self.command(&["--metrics-listen", &address]).stderr(log).spawn().unwrap(), address }
    }

    pub fn sql(&mut self, sql: &str) -> Vec<String> {
        self.session.run(sql).unwrap()
    }

    pub async fn until_count(&mut self, rows: &str, count: usize) {
        until(rows, async || self.sql(&format!("SELECT count(*) FROM {rows}")) == [count.to_string()]).await;
    }

    /// Waits for the relays' sessions to end, which reports their statistics, and returns the reads of outbox rows.
    pub async fn rows_read(&mut self) -> usize {
        self.until_count(RELAY_SESSIONS, 0).await;
        let sql = "SELECT seq_tup_read + idx_tup_fetch FROM pg_stat_user_tables WHERE relname = 'outbox'";
        self.sql(sql)[0].parse().unwrap()
    }

    pub fn restart_postgres(&mut self) {
        self.postgres.restart().unwrap();
        self.session = self.postgres.session().unwrap();
    }

    /// Starts a relay, and blocks its next `step` inside PostgreSQL until [`Fixture::release`].
    pub async fn relay_held_at(&mut self, step: Step) -> Relay {
        self.until_count(RELAY_SESSIONS, 0).await;
        self.sql(&format!(
            "CREATE OR REPLACE FUNCTION hold() RETURNS trigger LANGUAGE plpgsql
                AS 'BEGIN PERFORM pg_advisory_xact_lock(1); RETURN NULL; END';
            CREATE OR REPLACE TRIGGER hold AFTER UPDATE ON dwell.outbox_journal
                FOR EACH ROW WHEN ({step}) EXECUTE FUNCTION hold();
            SELECT pg_advisory_lock(1)"
        ));
        let relay = self.relay();
        self.until_count("pg_locks WHERE locktype = 'advisory' AND NOT granted", 1).await;
        relay
    }

    /// Commits or aborts the blocked step, and ends the relay's session.
    pub async fn release(&mut self, commits: bool) {
        if commits {
            // The lock is granted again when the step's transaction has ended.
            self.sql("SELECT pg_advisory_unlock(1); SELECT pg_advisory_lock(1)");
        }
        self.sql(&format!("SELECT pg_terminate_backend(pid) FROM {RELAY_SESSIONS}"));
        self.until_count(RELAY_SESSIONS, 0).await;
        self.sql("SELECT pg_advisory_unlock(1)");
    }

    /// Returns a queue's scheduled messages in order of due time.
    pub async fn scheduled(&self, queue: &str) -> Vec<StoredMessage> {
        let options = BrowseOptions::default().with_bodies(true);
        self.client.browse(queue, MessageState::Scheduled, options).try_collect().await.unwrap()
    }

    /// Returns the sorted IDs of a queue's scheduled messages.
    pub async fn ids(&self, queue: &str) -> Vec<String> {
        let mut ids: Vec<_> =
            self.scheduled(queue).await.into_iter().map(|it| it.message.unwrap().message_id).collect();
        ids.sort();
        ids
    }
}

/// A running `dwell outbox`, which is killed on drop.
pub struct Relay {
    pub process: Child,
    address: String,
}

impl Relay {
    pub fn signal(&self, signal: Signal) {
        kill_process(Pid::from_raw(self.process.id().unwrap().cast_signed()).unwrap(), signal).unwrap();
    }

    /// Waits until a time series is at least `minimum`.
    pub async fn until_metric(&self, series: &str, minimum: u64) {
        until(series, async || {
            let (_, text) = http_get(&self.address, "/metrics", READY_TIMEOUT).await.unwrap_or_default();
            text.lines().find_map(|line| line.strip_prefix(series)?.trim().parse::<u64>().ok()) >= Some(minimum)
        })
        .await;
    }
}
