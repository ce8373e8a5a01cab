//! Errors with a reason, and their encoding as gRPC statuses.
//!
//! gRPC clients accept about 8 KiB of metadata. A status holds its message twice, percent-encoded (up to three times as
//! long) and in the Base64-encoded details, so every text is truncated.

use std::collections::HashMap;
use std::fmt::{self, Display};

use tonic::{Code, Status};
use tonic_types::{ErrorDetails, StatusExt as _};

use super::{ErrorReason, Failure, FieldViolation};

const DOMAIN: &str = "dwell";
const REASON_PREFIX: &str = "ERROR_REASON_";
const REASONS_PER_CODE: i32 = 1000;
const MESSAGE_BYTES_MAX: usize = 1000;
const DESCRIPTION_BYTES_MAX: usize = 512;
const VALUE_BYTES_MAX: usize = 255;

impl ErrorReason {
    /// Returns the public name, such as `QUEUE_NOT_FOUND`.
    pub fn name(self) -> &'static str {
        &self.as_str_name()[REASON_PREFIX.len()..]
    }

    /// Returns the status code of all errors with this reason.
    pub fn code(self) -> Code {
        if self == ErrorReason::Unspecified { Code::Unknown } else { Code::from_i32(self as i32 / REASONS_PER_CODE) }
    }

    /// Returns a status with this reason and no metadata.
    pub fn status(self, message: impl Display) -> Status {
        Failure::new(self, message).into()
    }
}

impl Failure {
    /// Creates an error. Truncates `message` to 1,000 bytes.
    pub fn new(reason: ErrorReason, message: impl Display) -> Failure {
        let message = truncated(message, MESSAGE_BYTES_MAX);
        Failure { code: reason.code().into(), message, reason: reason.into(), ..Failure::default() }
    }

    /// Creates an `INVALID_FIELD` error. `description` follows the field's path in the message.
    pub fn invalid_field(field: &str, description: &str) -> Failure {
        Failure::new(ErrorReason::InvalidField, format!("`{field}` {description}")).with_violation(field, description)
    }

    /// Adds a metadata entry. Truncates `value` to 255 bytes.
    pub fn with(mut self, key: &'static str, value: impl Display) -> Failure {
        self.metadata.insert(key.to_owned(), truncated(value, VALUE_BYTES_MAX));
        self
    }

    /// Sets the field that caused the error.
    pub fn with_violation(self, field: &str, description: &str) -> Failure {
        let field = truncated(field, VALUE_BYTES_MAX);
        let description = truncated(description, DESCRIPTION_BYTES_MAX);
        Failure { field_violations: vec![FieldViolation { field, description }], ..self }
    }

    /// Returns the metadata value for `key`.
    pub fn get(&self, key: &str) -> Option<&str> {
        self.metadata.get(key).map(String::as_str)
    }

    /// Words an error about a field in a front end's terms. `rename` translates the path of a protobuf field.
    ///
    /// Returns `None` if the error is not about a field.
    pub fn reworded(&self, rename: impl Fn(&str) -> String) -> Option<String> {
        if let Some(FieldViolation { field, description }) = self.field_violations.first() {
            return Some(format!("`{}` {description}", rename(field)));
        }
        let field = rename(self.get("field")?);
        let differs = |kind| Some(format!("{kind} `{}` already exists with a different `{field}`", self.get(kind)?));
        match self.reason() {
            // No version resolves these conflicts, and the message of the server has the remedy.
            ErrorReason::QueueConflict if matches!(self.get("field")?, "declared_with" | "amqp") => None,
            ErrorReason::QueueConflict => {
                let current = self.get("current")?;
                let requested = self.get("requested")?;
                let next = u64::from(self.get("version")?.parse::<u32>().ok()?) + 1;
                let remedy = format!("to update the queue, declare it with `{}` {next}", rename("version"));
                Some(format!("{} (current: {current}, requested: {requested}); {remedy}", differs("queue")?))
            }
            ErrorReason::ExchangeConflict => differs("exchange"),
            ErrorReason::NamespaceConflict => differs("namespace"),
            ErrorReason::SettingImmutable => {
                Some(format!("queue setting `{field}` cannot be changed; use a new queue"))
            }
            _ => None,
        }
    }
}

fn truncated(text: impl Display, bytes_max: usize) -> String {
    let text = text.to_string();
    text[..text.floor_char_boundary(bytes_max)].to_owned()
}

impl Display for Failure {
    fn fmt(&self, formatter: &mut fmt::Formatter<'_>) -> fmt::Result {
        formatter.write_str(&self.message)
    }
}

/// Creates an error that a client detected itself. It has no reason.
impl From<String> for Failure {
    fn from(message: String) -> Failure {
        Failure { code: Code::Unknown.into(), message, ..Failure::default() }
    }
}

impl From<&str> for Failure {
    fn from(message: &str) -> Failure {
        message.to_owned().into()
    }
}

impl From<Failure> for Status {
    fn from(failure: Failure) -> Status {
        let reason = failure.reason().name();
        let metadata: HashMap<_, _> = failure.metadata.into_iter().collect();
        let mut details = ErrorDetails::with_error_info(reason, DOMAIN, metadata);
        for violation in failure.field_violations {
            details.add_bad_request_violation(violation.field, violation.description);
        }
        Status::with_error_details(failure.code.into(), failure.message, details)
    }
}

/// Decodes a status. The reason is unspecified if the status has none, or one that this version does not know.
impl From<&Status> for Failure {
    fn from(status: &Status) -> Failure {
        let mut failure = Failure { code: status.code().into(), ..Failure::from(status.message()) };
        if let Some(info) = status.get_details_error_info().filter(|info| info.domain == DOMAIN) {
            let reason = ErrorReason::from_str_name(&format!("{REASON_PREFIX}{}", info.reason));
            failure.set_reason(reason.unwrap_or_default());
            failure.metadata.extend(info.metadata);
        }
        for it in status.get_details_bad_request().into_iter().flat_map(|request| request.field_violations) {
            failure.field_violations.push(FieldViolation { field: it.field, description: it.description });
        }
        failure
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_status_carries_the_whole_failure() {
        let failure = Failure::invalid_field("delay_ms", "is too large").with("queue", "q");
        let status = Status::from(failure.clone());
        let info = status.get_details_error_info().unwrap();
        assert_eq!((status.code(), &*info.domain, &*info.reason), (Code::InvalidArgument, "dwell", "INVALID_FIELD"));
        assert_eq!(Failure::from(&status), failure);
    }

    #[test]
    fn an_unknown_or_foreign_reason_keeps_its_code() {
        for (reason, domain) in [("NEWER", DOMAIN), ("QUEUE_NOT_FOUND", "proxy")] {
            let details = ErrorDetails::with_error_info(reason, domain, HashMap::new());
            let failure = Failure::from(&Status::with_error_details(Code::NotFound, "", details));
            assert_eq!((failure.code, failure.reason()), (Code::NotFound as i32, ErrorReason::Unspecified));
        }
    }

    #[test]
    fn the_largest_status_fits_in_grpc_metadata() {
        let long = "é".repeat(50_000);
        let keys = ["queue", "field", "current", "requested", "version"];
        let failure = keys.into_iter().fold(Failure::invalid_field(&long, &long), |it, key| it.with(key, &long));
        let response = Status::from(failure).into_http::<()>();
        // HTTP/2 counts 32 bytes of overhead per header.
        let bytes: usize = response.headers().iter().map(|(name, value)| name.as_str().len() + value.len() + 32).sum();
        assert!(bytes < 7700, "{bytes} bytes leave no room for the leader's address");
    }
}
