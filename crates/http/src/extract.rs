//! Extractors that bound their input and report errors as problem details.

mod field_error;

use std::time::Duration;

use axum::extract::{FromRequest, FromRequestParts, Request};
use axum::response::{IntoResponse, Response};
use futures::StreamExt as _;
use http::header::CONTENT_TYPE;
use http::request::Parts;
use http::{Extensions, Uri};
use http_body::Body as _;
use serde::Serialize;
use serde::de::DeserializeOwned;
use tokio::time::{Instant, timeout_at};

use crate::backend::Reservation;
use crate::caller::Caller;
use crate::problem::{ErrorCode, Problem, Result};

const JSON: &str = "application/json";
/// The maximum size of a request body, except for a publish.
const BODY_BYTES_MAX: usize = 256 * 1024;
/// Bodies up to this size bypass the per-user memory limit. The connection limit already bounds their total size.
pub const SMALL_BYTES: usize = 16 * 1024;
/// The time allowed for each `PROGRESS_BYTES` of a request body, so that only an upload that stalls times out.
const BODY_TIMEOUT: Duration = Duration::from_secs(60);
const PROGRESS_BYTES: usize = 16 * 1024;

impl<S: Sync> FromRequestParts<S> for Caller {
    type Rejection = Problem;

    async fn from_request_parts(parts: &mut Parts, _: &S) -> Result<Caller> {
        caller_of(&parts.extensions)
    }
}

fn caller_of(extensions: &Extensions) -> Result<Caller> {
    extensions.get().cloned().ok_or_else(|| Problem::new(ErrorCode::Unauthenticated, "authentication required"))
}

/// The parameters in a request's path.
pub struct Path<T>(pub T);

impl<S: Send + Sync, T: DeserializeOwned + Send> FromRequestParts<S> for Path<T> {
    type Rejection = Problem;

    async fn from_request_parts(parts: &mut Parts, state: &S) -> Result<Path<T>> {
        let path = axum::extract::Path::from_request_parts(parts, state).await;
        path.map(|path| Path(path.0)).map_err(|rejection| Problem::invalid(rejection.body_text()))
    }
}

/// The parameters in a request's query string.
pub struct Query<T>(pub T);

impl<S: Sync, T: DeserializeOwned> FromRequestParts<S> for Query<T> {
    type Rejection = Problem;

    async fn from_request_parts(parts: &mut Parts, _: &S) -> Result<Query<T>> {
        parse_query(&parts.uri).map(Query)
    }
}

pub fn parse_query<T: DeserializeOwned>(uri: &Uri) -> Result<T> {
    let deserializer = serde_html_form::Deserializer::from_bytes(uri.query().unwrap_or_default().as_bytes());
    serde_path_to_error::deserialize(deserializer).map_err(|error| {
        // The `+` of a UTC offset is decoded as a space.
        let hint = if uri.query().is_some_and(|it| it.contains('+')) { "; write a plus sign as `%2B`" } else { "" };
        field_error::problem::<T>(error.path(), format_args!("{}{hint}", error.inner()))
    })
}

/// A JSON request body that has been received but not parsed.
pub struct JsonBody {
    text: Vec<u8>,
    memory: Vec<Reservation>,
}

impl JsonBody {
    /// Receives a body of at most `bytes_max` bytes. An empty body is equivalent to `{}`.
    pub async fn receive(request: Request, bytes_max: usize) -> Result<JsonBody> {
        let content_type = request.headers().get(CONTENT_TYPE).and_then(|value| value.to_str().ok()?.split(';').next());
        let is_json = content_type.is_some_and(|it| it.trim().eq_ignore_ascii_case(JSON) || it.ends_with("+json"));
        let mut body = JsonBody::read(request, bytes_max).await?;
        match body.text.trim_ascii_start().first() {
            None => body.text = b"{}".to_vec(),
            Some(_) if !is_json => {
                let detail =
                    format!("the request needs `Content-Type: {JSON}`; with curl, use `--json` instead of `-d`");
                return Err(Problem::new(ErrorCode::UnsupportedMediaType, detail));
            }
            Some(b'{') => {}
            Some(_) => return Err(Problem::invalid("the request body must be a JSON object")),
        }
        Ok(body)
    }

    async fn read(request: Request, bytes_max: usize) -> Result<JsonBody> {
        let (head, body) = request.into_parts();
        let mut needed = usize::try_from(body.size_hint().lower()).unwrap_or(usize::MAX);
        let mut chunks = body.into_data_stream();
        let mut reserved = SMALL_BYTES;
        let mut body = JsonBody { text: Vec::new(), memory: Vec::new() };
        let mut deadline = Instant::now() + BODY_TIMEOUT;
        let mut progress_at = PROGRESS_BYTES;
        loop {
            if needed > bytes_max {
                let detail = format!("the request body has at least {needed} bytes, but the limit is {bytes_max}");
                return Err(Problem::new(ErrorCode::TooLarge, detail));
            }
            if needed > reserved {
                let more = (needed - reserved).max(SMALL_BYTES);
                body.memory.push(caller_of(&head.extensions)?.account.reserve_request(more)?);
                reserved += more;
            }
            let Ok(next) = timeout_at(deadline, chunks.next()).await else {
                let detail = format!("fewer than {PROGRESS_BYTES} bytes of the body arrived within {BODY_TIMEOUT:?}");
                return Err(Problem::new(ErrorCode::RequestTimeout, detail));
            };
            let Some(chunk) = next else { return Ok(body) };
            body.text
                .extend(chunk.map_err(|error| Problem::invalid(format!("cannot read the body: {error}")))?.as_ref());
            needed = body.text.len();
            if needed >= progress_at {
                deadline = Instant::now() + BODY_TIMEOUT;
                progress_at = needed + PROGRESS_BYTES;
            }
        }
    }

    pub fn parse<T: DeserializeOwned>(&self) -> Result<T> {
        let invalid = |error: &dyn std::error::Error| Problem::invalid(format!("invalid request body: {error}"));
        let mut deserializer = serde_json::Deserializer::from_slice(&self.text);
        let value = serde_path_to_error::deserialize(&mut deserializer).map_err(|error| {
            if error.inner().is_data() {
                field_error::problem::<T>(error.path(), error.inner())
            } else {
                invalid(&error)
            }
        })?;
        deserializer.end().map_err(|error| invalid(&error))?;
        Ok(value)
    }

    /// Parses and converts the body, off the async runtime if it is large. The reservation passes to the result.
    pub async fn convert<T: DeserializeOwned, U: Send + 'static>(
        self,
        convert: impl FnOnce(T) -> Result<U> + Send + 'static,
    ) -> Result<(U, Vec<Reservation>)> {
        let is_small = self.text.len() <= BODY_BYTES_MAX;
        let work = move || {
            let parsed = self.parse()?;
            drop(self.text);
            Ok((convert(parsed)?, self.memory))
        };
        if is_small {
            return work();
        }
        tokio::task::spawn_blocking(work).await.map_err(|error| Problem::new(ErrorCode::Internal, error.to_string()))?
    }
}

impl<S: Sync> FromRequest<S> for JsonBody {
    type Rejection = Problem;

    async fn from_request(request: Request, _: &S) -> Result<JsonBody> {
        JsonBody::receive(request, BODY_BYTES_MAX).await
    }
}

/// A JSON request or response body.
pub struct Json<T>(pub T);

impl<S: Sync, T: DeserializeOwned> FromRequest<S> for Json<T> {
    type Rejection = Problem;

    async fn from_request(request: Request, state: &S) -> Result<Json<T>> {
        JsonBody::from_request(request, state).await?.parse().map(Json)
    }
}

impl<T: Serialize> IntoResponse for Json<T> {
    fn into_response(self) -> Response {
        match serde_json::to_string(&self.0) {
            Ok(text) => ([(CONTENT_TYPE, JSON)], text + "\n").into_response(),
            Err(error) => Problem::new(ErrorCode::Internal, error.to_string()).into_response(),
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[derive(Debug, Default, Serialize, serde::Deserialize)]
    #[serde(default, deny_unknown_fields)]
    struct Tree {
        size: u32,
        headers: crate::json::Headers,
        #[serde(deserialize_with = "crate::json::list")]
        children: Vec<Option<Tree>>,
    }

    #[test]
    fn a_parse_error_has_a_reason_and_a_field() {
        for (text, reason, field) in [
            (r#"{"width": 1}"#, "UNKNOWN_FIELD", Some("width")),
            (r#"{"children": [{}, {"width": null}]}"#, "UNKNOWN_FIELD", Some("children[1].width")),
            (r#"{"children": [{"size": -1}]}"#, "INVALID_FIELD", Some("children[0].size")),
            (r#"{"headers": {"width": 1}}"#, "INVALID_FIELD", Some("headers.width")),
            (r#"{"size": 1, "size": 2}"#, "INVALID_REQUEST", None),
            (r#"{"size": "#, "INVALID_REQUEST", None),
        ] {
            let body = JsonBody { text: text.into(), memory: Vec::new() };
            let problem = serde_json::json!(body.parse::<Tree>().unwrap_err());
            assert_eq!(problem["reason"], reason, "{text}");
            assert_eq!(problem["field_violations"][0]["field"].as_str(), field, "{text}");
        }
    }

    #[tokio::test(start_paused = true)]
    async fn an_upload_times_out_only_if_it_stalls() {
        let upload = async |first_bytes| {
            let chunks = futures::stream::iter([first_bytes, 0]).then(async |bytes| {
                tokio::time::sleep(BODY_TIMEOUT * 3 / 4).await;
                Ok::<_, std::convert::Infallible>(vec![b' '; bytes])
            });
            JsonBody::receive(Request::new(axum::body::Body::from_stream(chunks)), BODY_BYTES_MAX).await.is_ok()
        };
        assert!(upload(PROGRESS_BYTES).await);
        assert!(!upload(PROGRESS_BYTES - 1).await);
    }
}
