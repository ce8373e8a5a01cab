//! Responses that report the progress of a long operation, as one line of JSON per update.

use axum::body::Body;
use axum::response::{IntoResponse as _, Response};
use dwell_proto::api::MessageStream;
use futures::stream;
use http::HeaderMap;
use http::header::{ACCEPT, CONTENT_TYPE};
use serde::Serialize;
use tonic::Status;

const NDJSON: &str = "application/x-ndjson";

/// The progress of an operation whose updates have the type `U`.
pub trait Line<U>: Serialize + Send + 'static {
    /// Returns the progress after the next update, the end of the stream, or an error.
    fn advance(self, update: Result<Option<U>, Status>) -> Self;

    /// Returns whether the operation has completed or failed.
    fn is_final(&self) -> bool;
}

pub fn is_requested(headers: &HeaderMap) -> bool {
    headers.get(ACCEPT).and_then(|it| it.to_str().ok()).is_some_and(|it| it.contains(NDJSON))
}

/// Returns a response with `first` and all later updates.
pub fn respond<U: Send + 'static, L: Line<U>>(first: L, updates: MessageStream<U>) -> Response {
    let lines = stream::unfold((first, updates, false), |(mut line, mut updates, is_sent)| async move {
        if is_sent {
            line = Some(line).filter(|it| !it.is_final())?.advance(updates.message().await);
        }
        Some((serde_json::to_string(&line).map(|text| text + "\n"), (line, updates, true)))
    });
    ([(CONTENT_TYPE, NDJSON)], Body::from_stream(lines)).into_response()
}
