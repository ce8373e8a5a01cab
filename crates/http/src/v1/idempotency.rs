//! Implements the `Idempotency-Key` header.
//!
//! Each key is a producer. The state machine already stores a producer's replies for 24 hours, scopes them to the user,
//! replicates them, and detects a different request with the same sequence number.
//!
//! A retry replays the producer's last request. It moves on to the next sequence number only if that request was
//! rejected, so at most one request per key takes effect, even if retries race.

use axum::extract::FromRequestParts;
use dwell_proto::api::Operation;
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
    /// outcome and has no further effect. A request that failed without effect is executed again.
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
    ///
    /// `is_rejected` returns whether a successful response reports that the request had no effect and can be tried again.
    pub async fn write<O: Operation + Clone>(
        self,
        caller: &Caller,
        build: impl FnOnce(Option<v1::ProducerSequence>) -> O + Clone,
        is_rejected: fn(&O::Response) -> bool,
    ) -> Result<O::Response> {
        let Some(key) = self.key else { return caller.write(build(None)).await };
        let producer_id = format!("http:{key}");
        let lookup = v1::GetProducerRequest { producer_id: producer_id.clone() };
        let next = caller.read(lookup).await?.next_sequence;
        let attempt =
            |sequence| Some(v1::ProducerSequence { producer_id: producer_id.clone(), sequence, ..Default::default() });
        if next > 1 {
            let replay = build.clone();
            match caller.write_idempotent(replay(attempt(next - 1))).await {
                Ok(response) if is_rejected(&response) => {}
                Err(problem) if problem.code == ErrorCode::NotFound => {}
                replayed => return replayed,
            }
        }
        caller.write_idempotent(build(attempt(next))).await
    }
}
