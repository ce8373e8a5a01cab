//! Locates the server binary and runs test clusters in temporary directories.

use std::ffi::OsString;
use std::path::{Path, PathBuf};
use std::process::Command;
use std::time::{Duration, Instant, SystemTime, UNIX_EPOCH};

use anyhow::Context as _;
use dwell_client::{Client, ClientOptions, ClusterStatus};
use dwell_local_cluster::{LocalCluster, LocalClusterOptions, LocalNode, isolated_command};
use tempfile::TempDir;

/// The environment variable that overrides the path to the `dwell` binary.
pub const BINARY_VARIABLE: &str = "DWELL_BINARY";

/// The time allowed for three nodes to start on a busy host. Startup normally takes well under a second.
pub const READY_TIMEOUT: Duration = Duration::from_secs(60);

/// The default election timeouts for test nodes. They are long because tests share a host, where a stall could trigger
/// an election and cause unexpected redeliveries. A killed leader is still replaced immediately, because the followers
/// detect its closed connections.
pub const TIMEOUT: [(&str, &str); 2] =
    [("DWELL_ELECTION_TIMEOUT_MS_MIN", "1000"), ("DWELL_ELECTION_TIMEOUT_MS_MAX", "1500")];

/// The maximum election timeout with the [`TIMEOUT`] settings. A follower starts an election within this time of losing
/// contact with the leader.
pub const SILENCE_MAX: Duration = Duration::from_secs(3);

/// Election timeouts that tolerate a host stall of a few seconds, for tests that need a stable leader.
pub const STEADY: [(&str, &str); 2] =
    [("DWELL_ELECTION_TIMEOUT_MS_MIN", "3500"), ("DWELL_ELECTION_TIMEOUT_MS_MAX", "4000")];

/// The maximum election timeout with the [`STEADY`] settings. See also [`SILENCE_MAX`].
pub const STEADY_SILENCE_MAX: Duration = Duration::from_secs(8);

/// Returns client options with a long heartbeat timeout, for tests that do not freeze nodes. With a short timeout, the
/// client could disconnect from a briefly stalled node and never learn whether its acknowledgements succeeded.
pub fn patient() -> ClientOptions {
    ClientOptions::default().heartbeat_timeout(READY_TIMEOUT)
}

/// Returns the current time in microseconds since the Unix epoch. Uses the same system clock as the servers.
pub fn now_us() -> u64 {
    let elapsed = SystemTime::now().duration_since(UNIX_EPOCH).unwrap_or_default();
    u64::try_from(elapsed.as_micros()).unwrap_or(u64::MAX)
}

/// Returns the current time in milliseconds since the Unix epoch.
pub fn now_ms() -> u64 {
    now_us() / 1000
}

/// Returns the path to the `dwell` binary. Uses [`BINARY_VARIABLE`] if it is set. Otherwise, uses the binary that cargo
/// built alongside this program.
pub fn binary() -> anyhow::Result<PathBuf> {
    if let Some(path) = std::env::var_os(BINARY_VARIABLE) {
        let path = PathBuf::from(path);
        anyhow::ensure!(path.is_file(), "{BINARY_VARIABLE} is set to {}, which is not a file", path.display());
        return Ok(path);
    }
    let program = std::env::current_exe().context("cannot locate the current executable")?;
    // Cargo puts binaries in target/PROFILE, and tests in a directory below it.
    let candidates = program.ancestors().skip(1).map(|directory| directory.join("dwell"));
    candidates.into_iter().find(|path| path.is_file()).with_context(|| {
        format!(
            "cannot find the `dwell` binary near {}; build it with `cargo test --workspace --no-run`, \
             or set {BINARY_VARIABLE}",
            program.display()
        )
    })
}

/// A local cluster that deletes its data on drop.
pub struct TestCluster {
    /// The running nodes. This field is declared before `directory` so that the nodes are killed before their data is
    /// deleted.
    cluster: LocalCluster,
    options: LocalClusterOptions,
    directory: Option<TempDir>,
}

impl TestCluster {
    /// Starts three nodes with the given additional environment variables.
    pub async fn start(environment: &[(&str, &str)]) -> anyhow::Result<Self> {
        Self::start_nodes(3, environment).await
    }

    /// Starts `nodes` nodes with the given additional environment variables.
    pub async fn start_nodes(nodes: usize, environment: &[(&str, &str)]) -> anyhow::Result<Self> {
        Self::start_each(nodes, environment, |_| Vec::new()).await
    }

    /// Starts `nodes` nodes. `environment_of` returns the additional environment variables for a node ID.
    pub async fn start_each(
        nodes: usize,
        environment: &[(&str, &str)],
        environment_of: impl Fn(u64) -> Vec<(OsString, OsString)>,
    ) -> anyhow::Result<Self> {
        let directory = TempDir::with_prefix("dwell-test-")?;
        let mut options = LocalClusterOptions::new(binary()?, nodes, directory.path());
        options.ready_timeout = READY_TIMEOUT;
        options.amqp = true;
        options.environment = owned(environment);
        options.node_environment = (1_u64..).take(nodes).map(|id| (id, environment_of(id))).collect();
        let cluster = LocalCluster::start(options.clone()).await?;
        Ok(Self { cluster, options, directory: Some(directory) })
    }

    /// Stops all nodes, then restarts the initial members with their existing data and a new `environment`.
    pub async fn restart(&mut self, environment: &[(&str, &str)]) -> anyhow::Result<()> {
        self.cluster.stop_all().await?;
        self.options.environment = owned(environment);
        self.cluster = LocalCluster::start(self.options.clone()).await?;
        Ok(())
    }

    /// Returns a client that can connect to any node and uses a long heartbeat timeout (see [`patient`]).
    pub fn client(&self) -> Client {
        // This cannot fail, because a cluster has at least one node and every address has a port.
        Client::connect_with(self.client_addresses(), patient()).expect("cluster addresses should be valid")
    }

    /// Returns the directory that holds the nodes' data and logs.
    pub fn directory(&self) -> Option<&Path> {
        self.directory.as_ref().map(TempDir::path)
    }
}

/// Returns a node's environment variables: the [`TIMEOUT`] defaults, followed by the overrides in `environment`.
fn owned(environment: &[(&str, &str)]) -> Vec<(OsString, OsString)> {
    TIMEOUT.iter().chain(environment).map(|(name, value)| (name.into(), value.into())).collect()
}

impl std::ops::Deref for TestCluster {
    type Target = LocalCluster;

    fn deref(&self) -> &LocalCluster {
        &self.cluster
    }
}

impl std::ops::DerefMut for TestCluster {
    fn deref_mut(&mut self) -> &mut LocalCluster {
        &mut self.cluster
    }
}

impl Drop for TestCluster {
    /// Keeps the data and logs of a failed test for debugging.
    fn drop(&mut self) {
        if std::thread::panicking()
            && let Some(directory) = self.directory.take()
        {
            eprintln!("data and logs are kept in {}", directory.keep().display());
        }
    }
}

/// Polls until `condition` holds. Panics after [`READY_TIMEOUT`].
pub async fn until(what: &str, mut condition: impl AsyncFnMut() -> bool) {
    let deadline = Instant::now() + READY_TIMEOUT;
    while !condition().await {
        assert!(Instant::now() < deadline, "condition not met within {READY_TIMEOUT:?}: {what}");
        tokio::time::sleep(Duration::from_millis(20)).await;
    }
}

/// Returns the cluster status from the leader, retrying in case an election is in progress.
pub async fn leader_status(client: &Client) -> ClusterStatus {
    let deadline = Instant::now() + READY_TIMEOUT;
    loop {
        match client.leader_status().await {
            Ok(status) => return status,
            Err(error) => assert!(Instant::now() < deadline, "no leader within {READY_TIMEOUT:?}: {error}"),
        }
        tokio::time::sleep(Duration::from_millis(20)).await;
    }
}

/// Asserts that the client's namespace has the given number of replicas, and that their state digests are equal.
pub async fn assert_equal_digests(client: &Client, replicas: usize) {
    let digest = client.digest().await.expect("failed to get the digests");
    assert_eq!(digest.nodes.len(), replicas);
    assert!(digest.is_equal(), "{digest:?}");
}

/// Returns true if the node exports exactly this metrics line.
pub async fn has_metric(node: &LocalNode, line: &str) -> bool {
    node.http_get("/metrics").await.is_ok_and(|(_, text)| text.lines().any(|found| found == line))
}

/// Returns a command that runs the `dwell` binary without inheriting any `DWELL_*` environment variables.
pub fn dwell_command() -> anyhow::Result<Command> {
    Ok(isolated_command(binary()?))
}
