//! The errors that a coordinator returns itself.

use std::fmt::Display;

use dwell_proto::SEQUENCE_USED;
use dwell_proto::v1::{ErrorReason, Failure};
use tonic::{Code, Status};

/// Returns the error for something that a partitioned namespace cannot do exactly.
pub fn refusal(what: impl Display, remedy: &str) -> Status {
    ErrorReason::NotPartitionable.status(format!("a partitioned namespace does not support {what}; {remedy}"))
}

/// Refuses `what` if it `is_used`.
pub fn refuse_if(is_used: bool, what: &str) -> Result<(), Status> {
    if is_used { Err(refusal(what, "use a namespace without partitions")) } else { Ok(()) }
}

/// Returns the error for a call that may have taken effect in part, which the client's usual retry completes.
pub fn incomplete(cause: &Status) -> Status {
    ErrorReason::Unavailable.status(format!("not every partition has completed the call: {}", cause.message()))
}

/// Returns the error for a page token that no coordinator of this namespace has issued.
pub fn invalid_token() -> Status {
    Failure::invalid_field("page_token", "is not a token of this namespace").into()
}

/// Returns whether a partition has stored this refusal as the outcome of a producer's request.
pub fn is_stored(status: &Status) -> bool {
    Failure::from(status).get(SEQUENCE_USED).is_some()
}

/// Marks a refusal as one that [is stored](is_stored).
pub fn as_stored(status: &Status) -> Status {
    Failure::from(status).with(SEQUENCE_USED, "true").into()
}

/// Returns whether the call may have taken effect despite this error.
pub fn is_uncertain(status: &Status) -> bool {
    matches!(
        status.code(),
        Code::Unavailable | Code::DeadlineExceeded | Code::Cancelled | Code::Unknown | Code::Internal
    )
}
