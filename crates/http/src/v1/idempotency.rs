//! Implements the `Idempotency-Key` header.
//!
//! Each key is a producer that sends one request. The state machine already stores that request's reply for 24 hours,
//! scopes it to the user, replicates it, and detects a different request with the same key.

use axum::extract::FromRequestParts;
use dwell_broker::Operation;
use dwell_proto::v1;
use http::request::Parts;
use utoipa::IntoParams;

use crate::caller::Caller;
use crate::problem::{ErrorCode, Problem, Result};

const KEY_BYTES_MAX: usize = 200;

#[derive(IntoParams)]
#[into_params(parameter_in = Header)]
pub struct IdempotencyKey {
    /// A unique value, such as a UUID. For 24 hours, a request with the same key and content returns the original
    /// outcome and has no further effect.
    #[param(rename = "Idempotency-Key", min_length = 1, max_length = 200, nullable = false)]
    key: Option<String>,
}

impl<S: Sync> FromRequestParts<S> for IdempotencyKey {
    type Rejection = Problem;

    async fn from_request_parts(parts: &mut Parts, _: &S) -> Result<IdempotencyKey> {
        match parts.headers.get("idempotency-key").map(|key| key.to_str()) {
            None => Ok(IdempotencyKey { key: None }),
            Some(Ok(key)) if (1..=KEY_BYTES_MAX).contains(&key.len()) && !key.contains('\t') => {
                Ok(IdempotencyKey { key: Some(key.to_owned()) })
            }
            Some(_) => Err(Problem::invalid(format!(
                "`Idempotency-Key` must be 1 to {KEY_BYTES_MAX} printable ASCII characters"
            ))),
        }
    }
}

impl IdempotencyKey {
    /// Executes the request that `build` returns. If there is a key, the request is retried during a failover.
    pub async fn write<O: Operation + Clone>(
        self,
        caller: &Caller,
        build: impl FnOnce(Option<v1::ProducerSequence>) -> O,
    ) -> Result<O::Response> {
        let Some(key) = self.key else { return caller.write(build(None)).await };
        let producer = v1::ProducerSequence { producer_id: format!("http:{key}"), sequence: 1, close_on_error: false };
        caller.write_idempotent(build(Some(producer))).await.map_err(|problem| explain(problem, &key))
    }
}

/// Adds the role of the idempotency key to an error.
fn explain(problem: Problem, key: &str) -> Problem {
    match problem.code {
        ErrorCode::FailedPrecondition if problem.detail.starts_with("producer ") => {
            let detail = format!("the idempotency key `{key}` was already used for a different request; use a new key");
            Problem::new(ErrorCode::IdempotencyKeyReused, detail)
        }
        // The error is stored with the key, so a retry would report it even after the queue has been created.
        ErrorCode::NotFound => {
            Problem::new(problem.code, format!("{}; once it exists, retry with a new idempotency key", problem.detail))
        }
        _ => problem,
    }
}
