//! `dwell dev --demo`: the sample workload of a web shop.

mod messages;
mod topology;
mod due_times;
mod seed;
mod traffic;

use std::path::Path;
use std::time::Duration;

use anyhow::Context as _;
use dwell_client::Client;

use crate::output;

/// The file whose presence shows that seeding has finished, so that a restart preserves the user's changes.
const MARKER_FILE: &str = "demo-seeded";
const RETRY_DELAY: Duration = Duration::from_secs(5);

/// Seeds the cluster in `directory` if necessary, then publishes and consumes until the future is dropped.
pub(super) async fn run(client: &Client, directory: &Path) -> anyhow::Result<()> {
    let marker = directory.join(MARKER_FILE);
    if !marker.exists() {
        output::line("creating the demo data ...")?;
        while let Err(error) = seed::run(client).await {
            output::line(format!("cannot create the demo data: {error}; retrying in {RETRY_DELAY:?}"))?;
            tokio::time::sleep(RETRY_DELAY).await;
        }
        std::fs::write(&marker, "").with_context(|| format!("cannot write {}", marker.display()))?;
    }
    output::line("the demo is ready: a sample web shop is publishing and consuming messages")?;
    traffic::run(client).await;
    Ok(())
}
