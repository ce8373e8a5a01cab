//! `Debug` implementations that omit signing secrets and an endpoint's credentials.

use std::fmt;

use super::{DeclareQueueResponse, PushSettings, UpdateQueueResponse};

impl fmt::Debug for PushSettings {
    fn fmt(&self, formatter: &mut fmt::Formatter<'_>) -> fmt::Result {
        let PushSettings {
            url,
            concurrency,
            timeout_ms,
            format,
            retry_after_max_ms,
            secret: _,
            keep_previous_secret,
            take_ownership,
            unsigned,
            headers,
            message_headers,
        } = self;
        formatter
            .debug_struct("PushSettings")
            .field("url", &url.split('?').next().unwrap_or_default())
            .field("concurrency", concurrency)
            .field("timeout_ms", timeout_ms)
            .field("format", format)
            .field("retry_after_max_ms", retry_after_max_ms)
            .field("keep_previous_secret", keep_previous_secret)
            .field("take_ownership", take_ownership)
            .field("unsigned", unsigned)
            .field("headers", &headers.keys())
            .field("message_headers", message_headers)
            .finish_non_exhaustive()
    }
}

impl fmt::Debug for DeclareQueueResponse {
    fn fmt(&self, formatter: &mut fmt::Formatter<'_>) -> fmt::Result {
        let DeclareQueueResponse { created, warnings, updated, superseded, push_secret: _ } = self;
        formatter
            .debug_struct("DeclareQueueResponse")
            .field("created", created)
            .field("warnings", warnings)
            .field("updated", updated)
            .field("superseded", superseded)
            .finish_non_exhaustive()
    }
}

impl fmt::Debug for UpdateQueueResponse {
    fn fmt(&self, formatter: &mut fmt::Formatter<'_>) -> fmt::Result {
        let UpdateQueueResponse { warnings, push_secret: _ } = self;
        formatter.debug_struct("UpdateQueueResponse").field("warnings", warnings).finish_non_exhaustive()
    }
}
