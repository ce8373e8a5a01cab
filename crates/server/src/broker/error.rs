//! Request errors and their gRPC statuses.

mod reasons;

use std::time::Duration;

use dwell_consensus::cluster::catalog_sync::NotServing;
use dwell_consensus::group::ReadError;
use dwell_consensus::leader::error::MembershipError;
use dwell_consensus::maintenance::backup::BackupError;
use dwell_consensus::proposer::ProposeError;
use dwell_consensus::raft::error::DigestError;
use dwell_consensus::raft::leadership::Tenure;
use dwell_consensus::replica::snapshots::SnapshotError;
use dwell_machine::limits::NAME_BYTES_MAX;
use dwell_machine::{Refusal, StoreError};
use dwell_placement::PlacementError;
use dwell_proto::metadata;
use dwell_proto::v1::{ErrorReason as Reason, Failure};
use tonic::{Code, Status};

use crate::admission::watermarks::Exhausted;
use crate::auth::PasswordError;
use crate::maintenance::restore::NamespaceRestoreError;
use crate::namespaces::namespace::{Quota, QuotaReached};
use crate::status::{overloaded, retryable, truncate, with_retry_hint};

/// The retry delay suggested to clients while memory or disk space is low.
const RETRY_EXHAUSTED_MS: &str = "500";
/// The retry delay suggested to clients when the next leader is already known.
const RETRY_SOON_MS: &str = "1";
/// The maximum time to wait for a new leader before closing a stream. This is long enough for several elections.
///
/// Waiting allows the server to redirect the client to the new leader. It adds no delay, because the client could not
/// find the leader any sooner by polling.
const SUCCESSOR_TIMEOUT: Duration = Duration::from_millis(200);

/// A validation error in one field of a request.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
#[error("`{field}` {problem}")]
pub struct Invalid {
    /// The path of the field in the request, such as `messages[0].timing.delay_ms`.
    pub field: String,
    /// A description of the problem, such as "must be at most 16 MiB (got 20 MiB)". It follows the field path in the
    /// error message.
    pub problem: String,
}

/// An error related to cluster membership or to the placement of namespaces on nodes.
#[derive(Debug, thiserror::Error)]
pub enum NamespaceError {
    /// The cluster has too few nodes for the namespace, or a required zone has no nodes.
    #[error("cannot place the replicas of namespace `{name}`: {source}")]
    NoRoom { name: String, source: PlacementError },
    /// The node cannot be drained, because it hosts a namespace that cannot be placed on the remaining nodes.
    #[error("cannot drain node {node_id} because the remaining nodes cannot host namespace `{name}`: {source}")]
    NoRoomWithout { node_id: u64, name: String, source: PlacementError },
    /// The node is not in the cluster, or is not a voter yet.
    #[error("node {0} is not a member")]
    NotMember(u64),
    /// Removing the node would leave namespaces with fewer replicas than configured.
    #[error(
        "node {node_id} holds replicas of {replicas} namespace(s); drain the node first (`dwell cluster drain \
         {node_id}`). If the node has just failed, retry in a few seconds"
    )]
    NotDrained { node_id: u64, replicas: usize },
    /// The node is unreachable, and removing it would permanently leave namespaces without a quorum.
    #[error(
        "node {node_id} is unreachable, and {namespaces} namespace(s), including `{name}`, would be lost without it; \
         start and drain the node, or accept the data loss (`dwell cluster remove {node_id} --accept-loss`)"
    )]
    Needed { node_id: u64, name: String, namespaces: usize },
    /// The namespace was created but cannot serve calls yet.
    #[error(
        "namespace `{name}` was created but has no leader yet; check that a majority of its nodes ({nodes:?}) are \
         running"
    )]
    Leaderless { name: String, nodes: Vec<u64> },
    /// The namespace was left untouched, because its unreachable nodes could go on confirming publishes.
    #[error(
        "cannot delete namespace `{name}`: nodes {nodes:?} are not responding and could keep accepting messages; \
         restore contact, or stop them for good and remove them (`dwell cluster remove ID --accept-loss`)"
    )]
    Undeletable { name: String, nodes: Vec<u64> },
    /// Nodes became unreachable after the deletion had started.
    #[error(
        "namespace `{name}` is not deleted yet: nodes {nodes:?} have not confirmed that they stopped serving it; the \
         deletion completes when they do, or when they are removed from the cluster"
    )]
    StillDeleting { name: String, nodes: Vec<u64> },
    /// The request requires a local replica of the namespace, but this node has none.
    #[error("namespace `{name}` is not hosted on this node; send the request to one of these nodes: {nodes:?}")]
    Elsewhere { name: String, nodes: Vec<u64> },
}

/// An error returned by a request handler.
#[derive(Debug, thiserror::Error)]
pub enum RequestError {
    /// An error that is already a gRPC status.
    #[error(transparent)]
    Status(#[from] Status),
    /// The request failed validation.
    #[error(transparent)]
    Invalid(#[from] Invalid),
    /// The state machine rejected the command.
    #[error(transparent)]
    Refused(#[from] Refusal),
    /// The proposal failed, or its outcome is unknown.
    #[error(transparent)]
    Propose(#[from] ProposeError),
    /// A read from the state machine failed.
    #[error(transparent)]
    Read(#[from] ReadError),
    /// This node has no usable copy of the namespaces and users.
    #[error(transparent)]
    NotServing(#[from] NotServing),
    /// The state store returned an error.
    #[error(transparent)]
    Store(#[from] StoreError),
    /// A membership change failed.
    #[error(transparent)]
    Membership(#[from] MembershipError),
    /// The state digest could not be computed.
    #[error(transparent)]
    Digest(#[from] DigestError),
    /// A limit on memory, disk space or in-flight publishes has been reached.
    #[error(transparent)]
    Exhausted(#[from] Exhausted),
    /// The operation is not possible with the current cluster membership or replica placement.
    #[error(transparent)]
    Namespace(#[from] NamespaceError),
    /// A namespace could not be restored from a backup.
    #[error(transparent)]
    Restoring(#[from] NamespaceRestoreError),
    /// The namespace has reached a quota.
    #[error(transparent)]
    Quota(#[from] QuotaReached),
    /// The snapshot could not be created.
    #[error(transparent)]
    Snapshot(#[from] SnapshotError),
    /// This node's state is too stale to serve the request.
    #[error("this node is catching up: {reason}")]
    CatchingUp {
        /// The condition that the node is waiting for.
        reason: String,
    },
    /// The backup failed.
    #[error(transparent)]
    Backup(#[from] BackupError),
    /// The nodes' clocks cannot be used to set cluster time, because too few of them agree to form a majority.
    #[error(
        "cannot determine the time: a majority of the node clocks must agree; fix the clocks or specify a time \
         explicitly"
    )]
    ClocksDisagree,
    /// The request needs a manual clock, which only a test server has.
    #[error("cannot advance the clock: this server runs in real time; use `dwell test-server` for a manual clock")]
    NoManualClock,
    /// The request is incompatible with a manual clock. The string names the action.
    #[error("cannot {0}: a test server is a single node whose clock can only be advanced; use `dwell dev` instead")]
    ManualClock(&'static str),
    /// Password hashing failed, or the hashing queue is full.
    #[error(transparent)]
    Password(#[from] PasswordError),
    /// The state machine returned the wrong type of reply for the command.
    #[error("internal error: unexpected reply to the command")]
    UnexpectedReply,
}

impl RequestError {
    /// Creates the error for an unknown namespace. Truncates `name`, which may be unvalidated client input.
    pub fn no_namespace(name: &str) -> RequestError {
        Refusal::NamespaceNotFound { namespace: truncate(name, NAME_BYTES_MAX).to_owned() }.into()
    }
}

impl From<RequestError> for Status {
    fn from(error: RequestError) -> Self {
        let new = |reason| Failure::new(reason, &error);
        let failure = match &error {
            RequestError::Status(status) => return status.clone(),
            RequestError::Invalid(Invalid { field, problem }) => Failure::invalid_field(field, problem),
            RequestError::Refused(refusal) => reasons::of_refusal(refusal),
            RequestError::Exhausted(reached) if reached.is_transient() => return overloaded(reached.to_string()),
            RequestError::Exhausted(_) => {
                return with_retry_hint(Reason::OutOfSpace.status(&error), RETRY_EXHAUSTED_MS);
            }
            RequestError::Quota(reached) if reached.quota == Quota::Queues => new(Reason::LimitReached),
            RequestError::Quota(_) => return with_retry_hint(Reason::LimitReached.status(&error), RETRY_EXHAUSTED_MS),
            // A member runs a version that does not support the command. If the member has not reported its version
            // yet, a retryable error is returned instead (see below), because the member will be polled again soon.
            RequestError::Propose(ProposeError::UnsupportedCommand(refused)) if refused.announcement.is_some() => {
                new(Reason::UpgradeRequired)
            }
            RequestError::Propose(_)
            | RequestError::Read(_)
            | RequestError::NotServing(_)
            | RequestError::CatchingUp { .. }
            | RequestError::Namespace(NamespaceError::Leaderless { .. } | NamespaceError::StillDeleting { .. }) => {
                new(Reason::Unavailable)
            }
            RequestError::Namespace(NamespaceError::NotMember(_)) => new(Reason::NodeNotFound),
            RequestError::Namespace(_) => new(Reason::PlacementRefused),
            RequestError::ClocksDisagree => new(Reason::TimeChangeRefused),
            RequestError::NoManualClock | RequestError::ManualClock(_) => new(Reason::WrongClockMode),
            RequestError::Password(cause) => new(cause.reason()),
            RequestError::Membership(cause) => new(reasons::of_membership(cause)),
            RequestError::Digest(cause) => new(reasons::of_digest(cause)),
            RequestError::Snapshot(cause) => new(reasons::of_snapshot(cause)),
            RequestError::Backup(cause) => new(reasons::of_backup(cause)),
            RequestError::Restoring(cause) => new(reasons::of_restore(cause)),
            RequestError::Store(_) | RequestError::UnexpectedReply => new(Reason::Internal),
        };
        let is_busy = matches!(error, RequestError::Membership(MembershipError::InProgress));
        if is_busy || failure.reason() == Reason::Unavailable { retryable(failure.into()) } else { failure.into() }
    }
}

/// Adds the new leader's address to the UNAVAILABLE status that closes a stream. `tenure` tracks the leader under which
/// the stream was opened.
///
/// Waits briefly for a new leader to be elected. The wait is skipped during shutdown, when this node can no longer
/// expect any leadership updates.
pub async fn redirected(mut status: Status, tenure: &Tenure, is_stopping: bool) -> Status {
    if status.code() != Code::Unavailable {
        return status;
    }
    // Leadership will not change because of a draining node, whether it serves the stream or forwards it.
    let max_wait = if is_stopping { Duration::ZERO } else { SUCCESSOR_TIMEOUT };
    let leader = match tenure.successor(max_wait).await {
        None if !tenure.leadership().is_local => tenure.leadership().leader.clone().map(|(_, address)| address),
        leader => leader,
    };
    if let Some(leader) = leader.and_then(|leader| leader.client.parse().ok()) {
        status.metadata_mut().insert(metadata::LEADER, leader);
        let soon = tonic::metadata::MetadataValue::from_static(RETRY_SOON_MS);
        status.metadata_mut().insert(metadata::RETRY_AFTER_MS, soon);
    }
    status
}
