//! `dwell test-server`: runs a throwaway node with a manual clock.

use std::path::PathBuf;

use anyhow::Context as _;
use clap::Args;
use dwell_server::{Config, TestServer};
use futures::FutureExt as _;

use crate::arguments::{LocalZone, Time};
use crate::output;
use crate::process::extensions::{self, LOCAL_PUSH_ALLOW};
use crate::process::signals::shutdown_signal;

const SHARED_MEMORY: &str = "/dev/shm";
/// The free space that [`SHARED_MEMORY`] must have. Containers often limit it to 64 MiB.
const SHARED_MEMORY_BYTES_MIN: u64 = 1 << 30;

/// Options for `dwell test-server`.
#[derive(Debug, Args)]
pub struct TestServerArguments {
    /// Initial time of each namespace, such as 2030-01-01T00:00:00Z [default: the time when it is created]
    #[arg(long, value_name = "TIME")]
    start_at: Option<Time>,
}

pub async fn run(zone: LocalZone<'_>, arguments: TestServerArguments) -> anyhow::Result<()> {
    let start_at_ms = zone.resolve_optional(arguments.start_at)?;
    // Listen for signals during startup too, so that they do not leave the directory behind.
    let stop = tokio::spawn(shutdown_signal()).map(drop).boxed();
    let parent = temporary_root();
    let directory = tempfile::Builder::new().prefix("dwell-test-").tempdir_in(&parent);
    let directory = directory.with_context(|| format!("cannot create a directory in {}", parent.display()))?;
    let push_allow = LOCAL_PUSH_ALLOW.iter().copied().map(String::from).collect();
    let extensions = extensions::open(&Config { push_allow, ..Config::default() })?;
    let server = TestServer::start(directory.path().join("data"), start_at_ms, extensions).await?;
    output::line(format!("# AMQP: {}\nexport DWELL_SERVER={}", server.amqp_address, server.client_address))?;
    let served = server.serve(stop).await.context("the test server has stopped");
    // RocksDB may still be flushing. After a rename, it cannot create files that would make the deletion fail.
    let _ = std::fs::rename(directory.path().join("data"), directory.path().join("stopped"));
    served
}

/// Chooses the parent of the data directory. Prefers memory, where fsync is free, unless `TMPDIR` is set.
fn temporary_root() -> PathBuf {
    let free_bytes = rustix::fs::statvfs(SHARED_MEMORY).map_or(0, |it| it.f_bavail.saturating_mul(it.f_frsize));
    if std::env::var_os("TMPDIR").is_none() && free_bytes >= SHARED_MEMORY_BYTES_MIN {
        PathBuf::from(SHARED_MEMORY)
    } else {
        std::env::temp_dir()
    }
}
