//! Errors in RabbitMQ's format.

use axum::response::{IntoResponse as _, Response};
use http::header::{CONTENT_LENGTH, CONTENT_TYPE};
use http::{Method, StatusCode, Uri};
use serde_json::json;

use crate::extract::Json;
use crate::problem::{ErrorCode, Problem};

pub fn not_found() -> Problem {
    Problem::new(ErrorCode::NotFound, "Not Found")
}

/// Returns whether an object is missing or hidden from the user. Responses must not distinguish the two cases.
pub fn is_absent(problem: &Problem) -> bool {
    matches!(problem.code, ErrorCode::NotFound | ErrorCode::PermissionDenied)
}

/// Middleware that converts problem details to RabbitMQ's format.
pub async fn convert(mut response: Response) -> Response {
    let Some(problem) = response.extensions_mut().remove::<Problem>() else { return response };
    let (problem, error) = match problem.code {
        _ if is_absent(&problem) => (not_found(), json!("Object Not Found")),
        ErrorCode::InvalidArgument => (problem, json!("bad_request")),
        ErrorCode::Unauthenticated => (problem, json!("not_authorized")),
        code => (problem, json!(code)),
    };
    let mut headers = std::mem::take(response.headers_mut());
    headers.remove(CONTENT_LENGTH);
    headers.remove(CONTENT_TYPE);
    (problem.code.status(), headers, Json(json!({ "error": error, "reason": problem.detail }))).into_response()
}

/// Rejects a route or method. The status is 400, because tools take 404 for a missing object, and rabbitmqadmin v1
/// reports 501 with a stack trace.
pub async fn not_supported(method: Method, uri: Uri) -> Response {
    let reason = format!(
        "{method} {} is not supported: Dwell implements only the read-only monitoring routes of RabbitMQ's \
         management API; use /api/v1, which /api/v1/openapi.json describes",
        uri.path()
    );
    (StatusCode::BAD_REQUEST, Json(json!({ "error": "not_supported", "reason": reason }))).into_response()
}
