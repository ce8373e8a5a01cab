//! A node, a PostgreSQL server with an outbox, and relay processes.

use std::process::{ExitStatus, Output, Stdio};

use dwell_client::{BrowseOptions, Client, MessageState, Permission, QueueSettings, StoredMessage};
use dwell_local_cluster::{free_ports, http_get};
use dwell_test_postgres::{Postgres, Session};
use dwell_test_support::environment::{READY_TIMEOUT, TestCluster, dwell_command, patient, until};
use dwell_test_support::login::known;
use futures::TryStreamExt as _;
use rustix::process::{Pid, Signal, kill_process};
use tempfile::TempDir;
use tokio::io::{AsyncBufReadExt as _, BufReader};
use tokio::process::{Child, Command};

use crate::command_line::Shell;

/// Returns SQL that inserts actions on message IDs, such as `publish a, recall a`, with a delay of one hour.
pub fn insert(queue: &str, rows: &str) -> String {
    let values: Vec<_> =
        rows.split(", ").map(|row| format!("('{}', '{queue}', '1 hour')", row.replace(' ', "', '"))).collect();
    format!("INSERT INTO dwell.outbox (action, message_id, queue, delay) VALUES {}", values.join(", "))
}

/// Returns SQL that inserts a publish to `q` which fails under [`BODY_LIMIT`].
pub fn insert_large(message_id: &str) -> String {
    format!(
        "INSERT INTO dwell.outbox (queue, message_id, delay, body) VALUES ('q', '{message_id}', '1 hour', {LARGE_BODY})"
    )
}

/// A change to the journal, given as its trigger condition.
pub type Step = &'static str;
pub const BEGIN: Step = "OLD.row_ids IS NULL AND NEW.row_ids IS NOT NULL";
pub const FINISH: Step = "OLD.row_ids IS NOT NULL AND NEW.row_ids IS NULL";

/// A setting that makes Dwell refuse a row which the `INSERT` accepts, if it has [`LARGE_BODY`].
pub const BODY_LIMIT: (&str, &str) = ("DWELL_BODY_BYTES_MAX", "2000");
pub const LARGE_BODY: &str = "repeat('x', 2001)::bytea";

/// The password of each user, with authentication.
pub const PASSWORD: &str = "the-test-password";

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
        let cluster = TestCluster::start_nodes(1, &[BODY_LIMIT]).await.unwrap();
        Fixture::around(cluster.client(), cluster).await
    }

    /// Like [`Fixture::start`], but with authentication. Relays log in as `relay`, who has no permissions yet.
    pub async fn start_with_users() -> Fixture {
        let file = tempfile::NamedTempFile::new().unwrap();
        std::fs::write(&file, PASSWORD).unwrap();
        let environment =
            [("DWELL_AUTHENTICATION", "true"), ("DWELL_INITIAL_PASSWORD_FILE", file.path().to_str().unwrap())];
        let cluster = TestCluster::start_nodes(1, &environment).await.unwrap();
        let admin = Client::connect_with(cluster.client_addresses(), patient().login("admin", PASSWORD)).unwrap();
        known(&admin).await;
        admin.add_user("relay", Some(PASSWORD.into()), false, Permission::default(), None).await.unwrap();
        let mut fixture = Fixture::around(admin, cluster).await;
        fixture.environment = vec![("DWELL_USER", "relay"), ("DWELL_PASSWORD", PASSWORD)];
        fixture
    }

    /// Replaces the permissions of the user `relay`.
    pub async fn allow(&self, write: &str, recall: &str) {
        let permission = Permission { write: write.into(), recall: recall.into(), ..Default::default() };
        self.client.set_permission("relay", permission).await.unwrap();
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

    /// Like [`Fixture::drain`], but accepts that rows are set aside.
    pub async fn drain_despite_failures(&self) {
        if let Err(error) = self.run(&["--until-empty"]).await {
            assert!(error.contains("rows moved to dwell.outbox_failed"), "{error}");
        }
    }

    /// Saves the next relay from waiting for the lease of one that was killed.
    pub fn end_lease(&mut self) {
        self.sql("UPDATE dwell.outbox_journal SET lease_expires_at = NULL");
    }

    /// Runs `dwell outbox --until-empty`, and holds the active relay's lease until that has failed to take it.
    pub async fn drain_after_standing_by(&mut self) -> ExitStatus {
        self.sql("UPDATE dwell.outbox_journal SET lease_expires_at = 'infinity'");
        let mut process = self.command(&["--until-empty"]).stderr(Stdio::piped()).spawn().unwrap();
        let mut log = BufReader::new(process.stderr.take().unwrap()).lines();
        let exit = async {
            while !log.next_line().await.unwrap().unwrap().contains("standing by") {}
            self.end_lease();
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

    pub fn relay_at(&self, url: &str) -> Relay {
        Relay::spawn(self.command(&["--database-url", url]))
    }

    pub fn relay_logging_to(&self, log: Stdio) -> Relay {
        let mut command = self.command(&[]);
        command.stderr(log);
        Relay::spawn(command)
    }

    pub fn sql(&mut self, sql: &str) -> Vec<String> {
        self.session.run(sql).unwrap()
    }

    pub async fn until_count(&mut self, rows: &str, count: usize) {
        until(rows, async || self.sql(&format!("SELECT count(*) FROM {rows}")) == [count.to_string()]).await;
    }

    /// Waits for the relays' sessions to end, which reports their statistics, and returns the number of rows and index
    /// entries, dead or alive, that have been read from the outbox's tables.
    pub async fn entries_read(&mut self) -> usize {
        self.until_count(RELAY_SESSIONS, 0).await;
        let sql = "SELECT (SELECT sum(seq_tup_read) FROM pg_stat_user_tables WHERE schemaname = 'dwell')
            + (SELECT sum(idx_tup_read) FROM pg_stat_user_indexes WHERE schemaname = 'dwell')";
        self.sql(sql)[0].parse().unwrap()
    }

    pub fn sql_error(&mut self, sql: &str) -> String {
        self.session.error(sql).unwrap()
    }

    /// Adds lines to PostgreSQL's configuration.
    pub fn configure_postgres(&mut self, settings: &str) {
        self.postgres.configure(settings).unwrap();
        self.session = self.postgres.session().unwrap();
    }

    pub fn restart_postgres(&mut self) {
        self.postgres.restart().unwrap();
        self.session = self.postgres.session().unwrap();
    }

    /// Starts a relay, and blocks the commit of its next `step` inside PostgreSQL until [`Fixture::release`].
    pub async fn relay_held_at(&mut self, step: Step) -> Relay {
        self.until_count(RELAY_SESSIONS, 0).await;
        self.sql(&format!(
            "CREATE OR REPLACE FUNCTION hold() RETURNS trigger LANGUAGE plpgsql
                AS 'BEGIN PERFORM pg_advisory_xact_lock(1); RETURN NULL; END';
            DROP TRIGGER IF EXISTS hold ON dwell.outbox_journal;
            CREATE CONSTRAINT TRIGGER hold AFTER UPDATE ON dwell.outbox_journal INITIALLY DEFERRED
                FOR EACH ROW WHEN ({step}) EXECUTE FUNCTION hold();
            SELECT pg_advisory_lock(1)"
        ));
        let relay = self.relay();
        self.until_count("pg_locks WHERE locktype = 'advisory' AND NOT granted", 1).await;
        relay
    }

    /// Commits or aborts the blocked step, and ends the relay's session and its lease.
    pub async fn release(&mut self, commits: bool) {
        let session = self.sql("SELECT pid FROM pg_locks WHERE locktype = 'advisory' AND NOT granted").remove(0);
        if commits {
            // The lock is granted again when the step's transaction has ended.
            self.sql("SELECT pg_advisory_unlock(1); SELECT pg_advisory_lock(1)");
        }
        self.sql(&format!("SELECT pg_terminate_backend({session})"));
        self.until_count(&format!("pg_stat_activity WHERE pid = {session}"), 0).await;
        self.sql("SELECT pg_advisory_unlock(1)");
        self.end_lease();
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
    fn spawn(mut command: Command) -> Relay {
        let address = format!("127.0.0.1:{}", free_ports(1).unwrap()[0]);
        Relay { process: command.args(["--metrics-listen", &address]).spawn().unwrap(), address }
    }

    /// Stops the relay as a service manager does, so that it gives up its lease.
    pub async fn stop(mut self) {
        self.signal(Signal::TERM);
        assert!(self.process.wait().await.unwrap().success());
    }

    /// Waits until the health check has the given status, and a text that contains `expected`.
    pub async fn until_health(&self, status: u16, expected: &str) {
        until(expected, async || {
            let (found, text) = http_get(&self.address, "/healthz", READY_TIMEOUT).await.unwrap_or_default();
            found == status && text.contains(expected)
        })
        .await;
    }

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
