//! Errors, as RFC 9457 problem details.

mod field_names;

use axum::response::{IntoResponse, Response};
use dwell_proto::metadata;
use http::header::{CONTENT_TYPE, RETRY_AFTER};
use http::{HeaderValue, StatusCode};
use serde::Serialize;
use tonic::{Code, Status};
use utoipa::ToSchema;

pub const PROBLEM_JSON: &str = "application/problem+json";
/// The maximum length of [`Problem::detail`], which can quote the request.
const DETAIL_BYTES_MAX: usize = 2000;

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
    #[serde(skip)]
    is_transient: bool,
}

impl Problem {
    pub fn new(code: ErrorCode, detail: impl Into<String>) -> Problem {
        let (status, mut detail) = (code.status(), detail.into());
        detail.truncate(detail.floor_char_boundary(DETAIL_BYTES_MAX));
        let title = status.canonical_reason().unwrap_or_default();
        let is_transient = code == ErrorCode::Unavailable;
        Problem { r#type: "about:blank", title, status: status.as_u16(), code, detail, is_transient }
    }

    pub fn invalid(detail: impl Into<String>) -> Problem {
        Problem::new(ErrorCode::InvalidArgument, detail)
    }

    /// Converts the failure of a write, which may have been applied if the cluster was unavailable.
    pub fn of_write(status: Status) -> Problem {
        match Problem::from(status) {
            Problem { code: ErrorCode::Unavailable, detail, .. } => Problem::outcome_unknown(&detail),
            problem => problem,
        }
    }

    pub fn outcome_unknown(reason: &str) -> Problem {
        Problem::new(ErrorCode::OutcomeUnknown, format!("the request may or may not have taken effect: {reason}"))
    }
}

impl From<Status> for Problem {
    fn from(status: Status) -> Problem {
        let code = match status.code() {
            Code::InvalidArgument => return Problem::invalid(field_names::in_validation_error(status.message())),
            Code::OutOfRange => ErrorCode::TooLarge,
            Code::Unauthenticated => ErrorCode::Unauthenticated,
            Code::PermissionDenied => ErrorCode::PermissionDenied,
            Code::NotFound => ErrorCode::NotFound,
            Code::AlreadyExists => {
                return Problem::new(ErrorCode::AlreadyExists, field_names::in_conflict(status.message()));
            }
            Code::FailedPrecondition if status.metadata().contains_key(metadata::SEQUENCE_REUSED) => {
                let detail = "the idempotency key was already used for a different request; use a new key";
                return Problem::new(ErrorCode::IdempotencyKeyReused, detail);
            }
            Code::FailedPrecondition | Code::Aborted => ErrorCode::FailedPrecondition,
            Code::ResourceExhausted => ErrorCode::ResourceExhausted,
            Code::Unimplemented => {
                return Problem::new(ErrorCode::NotSupported, "the leader runs an older version; upgrade it first");
            }
            Code::Unavailable | Code::DeadlineExceeded | Code::Cancelled | Code::Unknown => ErrorCode::Unavailable,
            Code::Ok | Code::Internal | Code::DataLoss => ErrorCode::Internal,
        };
        let mut problem = Problem::new(code, status.message());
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
