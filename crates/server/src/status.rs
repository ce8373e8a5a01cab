//! Retry hints for gRPC statuses, and the last step before an error is sent.

use std::fmt::Display;
use std::sync::LazyLock;

use dwell_proto::metadata;
use dwell_proto::v1::{ErrorReason, Failure};
use http::HeaderMap;
use tonic::{Code, Status};

/// Whether to replace the text of gRPC errors with noise. Tests set this to prove that clients do not depend on it.
static SCRAMBLES: LazyLock<bool> = LazyLock::new(|| std::env::var_os("DWELL_TEST_SCRAMBLE_ERRORS").is_some());

/// The retry delay suggested to clients while there is no leader. An election takes about this long.
pub const RETRY_AFTER_MS: &str = "50";

/// Truncates `text` at a character boundary.
pub fn truncate(text: &str, bytes_max: usize) -> &str {
    &text[..text.floor_char_boundary(bytes_max)]
}

/// Returns UNAVAILABLE with the default retry hint.
pub fn unavailable(message: impl Display) -> Status {
    retryable(ErrorReason::Unavailable.status(message))
}

/// Returns RESOURCE_EXHAUSTED for a temporary overload. The request had no effect, and the client should retry soon.
pub fn overloaded(message: String) -> Status {
    retryable(ErrorReason::Overloaded.status(message))
}

/// Adds a hint to retry in `after` milliseconds.
pub fn with_retry_hint(mut status: Status, after: &'static str) -> Status {
    status.metadata_mut().insert(metadata::RETRY_AFTER_MS, tonic::metadata::MetadataValue::from_static(after));
    status
}

/// Adds metadata to `status` that advises the client to retry after the default delay.
pub fn retryable(status: Status) -> Status {
    with_retry_hint(status, RETRY_AFTER_MS)
}

/// Returns the DEADLINE_EXCEEDED status for a request that timed out.
pub fn deadline_exceeded() -> Status {
    ErrorReason::DeadlineExceeded.status("request deadline exceeded")
}

/// Converts an error to the form that clients receive. Within a stream, it reports the failure of one request.
pub fn failure_of(error: impl Into<Status>) -> Failure {
    let status = error.into();
    let mut failure = match status.details() {
        [] => Failure::new(library_reason(status.code()), status.message()),
        _ => Failure::from(&status),
    };
    if *SCRAMBLES {
        let noise = || format!("{:016x}", rand::random::<u64>());
        failure.message = noise();
        failure.field_violations.iter_mut().for_each(|violation| violation.description = noise());
    }
    failure
}

/// Applies [`failure_of`] to the error in a response's headers or trailers, if that would change it.
pub fn finalize(headers: &mut HeaderMap) {
    if headers.get("grpc-status").is_some_and(|code| code != "0")
        && let Some(status) = Status::from_header_map(headers).filter(|it| it.details().is_empty() || *SCRAMBLES)
    {
        // This cannot fail, because the message and the details are encoded as ASCII.
        let _ = Status::from(failure_of(status)).add_header(headers);
    }
}

/// Returns the reason for a status that tonic or one of its standard services created.
fn library_reason(code: Code) -> ErrorReason {
    match code {
        Code::Cancelled => ErrorReason::Cancelled,
        Code::InvalidArgument => ErrorReason::InvalidRequest,
        Code::NotFound => ErrorReason::ServiceNotFound,
        Code::ResourceExhausted => ErrorReason::Overloaded,
        Code::OutOfRange => ErrorReason::RequestTooLarge,
        Code::Unimplemented => ErrorReason::Unsupported,
        Code::Unavailable | Code::Unknown => ErrorReason::Unavailable,
        _ => ErrorReason::Internal,
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_library_error_gets_a_reason_and_keeps_its_metadata() {
        let mut response = retryable(Status::from_error("reset".into())).into_http::<()>();
        finalize(response.headers_mut());
        let status = Status::from_header_map(response.headers()).unwrap();
        assert_eq!(Failure::from(&status), Failure::new(ErrorReason::Unavailable, "reset"));
        assert!(status.metadata().contains_key(metadata::RETRY_AFTER_MS));
    }
}
