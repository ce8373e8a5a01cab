//! The error type for the test harness.

use std::path::{Path, PathBuf};
use std::time::Duration;

/// An error in the harness itself, as opposed to an invariant violation by the system under test.
#[derive(Debug, thiserror::Error)]
pub enum HarnessError {
    /// A file or directory operation failed.
    #[error("cannot {action} {}: {source}", path.display())]
    File {
        /// The operation that failed, such as `create`, `read` or `write`.
        action: &'static str,
        /// The path of the file or directory.
        path: PathBuf,
        /// The underlying I/O error.
        source: std::io::Error,
    },
    /// A system call failed.
    #[error("cannot {action}: {source}")]
    System {
        /// The operation that failed.
        action: String,
        /// The underlying OS error.
        source: std::io::Error,
    },
    /// Another run is in progress on this host.
    #[error("another dwell-jepsen process holds the lock {}; wait for it to finish", path.display())]
    Busy {
        /// The lock file.
        path: PathBuf,
    },
    /// The harness timed out while waiting for a condition.
    #[error("{what} after {waited:?}")]
    Deadline {
        /// A description of the condition that was not met.
        what: String,
        /// The time spent waiting.
        waited: Duration,
    },
    /// The client library returned an error.
    #[error("the client failed: {0}")]
    Client(#[from] dwell_client::Error),
    /// An external command failed, or a node's clock or disk could not be set up.
    #[error(transparent)]
    Local(#[from] dwell_local_cluster::LocalClusterError),
    /// A node does not exist or is not in the required state.
    #[error("node {node} {problem}")]
    Node {
        /// The node ID.
        node: u64,
        /// A description of the problem.
        problem: String,
    },
    /// The requested operation cannot be performed.
    #[error("{0}")]
    Invalid(String),
}

/// Returns a `map_err` adapter that adds the operation and path to an I/O error.
pub(crate) fn file_error(action: &'static str, path: &Path) -> impl FnOnce(std::io::Error) -> HarnessError {
    move |source| HarnessError::File { action, path: path.to_owned(), source }
}

/// Returns a closure for `map_err` that wraps an OS error with a description of the failed operation.
pub(crate) fn system_error<E: Into<std::io::Error>>(action: impl Into<String>) -> impl FnOnce(E) -> HarnessError {
    move |source| HarnessError::System { action: action.into(), source: source.into() }
}
