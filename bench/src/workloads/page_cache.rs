//! Evicts files from the page cache, to simulate a backlog that is larger than the machine's memory.

use std::fs::{self, File};
use std::io;
use std::path::Path;
use std::time::Duration;

use anyhow::Context as _;
use rustix::fs::{Advice, fadvise};

use super::measure::LoadEnded;

const INTERVAL: Duration = Duration::from_secs(1);

/// Evicts the files under `directory` every second until the load ends.
pub async fn evict_until(directory: &Path, mut ended: LoadEnded) -> anyhow::Result<()> {
    while tokio::time::timeout(INTERVAL, &mut ended).await.is_err() {
        evict(directory).await?;
    }
    Ok(())
}

/// Evicts the files under `directory`. Dirty pages stay cached, but their writeback starts.
pub async fn evict(directory: &Path) -> anyhow::Result<()> {
    let owned = directory.to_owned();
    let evicted = tokio::task::spawn_blocking(move || evict_tree(&owned)).await?;
    evicted.with_context(|| format!("cannot evict {} from the page cache", directory.display()))
}

fn evict_tree(path: &Path) -> io::Result<()> {
    if path.is_file() {
        fadvise(File::open(path)?, 0, None, Advice::DontNeed)?;
    } else if path.is_dir() {
        for entry in fs::read_dir(path)? {
            match evict_tree(&entry?.path()) {
                // A compaction may have deleted the file since it was listed.
                Err(error) if error.kind() == io::ErrorKind::NotFound => {}
                evicted => evicted?,
            }
        }
    }
    Ok(())
}
