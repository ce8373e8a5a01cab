//! The cluster shared by all conformance scenarios, and the faults that a scenario can inject.

use std::time::{Duration, Instant};

use dwell_client::{
    CalendarDefinition, Client, ClientOptions, ClusterStatus, Consistency, Error, ErrorReason, ExchangeSettings,
    NamespaceSettings, PublishMessage, WeeklyPeriod,
};
use dwell_test_support::environment::{READY_TIMEOUT, TestCluster, until};
use dwell_test_support::login::{Issuer, known};
use serde_json::{Map, Value, json};
use tempfile::TempDir;
use tokio::net::TcpSocket;

use super::proxy::Proxy;

const ADMINISTRATOR: &str = "admin";
const PASSWORD: &str = "the first password";
/// Grace period during which nodes still accept an expired token, to allow for clock skew.
const TOKEN_LEEWAY_S: i64 = 30;
/// The time after which an `until` step fails if the queue has come no closer to the wanted state.
const STALL_TIMEOUT: Duration = Duration::from_secs(30);

/// The environment variable that makes the scenarios run in a namespace with this many partitions.
pub const PARTITIONS_VARIABLE: &str = "DWELL_CONFORMANCE_PARTITIONS";

/// The three-node cluster that the scenarios run on, one at a time.
pub struct Environment {
    /// A proxy to the cluster that can drop responses.
    pub proxy: Proxy,
    cluster: TestCluster,
    /// An administrator's client, separate from the client under test.
    client: Client,
    issuer: Issuer,
    files: TempDir,
    /// A socket that is bound but never listens. It reserves a port on which all connections are refused.
    nobody: TcpSocket,
    clock_was_moved: bool,
}

impl Environment {
    /// Starts the cluster.
    pub async fn start() -> Environment {
        let files = tempfile::tempdir().unwrap();
        let issuer = Issuer::generate();
        std::fs::write(files.path().join("password"), PASSWORD).unwrap();
        std::fs::write(files.path().join("jwks.json"), issuer.jwks()).unwrap();
        let place = |name: &str| files.path().join(name).to_str().unwrap().to_owned();
        let environment = [
            ("DWELL_TEST_SCRAMBLE_ERRORS", "1"),
            ("DWELL_AUTHENTICATION", "true"),
            ("DWELL_INITIAL_PASSWORD_FILE", &place("password")),
            ("DWELL_JWKS_FILE", &place("jwks.json")),
            ("DWELL_JWT_ISSUER", Issuer::NAME),
            ("DWELL_JWT_AUDIENCE", Issuer::AUDIENCE),
        ];
        let cluster = TestCluster::start(&environment).await.unwrap();
        let options = ClientOptions::default().login(ADMINISTRATOR, PASSWORD);
        let mut client = Client::connect_with(cluster.client_addresses(), options).unwrap();
        known(&client).await;
        assert_errors_are_scrambled(&client).await;
        if let Ok(partitions) = std::env::var(PARTITIONS_VARIABLE) {
            let mut settings = NamespaceSettings::default();
            settings.partitions = partitions.parse().unwrap();
            client.create_namespace("partitioned", settings).await.unwrap();
            client = client.with_namespace("partitioned");
        }

        let proxy = Proxy::to(cluster.node(1).unwrap().client_address()).await;
        let nobody = TcpSocket::new_v4().unwrap();
        nobody.bind(([127, 0, 0, 1], 0).into()).unwrap();
        Environment { proxy, cluster, client, issuer, files, nobody, clock_was_moved: false }
    }

    /// Returns the default connection settings, which a scenario can override.
    pub fn connection(&self) -> Map<String, Value> {
        let servers = self.cluster.client_addresses();
        let mut connection = json!({ "servers": servers, "user": ADMINISTRATOR, "password": PASSWORD });
        if self.client.namespace() != "default" {
            connection["namespace"] = self.client.namespace().into();
        }
        connection.as_object().cloned().unwrap()
    }

    /// Declares a fanout exchange that routes messages when they are due.
    pub async fn declare_delayed_exchange(&self, name: String) {
        self.client.declare_exchange(name, ExchangeSettings::fanout().routes_when_due(true)).await.unwrap();
    }

    /// Declares a calendar that is always open, so that its results do not depend on when the test runs.
    pub async fn declare_calendar(&self, name: String) {
        let weekly = vec![WeeklyPeriod { days: (1..=7).collect(), start: "00:00".into(), end: "24:00".into() }];
        self.client.declare_calendar(name, CalendarDefinition { weekly, ..Default::default() }, 0).await.unwrap();
    }

    /// Returns the value of the scenario placeholder `$name`.
    pub fn meaning(&self, name: &str) -> Option<Value> {
        match name {
            "gateway" => Some(json!([self.proxy.address])),
            "nobody" => Some(json!([self.nobody.local_addr().unwrap().to_string()])),
            "token file" => Some(json!(self.files.path().join("token"))),
            _ => None,
        }
    }

    /// Injects the named fault into the cluster.
    pub async fn inject(&mut self, what: &str) -> Result<(), String> {
        let cluster = &self.cluster;
        let leader = async || cluster.node(self.leader_status().await.node_id).unwrap();
        match what {
            "kill leader" => leader().await.kill().await.unwrap(),
            "stop leader" => leader().await.stop().await.unwrap(),
            "freeze leader" => leader().await.pause().unwrap(),
            "freeze followers" => {
                let leader = leader().await.id();
                cluster.nodes().iter().filter(|node| node.id() != leader).for_each(|node| node.pause().unwrap());
            }
            "kill all" => cluster.kill_all().await.unwrap(),
            "restore" => self.restore().await,
            _ => return Err(format!("unknown cluster event `{what}`")),
        }
        Ok(())
    }

    /// Closes all proxy connections, resumes or restarts the nodes and waits until they are ready.
    pub async fn restore(&self) {
        self.proxy.cut();
        for node in self.cluster.nodes().iter().filter(|node| node.is_paused()) {
            node.resume().unwrap();
        }
        self.cluster.start_all().unwrap();
        self.cluster.wait_ready(READY_TIMEOUT).await.unwrap();
    }

    /// Waits until a queue matches `wanted`. The conditions can specify whether the queue `exists`, the number of
    /// messages in each state, and a minimum total (`messages_min`).
    pub async fn until(&self, mut wanted: Map<String, Value>) -> Result<(), String> {
        let queue = wanted.remove("queue").ok_or("`queue` is missing")?;
        let messages_min = wanted.remove("messages_min").and_then(|least| least.as_u64()).unwrap_or_default();
        let mut distance_min = u64::MAX;
        let mut progress_at = Instant::now();
        loop {
            let (found, messages) = match self.client.queue_counts(queue.as_str().unwrap_or_default()).await {
                Ok(now) => {
                    let found =
                        json!({ "exists": true, "scheduled": now.scheduled, "ready": now.ready, "leased": now.leased });
                    (found, now.scheduled + now.ready + now.leased)
                }
                Err(Error::NotFound(_)) => (json!({ "exists": false }), 0),
                Err(error) => return Err(error.to_string()),
            };
            if messages >= messages_min && wanted.iter().all(|(name, wanted)| found[name] == *wanted) {
                return Ok(());
            }
            let gaps = wanted.iter().filter_map(|(name, count)| Some(count.as_u64()?.abs_diff(found[name].as_u64()?)));
            let distance = gaps.sum::<u64>() + messages_min.saturating_sub(messages);
            if found["exists"] == true && distance < distance_min {
                distance_min = distance;
                progress_at = Instant::now();
            }
            if progress_at.elapsed() > STALL_TIMEOUT {
                return Err(format!("no progress for {STALL_TIMEOUT:?}; the queue's state is {found}"));
            }
            tokio::time::sleep(Duration::from_millis(5)).await;
        }
    }

    /// Waits until `user` is replicated to every node, because a lagging node would reject the login.
    pub async fn known(&self, user: &str) {
        for address in self.cluster.client_addresses() {
            let options = ClientOptions::default().login(ADMINISTRATOR, PASSWORD).follow_leader(false);
            let node = Client::connect_with([address], options).unwrap().with_consistency(Consistency::Stale);
            let knows =
                async || node.list_users().await.is_ok_and(|users| users.iter().any(|known| known.name == user));
            until("the user exists on every node", knows).await;
        }
    }

    /// Advances cluster time without affecting the client's clock.
    pub async fn pass(&mut self, seconds: i64) {
        self.clock_was_moved = true;
        self.set_clock(|now_ms| Some(now_ms + seconds * 1000)).await;
    }

    async fn set_clock(&self, to_ms: impl Fn(i64) -> Option<i64>) {
        let clock = async || self.leader_status().await.clock.unwrap();
        let to_ms = to_ms(clock().await.cluster_time_us() / 1000);
        // Retry, because the previous scenario may have triggered an election and the client does not retry this
        // request automatically. The request is idempotent.
        until("the time is set", async || match self.client.set_cluster_time(to_ms, &clock().await).await {
            Err(Error::Unknown(_)) => false,
            outcome => outcome.map(|_| true).unwrap(),
        })
        .await;
    }

    /// Writes a token for `user` that nodes accept for the next `valid_s` seconds.
    pub fn write_token(&self, user: &str, valid_s: i64) {
        let new = self.files.path().join("new");
        std::fs::write(&new, self.issuer.token(user, valid_s - TOKEN_LEEWAY_S)).unwrap();
        std::fs::rename(new, self.files.path().join("token")).unwrap();
    }

    /// Waits for a leader and returns its status.
    async fn leader_status(&self) -> ClusterStatus {
        let mut status = None;
        let answers = async || {
            status = self.client.leader_status().await.ok();
            status.is_some()
        };
        until("there is a leader", answers).await;
        status.unwrap()
    }

    /// Deletes what a scenario created and resets cluster time. Calendars stay, because a partitioned namespace cannot
    /// delete them.
    pub async fn clear(&mut self) {
        let client = &self.client;
        for schedule in client.list_schedules("").await.unwrap() {
            assert_deleted(client.delete_schedule(schedule.name).await);
        }
        // A holding queue cannot be deleted before its exchange.
        for exchange in client.list_exchanges("").await.unwrap() {
            assert_deleted(client.delete_exchange(exchange.name, false).await);
        }
        for queue in client.list_queues("").await.unwrap() {
            assert_deleted(client.delete_queue(queue.name, false, false).await);
        }
        for user in client.list_users().await.unwrap().into_iter().filter(|user| user.name != ADMINISTRATOR) {
            client.remove_user(user.name).await.unwrap();
        }
        if std::mem::take(&mut self.clock_was_moved) {
            self.set_clock(|_| None).await;
        }
    }
}

/// Accepts a deletion whose retry has found nothing, as when the leaders are balanced again after a failover.
fn assert_deleted<T>(result: Result<T, Error>) {
    if let Err(error) = result {
        assert!(matches!(error, Error::Unknown(_)), "{error}");
    }
}

/// Checks that the servers hide the text of unary and streamed errors, so that no scenario can pass by matching it.
async fn assert_errors_are_scrambled(client: &Client) {
    let publisher = client.publisher(Default::default());
    let streamed = publisher.publish_one(PublishMessage::new("missing", "")).await.unwrap_err();
    let unary = client.queue_counts("").await.unwrap_err();
    assert_eq!([streamed.reason(), unary.reason()], [ErrorReason::QueueNotFound, ErrorReason::InvalidField].map(Some));
    let description = unary.failure().unwrap().field_violations[0].description.clone();
    for text in [streamed.to_string(), unary.to_string(), description] {
        assert!(u64::from_str_radix(&text, 16).is_ok(), "the server did not scramble `{text}`");
    }
}
