//! Helpers for reading files and directories that may not exist.

use std::path::Path;
use std::{fs, io};

use bytes::Bytes;

/// Returns the contents of a file, or `None` if it does not exist.
pub(crate) fn read_optional(path: &Path) -> io::Result<Option<Bytes>> {
    match fs::read(path) {
        Err(error) if error.kind() == io::ErrorKind::NotFound => Ok(None),
        contents => Ok(Some(contents?.into())),
    }
}

/// Returns the sorted names of a directory's entries. A missing directory is treated as empty.
pub(crate) fn file_names(directory: &Path) -> io::Result<Vec<String>> {
    let entries = match fs::read_dir(directory) {
        Err(error) if error.kind() == io::ErrorKind::NotFound => return Ok(Vec::new()),
        entries => entries?,
    };
    let names = entries.map(|entry| Ok(entry?.file_name().to_string_lossy().into_owned()));
    let mut names = names.collect::<io::Result<Vec<_>>>()?;
    names.sort_unstable();
    Ok(names)
}
