//! Deletes what interrupted writes leave in a directory.
//!
//! `object_store` writes to `NAME#N` before it renames the file, and neither lists nor deletes such names. They contain
//! messages, which must not outlive the retention period.

use std::path::Path;
use std::time::Duration;
use std::{fs, io};

use crate::error::Result;
use crate::location::Location;

/// The age at which a staging file cannot belong to a running write any more.
pub(crate) const ABANDONED_AFTER: Duration = Duration::from_secs(3600);

/// Deletes the staging files below `folder` that are at least `age` old.
pub(crate) async fn discard(location: &Location, folder: &str, age: Duration) -> Result<()> {
    let Some(path) = location.directory().map(|root| root.join(folder)) else { return Ok(()) };
    let discarded = tokio::task::spawn_blocking(move || unless_gone(discard_below(&path, age))).await?;
    discarded.map_err(|error| location.failed(folder, &error))
}

fn discard_below(folder: &Path, age: Duration) -> io::Result<()> {
    fs::read_dir(folder)?.try_for_each(|entry| unless_gone(discard_entry(&entry?, age)))
}

fn discard_entry(entry: &fs::DirEntry, age: Duration) -> io::Result<()> {
    if entry.file_type()?.is_dir() {
        return discard_below(&entry.path(), age);
    }
    let name = entry.file_name();
    let is_staged = name.to_string_lossy().split_once('#').is_some_and(|(_, number)| number.parse::<u32>().is_ok());
    if is_staged && entry.metadata()?.modified()?.elapsed().unwrap_or_default() >= age {
        fs::remove_file(entry.path())?;
    }
    Ok(())
}

fn unless_gone(result: io::Result<()>) -> io::Result<()> {
    match result {
        Err(error) if error.kind() == io::ErrorKind::NotFound => Ok(()),
        result => result,
    }
}
