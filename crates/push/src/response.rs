//! Interpretation of an endpoint's response.

use std::time::{Duration, SystemTime};

use http::header::RETRY_AFTER;
use http::response::Parts;
use http_body_util::BodyExt as _;
use hyper::body::Incoming;

use crate::error::Failure;

/// The length of the start of a body that is kept as the error.
const EXCERPT_BYTES_MAX: usize = 512;
/// The length beyond which a new connection is cheaper than reading the rest of a body.
const BODY_BYTES_MAX: usize = 64 * 1024;

/// Reads a body, and keeps its start in `excerpt`. Returns `true` if it has reached the end.
pub async fn drain(mut body: Incoming, excerpt: &mut Vec<u8>) -> bool {
    let mut length = 0;
    while let Some(frame) = body.frame().await {
        let Ok(frame) = frame else { return false };
        let data = frame.into_data().unwrap_or_default();
        let room = EXCERPT_BYTES_MAX - excerpt.len();
        excerpt.extend(data.iter().take(room));
        length += data.len();
        if length > BODY_BYTES_MAX {
            return false;
        }
    }
    true
}

/// Returns an error unless the status is 2xx.
pub fn check(head: &Parts, excerpt: &[u8]) -> Result<(), Failure> {
    if head.status.is_success() {
        return Ok(());
    }
    // The text ends up in terminals.
    let text = String::from_utf8_lossy(excerpt).replace(char::is_control, " ");
    let excerpt = match text.trim() {
        "" => head.status.canonical_reason().unwrap_or("empty response"),
        text => text,
    };
    let header = head.headers.get(RETRY_AFTER).and_then(|value| value.to_str().ok());
    let retry_after = header.and_then(|value| parse_retry_after(value, SystemTime::now())).unwrap_or_default();
    Err(Failure::Status { status: head.status, excerpt: excerpt.to_owned(), retry_after })
}

/// Parses seconds, or a future date in any of HTTP's three forms.
fn parse_retry_after(value: &str, now: SystemTime) -> Option<Duration> {
    if !value.is_empty() && value.bytes().all(|byte| byte.is_ascii_digit()) {
        return Some(Duration::from_secs(value.parse().unwrap_or(u64::MAX)));
    }
    httpdate::parse_http_date(value).ok()?.duration_since(now).ok()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn retry_after_is_seconds_or_a_date_in_any_form() {
        let now = SystemTime::UNIX_EPOCH + Duration::from_secs(1_700_000_000);
        let seconds = |value: &str| parse_retry_after(value, now).map(|delay| delay.as_secs());
        for value in
            ["40", "Tue, 14 Nov 2023 22:14:00 GMT", "Tuesday, 14-Nov-23 22:14:00 GMT", "Tue Nov 14 22:14:00 2023"]
        {
            assert_eq!(seconds(value), Some(40), "{value}");
        }
        for value in ["", "-1", "1.5", "soon", "Tue, 14 Nov 2023 22:00:00 GMT"] {
            assert_eq!(seconds(value), None, "{value}");
        }
        assert_eq!(seconds(&"9".repeat(30)), Some(u64::MAX));
    }
}
