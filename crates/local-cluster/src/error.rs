//! The error type of this crate.

use std::path::{Path, PathBuf};
use std::process::ExitStatus;
use std::time::Duration;

/// An error from an operation on a local cluster.
#[derive(Debug, thiserror::Error)]
pub enum LocalClusterError {
    /// One of the cluster's files or directories could not be read or written.
    #[error("cannot {action} {}: {source}", path.display())]
    File {
        /// The failed action: `create`, `read` or `write`.
        action: &'static str,
        /// The file or directory.
        path: PathBuf,
        /// The underlying I/O error.
        source: std::io::Error,
    },
    /// The manifest file, which lists the members, is invalid.
    #[error("{} is not a valid cluster manifest: {reason}; delete the directory to start over", path.display())]
    Manifest {
        /// The path of the manifest.
        path: PathBuf,
        /// The reason why the manifest is invalid.
        reason: String,
    },
    /// The directory contains a cluster of a different size.
    #[error(
        "{} already contains a {found}-node cluster (requested: {wanted}); use the same size or another directory",
        directory.display()
    )]
    SizeMismatch {
        /// The cluster's directory.
        directory: PathBuf,
        /// The number of nodes in the existing cluster.
        found: usize,
        /// The requested number of nodes.
        wanted: usize,
    },
    /// The number of nodes is not between 1 and [`LocalClusterError::NODES_MAX`].
    #[error("a local cluster must have between 1 and {max} nodes (got {0})", max = Self::NODES_MAX)]
    Nodes(usize),
    /// The directory contains a cluster that uses different ports.
    #[error(
        "{} already contains a cluster whose base port is {found}, not {wanted}; omit the port option or use another \
         directory",
        directory.display()
    )]
    PortMismatch {
        /// The cluster's directory.
        directory: PathBuf,
        /// The client port of node 1 in the existing cluster.
        found: u16,
        /// The requested client port for node 1.
        wanted: u16,
    },
    /// A required port is already in use.
    #[error("port {port} is already in use on 127.0.0.1; choose a different base port")]
    PortTaken {
        /// The port that is in use.
        port: u16,
    },
    /// The cluster's ports would fall outside the range 1 to 65535.
    #[error("invalid base port {first} for {nodes} nodes: ports increase by 10 per node and must stay within 1-65535")]
    NoPort {
        /// The requested client port for node 1.
        first: u16,
        /// The number of nodes.
        nodes: usize,
    },
    /// Not enough free ports were found.
    #[error("cannot find {wanted} free ports on 127.0.0.1")]
    NoFreePorts {
        /// The number of ports needed.
        wanted: usize,
    },
    /// The binary could not be started.
    #[error("cannot start {}: {source}", binary.display())]
    Spawn {
        /// The path of the binary.
        binary: PathBuf,
        /// The underlying I/O error.
        source: std::io::Error,
    },
    /// An external command failed.
    #[error("`{command}` failed: {output}")]
    Command {
        /// The command line.
        command: String,
        /// The command's output, or the reason why it could not be started.
        output: String,
    },
    /// No node has this ID.
    #[error("the cluster has no node {0}")]
    UnknownNode(u64),
    /// The node is already running.
    #[error("node {0} is already running")]
    Running(u64),
    /// The node is not running.
    #[error("node {0} is not running")]
    NotRunning(u64),
    /// A node exited unexpectedly.
    #[error("node {node} exited unexpectedly ({status}); last log lines:\n{log}")]
    Exited {
        /// The node ID.
        node: u64,
        /// The exit status of the process.
        status: ExitStatus,
        /// The last lines of the node's log.
        log: String,
    },
    /// Signaling or waiting for a process failed.
    #[error("failed to control the server process for node {node}: {source}")]
    Process {
        /// The node ID.
        node: u64,
        /// The underlying I/O error.
        source: std::io::Error,
    },
    /// A condition was not met before the deadline.
    #[error("timed out after {waited:?}: {what}\n{logs}")]
    Deadline {
        /// A description of the unmet condition.
        what: String,
        /// The time spent waiting.
        waited: Duration,
        /// The last log lines of the affected nodes.
        logs: String,
    },
    /// A running node did not respond.
    #[error("node {node} did not respond: {reason}")]
    NoAnswer {
        /// The node ID.
        node: u64,
        /// The reason that the request failed.
        reason: String,
    },
}

impl LocalClusterError {
    /// The maximum number of nodes in a local cluster.
    pub const NODES_MAX: usize = 15;
}

pub(crate) fn file_error(action: &'static str, path: &Path) -> impl FnOnce(std::io::Error) -> LocalClusterError {
    let path: PathBuf = path.to_owned();
    move |source| LocalClusterError::File { action, path, source }
}
