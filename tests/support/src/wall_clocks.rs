//! Per-node wall clocks that a test can set, using libfaketime.

use std::ffi::OsString;
use std::path::{Path, PathBuf};
use std::time::SystemTime;

use anyhow::Context as _;
use tempfile::TempDir;

use crate::environment::{TestCluster, until};

/// The directories in which Linux distributions install libfaketime.
const LIBRARY_DIRECTORIES: [&str; 4] =
    ["/usr/lib/x86_64-linux-gnu", "/usr/lib/aarch64-linux-gnu", "/usr/lib64", "/usr/lib"];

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
        let libraries =
            LIBRARY_DIRECTORIES.iter().map(|directory| Path::new(directory).join("faketime/libfaketimeMT.so.1"));
        let library = libraries.into_iter().find(|library| library.exists());
        let library = library.context("libfaketime is not installed; run `tools/setup faults`")?;
        Ok(WallClocks { library, directory: TempDir::with_prefix("dwell-clocks-")? })
    }

    /// Starts the given number of nodes with these clocks.
    pub async fn start(&self, nodes: u64) -> anyhow::Result<TestCluster> {
        self.start_wrong(nodes, 0).await
    }

    /// Starts the given number of nodes, with every clock offset by `error_ms`.
    pub async fn start_wrong(&self, nodes: u64, error_ms: i64) -> anyhow::Result<TestCluster> {
        (1..=nodes).try_for_each(|id| self.write(id, error_ms))?;
        TestCluster::start_each(usize::try_from(nodes)?, &[], |id| self.environment(id)).await
    }

    /// Sets a node's clock offset to `error_ms` and waits until the node has read it. The node must be running.
    pub async fn set(&self, id: u64, error_ms: i64) {
        let set = self.write(id, error_ms);
        set.unwrap_or_else(|error| panic!("cannot set the clock of node {id}: {error:#}"));
        let is_read = || Ok::<_, std::io::Error>(accessed(&self.file(id))? > modified(&self.file(id))?);
        until("the node reads its new clock offset", async || is_read().unwrap_or(false)).await;
    }

    fn file(&self, id: u64) -> PathBuf {
        self.directory.path().join(format!("clock-{id}"))
    }

    fn write(&self, id: u64, error_ms: i64) -> anyhow::Result<()> {
        // Replace the file atomically, so that the node never reads a partial value.
        let new = self.directory.path().join("new");
        std::fs::write(&new, format!("{:+.3}\n", error_ms as f64 / 1000.0))?;
        Ok(std::fs::rename(&new, self.file(id))?)
    }

    fn environment(&self, id: u64) -> Vec<(OsString, OsString)> {
        let variable = |name: &str, value: OsString| (name.into(), value);
        vec![
            variable("LD_PRELOAD", self.library.clone().into()),
            variable("FAKETIME_TIMESTAMP_FILE", self.file(id).into()),
            variable("FAKETIME_DONT_FAKE_MONOTONIC", "1".into()),
            // Make libfaketime reread the clock offset file within a second.
            variable("FAKETIME_CACHE_DURATION", "0".into()),
        ]
    }
}

fn accessed(path: &Path) -> std::io::Result<SystemTime> {
    std::fs::metadata(path)?.accessed()
}

fn modified(path: &Path) -> std::io::Result<SystemTime> {
    std::fs::metadata(path)?.modified()
}
