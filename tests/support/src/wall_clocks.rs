//! Per-node wall clocks that a test can set, using libfaketime.

use std::collections::BTreeMap;
use std::path::PathBuf;

use anyhow::Context as _;
use dwell_local_cluster::{FakeClock, LocalClusterError};
use tempfile::TempDir;

use crate::environment::{TestCluster, until};

/// Adjustable wall clocks for a cluster's nodes. Adjustments do not affect monotonic clocks.
pub struct WallClocks {
    library: PathBuf,
    directory: TempDir,
}

impl WallClocks {
    /// Creates clocks that are initially correct.
    ///
    /// # Errors
    /// Fails if libfaketime is not installed.
    pub fn new() -> anyhow::Result<WallClocks> {
        let library = FakeClock::find_library().context("libfaketime is not installed; run `tools/setup faults`")?;
        Ok(WallClocks { library, directory: TempDir::with_prefix("dwell-clocks-")? })
    }

    /// Starts the given number of nodes with these clocks.
    pub async fn start(&self, nodes: u64) -> anyhow::Result<TestCluster> {
        self.start_wrong(nodes, 0).await
    }

    /// Starts the given number of nodes, with every clock offset by `error_ms`.
    pub async fn start_wrong(&self, nodes: u64, error_ms: i64) -> anyhow::Result<TestCluster> {
        let mut environments = BTreeMap::new();
        for id in 1..=nodes {
            environments.insert(id, self.write(id, error_ms)?.environment());
        }
        TestCluster::start_each(usize::try_from(nodes)?, &[], |id| environments[&id].clone()).await
    }

    /// Sets a node's clock offset to `error_ms` and waits until the node has read it. The node must be running.
    pub async fn set(&self, id: u64, error_ms: i64) {
        let clock = self.write(id, error_ms);
        let clock = clock.unwrap_or_else(|error| panic!("cannot set the clock of node {id}: {error}"));
        until("the node reads its new clock offset", async || clock.is_read()).await;
    }

    fn write(&self, id: u64, error_ms: i64) -> Result<FakeClock, LocalClusterError> {
        let file = self.directory.path().join(format!("clock-{id}"));
        FakeClock::new(Some(self.library.clone()), file, error_ms)
    }
}
