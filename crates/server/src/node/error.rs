//! Fatal errors that occur while a node is starting or running.

use std::net::SocketAddr;

use dwell_consensus::group::GroupError;
use dwell_consensus::identity::IdentityError;
use dwell_consensus::maintenance::salvage::SalvageError;
use dwell_storage::corruption::Corruption;

use crate::auth::KeysError;
use crate::config::Problem;
use crate::maintenance::archive::ArchiveError;
use crate::node::stores::StoresError;
use crate::telemetry::traces::ExportError;

/// An error that prevented a node from starting or caused it to stop.
#[derive(Debug, thiserror::Error)]
pub enum ServerError {
    /// A listen address is already in use or is not assigned to this host.
    #[error("cannot listen on {address} for {purpose}: {source}")]
    Listen {
        /// The configured address.
        address: SocketAddr,
        /// The purpose of the port: clients, peers, AMQP or HTTP.
        purpose: &'static str,
        /// The underlying I/O error.
        source: std::io::Error,
    },
    /// The configured cache and buffer sizes exceed the memory limit.
    #[error("{0}")]
    Memory(Problem),
    /// The start time of a test server, in milliseconds since the Unix epoch, is out of range.
    #[error("the start time must be in the years 2020 to 9999 (got {0} ms since 1970)")]
    StartTime(i64),
    /// The test format was requested from a production build.
    #[error(transparent)]
    TestFormat(#[from] super::format::TestFormatError),
    /// A TLS certificate or key is unreadable or invalid.
    #[error("TLS error: {0}")]
    Tls(#[from] dwell_transport::TlsError),
    /// A state store could not be opened.
    #[error("failed to open the state store in {directory}: {reason}")]
    State {
        /// The directory of the state store.
        directory: String,
        /// The cause of the failure.
        reason: String,
    },
    /// The Raft log or the replica of the system Raft group is corrupt. Restarting the node repairs the damage.
    #[error("{0}; restart this node to recover")]
    Corrupt(Corruption),
    /// The data directory cannot be used.
    #[error(transparent)]
    Stores(#[from] StoresError),
    /// The node's data does not match its identity in the cluster.
    #[error(transparent)]
    Identity(#[from] IdentityError),
    /// A new cluster could not be created from the node's data.
    #[error(transparent)]
    Salvage(#[from] SalvageError),
    /// The archive's location or key is invalid.
    #[error("failed to start the archiver: {0}")]
    Archive(#[from] ArchiveError),
    /// The JWKS file is unreadable or invalid.
    #[error("failed to load the JWT verification keys: {0}")]
    Keys(#[from] KeysError),
    /// An entry of `oidc_groups` is invalid.
    #[error("{0}")]
    GroupMapping(Problem),
    /// An entry of `certificate_users` is invalid.
    #[error("{0}")]
    CertificateUser(Problem),
    /// The initial user's password file is unreadable, or the password is invalid.
    #[error("failed to read the initial password from {file}: {source}")]
    InitialPassword {
        /// The path of the password file.
        file: String,
        /// The cause of the failure.
        source: std::io::Error,
    },
    /// The system Raft group failed to start.
    #[error(transparent)]
    Group(#[from] GroupError),
    /// A metric is registered twice.
    #[error("failed to register a metric: {0}")]
    Metrics(#[from] prometheus::Error),
    /// Traces cannot be exported.
    #[error("failed to start the trace exporter: {0}")]
    Traces(#[from] ExportError),
    /// A signal handler could not be installed, or a test server could not create its directory or sockets.
    #[error("server I/O error: {0}")]
    Io(#[from] std::io::Error),
    /// The reflection service rejected the protobuf descriptors.
    #[error("failed to start the reflection service: {0}")]
    Reflection(String),
    /// Storage failed or a Raft invariant was violated. The node accepts no more writes.
    #[error("Raft has stopped: {0}")]
    Stopped(String),
}
