//! Interprets an object store's error response. S3, Google Cloud Storage and Azure share its XML format.

use object_store::RetryError;
use reqwest::StatusCode;

/// The response to a failed request.
#[derive(Clone, Copy)]
pub(crate) struct ErrorResponse<'a> {
    status: StatusCode,
    body: &'a str,
}

impl<'a> ErrorResponse<'a> {
    /// Returns the response that caused `error`, if the store sent one.
    pub fn find(error: &'a (dyn std::error::Error + 'static)) -> Option<ErrorResponse<'a>> {
        let mut causes = std::iter::successors(Some(error), |&error| error.source());
        let request = causes.find_map(|cause| cause.downcast_ref::<RetryError>())?;
        Some(ErrorResponse { status: request.status()?, body: request.body().unwrap_or_default() })
    }

    pub fn is_bucket_missing(self) -> bool {
        matches!(self.element("Code"), Some("NoSuchBucket" | "ContainerNotFound"))
    }

    pub fn is_access_denied(self) -> bool {
        // S3 reports a bad session token with status 400.
        [StatusCode::UNAUTHORIZED, StatusCode::FORBIDDEN].contains(&self.status)
            || matches!(self.element("Code"), Some("ExpiredToken" | "InvalidToken"))
    }

    /// Returns the error's code and message. The rest of the body can quote the request, including its credentials.
    pub fn summary(self) -> Option<String> {
        let code = self.element("Code")?;
        Some(match self.element("Message") {
            Some(message) => format!("{code}: {}", message.trim_end_matches('.')),
            None => code.to_owned(),
        })
    }

    fn element(self, name: &str) -> Option<&'a str> {
        let (_, rest) = self.body.split_once(&format!("<{name}>"))?;
        rest.split('<').next()
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn an_error_response_is_classified_and_summarized_without_xml() {
        for (status, code, expected) in [
            (StatusCode::NOT_FOUND, "NoSuchBucket", (true, false)),
            (StatusCode::NOT_FOUND, "ContainerNotFound", (true, false)),
            (StatusCode::NOT_FOUND, "NoSuchKey", (false, false)),
            (StatusCode::FORBIDDEN, "SignatureDoesNotMatch", (false, true)),
            (StatusCode::BAD_REQUEST, "ExpiredToken", (false, true)),
            (StatusCode::SERVICE_UNAVAILABLE, "SlowDown", (false, false)),
        ] {
            let body = format!("<Error><Code>{code}</Code><Message>No.</Message><Token>secret</Token></Error>");
            let response = ErrorResponse { status, body: &body };
            assert_eq!((response.is_bucket_missing(), response.is_access_denied()), expected, "{code}");
            assert_eq!(response.summary(), Some(format!("{code}: No")));
        }
    }
}
