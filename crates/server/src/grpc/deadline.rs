//! Enforces client deadlines, for local and forwarded calls alike.

use std::pin::pin;
use std::time::Duration;

use http::HeaderMap;
use tokio::time::{Instant, Sleep};
use tonic::Status;

/// An RPC deadline. It never expires if the client did not set a timeout.
pub struct Deadline(Option<Sleep>);

impl Deadline {
    /// Computes the deadline from the `grpc-timeout` header and the current time.
    pub fn new(headers: &HeaderMap) -> Deadline {
        let time = headers.get("grpc-timeout").and_then(|value| parse(value.to_str().ok()?));
        Deadline(time.map(tokio::time::sleep))
    }

    /// Returns the time at which the deadline expires, if there is one.
    pub fn at(&self) -> Option<Instant> {
        self.0.as_ref().map(Sleep::deadline)
    }

    /// Awaits `answer` until the deadline.
    ///
    /// # Errors
    /// Returns DEADLINE_EXCEEDED if the deadline expires first.
    pub async fn wait_for<T>(self, answer: impl Future<Output = T>) -> Result<T, Status> {
        let Some(over) = self.0 else { return Ok(answer.await) };
        let over = pin!(over);
        tokio::select! {
            biased;
            answer = answer => Ok(answer),
            () = over => Err(crate::status::deadline_exceeded()),
        }
    }
}

/// Parses a `grpc-timeout` value, which gRPC defines as up to eight digits followed by a unit.
fn parse(text: &str) -> Option<Duration> {
    let (number, unit) = text.split_at_checked(text.len().checked_sub(1)?)?;
    let number = number.parse::<u32>().ok()?;
    Some(match unit {
        "H" => Duration::from_secs(60 * 60) * number,
        "M" => Duration::from_secs(60) * number,
        "S" => Duration::from_secs(1) * number,
        "m" => Duration::from_millis(1) * number,
        "u" => Duration::from_micros(1) * number,
        "n" => Duration::from_nanos(1) * number,
        _ => return None,
    })
}

#[cfg(test)]
mod tests {
    use http::HeaderValue;
    use tonic::Code;

    use super::*;

    #[test]
    fn a_timeout_requires_a_valid_unit() {
        for (text, milliseconds) in [("1H", 3_600_000), ("2M", 120_000), ("3S", 3000), ("4m", 4), ("5000u", 5)] {
            assert_eq!(parse(text), Some(Duration::from_millis(milliseconds)), "{text}");
        }
        assert_eq!(parse("99999999n"), Some(Duration::from_nanos(99_999_999)));
        for wrong in ["", "S", "5", "5s", "-5S", "5é"] {
            assert_eq!(parse(wrong), None, "{wrong}");
        }
    }

    #[tokio::test(start_paused = true)]
    async fn a_slow_call_fails_with_deadline_exceeded() {
        let answer = async |header: &'static str, milliseconds| {
            let headers = HeaderMap::from_iter([("grpc-timeout".parse().unwrap(), HeaderValue::from_static(header))]);
            let answer = tokio::time::sleep(Duration::from_millis(milliseconds));
            Deadline::new(&headers).wait_for(answer).await.map_err(|status| status.code())
        };
        assert_eq!(answer("500m", 400).await, Ok(()));
        assert_eq!(answer("500m", 600).await, Err(Code::DeadlineExceeded));
        assert_eq!(answer("forever", 600_000).await, Ok(()));
    }
}
