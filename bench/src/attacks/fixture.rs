//! The cluster under attack.

use std::path::Path;
use std::sync::Arc;
use std::time::Duration;

use anyhow::Context as _;
use dwell_client::{Client, ClientOptions, Permission, QueueSettings};
use dwell_credentials::local::Certificates;
use dwell_local_cluster::{LocalCluster, LocalClusterOptions};
use dwell_transport::{Tcp, Tls, TlsFiles, Transport};

pub(super) const PASSWORD: &str = "a password of everybody";

/// The memory limit of each node, chosen so that a node starts rejecting publishes at about 1 GiB.
const MEMORY_LIMIT_BYTES: u64 = 1365 << 20;

const READY_TIMEOUT: Duration = Duration::from_secs(60);

/// The cluster under attack.
pub(super) struct Fixture {
    pub(super) cluster: LocalCluster,
    /// The address of the follower that both the attacker and the well-behaved user connect to.
    pub(super) follower: String,
    /// The attacker's client. Its permissions cover only names that start with `eve-`.
    pub(super) eve: Client,
    /// A client that does not connect until the attack is in progress.
    pub(super) newcomer: Client,
    pub(super) transport: Arc<dyn Transport>,
}

impl Fixture {
    pub(super) async fn set(binary: &Path, directory: &Path, has_tls: bool) -> anyhow::Result<Fixture> {
        let file = directory.join("password");
        std::fs::write(&file, PASSWORD)?;
        let mut options = LocalClusterOptions::new(binary, 3, directory.join("cluster"))
            .with_environment("DWELL_MEMORY_LIMIT_BYTES", MEMORY_LIMIT_BYTES.to_string())
            .with_environment("DWELL_AUTHENTICATION", "true")
            .with_environment("DWELL_INITIAL_PASSWORD_FILE", &file);
        let mut client_options = ClientOptions::default();
        let mut transport: Arc<dyn Transport> = Arc::new(Tcp::default());
        if has_tls {
            let certificates = Certificates::load_or_create(directory)?;
            for (name, value) in certificates.environment() {
                options = options.with_environment(name, value);
            }
            let Certificates { authority, certificate, key } = certificates;
            options = options.with_environment("DWELL_CLIENT_TLS_CA_FILE", &authority);
            let files = TlsFiles { authority: Some(authority), identity: Some((certificate, key)) };
            client_options = client_options.tls(files.clone())?;
            transport = Arc::new(Tls::open(files)?);
        }
        let cluster = LocalCluster::start(options).await?;
        let client =
            |user: &str| Client::connect_with(cluster.client_addresses(), client_options.clone().login(user, PASSWORD));
        let admin = client("admin")?;
        wait_for_user(&admin).await?;
        for user in ["eve", "ann"] {
            let own = || format!("{user}-.*");
            let permission =
                Permission { configure: own(), write: own(), read: own(), recall: own(), ..Default::default() };
            admin.add_user(user, Some(PASSWORD.to_owned()), false, permission, None).await?;
        }
        let eve = client("eve")?;
        let ann = client("ann")?;
        wait_for_user(&eve).await?;
        wait_for_user(&ann).await?;
        ann.declare_queue("ann-jobs", QueueSettings::default()).await?;
        let leader = ann.leader_status().await?.node_id;
        let follower = cluster.nodes().iter().find(|node| node.id() != leader).context("there is no follower")?;
        let follower = follower.client_address();
        let newcomer = client("ann")?;
        Ok(Fixture { cluster, follower, eve, newcomer, transport })
    }

    /// Returns the highest peak memory usage of any node, in bytes.
    pub(super) fn memory(&self) -> u64 {
        self.cluster.nodes().iter().filter_map(|node| node.memory_peak_bytes().ok()).max().unwrap_or(0)
    }
}

/// Waits until `client` can authenticate.
async fn wait_for_user(client: &Client) -> anyhow::Result<()> {
    let wait = async {
        while client.list_queues("").await.is_err() {
            tokio::time::sleep(Duration::from_millis(50)).await;
        }
    };
    tokio::time::timeout(READY_TIMEOUT, wait).await.context("timed out waiting for a new user to authenticate")
}
