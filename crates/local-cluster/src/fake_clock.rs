//! Fakes a node's wall clock with libfaketime, which reads the offset from a file.

use std::ffi::OsString;
use std::path::{Path, PathBuf};

use parking_lot::Mutex;

use crate::error::{LocalClusterError, file_error};

/// A wall clock with an adjustable offset.
#[derive(Debug)]
pub struct FakeClock {
    /// The path to libfaketime. If `None`, the node uses the host's clock.
    library: Option<PathBuf>,
    file: PathBuf,
    error_ms: Mutex<i64>,
}

impl FakeClock {
    /// Returns the path to libfaketime, or `None` if it is not installed.
    pub fn find_library() -> Option<PathBuf> {
        let directories = ["/usr/lib/x86_64-linux-gnu", "/usr/lib/aarch64-linux-gnu", "/usr/lib64", "/usr/lib"];
        let libraries = directories.map(|directory| Path::new(directory).join("faketime/libfaketimeMT.so.1"));
        libraries.into_iter().find(|library| library.exists())
    }

    /// Creates a clock with an offset of `error_ms`, and writes the offset to `file`.
    pub fn new(library: Option<PathBuf>, file: PathBuf, error_ms: i64) -> Result<FakeClock, LocalClusterError> {
        let clock = FakeClock { library, file, error_ms: Mutex::new(0) };
        clock.set(error_ms)?;
        Ok(clock)
    }

    /// Returns the offset in milliseconds, which is positive if the clock is ahead.
    pub fn error_ms(&self) -> i64 {
        *self.error_ms.lock()
    }

    /// Sets the clock offset. The change takes effect in the server process within a second.
    pub fn set(&self, error_ms: i64) -> Result<(), LocalClusterError> {
        // Replace the file atomically so that the server never reads a partial write.
        let new = self.file.with_extension("new");
        let seconds = error_ms as f64 / 1000.0;
        std::fs::write(&new, format!("{seconds:+.3}\n")).map_err(file_error("write", &new))?;
        std::fs::rename(&new, &self.file).map_err(file_error("write", &self.file))?;
        *self.error_ms.lock() = error_ms;
        Ok(())
    }

    /// Returns `true` if the server has read the offset file since it was last written.
    pub fn is_read(&self) -> bool {
        let read = || {
            let metadata = std::fs::metadata(&self.file)?;
            Ok::<_, std::io::Error>(metadata.accessed()? > metadata.modified()?)
        };
        // If the file system does not track access times, assume that the file has not been read.
        read().unwrap_or(false)
    }

    /// Returns the environment variables that make a process use this fake wall clock. The monotonic clock is not
    /// affected.
    pub fn environment(&self) -> Vec<(OsString, OsString)> {
        let Some(library) = &self.library else { return Vec::new() };
        vec![
            ("LD_PRELOAD".into(), library.into()),
            ("FAKETIME_TIMESTAMP_FILE".into(), self.file.clone().into()),
            ("FAKETIME_DONT_FAKE_MONOTONIC".into(), "1".into()),
            // libfaketime caches the offset until the end of the current second, plus this number of seconds. With 0, a
            // change takes effect within one second. With 1, it could take two.
            ("FAKETIME_CACHE_DURATION".into(), "0".into()),
        ]
    }
}
