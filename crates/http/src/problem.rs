//! Errors, as RFC 9457 problem details.

mod field_names;

use std::borrow::Borrow;
use std::collections::BTreeMap;

use axum::response::{IntoResponse, Response};
use dwell_proto::metadata;
use dwell_proto::v1::{ErrorReason, Failure};
use http::header::{CONTENT_TYPE, RETRY_AFTER};
use http::{HeaderValue, StatusCode};
use serde::{Serialize, Serializer};
use tonic::{Code, Status};
use utoipa::ToSchema;

use self::field_names::json_path;

pub const PROBLEM_JSON: &str = "application/problem+json";
/// The maximum length of [`Problem::detail`], which can quote the request.
const DETAIL_BYTES_MAX: usize = 2000;
/// The maximum length of a field's path, which can contain names from the request.
const FIELD_BYTES_MAX: usize = 255;

pub type Result<T, E = Problem> = std::result::Result<T, E>;

/// A stable identifier for the kind of an error.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, ToSchema)]
#[serde(rename_all = "snake_case")]
pub enum ErrorCode {
    InvalidArgument,
    Unauthenticated,
    PermissionDenied,
    CrossOrigin,
    UnknownHost,
    NotFound,
    MethodNotAllowed,
    RequestTimeout,
    AlreadyExists,
    FailedPrecondition,
    QueueFull,
    Unroutable,
    TooLarge,
    UnsupportedMediaType,
    IdempotencyKeyReused,
    ResourceExhausted,
    Internal,
    NotSupported,
    Unavailable,
    OutcomeUnknown,
}

impl ErrorCode {
    /// Returns the reason for an error that the HTTP layer detects itself.
    fn reason(self) -> Option<ErrorReason> {
        Some(match self {
            Self::InvalidArgument => ErrorReason::InvalidRequest,
            Self::Unauthenticated => ErrorReason::Unauthenticated,
            Self::QueueFull => ErrorReason::QueueFull,
            Self::Unroutable => ErrorReason::Unroutable,
            Self::TooLarge => ErrorReason::RequestTooLarge,
            Self::ResourceExhausted => ErrorReason::Overloaded,
            Self::Internal => ErrorReason::Internal,
            Self::Unavailable | Self::OutcomeUnknown => ErrorReason::Unavailable,
            _ => return None,
        })
    }

    pub fn status(self) -> StatusCode {
        match self {
            Self::InvalidArgument => StatusCode::BAD_REQUEST,
            Self::Unauthenticated => StatusCode::UNAUTHORIZED,
            Self::PermissionDenied | Self::CrossOrigin | Self::UnknownHost => StatusCode::FORBIDDEN,
            Self::NotFound => StatusCode::NOT_FOUND,
            Self::MethodNotAllowed => StatusCode::METHOD_NOT_ALLOWED,
            Self::RequestTimeout => StatusCode::REQUEST_TIMEOUT,
            Self::AlreadyExists | Self::FailedPrecondition | Self::QueueFull | Self::Unroutable => StatusCode::CONFLICT,
            Self::TooLarge => StatusCode::PAYLOAD_TOO_LARGE,
            Self::UnsupportedMediaType => StatusCode::UNSUPPORTED_MEDIA_TYPE,
            Self::IdempotencyKeyReused => StatusCode::UNPROCESSABLE_ENTITY,
            Self::ResourceExhausted => StatusCode::TOO_MANY_REQUESTS,
            Self::Internal => StatusCode::INTERNAL_SERVER_ERROR,
            Self::NotSupported => StatusCode::NOT_IMPLEMENTED,
            Self::Unavailable | Self::OutcomeUnknown => StatusCode::SERVICE_UNAVAILABLE,
        }
    }
}

/// An error, in the format of RFC 9457.
#[derive(Debug, Clone, Serialize, ToSchema)]
pub struct Problem {
    /// Always `about:blank`. Use `code` to distinguish errors.
    r#type: &'static str,
    /// The reason phrase of the status code.
    title: &'static str,
    /// The HTTP status code.
    status: u16,
    pub code: ErrorCode,
    /// An explanation for humans.
    pub detail: String,
    /// The exact cause, such as `QUEUE_NOT_FOUND`. Absent if the error concerns only HTTP.
    #[serde(skip_serializing_if = "Option::is_none", serialize_with = "reason_name")]
    #[schema(value_type = Option<String>)]
    reason: Option<ErrorReason>,
    /// The values that belong to the reason, such as `queue`.
    #[serde(skip_serializing_if = "BTreeMap::is_empty")]
    metadata: BTreeMap<String, String>,
    /// The invalid fields.
    #[serde(skip_serializing_if = "Vec::is_empty")]
    field_violations: Vec<FieldViolation>,
    #[serde(skip)]
    is_transient: bool,
}

/// An invalid field of a request.
#[derive(Debug, Clone, Serialize, ToSchema)]
pub struct FieldViolation {
    /// The path of the field, such as `messages[0].delay`.
    field: String,
    /// An explanation for humans, worded to follow the name of the field.
    description: String,
}

fn reason_name<S: Serializer>(reason: &Option<ErrorReason>, serializer: S) -> Result<S::Ok, S::Error> {
    reason.map(ErrorReason::name).serialize(serializer)
}

impl Problem {
    pub fn new(code: ErrorCode, detail: impl Into<String>) -> Problem {
        let status = code.status();
        let mut detail = detail.into();
        detail.truncate(detail.floor_char_boundary(DETAIL_BYTES_MAX));
        let title = status.canonical_reason().unwrap_or_default();
        let is_transient = code == ErrorCode::Unavailable;
        let status = status.as_u16();
        let reason = code.reason();
        let metadata = BTreeMap::new();
        let field_violations = Vec::new();
        Problem { r#type: "about:blank", title, status, code, detail, reason, metadata, field_violations, is_transient }
    }

    pub fn invalid(detail: impl Into<String>) -> Problem {
        Problem::new(ErrorCode::InvalidArgument, detail)
    }

    /// Returns an `INVALID_FIELD` error. `description` is worded to follow the name of the field.
    pub fn invalid_field(field: &str, description: impl Into<String>) -> Problem {
        let field = field[..field.floor_char_boundary(FIELD_BYTES_MAX)].to_owned();
        let mut description = description.into();
        description.truncate(description.floor_char_boundary(DETAIL_BYTES_MAX));
        let problem = Problem::invalid(format!("`{field}` {description}"));
        let field_violations = vec![FieldViolation { field, description }];
        Problem { reason: Some(ErrorReason::InvalidField), field_violations, ..problem }
    }

    /// Returns an `UNKNOWN_FIELD` error that lists the `known` names. `kind` is `field` or `query parameter`.
    pub fn unknown_field(field: &str, kind: &str, known: &[impl Borrow<str>]) -> Problem {
        let expected = if known.is_empty() { "none".to_owned() } else { format!("one of `{}`", known.join("`, `")) };
        let problem = Problem::invalid_field(field, format!("is an unknown {kind}; expected {expected}"));
        Problem { reason: Some(ErrorReason::UnknownField), ..problem }
    }

    /// Attributes the error in a nested object to that object's `path`, such as `messages[0]`.
    pub fn within(self, path: &str) -> Problem {
        match self.field_violations.first() {
            Some(FieldViolation { field, description }) => {
                Problem::invalid_field(&format!("{path}.{field}"), description)
            }
            None => Problem::invalid_field(path, format!("is invalid: {}", self.detail)),
        }
    }

    /// Returns the error for a missing object. `kind` is its metadata key, such as `exchange`.
    pub fn not_found(reason: ErrorReason, kind: &'static str, name: &str) -> Problem {
        Status::from(Failure::new(reason, format!("{kind} `{name}` does not exist")).with(kind, name)).into()
    }

    /// Removes `prefix` from the path of the invalid field.
    pub fn relative_to(mut self, prefix: &str) -> Problem {
        if let Some(violation) = self.field_violations.first_mut()
            && let Some(field) = violation.field.strip_prefix(prefix)
        {
            self.detail = format!("`{field}` {}", violation.description);
            violation.field = field.to_owned();
        }
        self
    }

    /// Converts the failure of a write, which may have been applied if the cluster was unavailable.
    pub fn of_write(status: Status) -> Problem {
        match Problem::from(status) {
            Problem { code: ErrorCode::Unavailable, detail, reason, metadata, .. } => {
                Problem { reason, metadata, ..Problem::outcome_unknown(&detail) }
            }
            problem => problem,
        }
    }

    pub fn outcome_unknown(reason: &str) -> Problem {
        Problem::new(ErrorCode::OutcomeUnknown, format!("the request may or may not have taken effect: {reason}"))
    }
}

impl From<Status> for Problem {
    fn from(status: Status) -> Problem {
        let mut failure = Failure::from(&status);
        let code = match status.code() {
            Code::InvalidArgument => ErrorCode::InvalidArgument,
            Code::OutOfRange => ErrorCode::TooLarge,
            Code::Unauthenticated => ErrorCode::Unauthenticated,
            Code::PermissionDenied => ErrorCode::PermissionDenied,
            Code::NotFound => ErrorCode::NotFound,
            Code::AlreadyExists => ErrorCode::AlreadyExists,
            Code::FailedPrecondition if failure.reason() == ErrorReason::SequenceReused => {
                failure.message = "the idempotency key was already used for a different request; use a new key".into();
                ErrorCode::IdempotencyKeyReused
            }
            Code::FailedPrecondition | Code::Aborted => ErrorCode::FailedPrecondition,
            Code::ResourceExhausted => ErrorCode::ResourceExhausted,
            Code::Unimplemented => {
                failure.message = "the leader runs an older version; upgrade it first".into();
                ErrorCode::NotSupported
            }
            Code::Unavailable | Code::DeadlineExceeded | Code::Cancelled | Code::Unknown => ErrorCode::Unavailable,
            Code::Ok | Code::Internal | Code::DataLoss => ErrorCode::Internal,
        };
        let detail = match failure.reworded(json_path) {
            // The remedy is a higher `version`, which is not in the body with the settings.
            Some(text) if failure.reason() == ErrorReason::QueueConflict => text + " in the query string",
            Some(text) => text,
            None => failure.to_string(),
        };
        let mut problem = Problem::new(code, detail);
        problem.reason = Some(failure.reason()).filter(|it| *it != ErrorReason::Unspecified).or(problem.reason);
        problem.metadata = failure.metadata;
        problem.metadata.entry("field".to_owned()).and_modify(|field| *field = json_path(field));
        for it in failure.field_violations {
            problem.field_violations.push(FieldViolation { field: json_path(&it.field), description: it.description });
        }
        problem.is_transient |= status.metadata().contains_key(metadata::RETRY_AFTER_MS);
        problem
    }
}

impl IntoResponse for Problem {
    fn into_response(self) -> Response {
        let body = serde_json::to_string(&self).unwrap_or_default() + "\n";
        let mut response = (self.code.status(), [(CONTENT_TYPE, PROBLEM_JSON)], body).into_response();
        if self.is_transient {
            response.headers_mut().insert(RETRY_AFTER, HeaderValue::from(1));
        }
        // The management API converts the problem to RabbitMQ's format.
        response.extensions_mut().insert(self);
        response
    }
}
