//! Controls which files are in the page cache. Eviction simulates a backlog that is larger than the machine's memory.

use std::fs::File;
use std::io;
use std::path::Path;
use std::time::Duration;

use anyhow::Context as _;
use rustix::fs::{Advice, fadvise};

use super::measure::LoadEnded;
use crate::files::Files;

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
    let evicted = for_each_file(directory, |file| Ok(fadvise(file, 0, None, Advice::DontNeed)?)).await;
    evicted.with_context(|| format!("cannot evict {} from the page cache", directory.display()))
}

/// Reads the files under `directory` into the page cache.
pub async fn load(directory: &Path) -> anyhow::Result<()> {
    let loaded = for_each_file(directory, |mut file| io::copy(&mut file, &mut io::sink()).map(drop)).await;
    loaded.with_context(|| format!("cannot read {} into the page cache", directory.display()))
}

async fn for_each_file(directory: &Path, visit: fn(File) -> io::Result<()>) -> anyhow::Result<()> {
    let directory = directory.to_owned();
    let visit_all = move || {
        for path in Files::list(&directory)?.paths() {
            match File::open(path) {
                // A compaction may have deleted the file since it was listed.
                Err(error) if error.kind() == io::ErrorKind::NotFound => {}
                opened => visit(opened?)?,
            }
        }
        anyhow::Ok(())
    };
    tokio::task::spawn_blocking(visit_all).await?
}
