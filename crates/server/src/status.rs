//! From errors to gRPC statuses: the only place.

use std::time::Duration;

use dwell_consensus::backup::BackupError;
use dwell_consensus::catalog_lease::{BarrierError, NoLease};
use dwell_consensus::digest::DigestError;
use dwell_consensus::group::ReadError;
use dwell_consensus::leadership::Tenure;
use dwell_consensus::membership::MembershipError;
use dwell_consensus::proposer::ProposeError;
use dwell_consensus::snapshotting::SnapshotError;
use dwell_machine::limits::NAME_BYTES_MAX;
use dwell_machine::{Refusal, StoreError};
use dwell_placement::PlacementError;
use dwell_proto::metadata;
use tonic::{Code, Status};

use crate::access::PasswordError;
use crate::namespace::{Quota, QuotaReached};
use crate::restoring::RestoringError;
use crate::stop::Stopping;
use crate::watermarks::Exhausted;

/// How long a client may wait before it asks again while there is no leader. An election takes about that long.
const RETRY_AFTER_MS: &str = "50";
/// The same while memory or disk is short, until consumers have made room.
const RETRY_EXHAUSTED_MS: &str = "500";
/// The same when the next leader is known.
const RETRY_SOON_MS: &str = "1";
/// How long a stream that has lost its leader waits to tell who comes after. Several elections; a client that is told
/// nothing would ask the nodes in turn, and find out no sooner.
const SUCCESSOR_PATIENCE: Duration = Duration::from_millis(200);

/// Longest text of an error, in bytes. gRPC's clients take some 8 KiB of metadata, in which a byte may take three.
const TOLD_BYTES_MAX: usize = 2048;

/// A value of a request that breaks a limit.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
#[error("`{field}` {problem}")]
pub struct Invalid {
    /// Path of the field in the request.
    pub field: String,
    /// What is wrong, with the limit.
    pub problem: String,
}

/// Why a request cannot be done with the nodes as they are.
#[derive(Debug, thiserror::Error)]
pub enum NamespaceError {
    /// Too few nodes, or none in a zone.
    #[error("namespace `{name}` cannot be placed: {source}")]
    NoRoom { name: String, source: PlacementError },
    /// The same, without a node that is to be drained.
    #[error("node {node_id} cannot be drained of namespace `{name}`: without it, {source}")]
    NoRoomWithout { node_id: u64, name: String, source: PlacementError },
    /// It is not in the cluster, or has no vote yet.
    #[error("node {0} is no member")]
    NotMember(u64),
    /// Namespaces would be left with fewer replicas than they ask for.
    #[error("node {node_id} holds replicas of {replicas} namespaces: drain it first (`dwell cluster drain {node_id}`)")]
    NotDrained { node_id: u64, replicas: usize },
    /// It does not answer, and namespaces would have no majority ever again.
    #[error(
        "node {node_id} does not answer, and {namespaces} namespaces are lost without it, `{name}` among them: start it and drain \
         it, or delete them, or accept the loss (`dwell cluster remove {node_id} --accept-loss`)"
    )]
    Needed { node_id: u64, name: String, namespaces: usize },
    /// It is made, and takes no calls yet.
    #[error("namespace `{name}` is made, and has no leader yet: most of the nodes {nodes:?} must run")]
    Leaderless { name: String, nodes: Vec<u64> },
    /// What is asked is one replica's own.
    #[error("namespace `{name}` is not on this node: ask one of the nodes {nodes:?}")]
    Elsewhere { name: String, nodes: Vec<u64> },
}

/// Anything a request can fail with.
#[derive(Debug, thiserror::Error)]
pub enum RequestError {
    /// Bad input.
    #[error(transparent)]
    Invalid(#[from] Invalid),
    /// The machine said no.
    #[error(transparent)]
    Refused(#[from] Refusal),
    /// The command did not get through.
    #[error(transparent)]
    Propose(#[from] ProposeError),
    /// The read did not get through.
    #[error(transparent)]
    Read(#[from] ReadError),
    /// This node's namespaces and users may be stale.
    #[error(transparent)]
    NoLease(#[from] NoLease),
    /// A change of a namespace or user is not known to be in effect everywhere.
    #[error(transparent)]
    Barrier(#[from] BarrierError),
    /// The replica would not reach the index that the call waits for.
    #[error("node {node_id} cannot follow its leader: {reason}")]
    NotFollowing {
        /// This node.
        node_id: u64,
        /// The replica's fault.
        reason: String,
    },
    /// The store did not answer.
    #[error(transparent)]
    Store(#[from] StoreError),
    /// The membership was not changed.
    #[error(transparent)]
    Membership(#[from] MembershipError),
    /// There is no digest.
    #[error(transparent)]
    Digest(#[from] DigestError),
    /// A watermark is reached.
    #[error(transparent)]
    Exhausted(#[from] Exhausted),
    /// The nodes do not allow it.
    #[error(transparent)]
    Namespace(#[from] NamespaceError),
    /// A backup did not become a namespace.
    #[error(transparent)]
    Restoring(#[from] RestoringError),
    /// The namespace holds as much as it may.
    #[error(transparent)]
    Quota(#[from] QuotaReached),
    /// The catalog has no such namespace, as far as this node knows.
    #[error("there is no namespace `{namespace}`")]
    NoNamespace {
        /// Its name.
        namespace: String,
    },
    /// What this node answers by itself is asked of a namespace that is on others.
    #[error("this node has no replica of namespace `{namespace}`: ask one that has")]
    NoReplica {
        /// Its name.
        namespace: String,
    },
    /// There is no snapshot.
    #[error(transparent)]
    Snapshot(#[from] SnapshotError),
    /// This node has too old a state to answer from.
    #[error("this node is catching up: {reason}")]
    CatchingUp {
        /// What it waits for.
        reason: String,
    },
    /// Scalers watch as many queues as a node looks at for them.
    #[error(
        "scalers may watch {max} queues of this node, and nobody more than are left for others: ask again and again in place of watching"
    )]
    TooManyWatched {
        /// How many that are.
        max: usize,
    },
    /// There is no backup.
    #[error(transparent)]
    Backup(#[from] BackupError),
    /// There is no such message, or not any more.
    #[error("queue `{queue}` holds no message with the sequence {sequence}")]
    MessageNotFound {
        /// Its handle's.
        queue: String,
        /// Its handle's.
        sequence: u64,
    },
    /// There is no message with such an id, or not any more.
    #[error("queue `{queue}` holds no message with the message id `{message_id}`: it is gone, or never was")]
    MessageIdNotFound {
        /// Where it was looked for.
        queue: String,
        /// The application's.
        message_id: String,
    },
    /// Machine time cannot be set to what nobody agrees on.
    #[error("no majority of the nodes' clocks agrees on a time: mend them, or name a time")]
    ClocksDisagree,
    /// A password could not be hashed, or too many are at it.
    #[error(transparent)]
    Password(#[from] PasswordError),
    /// The machine answered something that does not belong to the command.
    #[error("the reply does not fit the command")]
    UnexpectedReply,
}

impl RequestError {
    /// Of a name that may be anything that a client sent.
    pub fn no_namespace(name: &str) -> RequestError {
        RequestError::NoNamespace { namespace: beginning(name, NAME_BYTES_MAX).to_owned() }
    }
}

impl From<RequestError> for Status {
    fn from(error: RequestError) -> Self {
        let code = match &error {
            RequestError::Invalid(_) => Code::InvalidArgument,
            RequestError::Refused(refusal) => code_of(refusal),
            RequestError::MessageNotFound { .. }
            | RequestError::MessageIdNotFound { .. }
            | RequestError::NoNamespace { .. } => Code::NotFound,
            RequestError::Exhausted(reached) => return exhausted(reached),
            RequestError::Quota(reached) if reached.quota == Quota::Queues => Code::ResourceExhausted,
            RequestError::Quota(reached) => return exhausted_for(reached.to_string(), RETRY_EXHAUSTED_MS),
            // A member that has said nothing yet is asked again soon: the call may be repeated.
            RequestError::Propose(ProposeError::NotUnderstood(refused)) if refused.announcement.is_some() => {
                Code::FailedPrecondition
            }
            RequestError::Namespace(NamespaceError::NotMember(_)) => Code::NotFound,
            RequestError::Namespace(NamespaceError::Leaderless { .. }) => return unavailable(error.to_string()),
            RequestError::Namespace(_) | RequestError::ClocksDisagree => Code::FailedPrecondition,
            RequestError::TooManyWatched { .. } => Code::ResourceExhausted,
            RequestError::Password(PasswordError::Busy) => Code::ResourceExhausted,
            RequestError::Password(PasswordError::Hash(_)) => Code::Internal,
            RequestError::Propose(_)
            | RequestError::Read(_)
            | RequestError::NoLease(_)
            | RequestError::Barrier(_)
            | RequestError::NotFollowing { .. }
            | RequestError::CatchingUp { .. }
            | RequestError::NoReplica { .. } => {
                return unavailable(error.to_string());
            }
            RequestError::Membership(reason) => return membership_status(reason),
            RequestError::Digest(reason) => code_of_digest(reason),
            RequestError::Snapshot(reason) => code_of_snapshot(reason),
            RequestError::Backup(reason) => code_of_backup(reason),
            RequestError::Restoring(reason) => code_of_restoring(reason),
            RequestError::Store(_) | RequestError::UnexpectedReply => Code::Internal,
        };
        // A client that finds more metadata than it takes does not learn what is wrong.
        Status::new(code, beginning(&error.to_string(), TOLD_BYTES_MAX))
    }
}

/// No more of a text than so many bytes.
pub fn beginning(text: &str, bytes_max: usize) -> &str {
    let shorter = || (0..=bytes_max).rev().find_map(|end| text.get(..end)).unwrap_or_default();
    if text.len() <= bytes_max { text } else { shorter() }
}

fn code_of_restoring(error: &RestoringError) -> Code {
    match error {
        RestoringError::Exists(_) => Code::AlreadyExists,
        RestoringError::Stalled(_) => Code::DeadlineExceeded,
        RestoringError::Rows(_) | RestoringError::TooNew(_) | RestoringError::Ahead(_) => Code::FailedPrecondition,
        RestoringError::Files(error) if error.is_disk_full() => Code::ResourceExhausted,
        RestoringError::Io(_) | RestoringError::Files(dwell_storage::snapshot::SnapshotError::Io { .. }) => {
            Code::Internal
        }
        RestoringError::State(error) if !error.is_damage() => Code::Internal,
        RestoringError::OutOfOrder
        | RestoringError::Files(_)
        | RestoringError::State(_)
        | RestoringError::Applied(_) => Code::InvalidArgument,
    }
}

fn code_of(refusal: &Refusal) -> Code {
    match refusal {
        Refusal::QueueNotFound { .. }
        | Refusal::ExchangeNotFound { .. }
        | Refusal::ScheduleNotFound { .. }
        | Refusal::NamespaceNotFound { .. }
        | Refusal::GroupNotFound { .. }
        | Refusal::UserNotFound { .. } => Code::NotFound,
        Refusal::QueueDiffers { .. }
        | Refusal::ExchangeDiffers { .. }
        | Refusal::ScheduleDiffers { .. }
        | Refusal::QueueIsKept { .. }
        | Refusal::NamespaceDiffers { .. }
        | Refusal::UserExists { .. } => Code::AlreadyExists,
        Refusal::ExchangeIsInternal { .. } => Code::PermissionDenied,
        Refusal::SettingUnknown { .. }
        | Refusal::TooManyTargets { .. }
        | Refusal::TooManyCopies { .. }
        | Refusal::TooMuchCopying { .. }
        | Refusal::TooMuchRouting { .. }
        | Refusal::NothingToDo
        | Refusal::BadCursor
        | Refusal::TimeOutOfRange { .. }
        | Refusal::BadNamespace { .. }
        | Refusal::BadZones { .. }
        | Refusal::BadRecurrence { .. } => Code::InvalidArgument,
        Refusal::QueueFull { .. }
        | Refusal::TooManyQueues { .. }
        | Refusal::TooManyExchanges { .. }
        | Refusal::TooManyBindings { .. }
        | Refusal::TooManySchedules { .. }
        | Refusal::TooManyConsumers { .. }
        | Refusal::TooManyLeases { .. }
        | Refusal::DefinitionsTooLarge { .. }
        | Refusal::ShareUsedUp { .. }
        | Refusal::TooManyNamespaces { .. }
        | Refusal::TooManyDraining { .. }
        | Refusal::TooManyPermissions { .. }
        | Refusal::TooManyUsers { .. } => Code::ResourceExhausted,
        Refusal::QueueNotEmpty { .. }
        | Refusal::MessagesWait { .. }
        | Refusal::QueueInUse { .. }
        | Refusal::SettingFixed { .. }
        | Refusal::SingleActiveConsumer { .. }
        | Refusal::ExchangeInUse { .. }
        | Refusal::Unroutable { .. }
        | Refusal::LeaseLost { .. }
        | Refusal::SequenceGap { .. }
        | Refusal::ProducerEnded { .. }
        | Refusal::SequenceTooOld { .. }
        | Refusal::SequenceReused { .. }
        | Refusal::ConsumerOfAnotherQueue { .. }
        | Refusal::QueueInExclusiveUse { .. }
        | Refusal::NotTheFirstUser
        | Refusal::LastAdministrator { .. }
        | Refusal::DefaultNamespace
        | Refusal::TimeWasSet { .. }
        | Refusal::TimeElsewhere { .. }
        | Refusal::ZonesNotNewer { .. }
        | Refusal::ZoneInUse { .. } => Code::FailedPrecondition,
        Refusal::TimeBeingSet | Refusal::PlacedMeanwhile { .. } => Code::Aborted,
    }
}

fn membership_status(error: &MembershipError) -> Status {
    let code = match error {
        MembershipError::NotLeader
        | MembershipError::HandedOver { .. }
        | MembershipError::NotTakenOver(_)
        | MembershipError::Unknown(_) => return unavailable(error.to_string()),
        MembershipError::InProgress => return to_be_repeated(Status::aborted(error.to_string())),
        MembershipError::NotMember(_) => Code::NotFound,
        MembershipError::AddressTaken { .. } => Code::AlreadyExists,
        MembershipError::NotCaughtUp { .. }
        | MembershipError::NoQuorum { .. }
        | MembershipError::LastVoter(_)
        | MembershipError::NotVoter(_)
        | MembershipError::NoSuccessor(_)
        | MembershipError::Refused(_) => Code::FailedPrecondition,
    };
    Status::new(code, error.to_string())
}

fn code_of_digest(error: &DigestError) -> Code {
    match error {
        DigestError::Passed { .. } | DigestError::TooFarAhead { .. } => Code::FailedPrecondition,
        DigestError::TooManyWaiting => Code::ResourceExhausted,
        DigestError::NotReached { .. } => Code::DeadlineExceeded,
        DigestError::Unreadable(_) => Code::Internal,
        DigestError::Stopped => Code::Unavailable,
    }
}

fn code_of_snapshot(error: &SnapshotError) -> Code {
    match error {
        SnapshotError::Nothing => Code::FailedPrecondition,
        SnapshotError::NotMade(_) => Code::DeadlineExceeded,
        SnapshotError::DiskFull(_) => Code::ResourceExhausted,
        SnapshotError::Failed(_) => Code::Internal,
        SnapshotError::Stopped(_) => Code::Unavailable,
    }
}

fn code_of_backup(error: &BackupError) -> Code {
    match error {
        BackupError::NotReached { .. } | BackupError::Stalled(_) => Code::DeadlineExceeded,
        BackupError::Snapshot(reason) => code_of_snapshot(reason),
        BackupError::TooMany { .. } => Code::ResourceExhausted,
        BackupError::Unreadable(_) => Code::DataLoss,
        BackupError::Abandoned => Code::Cancelled,
        BackupError::Stopped => Code::Unavailable,
    }
}

/// UNAVAILABLE, with a hint when to try again.
pub fn unavailable(message: impl Into<String>) -> Status {
    to_be_repeated(Status::unavailable(message))
}

/// RESOURCE_EXHAUSTED for a moment: nothing was done, and clients soon try again.
pub fn crowded(message: String) -> Status {
    exhausted_for(message, RETRY_AFTER_MS)
}

fn exhausted(reached: &Exhausted) -> Status {
    exhausted_for(reached.to_string(), if reached.is_momentary() { RETRY_AFTER_MS } else { RETRY_EXHAUSTED_MS })
}

/// RESOURCE_EXHAUSTED, with a hint when to try again.
fn exhausted_for(message: String, after: &'static str) -> Status {
    let mut status = Status::resource_exhausted(message);
    status.metadata_mut().insert(metadata::RETRY_AFTER_MS, tonic::metadata::MetadataValue::from_static(after));
    status
}

/// Adds to UNAVAILABLE, which ends a stream that began in `tenure`, where to go instead: to the leader that comes after
/// it, which is waited for, but not for long. On a node that stops it is known, or never will be.
pub async fn redirected(mut status: Status, tenure: &Tenure, stopping: &Stopping) -> Status {
    let patience = if stopping.is_draining() { Duration::ZERO } else { SUCCESSOR_PATIENCE };
    let leader = match tenure.successor(patience).await {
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

fn to_be_repeated(mut status: Status) -> Status {
    status.metadata_mut().insert(metadata::RETRY_AFTER_MS, tonic::metadata::MetadataValue::from_static(RETRY_AFTER_MS));
    status
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_refusal_that_repeats_a_long_name_is_short_enough_for_every_client() {
        let status = Status::from(RequestError::from(Refusal::QueueNotFound { queue: "é".repeat(50_000) }));
        assert_eq!(status.code(), Code::NotFound);
        assert!(status.message().starts_with("queue `éé") && status.message().len() <= TOLD_BYTES_MAX);
    }
}
