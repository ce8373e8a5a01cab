//! Where the server binary is, and clusters of it in temporary directories.

use std::ffi::OsString;
use std::path::{Path, PathBuf};
use std::time::{Duration, Instant, SystemTime, UNIX_EPOCH};

use anyhow::Context as _;
use dwell_client::{Client, ClientOptions, ClusterStatus};
use dwell_local_cluster::{LocalCluster, LocalClusterOptions};
use tempfile::TempDir;

/// Names the binary when it is not where cargo puts it.
pub const BINARY_VARIABLE: &str = "DWELL_BINARY";

/// Long enough for three servers to start on a busy machine; a healthy one takes well under a second.
pub const READY_TIMEOUT: Duration = Duration::from_secs(60);

/// What servers are given: a leader that is silent may be so because the machine stands still, which tests share. To replace it
/// repeats deliveries that nobody expects. One that was killed is replaced at once all the same, since its connections break.
pub const PATIENCE: [(&str, &str); 2] =
    [("DWELL_ELECTION_TIMEOUT_MS_MIN", "1000"), ("DWELL_ELECTION_TIMEOUT_MS_MAX", "1500")];

/// With [`PATIENCE`], a follower that hears nothing has asked for votes after this long.
pub const SILENCE_MAX: Duration = Duration::from_secs(3);

/// For tests that count on who leads, or assert that there was no election: a machine that stands still for seconds causes none.
pub const STEADY: [(&str, &str); 2] =
    [("DWELL_ELECTION_TIMEOUT_MS_MIN", "3500"), ("DWELL_ELECTION_TIMEOUT_MS_MAX", "4000")];

/// [`SILENCE_MAX`] with [`STEADY`].
pub const STEADY_SILENCE_MAX: Duration = Duration::from_secs(8);

/// What clients are given where no node is frozen. One that gave up a node which only stands still would leave acknowledgements in doubt.
pub fn patient() -> ClientOptions {
    ClientOptions::default().silence_timeout(READY_TIMEOUT)
}

/// Microseconds since the Unix epoch, by the clock that the servers read as well.
pub fn now_us() -> u64 {
    let elapsed = SystemTime::now().duration_since(UNIX_EPOCH).unwrap_or_default();
    u64::try_from(elapsed.as_micros()).unwrap_or(u64::MAX)
}

/// Milliseconds since the Unix epoch.
pub fn now_ms() -> u64 {
    now_us() / 1000
}

/// The `dwell` binary: what [`BINARY_VARIABLE`] names, or the one that cargo built beside this program.
pub fn binary() -> anyhow::Result<PathBuf> {
    if let Some(path) = std::env::var_os(BINARY_VARIABLE) {
        let path = PathBuf::from(path);
        anyhow::ensure!(path.is_file(), "{BINARY_VARIABLE} names {}, which is no file", path.display());
        return Ok(path);
    }
    let program = std::env::current_exe().context("where is this program?")?;
    // Programs are built into target/release, tests into target/release/deps.
    let candidates = program.ancestors().skip(1).take(2).map(|directory| directory.join("dwell"));
    candidates.into_iter().find(|path| path.is_file()).with_context(|| {
        format!("no `dwell` binary near {}: `make build` makes it; or name one in {BINARY_VARIABLE}", program.display())
    })
}

/// A cluster whose data goes away with it.
pub struct TestCluster {
    /// Declared before the directory, so that the servers are dead before it is deleted.
    cluster: LocalCluster,
    options: LocalClusterOptions,
    directory: Option<TempDir>,
}

impl TestCluster {
    /// Starts three nodes, with `environment` added to their own.
    pub async fn start(environment: &[(&str, &str)]) -> anyhow::Result<Self> {
        Self::start_nodes(3, environment).await
    }

    /// Starts as many nodes as asked for.
    pub async fn start_nodes(nodes: usize, environment: &[(&str, &str)]) -> anyhow::Result<Self> {
        Self::start_each(nodes, environment, |_| Vec::new()).await
    }

    /// Starts as many nodes as asked for, each with what `environment_of` says of its number besides.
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

    /// Ends all nodes, and starts those that the cluster began with again, on their data, with this `environment` instead.
    pub async fn restart(&mut self, environment: &[(&str, &str)]) -> anyhow::Result<()> {
        self.cluster.stop_all().await?;
        self.options.environment = owned(environment);
        self.cluster = LocalCluster::start(self.options.clone()).await?;
        Ok(())
    }

    /// A [`patient`] client of all nodes.
    pub fn client(&self) -> Client {
        // A cluster has nodes, and each of them a port.
        Client::connect_with(self.client_addresses(), patient()).expect("the addresses of a cluster")
    }

    /// Where everything is.
    pub fn directory(&self) -> Option<&Path> {
        self.directory.as_ref().map(TempDir::path)
    }
}

/// With [`PATIENCE`], which `environment` may contradict.
fn owned(environment: &[(&str, &str)]) -> Vec<(OsString, OsString)> {
    PATIENCE.iter().chain(environment).map(|(name, value)| (name.into(), value.into())).collect()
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
    /// Keeps data and logs of a failed test for whoever looks into it.
    fn drop(&mut self) {
        if std::thread::panicking()
            && let Some(directory) = self.directory.take()
        {
            eprintln!("data and logs are kept in {}", directory.keep().display());
        }
    }
}

/// Waits until it is so, for [`READY_TIMEOUT`] at most.
pub async fn until(what: &str, mut is_so: impl AsyncFnMut() -> bool) {
    let deadline = Instant::now() + READY_TIMEOUT;
    while !is_so().await {
        assert!(Instant::now() < deadline, "not within {READY_TIMEOUT:?}: {what}");
        tokio::time::sleep(Duration::from_millis(20)).await;
    }
}

/// What the leader says of the cluster, if not at once: there may be an election just then.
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
