//! The interface of a system under test.

use std::time::Duration;

use futures::FutureExt as _;
use futures::future::BoxFuture;

/// The default number of servers in a cluster.
pub const NODES: usize = 3;

/// The maximum time to wait for a server to become ready.
pub const READY_TIMEOUT: Duration = Duration::from_secs(120);

/// The polling interval when waiting for a condition.
pub(super) const POLL_INTERVAL: Duration = Duration::from_millis(50);

/// The broker-specific operations of a cluster. Nodes are numbered from 0.
pub trait System: Send + Sync {
    /// Returns the settings to list in the report.
    fn settings(&self) -> Vec<(&'static str, String)>;

    /// Returns a node's client address, as `host:port`.
    fn address(&self, node: usize) -> String;

    /// Returns the `host:port` address of every node's Prometheus endpoint. Only Dwell's metrics are read.
    fn metrics_addresses(&self) -> Vec<String> {
        Vec::new()
    }

    /// Returns the command that runs a node.
    fn command(&self, node: usize) -> anyhow::Result<std::process::Command>;

    /// Returns whether the nodes of a new cluster must start one at a time, each waiting until the previous node is
    /// ready.
    fn starts_sequentially(&self) -> bool {
        false
    }

    /// Waits until the nodes have formed a cluster. Called during bootstrap, once every node is ready.
    fn formed(&self) -> BoxFuture<'_, anyhow::Result<()>> {
        async { Ok(()) }.boxed()
    }

    /// Returns whether a started node is ready for clients.
    fn serves(&self, node: usize) -> BoxFuture<'_, bool>;

    /// Returns the index of the node that leads `queue`.
    fn leader<'a>(&'a self, queue: &'a str) -> BoxFuture<'a, anyhow::Result<usize>>;
}

/// Polls until a condition holds.
pub(super) async fn until<'a>(
    timeout: Duration,
    mut condition: impl FnMut() -> BoxFuture<'a, bool>,
) -> anyhow::Result<()> {
    let began = std::time::Instant::now();
    while !condition().await {
        anyhow::ensure!(began.elapsed() < timeout, "timed out after {timeout:?}");
        tokio::time::sleep(POLL_INTERVAL).await;
    }
    Ok(())
}

/// Returns whether `address` accepts TCP connections.
pub(super) async fn is_listening(address: &str) -> bool {
    let connecting = tokio::net::TcpStream::connect(address);
    matches!(tokio::time::timeout(Duration::from_secs(1), connecting).await, Ok(Ok(_)))
}
