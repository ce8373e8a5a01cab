//! The errors of repository operations.

use std::ops::RangeInclusive;
use std::path::PathBuf;
use std::time::{Duration, UNIX_EPOCH};

pub(crate) type Result<T> = std::result::Result<T, Error>;

/// An error from reading or writing a repository.
#[derive(Debug, thiserror::Error)]
pub enum Error {
    /// The URL is invalid. It is not quoted, because it may contain a secret.
    #[error("invalid repository location: {reason}")]
    Location {
        /// A description of the problem.
        reason: String,
    },
    /// The key file is unreadable or too short.
    #[error("cannot use the key file {path}: {reason}")]
    Key {
        /// The path of the key file.
        path: PathBuf,
        /// A description of the problem.
        reason: String,
    },
    /// Nothing has been written to the location.
    #[error("there is no backup repository at {location}")]
    NoRepository {
        /// The repository's URL or path.
        location: String,
    },
    /// The repository is encrypted, and no key was given.
    #[error("{location} is encrypted; specify its key file with --key-file, or as `archive_key_file` for a node")]
    KeyRequired {
        /// The repository's URL or path.
        location: String,
    },
    /// A key was given, but the repository is not encrypted, so anybody could have written it.
    #[error("{location} is not encrypted; omit the key file, or use another location")]
    NotEncrypted {
        /// The repository's URL or path.
        location: String,
    },
    /// The repository is encrypted with another key.
    #[error("{location} is encrypted with a different key")]
    WrongKey {
        /// The repository's URL or path.
        location: String,
    },
    /// The bucket or container does not exist.
    #[error("the bucket `{bucket}` does not exist; create it in the object store, or correct the URL {location}")]
    NoBucket {
        /// The repository's URL.
        location: String,
        /// The name of the bucket.
        bucket: String,
    },
    /// The credentials are invalid, or lack a permission.
    #[error(
        "access to {object} is denied: {reason}; check the credentials in {variables}, and their permissions on the bucket"
    )]
    AccessDenied {
        /// The object's URL.
        object: String,
        /// The store's explanation.
        reason: String,
        /// The environment variables that hold the credentials.
        variables: &'static str,
    },
    /// A request to the store failed. A retry may succeed.
    #[error("cannot access {object}: {reason}")]
    Store {
        /// The object's URL or path.
        object: String,
        /// A description of the problem.
        reason: String,
    },
    /// A required object does not exist.
    #[error("{object} is missing")]
    Missing {
        /// The object's URL or path.
        object: String,
    },
    /// An object was damaged, renamed or copied from another repository.
    #[error("{object} is corrupt or belongs elsewhere: {reason}")]
    Corrupt {
        /// The object's URL or path.
        object: String,
        /// A description of the problem.
        reason: String,
    },
    /// The upload of a namespace's first base is still running, or was interrupted.
    #[error(
        "the first full copy of the namespace in {folder} is unfinished, so that namespace cannot be restored yet; wait \
         until `dwell status` reports no archive error"
    )]
    Unfinished {
        /// The URL or path of the namespace's folder.
        folder: String,
    },
    /// A chunk is intact, but this version of Dwell cannot restore its rows.
    #[error("{object} is intact, but cannot be restored: {reason}")]
    Unusable {
        /// The object's URL or path.
        object: String,
        /// A description of the problem.
        reason: String,
    },
    /// An object is intact, but has an unknown format.
    #[error("{object} has the unsupported format {version}; use a newer version of Dwell")]
    Unsupported {
        /// The object's URL or path.
        object: String,
        /// The object's format.
        version: u8,
    },
    /// An object is too large to be written.
    #[error("{object} is too large ({size_bytes} bytes, limit {max})")]
    TooLarge {
        /// The object's URL or path.
        object: String,
        /// The uncompressed size.
        size_bytes: usize,
        /// The size limit, in bytes.
        max: usize,
    },
    /// Another cluster owns the archive.
    #[error("the archive at {location} belongs to another cluster ({cluster_id:016x}); use a new location")]
    Claimed {
        /// The repository's URL or path.
        location: String,
        /// The ID of the cluster that owns the archive.
        cluster_id: u64,
    },
    /// The archive was deleted, and another has been started in its place.
    #[error("the archive at {location} has been replaced since it was opened")]
    Replaced {
        /// The repository's URL or path.
        location: String,
    },
    /// Two logs have different entries at the same index, because a cluster was copied or rolled back.
    #[error("{object} belongs to a different history of the log, from a cluster that was copied or rolled back")]
    Diverged {
        /// The object's URL or path.
        object: String,
    },
    /// A lock could not be renewed, so another process may have ignored it.
    #[error("the lock {object} expired because it could not be renewed; try again")]
    LockExpired {
        /// The object's URL or path.
        object: String,
    },
    /// The requested backup does not exist.
    #[error("there is no backup `{id}`; see `dwell backup list`")]
    NoBackup {
        /// The requested backup ID.
        id: String,
    },
    /// A time was requested, but nothing has been archived.
    #[error("{location} has no archive, which restoring to a time requires; see `dwell backup list`")]
    NoArchive {
        /// The repository's URL or path.
        location: String,
    },
    /// The requested namespace was not backed up or archived.
    #[error("the backup or archive has no namespace `{namespace}`; see `dwell backup list`")]
    NoNamespace {
        /// The name of the namespace.
        namespace: String,
    },
    /// A backup of one partitioned namespace cannot start a cluster, whose `default` has no partitions.
    #[error(
        "the backup has only the partitioned namespace `{namespace}`; start a cluster, and use `dwell namespace restore`"
    )]
    Partitioned {
        /// The name of the namespace.
        namespace: String,
    },
    /// The repository has nothing to restore.
    #[error("{location} has no complete backup and no archive")]
    Empty {
        /// The repository's URL or path.
        location: String,
    },
    /// The most recent data may not be the intended data, such as that of an empty replacement cluster.
    #[error("{location} has data from several sources; choose a backup or a time from `dwell backup list`")]
    Ambiguous {
        /// The repository's URL or path.
        location: String,
    },
    /// The requested time is outside the archive, or in a gap.
    #[error("cannot restore namespace `{namespace}` to {}; the archive covers {}", time(*time_ms), times(ranges))]
    NotCovered {
        /// The name of the namespace.
        namespace: String,
        /// The requested time, in milliseconds since the Unix epoch.
        time_ms: u64,
        /// The times that can be restored.
        ranges: Vec<RangeInclusive<u64>>,
    },
    /// Cluster time was set back to the requested time or earlier, and no base lies between the two.
    #[error(
        "cannot restore namespace `{namespace}` to that time, because cluster time was set back to {}; choose an earlier \
         time, one after the next base, or the latest moment",
        time(*time_ms)
    )]
    Rewound {
        /// The name of the namespace.
        namespace: String,
        /// The time from which the log continued, in milliseconds since the Unix epoch.
        time_ms: u64,
    },
    /// The operating system provided no random numbers.
    #[error("cannot generate random numbers")]
    Random,
    /// A background task panicked, or the runtime is shutting down.
    #[error("a background task failed: {0}")]
    Task(#[from] tokio::task::JoinError),
}

impl Error {
    /// Adds advice to the report of a corrupt object.
    pub(crate) fn with_remedy(self, remedy: &str) -> Error {
        match self {
            Error::Corrupt { object, reason } => Error::Corrupt { object, reason: format!("{reason}; {remedy}") },
            other => other,
        }
    }
}

fn time(time_ms: u64) -> String {
    // RFC 3339 ends with the year 9999.
    const TIME_MS_MAX: u64 = 253_402_300_799_999;
    humantime::format_rfc3339_millis(UNIX_EPOCH + Duration::from_millis(time_ms.min(TIME_MS_MAX))).to_string()
}

fn times(ranges: &[RangeInclusive<u64>]) -> String {
    let ranges = ranges.iter().map(|range| format!("{} to {}", time(*range.start()), time(*range.end())));
    ranges.collect::<Vec<_>>().join(", ")
}
