//! The client's error type, and helpers that decide whether a gRPC error can be retried.

use std::collections::BTreeSet;
use std::time::Duration;

use dwell_proto::v1::batched_result::Outcome;
use dwell_proto::v1::{self, ErrorReason, Failure};
use tonic::{Code, Status};

use crate::types::published::{PublishOutcome, Published};

/// An error returned by the client.
///
/// The variant is the category of the error. [`Error::reason`] identifies its exact cause, and [`Error::failure`] has the
/// metadata and the invalid field. Do not inspect the message, which can change.
#[derive(Debug, Clone, thiserror::Error)]
#[non_exhaustive]
pub enum Error {
    /// The namespace, queue, exchange, schedule or message does not exist.
    #[error("{0}")]
    NotFound(Failure),
    /// An argument is invalid or exceeds a limit.
    #[error("{0}")]
    InvalidArgument(Failure),
    /// The queue, exchange or schedule already exists with different settings.
    #[error("{0}")]
    AlreadyExists(Failure),
    /// A precondition of the request is not met.
    #[error("{0}")]
    FailedPrecondition(Failure),
    /// A stale read reached a replica that is known to lack data. Read from another node, or see
    /// [`Client::allow_incomplete`](crate::Client::allow_incomplete).
    #[error("{0}")]
    Incomplete(Failure),
    /// A cluster limit was reached. For temporary conditions, this error is returned only after retries have failed.
    #[error("{0}")]
    ResourceExhausted(Failure),
    /// The cluster requires authentication, and the credentials are missing or invalid.
    #[error("{0}")]
    Unauthenticated(Failure),
    /// The user lacks permission for this operation.
    #[error("{0}")]
    PermissionDenied(Failure),
    /// The message was not routed to any queue and was not stored. If it was mandatory, the whole request failed.
    #[error("{0}")]
    Unroutable(Failure),
    /// A destination queue is full, so the message was not stored in any queue.
    #[error("{}", rejection(.queue, .explanation))]
    Rejected {
        /// The queue that is full.
        queue: String,
        /// What fills the queue, its limit and the remedy. Empty if the user may not see the queue.
        explanation: String,
    },
    /// One or more messages in a batch were not stored.
    #[error("{} of {} messages not stored: {}", not_stored(.outcomes).count(), .outcomes.len(), reasons(.outcomes))]
    NotAllStored {
        /// The outcome of each message, in order.
        outcomes: Vec<PublishOutcome>,
    },
    /// The lease timed out or was revoked, or the message was already settled. The operation had no effect.
    #[error("lease lost: the lease expired or was revoked, or the message was already settled")]
    LeaseLost,
    /// This consumer was replaced by another consumer that attached with the same consumer ID.
    #[error("another consumer attached with the same consumer ID")]
    Displaced,
    /// No node could serve the call within the deadline. The operation had no effect.
    #[error("no node could serve the call within {deadline:?}: {cause}")]
    Unavailable {
        /// The retry deadline that was exceeded.
        deadline: Duration,
        /// The error from the last attempt.
        cause: Failure,
    },
    /// The request was sent, but no response arrived within the deadline. It may have taken effect, or may still do so.
    #[error("request timed out after {deadline:?} and may have taken effect: {cause}")]
    Timeout {
        /// The retry time limit that was exceeded.
        deadline: Duration,
        /// The error from the last attempt.
        cause: Failure,
    },
    /// A response was lost, and the client cannot determine whether the request took effect.
    #[error("request outcome unknown: {0}")]
    Unknown(String),
    /// The publisher or consumer was closed, or its runtime shut down, before a response arrived.
    #[error("the publisher or consumer was closed before a response was received")]
    Closed,
    /// An address is not of the form `host:port`.
    #[error("invalid address `{address}` (expected host:port): {reason}")]
    Address {
        /// The invalid address.
        address: String,
        /// The reason why the address is invalid.
        reason: String,
    },
    /// TLS is misconfigured. Either a certificate, key or CA is invalid or missing, or TLS is enabled on only one side
    /// of the connection. The operation had no effect.
    #[error("TLS error: {0}")]
    Tls(String),
    /// The server at the address does not provide the Dwell gRPC API. Either it is not a gRPC server, or the address
    /// refers to a node's peer port.
    #[error("{0}")]
    NoServer(Failure),
    /// Any other error status from the server.
    #[error("{code}: {failure}")]
    Server {
        /// The gRPC status code.
        code: Code,
        /// The server's error.
        failure: Failure,
    },
}

impl Error {
    /// Converts the gRPC status of a failed call into an `Error`.
    pub(crate) fn from_status(status: &Status) -> Error {
        // A Dwell server gives a reason even for a method that it does not know.
        if status.code() == Code::Unimplemented && status.details().is_empty() {
            return Error::NoServer(format!("the address is not a Dwell gRPC server: {}", status.message()).into());
        }
        Error::from_failure(status.into())
    }

    /// Returns the error of a scan whose progress stream failed with `status`, or else ended before its last item.
    pub(crate) fn from_unfinished_scan(status: Option<&Status>) -> Error {
        let cause = match status {
            None => "the node ended the stream early",
            Some(status) if is_broken_connection(status) => "the connection to the node was lost",
            Some(status) if is_transient_code(status.code()) => status.message(),
            Some(status) => return Error::from_status(status),
        };
        Error::Unknown(format!("the operation was interrupted and can be repeated: {cause}"))
    }

    /// Converts the failure of a single request on a stream into an `Error`.
    pub(crate) fn from_failure(failure: Failure) -> Error {
        match (Code::from_i32(failure.code), failure.reason()) {
            (_, ErrorReason::PeerPort) => Error::NoServer(failure),
            (_, ErrorReason::ReplicaIncomplete) => Error::Incomplete(failure),
            (Code::FailedPrecondition, _) | (_, ErrorReason::ConcurrentChange) => Error::FailedPrecondition(failure),
            (Code::NotFound, _) => Error::NotFound(failure),
            (Code::InvalidArgument, _) => Error::InvalidArgument(failure),
            (Code::AlreadyExists, _) => Error::AlreadyExists(failure),
            (Code::ResourceExhausted, _) => Error::ResourceExhausted(failure),
            (Code::Unauthenticated, _) => Error::Unauthenticated(failure),
            (Code::PermissionDenied, _) => Error::PermissionDenied(failure),
            (Code::Aborted, _) => Error::Displaced,
            (code, _) => Error::Server { code, failure },
        }
    }

    /// Returns the details of the error. After a timeout, they describe the last attempt.
    pub fn failure(&self) -> Option<&Failure> {
        match self {
            Error::NotFound(failure)
            | Error::InvalidArgument(failure)
            | Error::AlreadyExists(failure)
            | Error::FailedPrecondition(failure)
            | Error::Incomplete(failure)
            | Error::ResourceExhausted(failure)
            | Error::Unauthenticated(failure)
            | Error::PermissionDenied(failure)
            | Error::Unroutable(failure)
            | Error::NoServer(failure)
            | Error::Server { failure, .. } => Some(failure),
            Error::Unavailable { cause, .. } | Error::Timeout { cause, .. } => Some(cause),
            _ => None,
        }
    }

    /// Returns the server's reason for the error, or `None` if there is none that this version knows.
    pub fn reason(&self) -> Option<ErrorReason> {
        match self {
            Error::Unroutable(_) => Some(ErrorReason::Unroutable),
            Error::Rejected { .. } => Some(ErrorReason::QueueFull),
            Error::LeaseLost => Some(ErrorReason::LeaseLost),
            Error::Displaced => Some(ErrorReason::ConsumerDisplaced),
            _ => self.failure().map(Failure::reason).filter(|reason| *reason != ErrorReason::Unspecified),
        }
    }

    /// Returns `true` if the namespace does not exist, as opposed to a resource within it.
    pub fn is_namespace_not_found(&self) -> bool {
        self.reason() == Some(ErrorReason::NamespaceNotFound)
    }

    /// Returns `true` if the request may have taken effect despite the error.
    pub fn is_outcome_unknown(&self) -> bool {
        matches!(self, Error::Timeout { .. } | Error::Unknown(_) | Error::Closed)
    }

    /// Returns whether a retry can fail with this error although an earlier attempt has succeeded. The server checks
    /// the caller's access and the request's version before it looks for an earlier result.
    pub(crate) fn hides_earlier_attempt(&self) -> bool {
        matches!(self, Error::Unauthenticated(_) | Error::PermissionDenied(_))
            || matches!(self.reason(), Some(ErrorReason::UpgradeRequired | ErrorReason::UnknownField))
    }

    /// Returns the error to report in place of one that [hides an earlier attempt](Self::hides_earlier_attempt).
    pub(crate) fn after_uncertain_attempt(&self) -> Error {
        Error::Unknown(format!("{self}; an earlier attempt may have succeeded"))
    }
}

impl PublishOutcome {
    /// Returns the details of the stored message. For a duplicate, these refer to the original message.
    ///
    /// # Errors
    ///
    /// Returns [`Error::Unroutable`] or [`Error::Rejected`] if the message was not stored.
    pub fn stored(self) -> Result<Published, Error> {
        match self {
            PublishOutcome::Stored(published) | PublishOutcome::Duplicate(published) => Ok(published),
            PublishOutcome::Unroutable => Err(Error::Unroutable("no queue matched the message".into())),
            PublishOutcome::Rejected { queue, explanation } => Err(Error::Rejected { queue, explanation }),
        }
    }
}

/// Returns the published messages if all were stored. Otherwise, fails with `NotAllStored`, or with the message's own
/// error if there was only one message.
pub(crate) fn all_stored(outcomes: Vec<PublishOutcome>) -> Result<Vec<Published>, Error> {
    if outcomes.len() > 1 && !outcomes.iter().all(PublishOutcome::is_stored) {
        return Err(Error::NotAllStored { outcomes });
    }
    outcomes.into_iter().map(PublishOutcome::stored).collect()
}

/// Returns the result of each of the `count` requests in a batch of mutations.
pub(crate) fn batch_results(
    response: v1::MutateBatchResponse,
    count: usize,
) -> Result<Vec<Result<v1::MutationResponse, Error>>, Error> {
    if response.results.len() != count {
        return Err(Error::Unknown(format!("the server answered {} of {count} requests", response.results.len())));
    }
    let result = |result: v1::BatchedResult| match result.outcome {
        Some(Outcome::Response(response)) => Ok(response),
        Some(Outcome::Refused(failure)) => Err(Error::from_failure(failure)),
        None => Err(Error::Unknown("the server sent a kind of result that this client does not know".into())),
    };
    Ok(response.results.into_iter().map(result).collect())
}

fn not_stored(outcomes: &[PublishOutcome]) -> impl Iterator<Item = &PublishOutcome> {
    outcomes.iter().filter(|outcome| !outcome.is_stored())
}

/// Formats the errors for the messages that were not stored, omitting duplicate errors.
fn reasons(outcomes: &[PublishOutcome]) -> String {
    let errors = not_stored(outcomes).filter_map(|outcome| outcome.clone().stored().err());
    errors.map(|error| error.to_string()).collect::<BTreeSet<_>>().into_iter().collect::<Vec<_>>().join("; ")
}

/// Returns `true` if `code` indicates a problem with the node or the network rather than the request.
pub(crate) fn is_transient_code(code: Code) -> bool {
    matches!(code, Code::Unavailable | Code::Cancelled | Code::DeadlineExceeded | Code::Unknown)
}

/// Returns the message of the innermost source error, which is usually the most informative.
pub(crate) fn root_cause(error: &dyn std::error::Error) -> String {
    let mut cause = error;
    while let Some(source) = cause.source() {
        cause = source;
    }
    cause.to_string()
}

/// Returns `true` if `status` was caused by a broken connection. Such a status wraps an underlying error, whereas a
/// status sent by the server does not.
pub(crate) fn is_broken_connection(status: &Status) -> bool {
    std::error::Error::source(status).is_some()
}

/// Returns `true` if the same request may succeed later or on another node.
pub(crate) fn is_transient(status: &Status) -> bool {
    is_transient_code(status.code()) || is_broken_connection(status)
}

fn rejection(queue: &str, explanation: &str) -> String {
    match explanation {
        "" => format!("queue `{queue}` is full and rejected the message"),
        _ => explanation.to_owned(),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn every_documented_status_has_its_own_error() {
        let map = |code: Code| Error::from_status(&Status::new(code, "reason"));
        assert!(matches!(map(Code::NotFound), Error::NotFound(failure) if failure.message == "reason"));
        assert!(matches!(map(Code::InvalidArgument), Error::InvalidArgument(_)));
        assert!(matches!(map(Code::AlreadyExists), Error::AlreadyExists(_)));
        assert!(matches!(map(Code::FailedPrecondition), Error::FailedPrecondition(_)));
        assert!(matches!(map(Code::ResourceExhausted), Error::ResourceExhausted(_)));
        assert!(matches!(map(Code::Unauthenticated), Error::Unauthenticated(_)));
        assert!(matches!(map(Code::PermissionDenied), Error::PermissionDenied(_)));
        assert!(matches!(map(Code::Aborted), Error::Displaced));
        assert!(matches!(map(Code::Internal), Error::Server { code: Code::Internal, .. }));
    }

    #[test]
    fn an_http_port_is_reported_as_not_grpc() {
        let answer = Status::unimplemented("grpc-status header missing, mapped from HTTP status code 404");
        let error = Error::from_status(&answer);
        assert!(matches!(&error, Error::NoServer(_)), "{error:?}");
    }

    #[test]
    fn an_interrupted_scan_can_be_repeated_and_a_refused_one_cannot() {
        let broken = Status::from_error("h2 protocol error".into());
        for status in [None, Some(&broken), Some(&Status::unavailable("no leader"))] {
            let error = Error::from_unfinished_scan(status);
            assert!(matches!(&error, Error::Unknown(text) if !text.contains("h2")), "{error:?}");
        }
        assert!(matches!(Error::from_unfinished_scan(Some(&Status::not_found("queue"))), Error::NotFound(_)));
    }

    #[test]
    fn the_reason_refines_the_status_code() {
        let map = |reason: ErrorReason| Error::from_status(&reason.status(""));
        assert!(matches!(map(ErrorReason::PeerPort), Error::NoServer(_)));
        assert!(matches!(map(ErrorReason::ReplicaIncomplete), Error::Incomplete(_)));
        assert!(matches!(map(ErrorReason::ConcurrentChange), Error::FailedPrecondition(_)));
        assert_eq!(map(ErrorReason::Unsupported).reason(), Some(ErrorReason::Unsupported));
    }

    #[test]
    fn not_all_stored_lists_each_reason_once() {
        let rejected = PublishOutcome::Rejected { queue: "full".into(), explanation: String::new() };
        let outcomes = vec![rejected.clone(), PublishOutcome::Unroutable, rejected];
        let text = Error::NotAllStored { outcomes }.to_string();
        assert_eq!(
            text,
            "3 of 3 messages not stored: no queue matched the message; queue `full` is full and rejected the message"
        );
    }

    #[test]
    fn a_refusal_is_not_transient_and_an_absent_leader_is() {
        assert!(is_transient(&Status::unavailable("no leader")));
        assert!(!is_transient(&Status::not_found("queue")));
        assert!(is_transient(&Status::from_error("connection reset".into())));
    }
}
