//! Dwell's gRPC API and peer protocol, generated from `proto/`.
//!
//! Byte fields are [`bytes::Bytes`], so that a body is shared and not copied on its way through a node.
#![allow(missing_docs, reason = "generated; the documentation stands in the .proto files")]

pub mod request;
pub mod trace_context;

/// The client API, `dwell.v1`.
pub mod v1 {
    tonic::include_proto!("dwell.v1");
}

/// What the nodes say to each other, `dwell.peer.v1`.
pub mod peer {
    tonic::include_proto!("dwell.peer.v1");
}

/// KEDA's external scaler protocol, `externalscaler`.
pub mod externalscaler {
    tonic::include_proto!("externalscaler");
}

/// The file descriptors of all of `proto/`, for gRPC reflection.
pub const FILE_DESCRIPTOR_SET: &[u8] = include_bytes!(concat!(env!("OUT_DIR"), "/descriptors.bin"));

/// What a node says to clients that call its peer port begins so.
pub const PEER_PORT: &str = "this port is for the nodes of the cluster among themselves";

/// Metadata keys of the client API.
pub mod metadata {
    /// On requests: the namespace that the call is for. Without it, [`crate::DEFAULT_NAMESPACE`].
    pub const NAMESPACE: &str = "dwell-namespace";
    /// Between nodes, on calls that are passed on: the Raft group that the namespace has where the call came in.
    pub const GROUP: &str = "dwell-group";
    /// On responses: the leader's client address (host:port).
    pub const LEADER: &str = "dwell-leader";
    /// On UNAVAILABLE: milliseconds to wait before the next attempt.
    pub const RETRY_AFTER_MS: &str = "dwell-retry-after-ms";
    /// On requests that read: [`CONSISTENCY_STALE`] asks the addressed node for what it has applied so far.
    pub const CONSISTENCY: &str = "dwell-consistency";
    /// On `Consume` and `Receive`: messages of more bytes are omitted from their deliveries.
    pub const MESSAGE_BYTES_MAX: &str = "dwell-message-bytes-max";
    /// Between nodes, on calls that are passed on: the user whose call it is. Nodes take it from each other only.
    pub const CALLER: &str = "dwell-caller";
    /// With [`CALLER`]: the address that the user called from.
    pub const CALLER_ADDRESS: &str = "dwell-caller-address";
    /// Between nodes, on calls that are passed on: the id of the node that passes them on.
    pub const PASSED_ON_BY: &str = "dwell-passed-on-by";
    /// Between nodes, on calls that are passed on: the id of the cluster that they are for. On the response of a node that
    /// refuses them because it belongs to another one: that one's.
    pub const CLUSTER: &str = "dwell-cluster";
    /// Between nodes, behind the requests of a stream that is passed on: the node that passes it on is told to stop.
    pub const STOPPING: &str = "dwell-stopping";
    /// See [`CONSISTENCY`].
    pub const CONSISTENCY_STALE: &str = "stale";
    /// See [`CONSISTENCY`]. The default, except for status calls, where it requires the node to hold a catalog lease.
    pub const CONSISTENCY_CURRENT: &str = "current";
}

/// The namespace that is there from the start, and that a call is for which names none.
pub const DEFAULT_NAMESPACE: &str = "default";
