//! The time that a client sets for a call.
//!
//! tonic 0.14.9 heeds it as well, and says CANCELLED when it is over, or that the connection to the leader has failed. Clients
//! look for DEADLINE_EXCEEDED: many poll by it.

use std::pin::pin;
use std::time::Duration;

use http::HeaderMap;
use tokio::time::{Instant, Sleep};
use tonic::Status;

/// tonic's own time begins a moment later, and is to be over later.
const SOONER: Duration = Duration::from_millis(1);

/// When a call is to be answered; not at any time if its client has set none.
pub struct Deadline(Option<Sleep>);

impl Deadline {
    /// Of the call with these headers. Its time runs from here on.
    pub fn of(headers: &HeaderMap) -> Deadline {
        let time = headers.get("grpc-timeout").and_then(|value| parse(value.to_str().ok()?));
        Deadline(time.map(|time| tokio::time::sleep(time.saturating_sub(SOONER))))
    }

    /// When the time is over.
    pub fn at(&self) -> Option<Instant> {
        self.0.as_ref().map(Sleep::deadline)
    }

    /// Waits for an answer, no longer than until the time is over: DEADLINE_EXCEEDED.
    pub async fn wait_for<T>(self, answer: impl Future<Output = T>) -> Result<T, Status> {
        let Some(over) = self.0 else { return Ok(answer.await) };
        let over = pin!(over);
        tokio::select! {
            biased;
            answer = answer => Ok(answer),
            () = over => Err(Deadline::over()),
        }
    }

    /// What the client is told then.
    pub fn over() -> Status {
        Status::deadline_exceeded("the time that the client has set for the call is over")
    }
}

/// Up to eight digits and a unit, as in gRPC's protocol.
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
    fn a_time_has_a_unit() {
        for (text, milliseconds) in [("1H", 3_600_000), ("2M", 120_000), ("3S", 3000), ("4m", 4), ("5000u", 5)] {
            assert_eq!(parse(text), Some(Duration::from_millis(milliseconds)), "{text}");
        }
        assert_eq!(parse("99999999n"), Some(Duration::from_nanos(99_999_999)));
        for wrong in ["", "S", "5", "5s", "-5S", "5é"] {
            assert_eq!(parse(wrong), None, "{wrong}");
        }
    }

    #[tokio::test(start_paused = true)]
    async fn an_answer_that_takes_longer_is_not_waited_for() {
        let answer = async |header: &'static str, milliseconds| {
            let headers = HeaderMap::from_iter([("grpc-timeout".parse().unwrap(), HeaderValue::from_static(header))]);
            let answer = tokio::time::sleep(Duration::from_millis(milliseconds));
            Deadline::of(&headers).wait_for(answer).await.map_err(|status| status.code())
        };
        assert_eq!(answer("500m", 400).await, Ok(()));
        assert_eq!(answer("500m", 600).await, Err(Code::DeadlineExceeded));
        assert_eq!(answer("forever", 600_000).await, Ok(()));
    }
}
