//! Dwell's gRPC API and peer protocol, generated from `proto/`, and the typed broker interface in [`api`].
//!
//! Byte fields use [`bytes::Bytes`], so message bodies pass through a node without being copied.
#![allow(missing_docs, reason = "generated code is documented in the .proto files")]
#![allow(clippy::doc_overindented_list_items, reason = "prost adds a space to each indented line of a comment")]

pub mod v1;
pub mod peer;
pub mod duration;
pub mod enums;
pub mod limits;
pub mod rate;
pub mod request;
pub mod settings;
pub mod trace_context;
pub mod failure_limits;
#[warn(missing_docs)]
pub mod api;

pub use request::FILE_DESCRIPTOR_SET;

/// KEDA's external scaler protocol, `externalscaler`.
pub mod externalscaler {
    tonic::include_proto!("externalscaler");
}

/// Metadata keys of the client API.
pub mod metadata {
    /// The request header that selects the namespace. Defaults to [`crate::DEFAULT_NAMESPACE`].
    pub const NAMESPACE: &str = "dwell-namespace";
    /// The header that identifies the target Raft group of a forwarded call. The forwarding node looks up the group
    /// from the call's namespace.
    pub const GROUP: &str = "dwell-group";
    /// The response header that carries the leader's client address (`host:port`).
    pub const LEADER: &str = "dwell-leader";
    /// The header that tells a client how many milliseconds to wait before retrying. It is set on `UNAVAILABLE`
    /// responses.
    pub const RETRY_AFTER_MS: &str = "dwell-retry-after-ms";
    /// The request header that selects the read consistency. With [`CONSISTENCY_STALE`], the node that receives the
    /// request serves it from its local state.
    pub const CONSISTENCY: &str = "dwell-consistency";
    /// The request header on `Consume` and `Receive` that limits the message size, in bytes. If a message is larger,
    /// the client receives the delivery without the message content.
    pub const MESSAGE_BYTES_MAX: &str = "dwell-message-bytes-max";
    /// The request header that pins a call to one queue. See [`crate::v1::Queue::id`].
    pub const QUEUE_ID: &str = "dwell-queue-id";
    /// The header that carries the authenticated user's name when a request is forwarded. It is accepted only from
    /// other nodes.
    pub const CALLER: &str = "dwell-caller";
    /// The header that accompanies [`CALLER`] and carries the client's address.
    pub const CALLER_ADDRESS: &str = "dwell-caller-address";
    /// The header that accompanies [`CALLER`] if the call belongs to a console session.
    pub const CALLER_IN_SESSION: &str = "dwell-caller-in-session";
    /// The request header in which a gateway or proxy names its client's address. A node accepts it only from its own
    /// AMQP gateway and from trusted proxies.
    pub const FORWARDED_FOR: &str = "x-forwarded-for";
    /// The header on forwarded calls that carries the ID of the forwarding node.
    pub const FORWARDED_BY: &str = "dwell-passed-on-by";
    /// The header that carries a cluster ID. A node rejects a request that names another cluster with `UNAVAILABLE`.
    ///
    /// On the client port, a response that has the [`LEADER`] header names the leader's cluster. On the peer port, only
    /// a rejection has this header.
    pub const CLUSTER: &str = "dwell-cluster";
    /// The request header that selects the member that executes a call of the `Cluster` or `Backups` service.
    ///
    /// The value is the member's advertised client address. The receiving node relays the call. On the peer port, the
    /// value is a node ID.
    pub const NODE: &str = "dwell-node";
    /// The trailer that a node appends to a forwarded request stream to signal that it is shutting down.
    pub const STOPPING: &str = "dwell-stopping";
    /// The [`CONSISTENCY`] value that allows stale reads.
    pub const CONSISTENCY_STALE: &str = "stale";
    /// The [`CONSISTENCY`] value that allows stale reads even from a replica that is known to lack data.
    pub const CONSISTENCY_INCOMPLETE: &str = "incomplete";
    /// The [`CONSISTENCY`] value for up-to-date reads. It is the default for all RPCs except status requests. A status
    /// request that sets this value is authenticated like any other call, so it fails on a node that is catching up or
    /// was removed.
    pub const CONSISTENCY_CURRENT: &str = "current";
}

/// The built-in namespace, used by calls that do not specify one.
pub const DEFAULT_NAMESPACE: &str = "default";

/// The key in [`v1::Failure::metadata`] that marks a failed call of a durable producer that used up its sequence number.
pub const SEQUENCE_USED: &str = "sequence_used";
