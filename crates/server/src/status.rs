//! Constructors for gRPC statuses with retry hints.

use dwell_proto::metadata;
use tonic::Status;

/// The retry delay suggested to clients while there is no leader. An election takes about this long.
pub const RETRY_AFTER_MS: &str = "50";

/// Truncates `text` at a character boundary.
pub fn truncate(text: &str, bytes_max: usize) -> &str {
    let shorter = || (0..=bytes_max).rev().find_map(|end| text.get(..end)).unwrap_or_default();
    if text.len() <= bytes_max { text } else { shorter() }
}

/// Returns UNAVAILABLE with the default retry hint.
pub fn unavailable(message: impl Into<String>) -> Status {
    retryable(Status::unavailable(message))
}

/// Returns RESOURCE_EXHAUSTED for a temporary overload. The request had no effect, and the client should retry soon.
pub fn overloaded(message: String) -> Status {
    exhausted_with_hint(message, RETRY_AFTER_MS)
}

/// Returns RESOURCE_EXHAUSTED with a hint to retry in `after` milliseconds.
pub fn exhausted_with_hint(message: String, after: &'static str) -> Status {
    let mut status = Status::resource_exhausted(message);
    status.metadata_mut().insert(metadata::RETRY_AFTER_MS, tonic::metadata::MetadataValue::from_static(after));
    status
}

/// Adds metadata to `status` that advises the client to retry after the default delay.
pub fn retryable(mut status: Status) -> Status {
    status.metadata_mut().insert(metadata::RETRY_AFTER_MS, tonic::metadata::MetadataValue::from_static(RETRY_AFTER_MS));
    status
}

/// Returns the DEADLINE_EXCEEDED status for a request that timed out.
pub fn deadline_exceeded() -> Status {
    Status::deadline_exceeded("request deadline exceeded")
}
