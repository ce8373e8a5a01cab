//! What scenarios happen in: a cluster with users, and what can befall it.

use std::time::{Duration, Instant};

use dwell_client::{Client, ClientOptions, ClusterStatus, Consistency, Error};
use dwell_tests::environment::{READY_TIMEOUT, TestCluster, until};
use serde_json::{Map, Value, json};
use tempfile::TempDir;
use tokio::net::TcpSocket;

use super::gateway::Gateway;
use crate::users::{Issuer, known};

const ADMINISTRATOR: &str = "admin";
const PASSWORD: &str = "the first password";
/// Nodes take a token for so long after it has expired, since clocks differ.
const TOKEN_LEEWAY_S: i64 = 30;
/// What is waited for happens at once, or not at all.
const UNTIL_TIMEOUT: Duration = Duration::from_secs(30);

/// A cluster of three that scenarios share, one after the other.
pub struct Surroundings {
    /// A way to it on which answers can be lost.
    pub gateway: Gateway,
    cluster: TestCluster,
    /// Of an administrator, with a client of its own.
    client: Client,
    issuer: Issuer,
    files: TempDir,
    /// Bound, and never listened at: connections are refused, and nobody else gets the port.
    nobody: TcpSocket,
    clock_was_moved: bool,
}

impl Surroundings {
    /// Starts the cluster.
    pub async fn start() -> Surroundings {
        let files = tempfile::tempdir().unwrap();
        let issuer = Issuer::new();
        std::fs::write(files.path().join("password"), PASSWORD).unwrap();
        std::fs::write(files.path().join("jwks.json"), issuer.jwks()).unwrap();
        let place = |name: &str| files.path().join(name).to_str().unwrap().to_owned();
        let environment = [
            ("DWELL_AUTHENTICATION", "true"),
            ("DWELL_INITIAL_PASSWORD_FILE", &place("password")),
            ("DWELL_JWKS_FILE", &place("jwks.json")),
            ("DWELL_JWT_ISSUER", Issuer::NAME),
            ("DWELL_JWT_AUDIENCE", Issuer::AUDIENCE),
        ];
        let cluster = TestCluster::start(&environment).await.unwrap();
        let options = ClientOptions::default().login(ADMINISTRATOR, PASSWORD);
        let client = Client::connect_with(cluster.client_addresses(), options).unwrap();
        known(&client).await;
        let gateway = Gateway::to(cluster.node(1).unwrap().client_address()).await;
        let nobody = TcpSocket::new_v4().unwrap();
        nobody.bind(([127, 0, 0, 1], 0).into()).unwrap();
        Surroundings { gateway, cluster, client, issuer, files, nobody, clock_was_moved: false }
    }

    /// What a client is connected with unless its scenario says otherwise.
    pub fn connection(&self) -> Map<String, Value> {
        let servers = self.cluster.client_addresses();
        let connection = json!({ "servers": servers, "user": ADMINISTRATOR, "password": PASSWORD });
        connection.as_object().cloned().unwrap()
    }

    /// What a name of a scenario stands for.
    pub fn meaning(&self, name: &str) -> Option<Value> {
        match name {
            "gateway" => Some(json!([self.gateway.address])),
            "nobody" => Some(json!([self.nobody.local_addr().unwrap().to_string()])),
            "token file" => Some(json!(self.files.path().join("token"))),
            _ => None,
        }
    }

    /// Lets something befall the cluster.
    pub async fn befall(&mut self, what: &str) -> Result<(), String> {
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
            _ => return Err(format!("nothing is known of `{what}`")),
        }
        Ok(())
    }

    /// All nodes run and are ready, and no connection of before is left on the gateway.
    pub async fn restore(&self) {
        self.gateway.cut();
        for node in self.cluster.nodes().iter().filter(|node| node.is_paused()) {
            node.resume().unwrap();
        }
        self.cluster.start_all().unwrap();
        self.cluster.wait_ready(READY_TIMEOUT).await.unwrap();
    }

    /// Waits until a queue is as `wanted`: `exists`, and how many messages it holds by their states, or `messages_min` in all.
    pub async fn until(&self, mut wanted: Map<String, Value>) -> Result<(), String> {
        let queue = wanted.remove("queue").ok_or("`queue` is missing")?;
        let messages_min = wanted.remove("messages_min").and_then(|least| least.as_u64()).unwrap_or_default();
        let begun = Instant::now();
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
            if begun.elapsed() > UNTIL_TIMEOUT {
                return Err(format!("after {UNTIL_TIMEOUT:?} it is {found}"));
            }
            tokio::time::sleep(Duration::from_millis(5)).await;
        }
    }

    /// Waits until every node knows a user: one that is behind would refuse it.
    pub async fn known(&self, user: &str) {
        for address in self.cluster.client_addresses() {
            let options = ClientOptions::default().login(ADMINISTRATOR, PASSWORD).follow_leader(false);
            let node = Client::connect_with([address], options).unwrap().with_consistency(Consistency::Stale);
            let knows = async || node.list_users().await.unwrap().iter().any(|known| known.name == user);
            until("every node knows the user", knows).await;
        }
    }

    /// Lets time pass for the servers, and for them alone.
    pub async fn pass(&mut self, seconds: i64) {
        self.clock_was_moved = true;
        self.set_clock(|now_ms| Some(now_ms + seconds * 1000)).await;
    }

    async fn set_clock(&self, to_ms: impl Fn(i64) -> Option<i64>) {
        let clock = async || self.leader_status().await.clock.unwrap();
        let to_ms = to_ms(clock().await.machine_time_us() / 1000);
        // The client sends it once, and the scenario before may have left an election behind. The same time can be set twice.
        until("the time is set", async || match self.client.set_machine_time(to_ms, &clock().await).await {
            Err(Error::Unknown(_)) => false,
            outcome => outcome.map(|_| true).unwrap(),
        })
        .await;
    }

    /// Writes a token for a user, which nodes take for so long from now on.
    pub fn write_token(&self, user: &str, valid_s: i64) {
        let new = self.files.path().join("new");
        std::fs::write(&new, self.issuer.token(user, valid_s - TOKEN_LEEWAY_S)).unwrap();
        std::fs::rename(new, self.files.path().join("token")).unwrap();
    }

    /// What the leader says, as soon as there is one.
    async fn leader_status(&self) -> ClusterStatus {
        let mut status = None;
        let answers = async || {
            status = self.client.leader_status().await.ok();
            status.is_some()
        };
        until("there is a leader", answers).await;
        status.unwrap()
    }

    /// Leaves nothing of a scenario to the next one.
    pub async fn clear(&mut self) {
        let client = &self.client;
        for schedule in client.list_schedules("").await.unwrap() {
            client.delete_schedule(schedule.name).await.unwrap();
        }
        for queue in client.list_queues("").await.unwrap() {
            client.delete_queue(queue.name, false, false).await.unwrap();
        }
        for exchange in client.list_exchanges("").await.unwrap() {
            client.delete_exchange(exchange.name, false).await.unwrap();
        }
        for user in client.list_users().await.unwrap().into_iter().filter(|user| user.name != ADMINISTRATOR) {
            client.remove_user(user.name).await.unwrap();
        }
        if std::mem::take(&mut self.clock_was_moved) {
            self.set_clock(|_| None).await;
        }
    }
}
