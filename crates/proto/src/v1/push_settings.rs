//! A `Debug` implementation that omits the signing secret.

use std::fmt;

use super::PushSettings;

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
        } = self;
        formatter
            .debug_struct("PushSettings")
            .field("url", url)
            .field("concurrency", concurrency)
            .field("timeout_ms", timeout_ms)
            .field("format", format)
            .field("retry_after_max_ms", retry_after_max_ms)
            .field("keep_previous_secret", keep_previous_secret)
            .field("take_ownership", take_ownership)
            .finish_non_exhaustive()
    }
}
